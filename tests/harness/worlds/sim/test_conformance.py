"""The sim world keeps the promises of `Cluster`, and a sim world that does not is caught."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.worlds import CAPABILITIES, Link, Shape, Skew, conformance
from splitbrain.harness.worlds.conformance import suite
from splitbrain.harness.worlds.resources import RESOURCE_CAPABILITIES
from splitbrain.harness.worlds.sim import Sim
from splitbrain.harness.worlds.sim.cluster import SimCluster
from tests.support.simulated_probe import ARGV


@pytest.mark.parametrize("check", conformance.list_applicable_checks(Sim()), ids=str)
def test_it_conforms(check: conformance.ConformanceCheck, tmp_path: Path) -> None:
    world = Sim()
    world.run(check(world, tmp_path, ARGV))


def test_it_can_do_everything_but_what_needs_a_real_machine() -> None:
    of_kernels = {"jitter", "corruption", "bandwidth", "protocols", "clock reading", *RESOURCE_CAPABILITIES}
    of_kernels |= {"message order", "new address", "silent kill"}
    of_processes = {
        "goroutine hold",
        "request faults",
        "commands",
        "clients",
        "users",
        "disk journal",
        "stalled disk",
    }  # a stall stops only some threads
    assert CAPABILITIES.keys() - Sim.capabilities == of_processes | of_kernels | SYSCALL_CAPABILITIES


# --- What a world could do wrong


def kills_instead_of_cutting_the_power(cluster: SimCluster) -> None:
    cluster.power_off = cluster.kill  # type: ignore[method-assign]


def loses_nothing_at_a_power_cut(cluster: SimCluster) -> None:
    for at in cluster._nodes.values():
        at.disk.cut_power = at.disk.handle_process_death  # type: ignore[method-assign]


def loses_all_at_a_power_cut(cluster: SimCluster) -> None:
    for at in cluster._nodes.values():
        at.disk.cut_power = at.disk._files.clear  # type: ignore[method-assign]


def springs_traps_at_any_step(cluster: SimCluster) -> None:
    for at in cluster._nodes.values():
        tell = at.disk._notify_write_progress
        at.disk._notify_write_progress = lambda step, *rest, tell=tell: tell("written", *rest)  # type: ignore[method-assign]


def springs_traps_too_early(cluster: SimCluster) -> None:
    for at in cluster._nodes.values():
        tell = at.disk._notify_write_progress

        def wrong(step: Any, name: str, changes: Any, tell: Any = tell) -> None:
            tell("synced" if step == "written" else "written", name, changes)

        at.disk._notify_write_progress = wrong  # type: ignore[method-assign]


def keeps_traps_for_the_next_process(cluster: SimCluster) -> None:
    cluster._clear_crash_points = lambda at: None  # type: ignore[method-assign]


def shapes_nothing(cluster: SimCluster) -> None:
    async def broken(links: Mapping[Link, Shape]) -> None:
        cluster._check_links(links)

    cluster.shape = broken  # type: ignore[method-assign]


def shapes_both_ways(cluster: SimCluster) -> None:
    shape = cluster.shape

    async def broken(links: Mapping[Link, Shape]) -> None:
        await shape({**links, **{(b, a): one for (a, b), one in links.items()}})

    cluster.shape = broken  # type: ignore[method-assign]


def adds_to_the_shapes_before(cluster: SimCluster) -> None:
    shape, every = cluster.shape, dict[Link, Shape]()

    async def broken(links: Mapping[Link, Shape]) -> None:
        every.update(links)
        await shape(every)

    cluster.shape = broken  # type: ignore[method-assign]


def sets_every_clock_off(cluster: SimCluster) -> None:
    set_clock = cluster.set_clock

    async def broken(node: str, skew: Skew) -> None:
        for other in cluster.nodes:
            await set_clock(other, skew)

    cluster.set_clock = broken  # type: ignore[method-assign]


def keeps_every_clock_at_its_rate(cluster: SimCluster) -> None:
    set_clock = cluster.set_clock

    async def broken(node: str, skew: Skew) -> None:
        await set_clock(node, replace(skew, rate=1.0))

    cluster.set_clock = broken  # type: ignore[method-assign]


def harms_no_disk(cluster: SimCluster) -> None:
    async def broken(node: str, condition: str) -> None:
        pass

    cluster.set_disk_condition = broken  # type: ignore[method-assign]


def heals_no_disk(cluster: SimCluster) -> None:
    set_disk = cluster.set_disk_condition

    async def broken(node: str, condition: Any) -> None:
        if condition != "ordinary":
            await set_disk(node, condition)

    cluster.set_disk_condition = broken  # type: ignore[method-assign]


def only_says_that_something_rots(cluster: SimCluster) -> None:
    async def broken(node: str, record: str, files: Sequence[str] = ()) -> str | None:
        return "byte 0 of kept" if cluster._nodes[node].disk.list_file_names() else None

    cluster.inject_bit_rot = broken  # type: ignore[method-assign]


def only_says_that_something_is_elsewhere(cluster: SimCluster) -> None:
    async def broken(node: str, record: str, files: Sequence[str] = ()) -> str | None:
        return (
            "the sector of byte 0 of kept is at 512" if cluster._nodes[node].disk.list_file_names() else None
        )

    cluster.inject_misdirected_write = broken  # type: ignore[method-assign]


@pytest.mark.parametrize(
    ("break_it", "check_that_finds_it"),
    [
        (kills_instead_of_cutting_the_power, "a_powered_off_node_is_silent_until_restarted"),
        (loses_nothing_at_a_power_cut, "a_power_cut_leaves_what_was_synced_and_loses_some_of_what_was_not"),
        (
            loses_all_at_a_power_cut,
            "a_power_cut_leaves_what_was_synced_and_loses_some_of_what_was_not",
        ),
        (springs_traps_at_any_step, "a_crash_point_cuts_power_at_the_given_sync_step"),
        (springs_traps_too_early, "a_crash_point_cuts_power_at_the_given_sync_step"),
        (keeps_traps_for_the_next_process, "clearing_or_process_exit_removes_a_crash_point"),
        (shapes_nothing, "loss_and_duplication_affect_only_the_given_links"),
        (shapes_both_ways, "loss_and_duplication_affect_only_the_given_links"),
        (adds_to_the_shapes_before, "loss_and_duplication_affect_only_the_given_links"),
        (shapes_nothing, "late_datagrams_come_later_and_none_is_lost"),
        (shapes_nothing, "added_latency_is_accurate_and_spares_other_links"),
        (sets_every_clock_off, "a_clock_offset_applies_only_to_its_node"),
        (keeps_every_clock_at_its_rate, "a_monotonic_clock_runs_at_the_configured_rate"),
        (harms_no_disk, "a_full_disk_rejects_writes_until_healed"),
        (harms_no_disk, "a_failing_disk_fails_fsync_until_healed"),
        (harms_no_disk, "a_slow_disk_delays_some_fsyncs"),
        (heals_no_disk, "a_full_disk_rejects_writes_until_healed"),
        (heals_no_disk, "a_failing_disk_fails_fsync_until_healed"),
        (only_says_that_something_rots, "bit_rot_corrupts_synced_data_and_is_reported"),
        (
            only_says_that_something_is_elsewhere,
            "a_misdirected_write_moves_a_sector",
        ),
    ],
)
def test_a_world_that_lies_is_caught(
    break_it: Callable[[SimCluster], None],
    check_that_finds_it: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Broken(Sim):
        async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> SimCluster:
            cluster = await super().open(nodes, directory, seed)
            break_it(cluster)
            return cluster

    monkeypatch.setattr(suite, "PATIENCE_SECONDS", 1.0)
    world = Broken()
    check = next(check for check in conformance.CHECKS if check.name == check_that_finds_it)
    with pytest.raises((AssertionError, OSError)):
        world.run(check(world, tmp_path, ARGV))
