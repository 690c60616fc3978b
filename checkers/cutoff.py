"""Checks that a node which is cut off from all others stops serving in time.

Such a bound limits how many writes a failover loses, or how stale a read is.

Verifies
    that no operation succeeds on a node that had been isolated for longer than the bound when it began.
Does not verify
    minorities of several nodes, or anything after a fault other than of the network, which may stall timers.
Complexity
    O(operations x partitions).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from splitbrain.checkers._common.time_bounds import NEEDS_RUNNING_NODES, build_lateness_excuse_details
from splitbrain.harness.faults.timeline import find_first_non_link_fault, list_cluster_fault_states
from splitbrain.harness.history import History
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import Evidence, Verdict


@dataclass(frozen=True, slots=True)
class Cutoff:
    """The checker of `Promise.cutoff_seconds`."""

    seconds: float
    nodes: Sequence[str]

    @property
    def name(self) -> str:
        return "cutoff"

    def check(self, history: History) -> Verdict:
        other, checked = find_first_non_link_fault(history), 0
        for state in list_cluster_fault_states(history):
            if not state.cut or (other and other.time < state.end_ns):
                continue
            alone = {min(one) for one in state.find_connected_components(self.nodes) if len(one) == 1}
            for invoke, done in history.pairs():
                seconds = (invoke.time - state.begin_ns) / 1e9
                if invoke.node not in alone or seconds <= self.seconds or invoke.time >= state.end_ns:
                    continue
                checked += 1
                if done and done.type == "ok" and done.time < state.end_ns:
                    summary = (
                        f"{invoke.node} served a {invoke.f} at {invoke.time / 1e9:.3f} s, {seconds:.1f} s "
                        f"after it was cut off from all nodes (bound {self.seconds:g} s)."
                    )
                    evidence = [
                        Evidence(
                            kind="served-in-isolation", summary=summary, operations=[invoke.index, done.index]
                        )
                    ]
                    details = build_lateness_excuse_details(
                        evidence, ["served-in-isolation"], NEEDS_RUNNING_NODES
                    )
                    return Verdict(
                        checker=self.name,
                        valid="invalid",
                        summary=summary,
                        evidence=evidence,
                        details=details,
                    )
        summary = (
            f"Of {pluralize(checked, 'operation')} on a node isolated "
            f"for over {self.seconds:g} s, none succeeded."
        )
        return Verdict(checker=self.name, valid="valid", summary=summary, details={"checked": checked})
