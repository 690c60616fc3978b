"""Faults bite, or say that they did not: else a run in which nothing happened would count as tested."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import product
from pathlib import Path
from random import Random
from typing import Any

import pytest

from splitbrain import nemesis
from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import KINDS, decode_record
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.test import Environment, Package
from splitbrain.harness.worlds import ResourceLimits
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.real.disk_faults import DISK_CAPABILITIES
from splitbrain.nemesis.simple import SimpleNemesis
from tests.support.nemeses import ALL, Watched, on_cluster, package, starts
from tests.support.privileges import require_fuse
from tests.support.simulated_systems import filter_invocations, simulate_successes

# Disks


def test_a_power_cut_says_on_whose_disk_nothing_was_ever_written(tmp_path: Path) -> None:
    require_fuse()

    async def work() -> None:
        world = Netns()
        world.needed = DISK_CAPABILITIES
        cluster = await world.open(("n1",), tmp_path)
        environment = Environment(cluster, Memory(), Options(("n1",), 1), Random(1))
        try:
            for folder, hit in ((".", False), ("data", True)):
                await cluster.start("n1", ["sleep", "1000"], {})
                (await cluster.run("n1", ["sh", "-c", f"echo entry >> {folder}/log"])).check()
                told = await SimpleNemesis(KINDS["power"]).invoke(
                    environment, Operation("start-power", "all")
                )
                assert told["nodes"] == ["n1"]
                record = decode_record("power", told)
                assert record.has_taken_effect
                assert record.has_only_unwritten_disks != hit
        finally:
            await cluster.close()

    asyncio.run(work())


def test_whose_log_has_rotted_starts_again_in_the_end_and_reads_it(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        async def rot(node: str, record: str, files: Sequence[str] = ()) -> str | None:
            return "byte 7 of log" if node == "n2" else None

        cluster.inject_bit_rot = rot  # type: ignore[method-assign]
        disks = package("broken-disk").nemesis
        await disks.invoke(
            environment, Operation("start-disk", {"nodes": ["n2", "n3"], "condition": "rotten"})
        )
        assert not cluster.exits
        assert await disks.invoke(environment, Operation("stop-disk")) == {"nodes": ["n2"]}
        assert [(ended.node, ended.expected) for ended in cluster.exits] == [("n2", True)]
        assert cluster.is_process_running("n2")

    on_cluster(tmp_path, work)


def test_however_many_faults_there_are_a_majority_keeps_its_log(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        rotten = set()

        async def rot(node: str, record: str, files: Sequence[str] = ()) -> str | None:
            rotten.add(node)
            return "byte 7 of log"

        cluster.inject_bit_rot = rot  # type: ignore[method-assign]
        disks = package("broken-disk").nemesis
        for target in ("one", "minority") * 10:
            await disks.invoke(environment, Operation("start-disk", [target, "rotten"]))
            await disks.invoke(environment, Operation("stop-disk"))
        assert len(rotten) == 2, "of five"

    on_cluster(tmp_path, work)


# Too little of something


@pytest.mark.parametrize(
    ("said", "lacked"),
    [("accept: Too many open files", ["n2"]), ("all is well", []), (None, ["n2"])],
    ids=["said", "unnoticed", "ended"],
)
def test_a_limit_that_nobody_ran_into_hit_nobody(said: str | None, lacked: list[str], tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        async def starve(node: str, scarcity: ResourceLimits) -> None:
            """It takes no more than that."""

        cluster.apply_resource_limits = starve  # type: ignore[method-assign]
        cluster.get_log_path("n2").write_text("an earlier fault: too many open files\n")
        descriptors = package("descriptors").nemesis
        await descriptors.invoke(environment, Operation("start-descriptors", {"nodes": ["n2"]}))
        if said is None:
            cluster.crash("n2", "exit status 1")
        else:
            with cluster.get_log_path("n2").open("a") as log:
                log.write(said)
        told = await descriptors.invoke(environment, Operation("stop-descriptors"))
        assert told["lacked"] == lacked
        assert decode_record("", told).has_taken_effect == bool(lacked)

    on_cluster(tmp_path, work)


# Of few nodes


def few(names: str, nodes: int) -> Package:
    timing = nemesis.FaultTiming(30.0, fault_seconds=4.0)
    return nemesis.build_package(names, capabilities=ALL, nodes=nodes, timing=timing, seed=1)


def test_power_goes_while_disks_are_slow_though_two_kinds_that_stop_nodes_take_turns() -> None:
    def overlap(names: str) -> float:
        """The share of all faults' time in which there are two."""
        spans: dict[str, list[tuple[int, int]]] = {}
        begun: dict[str, int] = {}
        for event in filter_invocations(simulate_successes(gen.nemesis(few(names, 3).generator))):
            verb, _, kind = event.f.partition("-")
            if verb == "start":
                begun[kind] = event.time
            else:
                spans.setdefault(kind, []).append((begun[kind], event.time))
        one, other = spans.values()
        both = sum(max(0, min(a[1], b[1]) - max(a[0], b[0])) for a, b in product(one, other))
        return both / sum(end - begin for begin, end in one)

    assert overlap("power,disk") > 0.5
    assert overlap("power,partition") == 0
    assert overlap("power,disk:stalled") == 0


@pytest.mark.parametrize("name", ["kill", "broken-disk", "memory"])
def test_one_node_has_no_minority(name: str) -> None:
    values: list[Any] = [event.value for event in starts(few(name, 1))]
    assert values and not any("minority" in value for value in values)
