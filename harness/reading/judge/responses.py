"""Keeps doubted responses from making a pass.

A client records a response with a successful status as `info` if it does not believe it. That hides the
operation from the checkers, and with it a write that was acknowledged in new words and then dropped.

Rules
-----
1. During a fault, and until the node answers that operation as usual again, such a response is an ordinary
   `info`. So it is for `SETTLING_SECONDS` more, if `ANSWERS_MIN` usual answers show that it has stopped.
2. Otherwise such responses *go on*. The run then passes only if it also passes with them as successes.
3. The history lacks the result of a doubted read, so that can never pass as a success.
4. A response that reports an error is like a 500, which a healthy system may give too, as for a locked
   database. It counts only if it repeats for a read of one key, whose value may then be unreadable.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.operations import list_nemesis_operations
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import INFO, OK, History, Op
from splitbrain.harness.reading.judge.judgement import amend_results
from splitbrain.harness.store import KEPT, ProblemRecord, Results

DOUBTED_CODES = (ErrorCode.ERROR_IN_RESPONSE, ErrorCode.UNFAMILIAR_RESPONSE, ErrorCode.FOREIGN_VALUE)
DOUBTED_RESPONSES = "doubted-responses"
"""The code of the problem."""

SETTLING_SECONDS = 3.0
"""How long a node that serves again may still give some errors, as from the dead connections in a pool."""
ANSWERS_MIN = 10

_WITHOUT_RESULT = ("write", "cas", "delete", "add", "enqueue", "submit", "probe")
"""The functions whose success says no more than their invocation."""
_ANSWER_CODES = (ErrorCode.MISMATCH, ErrorCode.CONFLICT)
_SAMPLE_SIZE = 100


class _Call(NamedTuple):
    begun: Op
    ended: Op


def judge_both_readings(history: History, judge: Callable[[History], Results]) -> Results:
    """Return `judge(history)`, with a doubt if it passes only because some responses were not believed."""
    results = judge(history)
    if results.outcome not in KEPT:
        return results
    doubt = doubt_responses(history, lambda reading: judge(reading).outcome in KEPT)
    return results if doubt is None else amend_results(results, problems=[doubt])


def doubt_responses(history: History, passes: Callable[[History], bool]) -> ProblemRecord | None:
    """Return a doubt if the pass of this history depends on doubted responses.

    `passes` judges another history in the same way. It is called at most once.
    """
    if not _has_doubted_responses(history):
        return None
    lasting = _list_lasting_doubts(history)
    if reads := [call for call in lasting if call.begun.f not in _WITHOUT_RESULT]:
        return _describe_doubts(reads, "may hide wrong data")
    if lasting and not passes(_read_as_successes(history, lasting)):
        return _describe_doubts(lasting, "the run does not pass if they are successes")
    return None


def name_operation(op: Op) -> str:
    """Return the function, or the name that a system file gives to the operation or check."""
    return str(op.key) if op.f in ("submit", "check") and op.key is not None else op.f


def _has_doubted_responses(history: History) -> bool:
    operations = history.operations
    unknown, succeeded = (operations.complete[operations.outcome == outcome] for outcome in (INFO, OK))
    if len(unknown) > _SAMPLE_SIZE and not isinstance(history.ops, list):
        # Decoding the events of a large file is slow, and only a client that records responses doubts any.
        sample = np.concatenate([some[:: 1 + len(some) // _SAMPLE_SIZE] for some in (succeeded, unknown)])
        ops = (history.ops[index] for index in sample.tolist())
        if not any(op.response is not None or op.code in DOUBTED_CODES for op in ops):
            return False
    return any(history.ops[index].code in DOUBTED_CODES for index in unknown.tolist())


def _list_calls(history: History) -> list[_Call]:
    """Return the completed operations, in the order of their completions."""
    calls = (_Call(begun, ended) for begun, ended in history.pairs() if ended is not None)
    return sorted(calls, key=lambda call: call.ended.index)


class _HealthyPeriods:
    """The times without a fault. Each is numbered by how many faults began before it."""

    def __init__(self, history: History) -> None:
        spans = sorted(_iter_fault_spans(history))
        self._begins = [begin for begin, _ in spans]
        self._healed = [*accumulate((end for _, end in spans), max, initial=-math.inf)]
        self.last, self.last_heal_ns = len(spans), self._healed[-1]

    def find(self, call: _Call) -> int | None:
        """Return the period that has the whole call, or None if the call overlaps a fault."""
        period = bisect_right(self._begins, call.ended.time)
        return period if call.begun.time >= self._healed[period] else None


def _iter_fault_spans(history: History) -> Iterator[tuple[int, float]]:
    for fault in list_injected_faults(history):
        if fault.start is not None and fault.record.has_acted:
            healed = fault.stop.completed if fault.stop is not None else None
            yield fault.start.begun.time, math.inf if healed is None else healed.time
    for operation in list_nemesis_operations(history):
        if operation.record.restarted and operation.completed is not None:
            yield operation.begun.time, operation.completed.time


def _list_lasting_doubts(history: History) -> list[_Call]:
    periods = _HealthyPeriods(history)
    by_operation: dict[str, list[_Call]] = defaultdict(list)
    for call in _list_calls(history):
        by_operation[name_operation(call.begun)].append(call)
    return [call for calls in by_operation.values() for call in _iter_lasting_doubts(calls, periods)]


def _iter_lasting_doubts(calls: Sequence[_Call], periods: _HealthyPeriods) -> Iterator[_Call]:
    """Yield the calls of one operation that got a doubted response from a serving node, if those go on."""
    answers = [call for call in calls if call.ended.type == "ok" or call.ended.code in _ANSWER_CODES]
    serves_from = {(periods.find(call), call.ended.node): call.ended.time for call in reversed(answers)}
    # A node that never answers as usual again should do so when the others do.
    recovered = max(
        (at for (period, _), at in serves_from.items() if period == periods.last),
        default=periods.last_heal_ns + SETTLING_SECONDS * 1e9,
    )
    defaults = {periods.last: recovered}
    stopped_before = answers[-ANSWERS_MIN].ended.index if len(answers) >= ANSWERS_MIN else 0
    doubted, goes_on = [], False
    for call in _iter_doubted_calls(calls):
        if (period := periods.find(call)) is None:
            continue
        since = serves_from.get((period, call.ended.node), defaults.get(period, math.inf))
        seconds_served = (call.begun.time - since) / 1e9 if period else math.inf
        if seconds_served >= 0:
            doubted.append(call)
            goes_on |= seconds_served > SETTLING_SECONDS or call.ended.index > stopped_before
    if goes_on:
        yield from doubted


def _iter_doubted_calls(calls: Sequence[_Call]) -> Iterator[_Call]:
    """Yield the calls of one operation whose response may be a success, or stand for damaged data."""
    previous: dict[object, str | None] = {}
    for call in calls:
        op = call.ended
        is_repeated_read = op.f not in _WITHOUT_RESULT and previous.get((op.node, op.key)) == op.code
        is_plain_error = op.code == ErrorCode.ERROR_IN_RESPONSE and not is_repeated_read
        if op.type == "info" and op.code in DOUBTED_CODES and not is_plain_error:
            yield call
        previous[op.node, op.key] = op.code


def _read_as_successes(history: History, calls: Sequence[_Call]) -> History:
    ops = [*history.ops]
    for begun, ended in calls:
        ops[ended.index] = replace(ended, type="ok", value=begun.value, error=None, code=None, status=None)
    return History(ops, source=history.source, lines=history.lines, by_time=history.by_time)


def _describe_doubts(calls: Sequence[_Call], consequence: str) -> ProblemRecord:
    last = max((call.ended for call in calls), key=lambda op: op.index)
    message = (
        f"Ambiguous responses went on in a healthy cluster ({len(calls):,} in all), and {consequence}. "
        f"The last, at {last.time / 1e9:.1f} s: {last.error}"
    )
    return ProblemRecord(kind="doubt", message=message, code=DOUBTED_RESPONSES, node=last.node)
