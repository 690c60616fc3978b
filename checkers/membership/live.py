"""Follows the agents' views while a run goes on, so that it need not wait for a bound that was clearly kept.

It judges nothing. `checkers.membership.gossip` reads the whole history.
"""

from __future__ import annotations

from collections.abc import Collection

from splitbrain.checkers.membership._membership import SEEN_ALIVE
from splitbrain.checkers.membership.pools import GossipPool
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.faults.timeline import ClusterFaultState
from splitbrain.harness.history import NEMESIS, Op

AGREEMENT_NS = 3_000_000_000
"""How long the views must have stayed as they should be. Until then, the last rumours are still spreading.
They could undo an agreement, or repair a cut that nothing else would."""


class LiveViews:
    """The latest view of each member of one pool. Implements `harness.run.driver.ReactionWatch`."""

    def __init__(self, pool: GossipPool) -> None:
        self.has_seen_detection = False
        self._pool = pool
        self._asking: set[int | str] = set()
        """The processes that have begun an operation since the last fault started."""
        self._gone: dict[str | None, set[str]] = {}
        """The members that each observer's latest view does not show as alive."""
        self._changed_ns = self._seen_ns = 0
        """When one of those sets last changed, and the time of the latest view."""
        self._complete_ns: dict[str | None, tuple[int, int]] = {}
        """The first and the last time of each observer's unbroken series of complete views."""

    def record(self, event: Op) -> None:
        if event.process == NEMESIS:
            if is_fault_start(event.f):
                self._asking, self._gone, self._complete_ns = set(), {}, {}
        elif event.type == "invoke":
            self._asking.add(event.process)
        elif event.type == "ok" and event.process in self._asking and isinstance(event.value, dict):
            held = {node: event.value.get(node) for node in self._pool.nodes}
            view = {node: one.get("status") if isinstance(one, dict) else one for node, one in held.items()}
            gone = {node for node, status in view.items() if status not in SEEN_ALIVE}
            if gone != self._gone.get(event.node):
                self._changed_ns = event.time
            self._gone[event.node], self._seen_ns = gone, event.time
            first_ns, _ = self._complete_ns.pop(event.node, (event.time, event.time))
            if all(status == "alive" for status in view.values()):
                self._complete_ns[event.node] = first_ns, event.time

    def has_noticed(self, cut: Collection[tuple[str, str]]) -> bool:
        """Return whether the cut splits the pool, and all have noticed their losses for `AGREEMENT_NS`."""
        nodes = self._pool.nodes
        groups = [*ClusterFaultState(0, 0, cut=frozenset(cut)).find_connected_components(nodes)]
        has_noticed = len(groups) > 1 and all(
            group.union(self._gone.get(observer, ())).issuperset(nodes)
            for group in groups
            for observer in group
        )
        self.has_seen_detection |= has_noticed
        return has_noticed and self._seen_ns - self._changed_ns >= AGREEMENT_NS

    def has_settled(self, healed_ns: int, lasting_ns: int = AGREEMENT_NS) -> bool:
        """Return whether every member has seen all others alive for `lasting_ns` since the heal."""
        series = (self._complete_ns.get(observer, (0, 0)) for observer in self._pool.nodes)
        return all(last_ns - max(first_ns, healed_ns) >= lasting_ns for first_ns, last_ns in series)
