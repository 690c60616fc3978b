"""The table of the nodes that memberlist knows, in probe order.

Rules
-----
1. Each probe round uses a new random permutation. A new node gets a random position, so that its failure is
   detected as fast as any other (SWIM section 4.3). The permutation is drawn lazily, because most agents of a
   large pool never finish a round.
2. A node is removed at the end of a round if it has been dead for longer than `gossip_to_the_dead_ns`, or has
   left for longer than `tombstone_timeout_ns`.
3. Picking k random members takes O(k) time, as long as most members qualify.
4. A node from `get`, `list_nodes`, `pick_random_nodes` or `pick_next_probe_target` may be shared with other
   agents of this process. Call `get_mutable` before modifying it.

Source: memberlist state.go `probe`, `resetNodes`; util.go `kRandomNodes`, `moveDeadNodes`.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from .copy_on_write import CopyOnWriteDict
from .effects import Address
from .wire import DEAD, LEFT, MemberState, NodeState, Versions, unpack_address


@dataclass(slots=True, eq=False)
class Node:
    """The local memberlist state of one member."""

    name: str
    address_bytes: bytes
    port: int
    address: Address
    meta: bytes
    versions: Versions
    incarnation: int
    state: MemberState
    changed_ns: int
    _wire_state: NodeState | None = None

    @property
    def is_dead_or_left(self) -> bool:
        return self.state in (DEAD, LEFT)

    def set_address(self, address_bytes: bytes, port: int) -> None:
        self.address_bytes, self.port = address_bytes, port
        self.address = unpack_address(address_bytes, port)

    def matches_remote_state(self, state: NodeState) -> bool:
        """Return whether `state`, which comes from a peer's push/pull, equals this record in incarnation,
        state, metadata, address and versions."""
        return (
            self.incarnation == state.incarnation
            and self.state is state.state
            and self.meta == state.meta
            and self.port == state.port
            and self.address_bytes == state.address
            and self.versions == state.versions
        )

    def to_wire(self) -> NodeState:
        """Return this node's state for a push/pull. The result is cached until the state changes."""
        cached = self._wire_state
        if cached is None or not self.matches_remote_state(cached):
            cached = self._wire_state = NodeState(
                self.name,
                self.address_bytes,
                self.port,
                self.meta,
                self.incarnation,
                self.state,
                self.versions,
            )
        return cached


class NodeTable:
    """The table of all nodes that memberlist knows, including the local node. It also keeps the order in
    which they are probed."""

    def __init__(self, random: random.Random, gossip_to_the_dead_ns: int, tombstone_timeout_ns: int) -> None:
        self._random = random
        self._gossip_to_the_dead_ns = gossip_to_the_dead_ns
        self._tombstone_timeout_ns = tombstone_timeout_ns
        self._by_name: CopyOnWriteDict[Node] = CopyOnWriteDict({})
        self._order: list[Node] = []
        self._next_probe = 0
        self._live = 0

    def __len__(self) -> int:
        return len(self._order)

    @property
    def live_count(self) -> int:
        """The number of alive or suspect nodes, including the local one."""
        return self._live

    def get(self, name: str) -> Node | None:
        return self._by_name.get(name)

    def list_nodes(self) -> tuple[Node, ...]:
        return tuple(self._order)

    def add_nodes_without_copying(self, shared: Mapping[str, Node]) -> None:
        """Add the live nodes in `shared` without copying their records, so that many tables can share them.

        If this table already has a node of the same name, it keeps its own record.
        """
        own = self._by_name
        self._by_name = CopyOnWriteDict(shared)
        for node in own.values():
            self._by_name[node.name] = node
        self._order = self._by_name.values()
        self._live = len(self._order)

    def get_mutable(self, node: Node) -> Node:
        """Return this table's record of `node` in a form that the caller may modify.

        If other tables share the record, it is first replaced with a private copy. That takes time linear in
        the table's size.
        """
        own = self._by_name.get_mutable(node.name)
        if own is not node:
            self._order[self._order.index(node)] = own
        return own

    def add(self, node: Node) -> None:
        self._by_name[node.name] = node
        place = self._random.randrange(len(self._order) or 1)
        self._order.append(node)
        self._order[place], self._order[-1] = self._order[-1], self._order[place]
        self._live += not node.is_dead_or_left

    def set_state(self, node: Node, state: MemberState, now_ns: int) -> None:
        """Set a node's state. All state changes must use this method, which maintains the count of live
        nodes."""
        was_gone = node.is_dead_or_left
        node.state, node.changed_ns = state, now_ns
        self._live += was_gone - node.is_dead_or_left

    def pick_next_probe_target(self, wanted: Callable[[Node], bool], now_ns: int) -> Node | None:
        """Return the next node in probe order that satisfies `wanted`, or None if a whole round has none."""
        for _ in range(len(self._order) + 1):
            if self._next_probe >= len(self._order):
                self._start_probe_round(now_ns)
            if not self._order:
                return None
            place, order = self._next_probe, self._order
            other = place + int(self._random.random() * (len(order) - place))
            node = order[other]
            order[place], order[other] = node, order[place]
            self._next_probe += 1
            if wanted(node):
                return node
        return None

    def pick_random_nodes(self, count: int, wanted: Callable[[Node], bool]) -> list[Node]:
        """Return up to `count` distinct random nodes that satisfy `wanted`. The number of draws is limited,
        so some may be missed if only a few nodes qualify."""
        picked: list[Node] = []
        size = len(self._order)
        for _ in range(3 * size):
            if len(picked) == count:
                break
            node = self._order[int(self._random.random() * size)]
            if node not in picked and wanted(node):
                picked.append(node)
        return picked

    def _start_probe_round(self, now_ns: int) -> None:
        forgotten = [node for node in self._order if self._is_tombstone_expired(node, now_ns)]
        if forgotten:
            for node in forgotten:
                del self._by_name[node.name]
            self._order = self._by_name.values()
        self._next_probe = 0

    def _is_tombstone_expired(self, node: Node, now_ns: int) -> bool:
        if node.state is DEAD:
            return now_ns - node.changed_ns > self._gossip_to_the_dead_ns
        return node.state is LEFT and now_ns - node.changed_ns > self._tombstone_timeout_ns
