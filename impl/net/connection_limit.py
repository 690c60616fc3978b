"""How many connections each client may have to a port: one that opens ever more keeps nobody else out.

Source: Consul, `limits.http_max_conns_per_client` and `limits.rpc_max_conns_per_client`.
"""

from __future__ import annotations

from collections import Counter


class Guests:
    """The connections to one port, by their clients' addresses."""

    def __init__(self, most: int) -> None:
        """`most` of one client; 0: as many as it likes."""
        self._most = most
        self._connections: Counter[str] = Counter()

    def admit(self, address: str) -> bool:
        """Whether the client may have one more. If so, call `leave` when the connection ends."""
        if self._most and self._connections[address] >= self._most:
            return False
        self._connections[address] += 1
        return True

    def leave(self, address: str) -> None:
        self._connections[address] -= 1
        if not self._connections[address]:
            del self._connections[address]
