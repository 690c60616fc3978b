"""Containers of somebody else's as nodes: every promise of `Cluster` that does not need a program of ours
there, and that they are left as they were found, whatever happens.

CI has the promises and one whole run; SPLITBRAIN_NIGHTLY=1 has the rest.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness import options as run_options
from splitbrain.harness.options import resolve, validate
from splitbrain.harness.worlds import Exit, SetupError, conformance
from splitbrain.harness.worlds.conformance.suite import PATIENCE_SECONDS, ProbeClient
from splitbrain.harness.worlds.docker.adopted import AdoptedCluster, find_containers
from splitbrain.harness.worlds.docker.cluster import Docker
from splitbrain.harness.worlds.docker.engine import Engine
from tests.harness.worlds.conformance_cases import mark_conformance_checks
from tests.harness.worlds.docker.adopted_probes import BESIDE, CONTAINERS, NETWORK, NODES, LentAdopted, start
from tests.harness.worlds.docker.conftest import OnTheEnginesMachine
from tests.harness.worlds.docker.private_engine import PrivateEngine
from tests.harness.worlds.docker.runs import clean, cuts, kill_harness, run_suite

# --- Conformance

OURS = {
    "files_that_are_written_to_a_node_can_be_read_from_it",
    "written_files_appear_in_the_home_directory",
    "a_program_runs_as_the_user_that_was_named_and_owns_its_home",
    "an_exit_record_mentions_background_processes",
    "a_program_that_does_not_exist_is_an_error",
    "stop_kills_a_process_that_ignores_sigterm",
    "closing_ends_everything_and_may_be_repeated",
    "closing_the_cluster_kills_background_processes",
    "disks_can_be_swapped_and_wiped",
    # The container goes with its program, with its network and all that is in it.
    "a_client_placed_on_a_node_survives_a_kill",
    "run_returns_the_commands_output_and_exit_code",
    "a_command_that_does_not_end_is_killed",
}
"""Promises that need files or programs of ours on the node, or nodes that end with the run."""

IN_CI = {
    "a_partition_survives_process_restarts",
    "a_killed_node_is_gone_when_kill_returns",
    "a_paused_node_is_silent_and_answers_when_resumed",
    "packet_loss_survives_process_restarts",
}


@pytest.fixture(scope="module")
def lent(probes: None, on_the_engines_machine: OnTheEnginesMachine) -> Iterator[LentAdopted]:
    world = LentAdopted()
    yield world
    on_the_engines_machine(world.end())


@pytest.mark.parametrize(
    "check",
    mark_conformance_checks(
        [one for one in conformance.list_applicable_checks(Docker()) if one.name not in OURS],
        is_nightly=lambda check: check.name not in IN_CI,
    ),
)
def test_it_conforms(
    check: conformance.ConformanceCheck,
    lent: LentAdopted,
    on_the_engines_machine: OnTheEnginesMachine,
    tmp_path: Path,
) -> None:
    on_the_engines_machine(check(lent, tmp_path))


def test_a_command_runs_in_a_container_to_its_end_and_one_that_is_dead_says_so(
    lent: LentAdopted, on_the_engines_machine: OnTheEnginesMachine, tmp_path: Path
) -> None:
    async def scenario() -> None:
        cluster = await lent.open(NODES, tmp_path)
        assert (await cluster.run("n1", ["true"])).returncode == 255
        await cluster.start_again("n1")
        done = await cluster.run("n1", ["sh", "-c", "pwd; id -un; echo no >&2; exit 4"], user="nobody")
        assert (done.returncode, done.stdout, done.stderr) == (4, b"/srv\nnobody\n", b"no\n")
        with pytest.raises(TimeoutError):
            await cluster.run("n1", ["sleep", "1234"], timeout=0.3)
        assert b"sleep 1234" not in (await cluster.run("n1", ["ps", "ax"])).stdout
        with pytest.raises(SetupError):
            await cluster.run("n1", ["/no/such/program"])
        await cluster.close()

    on_the_engines_machine(scenario())


@pytest.mark.nightly
def test_a_cut_holds_on_every_network_that_two_containers_share_and_over_restarts(
    engine: PrivateEngine,
    lent: LentAdopted,
    on_the_engines_machine: OnTheEnginesMachine,
    tmp_path: Path,
) -> None:
    def beside(name: str) -> Any:
        (inspected,) = json.loads(engine.docker("inspect", name).stdout)
        return inspected["NetworkSettings"]["Networks"][BESIDE]["IPAddress"]

    async def passes(probes: ProbeClient, tag: str) -> bool:
        await probes.ask("n1", "send", beside(CONTAINERS[1]), tag, 5)
        await probes.ask("n2", "send", beside(CONTAINERS[0]), tag, 5)
        async with asyncio.timeout(PATIENCE_SECONDS):
            while tag not in await probes.ask("n1", "received"):
                pass  # the way back is whole, or is none
        return tag in await probes.ask("n2", "received")

    async def scenario() -> None:
        cluster = await lent.open(NODES, tmp_path)
        probes = ProbeClient(cluster)
        await probes.start()
        assert await passes(probes, "whole")
        await cluster.cut([("n1", "n2")])
        assert not await passes(probes, "cut")
        await cluster.kill("n2")
        await probes.start("n2")
        assert not await passes(probes, "restarted")
        await cluster.cut([])
        assert await passes(probes, "healed")
        await cluster.close()

    on_the_engines_machine(scenario())


# --- Whole runs


PUT = """
import base64, json, sys, time, urllib.request

key, value = (base64.b64encode(text).decode() for text in (b"price", b"not JSON \\xff"))
deadline = time.monotonic() + 30
while True:
    try:
        put = json.dumps({"key": key, "value": value}).encode()
        urllib.request.urlopen(f"http://{sys.argv[1]}:2379/v3/kv/put", put, timeout=5)
        break
    except OSError:
        if time.monotonic() > deadline:
            raise
        time.sleep(0.1)
"""
"""A client of somebody else's, with a value that is none of ours."""


@pytest.fixture
def etcd(
    engine: PrivateEngine, image: str, network: str, other_image: Callable[..., Path]
) -> Iterator[tuple[str, ...]]:
    """An etcd cluster as Compose makes one: members know each other by name, and have had other clients."""
    if shutil.which("etcd") is None:
        pytest.skip("etcd is not installed")
    built = engine.docker("build", "--tag=etcd", str(other_image("etcd")))
    assert built.returncode == 0, built.stderr
    names = tuple(f"shop-etcd-{number}" for number in (1, 2, 3))
    for name in names:
        arguments = {
            "name": name,
            "data-dir": "/data",
            "listen-client-urls": "http://0.0.0.0:2379",
            "advertise-client-urls": f"http://{name}:2379",
            "listen-peer-urls": "http://0.0.0.0:2380",
            "initial-advertise-peer-urls": f"http://{name}:2380",
            "initial-cluster": ",".join(f"{other}=http://{other}:2380" for other in names),
        }
        words = [f"--{option}={value}" for option, value in arguments.items()]
        start(engine, name, [f"--network={network}"], "etcd", "etcd", *words)
    client = ("run", "--rm", f"--network={network}", image, sys.executable, "-S", "-c", PUT, names[0])
    done = engine.docker(*client)
    assert done.returncode == 0, done.stderr
    yield names
    assert engine.docker("rm", "--force", "--volumes", *names).returncode == 0


def found(engine: PrivateEngine, names: Sequence[str]) -> list[Any]:
    """What matters of containers to their owner."""
    inspected = json.loads(engine.docker("inspect", *names).stdout)
    states = ("Running", "Paused", "Restarting", "Dead")
    return [
        [one["Id"], one["Config"], one["HostConfig"], *(one["State"][state] for state in states)]
        for one in inspected
    ]


@pytest.mark.nightly
@pytest.mark.parametrize("nemesis", ["kill", "partition", "pause", "partition,kill,pause"])
def test_etcd_in_somebody_elses_containers_keeps_its_promise_and_they_are_left_as_found(
    engine: PrivateEngine, etcd: tuple[str, ...], nemesis: str, tmp_path: Path
) -> None:
    before, rules = found(engine, etcd), cuts(engine)
    options = (f"--containers={','.join(etcd)}", "--system=etcd", "--workload=register")
    told = run_suite(engine, tmp_path, *options, f"--nemesis={nemesis}", "--time-limit=6", "--seed=1")
    assert "n1 is shop-etcd-1, n2 is shop-etcd-2, n3 is shop-etcd-3" in told
    assert "1 passed" in told
    assert found(engine, etcd) == before
    assert cuts(engine) == rules


@pytest.mark.nightly
def test_stale_reads_are_found_in_somebody_elses_containers_where_they_are_asked_for(
    engine: PrivateEngine, etcd: tuple[str, ...], tmp_path: Path
) -> None:
    options = (f"--containers={','.join(etcd)}", "--system=etcd", "--workload=register", "--reads=stale")
    told = run_suite(engine, tmp_path, *options, "--nemesis=partition")
    assert "register-partition  allowed" in told


# --- They are left as they were found

HARNESS = """
import asyncio, sys
from pathlib import Path
from splitbrain.harness.worlds.docker.cluster import Docker

async def main():
    world = Docker()
    world.options["containers"] = sys.argv[2]
    print("open", flush=True)
    cluster = await world.open(("n1", "n2", "n3"), Path(sys.argv[1]))
    await cluster.cut([("n1", "n2")])
    print("cut", flush=True)
    await cluster.pause("n3")
    print("pause", flush=True)
    await cluster.kill("n2")
    print("kill", flush=True)
    await asyncio.sleep(0.5)
    print("close", flush=True)
    await cluster.close()
    print("closed", flush=True)
    await asyncio.sleep(1000)

asyncio.run(main())
"""


@pytest.fixture
def sleepers(engine: PrivateEngine, image: str, network: str) -> Iterator[tuple[str, ...]]:
    """Three containers that do nothing; one is to be started again by the engine if it ends."""
    names = ("theirs-1", "theirs-2", "theirs-3")
    for name, policy in zip(names, ("no", "always", "no"), strict=True):
        options = (f"--network={network}", f"--restart={policy}", "--init")
        start(engine, name, options, image, "sleep", "100000")
    yield names
    assert engine.docker("rm", "--force", *names).returncode == 0


def await_found(engine: PrivateEngine, names: Sequence[str], before: list[Any]) -> None:
    deadline = time.monotonic() + 30
    while (now := found(engine, names)) != before:
        assert time.monotonic() < deadline, f"{now} instead of {before}"
        time.sleep(0.1)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        ("open", 0.5),
        ("open", 1.0),
        ("open", 2.0),
        ("cut", 0.0),
        ("pause", 0.0),
        ("pause", 0.05),
        ("kill", 0.0),
        ("close", 0.0),
        ("close", 0.2),
    ],
)
def test_containers_run_as_before_when_the_harness_was_killed(
    engine: PrivateEngine, sleepers: tuple[str, ...], line: str, seconds: float, tmp_path: Path
) -> None:
    before, left = found(engine, sleepers), engine.left()
    running, rules = engine.running(), cuts(engine)  # those of the cluster that conforms are among them
    kill_harness(HARNESS, [tmp_path, ",".join(sleepers)], line, seconds)
    engine.await_running(running)
    assert found(engine, sleepers) == before
    assert cuts(engine) == rules
    clean()
    assert engine.left() == left


def test_containers_run_as_before_when_the_hub_was_killed_with_the_harness_and_its_leftovers_are_removed(
    engine: PrivateEngine, sleepers: tuple[str, ...], tmp_path: Path
) -> None:
    before, left, rules = found(engine, sleepers), engine.left(), cuts(engine)

    async def scenario() -> None:
        cluster = await adopt(sleepers, tmp_path)
        await cluster.cut([("n1", "n2")])
        await cluster.pause("n1")
        await cluster.kill("n2")
        engine.docker("kill", f"splitbrain-{cluster.run_name}-hub")
        with pytest.raises(SetupError, match="clean --machines"):
            await cluster.close()

    asyncio.run(scenario())
    assert found(engine, sleepers) != before
    said = clean()
    assert "theirs-1" in said
    assert "theirs-2" in said
    assert "theirs-3" not in said
    assert found(engine, sleepers) == before
    assert cuts(engine) == rules
    assert engine.left() == left


async def adopt(names: Sequence[str], directory: Path) -> AdoptedCluster:
    world = Docker()
    world.options["containers"] = ",".join(names)
    cluster = await world.open([f"n{i + 1}" for i in range(len(names))], directory)
    assert isinstance(cluster, AdoptedCluster)
    return cluster


def test_a_container_that_crashes_and_is_started_again_by_the_engine_is_taken_over(
    engine: PrivateEngine, sleepers: tuple[str, ...], tmp_path: Path
) -> None:
    async def scenario() -> None:
        cluster = await adopt(sleepers, tmp_path)
        told: asyncio.Queue[Exit] = asyncio.Queue()
        cluster.on_exit(told.put_nowait)
        try:
            await cluster.run("n2", ["sh", "-c", "kill -KILL $(ps -o pid= -C sleep)"])
            async with asyncio.timeout(PATIENCE_SECONDS):
                assert await told.get() == Exit("n2", "killed by SIGKILL", expected=False)
                while not cluster.is_process_running("n2"):
                    assert (await cluster.run("n1", ["true"])).returncode == 0
            await cluster.pause("n2")
            await cluster.kill("n2")
            assert (await told.get()).expected
        finally:
            await cluster.close()

    before = found(engine, sleepers)
    asyncio.run(scenario())
    assert found(engine, sleepers) == before


# --- What cannot be


def test_a_second_run_with_the_same_container_is_refused_and_the_first_goes_on(
    engine: PrivateEngine, sleepers: tuple[str, ...], tmp_path: Path
) -> None:
    async def scenario() -> None:
        cluster = await adopt(sleepers[:2], tmp_path)
        try:
            with pytest.raises(SetupError, match="another run has the container theirs-2"):
                await adopt(sleepers[1:], tmp_path)
            assert (await cluster.run("n2", ["true"])).returncode == 0
        finally:
            await cluster.close()

    asyncio.run(scenario())


def test_containers_that_cannot_be_nodes_are_refused_with_the_remedy(
    engine: PrivateEngine, image: str, sleepers: tuple[str, ...]
) -> None:
    first = sleepers[0]
    start(engine, "odd-gone-once-killed", ["--rm", f"--network={NETWORK}"], image, "sleep", "1000")
    start(engine, "odd-host", ["--network=host"], image, "sleep", "1000")
    start(engine, "odd-elsewhere", [], image, "sleep", "1000")
    start(engine, "odd-paused", [f"--network={NETWORK}"], image, "sleep", "1000")
    engine.docker("pause", "odd-paused")
    start(engine, "odd-ended", [f"--network={NETWORK}"], image, "true")
    engine.docker("wait", "odd-ended")
    identity = engine.docker("inspect", "--format={{.Id}}", first).stdout.strip()
    refused = {
        "odd-nobody": "there is no container odd-nobody .*: docker ps",
        "odd-ended": "odd-ended does not run, it is exited: docker start odd-ended",
        "odd-paused": "odd-paused does not run, it is paused: docker unpause odd-paused",
        "odd-gone-once-killed": "created with --rm",
        "odd-host": "no network of its own .*: create it without --network",
        "odd-elsewhere": f"{first}, odd-elsewhere have no network in common: docker network connect",
        identity: f"is the container {first}, which is named already",
    }
    asked = Engine()
    try:
        for name, sentence in refused.items():
            with pytest.raises(SetupError, match=sentence):
                find_containers(asked, [first, name])
    finally:
        asked.close()
        engine.docker("rm", "--force", *(name for name in refused if name.startswith("odd-")))


def test_containers_need_no_world_beside_them_and_run_no_agent_but_their_own() -> None:
    options = run_options.build_parser().parse_args(["--containers=a,b,c"])
    resolve.choose_world(options)
    assert run_options.get_option_value(options, "world") == "docker"
    assert resolve.list_node_names(options) == ["n1", "n2", "n3"]
    validate.validate_options(options)
    for other in ("--agent=mine", "--image=mine", "--world=netns", "--nodes=4", "--containers=a,b,a"):
        wrong = run_options.build_parser().parse_args(["--containers=a,b,c", other])
        resolve.choose_world(wrong)
        with pytest.raises(run_options.WrongOption):
            validate.validate_options(wrong)
