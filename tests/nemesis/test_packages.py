"""Packages by name, and what their nemeses do to a cluster (in memory) and tell the history."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest

from splitbrain import nemesis
from splitbrain.harness import generator as gen
from splitbrain.harness.faults.operations import CHECK_OFFSETS
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Options, System
from splitbrain.harness.systems.memory.adapter import Memory as MemorySystem
from splitbrain.harness.test import Environment, Package
from splitbrain.harness.worlds import Cluster, InjectionError, Link, Shape, Skew
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis import NemesisError, targets, values
from splitbrain.nemesis.network import KINDS
from splitbrain.nemesis.offers import NemesisOptions
from splitbrain.nemesis.partition import TARGETS as PARTITION_TARGETS
from splitbrain.nemesis.targets import PROCESS_TARGETS
from splitbrain.workloads.register import Register
from tests.support.nemeses import ALL, NODES, Watched, on_cluster, package, starts
from tests.support.simulated_systems import filter_invocations, simulate_successes

SIMULATED = ALL - {"jitter", "corruption", "bandwidth", "protocols"}
"""What worlds can do whose links are no kernel's."""


def test_an_unknown_name_lists_the_known_ones() -> None:
    with pytest.raises(
        NemesisError,
        match=r"no nemesis 'flood'; there are none, partition, .*, broken-disk, swarm and all, .* a plan",
    ):
        package("partition,flood")
    with pytest.raises(NemesisError, match="there are none"):
        package("")


def test_what_the_world_cannot_do_is_refused_and_skipped_aloud_with_all() -> None:
    with pytest.raises(NemesisError, match="pause: the world cannot SIGSTOP and SIGCONT a node's process"):
        package("partition,pause", ALL - {"pause"})
    everything = package("all", frozenset({"cut", "kill"}))
    assert everything.skipped["pause"].startswith("the world cannot SIGSTOP")
    assert everything.nemesis.fs == {"start-partition", "stop-partition", "start-kill", "stop-kill"}


def test_what_no_system_can_survive_is_done_where_it_is_named_and_judged_for_safety_alone() -> None:
    broken = package("broken-disk,power")
    assert broken.safety_only and not package("disk,power").safety_only
    schedule = filter_invocations(simulate_successes(gen.nemesis(package("broken-disk").generator)))
    conditions = {event.value[1] for event in schedule if event.f == "start-disk"}
    assert conditions <= {"full", "failing", "rotten", "misdirected", "read-only"} and conditions
    everything = package("all")
    assert not everything.safety_only and "start-disk" in everything.nemesis.fs
    with pytest.raises(NemesisError, match="disk and broken-disk are the same disks: name one of them"):
        package("disk,broken-disk")


def test_packages_compose_and_keep_their_own_schedules() -> None:
    """A seed draws the same kills whether or not there are partitions too."""

    def kills(made: Package) -> list[tuple[int, str, Any]]:
        events = filter_invocations(simulate_successes(gen.nemesis(made.generator)))
        return [(event.time, event.f, event.value) for event in events if "kill" in event.f]

    both = package("partition,kill")
    assert kills(both) == kills(package("kill")) != []
    assert {mark.name for mark in both.marks} == {"partition", "kill"}
    assert both.capabilities == {"cut", "kill"}


def test_a_package_that_takes_nodes_out_after_the_heal_does_so_in_company_too() -> None:
    alone = replace(package("kill"), core=Operation("start-kill", "minority"))
    made = nemesis.compose([package("partition"), alone], name="both", skipped={})
    events = filter_invocations(simulate_successes(gen.nemesis(made.core)))
    assert [(event.f, event.value) for event in events] == [("start-kill", "minority")]
    assert nemesis.compose([package("partition")], name="one", skipped={}).core is None


def test_swarm_draws_only_what_the_world_can_do_and_always_something() -> None:
    for seed in range(300):
        made = nemesis.build_package(
            "swarm", capabilities=Netns().capabilities, nodes=5, timing=nemesis.FaultTiming(12.0), seed=seed
        )
        assert made.marks and not made.skipped
        assert made.core is None or "membership" not in {mark.name for mark in made.marks}
    with pytest.raises(NemesisError, match="swarm: the world cannot "):
        nemesis.build_package(
            "swarm", capabilities=frozenset(), nodes=5, timing=nemesis.FaultTiming(12.0), seed=1
        )


@pytest.mark.parametrize("long_fault_seconds", [0.0, 5.0])
def test_swarm_breaks_no_disk_under_a_workload_with_time_bounds(long_fault_seconds: float) -> None:
    timing = nemesis.FaultTiming(12.0, long_fault_seconds=long_fault_seconds)
    made = [
        nemesis.build_package("swarm", capabilities=ALL, nodes=3, timing=timing, seed=seed)
        for seed in range(40)
    ]
    assert any(one.safety_only for one in made) == (not long_fault_seconds)


def test_it_is_said_who_cannot_do_it() -> None:
    """The nemesis `membership` needs a system whose adapter knows how to replace a server."""
    with pytest.raises(
        NemesisError, match=r"power: the world cannot .*; membership: the system's adapter cannot "
    ):
        nemesis.build_package(
            "power,membership",
            capabilities=frozenset({"kill"}),
            nodes=5,
            timing=nemesis.FaultTiming(12.0),
            seed=1,
        )


@pytest.mark.parametrize("names", ["partition,all", "none,kill", "swarm,pause"])
def test_what_stands_alone_says_so_in_company(names: str) -> None:
    with pytest.raises(NemesisError, match=rf"{names}: (all|none|swarm) cannot be joined with others"):
        package(names)


def test_the_final_generator_undoes_everything_whatever_the_order_of_names() -> None:
    for names in ("kill,partition,pause", "pause,kill,partition"):
        final = [
            event.f
            for event in filter_invocations(simulate_successes(gen.nemesis(package(names).final_generator)))
        ]
        assert final == ["stop-partition", "stop-pause", "stop-kill"]


def test_none_does_nothing() -> None:
    assert simulate_successes(gen.nemesis(package("none").generator)) == []


@pytest.mark.parametrize("target", [one for one in PARTITION_TARGETS if "datacenter" not in one])
def test_every_kind_of_partition_cuts_what_it_says_and_heals(target: str, tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        partition = package("partition").nemesis
        told = await partition.invoke(environment, Operation("start-partition", target))
        assert told["target"] == target
        assert {tuple(link) for link in told["cut"]} == cluster.cuts[-1] != frozenset()
        leader = await environment.system.fetch_leader_node(cluster, environment.options)
        assert leader is not None or target in ("one-way",)  # some majority is left
        assert await partition.invoke(environment, Operation("stop-partition")) == {"cut": []}
        assert cluster.cuts[-1] == frozenset()

    on_cluster(tmp_path, work)


@pytest.mark.parametrize("target", ["succession", "majorities-ring", "bridge"])
def test_one_server_among_clients_is_cut_off_as_well_as_can_be(target: str, tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        told = await package("partition").nemesis.invoke(environment, Operation("start-partition", target))
        assert told["cut"]

    on_cluster(tmp_path, work, Options(nodes=NODES, servers=1))


APART = Options(nodes=(*NODES, "n6"), servers=2, datacenters=3)
HOMES = ({"n1", "n2"}, {"n3", "n4"}, {"n5", "n6"})


@pytest.mark.parametrize(("target", "links"), [("datacenter", 16), ("datacenter-one-way", 8)])
def test_a_datacenter_is_cut_off_whole(target: str, links: int, tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        told = await package("partition").nemesis.invoke(environment, Operation("start-partition", target))
        assert len(told["cut"]) == links
        assert any(all((one in home) != (other in home) for one, other in told["cut"]) for home in HOMES)

    on_cluster(tmp_path, work, APART)


def test_a_datacenter_is_killed_whole(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        told = await package("kill").nemesis.invoke(environment, Operation("start-kill", "datacenter"))
        assert set(told["nodes"]) in HOMES

    on_cluster(tmp_path, work, APART)


@pytest.mark.parametrize("target", ["minority", "majority", "leader"])
def test_servers_of_every_datacenter_are_hit(target: str, tmp_path: Path) -> None:
    """`cross-dc` has keys in each, and in each leaders to lose."""

    async def work(cluster: Watched, environment: Environment) -> None:
        hit = set()
        for _ in range(30):
            hit |= {*(await targets.choose_nodes(environment, target))[0]}
        assert all(hit & home for home in (set(nine[:3]), set(nine[3:6]), set(nine[6:]))), hit

    nine = tuple(f"n{number}" for number in range(1, 10))
    on_cluster(tmp_path, work, Options(nodes=nine, servers=3, datacenters=3))


def test_links_between_datacenters_are_slowed_and_stay_as_long_as_they_are(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        network = package("network").nemesis
        environment = replace(environment, options=replace(APART, wan_latency=20.0))
        slow = {"links": "between", "latency_ms": 100.0}
        await network.invoke(environment, Operation("start-network", slow))
        assert len(cluster.shapes) == 24
        assert {shape.latency_ms for shape in cluster.shapes.values()} == {120.0}
        await network.invoke(environment, Operation("stop-network"))
        assert {shape.latency_ms for shape in cluster.shapes.values()} == {20.0}

    on_cluster(tmp_path, work, APART)


def test_faults_of_datacenters_are_drawn_only_where_there_are_several() -> None:
    def targets(names: str, *more: str) -> set[Any]:
        made = package(names, ALL | {*more}, nodes=6)
        return {
            str(event.value) for event in filter_invocations(simulate_successes(gen.nemesis(made.generator)))
        }

    for name in ("partition:datacenter", "kill:datacenter", "network:between"):
        assert targets(name, "datacenters")
        with pytest.raises(NemesisError, match="no target"):
            targets(name)


def test_a_partition_of_the_leader_is_of_the_leader(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        leader = await environment.system.fetch_leader_node(cluster, environment.options)
        await package("partition").nemesis.invoke(environment, Operation("start-partition", "leader"))
        assert {link for link in cluster.cuts[-1] if leader not in link} == set()
        assert len(cluster.cuts[-1]) == 8

    on_cluster(tmp_path, work)


@pytest.mark.parametrize(
    ("target", "count"), [("leader", 1), ("one", 1), ("minority", 2), ("majority", 3), ("all", 5)]
)
@pytest.mark.parametrize("name", ["kill", "pause"])
def test_process_faults_hit_as_many_as_they_say_and_undo_it(
    name: str, target: str, count: int, tmp_path: Path
) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        made = package(name).nemesis
        told = await made.invoke(environment, Operation(f"start-{name}", target))
        hit = [node for node in NODES if not cluster.is_responsive(node)]
        assert told == {"target": target, "nodes": hit}
        assert len(hit) == count
        assert await made.invoke(environment, Operation(f"stop-{name}")) == {"nodes": hit}
        assert all(cluster.is_responsive(node) for node in NODES)

    assert target in PROCESS_TARGETS
    on_cluster(tmp_path, work)


def test_a_node_that_is_killed_while_paused_and_cut_off_comes_back_whole(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        made = package("all")
        for f, target in (("start-pause", "all"), ("start-partition", "leader"), ("start-kill", "all")):
            await made.nemesis.invoke(environment, Operation(f, target))
        assert not any(cluster.is_process_running(node) for node in NODES)
        for f in ("stop-partition", "stop-pause", "stop-kill"):
            await made.nemesis.invoke(environment, Operation(f))
        assert all(cluster.is_responsive(node) for node in NODES)

    on_cluster(tmp_path, work)


def test_a_fault_hits_somebody_though_another_one_has_ended_whom_it_was_to_hit(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        await cluster.kill("n2")
        environment = replace(environment, one="n2")
        told = await package("pause").nemesis.invoke(environment, Operation("start-pause", "one"))
        assert len(told["nodes"]) == 1 and "another node was chosen" in told["note"]

    on_cluster(tmp_path, work)


def test_without_a_leader_another_node_is_taken_and_the_history_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.nemesis.targets.LEADER_TIMEOUT_SECONDS", 0.05)

    async def work(cluster: Watched, environment: Environment) -> None:
        await cluster.cut((a, b) for a in NODES for b in NODES if a != b)
        told = await package("kill").nemesis.invoke(environment, Operation("start-kill", "leader"))
        assert len(told["nodes"]) == 1 and "no leader was known" in told["note"]

    on_cluster(tmp_path, work)


@pytest.mark.parametrize("kind", ["kill", "partition"])
def test_the_next_leader_is_the_one_after_the_present_one_however_long_nobody_leads(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.nemesis.targets.LEADER_POLL_SECONDS", 0.0)
    monkeypatch.setattr("splitbrain.nemesis.targets._REIGNS", (0.0,))
    answers = ["n4", "n4", None, None, "n2"]

    async def next_answer(self: MemorySystem, cluster: object, options: Options) -> str | None:
        return answers.pop(0)

    async def work(cluster: Watched, environment: Environment) -> None:
        monkeypatch.setattr(MemorySystem, "fetch_leader_node", next_answer)
        told = await package(kind).nemesis.invoke(environment, Operation(f"start-{kind}", "next-leader"))
        hit = told["nodes"] if kind == "kill" else sorted({a for a, b in told["cut"] if b == "n1"})
        assert hit == ["n2"] and not answers

    on_cluster(tmp_path, work)


@pytest.mark.parametrize(
    ("f", "value", "why"),
    [
        ("start-kill", {"nodes": ["n9"]}, "there is no node n9"),
        ("start-pause", {}, "missing required field `nodes`"),
        ("start-clock", {"clocks": {"n9": {"offset": 0.0, "rate": 1.0}}}, "there is no node n9"),
        ("start-disk", {"nodes": ["n1"], "condition": "wet"}, "Invalid enum value 'wet'"),
        ("start-network", {"links": "all", "losst": 0.1}, "losst"),
    ],
)
def test_what_is_spelt_out_and_cannot_be_done_is_no_fault_that_was_done(
    f: str, value: Any, why: str, tmp_path: Path
) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        with pytest.raises(InjectionError, match=why):
            await package("all").nemesis.invoke(environment, Operation(f, value))

    on_cluster(tmp_path, work)


def test_what_any_nemesis_does_can_be_written_into_a_scenario() -> None:
    for factory in {
        **nemesis.list_nemesis_factories(),
        **nemesis.list_unsurvivable_fault_factories(),
    }.values():
        made = factory(NemesisOptions(5, ALL), Random(1)).package
        assert made.nemesis.fs - {CHECK_OFFSETS} <= values.FAULTS


def test_a_node_that_fell_into_a_trap_and_did_not_come_back_is_told_whatever_the_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plan = {"nodes": ["n1"], "step": "sent", "record": "vote", "boot": 0.0, "again": False}

    async def broken(self: MemorySystem, cluster: object, options: Options, node: str) -> None:
        raise RuntimeError("no such luck")

    async def work(cluster: Watched, environment: Environment) -> None:
        made = package("crash-point").nemesis
        await made.invoke(environment, Operation("start-crash-point", plan))
        monkeypatch.setattr(MemorySystem, "start", broken)
        await cluster.kill("n1")
        sprung = cluster.traps["n1"]
        assert sprung is not None
        sprung()
        await asyncio.sleep(0.01)
        with pytest.raises(InjectionError, match="after its crash point: RuntimeError: no such luck"):
            await made.invoke(environment, Operation("stop-crash-point"))

    on_cluster(tmp_path, work)


def test_a_node_is_started_once_though_the_ends_of_two_faults_want_it(tmp_path: Path) -> None:
    class Slow(MemorySystem):
        async def start(self, cluster: Cluster, options: Options, node: str) -> None:
            await asyncio.sleep(0.01)
            await super().start(cluster, options, node)

    plan = {"nodes": ["n1"], "step": "sent", "record": "vote", "boot": 0.0, "again": False}

    async def work(cluster: Watched, environment: Environment) -> None:
        environment, made = replace(environment, system=Slow()), package("crash-point,kill").nemesis
        for taken in (set[str](), {"n1"}):
            await made.invoke(environment, Operation("start-crash-point", plan))
            await cluster.kill("n1")
            environment.taken.update(taken)
            sprung = cluster.traps["n1"]
            assert sprung is not None
            sprung()
            await asyncio.sleep(0.005 if not taken else 0.05)
            assert not cluster.is_process_running("n1"), "it is being started, or is another one's to start"
            environment.taken.clear()
            await made.invoke(environment, Operation("stop-kill"))
            assert cluster.is_process_running("n1")
            await made.invoke(environment, Operation("stop-crash-point"))

    on_cluster(tmp_path, work)


def test_the_end_of_traps_tells_who_fell_into_them(tmp_path: Path) -> None:
    plan = {"nodes": ["n1", "n2"], "step": "sent", "record": "vote", "boot": 0.0, "again": False}

    async def work(cluster: Watched, environment: Environment) -> None:
        made = package("crash-point").nemesis
        for fallen in (["n2"], []):
            await made.invoke(environment, Operation("start-crash-point", plan))
            for node in fallen:
                await cluster.kill(node)
                sprung = cluster.traps[node]
                assert sprung is not None
                sprung()
            assert (await made.invoke(environment, Operation("stop-crash-point")))["fell"] == fallen

    on_cluster(tmp_path, work)


def test_a_single_node_has_no_links_to_harm_and_all_other_faults() -> None:
    for links in ("partition", "network", "network:resets", "power,network"):
        with pytest.raises(NemesisError, match="links need at least 2 nodes"):
            package(links, nodes=1)
    everything = package("all", nodes=1)
    assert everything.skipped.keys() == {"partition", "network"} | package("all").skipped.keys()
    assert package("swarm", nodes=1).nemesis.fs.isdisjoint({"start-partition", "start-network"})


def test_two_nemeses_for_one_function_are_refused() -> None:
    with pytest.raises(ValueError, match="same function"):
        nemesis.compose([package("kill"), package("kill")], name="twice", skipped={})


# --- Worlds that can do a part of it


def test_a_world_that_can_only_lose_packets_gets_the_losses() -> None:
    kinds = [event.value for event in starts(package("network", SIMULATED - {"delay", "duplication"}))]
    assert kinds
    assert all(value.keys() == {"links", "lost"} for value in kinds)
    with pytest.raises(NemesisError, match="lose some packets from one node to another"):
        package("network", SIMULATED - {"loss", "delay", "duplication"})


def test_a_world_that_knows_no_records_has_traps_for_any_flush_and_spares_who_is_elected_next(
    tmp_path: Path,
) -> None:
    real = ALL - {"crash point"}
    assert {event.value[2] for event in starts(package("crash-point", real, seconds=600.0))} == {"any"}
    with pytest.raises(NemesisError, match="cut a node's power at an exact step"):
        package("crash-point", real - {"flush trap"})

    async def work(cluster: Watched, environment: Environment) -> None:
        traps = package("crash-point", real).nemesis
        told = await traps.invoke(environment, Operation("start-crash-point", ["voters", "written", "any"]))
        assert not cluster.is_process_running(told["leader"])
        assert sorted(cluster.traps) == told["nodes"]
        assert len(told["nodes"]) == 2 and told["leader"] not in told["nodes"], "the others are elected"
        await traps.invoke(environment, Operation("stop-crash-point"))
        leader, _ = await targets.choose_leader(environment)
        told = await traps.invoke(environment, Operation("start-crash-point", ["writers", "written", "any"]))
        assert len(told["nodes"]) == 3 and leader in told["nodes"] and cluster.is_process_running(leader)
        sprung = cluster.traps[leader]
        assert sprung is not None
        await cluster.kill(leader)
        sprung()
        async with asyncio.timeout(10):
            while True:
                if cluster.is_process_running(leader):
                    break
                await asyncio.sleep(0.01)
        assert [node for node in NODES if cluster.is_process_running(node)] == told["nodes"], (
            "the others would know"
        )
        await traps.invoke(environment, Operation("stop-crash-point"))

    on_cluster(tmp_path, work)


def test_a_world_gets_each_kind_of_trouble_that_it_can_make_and_by_its_name_that_alone() -> None:
    kernels = {event.value.get("target") for event in starts(package("network", seconds=600.0))}
    assert kernels == {None, *KINDS}
    assert {event.value.get("target") for event in starts(package("network", SIMULATED))} == {None}
    assert {event.value["target"] for event in starts(package("network:resets"))} == {"resets"}
    with pytest.raises(NemesisError, match="network: the world cannot reset established connections"):
        package("network:resets", ALL - {"resets"})
    with pytest.raises(
        NemesisError, match=r"network: no target 'rain'; there are all, half, one, loss, .*resets"
    ):
        package("network:rain")


def test_what_happens_to_packets_can_be_said() -> None:
    (value,) = {str(event.value) for event in starts(package("network:lost=0.2+links=pair"))}
    assert value == "{'target': 'lost=0.2+links=pair', 'links': 'pair', 'lost': 0.2}"
    for said, why in (
        ("lots=0.2", "nothing of a link is called lots; there are lost, twice, "),
        ("lost=0.1:late=0.1", "join parameters with `+`"),
        ("lost=much", "lost is a probability from 0 to 1"),
        ("lost=2.5%", "lost is a probability from 0 to 1; write lost=0.025"),
        ("latency_ms=50ms", "latency_ms is a number of milliseconds, 0 or more and without a unit"),
        ("flap_seconds=-1", "flap_seconds is a number of seconds"),
        ("rate_kbit=inf", "rate_kbit is a number of kbit/s"),
        ("held=yes", "held is true or false, not 'yes'"),
        ("lost=0.2+protocol=icmp", "protocol is one of tcp, udp, not 'icmp'"),
        ("lost=20", "lost is a probability, not 20.0"),
        ("lost=0.2+links=n1", "links is one of all, one, leader"),
    ):
        with pytest.raises(NemesisError, match=re.escape(f"network: {said}: {why}")):
            package(f"network:{said}")


def test_a_fault_of_the_network_comes_and_goes_and_resets_streams_until_it_ends(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        network = package("network").nemesis
        fault = {"links": "leader", "lost": 1.0, "flap_seconds": 0.001, "reset_seconds": 0.001}
        told = await network.invoke(environment, Operation("start-network", fault))
        assert told["reset"] == 8 and len(told["links"]) == 8
        async with asyncio.timeout(10):
            await cluster.shaped_often.wait()
        assert [len(links) for links in cluster.shaped[:4]] == [8, 0, 8, 0]
        ended = await network.invoke(environment, Operation("stop-network"))
        assert ended["reset"] > 8 and cluster.shapes == {}
        await asyncio.sleep(0.01)
        assert cluster.shapes == {}, "it does not come back"

    on_cluster(tmp_path, work)


def test_a_repeated_fault_that_fails_is_told_at_its_end(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        async def shape(links: Mapping[Link, Shape]) -> None:
            if not links:
                failed.set()
                raise InjectionError("the hub is gone")

        failed, cluster.shape = asyncio.Event(), shape  # type: ignore[method-assign]
        network = package("network").nemesis
        fault = {"links": "all", "lost": 1.0, "flap_seconds": 0.001}
        await network.invoke(environment, Operation("start-network", fault))
        async with asyncio.timeout(10):
            await failed.wait()
        with pytest.raises(InjectionError, match="fault failed: the hub is gone"):
            await network.invoke(environment, Operation("stop-network"))

    on_cluster(tmp_path, work)


def test_a_world_that_can_shift_clocks_but_not_slow_them_gets_the_shifts(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        clocks: dict[str, Skew] = {}

        async def set_clock(node: str, skew: Skew) -> None:
            clocks[node] = skew

        cluster.set_clock = set_clock  # type: ignore[method-assign]
        cluster.capabilities = cluster.capabilities | {"clock offset"}
        only_shifts = package("clock", ALL - {"clock rate"})
        await only_shifts.nemesis.invoke(environment, Operation("start-clock", "all"))
        assert clocks.keys() == set(NODES)
        assert all(skew.offset and skew == Skew(skew.offset) for skew in clocks.values())

    on_cluster(tmp_path, work)


def test_real_clocks_jump_drift_and_flicker_and_are_read_until_they_are_right(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        clocks: dict[str, Skew] = {}

        async def set_clock(node: str, skew: Skew) -> None:
            clocks[node] = skew

        async def read_clock(node: str) -> float | None:
            return clocks[node].offset if node != "n2" else None

        cluster.set_clock = set_clock  # type: ignore[method-assign]
        cluster.read_clock = read_clock  # type: ignore[method-assign]
        cluster.capabilities = ALL - {"clock rate"}
        clock = package("clock", cluster.capabilities).nemesis
        for kind, needs in (("jump", "offset"), ("drift", "drift"), ("strobe", "strobe")):
            told = await clock.invoke(environment, Operation("start-clock", ["all", kind]))
            assert {one for skew in clocks.values() for one in skew.required_capabilities} == {
                f"clock {needs}"
            }
            assert {node: Skew(**one) for node, one in told["clocks"].items()} == clocks
        await clock.invoke(environment, Operation("stop-clock"))
        told = await clock.invoke(environment, Operation("check-offsets"))
        assert told == {"offsets": dict.fromkeys(("n1", "n3", "n4", "n5"), 0.0)}

    on_cluster(tmp_path, work)


def test_what_is_done_can_be_chosen_as_well_as_whom_it_hits() -> None:
    real = ALL - {"clock rate"}
    assert {event.value[1] for event in starts(package("clock:strobe", real))} == {"strobe"}
    assert {event.value[0] for event in starts(package("clock:one", real))} == {"one"}


def test_what_keeps_a_world_from_a_fault_is_told_with_it() -> None:
    with pytest.raises(NemesisError, match=r"cannot set a node's wall clock off; kernel\.this is 3"):
        nemesis.build_package(
            "clock",
            capabilities=frozenset({"kill"}),
            nodes=5,
            timing=nemesis.FaultTiming(15.0),
            seed=1,
            forbidden={"clock offset": "kernel.this is 3"},
        )


def test_a_world_whose_disks_can_only_fill_up_gets_full_disks() -> None:
    others = {"failing disk", "rotten disk", "misdirected disk", "read-only disk"}
    assert {event.value[1] for event in starts(package("broken-disk", ALL - others))} == {"full"}


def test_a_setting_that_keeps_disks_whole_is_told_with_what_remains() -> None:
    forbidden = {f"{kind} disk": "/dev/fuse is closed" for kind in ("full", "failing", "read-only")}
    capabilities = ALL - forbidden.keys()

    def told(names: str) -> Package:
        timing = nemesis.FaultTiming(15.0)
        return nemesis.build_package(
            names, capabilities=capabilities, nodes=5, timing=timing, seed=1, forbidden=forbidden
        )

    rotting = told("broken-disk")
    assert {event.value[1] for event in starts(rotting)} <= {"rotten", "misdirected"}
    assert "fill a node's disk up" in rotting.skipped["a part of broken-disk"]
    assert "/dev/fuse is closed" in rotting.skipped["a part of broken-disk"]
    with pytest.raises(NemesisError, match=r"cannot fill a node's disk up; /dev/fuse is closed"):
        told("broken-disk:full")


def test_what_has_rotted_needs_no_disk_that_can_be_harmed(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        async def rot(node: str, record: str, files: Sequence[str] = ()) -> str | None:
            return "byte 7 of log"

        cluster.inject_bit_rot = rot  # type: ignore[method-assign]
        disks = package("broken-disk").nemesis
        told = await disks.invoke(environment, Operation("start-disk", ["one", "rotten"]))
        assert [*told["damaged"].values()] == ["byte 7 of log"]
        assert await disks.invoke(environment, Operation("stop-disk")) == {"nodes": [*told["damaged"]]}

    on_cluster(tmp_path, work)


# --- Leaders, one after the other


@pytest.mark.parametrize(("servers", "in_common"), [(3, 1), (4, 2), (5, 1)])
def test_those_who_go_on_after_a_succession_have_few_in_common_with_those_who_went_on_before(
    servers: int, in_common: int, tmp_path: Path
) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        environment = replace(environment, options=replace(environment.options, servers=servers))
        partitions = package("partition").nemesis
        going_on = []
        for target in ("succession", "successor"):
            led = await environment.system.fetch_leader_node(cluster, environment.options)
            done = await partitions.invoke(environment, Operation("start-partition", target))
            lost = {sender for sender, receiver in done["cut"] if receiver not in {led}} - {led}
            sides = {node: {r for s, r in done["cut"] if s == node} for node in NODES[:servers]}
            going_on.append({node for node in sides if led in sides[node]})
            assert led not in going_on[-1], "the leader is cut off"
            assert len(going_on[-1]) > servers // 2, lost
        assert len(going_on[0] & going_on[1]) == in_common

    on_cluster(tmp_path, work)


def test_a_default_run_has_time_for_a_whole_succession() -> None:
    timing = nemesis.FaultTiming(
        Register.time_limit, MemorySystem().get_fault_duration_seconds(Options(NODES, 5))
    )
    for seed in range(50):
        made = nemesis.build_package("partition", capabilities=ALL, nodes=5, timing=timing, seed=seed)
        targets = [event.value for event in starts(made)]
        assert len(targets) == 3
        assert targets.index("successor") == targets.index("succession") + 1


def test_a_fault_does_not_wait_for_the_leader_of_a_system_that_names_none(tmp_path: Path) -> None:
    class Leaderless(MemorySystem):
        leader = System.fetch_leader_node

    async def work(cluster: Watched, environment: Environment) -> None:
        environment = replace(environment, system=Leaderless())
        async with asyncio.timeout(1):
            done = await package("kill").nemesis.invoke(environment, Operation("start-kill", "leader"))
        assert len(done["nodes"]) == 1

    on_cluster(tmp_path, work)


def test_constant_slowness_begins_at_once_on_all_disks_and_ends_with_the_heal():
    made = package("disk:constant")
    events = filter_invocations(simulate_successes(gen.nemesis(made.generator)))
    assert [(event.time, event.f, event.value) for event in events] == [(0, "start-disk", ["all", "slow"])]
    heal = filter_invocations(simulate_successes(gen.nemesis(made.final_generator)))
    assert [event.f for event in heal] == ["stop-disk"]
    for other in ("disk:one", "disk:stalled"):
        with pytest.raises(NemesisError, match="name no other target"):
            package(f"disk:constant,{other}")
