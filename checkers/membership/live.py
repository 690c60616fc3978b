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
"""How long every view must have been complete. Outdated accusations still spread just after a heal."""


class LiveViews:
    """The latest view of each member of one pool. Implements `harness.run.driver.ReactionWatch`."""

    def __init__(self, pool: GossipPool) -> None:
        self.has_seen_detection = False
        self._pool = pool
        self._asking: set[int | str] = set()
        """The processes that have begun an operation since the last fault started."""
        self._gone: dict[str | None, set[str]] = {}
        """The members that each observer's latest view does not show as alive."""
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
            self._gone[event.node] = {node for node, status in view.items() if status not in SEEN_ALIVE}
            first_ns, _ = self._complete_ns.pop(event.node, (event.time, event.time))
            if all(status == "alive" for status in view.values()):
                self._complete_ns[event.node] = first_ns, event.time

    def has_noticed(self, cut: Collection[tuple[str, str]]) -> bool:
        """Return whether the cut splits the pool, and every member has noticed all that it has lost."""
        nodes = self._pool.nodes
        groups = [*ClusterFaultState(0, 0, cut=frozenset(cut)).find_connected_components(nodes)]
        has_noticed = len(groups) > 1 and all(
            group.union(self._gone.get(observer, ())).issuperset(nodes)
            for group in groups
            for observer in group
        )
        self.has_seen_detection |= has_noticed
        return has_noticed

    def has_settled(self, healed_ns: int) -> bool:
        """Return whether every member has seen all others alive for `AGREEMENT_NS` since the heal."""
        series = (self._complete_ns.get(observer, (0, 0)) for observer in self._pool.nodes)
        return all(last_ns - max(first_ns, healed_ns) >= AGREEMENT_NS for first_ns, last_ns in series)
