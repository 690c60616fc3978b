"""Marks verdicts that rest only on a missed time bound.

A time bound holds in a healthy cluster. A checker infers health from the recorded faults, but the history
does not show that a node crashed, that the system never recovered, or that the machine was saturated. The run
knows that, and withdraws a marked verdict (`harness.run.checking`).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from splitbrain.harness.verdict import EXCUSED_BY, Evidence

NEEDS_RUNNING_NODES = ("crash", "crowded")
"""The kinds of problem that excuse a late result of a protocol without a quorum, such as gossip."""
NEEDS_QUORUM = (*NEEDS_RUNNING_NODES, "recovery")
"""The kinds of problem that excuse a late result if the system must serve to produce it."""


def build_details_if_only_late(
    evidence: Sequence[Evidence], timed_kinds: Collection[str], problems: Sequence[str]
) -> dict[str, list[str]]:
    """Return the `Verdict.details` that mark a verdict whose only violations are missed time bounds.

    `timed_kinds` are the kinds of evidence that report a missed time bound. `problems` are the kinds of
    problem in a run, such as "crash", that excuse lateness. The run withdraws a marked verdict if it had such
    a problem.

    Return {} if there is no evidence, or if some evidence is of another kind.
    """
    is_only_late = bool(evidence) and all(one.kind in timed_kinds for one in evidence)
    return {EXCUSED_BY: list(problems)} if is_only_late else {}


def is_connection_error(error: object) -> bool:
    """Return whether an operation's error says that the run or its HTTP client could not reach the node."""
    return any(part in str(error) for part in ("no client", "nothing listens on port"))
