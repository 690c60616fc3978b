"""Gives a scripted test the addresses at which its own clients reach the nodes."""

from __future__ import annotations

import os
import urllib.request
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from splitbrain.harness.scripted.session import Session
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.cluster import ClusterWithSparedServices
from splitbrain.harness.worlds.real.cluster import RealCluster
from splitbrain.harness.worlds.real.forwarding import Forwarder
from splitbrain.harness.worlds.real.interception import LOOPBACK

_PROXY_EXCEPTIONS = ("no_proxy", "NO_PROXY")


class Address(NamedTuple):
    """Where a test's own client reaches a node. As a string, it is "host:port"."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


class Addresses:
    """The addresses of one session. The process is left alone until the test asks for the first."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._forwarder: Forwarder | None = None

    def open(self, node: str, port: int) -> Address:
        """Return the address for a port of a node. Raises SetupError if the world or the machine has none."""
        __tracebackhide__ = True
        if not isinstance(port, int) or not 0 < port < 1 << 16:
            raise ValueError(f"a port is a number from 1 to 65535, not {port!r}")

        async def listen(environment: Environment) -> int:
            self._forwarder = self._forwarder or self._start_forwarder(environment)
            environment.cluster.address(node)  # only the cluster knows all services of a Compose project
            return self._forwarder.listen(node, port)

        address = Address(LOOPBACK, self._session.query(listen))
        self._session.has_given_address = True
        self._session.checks.has_other_access = True
        return address

    def _start_forwarder(self, environment: Environment) -> Forwarder:
        cluster = environment.cluster
        if not isinstance(cluster, RealCluster):
            raise SetupError(
                f"address() needs real processes, and the {self._session.world.name} world has no sockets; "
                'use client() or request(), or world="netns"'
            )
        spared = cluster.list_spared_services() if isinstance(cluster, ClusterWithSparedServices) else ()
        hosts = {name: name for name in (*cluster.nodes, *spared)}
        for service, replicas in environment.options.roles.services.items():
            hosts |= {name: name for name in replicas} | ({service: replicas[0]} if replicas else {})
        try:
            forwarder = Forwarder(cluster, hosts)
        except OSError as error:
            raise SetupError(
                f"address() cannot redirect this process's connections: {error}; use client() or run()"
            ) from error
        addresses = filter(None, map(forwarder.find_address, hosts))
        forwarder.cleanups.enter_context(_bypass_proxies([LOOPBACK, *hosts, *addresses]))
        return forwarder


@contextmanager
def _bypass_proxies(hosts: Iterable[str]) -> Iterator[None]:
    """Exempt the hosts from the environment's proxies during the block. A proxy cannot reach the nodes."""
    added = [*dict.fromkeys(hosts)]
    proxies = urllib.request.getproxies_environment()
    names = []
    if proxies.keys() - {"no"} and proxies.get("no") != "*":
        # Libraries prefer the first variable, so creating it would hide the second.
        names = [name for name in _PROXY_EXCEPTIONS if name in os.environ] or [_PROXY_EXCEPTIONS[0]]
    for name in names:
        os.environ[name] = ",".join(filter(None, [os.environ.get(name), *added]))
    try:
        yield
    finally:
        for name in names:  # another cluster may have added its own hosts meanwhile
            if kept := Counter(os.environ.pop(name, "").split(",")) - Counter([*added, ""]):
                os.environ[name] = ",".join(kept.elements())
