"""Recognizes a listing that may be one page of any size, so that its missing IDs prove no loss.

Rules
-----
1. It has just the oldest or just the newest operations, and no fault lies near that cut. If a fault followed
   all the missing ones, it may have taken them.
2. Or later operations have pushed rows out of it, while its size stayed the same.
3. A listing that has grown beyond its cut, or has shrunk, is no page.

`Run.may_be_one_page` recognizes a page in any order, but only at the usual sizes.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers._invariant.run import Poll, Run, Submission, format_count
from splitbrain.checkers._invariant.stalls import list_faults_between
from splitbrain.checkers._invariant.violations import Violation
from splitbrain.harness.faults.timeline import list_injected_faults


def describe_page(run: Run, violation: Violation) -> str | None:
    """Return why a limit may explain the missing IDs, such as "has just the last 40 rows", or None."""
    if violation.kind != "missing" or violation.early or run.deletions.keys() >= {*violation.ids}:
        return None
    last, key = violation.poll, str(violation.poll.invoke.key)
    # Further operations may have pushed all the others off the page.
    timely = (run.timely or run.before_trickle or run.polls).latest.get(key, last)
    before = run.before_last_submit.get(key, timely)
    if last.result.size > timely.result.size or last.result.size < before.result.size:
        return None
    for poll in (last, timely):
        if _collect_ids(last) <= _collect_ids(poll) and (end := _find_listed_end(run, poll)):
            return f"has just the {end} {format_count(poll.result.ids, 'row')}, with no fault near the cut"
    for earlier in (before, timely):
        if 0 < earlier.result.size == last.result.size and _collect_ids(earlier) & {*violation.ids}:
            return f"keeps just {last.result.size:,} rows while more are added"
    return None


def _collect_ids(poll: Poll) -> set[int]:
    return set[int]().union(*poll.result.ids)


def _find_listed_end(run: Run, poll: Poll) -> str | None:
    """Return "first" or "last" if rule 1 holds for that end of the operations."""
    sent, ids, living = run.select(poll.query), _collect_ids(poll), run.list_living_ids(poll.query)
    listed, missing = ([sent[key] for key in living if (key in ids) == is_in] for is_in in (True, False))
    if not (listed and missing):
        return None
    if _is_cut_without_fault(run, missing, listed):
        return "last"
    has_later_fault = any(one.end_ns > missing[-1].invoke.time for one in list_injected_faults(run.history))
    return "first" if _is_cut_without_fault(run, listed, missing) and not has_later_fault else None


def _is_cut_without_fault(run: Run, older: Sequence[Submission], newer: Sequence[Submission]) -> bool:
    """Return whether all of `older` may have been stored before all of `newer`, at a time without faults."""
    is_ordered = older[-1].invoke.index < min(one.end.index for one in newer)
    return is_ordered and not list_faults_between(run, older[-1], newer[0])
