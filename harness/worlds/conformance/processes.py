"""Conformance checks for processes: start, stop, kill, pause, commands and resource limits."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from splitbrain.harness.faults.file_calls import ANY_FILE, CAPABILITY_BY_CALL, Call, SyscallFault
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.worlds import (
    CAPABILITIES,
    NO_LIMITS,
    Cluster,
    Exit,
    InjectionError,
    ResourceLimits,
    SetupError,
    Shape,
    Skew,
    SyscallFaultCluster,
    make_unsupported_error,
)
from splitbrain.harness.worlds.cluster import (
    CallWatchingCluster,
    ClusterWithChangingAddresses,
    ClusterWithSilentKills,
    GoroutineHoldingCluster,
)
from splitbrain.harness.worlds.conformance import suite
from splitbrain.harness.worlds.conformance.suite import (
    DAEMON_PORT,
    NODES,
    PROBE_PORT,
    ProbeClient,
    assert_closed,
    assert_raises,
    await_and_discard,
    check,
    send_probe_request,
)

# --- Processes


@check()
async def a_started_process_serves_clients_and_has_its_environment(probes: ProbeClient) -> None:
    await probes.start()
    for node in NODES:
        assert probes.cluster.is_process_running(node)
        assert await probes.ask(node, "environment", "PROBE_OF") == node
        assert await probes.ask(node, "environment", "PATH"), "the harness's environment must be inherited"


@check()
async def output_goes_to_the_end_of_the_nodes_log(probes: ProbeClient) -> None:
    for _ in range(2):
        await probes.start("n1")
        await probes.cluster.kill("n1")
    log = probes.cluster.get_log_path("n1").read_text()
    assert log.count("probe serves\n") == 2, log


@check()
async def files_that_are_written_to_a_node_can_be_read_from_it(probes: ProbeClient) -> None:
    cluster = probes.cluster
    await cluster.write("n1", "conf/settings", b"one")
    await cluster.write("n1", "conf/settings", b"another")
    assert await cluster.read("n1", "conf/settings") == b"another"
    await assert_raises(FileNotFoundError, cluster.read("n2", "conf/settings"))


@check("commands")
async def written_files_appear_in_the_home_directory(probes: ProbeClient) -> None:
    cluster = probes.cluster
    await cluster.write("n1", "conf/settings", b"one")
    assert (
        await cluster.run("n1", ["cat", f"{cluster.get_home_directory('n1')}/conf/settings"])
    ).stdout == b"one"
    await cluster.run(
        "n1",
        [
            "cp",
            f"{cluster.get_home_directory('n1')}/conf/settings",
            f"{cluster.get_home_directory('n1')}/data/copy",
        ],
    )
    assert await cluster.read("n1", "data/copy") == b"one"


@check("users", "commands")
async def a_program_runs_as_the_user_that_was_named_and_owns_its_home(probes: ProbeClient) -> None:
    cluster = probes.cluster
    home = cluster.get_home_directory("n1")
    script = f"id -un; touch {home}/data/mine; stat -c %U {home}/data/mine {home}/data"
    completed = await cluster.run("n1", ["sh", "-c", script], user="nobody")
    assert completed.stdout.split() == [b"nobody"] * 3, completed
    assert (await cluster.run("n1", ["id", "-u"])).stdout == b"0\n"
    await assert_raises(SetupError, cluster.run("n1", ["true"], user="no such user"))


@check("commands")
async def an_exit_record_mentions_background_processes(probes: ProbeClient) -> None:
    """Check that when a program exits and leaves a background process behind, its `Exit` record mentions
    that.
    """
    exits: asyncio.Queue[Exit] = asyncio.Queue()
    probes.cluster.on_exit(exits.put_nowait)
    await probes.cluster.start("n1", ["sh", "-c", "sleep 1000 & exit 0"], {})
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        record = await exits.get()
    assert "running in the background" in record.status


@check()
async def a_node_runs_one_process(probes: ProbeClient) -> None:
    await probes.start("n1")
    pid = await probes.ask("n1", "pid")
    await assert_raises(SetupError, probes.start("n1"))
    assert await probes.ask("n1", "pid") == pid


@check()
async def a_program_that_does_not_exist_is_an_error(probes: ProbeClient) -> None:
    await assert_raises(SetupError, probes.cluster.start("n1", ["/no/such/program"], {}))
    assert not probes.cluster.is_process_running("n1")
    await probes.start("n1")


@check()
async def stop_lets_the_process_exit_gracefully(probes: ProbeClient) -> None:
    await probes.start("n1", "n2")
    await probes.cluster.stop("n1")
    assert not probes.cluster.is_process_running("n1")
    assert await probes.is_refusing_connections("n1")
    assert "asked to stop" in probes.cluster.get_log_path("n1").read_text()
    assert probes.cluster.exits == [Exit("n1", "exit status 0", expected=True)]
    assert probes.cluster.is_process_running("n2")


@check()
async def stop_kills_a_process_that_ignores_sigterm(probes: ProbeClient) -> None:
    await probes.start("n1", arguments=["stubborn"])
    await probes.cluster.stop("n1", timeout=suite.SILENCE_SECONDS)
    assert await probes.is_refusing_connections("n1")
    assert "asked to stop" in probes.cluster.get_log_path("n1").read_text()
    assert probes.cluster.exits == [Exit("n1", "killed by SIGKILL", expected=True)]


@check()
async def a_crash_is_reported_as_an_unexpected_exit(probes: ProbeClient) -> None:
    """Check that a crash of a node's process is reported as an unexpected exit, with its status."""
    exits: asyncio.Queue[Exit] = asyncio.Queue()
    probes.cluster.on_exit(exits.put_nowait)
    await probes.start("n1", "n2")
    await assert_raises(ConnectionResetError, probes.ask("n1", "exit", 3))
    await assert_raises(ConnectionResetError, probes.ask("n2", "abort"))
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        records = [await exits.get(), await exits.get()]
    assert {(record.node, record.status) for record in records} == {
        ("n1", "exit status 3"),
        ("n2", "killed by SIGABRT"),
    }
    assert not any(record.expected for record in records)
    assert probes.cluster.exits == records
    assert not probes.cluster.is_process_running("n1")


@check("commands")
async def run_returns_the_commands_output_and_exit_code(probes: ProbeClient) -> None:
    script = "import sys; print('out'); print('err', file=sys.stderr); sys.exit(4)"
    python = probes.cluster.get_python_command("n1")
    completed = await probes.cluster.run("n1", [*python, "-S", "-c", script])
    assert (completed.returncode, completed.stdout, completed.stderr) == (4, b"out\n", b"err\n")
    await probes.start("n2")
    there = probes.cluster.address("n2"), PROBE_PORT
    reach = f"import socket; socket.create_connection({there}, {suite.PATIENCE_SECONDS})"
    assert (await probes.cluster.run("n1", [*python, "-S", "-c", reach])).returncode == 0
    assert probes.cluster.exits == [], "a command is not the node's process"


@check("commands")
async def a_command_that_does_not_end_is_killed(probes: ProbeClient) -> None:
    await assert_raises(
        TimeoutError, probes.cluster.run("n1", ["sleep", "1000"], timeout=suite.SILENCE_SECONDS)
    )
    await assert_raises(SetupError, probes.cluster.run("n1", ["/no/such/program"]))


@check()
async def closing_ends_everything_and_may_be_repeated(probes: ProbeClient) -> None:
    await probes.start("n1")
    async with probes.open_connection("n1") as (reader, writer):
        await send_probe_request(reader, writer, "say", "last words")
        await probes.cluster.close()
        await assert_closed(reader)
    assert not probes.cluster.is_process_running("n1")
    await probes.cluster.close()
    assert probes.cluster.get_log_path("n1").read_text() == "probe serves\nlast words\n"


@check("commands")
async def closing_the_cluster_kills_background_processes(probes: ProbeClient) -> None:
    await probes.start("n1")
    await probes.ask("n1", "daemon")
    await probes.ask("n1", "pid", port=DAEMON_PORT)
    async with probes.open_connection("n1", DAEMON_PORT) as (reader, _):
        await probes.cluster.close()
        await assert_closed(reader)


@check()
async def a_cluster_rejects_unsupported_faults(probes: ProbeClient) -> None:
    cluster = probes.cluster
    assert cluster.capabilities <= CAPABILITIES.keys()
    attempts: dict[str, Callable[[], Awaitable[None]]] = {
        "commands": lambda: await_and_discard(cluster.run("n1", ["true"])),
        "clients": lambda: await_and_discard(cluster.create_client_in_network(dict)),
        "users": lambda: await_and_discard(cluster.run("n1", ["true"], user="nobody")),
        "kill": lambda: cluster.kill("n1"),
        "pause": lambda: cluster.pause("n1"),
        "cut": lambda: cluster.cut([("n1", "n2")]),
        "power": lambda: cluster.power_off("n1"),
        "silent kill": lambda: _kill_silently(cluster),
        "crash point": lambda: cluster.set_crash_point("n1", "written", "vote"),
        "flush trap": lambda: cluster.set_crash_point("n1", "written", "any"),
        "loss": lambda: cluster.shape({("n1", "n2"): Shape(lost=0.5)}),
        "duplication": lambda: cluster.shape({("n1", "n2"): Shape(twice=0.5)}),
        "delay": lambda: cluster.shape({("n1", "n2"): Shape(latency_ms=1.0)}),
        "jitter": lambda: cluster.shape({("n1", "n2"): Shape(jitter_ms=1.0)}),
        "corruption": lambda: cluster.shape({("n1", "n2"): Shape(corrupted=0.5)}),
        "bandwidth": lambda: cluster.shape({("n1", "n2"): Shape(rate_kbit=1000.0)}),
        "protocols": lambda: cluster.shape({("n1", "n2"): Shape(lost=0.5, protocol="udp")}),
        "message order": lambda: cluster.shape({("n1", "n2"): Shape(held=True)}),
        "resets": lambda: await_and_discard(cluster.reset_tcp_connections([("n1", "n2")])),
        "little processor": lambda: cluster.apply_resource_limits("n1", ResourceLimits(processor=0.5)),
        "little memory": lambda: cluster.apply_resource_limits("n1", ResourceLimits(memory_mb=1.0)),
        "few descriptors": lambda: cluster.apply_resource_limits("n1", ResourceLimits(descriptors=1)),
        "clock offset": lambda: cluster.set_clock("n1", Skew(1.0)),
        "clock drift": lambda: cluster.set_clock("n1", Skew(drift=0.1)),
        "clock strobe": lambda: cluster.set_clock("n1", Skew(strobe=1.0, period=1.0)),
        "clock reading": lambda: await_and_discard(cluster.read_clock("n1")),
        "clock rate": lambda: cluster.set_clock("n1", Skew(rate=1.1)),
        "slow disk": lambda: cluster.set_disk_condition("n1", "slow"),
        "stalled disk": lambda: cluster.set_disk_condition("n1", "stalled"),
        "full disk": lambda: cluster.set_disk_condition("n1", "full"),
        "failing disk": lambda: cluster.set_disk_condition("n1", "failing"),
        "read-only disk": lambda: cluster.set_disk_condition("n1", "read-only"),
        "rotten disk": lambda: await_and_discard(cluster.inject_bit_rot("n1", "any")),
        "misdirected disk": lambda: await_and_discard(cluster.inject_misdirected_write("n1", "any")),
        "write trap": lambda: _arm_syscall_fault(cluster, "write"),
        "sync trap": lambda: _arm_syscall_fault(cluster, "sync"),
        "rename trap": lambda: _arm_syscall_fault(cluster, "rename"),
        "goroutine hold": lambda: _hold_goroutines(cluster),
        "request faults": lambda: _arm_request_fault(cluster),
        "client links": lambda: cluster.cut([(CLIENT_END, "n1")]),
        "new address": lambda: _move_to_new_address(cluster),
    }
    # A world may stop nodes without declaring it. A journal is asked for before the cluster opens.
    assert attempts.keys() == CAPABILITIES.keys() - {"stop", "disk journal"}
    if "silent kill" in cluster.capabilities:
        assert isinstance(cluster, ClusterWithSilentKills)
    if "new address" in cluster.capabilities:
        assert isinstance(cluster, ClusterWithChangingAddresses)
    for capability in attempts.keys() - cluster.capabilities:
        await assert_raises((SetupError, InjectionError), attempts[capability]())


async def _arm_request_fault(cluster: Cluster) -> None:
    if not isinstance(cluster, CallWatchingCluster):
        raise make_unsupported_error(cluster, "request faults")
    await cluster.arm_request_fault("reset", [("n1", "n2")], "*")


async def _kill_silently(cluster: Cluster) -> None:
    if not isinstance(cluster, ClusterWithSilentKills):
        raise make_unsupported_error(cluster, "silent kill")
    await cluster.kill_silently("n1")


async def _move_to_new_address(cluster: Cluster) -> None:
    if not isinstance(cluster, ClusterWithChangingAddresses):
        raise make_unsupported_error(cluster, "new address")
    await cluster.move_to_new_address("n1")


async def _hold_goroutines(cluster: Cluster) -> None:
    if not isinstance(cluster, GoroutineHoldingCluster):
        raise make_unsupported_error(cluster, "goroutine hold")
    await cluster.hold_goroutines("n1", ["main.main"], 1.0)


async def _arm_syscall_fault(cluster: Cluster, call: Call) -> None:
    if not isinstance(cluster, SyscallFaultCluster):
        raise make_unsupported_error(cluster, CAPABILITY_BY_CALL[call])
    await cluster.arm_syscall_fault("n1", SyscallFault(call, ANY_FILE, 1, "kill"))


# --- Kill


@check("kill")
async def a_killed_node_is_gone_when_kill_returns(probes: ProbeClient) -> None:
    await probes.start()
    await probes.cluster.kill("n1")
    assert not probes.cluster.is_process_running("n1")
    assert await probes.is_refusing_connections("n1")
    assert probes.cluster.exits == [Exit("n1", "killed by SIGKILL", expected=True)]
    assert await probes.ask("n2", "pid")
    assert await probes.ask("n3", "pid")


@check("kill", "commands")
async def kill_reaches_daemons_that_ignore_every_signal_they_can(probes: ProbeClient) -> None:
    await probes.start("n1")
    await probes.ask("n1", "daemon")
    assert await probes.ask("n1", "pid", port=DAEMON_PORT)
    await probes.cluster.kill("n1")
    assert await probes.is_refusing_connections("n1", DAEMON_PORT)


@check("kill", "commands")
async def kill_catches_up_with_processes_that_keep_forking(probes: ProbeClient) -> None:
    await probes.start("n1")
    await probes.ask("n1", "run_away")
    await _await_more_forks(probes, 10)
    await probes.cluster.kill("n1")
    forks = await _count_forks(probes)
    await asyncio.sleep(suite.SILENCE_SECONDS)
    assert await _count_forks(probes) == forks


async def _count_forks(probes: ProbeClient) -> int:
    """Return how many times the test process on n1, which forks endlessly, has forked so far."""
    try:
        return len(await probes.cluster.read("n1", "data/hops"))
    except FileNotFoundError:
        return 0


async def _await_more_forks(probes: ProbeClient, forks: int) -> None:
    async for _ in Polls(suite.PATIENCE_SECONDS, 0):
        if await _count_forks(probes) > forks:
            return
    raise AssertionError("the runaway process has stopped forking")


@check("kill")
async def data_survives_a_kill(probes: ProbeClient) -> None:
    await probes.start("n1")
    await probes.ask("n1", "append", "kept")
    await probes.cluster.kill("n1")
    await probes.start("n1")
    assert await probes.ask("n1", "read") == "kept"


@check("kill")
async def killing_a_node_where_nothing_runs_does_nothing(probes: ProbeClient) -> None:
    await probes.cluster.kill("n1")
    await probes.cluster.stop("n1")
    assert probes.cluster.exits == []


# --- Pause


@check("pause")
async def a_paused_node_is_silent_and_answers_when_resumed(probes: ProbeClient) -> None:
    await probes.start()
    async with probes.open_connection("n1") as stream:
        await _assert_pause_delays_response(probes, stream)
    assert probes.cluster.exits == []


@check("pause", "commands")
async def pause_and_resume_reach_daemons(probes: ProbeClient) -> None:
    await probes.start()
    await probes.ask("n1", "daemon")
    await probes.ask("n1", "pid", port=DAEMON_PORT)
    async with probes.open_connection("n1", DAEMON_PORT) as stream:
        await _assert_pause_delays_response(probes, stream)


async def _assert_pause_delays_response(
    probes: ProbeClient, stream: tuple[asyncio.StreamReader, asyncio.StreamWriter]
) -> None:
    await probes.cluster.pause("n1")
    assert probes.cluster.is_process_running("n1")
    answer = asyncio.ensure_future(send_probe_request(*stream, "pid"))
    done, _ = await asyncio.wait([answer], timeout=suite.SILENCE_SECONDS)
    assert not done, "a paused process answered"
    assert await probes.ask("n2", "pid"), "other nodes must go on"
    await probes.cluster.resume("n1")
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        await answer


@check("pause", "commands")
async def pause_holds_processes_that_keep_forking(probes: ProbeClient) -> None:
    await probes.start("n1")
    await probes.ask("n1", "run_away")
    await _await_more_forks(probes, 10)
    await probes.cluster.pause("n1")
    forks = await _count_forks(probes)
    await asyncio.sleep(suite.SILENCE_SECONDS)
    assert await _count_forks(probes) == forks
    await probes.cluster.resume("n1")
    await _await_more_forks(probes, forks)


@check("pause")
async def a_paused_node_can_be_paused_again_and_killed(probes: ProbeClient) -> None:
    await probes.start("n1")
    await probes.cluster.pause("n1")
    await probes.cluster.pause("n1")
    await probes.cluster.kill("n1")
    assert await probes.is_refusing_connections("n1")
    await probes.start("n1")


@check("pause")
async def pausing_a_node_where_nothing_runs_is_an_error(probes: ProbeClient) -> None:
    await assert_raises(InjectionError, probes.cluster.pause("n1"))
    await probes.cluster.resume("n1")


# --- Resource limits


@check("few descriptors", "little memory")
async def memory_and_descriptor_limits_apply_until_removed(probes: ProbeClient) -> None:
    """Check that limits on memory and file descriptors make allocations and opens fail, until removed."""
    await probes.start("n1")
    async with probes.open_connection("n1") as stream:
        assert await send_probe_request(*stream, "allocate", 200)
        await probes.cluster.apply_resource_limits("n1", ResourceLimits(memory_mb=100.0, descriptors=0))
        assert await send_probe_request(*stream, "append", "kept") == "EMFILE"
        assert not await send_probe_request(*stream, "allocate", 200)
        await probes.cluster.apply_resource_limits("n1", NO_LIMITS)
        assert await send_probe_request(*stream, "append", "kept") is None
        assert await send_probe_request(*stream, "allocate", 200)


@check("little processor", "pause")
async def a_cpu_limit_throttles_the_process_until_removed(probes: ProbeClient) -> None:
    """Check that a CPU limit stops and continues the process repeatedly, until it is removed."""
    await probes.start()
    await probes.cluster.apply_resource_limits("n1", ResourceLimits(processor=0.5))
    await _await_throttling(probes)
    async with probes.open_connection("n1") as stream:
        await _assert_pause_delays_response(probes, stream)
    await probes.cluster.apply_resource_limits("n1", NO_LIMITS)
    before = await probes.ask("n1", "continuations")
    await asyncio.sleep(suite.SILENCE_SECONDS)
    assert await probes.ask("n1", "continuations") == before


@check("little processor", "pause", "kill")
async def a_cpu_limit_works_after_pause_kill_and_restart(probes: ProbeClient) -> None:
    """Check that a CPU limit still works on a node that was paused, killed and restarted."""
    await probes.start("n1")
    await probes.cluster.pause("n1")
    await probes.cluster.kill("n1")
    await probes.start("n1")
    await probes.cluster.apply_resource_limits("n1", ResourceLimits(processor=0.5))
    await _await_throttling(probes)


async def _await_throttling(probes: ProbeClient) -> None:
    async with asyncio.timeout(suite.PATIENCE_SECONDS):
        while await probes.ask("n1", "continuations") < 5:
            pass
