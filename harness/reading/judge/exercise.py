"""Decides which faults a run has exercised. A fault that missed, or that no packet met, was not exercised."""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.faults.kinds import ActionRecord, PartitionRecord
from splitbrain.harness.faults.timeline import Fault, list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.store import KEPT, Results
from splitbrain.harness.store.impact import Exercise


def find_exercise(history: History, results: Results, services: Mapping[str, str]) -> Exercise:
    """Return what a run has exercised. `services` has each node's service, which is "" for equal nodes."""
    faults = set()
    for fault in list_effective_faults(history):
        if not is_idle(fault):
            hit = {services.get(node, "") for node in list_victims(fault)} - {""}
            faults.add((name_fault(fault), tuple(sorted(hit))))
    return Exercise(
        faults=tuple(sorted(faults)),
        services=tuple(sorted({*services.values()} - {""})),
        has_missed=_has_only_missed(results),
    )


def name_fault(fault: Fault) -> str:
    """Return the fault's kind. Each operator's action is a kind of its own: "maintenance:compaction"."""
    operation = fault.record.condition if isinstance(fault.record, ActionRecord) else None
    return f"{fault.kind}:{operation}" if operation else fault.effect_name


def is_idle(fault: Fault) -> bool:
    return isinstance(fault.record, PartitionRecord) and fault.record.dropped == 0


def list_victims(fault: Fault) -> list[str]:
    """Return the nodes that the fault hit, or else those that are an end of each of its links."""
    record = fault.record
    links = record.cut or record.links or ()
    ends = sorted({node for link in links for node in link})
    return [*record.hit_nodes] or [node for node in ends if all(node in link for link in links)]


def _has_only_missed(results: Results) -> bool:
    """Rely on the checker "faults", which gives evidence only for a doubt about the system's service."""
    if results.outcome != "unknown" or results.problems:
        return False
    doubts = [verdict for verdict in results.verdicts if verdict.valid not in KEPT]
    return bool(doubts) and all(verdict.checker == "faults" and not verdict.evidence for verdict in doubts)
