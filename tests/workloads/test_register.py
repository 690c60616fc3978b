"""The workload register: some of its keys are deleted, where clients can do that."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import Operation
from splitbrain.harness.generator.simulate import simulate
from splitbrain.harness.history import History, Op, OpType
from splitbrain.harness.systems.clients import Refused
from splitbrain.workloads.register import (
    KEYS_AT_A_TIME,
    OPERATIONS_PER_MORTAL_KEY,
    RegisterClient,
    RegisterGenerator,
    create_initial_keys,
)


def served(
    operation: Callable[[Op, dict[str, Any]], Any], count: int = 3000, concurrency: int = 6
) -> list[Op]:
    """The events of so many operations on a store that does each at once, or refuses it."""
    values: dict[str, Any] = {}

    def complete(invoked: Op) -> Op:
        refusal = operation(invoked, values)
        ended: OpType = "ok" if refusal is None else "fail"
        value = values.get(str(invoked.key)) if invoked.f == "read" else invoked.value
        error, code = refusal and str(refusal), refusal and refusal.code
        return Op(
            0, invoked.time + 10, ended, invoked.process, invoked.f, invoked.key, value, error, code=code
        )

    return simulate(
        gen.clients(gen.limit(count, RegisterGenerator(create_initial_keys(), KEYS_AT_A_TIME))),
        complete,
        concurrency=concurrency,
    )


def done(invoked: Op, values: dict[str, Any]) -> Refused | None:
    key = str(invoked.key)
    if invoked.f == "cas":
        old, new = invoked.value
        if values.get(key) != old:
            return Refused(f"the value was not {old}", code=ErrorCode.MISMATCH)
        values[key] = new
    elif invoked.f == "write":
        values[key] = invoked.value
    return None


def test_a_crowd_leaves_the_deletable_keys_to_a_few_readers_and_writers():
    events = served(done, concurrency=150)
    deleted = {op.key for op in events if op.f == "write" and op.value is None}
    users = {op.process for op in events if op.key in deleted}
    assert len(deleted) > 3 and users == set(range(70, 80))


@pytest.mark.parametrize(("is_broken", "valid"), [(False, "valid"), (True, "invalid")])
def test_a_client_that_caches_versions_passes(is_broken: bool, valid: str) -> None:
    def compare_versions(invoked: Op, values: dict[str, Any]) -> Refused | None:
        # A deleted key is absent again, but not in the version in which it was first absent.
        if invoked.f == "cas" and str(invoked.key) in values and (is_broken or invoked.value[0] is None):
            return Refused("another version", code=ErrorCode.MISMATCH)
        return done(invoked, values)

    events = served(compare_versions, 600, concurrency=1)
    history = History(replace(op, index=index) for index, op in enumerate(events))
    assert Linearizable(is_generated=True).check(history).valid == valid
    assert Linearizable().check(history).valid == "invalid"


def test_no_written_number_returns_on_a_key() -> None:
    updates = [op for op in served(done) if op.type == "invoke" and op.value is not None]
    written = Counter((op.key, op.value[1] if op.f == "cas" else op.value) for op in updates)
    assert set(written.values()) == {1}


def test_one_key_of_three_is_deleted_and_has_a_short_life() -> None:
    begun = [op for op in served(done) if op.type == "invoke"]
    lives = Counter(op.key for op in begun)
    deleted = {op.key for op in begun if op.f == "write" and op.value is None}
    assert len(deleted) > 15
    assert max(lives[key] for key in deleted) == OPERATIONS_PER_MORTAL_KEY
    assert len({op.key for op in begun} - deleted) > 5


def test_a_key_outlives_an_outage_so_that_its_loss_can_be_seen() -> None:
    calls = iter(range(3000))

    def down_for_long(invoked: Op, values: dict[str, Any]) -> Refused | None:
        return Refused("connection refused") if 100 <= next(calls) < 2500 else done(invoked, values)

    keys = [op.key for op in served(down_for_long) if op.type != "invoke"]
    assert {"r0", "r1"} <= set(keys[2500:])
    assert not {"r0", "r1"} & set(keys[2900:])


def test_what_was_there_before_a_deletion_is_expected_after_it() -> None:
    """A store that gives a version twice takes it for what is there now."""
    deleted: dict[Any, set[int]] = {}
    seen: dict[Any, set[int]] = {}
    late = 0
    for op in served(done):
        if op.type == "ok" and op.f == "write":
            if op.value is None:
                deleted.setdefault(op.key, set()).update(seen.pop(op.key, ()))
            else:
                seen.setdefault(op.key, set()).add(op.value)
        late += op.type == "invoke" and op.f == "cas" and op.value[0] in deleted.get(op.key, ())
    assert late > 20


class Plain:
    """A client that knows no deletion."""

    async def write(self, key: str, value: Any) -> None: ...


@pytest.mark.anyio
async def test_who_cannot_delete_says_so_and_is_not_asked_again() -> None:
    client = RegisterClient(Plain())  # type: ignore[arg-type]
    with pytest.raises(Refused) as refused:
        await client.invoke(Operation("write", None, "r2", 0))

    def unable(invoked: Op, values: dict[str, Any]) -> Refused | None:
        deletes = invoked.f == "write" and invoked.value is None
        return refused.value if deletes else done(invoked, values)

    asked = [op for op in served(unable) if op.type == "invoke" and op.f == "write" and op.value is None]
    assert 1 <= len(asked) <= 3, "those that are under way when the first says it"
