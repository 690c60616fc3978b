"""The nemeses for faults at system calls, on real processes that write files."""

import asyncio
from collections import Counter
from random import Random

import pytest

from splitbrain.harness.faults.file_calls import STARTUP_SECONDS, SYSCALL_CAPABILITIES, FileCallCount
from splitbrain.harness.faults.kinds import SYSCALL, decode_record, get_fault_kind
from splitbrain.harness.faults.places import read_notes
from splitbrain.harness.generator import Operation
from splitbrain.harness.records.options import Roles
from splitbrain.harness.run.audit import FaultVerifier
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.conformance import ProbeClient
from splitbrain.harness.worlds.conformance.suite import PATIENCE_SECONDS
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis import FaultTiming, NemesisError, build_package
from splitbrain.nemesis.drawing import draw_schedule
from splitbrain.nemesis.offers import NemesisOptions
from splitbrain.nemesis.syscall import SyscallNemesis, build_syscall_offer
from splitbrain.nemesis.values import validate_fault_value
from tests.nemesis.probe_system import ProbeSystem, append_until_killed
from tests.support.privileges import require_syscall_faults

NODES = ("n1",)
ABLE = SYSCALL_CAPABILITIES | {"kill"}
KILL_AT_SECOND_WRITE = {"nodes": ["n1"], "call": "write", "file": "kept", "ordinal": 2, "action": "kill"}


def build(names, capabilities=ABLE, seed=1, **timing):
    return build_package(
        names, capabilities=capabilities, nodes=3, timing=FaultTiming(60, **timing), seed=seed
    )


def run_on_probe(directory, names, scenario):
    require_syscall_faults()

    async def main():
        world, package = Netns(), build(names)
        world.needed = package.capabilities
        cluster = await world.open(NODES, directory)
        try:
            probes, verifier = ProbeClient(cluster), FaultVerifier(cluster)
            await probes.start("n1")
            environment = Environment(cluster, ProbeSystem(), Options(NODES, servers=1), Random(1))

            async def inject(f, value=None):
                completion = await package.nemesis.invoke(environment, Operation(f, value))
                await verifier.verify_fault(f, completion)
                return completion

            async with asyncio.timeout(3 * PATIENCE_SECONDS):
                await scenario(probes, inject)
        finally:
            await cluster.close()

    asyncio.run(main())


def test_a_drawn_fault_hits_a_written_file_and_its_record_repeats_it(tmp_path):
    async def scenario(probes, inject):
        await probes.ask("n1", "append", "0")
        await asyncio.sleep(STARTUP_SECONDS)
        await probes.ask("n1", "append", "0")
        started = await inject("start-syscall", ["one", "hold-kill", "running"])
        assert (started["call"], started["file"], started["ordinal"]) == ("write", "kept", 1)
        for _ in range(2):
            await append_until_killed(probes)
            assert await probes.ask("n1", "read") == "00", "the node returns, without the held write"
            stopped = await inject("stop-syscall")
            assert (stopped["nodes"], stopped["missed"]) == ([], [])
            fired = stopped["fired"]["n1"]
            assert fired["path"] == "kept" and fired["killed"] and fired["held"] >= started["hold"]
            assert await inject("start-syscall", started) == started

    run_on_probe(tmp_path, "syscall:write", scenario)


def test_a_fault_in_recovery_is_armed_in_a_new_process(tmp_path):
    async def scenario(probes, inject):
        await probes.ask("n1", "append", "0")
        started = await inject("start-syscall", ["one", "kill", "recovery"])
        assert len(probes.cluster.exits) == 1 and started["step"].endswith("after a restart")
        await append_until_killed(probes)
        assert (await inject("stop-syscall"))["fired"]["n1"]["killed"]
        assert await probes.ask("n1", "read") == "0"

    run_on_probe(tmp_path, "syscall:write", scenario)


def test_a_stop_restarts_its_victim_and_reports_a_miss(tmp_path):
    async def scenario(probes, inject):
        await inject("start-syscall", {**KILL_AT_SECOND_WRITE, "boot": 600})
        await append_until_killed(probes)
        assert (await inject("stop-syscall"))["nodes"] == ["n1"]
        assert await probes.ask("n1", "read") == "1"
        started = await inject("start-syscall", KILL_AT_SECOND_WRITE)
        await probes.ask("n1", "append", "x")
        stopped = await inject("stop-syscall")
        assert stopped == {"nodes": [], "fired": {}, "missed": ["n1"]}
        assert not decode_record("syscall", {**started, "fired": stopped["fired"]}).has_taken_effect

    run_on_probe(tmp_path, "syscall", scenario)


def test_a_node_that_another_fault_has_killed_stays_down(tmp_path):
    async def scenario(probes, inject):
        await inject("start-syscall", KILL_AT_SECOND_WRITE)
        await inject("start-kill", {"nodes": ["n1"]})
        await asyncio.sleep(0.05)
        assert (await inject("stop-syscall"))["nodes"] == []
        assert not probes.cluster.is_process_running("n1")

    run_on_probe(tmp_path, "syscall,kill", scenario)


def test_a_node_that_exits_after_an_error_is_restarted(tmp_path):
    async def scenario(probes, inject):
        await inject("start-syscall-error", {**KILL_AT_SECOND_WRITE, "ordinal": 1, "action": "ENOSPC"})
        assert await probes.ask("n1", "write", "x") == "ENOSPC"
        exited = asyncio.Event()
        probes.cluster.on_exit(lambda _: exited.set())
        async with probes.open_connection("n1") as (_, writer):
            writer.write(b'["exit", 1]\n')
            await exited.wait()
        assert await probes.ask("n1", "write", "y") is None

    run_on_probe(tmp_path, "syscall-error", scenario)
    assert build("syscall-error").safety_only and not build("syscall").safety_only


def test_rare_calls_get_their_share_and_start_up_calls_come_with_a_restart():
    counts = [
        FileCallCount("write", "log", 3, 1_000_000),
        FileCallCount("sync", "snapshot.#", 0, 1),
        FileCallCount("sync", "identity", 1, 0),
        FileCallCount("sync", "lock", 2, 0),
    ]
    before_any_restart = [FileCallCount("sync", "identity", 1, 0), FileCallCount("sync", "lock", 1, 0)]

    class Cluster:
        nodes, exits = NODES, ()

    def draw(phase):
        nemesis = SyscallNemesis(SYSCALL, ["write", "sync", "rename"])
        nemesis.fit_to_faults(8.0)
        environment = Environment(Cluster(), Memory(), Options(NODES, servers=1), Random(1))
        nemesis._draw_fault_plan(environment, ["n1"], "kill", phase, before_any_restart)
        return [nemesis._draw_fault_plan(environment, ["n1"], "kill", phase, counts) for _ in range(300)]

    running = draw("running")
    shares = Counter((plan.call, plan.file) for plan in running)
    assert shares.keys() == {("write", "log"), ("sync", "snapshot.#"), ("rename", "*")}
    assert min(shares.values()) > 70
    assert {plan.ordinal for plan in running if plan.file != "log"} == {1}
    assert max(plan.ordinal for plan in running) > 20
    assert {plan.absence for plan in running} == {None}
    assert {plan.file for plan in draw("recovery")} == {"log", "lock", "*"}
    assert {plan.absence for plan in draw("catch-up")} == {4.0}


def test_the_files_of_the_set_up_do_not_crowd_out_the_log():
    counts = [FileCallCount("write", f"table-{letter}", 0, 2) for letter in "abcdefghijklmnopqrst"]
    counts.append(FileCallCount("write", "log", 0, 500))

    class Cluster:
        nodes, exits = NODES, ()

    nemesis = SyscallNemesis(SYSCALL, ["write"])
    environment = Environment(Cluster(), Memory(), Options(NODES, servers=1), Random(1))

    def draw():
        plans = (nemesis._draw_fault_plan(environment, ["n1"], "kill", "running", counts) for _ in range(300))
        return Counter(plan.file for plan in plans)

    assert 120 < draw()["log"] < 180
    counts[0] = FileCallCount("write", "table-a", 0, 3)
    assert draw()["table-a"] > 70


def test_each_service_has_its_own_calls_and_a_spared_one_has_none(tmp_path):
    class Cluster:
        nodes = ("api", "db", "receiver")

        async def count_file_calls(self, node):
            return [FileCallCount("write", f"{node}.log", 0, writes)]

        def get_log_path(self, node):
            (tmp_path / node).mkdir(exist_ok=True)
            return tmp_path / node / "log"

    cluster, nemesis = Cluster(), SyscallNemesis(SYSCALL, ["write"])
    options = Options(cluster.nodes, servers=3, roles=Roles(has_majority=False))
    environment = Environment(cluster, Memory(), options, Random(1), spared=frozenset({"receiver"}))
    for writes in (1, 2):
        counts = asyncio.run(nemesis._survey_calls(environment, cluster, ["db"]))
        assert counts == [("write", "db.log", 0, writes)]
    reached = [[note.reached for note in read_notes(cluster.get_log_path(node))] for node in cluster.nodes]
    assert reached == [[["call:running write api.log"]], [["call:running write db.log"]], []]


def test_targets_narrow_the_faults_and_the_watched_calls():
    offer = build_syscall_offer(NemesisOptions(3, ABLE, ("leader", "kill", "recovery", "sync")), Random(1))
    schedule = draw_schedule(offer.targets, FaultTiming(60), Random(1))
    starts = [operation.value for operation in schedule if operation.f == "start-syscall"]
    assert len(starts) > 10 and all(value == ["leader", "kill", "recovery"] for value in starts)
    assert offer.package.capabilities == {"kill", "sync trap"}


@pytest.mark.parametrize(
    ("names", "capabilities", "message"),
    [
        ("syscall:EIO", ABLE, "no target 'EIO'; there are leader, .*hold-kill, .*catch-up, write"),
        ("syscall,syscall-error", ABLE, "name one of them"),
        ("syscall:sync", frozenset({"kill"}), "the world cannot hold, fail or kill at a sync of a file"),
    ],
)
def test_an_impossible_nemesis_is_refused(names, capabilities, message):
    with pytest.raises(NemesisError, match=message):
        build(names, capabilities)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"action": "EIO"}, "belongs to start-syscall-error"),
        ({"action": "hold"}, "needs its `hold`"),
        ({"ordinal": 0}, "$.ordinal"),
        ({"call": "open"}, "$.call"),
        ({"file": "/data/kept"}, "relative to the node's data directory"),
        ({"nodes": ["n9"]}, "no node n9"),
    ],
)
def test_a_wrong_script_is_refused(change, message):
    assert validate_fault_value("start-syscall", KILL_AT_SECOND_WRITE, NODES) is None
    assert message in validate_fault_value("start-syscall", {**KILL_AT_SECOND_WRITE, **change}, NODES)


@pytest.mark.parametrize(
    ("value", "restarts"),
    [
        ({"action": "hold"}, False),
        ({"action": "hold", "absence": 0.0}, True),
        ({"action": "hold-kill"}, True),
    ],
)
def test_a_mere_hold_excuses_no_restart(value, restarts):
    assert (get_fault_kind("syscall", value).restarts != "never") == restarts


@pytest.mark.parametrize("kind", ["syscall", "crash-point"])
def test_a_restarted_node_may_be_down_again_only_while_another_fault_kills(kind, tmp_path):
    async def scenario(probes, inject):
        verifier = FaultVerifier(probes.cluster)
        await verifier.verify_fault(f"start-{kind}", {"nodes": ["n1"]})
        await probes.cluster.kill("n1")
        await verifier.verify_fault("stop-kill", {"nodes": ["n1"]})
        await verifier.verify_fault(f"stop-{kind}", {"nodes": []})
        with pytest.raises(InjectionError, match="n1 is recorded as started"):
            await verifier.verify_fault("stop-kill", {"nodes": ["n1"]})

    run_on_probe(tmp_path, "syscall", scenario)


@pytest.mark.parametrize(("has_fired", "least", "most"), [(False, 95, 100), (True, 10, 40)])
def test_after_nothing_but_misses_the_frequent_calls_are_drawn(has_fired, least, most):
    totals = Counter({("write", "log"): 2000, ("sync", "a"): 5, ("rename", "a"): 5, ("write", "a"): 5})
    nemesis = SyscallNemesis(SYSCALL, ("write", "sync", "rename"))
    nemesis._stopped_faults, nemesis._has_fired = 2, has_fired
    drawn = [nemesis._draw_call_and_file(totals, "running", 3, Random(seed)) for seed in range(100)]
    assert least <= drawn.count(("write", "log")) <= most
