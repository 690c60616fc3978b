"""A limit on connections per client, so that one client cannot lock the others out of a port.

Source: Consul, `limits.http_max_conns_per_client` and `limits.rpc_max_conns_per_client`.
"""

from __future__ import annotations

from collections import Counter


class ConnectionLimiter:
    """A counter of the open connections to one port, by client address."""

    def __init__(self, limit: int) -> None:
        """Allow up to `limit` connections per client; 0 means no limit."""
        self._limit = limit
        self._connections: Counter[str] = Counter()

    def try_acquire(self, address: str) -> bool:
        """Count a new connection from the client `address`, and return True.

        If the client is already at its limit, count nothing and return False. Call `release` when a counted
        connection ends.
        """
        if self._limit and self._connections[address] >= self._limit:
            return False
        self._connections[address] += 1
        return True

    def release(self, address: str) -> None:
        self._connections[address] -= 1
        if not self._connections[address]:
            del self._connections[address]
