"""The typed failure, and its derivation from a verdict or a problem.

A crash's name leaves out secrets, except for common words such as "changeme", which cannot be told from the
message's own words. A program that logs its password as it crashes therefore needs a distinctive one on every
machine, or its key changes. In a stored script or scenario, a key ends in " (allowed)" if the promise permits
that anomaly.

Rules
-----
1. A key does not depend on the nemesis or the world. A common failure, such as a lost write, has one key
   whichever built-in checker found it. Any other key is the checker's name and `Evidence.kind`.
2. A key has no numbers, nodes or paths that differ from run to run.
3. A key comes from codes and kinds, so it survives the rewording of a message.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from splitbrain.harness.records.failure_kinds import (
    CRASH,
    KINDS_BY_SOURCE,
    LOST_WRITE,
    NOT_RECOVERED,
    STALE_READ,
    capitalize,
    format_title,
    get_rank,
    join_key,
    slugify,
)
from splitbrain.harness.records.run import ProblemRecord, Results
from splitbrain.harness.verdict import UNACKNOWLEDGED, WRONG_BALANCE, Evidence, Excuse, Verdict

if TYPE_CHECKING:
    from splitbrain.harness.history import History

NAME_MAX = 120
"""The greatest length of a subject that comes from free text."""

_SUCCESS = "exit status 0"

_NAMED_BY_USER = ("script", "assertions")
"""The checkers whose evidence has the name of a test or an assertion in `details["kind"]`."""


@dataclass(frozen=True, slots=True)
class Failure:
    """One way in which a system failed in a run. Two runs have the same failure if the keys are equal."""

    kind: str
    """A kind of `failure_kinds.KINDS`, or the name of a checker."""
    subject: str = ""
    """What tells failures of one kind apart: a check, a crash's name, or a checker's `Evidence.kind`."""
    nodes: tuple[str, ...] = ()
    """The node that failed, or those to which the proving operations were sent."""
    operations: tuple[int, ...] = ()
    """The indices of the events that prove the failure."""
    interval: tuple[float, float] | None = None
    """The seconds between which it must have happened, or None if they are unknown."""
    excuse: Excuse | None = None
    """Why the failure does not make its run red."""
    source: Verdict | ProblemRecord | None = field(default=None, compare=False, repr=False)
    evidence: Evidence | None = field(default=None, compare=False, repr=False)

    @property
    def key(self) -> str:
        """The stable identity, such as "lost-write" or "missing-ids:charged"."""
        return join_key(self.kind, self.subject)

    @property
    def title(self) -> str:
        """The key's title, unless that claims more than the evidence."""
        if self.kind == LOST_WRITE and self.evidence and self.evidence.details.get(UNACKNOWLEDGED):
            return "Writes that had been read were lost"
        if self.kind == LOST_WRITE and self.evidence and self.evidence.details.get(WRONG_BALANCE):
            return "Transfers were lost or repeated"
        return format_title(self.key)

    @property
    def rank(self) -> int:
        """The severity. The most severe failure has the least rank."""
        return get_rank(self.key)


def list_all_failures(results: Results, history: History | None = None) -> list[Failure]:
    """Return the failures of a run's problems and verdicts, including the excused and allowed ones."""
    failures = [one for problem in results.problems for one in list_problem_failures(problem)]
    return failures + [one for verdict in results.verdicts for one in list_verdict_failures(verdict, history)]


def list_verdict_failures(verdict: Verdict, history: History | None = None) -> list[Failure]:
    """Return a failure for each piece of a verdict's evidence, the most severe first.

    A verdict has none unless it is invalid, allowed or excused. Nodes and intervals need the `history`.
    """
    if verdict.valid not in ("invalid", "allowed") and verdict.excuse is None:
        return []
    failures = [build_failure(verdict, one, history) for one in verdict.evidence]
    return sorted(failures, key=lambda one: one.rank) or [build_failure(verdict, None)]


def build_failure(verdict: Verdict, evidence: Evidence | None, history: History | None = None) -> Failure:
    """Return the failure that one piece of a verdict's evidence proves."""
    operations = tuple(evidence.operations) if evidence else ()
    events = [] if history is None else [history.ops[at] for at in operations if 0 <= at < len(history)]
    times = [one.time / 1e9 for one in events]
    return Failure(
        *_identify_evidence(verdict, evidence),
        nodes=tuple(sorted({one.node for one in events if one.node})),
        operations=operations,
        interval=(min(times), max(times)) if times else None,
        excuse=verdict.excuse,
        source=verdict,
        evidence=evidence,
    )


def list_problem_failures(problem: ProblemRecord) -> list[Failure]:
    """Return the failure that a problem reports, or none if the problem is not the system's."""
    if (identity := _identify_problem(problem)) is None:
        return []
    nodes = (problem.node,) if problem.node else ()
    interval = (
        None if problem.at is None else (0.0 if problem.kind == "violation" else problem.at, problem.at)
    )
    return [Failure(*identity, nodes=nodes, interval=interval, excuse=problem.excuse, source=problem)]


def get_evidence_kind(evidence: Evidence | None) -> str:
    """Return `Evidence.kind`, with "stale-update" for a compare-and-set that saw an overwritten value."""
    if evidence is None:
        return ""
    # Verdicts of version 0.1 have the kind only in their details.
    given = str(evidence.kind or evidence.details.get("kind", ""))
    kind = slugify(given) or given.strip()
    return "stale-update" if kind == STALE_READ and evidence.details.get("function") == "cas" else kind


def identify_anomaly(checker: str, kind: str) -> tuple[str, str]:
    """Return the kind and the subject of a checker's anomaly."""
    common = KINDS_BY_SOURCE.get(join_key(checker, kind))
    return (common, "") if common else (slugify(checker) or "checker", kind)


def identify_online_anomaly(name: str) -> tuple[str, str]:
    """Return the kind and the subject of a `Violation`, which does not name its checker."""
    kind = slugify(name)
    checkers = (one for one in ("linearizable", "set-full") if join_key(one, kind) in KINDS_BY_SOURCE)
    return identify_anomaly(next(checkers, "online"), kind)


def _identify_evidence(verdict: Verdict, evidence: Evidence | None) -> tuple[str, str]:
    given, details = get_evidence_kind(evidence), evidence.details if evidence else {}
    if verdict.outcome == "liveness":
        return NOT_RECOVERED, "" if given == NOT_RECOVERED else given
    if verdict.checker in _NAMED_BY_USER and "kind" in details:
        return KINDS_BY_SOURCE[f"{verdict.checker}:failed-assertion"], str(details["kind"])[:NAME_MAX]
    kind, subject = identify_anomaly(verdict.checker, given)
    if verdict.checker == "invariant" and "check" in details:
        return kind, ":".join(filter(None, (subject, str(details["check"]))))
    return kind, subject


def _identify_problem(problem: ProblemRecord) -> tuple[str, str] | None:
    if problem.kind == "recovery":
        return NOT_RECOVERED, ""
    if problem.kind == "crash":
        if _has_chosen_to_end(problem):
            service = re.sub(r"^n\d+$|-?\d+$", "", problem.node or "")
            return CRASH, f"{_SUCCESS} of {service}" if service else _SUCCESS
        if problem.error is not None:
            return CRASH, problem.error.name
        text = ", ".join(filter(None, (problem.status, problem.detail)))
        return CRASH, strip_run_specific_details(text, [problem.node] if problem.node else [])
    if problem.kind != "violation":
        return None
    if problem.error is not None:
        return "forbidden-log", problem.error.name.removeprefix("A log matches “").removesuffix("”")
    name = (problem.detail or "").partition(", ")[0]
    return (
        identify_online_anomaly(name) if problem.code == "anomaly" else ("broken-invariant", capitalize(name))
    )


def _has_chosen_to_end(crash: ProblemRecord) -> bool:
    """Return whether a node has handled whatever it logged last. That error differs from fault to fault."""
    return crash.status == _SUCCESS and bool(crash.exits) and all(ended.is_orderly for ended in crash.exits)


def strip_run_specific_details(text: str, nodes: Collection[str] = ()) -> str:
    """Return the first line of a text, without the numbers, nodes and paths that differ from run to run.

    `nodes` has the names of nodes that are not called n1, n2 and so on.
    """
    line = text.strip().partition("\n")[0]
    # Names such as api-1 and api-2 become equal when numbers are removed, and then keep their stem.
    stems = {re.sub(r"(?<![A-Za-z\d])\d+$", "", node) for node in nodes}
    if len(stems) > 1 or not stems.isdisjoint(nodes):
        longest_first = sorted(nodes, key=len, reverse=True)
        names = (re.sub(r"(?<=\D)\d+$", r"\\d+", re.escape(node)) for node in longest_first)
        line = re.sub(rf"\b(?:a node|{'|'.join(names)})\b", "n0", line)
    line = re.sub(r"(?<![\w.])/[\w./-]+/", "", line)  # keeps only the last part of a path
    line = re.sub(r"\b0x[0-9a-fA-F]+\b|\b[0-9a-f]{8,}\b", "…", line)
    line = re.sub(r"\bn\d+\b(?:, n\d+\b)*", "a node", line)
    line = re.sub(r"(?<![A-Za-z])\d[\d.,:]*(?<![.,:])", "…", line)
    return line if len(line) <= NAME_MAX else f"{line[: NAME_MAX - 1]}…"
