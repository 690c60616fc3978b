"""What went wrong in a run, in words by which a bug is known again.

Rules
-----
1. Of two failures of one system an engineer says "the same bug" as long as the same thing went wrong,
   whoever noticed: an acknowledged write that is gone is that under every workload, nemesis and world, and
   whichever checker missed it. So checkers' names and kinds of evidence that mean the same have one name
   here.
2. One bug shows in several ways, and not in all of them each time. They are told in the order in which one
   explains the other: who loses a write also shows what was there before it, and nobody loses writes by
   reading too early. The first is what the run failed of, the others came with it.
3. What differs from run to run (numbers, nodes, paths) is no part of a name.

A name is also how the index of a store knows a bug of last month: who changes one here makes it look new.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from splitbrain.harness.store import KEPT, ProblemRecord, Results
from splitbrain.harness.verdict import Verdict

BROKEN: Mapping[str, str] = {
    "set-full lost": "Acknowledged writes were lost",
    "linearizable Lost write": "Acknowledged writes were lost",
    "linearizable Lost update": "Acknowledged writes were lost",
    "replicas": "Replicas have diverged",
    "set-full unexpected": "Reads show what nobody wrote",
    "linearizable Read from nowhere": "Reads show what nobody wrote",
    "linearizable Read of a failed write": "Reads show what nobody wrote",
    "sessions read from nowhere": "Reads show what nobody wrote",
    "transactions": "Transactions are not isolated as promised",
    "set-full duplicated": "Elements of the set are there twice",
    "linearizable Stale read": "Stale reads",
    "set-full stale": "Stale reads",
    "staleness stale read": "Stale reads",
    "linearizable": "Not linearizable",
    "set-full": "Elements of the set are wrong",
}
"""What a broken promise is called, by checker and kind of evidence, or by the checker alone. What stands
above explains what stands below; what is not here stands between the transactions and the stale reads."""

_BY_KIND = {kind.lower(): name for one, name in BROKEN.items() if (kind := one.partition(" ")[2])}
_UNLISTED = "transactions"
_ORDER = {name: place for place, name in reversed(list(enumerate(dict.fromkeys(BROKEN.values()))))}

NOT_RECOVERED = "Did not recover"
CRASHED = "An agent crashed"
NOT_SET_UP = "The cluster did not come up"

_NAME_MAX = 120


def symptoms(results: Results) -> list[str]:
    """What went wrong, the first being what explains the others; nothing where promises were kept.

    What leaves a run in doubt is told only where nothing is known to have failed.
    """
    if results.outcome in KEPT:
        return []
    failed = [*_broken(results), *_failed(results)]
    return list(dict.fromkeys(failed or _doubts(results))) or [results.outcome.capitalize()]


def broken_promise(verdict: Verdict) -> list[str]:
    """How an invalid verdict about a promise is called: a name for each kind of its evidence."""
    kinds = [str(one.details["kind"]) for one in verdict.evidence if "kind" in one.details] or [""]
    names = [
        BROKEN.get(f"{verdict.checker} {kind}")
        or BROKEN.get(verdict.checker)
        or f"{_capitalized(verdict.checker)} broken{f': {kind}' if kind else ''}"
        for kind in kinds
    ]
    # Where something has a name of its own, the general one says nothing more.
    return [name for name in names if name != BROKEN.get(verdict.checker)] or names


def general(text: str) -> str:
    """The first line without what differs from run to run."""
    line = text.strip().partition("\n")[0]
    line = re.sub(r"(?<![\w.])/[\w./-]+/", "", line)  # of a path the last part says enough
    line = re.sub(r"\b0x[0-9a-fA-F]+\b|\b[0-9a-f]{8,}\b", "…", line)
    line = re.sub(r"\bn\d+\b(?:, n\d+\b)*", "a node", line)
    line = re.sub(r"(?<![A-Za-z])\d[\d.,:]*(?<![.,:])", "…", line)
    return line if len(line) <= _NAME_MAX else f"{line[: _NAME_MAX - 1]}…"


def _broken(results: Results) -> list[str]:
    names = [_violated(problem) for problem in results.problems if problem.kind == "violation"]
    for verdict in results.verdicts:
        if verdict.valid == "invalid" and verdict.outcome == "safety":
            names += broken_promise(verdict)
    unlisted = _ORDER[BROKEN[_UNLISTED]] + 0.5
    return sorted(names, key=lambda name: _ORDER.get(name, unlisted))


def _violated(problem: ProblemRecord) -> str:
    """What was seen broken while the run went on: by a follower ("event 12: Stale read on key r3, as the
    ..."), or by a world that looks inside ("Leader completeness: ...")."""
    match = re.match(r"(?:event \d+: )?(.*?)(?: on key |, |:|$)", problem.message)
    assert match is not None  # it matches everything
    return _BY_KIND.get(match[1].lower(), _capitalized(match[1]))


def _failed(results: Results) -> Iterator[str]:
    """What is no broken promise, and still a failure of the system."""
    for problem in results.problems:
        if problem.kind == "crash":
            yield f"{CRASHED}: {_last_words(problem)}"
    if any(problem.kind == "crowded" for problem in results.problems):
        return
    if any(problem.kind == "recovery" for problem in results.problems) or any(
        verdict.valid == "invalid" and verdict.outcome == "liveness" for verdict in results.verdicts
    ):
        yield NOT_RECOVERED


def _last_words(problem: ProblemRecord) -> str:
    """How an agent ended, and what it said last: "exit status 1, panic: index out of range"."""
    how = re.sub(r"^\S+ ended on its own(?: \d+ times)?: ", "", problem.message)
    status, _, said = how.partition(" (log: ")
    said = said.partition("|")[2].strip()
    return general(f"{status}, {said}" if said else status)


def _doubts(results: Results) -> Iterator[str]:
    if results.outcome == "setup failed":  # which has many reasons: the summary says why
        yield NOT_SET_UP
        return
    for problem in results.problems:
        yield general(problem.message)
    for verdict in results.verdicts:
        if verdict.valid == "unknown":
            yield f"{verdict.checker}: {general(verdict.summary)}"


def _capitalized(text: str) -> str:
    return text[:1].upper() + text[1:]
