"""The account of a run's service: how the clients were served in each period between changes of the faults.

Verdicts, the terminal and the report all read this account, so their numbers agree.

Rules
-----
1. The periods cover the whole history without a gap. The first is the baseline. While a fault starts or
   stops, or after one with an unknown effect, the cluster's state is not known: that period is a "change".
2. An *attempt* belongs to the period in which it began. An *answer* is a success, or a decline by a healthy
   node, such as a failed compare-and-set. An *error* is any other result that the system caused.
3. An attempt that ended after its period is *in flight*. It is neither an answer nor an error of that period,
   because the next fault may have broken it, or the heal may have saved it.
4. An attempt is *slow* once it has waited for a second, and three times as long as any answer to its
   operation took in the baseline. It is *unserved* if it was slow or got an error.
5. An *outage* lasts from the start of an attempt that was unserved or got no answer, to the next answer to
   any attempt. So requests that wait for a new leader, and then succeed, are an outage.
6. A constant skew of the clocks is never healed, so it ends neither the baseline nor a recovery.
7. A stated outage is no longer than it was *watched*. If no attempt was under way for over a second before
   its end, it ends with the last attempt before that pause.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal
from weakref import WeakKeyDictionary

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds import ClockRecord
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import (
    ClusterFaultState,
    Fault,
    list_cluster_fault_states,
    list_injected_faults,
)
from splitbrain.harness.history import FAIL, INFO, OK, History, Op
from splitbrain.harness.history.columns import AutoNumberingDict

SUCCESS, DECLINE, ERROR, UNCOUNTED = range(4)
"""The codes in `Attempts.result`. An attempt is UNCOUNTED if it says nothing about the system."""
NEVER_NS = 2**62
"""The end of an attempt that never completed."""

UNDER_WAY_NS = 500_000_000
"""A disturbance that is over this soon after a change of the faults has hit only requests under way."""
_PATIENCE_NS_MIN = 1_000_000_000
_PATIENCE_FACTOR = 3
_UNWATCHED_NS = 1_000_000_000

DECLINES = (ErrorCode.MISMATCH, ErrorCode.CONFLICT)
UNSENT = (ErrorCode.NOT_SENT, ErrorCode.UNSUPPORTED)
DOUBTED = (ErrorCode.UNFAMILIAR_RESPONSE, ErrorCode.LOGIN_REJECTED, ErrorCode.CLIENT_BUG)

PeriodKind = Literal["baseline", "fault", "change", "recovery"]


@dataclass(frozen=True, slots=True)
class Period:
    """An interval in which the same faults were active. In a "recovery", none is."""

    kind: PeriodKind
    begin_ns: int
    end_ns: int
    state: ClusterFaultState | None = None
    """The cut links, and the dead and paused nodes. None in a "change"."""
    faults: tuple[Fault, ...] = ()
    """The active faults. For a "recovery", those since the last period without a fault."""

    @property
    def seconds(self) -> float:
        return (self.end_ns - self.begin_ns) / 1e9


class Service(msgspec.Struct, frozen=True, omit_defaults=True):
    """How some attempts were served in an interval. Times are in seconds, and count from its start."""

    attempts: int = 0
    successes: int = 0
    answers: int = 0
    errors: int = 0
    latency: float | None = None
    """The median duration of the answers."""
    first_success: float | None = None
    returned: float | None = None
    """When the first answer arrived, or None if none did."""
    outage: float = 0.0
    """The length of the longest outage."""


@dataclass(frozen=True, slots=True)
class Attempts:
    """Client operations as columns, in the order in which they began."""

    began_ns: NDArray[np.int64]
    ended_ns: NDArray[np.int64]
    patience_ns: NDArray[np.int64]
    """How long the attempt may wait before it is slow."""
    result: NDArray[np.int8]
    is_refused: NDArray[np.bool_]
    """Whether the attempt certainly had no effect."""
    operation: NDArray[np.int32]
    """Index into `operations`."""
    node: NDArray[np.int32]
    """Index into `nodes`."""
    code: NDArray[np.int32]
    """Index into `codes`."""
    row: NDArray[np.int64]
    """Index into `History.operations`."""
    operations: Sequence[str | None]
    nodes: Sequence[str | None]
    codes: Sequence[str | None]

    def __len__(self) -> int:
        return len(self.row)

    def take(self, which: NDArray[Any] | slice) -> Attempts:
        """Return the attempts that a mask, a slice or ascending positions select."""
        return Attempts(
            self.began_ns[which],
            self.ended_ns[which],
            self.patience_ns[which],
            self.result[which],
            self.is_refused[which],
            self.operation[which],
            self.node[which],
            self.code[which],
            self.row[which],
            self.operations,
            self.nodes,
            self.codes,
        )

    def between(self, begin_ns: int, end_ns: int = NEVER_NS) -> Attempts:
        """Return the attempts that began at or after `begin_ns`, and before `end_ns`."""
        return self.take(slice(*self.began_ns.searchsorted([begin_ns, end_ns]).tolist()))

    def within(self, period: Period) -> Attempts:
        """Return the attempts that both began and ended in the period."""
        begun = self.between(period.begin_ns, period.end_ns + 1)
        return begun.take(begun.ended_ns <= period.end_ns)

    def on_nodes(self, nodes: Iterable[str | None]) -> Attempts:
        return self.take(_is_among(self.node, self.nodes, nodes))

    def of_operations(self, operations: Iterable[str | None]) -> Attempts:
        return self.take(_is_among(self.operation, self.operations, operations))

    def has_code(self, *codes: str) -> NDArray[np.bool_]:
        return _is_among(self.code, self.codes, codes)

    def has_mostly(self, *codes: str) -> bool:
        return 2 * int(self.has_code(*codes).sum()) > len(self)

    def get_last_completion(self, history: History) -> Op:
        return history.ops[int(history.operations.complete[self.row].max())]

    def collect_nodes(self) -> set[str]:
        return {node for code in np.unique(self.node).tolist() if (node := self.nodes[code]) is not None}

    def group_by_node(self) -> dict[str, Attempts]:
        return self._group(self.node, self.nodes)

    def group_by_operation(self) -> dict[str, Attempts]:
        return self._group(self.operation, self.operations)

    def list_latencies(self, end_ns: int = NEVER_NS) -> NDArray[np.float64]:
        """Return the duration in seconds of each answer that arrived by `end_ns`."""
        is_answer = self.is_answered(end_ns)
        return (self.ended_ns[is_answer] - self.began_ns[is_answer]) / 1e9

    def is_answered(self, end_ns: int = NEVER_NS) -> NDArray[np.bool_]:
        return (self.result <= DECLINE) & (self.ended_ns <= end_ns)

    def has_error(self, end_ns: int = NEVER_NS) -> NDArray[np.bool_]:
        is_error: NDArray[np.bool_] = self.result == ERROR
        return is_error & (self.ended_ns <= end_ns)

    def is_slow(self, end_ns: int = NEVER_NS) -> NDArray[np.bool_]:
        """Return whether each attempt had become slow by `end_ns`, however it ended."""
        return np.minimum(self.ended_ns, end_ns) - self.began_ns > self.patience_ns

    def is_unserved(self, end_ns: int) -> NDArray[np.bool_]:
        is_counted: NDArray[np.bool_] = self.result != UNCOUNTED
        return self.has_error(end_ns) | (self.is_slow(end_ns) & is_counted)

    def compute_patience_ns(self, least_ns: int = _PATIENCE_NS_MIN) -> int:
        """Return how long a request may wait, if these attempts show the healthy system."""
        slowest = float(self.list_latencies().max(initial=0))
        return max(least_ns, round(_PATIENCE_FACTOR * 1e9 * slowest))

    def measure(self, begin_ns: int, end_ns: int) -> Service:
        """Return the service that the attempts which began in the interval got within it."""
        some = self.between(begin_ns, end_ns)
        if not len(some):
            return Service()
        has_ended = some.ended_ns <= end_ns
        is_answer = some.is_answered(end_ns)
        answers_ns = np.sort(some.ended_ns[is_answer])
        successes_ns = some.ended_ns[has_ended & (some.result == SUCCESS)]
        latencies = np.sort(some.list_latencies(end_ns))
        onsets_ns = some._list_outage_onsets_ns(end_ns)
        next_answers_ns = np.append(answers_ns, end_ns)[answers_ns.searchsorted(onsets_ns)]
        return Service(
            attempts=len(some),
            successes=len(successes_ns),
            answers=len(answers_ns),
            errors=int(np.count_nonzero(some.has_error(end_ns))),
            latency=round(float(latencies[len(latencies) // 2]), 6) if len(latencies) else None,
            first_success=_to_seconds(successes_ns.min() - begin_ns) if len(successes_ns) else None,
            returned=_to_seconds(answers_ns[0] - begin_ns) if len(answers_ns) else None,
            outage=_to_seconds((next_answers_ns - onsets_ns).max(initial=0)),
        )

    def measure_watched(self, begin_ns: int, end_ns: int) -> Service:
        """Return the result of `measure`, with an outage that is no longer than it was watched."""
        service = self.measure(begin_ns, end_ns)
        if not service.outage:
            return service
        some = self.between(begin_ns, end_ns)
        answers = some.take(some.is_answered(end_ns))
        order = answers.ended_ns.argsort()
        onsets_ns = some._list_outage_onsets_ns(end_ns)
        next_answers = answers.ended_ns[order].searchsorted(onsets_ns)
        # An outage without a next answer ends with the interval.
        asked_ns = np.append(answers.began_ns[order], end_ns)[next_answers]
        answered_ns = np.append(answers.ended_ns[order], end_ns)[next_answers]
        busy_until_ns = np.maximum.accumulate(some.ended_ns)
        previous = np.maximum(some.began_ns.searchsorted(asked_ns) - 1, 0)
        paused_ns = busy_until_ns[previous]
        is_cut = (onsets_ns < asked_ns) & (asked_ns - paused_ns > _UNWATCHED_NS)
        lengths_ns = np.where(is_cut, paused_ns, answered_ns) - onsets_ns
        return msgspec.structs.replace(service, outage=_to_seconds(lengths_ns.max()))

    def _list_outage_onsets_ns(self, end_ns: int) -> NDArray[np.int64]:
        is_unanswered = ~self.is_answered(end_ns) & (self.result != UNCOUNTED)
        onsets_ns: NDArray[np.int64] = self.began_ns[is_unanswered | self.is_unserved(end_ns)]
        return onsets_ns

    def _group(self, column: NDArray[np.int32], names: Sequence[str | None]) -> dict[str, Attempts]:
        present = np.flatnonzero(np.bincount(column)).tolist()
        named = sorted((name, code) for code in present if (name := names[code]) is not None)
        return {name: self.take(np.flatnonzero(column == code)) for name, code in named}


@dataclass(frozen=True, slots=True)
class ServiceAccount:
    """The periods of a history, and all its attempts."""

    periods: Sequence[Period]
    attempts: Attempts
    """An operation is named by its function, and an application's request by its name in the system file."""

    def select(self, period: Period) -> Attempts:
        """Return the attempts that began in the period."""
        return self.attempts.between(period.begin_ns, period.end_ns)


_accounts: WeakKeyDictionary[History, ServiceAccount] = WeakKeyDictionary()


def get_service_account(history: History) -> ServiceAccount:
    """Return the history's account. It is computed only once."""
    if history not in _accounts:
        periods = list_periods(history)
        _accounts[history] = ServiceAccount(periods, _fit_patience(_read_attempts(history), periods[0]))
    return _accounts[history]


def classify_attempts(history: History, classify: Callable[[Op], str | None]) -> Attempts:
    """Return the completed attempts, named by a function of their completions. None leaves one out."""
    attempts = get_service_account(history).attempts
    attempts = attempts.take((attempts.ended_ns != NEVER_NS) & ~attempts.has_code(*UNSENT))
    names: AutoNumberingDict[str | None] = AutoNumberingDict()
    ignored = names[None]
    completions = map(history.ops[:].__getitem__, history.operations.complete[attempts.row].tolist())
    operation = np.fromiter(map(names.__getitem__, map(classify, completions)), np.int32, len(attempts))
    return replace(attempts, operation=operation, operations=[*names]).take(operation != ignored)


def list_periods(history: History) -> list[Period]:
    """Cut the history at each change of the faults."""
    waiting = list_injected_faults(history)[::-1]
    periods: list[Period] = []
    active: list[Fault] = []
    unrecovered: list[Fault] = []
    for begin_ns, end_ns, state in _iter_intervals(history):
        while waiting and periods and waiting[-1].begin_ns < max(end_ns, begin_ns + 1):
            active.append(waiting.pop())
            if not is_constant_skew(active[-1].record):
                unrecovered.append(active[-1])
        active = [fault for fault in active if fault.end_ns > begin_ns]
        if state is None or not state.is_fault_free:
            periods.append(Period("fault" if state else "change", begin_ns, end_ns, state, tuple(active)))
        else:
            periods.append(
                Period("recovery" if periods else "baseline", begin_ns, end_ns, state, (*unrecovered,))
            )
            unrecovered.clear()
    return periods


def is_constant_skew(record: object) -> bool:
    return isinstance(record, ClockRecord) and record.constant


def _iter_intervals(history: History) -> Iterator[tuple[int, int, ClusterFaultState | None]]:
    """Yield each state and each gap. A stop that had nothing to heal does not interrupt a healthy state."""
    starts = [one for one in list_fault_operations(history) if one.is_start or one.record.restarted]
    changes = [one for one in starts if not is_constant_skew(one.record)]
    changes_ns = np.array([one.begun.time for one in changes], np.int64)
    constant = {one.fault.kind for one in starts} - {one.fault.kind for one in changes}
    current, *later = (replace(one, vague=one.vague - constant) for one in list_cluster_fault_states(history))
    for state in later:
        first, last = changes_ns.searchsorted([current.end_ns, state.begin_ns + 1])
        has_same_members = current.members in (None, state.members)
        if current.is_fault_free and state.is_fault_free and has_same_members and first == last:
            current = replace(current, end_ns=state.end_ns)
            continue
        yield current.begin_ns, current.end_ns, current
        yield current.end_ns, state.begin_ns, None
        current = state
    yield current.begin_ns, current.end_ns, current
    if len(history) and current.end_ns < history.time[-1]:
        yield current.end_ns, int(history.time[-1]), None


def _read_attempts(history: History) -> Attempts:
    operations = history.operations
    codes: AutoNumberingDict[str | None] = AutoNumberingDict()
    code = np.full(len(operations), codes[None], np.int32)
    has_failed = (operations.outcome == FAIL) | (operations.outcome == INFO)
    code[has_failed] = [codes[history.ops[at].error_code] for at in operations.complete[has_failed].tolist()]
    results = [
        DECLINE if one in DECLINES else UNCOUNTED if one in UNSENT + DOUBTED else ERROR for one in codes
    ]
    result = np.array(results, np.int8)[code]
    result[operations.outcome == OK] = SUCCESS
    operation, names = _name_operations(history)
    return Attempts(
        began_ns=history.time[operations.invoke],
        ended_ns=np.where(operations.complete >= 0, history.time[operations.complete], NEVER_NS),
        patience_ns=np.full(len(operations), _PATIENCE_NS_MIN, np.int64),
        result=result,
        is_refused=operations.outcome == FAIL,
        operation=operation,
        node=history.node[operations.invoke],
        code=code,
        row=np.arange(len(operations)),
        operations=names,
        nodes=history.nodes,
        codes=[*codes],
    )


def _fit_patience(attempts: Attempts, baseline: Period) -> Attempts:
    """Return the attempts with the patience that each operation's latencies in the baseline call for."""
    healthy = attempts.within(baseline)
    patience_ns = np.full(len(attempts.operations), _PATIENCE_NS_MIN, np.int64)
    for code in np.unique(healthy.operation).tolist():
        patience_ns[code] = healthy.take(healthy.operation == code).compute_patience_ns()
    return replace(attempts, patience_ns=patience_ns[attempts.operation])


def _name_operations(history: History) -> tuple[NDArray[np.int32], list[str | None]]:
    operations = history.operations
    names: AutoNumberingDict[str | None] = AutoNumberingDict()
    operation = np.array([names[f] for f in history.fs], np.int32)[operations.f]
    if "submit" in history.fs:
        is_request = operations.f == history.fs.index("submit")
        by_key = np.array([names[key if isinstance(key, str) else "submit"] for key in history.keys])
        operation[is_request] = by_key[operations.key[is_request]]
    return operation, [*names]


def _is_among(
    column: NDArray[np.int32], names: Sequence[str | None], wanted: Iterable[str | None]
) -> NDArray[np.bool_]:
    chosen = set(wanted)
    return np.array([name in chosen for name in names], np.bool_)[column]


def _to_seconds(duration_ns: int | np.int64) -> float:
    return round(int(duration_ns) / 1e9, 3)
