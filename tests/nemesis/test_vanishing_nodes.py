"""`power`, `silent-kill` and `readdress` in whole runs, and the nodes and machines to which they apply."""

import asyncio
import json
import sys
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from splitbrain import nemesis
from splitbrain.harness.faults.kinds import KINDS, POWER
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.generator import Operation
from splitbrain.harness.reading.kept.entries import read_entry
from splitbrain.harness.run.audit import FaultVerifier
from splitbrain.harness.scenarios import files
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep
from splitbrain.harness.scenarios.model import Fault, Scenario
from splitbrain.harness.systems import Options, addresses
from splitbrain.harness.systems.described.roles import assign_roles
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.systems.etcd.adapter import Etcd
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds.capabilities import SILENT_KILL
from splitbrain.harness.worlds.netns import cluster as netns
from splitbrain.harness.worlds.real.disk_faults import PLUG_CAPABILITIES
from splitbrain.nemesis.node_faults import find_action
from splitbrain.nemesis.simple import SimpleNemesis
from splitbrain.nemesis.targets import spare_nodes
from tests.support import forgetful_store, pushed_jobs
from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test

BROKERS = ["broker-1", "broker-2"]


def run_jobs(directory, worker, kind):
    program = f"{sys.executable} -I {pushed_jobs.__file__}"
    services = f'service.broker.command = "{program} broker ."\nservice.worker.command = "{program} {worker}"'
    (directory / "s.toml").write_text(pushed_jobs.TRAFFIC + services)
    plan = f"--nemesis={kind}:broker[start=2 duration=1]"
    return run_test(directory, "--system=s.toml", plan, "--time-limit=5")


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("worker", "kind"), [("waits", "power"), ("waits", "silent-kill"), ("caches", "readdress")]
)
def test_a_stuck_worker_fails_and_is_replayed_and_kept(tmp_path, worker, kind):
    found = get_only_run(run_jobs(tmp_path, worker, kind))
    assert found["outcome"] == "invalid", found["summary"]
    replayed = run([*SPLITBRAIN, "replay", "--trust", f"{found['path']}/scenario.json"], tmp_path)
    assert replayed.returncode == 1 and "acknowledged IDs" in replayed.stdout
    kept = run([*SPLITBRAIN, "keep", found["path"], "--trust", "--json", "--reason=x", "--runs=1"], tmp_path)
    assert json.loads(kept.stdout)["kept"]["needs"] == [[f"{kind}@broker"]], kept.stderr
    assert run_jobs(tmp_path, worker, kind)["exit_code"] == 0


@pytest.mark.nightly(keep=1)
@pytest.mark.parametrize(
    ("worker", "kind"),
    [("correct", "readdress"), ("caches", "power"), ("caches", "silent-kill"), ("waits", "kill")],
)
def test_a_worker_passes_the_faults_that_it_is_built_for(tmp_path, worker, kind):
    document = run_jobs(tmp_path, worker, kind)
    assert get_only_run(document)["outcome"] == "valid", document["text"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("victims", "join"), [("leader", "retry"), ("all", "retry"), ("n1:n2:n3", "retry"), ("all", "once")]
)
def test_proconsul_and_its_client_agent_survive_new_addresses(tmp_path, victims, join):
    cluster = ("--nodes=4", "--servers=3", f"--setting=join={join}")
    plan = f"--nemesis=readdress:{victims}[start=2 duration=2]"
    document = run_test(tmp_path, "--workload=register", *cluster, plan, "--time-limit=8", "--rate=10")
    assert get_only_run(document)["outcome"] == "valid", document["text"]


@pytest.mark.parametrize("kind", ["silent-kill", "kill", "readdress"])
def test_a_node_that_another_fault_is_restarting_does_not_escape(tmp_path, kind):
    async def start_slowly(cluster, options, node):
        await asyncio.sleep(0.1)
        await cluster.start(node, ["sleep", "600"], {})
        spawned.set()
        await verified.wait()

    async def main():
        world = netns.Netns()
        world.needed = PLUG_CAPABILITIES
        cluster = await world.open(["n1"], tmp_path)
        try:
            system = Proconsul()
            system.start = start_slowly
            environment = Environment(cluster, system, Options(("n1",), 1), Random(0))
            restart = asyncio.create_task(environment.start("n1"))
            await asyncio.sleep(0)
            start = Operation(f"start-{kind}", "n1", key=1)
            done = await SimpleNemesis(KINDS[kind]).invoke(environment, start)
            await spawned.wait()
            await FaultVerifier(cluster, environment.active).verify_fault(start.f, done, start.key)
            assert done["nodes"] == [one.node for one in cluster.exits] == ["n1"]
            verified.set()
            await restart
        finally:
            await cluster.close()

    spawned, verified = asyncio.Event(), asyncio.Event()
    asyncio.run(main())


# Without a faulty disk


def test_a_power_cut_without_a_faulty_disk_is_refused_with_the_fault_that_works():
    def build(plan, capabilities=PLUG_CAPABILITIES | {"kill"}):
        timing = nemesis.FaultTiming(60)
        return nemesis.build_package(
            plan, capabilities=capabilities, nodes=3, timing=timing, seed=0, forbidden={"power": "no device"}
        )

    for plan in ("power", "power[start=1]"):
        with pytest.raises(nemesis.NemesisError, match="no device; silent-kill works here"):
            build(plan)
    with pytest.raises(nemesis.NemesisError, match=r"no device$"):
        build("power", frozenset({"kill"}))
    assert build("silent-kill").capabilities == {SILENT_KILL}
    assert build("all").kinds == build("swarm").kinds == {"kill"}
    assert "silent-kill" in build("all").skipped["power"]


@pytest.mark.parametrize(
    ("fields", "placement", "kind"),
    [
        ({"kept_disks": True}, {}, "silent-kill"),
        ({}, {"compose": "c.yaml"}, "silent-kill"),
        ({}, {}, "power"),
    ],
)
def test_a_kept_power_cut_that_had_no_faulty_disk_is_now_a_silent_kill(tmp_path, fields, placement, kind):
    steps = [ScriptStep(1.0, "start-power", {"nodes": ["n1"], **fields}), ScriptStep(1.0, "stop-power")]
    stored = json.loads(files.encode(Scenario(workload="set", nodes=1, time_limit=5.0, world="netns")))
    stored |= {"script": msgspec.to_builtins(FaultScript("lost-write", steps)), "placement": placement}
    forgetful_store.write_entry(tmp_path, ["power@db", "pause"])
    entry = tmp_path / "kept-failures/forgets"
    (entry / "script.json").write_text(json.dumps(stored))
    assert read_entry(entry).needs == ((f"{kind}@db", "pause"),)
    script = msgspec.convert(stored, Scenario).script
    assert [step.f for step in script.steps] == [f"start-{kind}", f"stop-{kind}"]


def test_a_power_cut_that_could_lose_writes_is_not_replayed_without_a_faulty_disk(monkeypatch):
    def build(**fields):
        cut = Fault(1.0, "start-power", {"nodes": ["n1"], **fields})
        return Scenario(workload="set", nodes=1, time_limit=2.0, faults=[cut]).build_test("netns")

    features = netns._SupportedFeatures(None, disks_missing="no device")
    monkeypatch.setattr(netns, "_detect_features", lambda: features)
    assert build(kept_disks=True).nemesis.capabilities == {SILENT_KILL}
    with pytest.raises(nemesis.NemesisError, match="no device"):
        build()


def test_a_power_cut_without_files_takes_effect_if_it_forgot_connections():
    cut = {"nodes": ["n1"], "unwritten": ["n1"]}
    assert not POWER.record_type.decode(cut).has_taken_effect
    assert POWER.record_type.decode({**cut, "forgot_connections": True}).has_taken_effect


def test_a_silent_kill_of_a_killed_node_does_not_claim_its_connections(tmp_path):
    async def main():
        world = netns.Netns()
        world.needed = PLUG_CAPABILITIES
        cluster = await world.open(["n1"], tmp_path)
        try:
            await cluster.start("n1", ["sleep", "600"], {})
            await cluster.kill("n1")
            return await find_action(KINDS["silent-kill"])(SimpleNamespace(cluster=cluster), ["n1"])
        finally:
            await cluster.close()

    assert "forgot_connections" not in asyncio.run(main())


# Fixed addresses


def read_system(directory, line):
    services = 'service.broker.command = "true"\nservice.broker.replicas = 2\nservice.worker.command = "true"'
    (directory / "s.toml").write_text(f"{pushed_jobs.TRAFFIC}{services}\n{line}")
    system = create_system_from_file(str(directory / "s.toml"))
    nodes = (*BROKERS, "worker")
    return system, Options(nodes, 3, roles=assign_roles(system.description, nodes, None, None))


@pytest.mark.parametrize(
    ("line", "fixed"),
    [
        ('service.worker.env.A = "broker:9000 {address} {worker} {addresses} {broker|literal}"', []),
        ('service.worker.env.A = "{broker}:9000 {env:UNSET:-x}"', ["broker-1"]),
        ('service.broker.env.A = "{worker|base64}"', ["worker"]),
        ('service.broker.env.A = "{address} {nodes} {peers:{node}:1} {others:{node}{data}|words}"', []),
        ('service.broker.env.A = "{addresses:1}"', BROKERS),
        ('service.broker.env.A = "{others:{node}={address}}"', BROKERS),
        ('service.broker.env.A = "{first}"', ["broker-1"]),
        ('service.worker.prepare = "configure {address}"', ["worker"]),
        ('service.worker.after_start = { command = "register {address} {broker}" }', ["broker-1"]),
        ('service.worker.ready = { command = "ping {broker}" }', []),
        ('setup = { request = "POST /workers/{worker}" }', ["worker"]),
        ('load = "true {address}"', BROKERS),
        ('client = "true"\noperations.push = { service = "worker", call = "push" }', ["worker"]),
    ],
)
def test_the_addresses_that_a_file_gives_to_others_are_spared(tmp_path, line, fixed):
    system, options = read_system(tmp_path, line)
    assert [*addresses.explain_fixed_addresses(system, options)] == fixed
    environment = Environment(SimpleNamespace(nodes=options.nodes), system, options, Random(0))
    assert spare_nodes(environment, "readdress").spared == {*fixed}
    assert not spare_nodes(environment, "kill").spared


def test_a_plan_reports_a_fixed_address_and_cannot_name_it(tmp_path):
    def check(plan, system, options):
        return addresses.check_plan_for_fixed_addresses(parse_plan(plan), system, options)

    described = read_system(tmp_path, 'service.worker.env.A = "{broker}"')
    assert [*check("readdress", *described)] == ["readdress of broker-1"]
    assert check("readdress:worker,kill:broker", *described) == {}
    with pytest.raises(nemesis.NemesisError, match=r"broker-1 must keep its address: service\.worker\.env"):
        check("readdress:broker[start=1]", *described)
    with pytest.raises(nemesis.NemesisError, match=r"all nodes must keep .*explain_fixed_address"):
        check("readdress", Etcd(), Options(("n1",), 1))
    with pytest.raises(nemesis.NemesisError, match="the client program gets its address"):
        check("readdress", Proconsul(), Options(("n1",), 1, client=["client"]))


def test_no_other_kind_covers_a_new_address():
    assert not Survival({"n1": [*KINDS.keys() - {"readdress"}]}).is_survived("n1", "readdress")
