"""Recognizes a listing that may be one page, so that its missing IDs prove no loss.

A response that names a further page is followed or refused when it is read. Any other limit shows only in the
*probe*: if a listing lacks IDs, the run sends more operations, and a page does not grow.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers._invariant.run import LATEST, Poll, Run, Submission
from splitbrain.harness.faults.timeline import list_injected_faults

_BACKLOG_NS = 1_000_000_000
"""How far a worker may be behind when a fault stops it, if an earlier listing has shown it to lag."""


def list_ids_off_page(run: Run, poll: Poll) -> list[int]:
    """Return the acknowledged IDs that a listing may lack only because it has a limit."""
    missing = run.list_unlisted_ids(poll)
    results = run.results.get(poll.name, ())
    if not (missing and any(one.result.ids for one in results)):
        return []
    if any(one.result.rows > poll.result.rows for one in results):
        return []  # there was room for more
    own = [one for one in results if one.invoke.key == poll.invoke.key]
    probes = _list_probes(run, poll, before=own[-1])
    if not probes:
        return missing if _has_gap_at_one_end(run, poll, missing) else []
    before_first = _find_result_before(own, probes[0])
    if before_first.result.rows == poll.result.rows:
        return [] if _has_work_stopped_at_fault(run, before_first) else missing
    # The overtime has made the listing grow. Its operations may then have filled it, and pushed rows out.
    if _find_result_before(own, probes[-1]).result.rows < poll.result.rows:
        return []
    since = own[own.index(before_first) :]
    seen = set[int]().union(*(one.result.collect_ids() for one in since))
    return missing if seen.issuperset(missing) else []


def _list_probes(run: Run, poll: Poll, before: Poll) -> list[Submission]:
    """Return the acknowledged operations that should have made the listing grow."""
    if poll.result.ids and not poll.result.size:  # releases up to 0.8.0 did not count a command's rows
        return []
    return [
        one
        for one in run.trickle
        if one.effect == "ok" and one.invoke.key in poll.query.operations
        if one.end.index < before.invoke.index
    ]


def _find_result_before(results: Sequence[Poll], probe: Submission) -> Poll:
    earlier = [one for one in results if one.completion.index < probe.invoke.index]
    return earlier[-1] if earlier else results[0]


def _has_work_stopped_at_fault(run: Run, poll: Poll) -> bool:
    """Return whether the listing ends where a fault began. A dead worker's listing does not grow either."""
    sent, listed = run.select(poll.query), poll.result.collect_ids()
    living = [sent[key] for key in run.list_living_ids(poll.query)]
    last_done_ns = max((one.invoke.time for one in living if one.invoke.value in listed), default=-1)
    # An ID that is missing from before a fault shows that the listing was already full.
    undone = [one for one in living if one.invoke.value not in listed]
    targets = {one.invoke.node for one in living}
    for fault in list_injected_faults(run.history):
        if last_done_ns > fault.begin_ns:
            continue
        begun_ns = fault.start.begun.time if fault.start else fault.begin_ns
        pending = [one for one in undone if one.end.time < begun_ns]
        if not pending:
            return True
        # Behind the nodes that take the requests, a fault may find the last few jobs still in progress.
        if not (fault.nodes and targets.issuperset(fault.nodes)) and len(pending) <= LATEST:
            return True
        if begun_ns - pending[0].end.time <= _BACKLOG_NS and _has_lagged(run, poll):
            return True
    return False


def _has_lagged(run: Run, poll: Poll) -> bool:
    """Return whether an earlier result lacked an acknowledged ID that the listing has now."""
    sent, listed = run.select(poll.query), poll.result.collect_ids()
    for earlier in run.results[poll.name]:
        added = sent.keys() & (listed - earlier.result.collect_ids())
        if any(sent[key].effect == "ok" and sent[key].end.index < earlier.invoke.index for key in added):
            return True
    return False


def _has_gap_at_one_end(run: Run, poll: Poll, missing: Sequence[int]) -> bool:
    """Return whether a listing that no probe has tested has just the oldest or just the newest IDs.

    That is the case in a run that ended early, or of an earlier release. A gap at a fault does not count.
    """
    if poll.query.expect not in ("exactly once", "at least once") or run.deletions.keys() >= {*missing}:
        return False
    sent, ids = run.select(poll.query), poll.result.collect_ids()
    listed = [sent[key] for key in run.list_living_ids(poll.query) if key in ids]
    unlisted = [sent[key] for key in missing]
    if not listed:
        return False
    if _is_cut_without_fault(run, unlisted, listed):
        return True
    has_later_fault = any(one.end_ns > unlisted[-1].invoke.time for one in list_injected_faults(run.history))
    return _is_cut_without_fault(run, listed, unlisted) and not has_later_fault


def _is_cut_without_fault(run: Run, older: Sequence[Submission], newer: Sequence[Submission]) -> bool:
    """Return whether all of `older` may have been stored before all of `newer`, at a time without faults."""
    is_ordered = older[-1].invoke.index < min(one.end.index for one in newer)
    return is_ordered and not run.list_faults_between(older[-1], newer[0])
