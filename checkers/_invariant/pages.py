"""Recognizes a listing that may be one page, so that its missing IDs prove no loss.

Rules
-----
1. It has a usual size or the check's own limit, and lacks some of the first or last IDs. Its order does not
   matter, but its gap must not lie just at a restart.
2. At any size, it has just the oldest or just the newest operations, and no fault lies near that cut. If a
   fault followed all the missing ones, it may have taken them.
3. Or later operations have pushed rows out of it, while its size stayed the same.
4. Rules 2 and 3 do not hold for a listing that has grown beyond its cut, or has shrunk.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import dropwhile

from splitbrain.checkers._invariant.run import LATEST, Poll, Run, Submission, format_count
from splitbrain.harness.faults.timeline import list_injected_faults

_PAGE_SIZES = frozenset({10, 15, 20, 25, 30, 50, 100, 200, 250, 500, 1000, 10_000})


def describe_page(run: Run, last: Poll, missing: Sequence[int] = ()) -> str:
    """Return why a listing may be a page, such as "its 100 rows look like a page limit", or "".

    Rules 2 and 3 need the `missing` IDs that the limit is to explain.
    """
    is_cut_off = _seems_cut_off(run, last) and not find_ids_off_page(run, last)
    if is_cut_off and (last.result.is_at_limit or not _has_gap_at_restart(run, last)):
        return f"its {last.result.size:,} rows look like a page limit"
    if run.deletions.keys() >= {*missing}:
        return ""
    key = str(last.invoke.key)
    # Further operations may have pushed all the others off the page.
    timely = (run.timely or run.before_trickle or run.polls).latest.get(key, last)
    before = run.before_last_submit.get(key, timely)
    if last.result.size > timely.result.size or last.result.size < before.result.size:
        return ""
    for poll in (last, timely):
        if _collect_ids(last) <= _collect_ids(poll) and (end := _find_listed_end(run, poll)):
            rows = format_count(poll.result.ids, "row")
            return f"has just the {end} {rows}, with no fault near the cut, which looks like a page limit"
    for earlier in (before, timely):
        if 0 < earlier.result.size == last.result.size and _collect_ids(earlier) & {*missing}:
            return f"keeps just {last.result.size:,} rows while more are added, which looks like a page limit"
    return ""


def _seems_cut_off(run: Run, poll: Poll) -> bool:
    """Return whether a listing has the size of a page, and lacks some of the first or last IDs."""
    if not (poll.result.is_at_limit or poll.result.size in _PAGE_SIZES):
        return False
    living = run.list_living_ids(poll.query)
    return bool({*living[:LATEST], *living[-LATEST:]}.difference(*poll.result.ids))


def find_ids_off_page(run: Run, poll: Poll) -> set[int]:
    """Return the IDs that have no room in a listing, because the watch has filled its only page.

    The listing before the watch must have been complete. A gap that contradicts the page's order is left
    out, and so remains a loss.
    """
    name = str(poll.invoke.key)
    earlier, timely = (
        run.before_last_submit.get(name),
        (run.timely or run.polls).latest.get(name, poll),
    )
    if poll.query.phase == "overtime" != timely.query.phase:  # its operations must not push a gap off
        off_page = find_ids_off_page(run, timely)
        return off_page and off_page.union(*timely.result.ids).difference(*poll.result.ids)
    if earlier is None or not (poll.result.is_at_limit or _seems_cut_off(run, poll)):
        return set()
    sent, living = run.select(poll.query), run.list_living_ids(poll.query)
    old = {key for key in living if sent[key].invoke.index < earlier.invoke.index}
    if old.difference(*earlier.result.ids) or len(poll.result.ids) < len(earlier.result.ids):
        return set()
    unlisted = {*living}.difference(*poll.result.ids)
    length = max(LATEST, len(unlisted) // 4)  # a page in random order has no gap this long
    if unlisted.issuperset(living[-length:]):  # the oldest come first
        return unlisted - old
    if unlisted.issuperset(living[:length]):  # the newest come first, but jobs may finish out of order
        off_page = unlisted.intersection(living[: len(unlisted) + len(poll.result.ids) // 10])
        is_clear = off_page == unlisted or not unlisted.isdisjoint(living[-len(poll.result.ids) // 2 :])
        return off_page if is_clear else set()
    has_gap = any(unlisted.issuperset(living[at : at + length]) for at in range(len(living) - length))
    return set() if has_gap else unlisted


def lacks_older_ids(run: Run, poll: Poll) -> bool:
    """Return whether a listing lacks an ID although it has several newer ones."""
    listed = set[int]().union(*poll.result.ids)
    from_first_gap = dropwhile(listed.__contains__, run.list_living_ids(poll.query))
    return len(listed.intersection(from_first_gap)) >= LATEST


def _has_gap_at_restart(run: Run, poll: Poll) -> bool:
    """Return whether the unlisted IDs are all those just before a restart, or all those just after one.

    A page would seldom end exactly there.
    """
    sent, living = run.select(poll.query), {*run.list_living_ids(poll.query)}
    missing = living.difference(*poll.result.ids)
    listed, unlisted = [sent[key] for key in living - missing], [sent[key] for key in missing]
    first_ns = min(one.end.time for one in unlisted)
    last_ns = max(one.invoke.time for one in unlisted)
    for fault in list_injected_faults(run.history):
        restarts = fault.kind_definition.kills or fault.kind_definition.restarts != "never"
        if not (restarts and fault.record.has_acted):
            continue
        is_on_one_side = last_ns <= fault.end_ns or first_ns >= fault.begin_ns
        since_ns, until_ns = min(first_ns, fault.end_ns), max(last_ns, fault.begin_ns)
        is_unbroken = not any(since_ns < one.invoke.time and one.end.time < until_ns for one in listed)
        if is_on_one_side and is_unbroken:
            return True
    return False


def _collect_ids(poll: Poll) -> set[int]:
    return set[int]().union(*poll.result.ids)


def _find_listed_end(run: Run, poll: Poll) -> str | None:
    """Return "first" or "last" if rule 2 holds for that end of the operations."""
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
    return is_ordered and not run.list_faults_between(older[-1], newer[0])
