"""Combines what the gossip checker has found in each pool into one verdict."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.time_bounds import NEEDS_RUNNING_NODES, build_lateness_excuse_details
from splitbrain.checkers.membership._membership import MembershipHistory
from splitbrain.checkers.membership.pools import GossipPool
from splitbrain.harness.faults.operations import OBSERVATIONS, list_nemesis_operations
from splitbrain.harness.faults.timeline import FAULTS, find_last_heal_time_ns
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence, Validity, Verdict

EVIDENCE_MAX = 5
_WAN_PREFIX = "wan-"
"""Gives the WAN pool's failures keys of their own, so that a known one hides none in a LAN pool."""
_TIMED_KINDS = [
    prefix + kind
    for prefix in ("", _WAN_PREFIX)
    for kind in ("accuracy", "completeness", "agreement", "leaving")
]


@dataclass(slots=True)
class PoolFindings:
    """The violations, doubts and measured seconds of one pool, and how often each rule applied."""

    pool: GossipPool
    membership: MembershipHistory
    evidence: list[Evidence] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)
    detections: list[float] = field(default_factory=list)
    convergences: list[float] = field(default_factory=list)
    """Each agent's time after each heal, unless the next fault came first."""
    converged: float | None = None
    """The longest of those after the last heal."""
    accurate: int = 0
    complete: int = 0
    agreed: int = 0
    left: int = 0
    incarnations: int = 0

    def add_violation(
        self, kind: str, description: str, events: list[int], observer: str, target: str
    ) -> None:
        if self.pool.kind == "WAN":
            kind = _WAN_PREFIX + kind
        details: dict[str, Any] = {"kind": kind, "observer": observer, "target": target}
        if self.pool.kind:
            details["pool"] = self.pool.name
            description = f"In the {self.pool.name}, {description}"
        self.evidence.append(
            Evidence(
                kind=describe.slugify(kind), summary=f"{description}.", operations=events, details=details
            )
        )


def build_verdict(checker: str, history: History, pools: Sequence[PoolFindings]) -> Verdict:
    """Return the verdict on all pools. Its details have their totals, and each pool's own under "pools"."""
    # The pools take turns, so that many violations in one do not displace those of another.
    ordered = (sorted(found.evidence, key=lambda one: one.operations) for found in pools)
    evidence = [one for turn in zip_longest(*ordered) for one in turn if one is not None]
    shown = sorted(evidence[: max(EVIDENCE_MAX, len(pools))], key=lambda one: one.operations)
    totals = _measure(pools)
    valid: Validity
    if shown:
        valid, summary = "invalid", shown[0].summary
    elif totals["doubts"]:
        valid, summary = "unknown", totals["doubts"][0]
    else:
        valid, summary = "valid", _describe_pass(pools, history)
    return Verdict(
        checker=checker,
        valid=valid,
        summary=f"{summary.removesuffix('.')}.",
        evidence=shown,
        doubts=[Evidence(kind="not-judged", summary=reason) for reason in totals["doubts"]],
        details={
            **totals,
            **build_lateness_excuse_details(evidence, _TIMED_KINDS, NEEDS_RUNNING_NODES),
            "faults not taken into account": sorted(
                {op.f for op, _ in history.nemesis} - FAULTS - OBSERVATIONS
            ),
            "pools": [
                {
                    "name": found.pool.name,
                    "kind": found.pool.kind,
                    "datacenter": found.pool.datacenter,
                    "function": found.pool.function,
                    **_measure([found]),
                }
                for found in pools
            ],
        },
    )


def format_limit(seconds: float) -> str:
    """Return a time bound as text, such as "(limit 18.2 s)"."""
    return f"(limit {round(seconds, 1 if seconds >= 1 else 3):g} s)"


def _measure(pools: Sequence[PoolFindings]) -> dict[str, Any]:
    """Return the details of some pools together: the sums of their counts, and their longest times."""
    samples = [one for found in pools for one in found.membership.samples]
    kinds = Counter(one.kind for found in pools for one in found.evidence)
    doubts = list(dict.fromkeys(one for found in pools for one in found.doubts))
    convergences = [one for found in pools for one in found.convergences]  # without those that never came
    formulas = {found.pool.kind: found.pool.formula for found in pools}
    return {
        "samples": len(samples),
        "nodes": list(dict.fromkeys(node for found in pools for node in found.membership.nodes)),
        "violations": kinds.total(),
        "violations by kind": dict(kinds),
        "doubts": doubts,
        "detect seconds bound": max(found.pool.detect for found in pools),
        "converge seconds bound": max(found.pool.converge for found in pools),
        "converged seconds": None if doubts else max(found.converged or 0.0 for found in pools),
        "slowest convergence seconds": None if kinds else max(convergences, default=None),
        "detections seconds": sorted(round(seconds, 3) for found in pools for seconds in found.detections),
        "views judged for accuracy": sum(found.accurate for found in pools),
        "views judged for completeness": sum(found.complete for found in pools),
        "members judged for agreement": sum(found.agreed for found in pools),
        "views judged for leaving": sum(found.left for found in pools),
        "incarnations judged": sum(found.incarnations for found in pools),
        "views with a suspect": sum("suspect" in one.view.values() for one in samples),
        "views with a failure": sum("failed" in one.view.values() for one in samples),
        "formula": "; ".join(f"{kind}: {text}" if kind else text for kind, text in formulas.items()),
    }


def _describe_pass(pools: Sequence[PoolFindings], history: History) -> str:
    """Return the slowest detection and convergence in each kind of pool.

    A time ends with the first correct view. In a pass, it exceeds its limit only if no view was sampled in
    between. Such a time measures the sampling, so it is counted separately.
    """
    kinds = {found.pool.kind: found.pool for found in pools}
    if not (find_last_heal_time_ns(history) or any(found.detections for found in pools)):
        where = ", on the LAN and on the WAN" if len(kinds) > 1 else ""
        if list_nemesis_operations(history):
            return f"All agents saw each other alive{where}. No fault is known to have made one unreachable"
        return f"There was no fault, and all agents saw each other alive{where}"
    detected: list[str] = []
    agreed: list[str] = []
    unmeasured = 0
    for kind, pool in kinds.items():
        alike = [found for found in pools if found.pool.kind == kind]
        where = f" on the {kind}" if kind else ""
        for figures, times, limit in (
            (detected, [one for found in alike for one in found.detections], pool.detect),
            (agreed, [one for found in alike for one in found.convergences], pool.converge),
        ):
            measured = [seconds for seconds in times if seconds <= limit]
            unmeasured += len(times) - len(measured)
            if measured:
                figures.append(f"{max(measured):.{1 if limit >= 1 else 3}f} s{where} {format_limit(limit)}")
    sentences = [f"Unreachable agents were marked failed within {' and '.join(detected)}"] if detected else []
    if agreed:
        sentences.append(
            f"The slowest agreement of the views after a heal took at most {' and '.join(agreed)}, "
            "including the wait for the next sample"
        )
    else:
        sentences.append("All views agreed after the last heal")
    if unmeasured:
        count = "1 time is" if unmeasured == 1 else f"{unmeasured:,} times are"
        sentences.append(f"{count} left out, because the limit passed between two samples")
    return ". ".join(sentences)
