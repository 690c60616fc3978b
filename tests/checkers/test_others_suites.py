"""The cases of the tests of Jepsen's checkers, of Knossos and of Porcupine, with their verdicts.

An event is a process, what happened, the function and its value: `0+add 1` is an invocation, `0=add 1` a
success; `0!` failed, `0?` is of unknown outcome. Where Knossos and Porcupine begin with a register of 0, it
is written first.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable

import pytest

from splitbrain.checkers import Checker
from splitbrain.checkers.counter import Counter
from splitbrain.checkers.delivery import Delivery
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.history import History

TYPES = {"+": "invoke", "=": "ok", "!": "fail", "?": "info"}


def rows(text: str) -> list[tuple[object, ...]]:
    found: list[tuple[object, ...]] = []
    for at, event in enumerate(text.split(", ")):
        match = re.fullmatch(r"(\d)([+=!?])([\w-]+) ?(.*)", event)
        assert match, event
        process, type_, f, value = match.groups()
        found.append((at, int(process), TYPES[type_], f, json.loads(value or "null")))
    return found


SETS = {
    "0+add 0, 0=add 0": "unknown",
    "0+add 0, 1+read, 1=read []": "unknown",
    "0+add 0, 0=add 0, 1+read, 1=read [0]": "valid",
    "0+add 0, 0=add 0, 1+read, 1=read []": "invalid",
    "1+read, 0+add 0, 1=read [], 0=add 0": "unknown",
    "0+add 0, 1+read, 0=add 0, 1=read []": "unknown",
    "0+add 0, 1+add 1, 2+read, 2=read [1], 0=add 0, 1=add 1, 2+read, 2=read [0,1], 2+read, 2=read [0], "
    "2+read, 2=read []": "invalid",
    # Jepsen: valid, and then invalid. docs/validation.md says why not.
    "1+read, 0+add 0, 1=read [0], 0=add 0": "unknown",
    "1+read, 0+add 0, 0=add 0, 1=read [0]": "unknown",
    "0+add 0, 1+read, 1=read [0], 0=add 0": "unknown",
    "0+add 0, 0=add 0, 1+add 1, 2+read, 2=read [1], 1=add 1, 2+read, 3+read, 3=read [1], 2=read [0]": "valid",
}
COUNTERS = {
    "0+read, 0=read 0": "valid",
    "0+add 1, 0!add 1, 0+read, 0=read 0": "valid",
    "0+read, 0=read 1": "invalid",
    "0+read, 1+add 1, 2+read, 3+add 2, 4+read, 5+add 4, 7+add 8, 8+read, 0=read 6, 1=add 1, 2=read 0, "
    "3=add 2, 4=read 3, 5=add 4, 7=add 8, 8=read 15": "valid",
    "0+read, 1+add 1, 6+read, 0=read 1, 1=add 1, 6=read 100": "invalid",
    "0+read, 1+add 1, 0=read 0, 0+read, 1=add 1, 1+add 2, 0=read 3, 0+read, 1=add 2, 0=read 5": "invalid",
}
QUEUES = {
    "1+enqueue 1, 1=enqueue 1": "valid",
    "2+dequeue, 1+enqueue 1, 2=dequeue 1": "valid",
    "1+dequeue, 1=dequeue 1": "invalid",
}
DELIVERIES = {
    "1+enqueue 1, 2+enqueue 2, 2=enqueue 2, 3+dequeue, 3=dequeue 1, 3+dequeue, 3=dequeue 2": "valid",
    "1+enqueue 1, 3+enqueue 3, 3=enqueue 3, 5+dequeue, 5=dequeue 9, 6+dequeue, 6=dequeue 3, 7+dequeue, "
    "7=dequeue 3": "invalid",
}
REGISTERS = {
    # Knossos: linear_test, wgl_test.
    "0+read, 0=read, 0+write 1, 0?write 1": "valid",
    "0+write 0, 0=write 0, 0+read, 0=read 0": "valid",
    "0+write 0, 0=write 0, 0+read, 0=read 1": "invalid",
    "0+write 1, 0=write 1, 0+read, 0=read 2": "invalid",
    # Porcupine: TestRegisterModel.
    "0+write 0, 0=write 0, 0+write 100, 1+read, 2+read, 2=read 0, 1=read 100, 0=write 100": "valid",
    "0+write 0, 0=write 0, 0+write 200, 1+read, 1=read 200, 2+read, 2=read 0, 0=write 200": "invalid",
}


@pytest.mark.parametrize(
    ("checker", "events", "valid"),
    [
        *((SetFull(), *case) for case in SETS.items()),
        *((Counter(), *case) for case in COUNTERS.items()),
        *((Linearizable("unordered-queue"), *case) for case in QUEUES.items()),
        *((Delivery(), *case) for case in DELIVERIES.items()),
        *((Linearizable("cas-register"), *case) for case in REGISTERS.items()),
    ],
    ids=lambda value: value if isinstance(value, str) else value.name,
)
def test_others_cases_get_their_verdicts(
    recorded: Callable[..., History], checker: Checker, events: str, valid: str
) -> None:
    verdict = checker.check(recorded(*rows(events)))
    assert verdict.valid == valid, verdict.summary
