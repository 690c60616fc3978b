"""Loads a context of the kubeconfig, and renews its credentials."""

from __future__ import annotations

import os
import ssl
import threading
from typing import Any, NamedTuple

from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import SetupError

MISSING_LIBRARY = (
    f"the kubernetes world needs the extra `kubernetes`: {remedies.suggest_python_install('kubernetes')}"
)

_CONNECTIONS_MAX = 256


class Login(NamedTuple):
    """One version of the credentials. A plugin may renew a certificate too, so each has its connections."""

    settings: Any
    headers: dict[str, str]
    pool: Any


class Credentials:
    """The credentials of one context. Any thread may use them. Raises SetupError."""

    def __init__(self, context: str) -> None:
        assert context, "the library would take the current context"
        try:
            from kubernetes.config.kube_config import KubeConfigLoader, KubeConfigMerger
        except ImportError as error:
            raise SetupError(MISSING_LIBRARY) from error
        self._lock = threading.Lock()
        try:
            config = KubeConfigMerger(os.environ.get("KUBECONFIG") or "~/.kube/config").config
            if config is None:
                raise FileNotFoundError("there is no kubeconfig")
            self._loader = KubeConfigLoader(config, context, config_base_path=None)
            self.login = self._log_in()
        except Exception as error:  # the library lets those of YAML, files and plugins through
            raise SetupError(
                f"--kube-context={context}: {error} (`kubectl config get-contexts` lists the contexts)"
            ) from error

    def renew(self, refused: Login) -> None:
        """Read the token's file or run the plugin again, unless another thread has done so."""
        with self._lock:
            if self.login is refused:
                try:
                    self.login = self._log_in()
                except Exception as error:
                    raise SetupError(f"the credentials cannot be renewed: {error}") from error

    def _log_in(self) -> Login:
        from kubernetes.client import Configuration
        from kubernetes.client.rest import RESTClientObject

        settings = Configuration()
        settings.connection_pool_maxsize = _CONNECTIONS_MAX
        self._loader.load_and_set(settings)
        settings.refresh_api_key_hook = None  # it runs the plugin for each request of a token's last minutes
        pool = RESTClientObject(settings).pool_manager
        if settings.verify_ssl and settings.ssl_ca_cert:
            _allow_old_authorities(pool)
        headers = {one["key"]: one["value"] for one in settings.auth_settings().values() if one["value"]}
        return Login(settings, headers, pool)


def _allow_old_authorities(manager: Any) -> None:
    """Accept a CA without key identifiers, as kubectl does, and urllib3 on Python 3.13 does not."""
    base = manager.pool_classes_by_scheme["https"]

    def create_connection(*arguments: Any, **options: Any) -> Any:
        # urllib3 loads the certificates into a context at each use, which crashes if threads share it.
        return base.ConnectionCls(*arguments, **options, ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))

    pool_class = type(base.__name__, (base,), {"ConnectionCls": staticmethod(create_connection)})
    manager.pool_classes_by_scheme = {**manager.pool_classes_by_scheme, "https": pool_class}
