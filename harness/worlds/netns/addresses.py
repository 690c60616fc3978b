"""The addresses of a `netns` cluster's nodes, and the file that the nodes have as /etc/hosts."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from pathlib import Path

from splitbrain.harness.worlds import InjectionError

NETWORKS = [f"198.18.{number}." for number in range(256)]
"""The prefixes of a cluster's addresses. Usually it has the first, because a node's files may contain
addresses. RFC 2544 reserves this block for benchmarks, so real networks do not use or route it."""

_LAST_SPARE = 252
"""The clients and the hub have the two addresses after this one."""


class AddressBook:
    """The current address of each node, and whether its name resolves."""

    def __init__(self, nodes: Sequence[str], hosts_file: Path, network: str = NETWORKS[0]) -> None:
        self._address_width = len(f"{network}{_LAST_SPARE}")
        self.hosts_file = hosts_file
        self.client_address = f"{network}{_LAST_SPARE + 1}"
        self.addresses = {node: f"{network}{number}" for number, node in enumerate(nodes, 1)}
        self._spare = deque(f"{network}{number}" for number in range(len(nodes) + 1, _LAST_SPARE + 1))
        self._names = {node: node for node in nodes}
        self._absent: set[str] = set()

    def create_file(self, services: Mapping[str, Sequence[str]]) -> None:
        """Write the hosts file, in which a service's name stands for all its replicas. Raises OSError."""
        for service, hosts in services.items():
            self._names.update({host: f"{host} {service}" for host in hosts if host != service})
        self.hosts_file.write_bytes(self._format_file())

    def move(self, node: str) -> str:
        """Withdraw the node's name, and return its next address: the one that has been unused longest."""
        if not self._spare:
            raise InjectionError(f"there is no free address for {node}; use fewer than {_LAST_SPARE} nodes")
        self._spare.append(self.addresses[node])
        self.addresses[node] = self._spare.popleft()
        self._absent.add(node)
        self._update_file()
        return self.addresses[node]

    def publish(self, node: str) -> None:
        """Let the node's name resolve again."""
        if node in self._absent:
            self._absent.remove(node)
            self._update_file()

    def _update_file(self) -> None:
        # The file is mounted, so it cannot be replaced. Each line keeps its place for concurrent readers.
        try:
            with self.hosts_file.open("r+b") as file:
                file.write(self._format_file())
        except OSError as error:
            raise InjectionError(f"{self.hosts_file} cannot be written: {error.strerror}") from error

    def _format_file(self) -> bytes:
        lines = ["127.0.0.1 localhost"]
        for node, address in self.addresses.items():
            width = self._address_width + 2 + len(self._names[node])
            line = f"{'#' * (node in self._absent)}{address} {self._names[node]}"  # `resolver` reads both
            lines.append(line.ljust(width))
        return "".join(f"{line}\n" for line in lines).encode()
