"""Arbitrary register histories for Hypothesis, whether or not a system could produce them."""

from typing import Any

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import History, Op, OpType
from tests.support import campaigns
from tests.support.steps import Choices, choices

EXHAUSTIVE = settings(
    max_examples=campaigns.examples(100, 100_000),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
    derandomize=not campaigns.IS_NIGHTLY,
)


def steps(most: int = 26) -> st.SearchStrategy[Choices]:
    return choices(clients=4, most=most, what=36, how=35)


def history_from(choices: Choices, *, unique: bool, cas: bool, keys: int = 1) -> History:
    """What the choices say, likely or not: an idle client begins something, a busy one completes it, or
    crashes."""
    events: list[Op] = []
    busy: dict[int, Op] = {}
    incarnation: dict[int, int] = {}
    values: dict[Any, list[int]] = {key: [] for key in range(keys)}
    for client, what, how in choices:
        process = client + 4 * incarnation.setdefault(client, 0)
        at = len(events)
        if client not in busy:
            key = how % keys
            known = values[key]
            f = ("read", "write", "cas")[what % (3 if cas else 2)]
            new = len(events) if unique else what // 3 % 3
            old = (known or [99])[how % max(len(known), 1)] if how % 5 else None
            value = {"read": None, "write": new, "cas": [old, new]}[f]
            if f != "read":
                known.append(new)
            op = Op(index=at, time=at, type="invoke", process=process, f=f, key=key, value=value)
            busy[client] = op
        else:
            begun = busy.pop(client)
            known = values[begun.key]
            types: tuple[OpType, ...] = ("ok", "ok", "ok", "ok", "fail", "info")
            kind = types[what % 6]
            value = begun.value
            if begun.f == "read" and kind == "ok":
                # Mostly something recent, now and then anything.
                value = None if not known or how % 7 == 0 else known[-1 - how % min(len(known), 3)]
            op = Op(index=at, time=at, type=kind, process=process, f=begun.f, key=begun.key, value=value)
            if (kind, begun.f) == ("fail", "cas") and how % 4:
                op.code = ErrorCode.MISMATCH
            if kind == "info":
                incarnation[client] += 1
        events.append(op)
    return History(events)
