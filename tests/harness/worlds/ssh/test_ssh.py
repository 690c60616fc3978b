"""The ssh world keeps every promise of `Cluster`, whichever way leads to its hosts."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from splitbrain.harness.worlds import SetupError, conformance, linux
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES
from splitbrain.harness.worlds.ssh import hosts
from splitbrain.harness.worlds.ssh.cluster import CAPABILITIES, SHAPE_CAPABILITIES, SshCluster
from tests.harness.worlds.conformance_cases import mark_conformance_checks
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.ssh.conftest import Run, until, world
from tests.harness.worlds.ssh.lab import STRANGER, USER, Lab
from tests.harness.worlds.usage_cases import check_usage

ROOT = Path(__file__).parents[4]


CHECKS = [
    one
    for one in conformance.CHECKS
    if one.needs <= CAPABILITIES | SHAPE_CAPABILITIES | CLOCK_CAPABILITIES | RESET_CAPABILITIES
]
"""Every kernel has something that shapes links: here it is netfilter's queues, or netem."""


@pytest.mark.parametrize("check", mark_conformance_checks(one for one in CHECKS if not one.closes_cluster))
def test_it_conforms(check: conformance.ConformanceCheck, lent: Lent, run: Run, tmp_path: Path) -> None:
    run(check(lent, tmp_path))


@pytest.mark.parametrize("check", [one for one in CHECKS if one.closes_cluster], ids=str)
def test_it_ends_as_it_must(
    check: conformance.ConformanceCheck, lab: Lab, free: None, run: Run, tmp_path: Path
) -> None:
    run(check(world(lab.config), tmp_path))


def test_what_shapes_links_is_known_before_a_run(lab: Lab, run: Run) -> None:
    async def ask() -> None:
        there = world(lab.config)
        assert (
            there.detect_extra_capabilities() >= SHAPE_CAPABILITIES | CLOCK_CAPABILITIES | RESET_CAPABILITIES
        )
        netem = Netns().get_traffic_shaper_name() == "netem"
        assert there.get_traffic_shaper_name() == (
            "netem" if netem else "netfilter's queues, since the kernel has no netem"
        )

    run(ask())


# --- Whole runs


@pytest.mark.parametrize(
    ("options", "summary"),
    [
        (("--time-limit=6",), "1 passed"),
        pytest.param(("--reads=stale",), "Stale read on key", marks=pytest.mark.nightly),
        pytest.param(("--system=etcd",), "1 passed", marks=pytest.mark.nightly),
    ],
    ids=["proconsul", "stale reads", "etcd"],
)
def test_the_same_suite_runs_on_hosts(
    options: tuple[str, ...], summary: str, lab: Lab, free: None, tmp_path: Path
) -> None:
    command = [sys.executable, "-m", "pytest", "harness/", "--world=ssh", f"--hosts={lab.config}"]
    command += ["-v", "--nemesis=partition", "--workload=register", f"--store={tmp_path}", *options]
    done = subprocess.run(lab.inside(command), cwd=ROOT, capture_output=True, text=True, check=False)
    assert summary in done.stdout, done.stdout + done.stderr
    before_faults, main_phase, _ = done.stdout.partition(" s  main ")
    assert main_phase, done.stdout
    for host in hosts.load_hosts(str(lab.config)):
        assert host.describe() in before_faults, done.stdout


# --- Ways to a host


def test_hosts_behind_another_one_are_reached_by_an_ordinary_user_with_sudo(
    lab: Lab, opened: Callable[..., None], tmp_path: Path
) -> None:
    file = tmp_path / "config"
    behind = "".join(f"{lab.settings(name, USER).rstrip()}\n  ProxyJump web1\n" for name in ("web2", "web3"))
    file.write_text(behind + lab.settings("web1"))

    async def body(cluster: SshCluster) -> None:
        probes = conformance.ProbeClient(cluster)
        await probes.start("n1", "n2")
        assert await probes.find_working_links([("n1", "n2"), ("n2", "n1")]) == {("n1", "n2"), ("n2", "n1")}
        assert (await cluster.run("n1", ["id", "-un"])).stdout == b"root\n"
        assert (await cluster.run("n1", ["id", "-un"], user=STRANGER)).stdout == f"{STRANGER}\n".encode()
        # What a client asks for travels by SSH, which no cut touches.
        await cluster.cut([("n1", "n2"), ("n2", "n1")])
        assert await probes.ask("n2", "pid")

    opened(body, world(file))


def test_a_host_is_cut_off_by_the_address_that_was_said_too(
    lab: Lab, opened: Callable[..., None], tmp_path: Path
) -> None:
    """As with the public addresses of clouds, which the host itself does not have."""
    public = "198.18.77.101"
    link = lab.on("web1", "ip -o link show eth0").partition("link/ether ")[2].split()[0]
    lab.on(
        "web1",
        "nft 'add table ip nat; add chain ip nat pre { type nat hook prerouting priority -100; }; "
        "add chain ip nat post { type nat hook postrouting priority 100; }; "
        f"add rule ip nat pre ip daddr {public} dnat to {lab.address('web1')}; "
        f"add rule ip nat post ip daddr {lab.address('web2')} snat to {public}'",
    )
    lab.on("web2", f"ip neigh replace {public} lladdr {link} dev eth0 nud permanent")
    common = f"user=root key={lab.key} known_hosts={lab.known_hosts}"
    file = tmp_path / "inventory"
    file.write_text(
        f"web1 host={lab.address('web1')} address={public} {common}\n"
        f"web2 host={lab.address('web2')} {common}\n"
    )

    async def body(cluster: SshCluster) -> None:
        probes = conformance.ProbeClient(cluster)
        await probes.start("n1", "n2")
        await probes.assert_only_links_work([("n1", "n2"), ("n2", "n1")])
        await cluster.cut([("n1", "n2")])
        await probes.assert_only_links_work([("n2", "n1")])

    try:
        opened(body, world(file))
    finally:
        lab.on("web1", "nft delete table ip nat")


def test_a_harness_on_a_nodes_own_host_is_not_cut_off_with_it(lab: Lab, free: None, tmp_path: Path) -> None:
    async def scenario() -> None:
        cluster = await world(lab.config).open(("n1", "n2"), tmp_path)
        try:
            probes = conformance.ProbeClient(cluster)
            await probes.start("n1", "n2")
            await cluster.cut([("n1", "n2")])
            assert await probes.ask("n2", "pid")
        finally:
            await cluster.close()

    failures: list[BaseException] = []

    def live() -> None:
        network = os.open(f"/proc/{lab.pid('web1')}/ns/net", os.O_RDONLY)
        linux.setns(network, linux.CLONE_NEWNET)
        os.close(network)
        try:
            asyncio.run(scenario())
        except BaseException as error:
            failures.append(error)

    thread = threading.Thread(target=live)
    thread.start()
    thread.join()
    assert not failures, repr(failures[0])


def test_a_file_is_written_whatever_its_size(opened: Callable[..., None]) -> None:
    async def body(cluster: SshCluster) -> None:
        data = os.urandom(1_000_000)
        await cluster.write("n1", "data/large", data)
        assert await cluster.read("n1", "data/large") == data

    opened(body, None, ["n1"])


def test_a_process_that_starts_too_late_is_ended(
    lab: Lab, opened: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.harness.worlds.real.control._ANSWER_TIMEOUT_SECONDS", 1.0)

    async def body(cluster: SshCluster) -> None:
        lab.on("web1", "pkill -STOP python")
        try:
            with pytest.raises(SetupError, match="has not answered 'spawn' for 1 s"):
                await cluster.start("n1", ["sleep", "1000"], {})
        finally:
            lab.on("web1", "pkill -CONT python")
        monkeypatch.undo()
        await until(lambda: lab.on("web1", "pgrep sleep") == "")
        assert not cluster.is_process_running("n1")

    opened(body, None, ["n1"])


def test_who_opens_a_shell_goes_the_same_way_as_the_harness(lab: Lab, tmp_path: Path) -> None:
    file = tmp_path / "config"
    file.write_text(f"{lab.settings('web2', USER).rstrip()}\n  ProxyJump web1\n\n" + lab.settings("web1"))
    (host,) = hosts.load_hosts(str(file))
    done = subprocess.run(
        lab.inside([*host.build_ssh_command(), "echo $USER $SSH_CONNECTION"]), capture_output=True, text=True
    )
    assert done.stdout.split()[:2] == [USER, lab.address("web1")], done.stderr


@pytest.mark.nightly
def test_processes_are_sampled(opened: Callable[..., None]) -> None:
    opened(check_usage, None, ["n1"])
