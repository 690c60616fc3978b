"""Show that a PySyncObj follower with a conflicting entry cannot catch up on more than one batch.

    python3 pysyncobj_stuck_follower.py

It needs only PySyncObj. Three nodes run in one thread, with an in-memory transport and a manual clock.
Messages arrive in order, and only a partition drops them. Batching and compaction have their defaults.
The exit code is 1 if the follower was stuck.
"""

# ruff: noqa: T201

from __future__ import annotations

import pickle
import sys
from collections import deque
from typing import Any

import pysyncobj.syncobj
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.batteries import ReplList
from pysyncobj.node import Node
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

ELECTION_TIMEOUTS = {"a": 0.5, "b": 1.0, "c": 2.0}  # a leads first, then b


class MemoryTransport(Transport):
    def __init__(self, cluster: Cluster, name: str) -> None:
        super().__init__(None, None, None)
        self.cluster, self.name = cluster, name
        self.peers: set[str] = set()
        self.inbox: deque[tuple[Node, bytes]] = deque()
        self.sent: list[dict[str, Any]] = []

    def send(self, node: Node, message: dict[str, Any]) -> bool:
        if node.id in self.peers and self.cluster.isolated not in (self.name, node.id):
            self.sent.append(message)
            self.cluster.transports[node.id].inbox.append((Node(self.name), pickle.dumps(message)))
        return node.id in self.peers

    def receive(self) -> None:
        sender, message = self.inbox.popleft()
        self._onMessageReceived(sender, pickle.loads(message))

    def set_peers(self, peers: set[str]) -> None:
        for name in sorted(self.peers - peers):
            self._onNodeDisconnected(Node(name))
        for name in sorted(peers - self.peers):
            self._onNodeConnected(Node(name))
        self.peers = peers
        self.inbox = deque(one for one in self.inbox if one[0].id in peers)


class Cluster:
    def __init__(self) -> None:
        self.now = 0.0
        self.isolated: str | None = None  # its messages vanish, while its connections still look open
        pysyncobj.syncobj.monotonicTime = lambda: self.now
        self.transports = {name: MemoryTransport(self, name) for name in ELECTION_TIMEOUTS}
        self.lists = {name: ReplList() for name in ELECTION_TIMEOUTS}
        self.nodes = {
            name: SyncObj(
                Node(name),
                [Node(other) for other in ELECTION_TIMEOUTS if other != name],
                SyncObjConf(autoTick=False, raftMinTimeout=timeout, raftMaxTimeout=timeout + 1e-6),
                consumers=[self.lists[name]],
                transport=self.transports[name],
            )
            for name, timeout in ELECTION_TIMEOUTS.items()
        }

    def connect(self, *names: str) -> None:
        """Connect these nodes to each other, and isolate the rest."""
        for name, transport in self.transports.items():
            transport.set_peers(set(names) - {name} if name in names else set())

    def run(self, seconds: float) -> None:
        """Advance the clock. A node handles all waiting messages between two ticks."""
        for _ in range(round(seconds * 100)):
            self.now += 0.01
            for name, node in self.nodes.items():
                node.doTick()
                while self.transports[name].inbox:
                    self.transports[name].receive()

    def show(self, title: str) -> None:
        print(f"{title}:", *(f"{name}={len(one)}" for name, one in self.lists.items()))


def is_stuck_after_missing(writes: int) -> bool:
    """Give `a` one uncommitted entry, commit writes of 1 kB without it, and heal the partition."""
    cluster = Cluster()
    cluster.connect("a", "b", "c")
    cluster.run(1)
    assert cluster.nodes["a"]._isLeader()

    cluster.isolated = "a"
    cluster.lists["a"].append("never commits")
    cluster.run(2)
    assert cluster.nodes["b"]._isLeader()
    for _ in range(writes):
        cluster.lists["b"].append("x" * 1000)
    cluster.run(1)
    cluster.connect("b", "c")  # the connections to a time out
    cluster.run(1)

    cluster.isolated = None
    cluster.connect("a", "b", "c")
    cluster.run(60)
    cluster.show(f"{writes} writes, 60 s after the heal")
    if len(cluster.lists["a"]) == writes:
        return False

    print("a keeps asking for:", *(one["next_node_idx"] for one in cluster.transports["a"].sent[-6:]))
    cluster.nodes["b"].forceLogCompaction()
    cluster.run(1)
    cluster.show("b compacts its log")
    return True


def main() -> int:
    print("PySyncObj", VERSION)
    is_stuck = [is_stuck_after_missing(writes) for writes in (50, 100)]  # one batch, then two
    print("STUCK: a needed a snapshot" if any(is_stuck) else "a caught up")
    return int(any(is_stuck))


if __name__ == "__main__":
    sys.exit(main())
