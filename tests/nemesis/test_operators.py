"""What operators do with a system that serves: upgrades, maintenance; and faults that come at a moment."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest

from splitbrain.harness import options as run_options
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.plan_text import parse_place
from splitbrain.harness.generator import Operation
from splitbrain.harness.options import resolve, validate
from splitbrain.harness.systems import Options, System
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.consul_api.features import HTTP_PORT
from splitbrain.harness.systems.etcd.adapter import Etcd
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.support.http import HttpClient
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.sim import Sim
from splitbrain.nemesis import NemesisError, moments
from splitbrain.nemesis.maintenance import OPERATION, MaintenanceNemesis, list_capabilities
from splitbrain.nemesis.simple import SimpleNemesis
from splitbrain.nemesis.upgrade import UpgradeNemesis
from tests.support.nemeses import ALL, NODES, Watched, on_cluster, package, start_at_moment, starts

UPGRADED = Options(nodes=NODES, servers=5, extra={"a": "1"}, upgrade_to=("next --fast", "b=2", "a=3"))


# --- Upgrades


class Started(Memory):
    """Tells what each node was started with."""

    def __init__(self) -> None:
        self.started: list[tuple[str, Any, Mapping[str, str] | None]] = []

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        self.started.append((node, options.agent, options.extra))
        await super().start(cluster, replace(options, extra={}), node)


def test_nodes_go_over_one_by_one_and_back_and_stay_so_if_they_are_killed(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        system = Started()
        environment, upgrade, kill = (
            replace(environment, system=system),
            UpgradeNemesis(),
            SimpleNemesis(KINDS["kill"]),
        )
        told = await upgrade.invoke(environment, Operation("start-upgrade", "all"))
        assert (told["nodes"], told["to"]) == (list(NODES), ["next --fast", "b=2", "a=3"])
        later = (["next", "--fast"], {"a": "3", "b": "2"})
        assert system.started == [(node, *later) for node in NODES]
        await kill.invoke(environment, Operation("start-kill", {"nodes": ["n2"]}))
        await kill.invoke(environment, Operation("stop-kill"))
        assert system.started[5:] == [("n2", *later)]
        stopped = await upgrade.invoke(environment, Operation("stop-upgrade"))
        assert stopped == {"nodes": list(NODES), "exits": dict.fromkeys(NODES, "exit status 0")}
        assert system.started[6:] == [(node, None, {"a": "1"}) for node in NODES]
        assert await upgrade.invoke(environment, Operation("stop-upgrade")) == {"nodes": []}

    on_cluster(tmp_path, work, UPGRADED)


def test_an_upgrade_among_other_faults_waits_in_vain_once(tmp_path: Path) -> None:
    waited: list[float] = []

    class Down(Started):
        async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
            waited.append(timeout)
            if len(waited) == 2:
                raise SetupError("nobody leads")

    async def work(cluster: Watched, environment: Environment) -> None:
        system = Down()
        await UpgradeNemesis().invoke(replace(environment, system=system), Operation("start-upgrade", "all"))
        assert len(system.started) == 5 and len(waited) == 2

    on_cluster(tmp_path, work, UPGRADED)


def test_upgrades_need_to_know_to_what_and_all_does_without() -> None:
    with pytest.raises(NemesisError, match="this run cannot upgrade anything: say to what, --upgrade"):
        package("upgrade", ALL)
    assert "upgrade" not in package("all", ALL).skipped
    assert "start-upgrade" in package("all", ALL | {"upgrade"}).nemesis.fs


@pytest.mark.parametrize(
    ("system", "change", "complaint"),
    [
        (
            "memory",
            "--setting=nonsense=1",
            "--setting=nonsense=1: memory has no setting 'nonsense'; there are f",
        ),
        ("memory", "--upgrade-to=a=1", "--upgrade-to=a=1: memory has no setting 'a'; there are fault"),
        (
            "etcd",
            "--upgrade-to='sh -c true'",
            "there is no program 'sh -c true': quote the whole command once",
        ),
    ],
)
def test_what_a_system_cannot_become_is_told_before_anything_runs(
    system: str, change: str, complaint: str
) -> None:
    """Settings that no adapter read did nothing, and a run with them was valid."""
    typed = [f"--system={system}", "--nemesis=upgrade", change]
    options = run_options.build_parser().parse_args(typed)
    resolve.choose_world(options)
    with pytest.raises(run_options.WrongOption, match=re.escape(complaint)):
        validate.validate_options(options)


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_settings_of_etcd_are_flags_and_what_it_refuses_is_told_in_its_words(tmp_path: Path) -> None:
    def options(name: str) -> Options:
        return Options(nodes=NODES, servers=5, extra={name: "7"})

    commands: list[Any] = []

    async def work(cluster: Watched, environment: Environment) -> None:
        async def start(node: str, command: Any, *_: Any) -> None:
            commands.append(command)

        cluster.start = start  # type: ignore[assignment, method-assign]
        await Etcd().install(cluster, environment.options, "n1")
        await Etcd().start(cluster, options("snapshot-count"), "n1")

    on_cluster(tmp_path, work)
    assert "--snapshot-count=7" in commands[0]
    assert Etcd().find_setup_problem(options("snapshot-count")) is None
    told = "etcd refuses --nonsense=7: flag provided but not defined: -nonsense"
    assert Etcd().find_setup_problem(options("nonsense")) == told
    later = Options(nodes=NODES, servers=5, upgrade_to=("nonsense=7",))
    assert Etcd().find_setup_problem(later) == told


def on_one_node(
    system: System, options: Options, directory: Path, work: Any, world: Netns | Sim | None = None
) -> None:
    """Do something with a cluster of one node, a real one if nothing else is said."""
    world = world or Netns()

    async def main() -> None:
        cluster = await world.open(options.nodes, directory, 1)
        try:
            await system.install(cluster, options, "n1")
            await system.start(cluster, options, "n1")
            await system.await_ready(cluster, options, 30)
            await work(cluster, Environment(cluster, system, options, Random(1)))
        finally:
            await cluster.close()

    world.run(main())


class Saying(Memory):
    """A program that says which it is."""

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        await cluster.start(node, options.agent or ["sh", "-c", "echo old; exec sleep 1000"], {})


@pytest.mark.usefixtures("real_processes")
def test_a_real_node_runs_another_program_until_it_goes_back(tmp_path: Path) -> None:
    async def work(cluster: Cluster, environment: Environment) -> None:
        async def says(text: str) -> None:
            async with asyncio.timeout(10):
                while cluster.get_log_path("n1").read_text() != text:  # noqa: ASYNC110
                    await asyncio.sleep(0.01)

        upgrade = UpgradeNemesis()
        await says("old\n")  # a program that is stopped at once says nothing
        await upgrade.invoke(environment, Operation("start-upgrade", "all"))
        await says("old\nnew\n")
        await upgrade.invoke(environment, Operation("stop-upgrade", "all"))
        await says("old\nnew\nold\n")
        assert cluster.is_process_running("n1")
        assert all(ended.expected for ended in cluster.exits)

    options = Options(nodes=("n1",), servers=1, upgrade_to=("sh -c 'echo new; exec sleep 1000'",))
    on_one_node(Saying(), options, tmp_path, work)


# --- Maintenance


class Kept(Memory):
    operations = ("compaction", "reload")

    def __init__(self) -> None:
        self.done: list[tuple[str, str]] = []

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        if node == "n2":
            raise Refused("not now")
        self.done.append((node, operation))


def test_a_system_is_maintained_as_its_adapter_declares_and_who_refuses_is_told(tmp_path: Path) -> None:
    able = ALL | {"operations", f"{OPERATION}compaction", f"{OPERATION}reload"}
    assert {event.value[1] for event in starts(package("maintenance:reload", able))} == {"reload"}
    with pytest.raises(NemesisError, match="the system's adapter cannot perform maintenance operations"):
        package("maintenance", ALL)

    async def work(cluster: Watched, environment: Environment) -> None:
        system, maintenance = Kept(), MaintenanceNemesis()
        environment = replace(environment, system=system)
        told = await maintenance.invoke(environment, Operation("start-maintenance", ["all", "reload"]))
        others = ["n1", "n3", "n4", "n5"]
        assert (told["nodes"], told["refused"]) == (others, {"n2": "not now"})
        assert system.done == [(node, "reload") for node in others]

    on_cluster(tmp_path, work)


def test_an_operation_that_hangs_beside_other_faults_is_given_up(tmp_path, monkeypatch):
    monkeypatch.setattr("splitbrain.nemesis.maintenance.BACKGROUND_SECONDS", 0.01)

    class Hanging(Kept):
        async def perform_maintenance_operation(self, cluster, options, node, operation):
            if node == "n2":
                await asyncio.Event().wait()

    async def work(cluster, environment):
        environment, maintenance = replace(environment, system=Hanging()), MaintenanceNemesis(background=True)
        await maintenance.invoke(environment, Operation("start-maintenance", ["all", "reload"]))
        ended = await maintenance.invoke(environment, Operation("stop-maintenance"))
        assert ended == {
            "done": ["n1", "n3", "n4", "n5"],
            "refused": {"n2": "no answer in time"},
            "failed": ["n2"],
        }

    on_cluster(tmp_path, work)


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_etcd_is_compacted_defragmented_and_read_out(tmp_path: Path) -> None:
    async def work(cluster: Cluster, environment: Environment) -> None:
        system, options = Etcd(), environment.options
        kv = await system.open_key_value_client(cluster, options, "n1")
        for value in range(3):
            await kv.write("x", value)
        past = {"key": "eA==", "revision": 2}
        assert (await system._request_as_admin(cluster, "n1", "kv/range", past))["kvs"]
        for operation in (*system.operations, "compaction"):
            await system.perform_maintenance_operation(cluster, options, "n1", operation)
        with pytest.raises(Refused, match="has been compacted"):
            await system._request_as_admin(cluster, "n1", "kv/range", past)
        assert await kv.read("x") == 2
        await kv.close()

    on_one_node(Etcd(), Options(nodes=("n1",), servers=1), tmp_path, work)


def test_proconsul_goes_over_to_what_its_files_define_and_keeps_what_was_registered(tmp_path: Path) -> None:
    async def work(cluster: Cluster, environment: Environment) -> None:
        client = HttpClient(cluster, "n1", HTTP_PORT)
        await client.request("PUT", "/v1/agent/service/register", b'{"Name": "own"}')
        for times in ("1", "2"):
            told = await MaintenanceNemesis().invoke(
                environment, Operation("start-maintenance", ["all", "reload"])
            )
            assert told["nodes"] == ["n1"]
            services = json.loads((await client.request("GET", "/v1/agent/services")).body)
            assert services.keys() == {"own", "reloaded"}
            assert services["reloaded"]["Meta"] == {"times": times}
        await client.close()

    on_one_node(Proconsul(), Options(nodes=("n1",), servers=1), tmp_path, work, Sim())


# --- Moments


def test_a_fault_comes_when_a_line_appears_and_hits_who_said_it(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        cluster.get_log_path("n4").write_text("snapshot 1 taken\n")  # before the nemesis waits for it
        kill = SimpleNemesis(KINDS["kill"])
        start = Operation("start-kill", "one")
        killing = asyncio.create_task(start_at_moment(kill, "log:snapshot", environment, start))
        await asyncio.sleep(0.05)
        assert not killing.done()
        with cluster.get_log_path("n3").open("a") as log:
            log.write("all is well\nsnapshot 2 taken\n")
        told = await killing
        assert (told["nodes"], told["moment"]) == (["n3"], "log:snapshot")
        assert "note" not in told and told["waited"] > 0
        assert await kill.invoke(environment, Operation("stop-kill")) == {"nodes": ["n3"]}

    on_cluster(tmp_path, work)


def test_a_fault_comes_right_after_an_election_which_is_seen_to(tmp_path: Path) -> None:
    async def work(cluster: Watched, environment: Environment) -> None:
        before = await environment.system.fetch_leader_node(cluster, environment.options)
        leaders = iter([before, None, before, "n2", "n2"])  # the same one again is no other

        class Electing(Memory):
            async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
                return next(leaders)

        environment = replace(environment, system=Electing())
        told = await start_at_moment(
            SimpleNemesis(KINDS["kill"]), "election", environment, Operation("start-kill", "leader")
        )
        assert (told["nodes"], told["moment"]) == (["n2"], "election")
        assert [one.node for one in cluster.exits] == [before, "n2"]
        assert not list(leaders)

    on_cluster(tmp_path, work)


def test_a_moment_that_does_not_come_is_told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("splitbrain.nemesis.moments.MOMENT_TIMEOUT_SECONDS", 0.02)

    async def work(cluster: Watched, environment: Environment) -> None:
        told = await start_at_moment(
            SimpleNemesis(KINDS["kill"]), "log:rain", environment, Operation("start-kill", "one")
        )
        assert (told["note"], told["missed"]) == ("log:rain did not come within 0.02 s", True)

    on_cluster(tmp_path, work)
    with pytest.raises(NemesisError, match="no trigger 'lunch'; there are election, action, and log:TEXT"):
        moments.build_trigger(parse_place("lunch"), False, ())


@pytest.mark.parametrize(
    ("nemesis", "in_turns"),
    [
        ("maintenance,kill", {"reload"}),
        ("maintenance:leader,kill", {"reload"}),
        ("maintenance:prune,kill", {"prune"}),
    ],
)
def test_a_turn_has_no_operation_that_needs_a_failed_server_unless_it_is_named(nemesis, in_turns):
    able = ALL | list_capabilities(["reload", "prune"], shrinking=["prune"])
    [series] = [one for one in package(nemesis, able).series if one.kind.name == "maintenance"]
    assert {operation.value[1] for operation in series.draw(0) if operation.value} == in_turns


def test_overlapping_faults_have_the_operations_that_need_a_failed_server():
    able = ALL | list_capabilities(["reload", "prune"], shrinking=["prune"])
    drawn = starts(package("maintenance,kill", able, seconds=300))
    assert {start.value[1] for start in drawn if start.f == "start-maintenance"} == {"reload", "prune"}
