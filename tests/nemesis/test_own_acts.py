"""Faults hit the node that they name, and the system is not blamed for what the harness did."""

import asyncio
import sys
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain import Op, Operation, Options
from splitbrain.harness.run import aftermath
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Skew
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis import FaultTiming, moments, partition, targets
from splitbrain.nemesis.clock import ClockNemesis
from splitbrain.nemesis.offers import NemesisOptions
from splitbrain.nemesis.sequence_times import schedule_fault_sequence
from splitbrain.nemesis.sequences import find_sequence
from tests.nemesis.probe_system import ProbeSystem
from tests.support.nemeses import start_at_moment
from tests.support.privileges import require_fuse, require_real_processes

NODES = ("n1", "n2", "n3")


def on_real_nodes(directory, work, needed=frozenset()):
    async def main():
        world = Netns()
        require_real_processes()
        world.needed = needed
        cluster = await world.open(NODES, directory)
        try:
            if not needed <= cluster.capabilities:
                pytest.skip(f"this machine lacks {sorted(needed)}")
            await work(cluster, Environment(cluster, ProbeSystem(), Options(NODES, servers=3), Random(1)))
        finally:
            await cluster.close()

    asyncio.run(main())


async def wait_until(condition):
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


class SlowStart(ProbeSystem):
    async def fetch_leader_node(self, cluster, options):
        return "n2" if cluster.exits else "n1"

    async def start(self, cluster, options, node):
        await asyncio.sleep(2 * moments.MOMENT_TIMEOUT_SECONDS)
        await cluster.start(node, ["sleep", "1000"], {})


RECORDED = {
    "cut": [],
    "moment": "election",
    "waited": 0,
    "deposed": {"leader": "n1", "heir": None, "after": 0},
}


@pytest.mark.parametrize("value", ["one", RECORDED])
def test_a_leader_that_was_killed_for_an_election_restarts_however_long_it_takes(
    tmp_path, monkeypatch, value
):
    monkeypatch.setattr(moments, "MOMENT_TIMEOUT_SECONDS", 0.2)

    async def work(cluster, environment):
        await cluster.start("n1", ["sleep", "1000"], {})
        nemesis = partition.PartitionNemesis()
        while not cluster.exits:
            await start_at_moment(
                nemesis,
                "election",
                replace(environment, system=SlowStart()),
                Operation("start-partition", value),
            )
        assert cluster.is_process_running("n1")

    on_real_nodes(tmp_path, work)


def test_only_a_node_that_the_harness_has_left_stopped_is_a_failed_injection(tmp_path):
    async def work(cluster, environment):
        for node in NODES:
            await cluster.start(node, ["sleep", "1000"], {})
            await cluster.kill(node)
        await cluster.start("n2", ["sleep", "1000"], {})
        await cluster.start("n3", ["false"], {})
        await wait_until(lambda: not cluster.is_process_running("n3"))
        problems = Problems()
        aftermath.report_nodes_left_stopped(cluster, problems, {"n1"})
        assert not list(problems)
        aftermath.report_nodes_left_stopped(cluster, problems)
        assert [(one.kind, one.code, one.node) for one in problems] == [("injection", "not-restarted", "n1")]

    on_real_nodes(tmp_path, work)


@pytest.mark.parametrize("names", [("node-0", "node-1", "node-2"), ("node-b", "node-a", "node-1")])
def test_a_name_that_looks_like_a_position_means_its_node(names):
    cluster = SimpleNamespace(nodes=names, is_process_running=lambda node: True)
    environment = Environment(cluster, ProbeSystem(), Options(names, servers=3), Random(1))

    def resolve(target):
        (node,), _ = asyncio.run(targets.choose_nodes(environment, target))
        cut, _ = asyncio.run(partition._draw_grudge(environment, target))
        assert cut and all(node in link for link in cut)
        return node

    assert tuple(map(resolve, names)) == names
    sequence = find_sequence("kill", NemesisOptions(3, frozenset(), ("rolling",), nodes=names))
    rolling = schedule_fault_sequence(sequence, FaultTiming(60), Random(1))
    assert {resolve(one.value) for one in rolling[:6:2]} == set(names)


def test_a_heal_records_the_clocks_that_it_sets_back(tmp_path):
    async def work(cluster, environment):
        nemesis = ClockNemesis()
        clocks = {"n1": {"offset": 3600}, "n2": {"offset": -3600}, "n3": {"strobe": 3, "period": 1}}
        await nemesis.invoke(environment, Operation("start-clock", {"clocks": clocks}))
        value = await nemesis.invoke(environment, Operation("stop-clock"))
        found = aftermath.list_clock_setbacks(Op(0, 10**9, "info", "nemesis", "stop-clock", None, value))
        assert found == [(3601 * 10**9, "n1", 3600), (4 * 10**9, "n3", 3)]
        assert await nemesis.invoke(environment, Operation("stop-clock")) == {}

    on_real_nodes(tmp_path, work, frozenset({"clock offset", "clock strobe"}))


STUCK = """
import os, threading, time
os.mkfifo("fifo")
def report():
    while open(f"/proc/self/task/{os.getpid()}/stat").read().split()[2] != "D":
        time.sleep(0.01)
    print("stuck", flush=True)
    time.sleep(1000)
threading.Thread(target=report).start()
import ctypes
libc, actions = ctypes.CDLL(None), ctypes.create_string_buffer(256)
libc.posix_spawn_file_actions_addopen(actions, 0, b"fifo", os.O_RDONLY, 0)
libc.posix_spawn(None, b"/bin/true", actions, None, (ctypes.c_char_p * 2)(b"true"), None)
time.sleep(1000)
"""
"""A program whose main thread cannot act on SIGSTOP, because its child of vfork waits for a FIFO."""


def test_a_power_cut_ends_a_process_that_cannot_be_paused(tmp_path):
    require_fuse()

    async def work(cluster, environment):
        await cluster.start("n1", [sys.executable, "-Sc", STUCK], {})
        await wait_until(lambda: "stuck" in cluster.get_log_path("n1").read_text())
        await cluster.power_off("n1")
        assert [(one.node, one.expected) for one in cluster.exits] == [("n1", True)]

    on_real_nodes(tmp_path, work, frozenset({"power"}))


def test_a_process_that_is_traced_for_its_clock_can_be_paused_while_it_starts_threads(tmp_path):
    code = "import _thread, time; _thread.start_new_thread(time.sleep, (1000,)); time.sleep(1000)"

    async def work(cluster, environment):
        await cluster.set_clock("n1", Skew(60))
        for milliseconds in range(15):
            await cluster.start("n1", [sys.executable, "-Sc", code], {})
            await asyncio.sleep(milliseconds / 1000)
            await cluster.pause("n1")
            await cluster.kill("n1")

    on_real_nodes(tmp_path, work, frozenset({"clock offset"}))
