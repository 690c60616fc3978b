"""Show that PySyncObj acknowledges a write that was never committed, while it receives a snapshot.

    python3 pysyncobj_snapshot_commit.py

It needs only PySyncObj. Three nodes run in one thread, with an in-memory transport and a manual clock.
Messages arrive in order, and only a partition drops them. The exit code is 1 if the write was lost.
"""

# ruff: noqa: T201

import pickle
import sys
from collections import deque

import pysyncobj.syncobj
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
from pysyncobj.batteries import ReplList
from pysyncobj.node import Node
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

ELECTION_TIMEOUTS = {"a": 0.5, "b": 1.0, "c": 2.0}  # a leads first, then b


class MemoryTransport(Transport):
    def __init__(self, cluster, name):
        super().__init__(None, None, None)
        self.cluster, self.name = cluster, name
        self.peers = set()
        self.inbox = deque()

    def send(self, node, message):
        if node.id in self.peers:
            self.cluster.transports[node.id].inbox.append((Node(self.name), pickle.dumps(message)))
        return node.id in self.peers

    def receive(self):
        sender, message = self.inbox.popleft()
        self._onMessageReceived(sender, pickle.loads(message))

    def set_peers(self, peers):
        for name in sorted(self.peers - peers):
            self._onNodeDisconnected(Node(name))
        for name in sorted(peers - self.peers):
            self._onNodeConnected(Node(name))
        self.peers = peers
        self.inbox = deque(one for one in self.inbox if one[0].id in peers)


class Cluster:
    def __init__(self):
        self.now = 0.0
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

    def connect(self, *names):
        """Connect these nodes to each other, and isolate the rest."""
        for name, transport in self.transports.items():
            transport.set_peers(set(names) - {name} if name in names else set())

    def run(self, seconds):
        """Advance the clock. A node ticks after each message, as if each arrived in its own TCP read."""
        for _ in range(round(seconds * 100)):
            self.now += 0.01
            for name, node in self.nodes.items():
                node.doTick()
                while self.transports[name].inbox:
                    self.transports[name].receive()
                    node.doTick()

    def show(self, title):
        print(f"{title}:", *(f"{name}={one.rawData()}" for name, one in self.lists.items()))


def main():
    print("PySyncObj", VERSION)
    cluster = Cluster()
    cluster.connect("a", "b", "c")
    cluster.run(1)
    assert cluster.nodes["a"]._isLeader()

    acknowledged = []

    def on_result(_, reason):
        if reason == FAIL_REASON.SUCCESS:
            acknowledged.append("x")
            cluster.show("a acknowledges x")

    cluster.connect("b", "c")
    cluster.lists["a"].append("x", callback=on_result)
    cluster.run(2)
    assert cluster.nodes["b"]._isLeader()
    cluster.lists["b"].append("y")
    cluster.lists["b"].append("z")
    cluster.run(1)
    cluster.nodes["b"].forceLogCompaction()
    cluster.run(1)
    cluster.show("a is isolated")

    cluster.connect("a", "b", "c")
    cluster.run(3)
    cluster.show("healed")
    is_lost = bool(acknowledged) and "x" not in cluster.lists["b"].rawData()
    print("LOST: x was acknowledged" if is_lost else "No acknowledged write was lost")
    return int(is_lost)


if __name__ == "__main__":
    sys.exit(main())
