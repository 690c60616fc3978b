"""The docker world keeps every promise of `Cluster`, wherever its engine is, and those that are its own.

CI has the promises of `Cluster` and one whole run; SPLITBRAIN_NIGHTLY=1 has the rest.
"""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.support.remedies import suggest_python_install
from splitbrain.harness.worlds import InjectionError, SetupError, conformance
from splitbrain.harness.worlds.docker.cluster import Docker, DockerCluster
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES
from splitbrain.harness.worlds.resources import RESOURCE_CAPABILITIES
from tests.harness.worlds.conformance_cases import mark_conformance_checks
from tests.harness.worlds.docker.conftest import OnTheEnginesMachine
from tests.harness.worlds.docker.private_engine import PrivateEngine
from tests.harness.worlds.docker.runs import ROOT, clean, cuts, kill_harness, run_suite
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.usage_cases import check_usage
from tests.support.privileges import require_root


def with_cluster(directory: Path, body: Callable[[DockerCluster], Any], image: Path | None = None) -> None:
    async def scenario() -> None:
        world = Docker()
        world.options["image"] = None if image is None else str(image)
        cluster = await world.open(("n1", "n2", "n3"), directory)
        assert isinstance(cluster, DockerCluster)
        try:
            await body(cluster)
        finally:
            await cluster.close()

    asyncio.run(scenario())


# --- Conformance


@pytest.fixture(scope="module")
def lent(on_the_engines_machine: OnTheEnginesMachine) -> Iterator[Lent]:
    world = Lent(Docker())
    yield world
    on_the_engines_machine(world.end())


@pytest.mark.parametrize(
    "check",
    mark_conformance_checks(
        conformance.list_applicable_checks(
            Docker(), CLOCK_CAPABILITIES | RESOURCE_CAPABILITIES | RESET_CAPABILITIES
        )
    ),
)
def test_it_conforms(
    check: conformance.ConformanceCheck,
    lent: Lent,
    on_the_engines_machine: OnTheEnginesMachine,
    tmp_path: Path,
) -> None:
    world = Docker() if check.closes_cluster else lent
    on_the_engines_machine(check(world, tmp_path))


@pytest.mark.nightly
def test_several_runs_go_on_side_by_side(on_the_engines_machine: OnTheEnginesMachine, tmp_path: Path) -> None:
    async def test(check: conformance.ConformanceCheck, places: asyncio.Semaphore) -> None:
        async with places:
            (tmp_path / check.name).mkdir()
            await check(Docker(), tmp_path / check.name)

    async def test_all() -> None:
        places = asyncio.Semaphore(4)
        await asyncio.gather(*(test(check, places) for check in conformance.list_applicable_checks(Docker())))

    on_the_engines_machine(test_all())


ELSEWHERE = (
    "a_started_process_serves_clients_and_has_its_environment",
    "a_killed_node_is_gone_when_kill_returns",
    "a_client_with_sockets_of_its_own_reaches_every_node",
    "clients_are_never_cut",
)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "check",
    [
        pytest.param(check, id=check.name)
        for check in conformance.list_applicable_checks(Docker())
        if check.name in ELSEWHERE
    ],
)
def test_it_conforms_on_an_engine_whose_network_is_elsewhere(
    check: conformance.ConformanceCheck, engine: PrivateEngine, tmp_path: Path
) -> None:
    asyncio.run(check(Docker(), tmp_path))


def test_what_shapes_links_is_known_before_a_run(engine: PrivateEngine) -> None:
    assert Docker().get_traffic_shaper_name() == Netns().get_traffic_shaper_name(), "it is the same kernel"


# --- Whole runs


def test_the_agent_of_this_project_runs_in_it_without_any_image(
    engine: PrivateEngine, tmp_path: Path
) -> None:
    options = ("--world=docker", "--nemesis=partition", "--workload=register", "--time-limit=6")
    told = run_suite(engine, tmp_path, *options)
    assert "proconsul in world docker" in told
    assert "1 passed" in told


# --- Other images


@pytest.mark.nightly
def test_nodes_are_made_from_any_image_and_have_its_environment(
    engine: PrivateEngine, other_image: Callable[..., Path], tmp_path: Path
) -> None:
    async def body(cluster: DockerCluster) -> None:
        done = await cluster.run("n1", ["sh", "-c", "echo $KIND $HOSTNAME; ls /usr/bin; cat /etc/hosts"])
        assert done.stdout.startswith(b"other")
        assert b"python" not in done.stdout
        assert f"{cluster.address('n2')}\tn2".encode() in done.stdout
        await cluster.cut([("n1", "n2")])

    with_cluster(tmp_path, body, other_image())


@pytest.mark.nightly
@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_another_system_runs_in_its_own_image(
    engine: PrivateEngine, other_image: Callable[..., Path], tmp_path: Path
) -> None:
    image = other_image("etcd")
    told = run_suite(
        engine,
        tmp_path / "store",
        *(f"--image={image}", "--system=etcd", "--workload=register", "--nemesis=partition", "--nodes=3"),
    )
    assert "1 passed" in told


# --- Nothing is left

HARNESS = """
import asyncio, sys
from pathlib import Path
from splitbrain.harness.worlds.conformance import ProbeClient
from splitbrain.harness.worlds.docker.cluster import Docker

async def main():
    print("open", flush=True)
    cluster = await Docker().open(("n1", "n2", "n3"), Path(sys.argv[1]))
    await ProbeClient(cluster).start()
    await cluster.cut([("n1", "n2")])
    print("cut", flush=True)
    await cluster.pause("n3")
    print("pause", flush=True)
    await asyncio.sleep(0.5)
    print("close", flush=True)
    await cluster.close()
    print("closed", flush=True)
    await asyncio.sleep(1000)

asyncio.run(main())
"""


@pytest.fixture
def somebody_elses(engine: PrivateEngine, image: str) -> Iterator[None]:
    """A container and a network that are not ours, though their names look so."""
    names = ["splitbrain-theirs-hub", "splitbrain-theirs-network"]
    assert engine.docker("network", "create", names[1]).returncode == 0
    options = ("--detach", f"--name={names[0]}", f"--network={names[1]}", "--entrypoint=sleep")
    assert engine.docker("run", *options, image, "1000").returncode == 0
    yield
    assert engine.docker("rm", "--force", names[0]).returncode == 0
    assert engine.docker("network", "rm", names[1]).returncode == 0


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        ("open", 0.3),
        ("open", 0.8),
        ("open", 1.5),
        ("cut", 0.0),
        ("pause", 0.0),
        ("close", 0.0),
        ("close", 0.1),
    ],
)
def test_a_harness_that_was_killed_has_stopped_and_healed_all_and_the_rest_is_removed(
    engine: PrivateEngine, somebody_elses: None, line: str, seconds: float, tmp_path: Path
) -> None:
    # Somebody else's, and those of a run that goes on: the cluster that conforms, if that was tested.
    others, running, rules = engine.left(), engine.running(), cuts(engine)
    kill_harness(HARNESS, [tmp_path], line, seconds)
    engine.await_running(running)
    assert cuts(engine) == rules
    clean()
    assert engine.left() == others


@pytest.mark.nightly
def test_cuts_whose_hub_was_killed_are_removed(
    engine: PrivateEngine, somebody_elses: None, tmp_path: Path
) -> None:
    rules = cuts(engine)

    async def body(cluster: DockerCluster) -> None:
        await cluster.cut([("n1", "n2")])
        engine.docker("kill", f"splitbrain-{cluster.run_name}-hub")
        assert cuts(engine) != rules
        with pytest.raises(InjectionError, match="hub"):
            await cluster.cut([])

    with_cluster(tmp_path, body)
    assert "cuts of run" in clean()
    assert cuts(engine) == rules


# --- What is lacking


def test_an_engine_that_does_not_answer_or_refuses_this_user_is_told_with_the_remedy(
    engine: PrivateEngine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    ask = "from splitbrain.harness.worlds.docker.cluster import Docker; print(Docker().find_setup_problem())"
    drop = "import os, docker; os.setgroups([]); os.setgid(65534); os.setuid(65534); "
    forbidden = subprocess.run(
        [sys.executable, "-c", f"import splitbrain.harness.worlds.docker.cluster; {drop}{ask}"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert "may not use the Docker engine" in forbidden.stdout, forbidden.stderr
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/nobody")
    assert "(No such file or directory): start it" in str(Docker().find_setup_problem())
    monkeypatch.setenv("DOCKER_HOST", "tcp://127.0.0.1:1")
    assert "(Connection refused): start it" in str(Docker().find_setup_problem())
    monkeypatch.setitem(sys.modules, "docker", None)
    assert suggest_python_install("docker") in str(Docker().find_setup_problem())


def test_an_image_that_nobody_has_and_a_program_that_is_in_none_are_told_with_the_remedy(
    engine: PrivateEngine, tmp_path: Path
) -> None:
    async def scenario() -> None:
        world = Docker()
        world.options["image"] = "127.0.0.1:1/no/such:image"
        with pytest.raises(SetupError, match=r"cannot get the image 127\.0\.0\.1:1/.*docker load"):
            await world.open(("n1",), tmp_path)

    asyncio.run(scenario())

    async def body(cluster: DockerCluster) -> None:
        with pytest.raises(SetupError, match=r"cannot start etcd on n1.*--image"):
            await cluster.start("n1", ["etcd"], {})

    with_cluster(tmp_path, body)


@pytest.mark.nightly
def test_clients_that_need_this_machines_files_are_refused_where_the_engine_does_not_see_them(
    engine: PrivateEngine, tmp_path: Path
) -> None:
    # A folder in a mount namespace of its own is as good as one on another machine.
    harness = """
import asyncio, sys
from pathlib import Path
from splitbrain.harness.worlds.docker.cluster import Docker

async def main():
    cluster = await Docker().open(("n1",), Path(sys.argv[1]) / "run")
    try:
        await cluster.create_client_in_network(dict)
    finally:
        await cluster.close()

asyncio.run(main())
"""
    shell = 'mount -t tmpfs tmpfs "$1"; exec "$2" -c "$3" "$1"'
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-c", shell, "sh", tmp_path, sys.executable, harness],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert "does not see this machine's files" in done.stderr.splitlines()[-1], done.stderr


@pytest.mark.nightly
def test_a_full_disk_of_the_engine_is_told_and_what_a_broken_build_left_is_removed(
    monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory, tmp_path: Path
) -> None:
    require_root("mounts a small disk")
    small = tmp_path_factory.mktemp("small")  # a socket's path must be short
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=130m", "tmpfs", small], check=True)
    try:
        full = PrivateEngine(small)
        try:
            monkeypatch.setenv("DOCKER_HOST", full.url)
            monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
            with pytest.raises(SetupError, match=r"^the disk of the Docker engine .* is full.*df shows"):
                asyncio.run(Docker().open(("n1",), tmp_path))
            assert "removed image" in clean()
            assert full.docker("images", "--all", "--quiet").stdout == ""
        finally:
            full.close()
    finally:
        subprocess.run(["umount", "--lazy", small], check=True)


@pytest.mark.nightly
def test_processes_are_sampled(engine: PrivateEngine, tmp_path: Path) -> None:
    with_cluster(tmp_path, check_usage)
