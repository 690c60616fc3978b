"""Conformance checks for power cuts, crash points, clock faults and disk faults."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.worlds import CrashStep, InjectionError, Skew
from splitbrain.harness.worlds.cluster import ClusterWithDiskLosses
from splitbrain.harness.worlds.conformance import suite
from splitbrain.harness.worlds.conformance.suite import (
    ALL_LINKS,
    NODES,
    POWER_CUTS,
    RANDOM_OUTCOME_ATTEMPTS,
    ProbeClient,
    assert_raises,
    check,
    send_probe_request,
)

# --- Power


@check("power")
async def a_powered_off_node_is_silent_until_restarted(probes: ProbeClient) -> None:
    await probes.start()
    async with probes.open_connection("n1") as (reader, _):
        await probes.cluster.power_off("n1")
        assert not probes.cluster.is_process_running("n1")
        assert await probes.is_silent("n1"), "a node without power must not refuse connections"
        ending = asyncio.ensure_future(reader.read())
        done, _ = await asyncio.wait([ending], timeout=suite.SILENCE_SECONDS)
        assert not done, "a node without power must not close connections"
        ending.cancel()
    assert [(record.node, record.expected) for record in probes.cluster.exits] == [("n1", True)]
    await probes.cluster.power_off("n1")
    assert len(probes.cluster.exits) == 1
    assert await probes.ask("n2", "pid")
    await probes.start("n1")
    await probes.assert_only_links_work(set(ALL_LINKS))


@check("power")
async def a_power_cut_leaves_what_was_synced_and_loses_some_of_what_was_not(probes: ProbeClient) -> None:
    lost = 0
    await _forget_losses(probes)
    await probes.start("n1")
    for number in range(POWER_CUTS):
        await probes.ask("n1", "append", f"{number} ")
        assert await probes.ask("n1", "sync") is None
        kept = await probes.ask("n1", "read")
        await probes.ask("n1", "append", "unsynced")
        await probes.cluster.power_off("n1")
        await probes.start("n1")
        left = await probes.ask("n1", "read") or ""
        assert left.startswith(kept), "synced data are gone"
        lost += left != kept + "unsynced"
        if loss := await _take_loss(probes, at_crash_points=False):
            intact = sum(map(str.__eq__, left.removeprefix(kept), "unsynced"))
            assert loss.get("bytes", 0) == len("unsynced") - intact, (
                f"{left!r} is left, but it reports {loss}"
            )
    assert lost, "no power cut lost any unsynced data"


async def _forget_losses(probes: ProbeClient) -> None:
    """Drop the losses of earlier checks, which may have used the same cluster."""
    if isinstance(probes.cluster, ClusterWithDiskLosses):
        for at_crash_points in (False, True):
            await probes.cluster.take_disk_loss("n1", at_crash_points=at_crash_points)


async def _take_loss(probes: ProbeClient, *, at_crash_points: bool) -> Mapping[str, Any] | None:
    """Return what the only power cut since the last call discarded on n1, if the world can tell."""
    if not isinstance(probes.cluster, ClusterWithDiskLosses):
        return None
    assert not await probes.cluster.take_disk_loss("n1", at_crash_points=not at_crash_points)
    loss = await probes.cluster.take_disk_loss("n1", at_crash_points=at_crash_points)
    assert loss is None or loss.get("cuts") == 1, f"one power cut is reported as {loss}"
    return loss


# --- Crash points


@check("flush trap")
async def a_crash_point_cuts_power_at_the_given_sync_step(probes: ProbeClient) -> None:
    kept: dict[CrashStep, set[str]] = {"written": set(), "synced": set(), "sent": set()}
    await _forget_losses(probes)
    await probes.start("n1")
    for step, left in kept.items():
        for _ in range(RANDOM_OUTCOME_ATTEMPTS if step == "written" else 1):
            left.add(text := await _crash_during_sync(probes, step))
            if loss := await _take_loss(probes, at_crash_points=True):
                assert bool(text) != ("bytes" in loss or "undone" in loss), f"{text!r} is left after {loss}"
            if len(left) == 2:
                break
    assert kept["synced"] == kept["sent"] == {"y"}, f"a power cut lost a synced write: {kept}"
    assert kept["written"] == {"", "y"}, f"an unsynced write must be lost only sometimes: {kept}"
    assert all(record.expected for record in probes.cluster.exits)


async def _crash_during_sync(probes: ProbeClient, step: CrashStep) -> str:
    """Cut node n1's power during an fsync, restart the node, and return the new data that survived.

    The node appends "y" to a file and syncs it, so the result is "y" if the write was kept. `step` is the
    stage of the fsync at which the power is cut.
    """
    sprung = asyncio.Event()
    await probes.ask("n1", "append", "x")
    assert await probes.ask("n1", "sync") is None, "a crash point must trigger only once"
    before = await probes.ask("n1", "read")
    await probes.cluster.set_crash_point("n1", step, "any", sprung.set)
    await probes.ask("n1", "append", "y")
    assert not sprung.is_set(), "a write without a sync must not trigger a crash point"
    async with probes.open_connection("n1") as stream:
        answer = asyncio.ensure_future(send_probe_request(*stream, "sync"))
        async with asyncio.timeout(suite.PATIENCE_SECONDS):
            await sprung.wait()
        assert step == "sent" or not answer.done(), "the sync returned before the crash point triggered"
        answer.cancel()
    assert not probes.cluster.is_process_running("n1")
    await probes.start("n1")
    left: str = await probes.ask("n1", "read")
    return left.removeprefix(before)


@check("flush trap")
async def a_crash_point_does_not_close_connections(probes: ProbeClient) -> None:
    """Check that a power cut at a crash point makes the node silent, without closing its connections."""
    sprung = asyncio.Event()
    await probes.start("n1")
    await probes.ask("n1", "append", "x")
    await probes.cluster.set_crash_point("n1", "written", "any", sprung.set)
    async with probes.open_connection("n1") as stream:
        answer = asyncio.ensure_future(send_probe_request(*stream, "sync"))
        async with asyncio.timeout(suite.PATIENCE_SECONDS):
            await sprung.wait()
        done, _ = await asyncio.wait([answer], timeout=suite.SILENCE_SECONDS)
        assert not done, "a node without power must not close connections"
        answer.cancel()
    assert await probes.is_silent("n1")


@check("flush trap")
async def clearing_or_process_exit_removes_a_crash_point(probes: ProbeClient) -> None:
    """Check that a crash point is removed by `clear_crash_points`, and also when the node's process exits."""
    sprung: list[str] = []
    await assert_raises(InjectionError, probes.cluster.set_crash_point("n1", "written", "any"))
    await probes.start("n1", "n2")
    await probes.cluster.set_crash_point("n1", "synced", "any", lambda: sprung.append("cleared"))
    await probes.cluster.clear_crash_points("n1")
    await probes.cluster.clear_crash_points("n1")
    await probes.cluster.set_crash_point("n2", "synced", "any", lambda: sprung.append("of a former process"))
    await probes.cluster.kill("n2")
    await probes.start("n2")
    for node in ("n1", "n2"):
        await probes.ask(node, "append", "x")
        assert await probes.ask(node, "sync") is None
    assert not sprung


# --- Disks that are lost or moved


@check()
async def disks_can_be_swapped_and_wiped(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    await probes.ask("n1", "append", "first")
    await probes.cluster.kill("n1")
    await probes.cluster.kill("n2")
    await probes.cluster.swap_disks_of_nodes("n1", "n2")
    await probes.start("n1", "n2")
    assert [await probes.ask(node, "read") for node in ("n1", "n2")] == [None, "first"]
    await probes.cluster.kill("n2")
    await probes.cluster.wipe("n2")
    await probes.start("n2")
    assert await probes.ask("n2", "read") is None


# --- Clocks


@check("clock offset")
async def a_clock_offset_applies_only_to_its_node(probes: ProbeClient) -> None:
    await probes.start()
    for offset in (100.0, -100.0, 0.0):
        await probes.cluster.set_clock("n1", Skew(offset))
        walls = [(await probes.ask(node, "clocks"))[1] for node in NODES]
        assert abs(walls[0] - walls[1] - offset) < suite.SILENCE_SECONDS
        assert abs(walls[2] - walls[1]) < suite.SILENCE_SECONDS


@check("clock rate", "clock offset")
async def a_monotonic_clock_runs_at_the_configured_rate(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    for rate in (2.0, 0.5, 1.0):
        await probes.cluster.set_clock("n1", Skew(50.0, rate=rate))
        before = [(await probes.ask(node, "clocks"))[0] for node in ("n1", "n2")]
        await asyncio.sleep(suite.SILENCE_SECONDS)
        after = [(await probes.ask(node, "clocks"))[0] for node in ("n1", "n2")]
        passed = [later - earlier for later, earlier in zip(after, before, strict=True)]
        assert passed[0] >= 0
        assert abs(passed[0] - rate * passed[1]) < 0.1 * suite.SILENCE_SECONDS


@check("clock offset")
async def a_clock_offset_survives_a_process_restart(probes: ProbeClient) -> None:
    """Check that a clock skew still applies after the node's process is killed and restarted."""
    await probes.start("n1", "n2")
    await probes.cluster.set_clock("n1", Skew(100.0))
    await probes.cluster.kill("n1")
    await probes.start("n1")
    walls = [(await probes.ask(node, "clocks"))[1] for node in ("n1", "n2")]
    assert abs(walls[0] - walls[1] - 100.0) < suite.SILENCE_SECONDS


@check("clock drift")
async def clock_drift_accumulates_over_time(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    for drift in (0.5, -0.5):
        await probes.cluster.set_clock("n1", Skew(drift=drift))
        (began, before), (others_began, others_before) = await _read_node_clocks(probes)
        await asyncio.sleep(suite.SILENCE_SECONDS)
        (ended, after), (others_ended, others_after) = await _read_node_clocks(probes)
        assert abs(after - before - (1 + drift) * (ended - began)) < 0.1 * suite.SILENCE_SECONDS
        assert abs(others_after - others_before - (others_ended - others_began)) < 0.1 * suite.SILENCE_SECONDS


async def _read_node_clocks(probes: ProbeClient) -> list[list[float]]:
    """Read the clocks of nodes n1 and n2, and return a [monotonic time, wall time] pair for each."""
    return [await probes.ask(node, "clocks") for node in ("n1", "n2")]


@check("clock strobe")
async def a_strobe_alternates_between_true_and_shifted_time(probes: ProbeClient) -> None:
    """Check that `Skew.strobe` makes the wall clock alternate between the true time and a shifted time."""
    await probes.start("n1", "n2")
    await probes.cluster.set_clock("n1", Skew(strobe=100.0, period=0.01))
    seen: set[int] = set()
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        while seen != {0, 1}:
            (_, wall), (_, true) = await _read_node_clocks(probes)
            seen.add(round((wall - true) / 100.0))
            await asyncio.sleep(0.003)


@check("clock reading", "clock offset")
async def read_clock_returns_the_applied_offset(probes: ProbeClient) -> None:
    """Check that `read_clock` returns the offset that `set_clock` applied."""
    await probes.start("n1")
    cluster = probes.cluster
    assert await cluster.read_clock("n2") is None
    for offset in (-100.0, 100.0, 0.0):
        await cluster.set_clock("n1", Skew(offset))
        reading = await cluster.read_clock("n1")
        assert reading is not None and abs(reading - offset) < suite.SILENCE_SECONDS


# --- Disks


@check("full disk")
async def a_full_disk_rejects_writes_until_healed(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    assert await probes.ask("n1", "append", "before;") is None
    await probes.cluster.set_disk_condition("n1", "full")
    assert await probes.ask("n1", "append", "x" * 10_000) == "ENOSPC"
    assert (await probes.ask("n1", "read")).startswith("before;")
    assert await probes.ask("n2", "append", "elsewhere") is None
    await probes.cluster.set_disk_condition("n1", "ordinary")
    assert await probes.ask("n1", "append", "after;") is None
    assert (await probes.ask("n1", "read")).endswith("after;")


@check("failing disk")
async def a_failing_disk_fails_fsync_until_healed(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    for node in ("n1", "n2"):
        await probes.ask(node, "append", "x")
    await probes.cluster.set_disk_condition("n1", "failing")
    assert await probes.ask("n1", "sync") == "EIO"
    assert await probes.ask("n2", "sync") is None
    await probes.cluster.set_disk_condition("n1", "ordinary")
    await probes.ask("n1", "append", "y")
    assert await probes.ask("n1", "sync") is None


@check("read-only disk")
async def a_read_only_disk_allows_reads_and_rejects_writes(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    assert await probes.ask("n1", "append", "before;") is None
    await probes.cluster.set_disk_condition("n1", "read-only")
    assert await probes.ask("n1", "append", "refused;") == "EROFS"
    assert await probes.ask("n1", "read") == "before;"
    assert await probes.ask("n2", "append", "elsewhere") is None
    await probes.cluster.set_disk_condition("n1", "ordinary")
    assert await probes.ask("n1", "append", "after;") is None
    assert await probes.ask("n1", "read") == "before;after;"


@check("slow disk")
async def a_slow_disk_delays_some_fsyncs(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    loop = asyncio.get_running_loop()
    durations: dict[str, list[float]] = {"n1": [], "n2": []}
    await probes.cluster.set_disk_condition("n1", "slow")
    for _ in range(40):
        for node, seconds in durations.items():
            began = loop.time()
            await probes.ask(node, "append", "x")
            assert await probes.ask(node, "sync") is None
            seconds.append(loop.time() - began)
    # A slow disk delays half of its syncs. Ignore the three longest, because a busy machine delays any sync.
    assert sorted(durations["n1"])[-4] > 2 * sorted(durations["n2"])[-4], durations


@check("stalled disk")
async def a_stalled_disk_holds_an_fsync_until_it_is_restored(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    await probes.ask("n1", "append", "x")
    await probes.cluster.set_disk_condition("n1", "stalled")
    flush = asyncio.ensure_future(probes.ask("n1", "sync"))
    await probes.ask("n2", "append", "x")
    assert await probes.ask("n2", "sync") is None
    await asyncio.wait([flush], timeout=0.5)
    assert not flush.done()
    await probes.cluster.set_disk_condition("n1", "ordinary")
    assert await flush is None


@check("stalled disk", "kill")
async def a_process_that_waits_for_a_stalled_disk_can_be_killed(probes: ProbeClient) -> None:
    await probes.start("n1")
    await probes.ask("n1", "append", "x")
    await probes.cluster.set_disk_condition("n1", "stalled")
    flush = asyncio.ensure_future(probes.ask("n1", "sync"))
    await asyncio.wait([flush], timeout=0.2)
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        await probes.cluster.kill("n1")
    assert not probes.cluster.is_process_running("n1")
    flush.cancel()
    await asyncio.gather(flush, return_exceptions=True)


@check("rotten disk")
async def bit_rot_corrupts_synced_data_and_is_reported(probes: ProbeClient) -> None:
    """Check that `inject_bit_rot` corrupts synced data, and returns a description of the damage."""
    await probes.start("n1")
    assert await probes.cluster.inject_bit_rot("n1", "any") is None, "an empty disk has nothing to corrupt"
    text = "0123456789" * 10
    await probes.ask("n1", "append", text)
    assert await probes.ask("n1", "sync") is None
    description = await probes.cluster.inject_bit_rot("n1", "any")
    assert description
    await probes.cluster.kill("n1")
    await probes.start("n1")
    left = await probes.ask("n1", "read")
    assert left != text, f"the world reports {description}, but the file is unchanged"
    assert len(left) == len(text)


@check("misdirected disk")
async def a_misdirected_write_moves_a_sector(probes: ProbeClient) -> None:
    await probes.start("n1")
    assert await probes.cluster.inject_misdirected_write("n1", "any") is None, (
        "an empty disk has nothing to corrupt"
    )
    text = "".join(f"{number:08}" for number in range(2048))
    await probes.ask("n1", "append", text)
    assert await probes.ask("n1", "sync") is None
    description = await probes.cluster.inject_misdirected_write("n1", "any")
    assert description
    await probes.cluster.kill("n1")
    await probes.start("n1")
    left = await probes.ask("n1", "read")
    assert len(left) == len(text)
    assert left.count("\0") >= 512, f"the world reports {description}, but no sector is zeroed"
    there = [left[at : at + 8] for at in range(0, len(left), 8)]
    moved = [at for at, number in enumerate(there) if "\0" not in number and int(number) != at]
    assert len(moved) >= 64, f"the world reports {description}, but no sector has moved"
