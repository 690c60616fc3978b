"""Whatever becomes of the harness, nothing of it stays on a host: no process, no cut, no full disk."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from splitbrain.harness.worlds import conformance
from splitbrain.harness.worlds.ssh import boot, hosts, program, watchdog
from splitbrain.harness.worlds.ssh.cluster import SshCluster
from splitbrain.harness.worlds.ssh.connection import SshConnection
from tests.harness.worlds.ssh.clients import Plain
from tests.harness.worlds.ssh.conftest import Run, idle, until
from tests.harness.worlds.ssh.lab import STRANGER, Lab

ROOT = Path(__file__).parents[4]
BOOT = Path(boot.__file__).read_text()

HARNESS = """
import asyncio, sys
from pathlib import Path
from splitbrain.harness.worlds import Shape
from splitbrain.harness.worlds.conformance import ProbeClient
from splitbrain.harness.worlds.ssh import watchdog
from splitbrain.harness.worlds.ssh.cluster import Ssh

watchdog.GONE_SECONDS = 2.0

async def main():
    world = Ssh()
    world.options["hosts"] = sys.argv[2]
    print("open", flush=True)
    cluster = await world.open(("n1", "n2", "n3"), Path(sys.argv[1]))
    print("upload", flush=True)
    await ProbeClient(cluster).start()
    await cluster.cut([("n1", "n2")])
    await cluster.shape({("n2", "n3"): Shape(lost=0.5)})
    print("cut", flush=True)
    await cluster.pause("n3")
    print("pause", flush=True)
    await asyncio.sleep(0.5)
    print("close", flush=True)
    await cluster.close()
    await asyncio.sleep(1000)

asyncio.run(main())
"""


def await_peace(lab: Lab, seconds: float = 30) -> None:
    """Wait until nothing of ours runs on any host, or is about to for a connection, and links are whole."""
    deadline = time.monotonic() + seconds
    busy = (
        "pgrep -a python; pgrep -af '@n[o]tty'; "
        "nft list ruleset | grep splitbrain; ls -A /var/lib/splitbrain 2>/dev/null"
    )
    while found := [said for name in lab.names if (said := lab.on(name, busy))]:
        assert time.monotonic() < deadline, found
        time.sleep(0.05)


@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        pytest.param("open", 0.4, marks=pytest.mark.nightly),
        pytest.param("upload", 0.5, marks=pytest.mark.nightly),
        pytest.param("cut", 0.0, marks=pytest.mark.nightly),
        ("pause", 0.0),
        pytest.param("close", 0.05, marks=pytest.mark.nightly),
    ],
)
def test_a_harness_that_was_killed_has_stopped_and_healed_all_and_the_rest_is_removed(
    lab: Lab, free: None, line: str, seconds: float, tmp_path: Path
) -> None:
    clean = [sys.executable, "-m", "splitbrain.harness.cli", "clean", "--machines"]
    if line == "open":  # it may be killed before it notes a host on which earlier tests have left files
        command = lab.inside([*clean, f"--hosts={lab.config}"])
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        # The exit code also says whether a Docker engine answered.
        assert "ssh: looking at web1" in done.stdout and "clean: ssh" not in done.stderr, done.stderr
    theirs = "nft add table inet splitbrains; nohup sleep 999 >/dev/null 2>&1 & echo >/var/cache/theirs"
    lab.on("web1", theirs)
    command = lab.inside([sys.executable, "-c", HARNESS, str(tmp_path), str(lab.config)])
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as harness:
        assert harness.stdout is not None
        while harness.stdout.readline() != f"{line}\n":
            assert harness.poll() is None
        time.sleep(seconds)
        harness.kill()
    lab.on("web1", "nft delete table inet splitbrains")
    await_peace(lab)
    done = subprocess.run(lab.inside(clean), cwd=ROOT, capture_output=True, text=True, check=False)
    if line != "open":  # else it may not have got so far
        assert "ssh: removed /var/cache/splitbrain of web1" in done.stdout, done.stderr
    left = "find /run /var/cache /var/lib -name '*splitbrain*'"
    for name in lab.names:
        assert lab.on(name, left) == ""
    assert "sleep 999" in lab.on("web1", "pgrep -a sleep; rm /var/cache/theirs; pkill sleep")


def test_hosts_that_are_named_are_cleaned_alone_and_a_mount_point_is_emptied(lab: Lab, free: None) -> None:
    folder = "/var/lib/splitbrain"
    lab.on("web1", f"mkdir -p {folder}; mount -t tmpfs tmpfs {folder}; touch {folder}/left")
    command = [sys.executable, "-m", "splitbrain.harness.cli", "clean", "--machines", f"--hosts={lab.config}"]
    try:
        done = subprocess.run(
            lab.inside(command),
            cwd=ROOT,
            capture_output=True,
            text=True,
            check=False,
        )
        assert f"ssh: looking at web1 (root@{lab.address('web1')}:22)" in done.stdout, done.stderr
        assert "ssh: removed /var/lib/splitbrain of web1" in done.stdout, done.stderr
        assert lab.on("web1", f"ls -A {folder}") == ""
    finally:
        lab.on("web1", f"umount {folder}; rmdir {folder}")


def test_one_that_is_killed_before_its_first_word_leaves_no_process(lab: Lab, free: None, run: Run) -> None:
    async def main() -> None:
        begun = program.RemoteProgram(SshConnection("n1", hosts.load_hosts(str(lab.config))[0]))
        await until(lambda: lab.on("web1", "pgrep python") != "")
        begun._remote.close()

    run(main())
    await_peace(lab)


def test_an_upload_whose_harness_has_no_power_any_more_keeps_nobody_out(
    lab: Lab, opened: Callable[..., None], run: Run
) -> None:
    begun: list[program.RemoteProgram] = []

    async def main() -> None:
        upload = program.RemoteProgram(SshConnection("n1", hosts.load_hosts(str(lab.config))[0]))
        begun.append(upload)
        upload.write(repr(BOOT).encode() + b"\n")
        upload.read_host_description()
        upload.send_json({"folders": ["libraries-0123"], "main": None, "arguments": None})
        assert upload.read_json() == ["libraries-0123"]

    run(main())
    opened(idle)
    begun[0]._remote.close()


@pytest.mark.nightly
def test_a_system_that_says_much_and_a_harness_that_writes_much_do_not_wait_for_each_other(
    lab: Lab, opened: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watchdog, "GONE_SECONDS", 3.0)

    async def body(cluster: SshCluster) -> None:
        flood = (
            "for i in 1 2 3; do timeout 4 cat /dev/zero & timeout 4 cat /dev/zero >&2 & done; wait; sleep 99"
        )
        await cluster.start("n1", ["sh", "-c", flood], {})
        async with asyncio.timeout(30):
            for _ in range(20):
                await asyncio.gather(*(cluster.write("n1", f"data/{i}", bytes(100_000)) for i in range(10)))
        assert cluster.is_process_running("n1")
        cluster.get_log_path("n1").unlink()

    opened(body)
    await_peace(lab)


@pytest.mark.parametrize("visited", [True, pytest.param(False, marks=pytest.mark.nightly)])
def test_all_ends_where_the_network_has_ended_silently(
    visited: bool, lab: Lab, opened: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watchdog, "GONE_SECONDS", 2.0)

    async def body(cluster: SshCluster) -> None:
        if visited:
            client = await cluster.create_client_in_network(Plain, at="n1")
            assert await client.ask() == 42
        lab.on("web1", "ip link set eth0 down")
        try:
            await until(lambda: lab.on("web1", "pgrep python") == "")
        finally:
            lab.on("web1", "ip link set eth0 up")

    opened(body)


def test_cuts_of_a_run_whose_processes_were_all_killed_are_gone_in_the_next(
    lab: Lab, opened: Callable[..., None]
) -> None:
    async def cut(cluster: SshCluster) -> None:
        await cluster.cut([("n1", "n2")])
        lab.on("web2", "pkill -KILL python")

    async def look(cluster: SshCluster) -> None:
        probes = conformance.ProbeClient(cluster)
        await probes.start("n1", "n2")
        await probes.assert_only_links_work([("n1", "n2"), ("n2", "n1")])

    opened(cut)
    opened(look)


@pytest.mark.nightly
def test_a_system_that_leaves_many_files_is_no_lost_connection(
    opened: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watchdog, "SILENT_SECONDS", 2.5)  # of the harness: fewer files will do
    noted: list[str] = []
    monkeypatch.setattr(SshCluster, "_report_and_log", lambda cluster, line: noted.append(line))

    async def body(cluster: SshCluster) -> None:
        fill = ["sh", "-c", "cd data && seq 400000 | xargs touch"]
        (await cluster.run("n1", fill, timeout=60)).check()

    opened(body)
    assert not noted


def test_a_host_that_is_full_is_not_filled_further(lab: Lab, opened: Callable[..., None]) -> None:
    lab.on("web1", "mount -t tmpfs -o size=300k tmpfs /var/cache")
    try:
        with pytest.raises(Exception, match="No space left"):
            opened(idle)
        assert lab.on("web1", "ls -A /var/cache/splitbrain") == ""
    finally:
        lab.on("web1", "umount /var/cache")


def test_a_host_whose_clock_is_set_while_a_run_goes_on_keeps_the_agent(
    lab: Lab, opened: Callable[..., None]
) -> None:
    """One without a battery begins in 1970, until it has heard the time."""

    async def body(cluster: SshCluster) -> None:
        command = [*cluster.get_python_command("n1"), "-c", "import msgspec"]
        (await cluster.run("n1", command)).check()
        lab.on("web1", "touch -d 1970-01-02 /var/cache/splitbrain/*")
        lab.on("web1", "pkill -KILL -f 'sshd: root@'")
        await cluster.cut([])
        (await cluster.run("n1", command)).check()

    opened(body)


def test_a_command_for_another_user_runs_while_the_system_has_files_come_and_go(
    opened: Callable[..., None],
) -> None:
    async def body(cluster: SshCluster) -> None:
        churn = "cd data; while :; do for i in 1 2 3 4 5 6 7 8 9; do : >f$i; done; rm f*; done"
        await cluster.start("n1", ["sh", "-c", churn], {}, STRANGER)
        for _ in range(50):
            (await cluster.run("n1", ["true"], user=STRANGER)).check()

    opened(body)
