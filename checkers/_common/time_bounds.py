"""Marks verdicts that rest only on a missed time bound.

A time bound holds in a healthy cluster. A checker infers health from the recorded faults, but the history
does not show that a node crashed, that the system never recovered, or that the machine was saturated. The run
knows that, and withdraws a marked verdict (`harness.reading.judge.doubts`).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from splitbrain.harness.verdict import EXCUSED_BY, Evidence

NEEDS_RUNNING_NODES = ("crash", "crowded")
"""The kinds of problem that excuse a late result of a protocol without a quorum, such as gossip."""
NEEDS_QUORUM = (*NEEDS_RUNNING_NODES, "recovery")
"""The kinds of problem that excuse a late result if the system must serve to produce it."""


def build_lateness_excuse_details(
    evidence: Sequence[Evidence], timed_kinds: Collection[str], problems: Sequence[str]
) -> dict[str, list[str]]:
    """Return `Verdict.details` that let the run excuse a verdict whose only violations are missed deadlines.

    `timed_kinds` are the kinds of evidence that report a missed deadline. `problems` are the kinds of
    problem, such as "crash", that can explain a delay. The details list `problems`, and the harness withdraws
    the verdict if the run had one of them.

    Return {} if there is no evidence, or if any evidence has a kind that is not in `timed_kinds`.
    """
    is_only_late = bool(evidence) and all(one.kind in timed_kinds for one in evidence)
    return {EXCUSED_BY: list(problems)} if is_only_late else {}
