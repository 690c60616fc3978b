"""Remembers which of a run's servers need a `Host` header without the port, as splitbrain 0.4.0 sent it."""

from __future__ import annotations

import re
import weakref

_portless_by_cluster: dict[int, set[str]] = {}
"""By the cluster's `id`, because a user's cluster need not be hashable."""


def name_server(node: str, port: int) -> str:
    """Return one name for a port of all numbered replicas, because a set-up may try only the first."""
    service = re.sub(r"-?\d+$", "", node)
    return f"{service}:{port}"


def get_portless_servers(cluster: object) -> set[str]:
    return _portless_by_cluster.get(id(cluster), set())


def set_portless(cluster: object, server: str, is_portless: bool) -> None:
    if id(cluster) not in _portless_by_cluster:
        weakref.finalize(cluster, _portless_by_cluster.pop, id(cluster))
    servers = _portless_by_cluster.setdefault(id(cluster), set())
    if is_portless:
        servers.add(server)
    else:
        servers.discard(server)
