"""Conformance checks for faults at system calls (`worlds.SyscallFaultCluster`)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from splitbrain.harness.faults.file_calls import ANY_FILE, SyscallFault
from splitbrain.harness.support.waiting import require
from splitbrain.harness.worlds import Skew, SyscallFaultCluster
from splitbrain.harness.worlds.conformance import suite
from splitbrain.harness.worlds.conformance.suite import DAEMON_PORT, ProbeClient, check, send_probe_request

_ENDLESS_SECONDS = 600.0


@check("write trap")
async def a_held_write_blocks_only_its_thread_and_is_made_afterwards(probes: ProbeClient) -> None:
    async with _start_blocked_append(
        probes, SyscallFault("write", "kept", 1, "hold", _ENDLESS_SECONDS)
    ) as response:
        assert await probes.ask("n1", "write", "other ") is None
        assert await probes.ask("n1", "read") == "other " and not response.done()
        outcome = await _get_cluster(probes).disarm_syscall_fault("n1")
        assert await response is None
    assert await probes.ask("n1", "read") == "other held"
    assert outcome is not None and (outcome["syscall"], outcome["path"]) == ("write", "kept")
    assert "killed" not in outcome and not probes.cluster.exits


@check("write trap")
async def a_hold_ends_after_its_time(probes: ProbeClient) -> None:
    await probes.start("n1")
    await _get_cluster(probes).arm_syscall_fault("n1", SyscallFault("write", ANY_FILE, 1, "hold", 0.1))
    began = asyncio.get_running_loop().time()
    assert await probes.ask("n1", "append", "late") is None
    assert asyncio.get_running_loop().time() - began >= 0.1
    assert await probes.ask("n1", "read") == "late"


@check("write trap")
async def a_kill_after_a_hold_loses_the_held_write(probes: ProbeClient) -> None:
    async with _start_blocked_append(probes, SyscallFault("write", "kept", 1, "hold-kill", _ENDLESS_SECONDS)):
        assert await probes.ask("n1", "pid"), "the other threads must run on"
        outcome = await _get_cluster(probes).disarm_syscall_fault("n1")
    assert outcome is not None and outcome["killed"]
    assert [(record.node, record.expected) for record in probes.cluster.exits] == [("n1", True)]
    await probes.start("n1")
    assert await probes.ask("n1", "read") == ""


@check("write trap", "commands")
async def a_kill_at_the_third_write_keeps_two_and_reaches_daemons(probes: ProbeClient) -> None:
    await _get_cluster(probes).arm_syscall_fault("n1", SyscallFault("write", "kept", 3, "kill"))
    await probes.start("n1")
    await probes.ask("n1", "daemon")
    await probes.ask("n1", "append", "1")
    await probes.ask("n1", "append", "2", port=DAEMON_PORT)
    async with _send_request_in_background(probes, "append", "3"):
        await require(lambda: probes.is_refusing_connections("n1", DAEMON_PORT), suite.PATIENCE_SECONDS, 0.01)
    await _get_cluster(probes).disarm_syscall_fault("n1")
    assert [(record.node, record.expected) for record in probes.cluster.exits] == [("n1", True)]
    await probes.start("n1")
    assert await probes.ask("n1", "read") == "12"


@check("write trap", "sync trap", "rename trap")
async def only_the_chosen_call_on_the_chosen_file_fails(probes: ProbeClient) -> None:
    cluster = _get_cluster(probes)
    await probes.start("n1")
    await cluster.arm_syscall_fault("n1", SyscallFault("write", "kept", 2, "ENOSPC"))
    assert [await probes.ask("n1", "write", text) for text in "abc"] == [None, "ENOSPC", None]
    assert await probes.ask("n1", "read") == "ac"
    await cluster.arm_syscall_fault("n1", SyscallFault("sync", ".", 1, "EIO"))
    assert [await probes.ask("n1", "sync") for _ in range(2)] == ["EIO", None]
    await cluster.arm_syscall_fault("n1", SyscallFault("rename", "log-7", 2, "EIO"))
    names = [("kept", "log-1"), ("log-1", "other"), ("other", "log-22"), ("other", "kept")]
    assert [await probes.ask("n1", "rename", *pair) for pair in names] == [None, None, "EIO", None]
    outcome = await cluster.disarm_syscall_fault("n1")
    assert outcome is not None and outcome["path"] == "log-22"
    assert {(one.call, one.file) for one in await cluster.count_file_calls("n1")} >= {
        *(("write", "kept"), ("sync", "kept"), ("sync", "."), ("rename", "log-#"))
    }


@check("write trap", "kill")
async def disarming_or_a_kill_removes_a_syscall_fault(probes: ProbeClient) -> None:
    cluster = _get_cluster(probes)
    await probes.start("n1", "n2")
    for node in ("n1", "n2"):
        await cluster.arm_syscall_fault(node, SyscallFault("write", ANY_FILE, 1, "EIO"))
        await probes.ask(node, "say", "the log is not in the data directory")
    assert await cluster.disarm_syscall_fault("n1") is None
    await probes.cluster.kill("n2")
    await probes.start("n2")
    for node in ("n1", "n2"):
        assert not cluster.has_syscall_fault(node)
        assert await probes.ask(node, "append", "x") is None


@check("write trap", "pause")
async def a_node_with_a_held_call_can_be_paused(probes: ProbeClient) -> None:
    async with _start_blocked_append(
        probes, SyscallFault("write", "kept", 1, "hold", _ENDLESS_SECONDS)
    ) as response:
        await probes.cluster.pause("n1")
        async with _send_request_in_background(probes, "pid") as pid:
            done, _ = await asyncio.wait([pid], timeout=suite.SILENCE_SECONDS)
            assert not done, "a paused node must not respond"
        await probes.cluster.resume("n1")
        assert await response is None
    assert await probes.ask("n1", "read") == "held"


@check("write trap", "clock offset")
async def the_clock_of_a_node_with_a_syscall_fault_can_be_skewed(probes: ProbeClient) -> None:
    async with _start_blocked_append(
        probes, SyscallFault("write", "kept", 1, "hold", _ENDLESS_SECONDS)
    ) as response:
        await probes.cluster.set_clock("n1", Skew(offset=1000.0))
        assert await response is None
    await probes.cluster.kill("n1")
    await _get_cluster(probes).arm_syscall_fault("n1", SyscallFault("write", "kept", 1, "EIO"))
    await probes.start("n1", "n2")
    assert await probes.ask("n1", "append", "x") == "EIO"
    (_, right), (_, skewed) = [await probes.ask(node, "clocks") for node in ("n2", "n1")]
    assert skewed - right > 900


@check("write trap", "clock reading")
async def reading_the_clock_does_not_end_a_hold(probes: ProbeClient) -> None:
    async with _start_blocked_append(
        probes, SyscallFault("write", "kept", 1, "hold", _ENDLESS_SECONDS)
    ) as response:
        await probes.cluster.read_clock("n1")
        done, _ = await asyncio.wait([response], timeout=suite.SILENCE_SECONDS)
        assert not done, "the write must still be held"
        await _get_cluster(probes).disarm_syscall_fault("n1")
        assert await response is None


def _get_cluster(probes: ProbeClient) -> SyscallFaultCluster:
    assert isinstance(probes.cluster, SyscallFaultCluster)
    return probes.cluster


@asynccontextmanager
async def _start_blocked_append(
    probes: ProbeClient, fault: SyscallFault
) -> AsyncIterator[asyncio.Future[Any]]:
    """Start a write on node n1, and wait until the system call fault `fault` is blocking it.

    The write appends the text "held" to a file. Yields the future of n1's response.
    """
    cluster = _get_cluster(probes)
    await probes.start("n1")
    before = await cluster.count_file_calls("n1")
    await cluster.arm_syscall_fault("n1", fault)

    async def is_held() -> bool:
        return await cluster.count_file_calls("n1") != before

    async with _send_request_in_background(probes, "append", "held") as response:
        await require(is_held, suite.PATIENCE_SECONDS, 0.01)
        yield response


@asynccontextmanager
async def _send_request_in_background(
    probes: ProbeClient, *request: str
) -> AsyncIterator[asyncio.Future[Any]]:
    """Send a request to n1, and yield the future of its response, which may never come."""
    async with probes.open_connection("n1") as stream:
        response = asyncio.ensure_future(send_probe_request(*stream, *request))
        try:
            yield response
        finally:
            response.cancel()
            await asyncio.gather(response, return_exceptions=True)
