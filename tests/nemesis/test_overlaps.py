"""Held messages and system calls beside other faults: the history says what the nodes experience."""

import asyncio
from random import Random

import pytest

from splitbrain import Exemption, History, Op, Operation, Options, Verdict
from splitbrain.harness.assembly import probe_world_capabilities
from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.faults.timeline import (
    list_cluster_fault_states,
    list_effective_faults,
    list_injected_faults,
)
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.run.injection import FaultInjector
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.conformance import ProbeClient
from splitbrain.harness.worlds.conformance.suite import ALL_LINKS, NODES, PATIENCE_SECONDS
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.ssh.cluster import Ssh
from splitbrain.nemesis import FaultTiming, build_package
from tests.nemesis.probe_system import ProbeSystem, append_until_killed
from tests.support.privileges import require_syscall_faults

ABLE = SYSCALL_CAPABILITIES | {"kill", "pause", "message order"}


class Run:
    """Injects faults as a run does, and records their history."""

    def __init__(self, probes, injector):
        self.probes, self._injector, self._ops = probes, injector, []

    async def inject(self, f, value=None):
        completion = await self._injector.inject(Operation(f, value), PATIENCE_SECONDS)
        for one in (None, completion):
            self._ops.append(Op(len(self._ops), len(self._ops) * 10**9, "info", "nemesis", f, value=one))
            self._injector.record_event(self._ops[-1])
        return completion

    def list_faults(self):
        return list_injected_faults(self._injector.build_history())

    @property
    def history(self):
        return History(self._ops)


class Lost:
    name = "set"

    def check(self, history):
        return Verdict(checker="set", valid="invalid", summary="An acknowledged write was lost.")


def run_on_probes(directory, names, scenario):
    if "syscall" in names:
        require_syscall_faults()

    async def main():
        world = Netns()
        package = build_package(names, capabilities=ABLE, nodes=3, timing=FaultTiming(60), seed=1)
        world.needed = package.capabilities
        cluster = await world.open(NODES, directory)
        environment = Environment(cluster, ProbeSystem(), Options(NODES, servers=3), Random(1), one="n1")
        injector = FaultInjector(package, environment, lambda: 0, print)
        try:
            run = Run(ProbeClient(cluster), injector)
            await run.probes.start()
            await injector.prepare_link_verification()
            await scenario(run)
        finally:
            injector.close()
            await cluster.close()

    asyncio.run(main())


def at_write(action, nodes=("n1",), **more):
    return {"nodes": [*nodes], "call": "write", "file": "kept", "ordinal": 1, "action": action, **more}


@pytest.mark.usefixtures("real_processes")
def test_a_hold_that_outlives_its_pause_stays_in_the_timeline(tmp_path):
    async def scenario(run):
        await run.inject("start-pause", "held-one")
        await run.inject("start-kill", {"nodes": ["n1"]})
        await run.inject("stop-kill")
        await run.probes.assert_only_links_work({link for link in ALL_LINKS if link[1] != "n1"})
        assert not list_cluster_fault_states(run.history)[-1].is_fault_free
        await run.inject("stop-pause")
        assert list_cluster_fault_states(run.history)[-1].is_fault_free

    run_on_probes(tmp_path, "pause:held-one,kill", scenario)


@pytest.mark.usefixtures("real_processes")
def test_a_run_verifies_the_hold_of_a_pause(tmp_path):
    async def scenario(run):
        run.probes.cluster.shape = lambda links: asyncio.sleep(0)
        with pytest.raises(InjectionError, match="recorded as held"):
            await run.inject("start-pause", {"nodes": ["n1"], "held": True})

    run_on_probes(tmp_path, "pause", scenario)


def test_only_the_nodes_that_were_killed_count_for_an_exemption(tmp_path):
    async def scenario(run):
        await run.inject("start-syscall", at_write("kill", NODES))
        await append_until_killed(run.probes)
        assert (await run.inject("stop-syscall"))["missed"] == ["n2", "n3"]
        for count, valid in ((1, "allowed"), (2, "invalid")):
            exemption = Exemption("crash", count=count, only_loses_writes=False)
            checker = apply_terms(Lost(), Terms(NODES, unless=[exemption]))
            assert checker.check(run.history).valid == valid

    run_on_probes(tmp_path, "syscall", scenario)


@pytest.mark.parametrize("has_written", [True, False])
def test_a_fault_that_found_no_running_node_has_missed_and_says_whether_nodes_never_write(
    tmp_path, has_written
):
    async def scenario(run):
        for node in NODES * has_written:
            await run.probes.ask(node, "append", "0")
        await run.inject("start-kill", {"nodes": [*NODES]})
        started = await run.inject("start-syscall", ["one", "kill", "running"])
        assert started["nodes"] == [] and "unwritten" not in started
        for f in ("stop-syscall", "stop-kill"):
            await run.inject(f)
        await run.inject("start-syscall", ["one", "kill", "running"])
        await run.inject("stop-syscall")
        first, second = (one.record for one in run.list_faults() if one.kind == "syscall")
        assert not (first.has_taken_effect or second.has_taken_effect)
        assert bool(second.unwritten) != has_written

    run_on_probes(tmp_path, "syscall:write,kill", scenario)


def test_a_pause_that_only_ends_a_held_call_does_not_count(tmp_path):
    async def scenario(run):
        await run.inject("start-syscall", at_write("hold-kill", hold=20.0, boot=20.0))
        writing = asyncio.create_task(run.probes.ask("n1", "append", "1"))
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not any(one.file == "kept" for one in await run.probes.cluster.count_file_calls("n1")):
                pass
        assert (await run.inject("start-pause", {"nodes": ["n1"]}))["nodes"] == []
        await asyncio.gather(writing, return_exceptions=True)
        await run.inject("stop-pause")
        await run.inject("stop-syscall")
        assert [fault.kind for fault in list_effective_faults(run.history)] == ["syscall"]

    run_on_probes(tmp_path, "syscall,pause", scenario)


@pytest.mark.parametrize("name", ["network:held", "pause:held-leader"])
def test_ssh_hosts_are_asked_whether_they_can_hold_messages(name):
    class AbleHosts(Ssh):
        def detect_extra_capabilities(self):
            return frozenset({"message order"})

        def explain_missing_capabilities(self):
            return {}

    assert probe_world_capabilities(AbleHosts(), name)["besides"] == ["message order"]
