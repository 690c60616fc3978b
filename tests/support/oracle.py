"""Small histories of every kind, and the definition of linearizability tried out on them: every order."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import History, Op, OpType
from splitbrain.harness.verdict import Evidence
from tests.support.steps import Choices


@dataclass
class _Begun:
    """An operation under way."""

    invocation: Op
    applied: bool = False
    refused: bool = False
    result: Any = None
    version: int | None = None


class Simulated:
    """Histories of registers that a real one could have made, but for a lie here and there.

    A client begins an operation, has it applied, and completes it, or crashes before or after; `unique`:
    no value is written twice; `lies`: one in so many results is another value (0: none).
    """

    def __init__(
        self, *, unique: bool, cas: bool, keys: int = 1, versions: bool = False, lies: int = 8
    ) -> None:
        self.unique, self.cas, self.keys, self.versions, self.lies = unique, cas, keys, versions, lies

    def history(self, choices: Choices) -> History:
        self.events: list[Op] = []
        self.held: dict[Any, Any] = {}
        self.version: dict[Any, int] = {}
        self.newest = 0
        self.values: list[Any] = [None]
        busy: dict[int, _Begun] = {}
        crashes: dict[int, int] = {}
        for client, what, how in choices:
            process = client + 4 * crashes.setdefault(client, 0)
            begun = busy.get(client)
            if begun is None:
                busy[client] = _Begun(self.record("invoke", process, *self.invocation(what, how)))
            elif not begun.applied and what % 6:
                self.apply(begun)
            else:
                del busy[client]
                crashes[client] += self.complete(begun, what, how)
        return History(self.events)

    def record(
        self, kind: OpType, process: int, f: str, key: Any, value: Any, version: int | None = None
    ) -> Op:
        at = len(self.events)
        self.events.append(Op(at, at // 2, kind, process, f, key, value, version=version))
        return self.events[-1]

    def invocation(self, what: int, how: int) -> tuple[str, Any, Any]:
        key = how % self.keys
        f = ("read", "write", "cas")[what % (3 if self.cas else 2)]
        new = len(self.events) if self.unique else what // 3 % 3
        old = self.values[-1 - how % min(len(self.values), 3)]
        if f != "read":
            self.values.append(new)
        return f, key, {"read": None, "write": new, "cas": [old, new]}[f]

    def apply(self, begun: _Begun) -> None:
        op = begun.invocation
        begun.applied, begun.result = True, op.value
        if op.f == "read":
            begun.result = self.held.get(op.key)
            begun.version = self.version.get(op.key, 0)
            return
        old, new = op.value if op.f == "cas" else (self.held.get(op.key), op.value)
        if old != self.held.get(op.key):
            begun.refused = True
            return
        self.newest += 1 + op.index % 2
        self.held[op.key], self.version[op.key] = new, self.newest
        begun.version = self.newest

    def complete(self, begun: _Begun, what: int, how: int) -> bool:
        """Record the completion; whether the process is dead."""
        op = begun.invocation
        result, version = begun.result, begun.version
        kind: OpType = "ok"
        if not begun.applied or how % 5 == 4:
            kind = "info"
        elif begun.refused:
            kind = "fail"
        if self.lies and what % self.lies == self.lies - 1 and kind != "info":
            if op.f == "read":
                result = self.values[-1 - how % min(len(self.values), 4)]
            if version:
                version += how % 3 - 1
            if op.f == "cas":
                kind = ("ok", "fail")[how % 2]
        if kind != "ok" or not self.versions or (version is not None and how == 34):
            version = None
        value = result if op.f == "read" and kind == "ok" else op.value
        done = self.record(kind, op.process, op.f, op.key, value, version)  # type: ignore[arg-type]
        if kind == "fail" and how % 4:
            done.code = ErrorCode.MISMATCH
        return kind == "info"


Step = Callable[[Any, Op, Op | None], Any]
"""State, invocation and completion (None: crashed) to the state after, or ILLEGAL."""

ILLEGAL = object()


def some_order(
    history: History,
    initial: Hashable,
    step: Step,
    counts: Callable[[Op, Op | None], bool],
    early: Callable[[Op], bool] = lambda _: False,
) -> bool:
    """Whether for each key some order of the operations that count is legal and agrees with real time.
    `early` ones may take effect before they begin."""
    calls: dict[Any, list[tuple[int, float, Op, Op | None]]] = {}
    for invocation, completion in history.pairs():
        if completion is not None and completion.type == "info":
            completion = None
        if counts(invocation, completion):
            end = float("inf") if completion is None else completion.index
            start = -1 if early(invocation) else invocation.index
            calls.setdefault(invocation.key, []).append((start, end, invocation, completion))
    return all(_some_order(mine, initial, step) for mine in calls.values())


def _some_order(calls: list[tuple[int, float, Op, Op | None]], initial: Hashable, step: Step) -> bool:
    dead_ends: set[tuple[frozenset[int], Hashable]] = set()

    def go_on(left: frozenset[int], state: Any) -> bool:
        if all(calls[i][1] == float("inf") for i in left):
            return True
        if (left, state) in dead_ends:
            return False
        horizon = min(calls[i][1] for i in left)
        for i in left:
            start, _, invocation, completion = calls[i]
            if start < horizon:
                after = step(state, invocation, completion)
                if after is not ILLEGAL and go_on(left - {i}, after):
                    return True
        dead_ends.add((left, state))
        return False

    return go_on(frozenset(range(len(calls))), initial)


# --- Registers -----------------------------------------------------------------------------------------


def register_step(state: Any, invocation: Op, completion: Op | None) -> Any:
    if completion is not None and completion.type == "fail":
        return state if state != invocation.value[0] else ILLEGAL
    if invocation.f == "write":
        return invocation.value
    if invocation.f == "cas":
        old, new = invocation.value
        return new if old == state else ILLEGAL
    assert completion is not None
    return state if state == completion.value else ILLEGAL


def register_counts(failed_cas: str) -> Callable[[Op, Op | None], bool]:
    def counts(invocation: Op, completion: Op | None) -> bool:
        if completion is not None and completion.type == "fail":
            return invocation.f == "cas" and failed_cas == "observed"
        return invocation.f != "read" or completion is not None

    return counts


def is_judged_mismatch(history: History, cas: Op, refusal: Op | None) -> bool:
    """Return whether the cas states a mismatch that no race with another write explains."""
    if refusal is None or (cas.f, refusal.type, refusal.code) != ("cas", "fail", ErrorCode.MISMATCH):
        return False
    for write, done in history.pairs():
        if write.f == "read" or write.key != cas.key or write.index > refusal.index:
            continue
        if done is None or (done.type != "fail" and done.index > cas.index):
            return False
        if done.type == "info" and (write.value[1] if write.f == "cas" else write.value) == cas.value[0]:
            return False
    return True


def registers_are_linearizable(history: History, failed_cas: str = "dropped") -> bool:
    def counts(invocation: Op, completion: Op | None) -> bool:
        is_stated = failed_cas == "stated" and is_judged_mismatch(history, invocation, completion)
        return is_stated or register_counts(failed_cas)(invocation, completion)

    return some_order(history, None, register_step, counts)


def with_continuing_clients(history: History, clients: int) -> History:
    """Return the history in which process p + `clients` is the client of process p, after its timeout."""
    return History(msgspec.structs.replace(op, first_process=int(op.process) % clients) for op in history.ops)


def versioned_step(state: Any, invocation: Op, completion: Op | None) -> Any:
    """A register and its version: (value, version, whether the version is known, or at least so much)."""
    value, version, known = state
    after = register_step(value, invocation, completion)
    if after is ILLEGAL or (completion is not None and completion.type == "fail"):
        return state if after is not ILLEGAL else ILLEGAL
    told = None if completion is None else completion.version
    if invocation.f == "read":
        if told is None:
            return state
        if told != version if known else told < version:
            return ILLEGAL
        return value, told, True
    if told is None:
        return after, version + 1, False
    return (after, told, True) if told > version else ILLEGAL


def versioned_are_linearizable(history: History, failed_cas: str = "dropped") -> bool:
    return some_order(history, (None, 0, True), versioned_step, register_counts(failed_cas))


# --- Strings -------------------------------------------------------------------------------------------


def string_step(state: Any, invocation: Op, completion: Op | None) -> Any:
    if invocation.f == "get":
        assert completion is not None
        return state if completion.value == state else ILLEGAL
    return invocation.value if invocation.f == "put" else state + invocation.value


def strings_are_linearizable(history: History) -> bool:
    def counts(invocation: Op, completion: Op | None) -> bool:
        if completion is not None and completion.type == "fail":
            return False
        return invocation.f != "get" or completion is not None

    return some_order(history, "", string_step, counts)


def without_the_accused(history: History, one: Evidence) -> History:
    """What is shown of a violation of a register, but for the operation that is accused."""
    complete = next(end for begun, end in history.pairs() if begun.index == one.accused)
    mine = {one.accused, complete.index if complete is not None else None}
    # The search stops at the accused's completion, when the operations that complete later are still open.
    end = complete.index if complete is not None and one.kind == "no-order" else len(history)
    return at_their_word(history, [event for event in one.operations if event not in mine and event < end])


def at_their_word(history: History, events: list[int]) -> History:
    """These events as a history of their own. A compare-and-set whose expected value was written by somebody
    who is not among them counts as a write: that it found the value is believed."""

    def written(events: Iterable[int]) -> set[Any]:
        writes = (op for op in map(history.ops.__getitem__, events) if op.type == "invoke" and op.f != "read")
        return {op.value[1] if op.f == "cas" else op.value for op in writes}

    invocation = {end.index: begun.index for begun, end in history.pairs() if end is not None}
    everywhere = written(range(len(history))) - {None}
    alone = []
    for event, op in zip(events, shown_alone(history, events).ops, strict=True):
        others = set(events) - {invocation.get(event, event)}  # cas(1, 1) does not explain its own 1
        if op.f == "cas" and op.value[0] in everywhere - written(others):
            op = msgspec.structs.replace(op, f="write", value=op.value[1])
        alone.append(op)
    return History(alone)


def shown_alone(history: History, events: list[int]) -> History:
    """These events as a history of their own; what is open when the last one ends stays so."""
    return History(msgspec.structs.replace(history.ops[index], index=i) for i, index in enumerate(events))
