"""Exempts crashes and outages that follow a fault from which the system need not recover.

Rules
-----
1. After a fault that `survives` does not cover, the system's failures are `allowed`. So is the lack of
   results that follows from such a failure. If no other service uses the nodes that the fault hit, only
   their own failures are.
2. After a fault that no system has to survive, or that an `Exemption` names with `recovers=False`, only
   safety is checked. That excuses an outage, and the crashes of the nodes that the fault concerns.
3. Neither rule excuses a problem from before the fault.

The checkers note those faults in `Verdict.details`, so the rules need nothing but verdicts.json.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from splitbrain.harness.faults.timeline import (
    ANY_NODE,
    find_unsurvivable_fault_times,
    is_node_exit_excused_by_fault,
)
from splitbrain.harness.history import History
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import (
    OUTAGE_PROVEN_AT,
    RECOVERY_EXEMPT_FROM,
    SAFETY_ONLY_FROM,
    UNSURVIVED_FROM,
    UNSURVIVED_NODES_FROM,
    Excuse,
    Verdict,
)

SURVIVES = "survives"

OUTAGES = ("crash", "recovery", "no-success", "probe")
"""The problems of a system that has stopped serving."""
_OF_THE_SYSTEM = (*OUTAGES, "violation", "crowded", "speed", "clock", "switch")
"""The problems that report a failure of the system, or doubt one."""

_SAFETY_ONLY = Excuse("exemption", "safety-only", "The system need not recover from one of the faults.")
_UNSURVIVED = Excuse("exemption", SURVIVES, "It follows a fault that `survives` does not cover.")


@dataclass(frozen=True, slots=True)
class ExemptOutages:
    """For each node, or for `ANY_NODE`, the time in seconds from which each rule applies."""

    unsurvived_from: Mapping[str, float]
    safety_only_from: Mapping[str, float]

    @classmethod
    def from_verdicts(cls, verdicts: Sequence[Verdict], safety_only: bool) -> ExemptOutages:
        unsurvived: dict[str, float] = {}
        known = (one.details[SAFETY_ONLY_FROM] for one in verdicts if SAFETY_ONLY_FROM in one.details)
        # A scenario or a custom nemesis may set `safety_only` without a fault that is known to need it.
        times: dict[str, float] = dict(next(known, {ANY_NODE: 0.0} if safety_only else {}))
        for verdict in verdicts:
            unsurvived |= verdict.details.get(UNSURVIVED_NODES_FROM, {})
            if UNSURVIVED_FROM in verdict.details:
                unsurvived[ANY_NODE] = verdict.details[UNSURVIVED_FROM]
            if verdict.recovery_exempt:
                since = verdict.details.get(RECOVERY_EXEMPT_FROM, 0.0)
                times[ANY_NODE] = min(since, times.get(ANY_NODE, since))
        return cls(unsurvived, times)

    def excuse_problem(self, problem: ProblemRecord) -> Excuse | None:
        """Return the exemption that covers the problem, or None."""
        node, at = problem.node or ANY_NODE, problem.at
        # A crash without a time came before the first operation. Other such problems arise as a run ends.
        latest = at if at is not None else float("-inf" if problem.kind == "crash" else "inf")
        if problem.kind in _OF_THE_SYSTEM and is_node_exit_excused_by_fault(
            self.unsurvived_from, node, latest
        ):
            return _UNSURVIVED
        is_covered = at is None or is_node_exit_excused_by_fault(self.safety_only_from, node, at)
        return _SAFETY_ONLY if self.safety_only_from and problem.kind in OUTAGES and is_covered else None

    def is_unchecked(self, verdict: Verdict) -> bool:
        """Return whether the verdict is about liveness at a time when only safety is checked."""
        proven_at = verdict.details.get(OUTAGE_PROVEN_AT, float("inf"))
        return verdict.outcome == "liveness" and any(at < proven_at for at in self.safety_only_from.values())

    def excuse_verdict(self, verdict: Verdict, *, has_exempt_outage: bool) -> Excuse | None:
        """Return the exemption for a verdict that only reports an outage or the results that it has cost."""
        if verdict.valid in ("valid", "allowed"):
            return None
        if self.is_unchecked(verdict):
            return _SAFETY_ONLY
        is_explained = has_exempt_outage and ANY_NODE in self.unsurvived_from
        return _UNSURVIVED if is_explained and _is_lack_of_results(verdict) else None


def note_unsurvivable_faults(history: History, verdicts: Sequence[Verdict]) -> Sequence[Verdict]:
    """Return the verdicts with the times for rule 2. A run without a load has no checker that notes them."""
    is_noted = not verdicts or any(SAFETY_ONLY_FROM in one.details for one in verdicts)
    if is_noted or not (times := find_unsurvivable_fault_times(history)):
        return verdicts
    return [replace(verdicts[0], details={**verdicts[0].details, SAFETY_ONLY_FROM: times}), *verdicts[1:]]


def _is_lack_of_results(verdict: Verdict) -> bool:
    """Return whether the verdict is unknown, although it doubts no violation, and the test itself worked."""
    is_undecided = verdict.valid == "unknown" and verdict.excuse is None
    return is_undecided and (verdict.outcome != "test" or verdict.checker == "evidence")
