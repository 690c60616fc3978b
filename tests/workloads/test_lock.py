"""The lock workload: two believe to hold a lock, and the fencing token saves the day; else it is told."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest

from splitbrain.checkers.locks import Locks
from splitbrain.harness import generator as gen
from splitbrain.harness.assembly import build_test
from splitbrain.harness.checker_assembly import build_checkers
from splitbrain.harness.generator import Operation
from splitbrain.harness.generator.simulate import simulate
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge.outcomes import verdict_to_outcome
from splitbrain.harness.scenarios.scenario import Scenario, SimulatedRun, simulate_seed
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.systems.clients import Disconnected, Refused
from splitbrain.harness.systems.consul_api.client import ConsulKV
from splitbrain.workloads.lock import USES_MAX, LockClient, LockGenerator, Mutex


def test_who_has_a_lock_uses_it_and_frees_it() -> None:
    holders: dict[str, int] = {}
    tokens = iter(range(1, 1000))

    def complete(op: Op) -> Op:
        key = str(op.key)
        value, type_ = op.value, "ok"
        if op.f == "acquire":
            if holders.setdefault(key, int(op.process)) != op.process:
                type_ = "fail"
            value = next(tokens)
        elif op.f == "release":
            assert holders.pop(key) == op.process
        return msgspec.structs.replace(op, type=type_, value=value, time=op.time + 1_000_000)

    source = gen.clients(gen.limit(800, gen.stagger(0.01, LockGenerator())))
    events = simulate(source, complete, concurrency=10)
    uses: dict[Any, int] = {}
    for op in events:
        if op.type == "ok" and op.f == "acquire":
            uses[op.process] = 0
        elif op.type == "ok" and op.f == "use":
            uses[op.process] += 1
        elif op.type == "ok" and op.f == "release":
            assert 1 <= uses.pop(op.process) <= USES_MAX
    assert sum(op.f == "release" and op.type == "ok" for op in events) > 20


def run() -> SimulatedRun:
    plan = SweepPlan(workloads=("lock",), nemesis="partition", nodes=3, servers=3, rate=20.0, time_limit=8.0)
    return simulate_seed(plan.build_test_record("lock", 1))


@pytest.mark.parametrize("f", ["acquire", "use"])
def test_the_holder_of_a_mutex_is_not_replaced_while_its_answer_may_still_come(f: str) -> None:
    assert (
        Mutex().get_blocking_seconds(Operation(f))
        > Scenario(workload="mutex", time_limit=1.0).operation_timeout
    )


def test_a_client_whose_release_is_refused_is_closed() -> None:
    client = LockClient(AsyncMock(release=AsyncMock(side_effect=Refused("down"))))
    with pytest.raises(Disconnected, match="down"):
        asyncio.run(client.invoke(Operation("release", key="l0")))


def test_sessions_exclude_nobody_for_sure_and_tokens_do(monkeypatch: pytest.MonkeyPatch) -> None:
    fenced = run()
    assert fenced.failure is None
    assert fenced.history is not None
    assert Locks().check(fenced.history).valid == "invalid", "two have held a lock at a time"

    async def unguarded(self: ConsulKV, key: str, token: int) -> None:
        await self.write(f"{key}/used", token)

    monkeypatch.setattr(ConsulKV, "write_under_lock", unguarded)
    open_to_all = run()
    assert open_to_all.failure == "invalid: locks"
    assert "Stale token accepted" in open_to_all.results.summary


@pytest.mark.parametrize(("refused_at", "outcome"), [(4, "allowed"), (20, "no liveness")])
def test_a_mutex_that_may_have_two_holders_must_still_be_freed(refused_at: int, outcome: str) -> None:
    test = build_test(SweepPlan(workloads=("mutex",)).build_test_record("mutex", 0))
    assert test.promise is not None and not test.promise.given
    events = [(0, "invoke", 0), (1, "ok", 0), (1, "invoke", 1), (2, "ok", 1)]
    events += [(refused_at, "invoke", 2), (refused_at, "fail", 2)]
    history = History(
        Op(index, seconds * 10**9, type_, process, "acquire", key="l0")
        for index, (seconds, type_, process) in enumerate(events)
    )
    verdict = build_checkers(test)[0].check(history)
    assert verdict_to_outcome(verdict) == outcome
    assert verdict.summary.startswith("Two holders" if outcome == "allowed" else "Lock is not free")
