"""Faults at system calls in the netns world, as the node's processes see them."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES, SyscallFault
from splitbrain.harness.file_patterns import classify_file
from splitbrain.harness.worlds import InjectionError, conformance
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.real.disk_faults import DISK_CAPABILITIES
from splitbrain.harness.worlds.syscall_numbers import get_architecture
from tests.harness.worlds.lent import Lent
from tests.support.privileges import require_fuse, require_syscall_faults

CHECKS = [one for one in conformance.CHECKS if one.needs & SYSCALL_CAPABILITIES]


def make_world(needed: frozenset[str]) -> Netns:
    require_syscall_faults()
    world = Netns()
    world.needed = needed
    return world


@pytest.fixture(scope="module", params=["plain disk", pytest.param("FUSE disk", marks=pytest.mark.nightly)])
def run_check(
    request: pytest.FixtureRequest,
) -> Iterator[Callable[[conformance.ConformanceCheck, Path], None]]:
    needed = SYSCALL_CAPABILITIES
    if request.param == "FUSE disk":
        require_fuse()
        needed |= DISK_CAPABILITIES
    lent = Lent(make_world(needed))
    with asyncio.Runner() as runner:
        yield lambda check, directory: runner.run(check(lent, directory))
        runner.run(lent.end())


@pytest.mark.parametrize("check", CHECKS, ids=str)
def test_it_conforms(
    check: conformance.ConformanceCheck,
    run_check: Callable[[conformance.ConformanceCheck, Path], None],
    tmp_path: Path,
) -> None:
    run_check(check, tmp_path)


PROGRAM = """
import os
os.mkdir("data/wal")
os.symlink("data/wal", "link")
directory = os.open("data/wal", os.O_RDONLY)
file = os.open(b"data/wal/00af1.tmp", os.O_WRONLY | os.O_CREAT)
os.write(file, b"a"), os.pwrite(file, b"b", 1), os.writev(file, [b"c"]), os.pwritev(file, [b"d"], 3)
os.fsync(file), os.fdatasync(file)
os.mkdir("old", dir_fd=directory), os.rmdir("link/old")
os.mkdir("link/old"), os.rmdir("old", dir_fd=directory)
os.rename("00af1.tmp", "1.log", src_dir_fd=directory, dst_dir_fd=directory)
os.rename("link/1.log", os.getcwd() + "/link/2.log")
os.unlink("link/2.log"), os.fsync(file)
os.write(os.open(b"data/\\xff", os.O_WRONLY | os.O_CREAT), b"e")
os.write(os.open("database", os.O_WRONLY | os.O_CREAT), b"outside")
os.write(os.pipe()[1], b"no file")
"""


@pytest.mark.parametrize("user", [None, "nobody"])
def test_every_form_of_a_call_is_counted_for_its_file(user: str | None, tmp_path: Path) -> None:
    async def scenario() -> None:
        cluster = await make_world(SYSCALL_CAPABILITIES).open(("n1",), tmp_path)
        try:
            exited = asyncio.Event()
            cluster.on_exit(lambda _: exited.set())
            await cluster.start("n1", [*cluster.get_python_command("n1"), "-S", "-c", PROGRAM], {}, user)
            await asyncio.wait_for(exited.wait(), 60)
            assert [(one.status, one.expected) for one in cluster.exits] == [("exit status 0", False)]
            counts = await cluster.count_file_calls("n1")
            assert {(one.call, one.file): one.at_startup + one.later for one in counts} == {
                ("mkdir", "wal"): 1,
                ("unlink", "wal/#.log"): 1,
                ("mkdir", "wal/old"): 2,
                ("unlink", "wal/old"): 2,
                ("write", "wal/#.tmp"): 4,
                ("sync", "wal/#.tmp"): 2,
                ("rename", "wal/#.log"): 2,
                ("sync", "wal/#.log"): 1,
                ("write", "\N{REPLACEMENT CHARACTER}"): 1,
            }
        finally:
            await cluster.close()

    asyncio.run(scenario())


@pytest.mark.parametrize(("needed", "added"), [((), 0), (("sync trap",), 1)])
def test_only_the_calls_that_the_run_needs_are_watched(
    needed: tuple[str, ...], added: int, tmp_path: Path
) -> None:
    def count_filters(status: str) -> int:
        return int(status.partition("Seccomp_filters:")[2].split()[0])

    own = count_filters(Path("/proc/self/status").read_text())

    async def scenario() -> None:
        cluster = await make_world(frozenset(needed)).open(("n1",), tmp_path)
        try:
            exited = asyncio.Event()
            cluster.on_exit(lambda _: exited.set())
            program = f"print(open('/proc/self/status').read())\n{PROGRAM}"
            await cluster.start("n1", [*cluster.get_python_command("n1"), "-S", "-c", program], {})
            await asyncio.wait_for(exited.wait(), 60)
            assert count_filters(cluster.get_log_path("n1").read_text()) == own + added
            assert {f"{one.call} trap" for one in await cluster.count_file_calls("n1")} == set(needed)
            with pytest.raises(InjectionError, match="cannot hold, fail or kill at a write"):
                await cluster.arm_syscall_fault("n1", SyscallFault("write", "*", 1, "kill"))
        finally:
            await cluster.close()

    asyncio.run(scenario())


BUSY_WRITERS = """
import os
file = os.open("data/file", os.O_WRONLY | os.O_CREAT)
os.fork(), os.fork()
while True:
    try:
        os.pwrite(file, b"a", 0)
    except OSError as error:
        os.write(2, error.strerror.encode())
"""


@pytest.mark.parametrize("attempt", range(10))
@pytest.mark.nightly(keep=1)
def test_no_watched_call_fails_while_the_cluster_closes(attempt: int, tmp_path: Path) -> None:
    nodes = ("n1", "n2", "n3")

    async def scenario() -> None:
        cluster = await make_world(SYSCALL_CAPABILITIES).open(nodes, tmp_path)
        try:
            for node in nodes:
                await cluster.start(node, [*cluster.get_python_command(node), "-S", "-c", BUSY_WRITERS], {})
            async with asyncio.timeout(60):
                while not all([await cluster.count_file_calls(node) for node in nodes]):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
        finally:
            await cluster.close()

    asyncio.run(scenario())
    assert [log.read_text()[:100] for log in tmp_path.rglob("log")] == [""] * len(nodes)


def test_kill_9_of_the_harness_leaves_no_held_process(marked_harness: Callable[..., Any]) -> None:
    require_syscall_faults()
    harness = marked_harness("write trap")
    harness.await_line("opening")
    harness.await_line("ready")
    threads = [thread for pid in harness.processes() for thread in Path(f"/proc/{pid}/task").iterdir()]
    assert sum(is_in_write(thread) for thread in threads) >= 5
    namespaces = harness.namespaces()
    os.kill(harness.process.pid, signal.SIGKILL)
    harness.process.wait()
    harness.await_nothing_left(namespaces, seconds=20.0)


def is_in_write(thread: Path) -> bool:
    try:
        return (thread / "syscall").read_text().split()[0] == str(get_architecture().numbers["write"])
    except OSError:  # it has exited
        return False


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("member/wal/0000000000000001-00000000000a3f2c.wal", "member/wal/#-#.wal"),
        ("member/snap/db", "member/snap/db"),
        ("member/snap/db.tmp.1234", "member/snap/db.tmp.#"),
        ("version-2/log.10000000a", "version-#/log.#"),
        ("pg_wal/00000001000000000000000A", "pg_wal/#"),
        ("table12.sst", "table#.sst"),
        ("wal/#.log", "wal/#.log"),
        ("01HXMB3H5QN7KEN2Q4F8BHPZTV.tmp/meta.json", "#.tmp/meta.json"),
        ("#MB#H#QN#KEN#Q#F#BHP.tmp", "#.tmp"),
        ("parts/3f2b8c1e-abcd-4e6f-9a1b-0c2d3e4f5a6b.part", "parts/#.part"),
        ("state.json.xQpRzA", "state.json.#"),
        ("tmpab_oxeki", "#"),
        ("S-R3F-abodelik/tav.idx", "S-#/tav.idx"),
        ("MANIFEST-000004", "MANIFEST-#"),
        ("currentEpoch.tmp", "currentEpoch.tmp"),
    ],
)
def test_files_that_differ_only_in_generated_parts_are_one_class(path: str, expected: str) -> None:
    assert classify_file(path) == expected == classify_file(expected)


SUSPENDING_SUPERVISOR = """
import os
from splitbrain.harness.faults.file_calls import SyscallFault
from splitbrain.harness.worlds.node.syscalls import SyscallSupervisor

def write_in_child(name):
    with supervisor.install_filter_in_children():
        if not os.fork():
            os.write(os.open(name, os.O_WRONLY | os.O_CREAT), b"x")
            os._exit(0)
    os.wait()

supervisor = SyscallSupervisor(os.getcwd(), ["write"])
supervisor.arm(SyscallFault("write", "#.log", 1, "hold", 0.01))
with supervisor.suspend_holds():
    write_in_child("1.log")
write_in_child("2.log")
print(supervisor.disarm()["path"])
"""


def test_a_hold_that_is_due_during_a_clock_change_hits_the_next_call(tmp_path: Path) -> None:
    require_syscall_faults()
    command = [sys.executable, "-c", SUSPENDING_SUPERVISOR]
    assert subprocess.check_output(command, cwd=tmp_path, text=True, timeout=60) == "2.log\n"
