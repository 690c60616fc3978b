"""States the limits of a recovery: how long it was watched, and the new errors that were tolerated."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.service_account import ERROR, Attempts, Period, get_service_account
from splitbrain.harness.history import History

_ERROR_FACTOR = 2
"""Errors are new if their share has grown by more than this factor."""


def describe_watch(kinds: Sequence[Attempts], last: Period) -> list[str]:
    """Return a sentence on the time from the last heal to the end of the last attempt, if there was one."""
    end_ns = max((int(some.ended_ns.max(initial=0)) for some in kinds), default=0)
    if end_ns <= last.begin_ns:
        return []
    return [f"The service was watched for {(end_ns - last.begin_ns) / 1e9:.1f} s after the last heal."]


def describe_new_errors(history: History, kinds: Sequence[Attempts], served: Sequence[Period]) -> list[str]:
    """Return a sentence on the errors in the intervals in which the system had recovered, if they are new."""
    baseline = get_service_account(history).periods[0]
    before = [some.within(baseline) for some in kinds]
    # A node that has not answered yet is still recovering.
    after = [
        own.take(slice(int((own.result != ERROR).argmax()), None))
        for some in kinds
        for period in served
        for own in some.within(period).group_by_node().values()
        if (own.result != ERROR).any()
    ]
    old_errors, old_attempts = _count_errors(before)
    errors, attempts = _count_errors(after)
    if errors * old_attempts <= _ERROR_FACTOR * old_errors * attempts:
        return []
    failed = (some.take(some.result == ERROR) for some in after)
    last = max((some.get_last_completion(history) for some in failed if some), key=lambda op: op.time)
    sentence = (
        f"Once the system had recovered, {errors:,} of {attempts:,} requests still failed, against "
        f"{old_errors:,} of {old_attempts:,} before the faults; the last: {last.error}."
    )
    return [sentence]


def _count_errors(groups: Sequence[Attempts]) -> tuple[int, int]:
    return sum(int((some.result == ERROR).sum()) for some in groups), sum(map(len, groups))
