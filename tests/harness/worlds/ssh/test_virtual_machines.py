"""The ssh world on real machines: kernels, clocks and networks of their own, behind a port of this machine's.

Here the harness reaches the nodes only by SSH, as it does machines of Vagrant's on VirtualBox.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.worlds import SetupError, Skew, conformance
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES
from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES
from splitbrain.harness.worlds.real.disk_faults import DISK_CAPABILITIES
from splitbrain.harness.worlds.ssh import upload as delivery
from splitbrain.harness.worlds.ssh import watchdog
from splitbrain.harness.worlds.ssh.cluster import (
    CAPABILITIES,
    HOST_CLOCK_CAPABILITIES,
    SHAPE_CAPABILITIES,
    Ssh,
)
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.virtual_machine import VirtualMachines
from tests.support.privileges import require_root

pytestmark = pytest.mark.nightly

ROOT = Path(__file__).parents[4]


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[VirtualMachines]:
    require_root("builds the virtual machines' image")
    made = VirtualMachines(tmp_path_factory.mktemp("machines"), ("n1", "n2", "n3"))
    yield made
    made.close()


@pytest.fixture(autouse=True)
def slow_machines(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Without the processor's help they need ten times as long for everything."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(conformance.suite, "SILENCE_SECONDS", 2.0)
    monkeypatch.setattr(conformance.suite, "PATIENCE_SECONDS", 40.0)
    monkeypatch.setattr(conformance.suite, "EXACT_MS", 5.0)
    monkeypatch.setattr(conformance.suite, "NOTHING_MS", 5.0)


@pytest.fixture(scope="module")
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner() as made:
        yield made


@pytest.fixture(scope="module")
def lent(machines: VirtualMachines, runner: asyncio.Runner) -> Iterator[Lent]:
    made = Lent(world(machines))
    yield made
    runner.run(made.end())


def world(machines: VirtualMachines) -> Ssh:
    made = Ssh()
    made.options["hosts"] = str(machines.config)
    return made


SHAPES = SHAPE_CAPABILITIES - {"message order"}
"""Holding messages needs iptables, which the machines lack."""
BESIDES = SHAPES | DISK_CAPABILITIES | RESET_CAPABILITIES | SYSCALL_CAPABILITIES
"""What Debian's kernels can do besides clocks, also those for clouds."""
CHECKS = [
    one
    for one in conformance.CHECKS
    if one.needs <= CAPABILITIES | SHAPES | RESET_CAPABILITIES | CLOCK_CAPABILITIES
]


def test_what_a_kernel_can_do_is_known_before_a_run(machines: VirtualMachines) -> None:
    there = world(machines)
    assert there.detect_extra_capabilities() == BESIDES | CLOCK_CAPABILITIES
    assert "iptables" in there.explain_missing_capabilities()["message order"]


@pytest.mark.parametrize("check", CHECKS, ids=str)
def test_it_conforms(
    check: conformance.ConformanceCheck,
    machines: VirtualMachines,
    lent: Lent,
    runner: asyncio.Runner,
    tmp_path: Path,
) -> None:
    if check.closes_cluster:
        runner.run(lent.end())  # one run has a host at a time
    try:
        runner.run(check(world(machines) if check.closes_cluster else lent, tmp_path))
    except SetupError as error:
        # Clients that open sockets of their own have no way from here, and are told of one.
        assert "clients" in check.needs
        assert "run the harness in the nodes' network" in str(error)


def test_a_machines_own_clock_is_set_off_and_right_again_at_the_end(
    machines: VirtualMachines, lent: Lent, runner: asyncio.Runner, tmp_path: Path
) -> None:
    there = world(machines)
    there.options["clocks"] = "hosts"

    def off(node: str) -> float:
        return float(machines.on(node, "date +%s")) - time.time()

    async def scenario() -> None:
        before = {node: off(node) for node in ("n1", "n2")}
        cluster = await there.open(("n1", "n2", "n3"), tmp_path)
        await conformance.ProbeClient(cluster).start("n1")
        for offset in (-7200.0, 7200.0):
            await cluster.set_clock("n1", Skew(offset))
            for told in (off("n1"), await cluster.read_clock("n1")):
                assert told is not None and abs(told - before["n1"] - offset) < 60.0
            assert abs(off("n2") - before["n2"]) < 60.0
        await cluster.close()  # which nobody told to set it right
        assert abs(off("n1") - before["n1"]) < 60.0

    runner.run(lent.end())
    assert there.detect_extra_capabilities() == BESIDES | HOST_CLOCK_CAPABILITIES
    runner.run(scenario())


SHAPING = """
import asyncio, sys
from pathlib import Path
from splitbrain.harness.worlds import Shape
from splitbrain.harness.worlds.ssh.cluster import Ssh

async def main():
    world = Ssh()
    world.options["hosts"] = sys.argv[1]
    cluster = await world.open(("n1", "n2", "n3"), Path(sys.argv[2]))
    await cluster.shape({("n1", "n2"): Shape(latency_ms=100)})
    print("shaped", flush=True)
    await asyncio.sleep(1000)

asyncio.run(main())
"""


def test_links_are_ordinary_again_when_the_harness_was_killed(
    machines: VirtualMachines, lent: Lent, runner: asyncio.Runner, tmp_path: Path
) -> None:
    runner.run(lent.end())
    command = [sys.executable, "-c", SHAPING, str(machines.config), str(tmp_path)]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as harness:
        assert harness.stdout is not None
        assert harness.stdout.readline() == "shaped\n"
        assert "delay 100ms" in machines.on("n1", "tc qdisc show")
        assert "netem" not in machines.on("n2", "tc qdisc show")
        harness.kill()
    deadline = time.monotonic() + watchdog.GONE_SECONDS + conformance.suite.PATIENCE_SECONDS
    while "netem" in machines.on("n1", "tc qdisc show"):
        assert time.monotonic() < deadline
        time.sleep(0.5)


NAMESPACES = """
import asyncio, subprocess, sys
from pathlib import Path
from splitbrain.harness.worlds import Shape, conformance
from splitbrain.harness.worlds.netns.cluster import Netns

conformance.suite.SILENCE_SECONDS, conformance.suite.PATIENCE_SECONDS = 2.0, 60.0
CHECKS = [
    "loss_and_duplication_affect_only_the_given_links",
    "late_datagrams_come_later_and_none_is_lost",
]

def queues():
    command = "for one in /proc/[0-9]*; do nsenter --net=$one/ns/net tc qdisc show; done"
    return subprocess.run(["sh", "-c", command], capture_output=True, text=True).stdout

async def main():
    cluster = await Netns().open(("n1", "n2", "n3"), Path(sys.argv[1]))
    await cluster.shape({("n1", "n2"): Shape(late=0.5, latency_ms=10), ("n3", "n2"): Shape(lost=0.1)})
    shaped = queues()
    assert "delay 10ms" in shaped and "loss 10%" in shaped, shaped
    # Kernels refuse a queue that doubles beside another one: then the switch does it.
    await cluster.shape({("n1", "n2"): Shape(twice=1.0), ("n3", "n2"): Shape(lost=1.0)})
    for name in CHECKS:
        check = next(one for one in conformance.CHECKS if one.name == name)
        await check.body(conformance.ProbeClient(cluster))
        await cluster.cut([])
        await cluster.shape({})
        assert "netem" not in queues()
        for node in cluster.nodes:
            await cluster.kill(node)
    await cluster.close()

print(Netns().get_traffic_shaper_name(), flush=True)
asyncio.run(main())
"""


def test_namespaces_have_their_links_shaped_by_netem_where_the_kernel_has_it(
    lent: Lent, runner: asyncio.Runner, tmp_path: Path
) -> None:
    async def scenario() -> None:
        cluster: Any = await lent.open(("n1", "n2", "n3"), tmp_path)
        home = cluster.get_home_directory("n1")
        path = f"PYTHONPATH={delivery.bundle_harness_for_upload().path}"
        python = ["env", path, "SPLITBRAIN_LIMITS=silence=150", "python3"]
        done = await cluster.run("n1", [*python, "-c", NAMESPACES, f"{home}/data"], 900)
        assert (done.returncode, done.stdout) == (0, b"netem\n"), done.stderr.decode()[-2000:]
        await cluster.close()

    runner.run(scenario())


def test_the_same_suite_runs_on_machines_as_vagrant_tells_of_them(
    machines: VirtualMachines, lent: Lent, runner: asyncio.Runner, tmp_path: Path
) -> None:
    runner.run(lent.end())
    command = [sys.executable, "-m", "pytest", "harness/", "--world=ssh", f"--hosts={machines.config}"]
    command += ["--nemesis=partition", "--workload=register", f"--store={tmp_path}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "1 passed" in done.stdout, done.stdout + done.stderr
    print(done.stdout)
