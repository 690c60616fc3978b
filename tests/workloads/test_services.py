"""The services workload: what its clients do, in virtual time, against a store that answers as Consul."""

from __future__ import annotations

from collections import Counter
from typing import Any

import msgspec
import pytest

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Source
from splitbrain.harness.generator.simulate import simulate
from splitbrain.harness.history import Op
from splitbrain.workloads.services import SERVICES, WAIT, BlockingQueryGenerator, ServiceGenerator
from tests.support.simulated_systems import filter_invocations

CONCURRENCY = 6


def against(source: Source, indexes: Any = None, count: int = 2000) -> list[Op]:
    """The events with a store that answers after 10 ms, with the next of these indexes."""

    def complete(op: Op) -> Op:
        version = next(indexes) if indexes is not None else None
        return msgspec.structs.replace(op, type="ok", version=version, time=op.time + 10_000_000)

    paced = gen.clients(gen.limit(count, gen.stagger(0.02, source)))
    return simulate(paced, complete, concurrency=CONCURRENCY)


def test_who_waits_goes_on_from_the_index_that_he_was_shown_and_starts_over_if_that_fell() -> None:
    begun = filter_invocations(
        against(
            gen.on_threads(lambda thread: thread == 1, BlockingQueryGenerator((0,) * 6)),
            iter([5, 9, 4, 7]),
            4,
        )
    )
    assert [op.value["index"] for op in begun] == [0, 5, 9, 0]
    assert {(op.key, op.value["wait"]) for op in begun} == {(SERVICES[1], WAIT)}


def test_after_the_last_heal_one_more_is_registered_by_whoever_can() -> None:
    """The one client that was to do it may be at a node that is dead for long: nothing was judged then."""
    healed_ns = 10**9

    def complete(op: Op) -> Op:
        dead = op.time >= healed_ns and op.process != 4
        return msgspec.structs.replace(op, type="fail" if dead else "ok", time=op.time + 10_000_000)

    paced = gen.clients(gen.limit(500, gen.stagger(0.02, ServiceGenerator(healed_ns, healed_ns))))
    events = simulate(paced, complete, concurrency=CONCURRENCY)
    registered = [op for op in events if op.f == "register" and op.time >= healed_ns + 10_000_000]
    assert [op.process for op in registered if op.type == "ok"] == [4]
    assert registered[-1].type == "ok", "and then no more"


@pytest.mark.parametrize("always_fails", [False, True])
def test_if_faults_defeat_every_deregistration_one_follows_the_last_heal(always_fails: bool) -> None:
    healed_ns = 5 * 10**9

    def complete(op: Op) -> Op:
        fails = op.f == "deregister" and (always_fails or op.time < healed_ns)
        return msgspec.structs.replace(op, type="fail" if fails else "ok", time=op.time + 10_000_000)

    paced = gen.clients(gen.limit(600, gen.stagger(0.02, ServiceGenerator(healed_ns // 2, healed_ns))))
    events = simulate(paced, complete, concurrency=CONCURRENCY)
    changes = [op for op in filter_invocations(events) if op.f != "discover"]
    assert "deregister" in {op.f for op in changes if op.time < healed_ns}
    late = [op for op in changes if op.time >= healed_ns]
    assert [op.f for op in late] == ["register", "deregister", "register"]
    assert (late[0].process, late[0].value) == (late[1].process, late[1].value)


def test_one_service_comes_and_goes_as_a_whole_and_the_others_have_several_instances() -> None:
    running: Counter[str] = Counter()
    seen: dict[str, set[int]] = {service: set() for service in SERVICES}
    for op in filter_invocations(against(ServiceGenerator(10**12, 10**12))):
        if op.f != "discover":
            running[str(op.key)] += 1 if op.f == "register" else -1
            seen[str(op.key)].add(running[str(op.key)])
    assert seen[SERVICES[-1]] == {0, 1}
    assert all(max(seen[service]) > 3 for service in SERVICES[:-1])
