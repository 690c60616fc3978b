"""A Go program's data files get high descriptors, and behave as if the program had opened them."""

import asyncio
import shutil
import sys

import pytest

from splitbrain.harness.faults.file_calls import STARTUP_SECONDS, SYSCALL_CAPABILITIES, SyscallFault
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.harness.worlds.node.descriptors import FIRST_HIGH, is_go_program
from tests.support.privileges import require_syscall_faults

LAUNCHER = b'#!/bin/sh\nexec "$@"\n\4\0\0\0S\0\0\0\4\0\0\0Go\0\0'
"""A script with Go's note, so that the tests need no compiler."""

PRELUDE = f"""
import fcntl, os, resource
HIGH = {FIRST_HIGH}
def create(path, flags=0, **more):
    return os.open(path, os.O_RDWR | os.O_CREAT | flags, 0o600, **more)
"""

PROGRAM = """
first, second = create("data/a", os.O_APPEND), create("b", os.O_EXCL, dir_fd=os.open("data", os.O_RDONLY))
assert (first, second) == (HIGH, HIGH + 1)
assert fcntl.fcntl(first, fcntl.F_GETFL) & os.O_APPEND and os.stat("data/b").st_mode & 0o777 == 0o600
os.write(first, b"x"), os.writev(first, [b"y"]), os.write(second, b"z")
fcntl.flock(first, fcntl.LOCK_EX), os.close(first)
reader = os.open("data/a", os.O_RDONLY)
fcntl.flock(reader, fcntl.LOCK_EX | fcntl.LOCK_NB)
assert os.read(reader, 9) == b"xy"
os.mkfifo("data/pipe"), os.symlink("a", "data/link")
assert max(reader, create("outside"), create("data/pipe"), create("data/a", os.O_PATH)) < HIGH
os.write(create("data/pipe"), b"not trapped, so not counted")
for path, flags, number in ("data/b", os.O_EXCL, 17), ("data/no/c", 0, 2), ("data/link", os.O_NOFOLLOW, 40):
    try:
        raise SystemExit(create(path, flags) and path)
    except OSError as error:
        assert error.errno == number
"""

OUT_OF_DESCRIPTORS = """
os.write(create("data/a"), b"x")
os.close(lowest := os.dup(0))
resource.setrlimit(resource.RLIMIT_NOFILE, (lowest, lowest))
for path, flags in ("data/a", os.O_TRUNC), ("data/b", os.O_EXCL):
    try:
        raise SystemExit(create(path, flags) and path)
    except OSError as error:
        assert error.errno == 24
assert os.path.getsize("data/a") == 1 and not os.path.exists("data/b")
"""


AFTER_STARTUP = f"""
import time
os.fsync(log := create("data/log")), time.sleep({STARTUP_SECONDS})
for _ in range(149):
    os.fsync(log)
"""


def count_calls(directory, program, starts=1, needed=SYSCALL_CAPABILITIES, meanwhile=None):
    async def scenario():
        world = Netns()
        world.needed = needed
        cluster = await world.open(("n1",), directory)
        try:
            exits = asyncio.Queue()
            cluster.on_exit(exits.put_nowait)
            for _ in range(starts):
                await cluster.start("n1", [str(launcher), sys.executable, "-S", "-c", PRELUDE + program], {})
                if meanwhile:
                    await asyncio.wait_for(meanwhile(cluster), 60)
                ended = await asyncio.wait_for(exits.get(), 60)
                assert ended.status == "exit status 0", cluster.get_log_path("n1").read_text()
            return {one.file: one.at_startup + one.later for one in await cluster.count_file_calls("n1")}
        finally:
            await cluster.close()

    require_syscall_faults()
    launcher = directory / "launcher"
    launcher.write_bytes(LAUNCHER)
    launcher.chmod(0o755)
    return asyncio.run(scenario())


def test_only_writable_data_files_get_high_descriptors_and_are_watched(tmp_path):
    assert count_calls(tmp_path, PROGRAM) == {"a": 2, "b": 1}


def test_calls_on_a_reused_descriptor_are_counted_for_its_new_file(tmp_path):
    program = """
os.close(log)
assert create("data/meta") == log == HIGH
os.fsync(log), os.fsync(log)
for directory in ("data", "."):
    os.fsync(low := os.open(directory, os.O_RDONLY)), os.close(low)
"""
    counts = count_calls(tmp_path, AFTER_STARTUP + program, needed=frozenset({"sync trap"}))
    assert counts == {"log": 150, "meta": 2, ".": 1}


def test_calls_after_a_rename_are_counted_for_the_new_name(tmp_path):
    program = "os.rename('data/log', 'data/old'), os.fsync(log), os.fsync(log)"
    assert count_calls(tmp_path, AFTER_STARTUP + program) == {"log": 150, "old": 2}


def test_a_fault_hits_the_exact_call_on_a_busy_descriptor(tmp_path):
    async def arm(cluster):
        while sum(one.later for one in await cluster.count_file_calls("n1")) < 149:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        await cluster.arm_syscall_fault("n1", SyscallFault("sync", "log", 3, "EIO", 0.0))
        await cluster.write("n1", "armed", b"")

    program = """
while not os.path.exists("armed"):
    time.sleep(0.01)
os.fsync(log), os.fsync(log)
try:
    raise SystemExit(os.fsync(log) or "the third call succeeded")
except OSError as error:
    assert error.errno == 5
"""
    assert count_calls(tmp_path, AFTER_STARTUP + program, meanwhile=arm) == {"log": 153}


@pytest.mark.parametrize(
    "obstacle", ["os.umask(0o071)", "resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))"]
)
def test_a_file_that_needs_a_low_descriptor_is_watched_from_the_next_start(obstacle, tmp_path):
    program = f"{obstacle}\nos.write(create('data/a', os.O_EXCL), b'x'), os.unlink('data/a')"
    assert count_calls(tmp_path, program, starts=2) == {"a": 1}


def test_an_open_that_lacks_a_descriptor_neither_truncates_nor_creates(tmp_path):
    assert count_calls(tmp_path, OUT_OF_DESCRIPTORS) == {"a": 1}


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_go_programs_are_recognized():
    assert [is_go_program(name, None) for name in ("etcd", "sh", "/missing")] == [True, False, False]
