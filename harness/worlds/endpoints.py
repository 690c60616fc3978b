"""How clients reach a system that the harness has not configured: its ports, and whether it speaks TLS.

The containers are the user's own, and clients address them by IP address, so certificates are not verified.
"""

from __future__ import annotations

import os
import re
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache


@dataclass(frozen=True, slots=True)
class Endpoints:
    """The parsed values of `--ports` and `--tls`."""

    ports: Mapping[int, int] = field(default_factory=dict, hash=False)
    """The actual port for each usual one that differs."""
    has_tls: bool = False
    certificate: str | None = None
    """The absolute path of the client's certificate, if the servers require one."""
    key: str | None = None

    def get_port(self, usual: int) -> int:
        """Return the port on which the nodes offer what the system usually offers on port `usual`."""
        return self.ports.get(usual, usual)

    def get_tls_context(self) -> ssl.SSLContext | None:
        """Return the context for client connections, or None without TLS."""
        return _create_context(self.certificate, self.key) if self.has_tls else None


USUAL = Endpoints()


def get_endpoints(cluster: object) -> Endpoints:
    """Return the cluster's endpoints. `Cluster.connect` applies them itself, but a client library cannot.

    The `connect` of a cluster that has TLS leaves it out if it gets `is_raw=True`.
    """
    return getattr(cluster, "endpoints", USUAL)


def parse_endpoints(ports: str | None, tls: str | None) -> Endpoints:
    """Parse the values of `--ports` and `--tls`. Raises ValueError, with a message that names the option."""
    pairs = {}
    for text in ports.split(",") if ports is not None else ():
        match = re.fullmatch(r"\s*([0-9]{1,5}):([0-9]{1,5})\s*", text)
        if match is None or not all(0 < int(port) < 1 << 16 for port in match.groups()):
            raise ValueError(f"--ports={ports}: give the usual and the actual port, as in 2379:12379")
        pairs[int(match[1])] = int(match[2])
    if tls in (None, "on"):
        return Endpoints(pairs, tls is not None)
    assert tls is not None
    certificate, _, key = tls.partition(",")
    endpoints = Endpoints(pairs, True, os.path.abspath(certificate), os.path.abspath(key or certificate))
    try:
        endpoints.get_tls_context()
    except OSError as error:
        why = (
            "not a certificate with its unencrypted key"
            if isinstance(error, ssl.SSLError)
            else error.strerror
        )
        raise ValueError(f"--tls={tls}: {why}; give `on`, or two PEM files as CERTIFICATE,KEY") from error
    return endpoints


@cache
def _create_context(certificate: str | None, key: str | None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if certificate is not None:
        context.load_cert_chain(certificate, key, password="")  # OpenSSL would prompt for one
    return context
