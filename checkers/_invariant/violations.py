"""Finds what is wrong with the results of an application's checks.

Rules
-----
1. Only a final result shows a violation that more time could end. The IDs that a single page lacks are
   only in doubt (`pages`).
2. What the replicas disagree on is reported only as that. What is wrong on all of them has its usual kind.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from splitbrain.checkers._invariant.pages import list_ids_off_page
from splitbrain.checkers._invariant.run import Poll, Polls, Run

Kind = Literal["missing", "deleted", "repeated", "refused", "not-empty", "replicas-differ"]


class Violation(NamedTuple):
    """One way in which one check has failed."""

    kind: Kind
    poll: Poll
    ids: Sequence[int]
    """The affected IDs, the oldest first."""
    compared: Sequence[Poll] = ()
    """The results of all replicas, if they differ."""
    early: Poll | None = None
    """The check that missed these IDs before any fault."""
    may_be_page: bool = False
    """Whether the missing IDs may only lie beyond a page limit."""


def find_violations(run: Run, polls: Polls, *, are_final: bool = False) -> Iterator[Violation]:
    """Yield the violations in the latest results. With `are_final`, those need not have settled."""
    for results in polls.group_by_check().values():
        final = [poll for poll in results if are_final or polls.is_final(str(poll.invoke.key))]
        disputed: set[int] = set()
        whole = [poll for poll in final if not list_ids_off_page(run, poll)]
        if difference := _compare_replicas(run, whole):
            yield difference
            disputed = {*difference.ids}
        found: dict[tuple[Kind, bool, bool], Violation] = {}
        for poll in results:
            for violation in _check_result(run, poll, is_final=poll in final):
                ids = [key for key in violation.ids if key not in disputed]
                if ids or (violation.kind == "not-empty" and not difference):
                    sort = violation.kind, bool(violation.early), violation.may_be_page
                    found.setdefault(sort, violation._replace(ids=ids))
        yield from found.values()


def list_unfinished_work(run: Run, polls: Polls, *, are_final: bool = False) -> list[Violation]:
    """Return the violations that more time could end."""
    found = find_violations(run, polls, are_final=are_final)
    return [violation for violation in found if violation.kind not in ("repeated", "refused")]


def count_rows(poll: Poll) -> Counter[int]:
    """Return how many rows have each ID. Repetitions that the check permits are not counted."""
    ids = [key for row in poll.result.ids for key in row]
    return Counter(ids if poll.query.expect in ("exactly once", "at most once") else set(ids))


def _compare_replicas(run: Run, polls: Sequence[Poll]) -> Violation | None:
    if len(polls) < 2:
        return None
    query, counts = polls[0].query, [*map(count_rows, polls)]
    ids = [key for key in run.select(query) if len({count[key] for count in counts}) > 1]
    if query.operations:
        differs = bool(ids)
    else:
        differs = len({(bool(poll.result.ids), poll.result.count) for poll in polls}) > 1
    return Violation("replicas-differ", polls[-1], ids, polls) if differs else None


def _check_result(run: Run, poll: Poll, *, is_final: bool) -> Iterator[Violation]:
    """Yield each kind of violation that applies to the result. A listing's may have no IDs."""
    query, sent = poll.query, run.select(poll.query)
    rows = [sent.keys() & row for row in poll.result.ids]
    listed = set[int]().union(*rows)
    if query.expect == "nothing" and rows and is_final:
        yield Violation("not-empty", poll, [key for key in sent if key in listed])
    if query.expect in ("nothing", "growth"):
        return
    deletions = run.select_deletions(query)
    living = run.list_living_ids(query)
    if is_final and (off_page := list_ids_off_page(run, poll)):  # a page may hide repetitions too
        yield Violation("missing", poll, off_page, may_be_page=True)
    elif is_final and query.expect in ("exactly once", "at least once"):
        # These were missing before any fault, so they count even if a later one may lose their operations.
        early = run.overdue.get(poll.name)
        overdue = (sent.keys() & early.result.overdue) - listed - deletions.keys() if early else set()
        explained = listed | overdue
        yield Violation("missing", poll, [key for key in sent if key in overdue], early=early)
        missing = [key for key in living if key not in explained]
        yield Violation("missing", poll, missing)
    if is_final:
        deleted = (key for key, deletion in deletions.items() if run.is_certain_deletion(deletion))
        yield Violation("deleted", poll, [key for key in deleted if key in listed])
    if query.expect in ("exactly once", "at most once"):
        counts = Counter(key for row in rows if len(row) == 1 for key in row)
        yield Violation("repeated", poll, [key for key in sent if counts[key] > 1])
    yield Violation("refused", poll, [key for key in sent if sent[key].effect == "fail" and key in listed])
