"""Elections, semaphores, events and services: who keeps his word passes, and each has a control that it
catches."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from splitbrain.checkers.locks import Locks
from splitbrain.harness.history import VersionedValue
from splitbrain.harness.scenarios.scenario import SimulatedRun, simulate_seed
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.systems.consul.adapter import Consul
from splitbrain.harness.systems.consul_api.client import ConsulKV
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.impl import gossip
from splitbrain.impl.features import sessions
from splitbrain.impl.features.catalog import members
from splitbrain.impl.features.events import EventBuffer
from splitbrain.impl.gossip import Member
from splitbrain.impl.state import Store
from splitbrain.workloads.coordinates import CoordinatesClient


def run(workload: str, time_limit: float, nodes: int = 3, seed: int = 1, **plan: Any) -> SimulatedRun:
    plan = {"nemesis": "partition", "time_limit": time_limit, "nodes": nodes, "servers": nodes, **plan}
    return simulate_seed(SweepPlan(workloads=(workload,), **plan).build_test_record(workload, seed))


def first_failure(workload: str, time_limit: float, nodes: int = 3, **plan: Any) -> SimulatedRun:
    """Of a few seeds: some of them hit nobody at the right moment."""
    outcomes = (run(workload, time_limit, nodes, seed, **plan) for seed in (2, 3, 1, 4, 5))
    return next(outcome for outcome in outcomes if outcome.failure is not None)


@pytest.mark.parametrize(
    ("workload", "time_limit"), [("leader", 16.0), ("semaphore", 16.0), ("events", 16.0), ("services", 47.0)]
)
@pytest.mark.nightly(keep=2)
def test_proconsul_keeps_its_word(workload: str, time_limit: float) -> None:
    outcome = run(workload, time_limit, nemesis="partition,kill")
    assert outcome.failure is None, outcome.results.summary
    assert outcome.results.outcome == "valid", outcome.results.summary


def test_client_agents_need_no_coordinates_between_datacenters() -> None:
    plan = {"datacenters": 2, "servers": 1, "wan_latency": 20.0, "rate": 2.0}
    outcome = run("coordinates", 41.0, 4, nemesis="none", **plan)
    assert outcome.results.outcome == "valid", outcome.results.summary


@pytest.mark.parametrize("bug", ["", "OvercorrectsNetworkCoordinate"])
@pytest.mark.nightly(keep=1)
def test_coordinates_are_checked_for_longer_after_a_delay(bug: str) -> None:
    plan = {"datacenters": 2, "servers": 2, "wan_latency": 5.0, "rate": 2.0, "bug": bug}
    outcome = run("coordinates", 20.0, 4, nemesis="network:latency[start=1 duration=19 times=1]", **plan)
    [verdict] = [one for one in outcome.results.verdicts if one.checker == "coordinates"]
    assert verdict.valid == ("invalid" if bug else "valid"), verdict.summary
    assert outcome.history.ops[-1].time > 100e9


@pytest.mark.nightly
def test_a_short_delay_does_not_excuse_a_late_convergence(monkeypatch: pytest.MonkeyPatch) -> None:
    invoke = CoordinatesClient.invoke

    async def overestimate_until_78_seconds(self, operation):
        pairs = await invoke(self, operation)
        factor = 3 if asyncio.get_running_loop().time() < 78 else 1
        return {node: {**pair, "estimate": factor * pair["estimate"]} for node, pair in pairs.items()}

    monkeypatch.setattr(CoordinatesClient, "invoke", overestimate_until_78_seconds)
    plan = {"datacenters": 2, "servers": 2, "wan_latency": 20.0, "rate": 2.0}
    outcome = run("coordinates", 20.0, 4, nemesis="network:latency[start=19 duration=1 times=1]", **plan)
    assert outcome.failure == "invalid: coordinates"


def end_sessions_early(monkeypatch: pytest.MonkeyPatch) -> None:
    """Plant a bug for the history checker. The shell's invariants would stop the run before it shows."""
    monkeypatch.setattr(sessions, "TTL_FACTOR", 0.2)
    monkeypatch.setattr(sessions, "LOCK_DELAY_NS_MAX", 0)  # a lock delay would hide the bug
    monkeypatch.setattr("splitbrain.impl.simulation.watch.is_left_to_other_checks", lambda make: True)


def test_a_session_that_ends_too_early_makes_two_leaders(monkeypatch: pytest.MonkeyPatch) -> None:
    end_sessions_early(monkeypatch)
    outcome = first_failure("leader", 8.0)
    assert outcome.failure == "invalid: locks"
    assert "Two holders at once" in outcome.results.summary


def test_who_asks_any_server_is_shown_leaders_that_are_none_any_more() -> None:
    outcomes = (run("leader", 10.0, 5, seed, reads="stale") for seed in (2, 3, 1, 4, 5))
    outcome = next(one for one in outcomes if one.results.outcome != "valid")
    assert outcome.results.outcome == "allowed"
    assert "Old holder shown" in outcome.results.summary
    assert Locks(fencing=True).check(outcome.history).valid == "invalid", "with fresh reads"


def test_stale_reads_do_not_excuse_two_leaders(monkeypatch: pytest.MonkeyPatch) -> None:
    end_sessions_early(monkeypatch)
    outcome = first_failure("leader", 8.0, reads="stale")
    assert outcome.failure == "invalid: locks"
    assert "Two holders at once" in outcome.results.summary


def test_an_index_that_goes_back_is_allowed_where_that_is_documented(monkeypatch: pytest.MonkeyPatch) -> None:
    discover = ConsulKV.discover

    async def lagging(self: ConsulKV, service: str, index: int, wait: float) -> VersionedValue:
        found = await discover(self, service, index, wait)
        return VersionedValue(found.value, 1) if index else found

    monkeypatch.setattr(ConsulKV, "discover", lagging)
    assert run("services", 3.0, 1, nemesis="none").failure == "invalid: indexes"
    monkeypatch.setattr(Proconsul, "promises", Consul.promises)
    assert run("services", 3.0, 1, nemesis="none").results.outcome == "allowed"


def test_a_semaphore_without_compare_and_set_has_too_many_in_it(monkeypatch: pytest.MonkeyPatch) -> None:
    put = ConsulKV._put_json

    async def careless(self: ConsulKV, path: str, value: Any) -> bool:
        return await put(self, path.partition("?cas=")[0], value)

    monkeypatch.setattr(ConsulKV, "_put_json", careless)
    outcome = first_failure("semaphore", 2.0, nemesis="none", rate=120.0)
    assert outcome.failure == "invalid: locks"
    assert "Too many holders" in outcome.results.summary


def test_an_agent_that_is_deaf_now_and_then_misses_events(monkeypatch: pytest.MonkeyPatch) -> None:
    hear = EventBuffer.add_gossip_event

    def hard_of_hearing(self: EventBuffer, told: gossip.UserEvent) -> None:
        if told.lamport_time % 7:
            hear(self, told)

    monkeypatch.setattr(EventBuffer, "add_gossip_event", hard_of_hearing)
    outcome = first_failure("events", 8.0)
    assert outcome.failure == "invalid: rumours"


def test_services_of_the_dead_are_found_if_nobody_notices(monkeypatch: pytest.MonkeyPatch) -> None:
    difference = members.make_catalog_sync_command

    def blind(store: Store, member: Member) -> Any:
        return None if member.status == "failed" else difference(store, member)

    monkeypatch.setattr(members, "make_catalog_sync_command", blind)
    assert first_failure("services", 40.0, nemesis="kill").failure == "invalid: discovery"
