"""Power cuts and harmed disks on real processes: what unmodified stores lose by them, and that nothing else
happens to anybody's files."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from splitbrain.harness.support import remedies
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.redis.adapter import build_start_script
from splitbrain.harness.worlds import conformance
from splitbrain.harness.worlds.conformance.suite import RANDOM_OUTCOME_ATTEMPTS
from splitbrain.harness.worlds.disk import corruption, fuse, unsynced
from splitbrain.harness.worlds.disk.filesystem import FileSystem
from splitbrain.harness.worlds.disk.unsynced import DirectoryJournal, UnsyncedWrites
from splitbrain.harness.worlds.disk.writeback import SECTOR_BYTES
from splitbrain.harness.worlds.netns.cluster import Netns, NetnsCluster
from splitbrain.harness.worlds.real.disk_faults import DISK_CAPABILITIES
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.power_cuts import is_mixture
from tests.support.commands import require_programs
from tests.support.privileges import require_fuse

OPERATIONS = Path(__file__).parent / "file_operations.py"


def with_disks(directory: Path, body: Callable[[NetnsCluster], Awaitable[None]]) -> None:
    """On a cluster of one node, whose disk can be harmed."""

    require_fuse()

    async def scenario() -> None:
        world = Netns()
        world.needed = DISK_CAPABILITIES
        cluster = await world.open(("n1",), directory)
        try:
            await body(cluster)
        finally:
            await cluster.close()

    asyncio.run(scenario())


@pytest.fixture(scope="module")
def lent() -> Iterator[Callable[[conformance.ConformanceCheck, Path], None]]:
    """Does a check on a cluster that it leaves to the next one."""
    require_fuse()
    world = Netns()
    world.needed = DISK_CAPABILITIES
    lent = Lent(world)
    with asyncio.Runner() as runner:
        yield lambda check, directory: runner.run(check(lent, directory))
        runner.run(lent.end())


@pytest.mark.parametrize(
    "check",
    [
        one
        for one in conformance.list_applicable_checks(Netns(), DISK_CAPABILITIES)
        if one.needs & DISK_CAPABILITIES
    ],
    ids=str,
)
def test_it_conforms(
    check: conformance.ConformanceCheck,
    lent: Callable[[conformance.ConformanceCheck, Path], None],
    tmp_path: Path,
) -> None:
    lent(check, tmp_path)


# What a power cut takes


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture
def file(folder: Path) -> Iterator[int]:
    descriptor = os.open("file", os.O_RDWR | os.O_CREAT)
    yield descriptor
    os.close(descriptor)


def write(content: UnsyncedWrites, file: int, data: bytes, offset: int) -> bytes:
    """As a process does; returns all that is there then."""
    content.record_write(file, offset, len(data))
    os.pwrite(file, data, offset)
    return Path("file").read_bytes()


def test_each_sector_is_as_it_was_at_some_time_since_the_sync(file: int) -> None:
    random = Random(1)
    lost = 0
    for _ in range(100):
        os.ftruncate(file, 0)
        content = UnsyncedWrites()
        states = [b""]
        for number in range(1, 6):
            data = bytes([number]) * random.randrange(1, 6000)
            if random.random() < 0.2:
                content.record_resize(file, size := random.randrange(9000))
                os.ftruncate(file, size)
                states.append(Path("file").read_bytes())
            else:
                states.append(write(content, file, data, random.randrange(len(states[-1]) + 1)))
            if random.random() < 0.3:
                content.sync(float("inf"))
                states = states[-1:]
        content.lose_unsynced_changes(file, random)
        left = Path("file").read_bytes()
        lost += left != states[-1]
        assert is_mixture(left, states)
    assert lost > 30


def test_appends_within_a_page_are_never_torn(file: int) -> None:
    random = Random(1)
    seen = set()
    for _ in range(50):
        os.ftruncate(file, 0)
        content = UnsyncedWrites()
        whole = b""
        for number in range(1, 4):
            whole = write(content, file, bytes([number]) * 100, len(whole))
        content.lose_unsynced_changes(file, random)
        left = Path("file").read_bytes()
        assert whole.startswith(left)
        seen.add(len(left))
    assert seen == {0, 100, 200, 300}


def test_a_torn_write_has_some_sectors_and_others_not(file: int) -> None:
    random = Random(1)
    seen = set()
    for _ in range(100):
        os.ftruncate(file, 0)
        content = UnsyncedWrites()
        write(content, file, b"o" * 4 * SECTOR_BYTES, 0)
        content.sync(float("inf"))
        write(content, file, b"n" * 4 * SECTOR_BYTES, 0)
        content.lose_unsynced_changes(file, random)
        left = Path("file").read_bytes()
        sectors = [left[at : at + SECTOR_BYTES] for at in range(0, len(left), SECTOR_BYTES)]
        assert all(len(set(sector)) == 1 for sector in sectors), (
            "a sector is written as a whole or not at all"
        )
        seen.add(bytes(sector[0] for sector in sectors))
    assert {b"oooo", b"nnnn"} < seen


def test_what_a_failed_flush_dropped_no_later_one_writes(file: int) -> None:
    content = UnsyncedWrites()
    write(content, file, b"kept", 0)
    content.sync(float("inf"))
    write(content, file, b"dropped", 4)
    content.record_failed_fsync()
    assert write(content, file, b"later", 11) == b"keptdroppedlater", "everybody sees it as before"
    content.sync(float("inf"))
    content.lose_unsynced_changes(file, Random(1))
    assert Path("file").read_bytes() == b"kept" + bytes(7) + b"later"


def test_who_writes_it_again_after_a_failed_flush_loses_it_no_more(
    file: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whether the kernel has written it by itself or for a flush."""
    content = UnsyncedWrites()
    write(content, file, b"first", 0)
    content.record_failed_fsync()
    write(content, file, b"again", 0)
    monkeypatch.setattr(unsynced, "WRITTEN_BACK_SECONDS", -1.0)
    write(content, file, b"later", 5)
    content.sync(float("inf"))
    content.lose_unsynced_changes(file, Random(1))
    assert Path("file").read_bytes() == b"againlater"


def test_what_a_failed_flush_dropped_is_gone_once_the_file_is_cut_off_there(file: int) -> None:
    content = UnsyncedWrites()
    write(content, file, b"old" * 100, 0)
    content.sync(float("inf"))
    write(content, file, b"dropped", 100)
    content.record_failed_fsync()
    for length in (0, 300):
        content.record_resize(file, length)
        os.ftruncate(file, length)
    content.sync(float("inf"))
    content.lose_unsynced_changes(file, Random(1))
    assert Path("file").read_bytes() == bytes(300)


def test_what_is_old_the_kernel_has_written_by_itself(file: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unsynced, "WRITTEN_BACK_SECONDS", -1.0)
    content = UnsyncedWrites()
    write(content, file, b"old", 0)
    content.lose_unsynced_changes(file, Random(1))
    assert Path("file").read_bytes() == b"old"
    names = DirectoryJournal()
    names.add(Path("file").unlink)
    names.lose_unsynced_changes(Random(1), may_keep_some=False)
    assert Path("file").exists()


def test_a_power_cut_keeps_an_old_removal_that_nobody_has_synced(tmp_path, monkeypatch):
    (data := tmp_path / "data").mkdir()
    monkeypatch.chdir(data)
    Path("old").touch()
    disk = FileSystem()
    disk.handlers[fuse.UNLINK](fuse.Request(fuse.ROOT, 0, 0, memoryview(b"old\0")))
    monkeypatch.setattr(unsynced, "WRITTEN_BACK_SECONDS", -1.0)
    disk.lose_unsynced_changes(Random(1))
    assert not Path("old").exists()


def test_names_change_in_their_order_and_are_safe_up_to_the_last_that_was_synced(folder: Path) -> None:
    seen = set()
    for seed in range(30):
        names = DirectoryJournal()
        numbers = []
        for name in "abcd":
            Path(name).touch()
            numbers.append(names.add(Path(name).unlink))
        names.sync(numbers[1])
        names.lose_unsynced_changes(Random(seed))
        seen.add("".join(sorted(os.listdir())))
        for name in os.listdir():
            os.unlink(name)
    assert seen == {"ab", "abc", "abcd"}


# A file system like others


def test_a_disk_that_can_be_harmed_does_what_others_do(tmp_path: Path) -> None:
    """Files that are linked, renamed, mapped, open and gone: the same operations, with the same results."""

    async def body(cluster: NetnsCluster) -> None:
        await cluster.start("n1", ["sleep", "1000"], {})  # from now on it is there
        (tmp_path / "ordinary").mkdir()
        for seed in range(3):
            told = [
                (await cluster.run("n1", [sys.executable, "-S", str(OPERATIONS), folder, str(seed)])).check()
                for folder in ("data", str(tmp_path / "ordinary"))
            ]
            assert told[0].stdout == told[1].stdout
            assert b"[" in told[0].stdout

    with_disks(tmp_path, body)


def test_a_log_rots_where_it_is_written_however_much_of_it_is_preallocated(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.write_bytes(b"x" * 3000 + bytes(3000) + b"x")
    os.truncate(log, 1 << 40)  # more than anybody can read
    done = subprocess.run(
        [sys.executable, corruption.__file__, "rot", tmp_path, "*"], capture_output=True, text=True
    )
    assert done.stdout.endswith(" of log"), done.stderr
    assert int(done.stdout.split()[1]) <= 6000


def test_a_program_on_the_disk_runs(tmp_path: Path) -> None:
    """The node's init starts it, and is who reads it from the disk."""

    async def body(cluster: NetnsCluster) -> None:
        shutil.copy(shutil.which("true") or "", tmp_path / "n1" / "data" / "program")
        await cluster.start("n1", ["sleep", "1000"], {})
        assert (await cluster.run("n1", ["data/program"])).returncode == 0

    with_disks(tmp_path, body)


# Unmodified stores


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[Callable[[str, Callable[[Redis], Awaitable[None]]], None]]:
    """Has something done with a Redis that syncs its log as it is told."""
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    yield lambda sync, body: with_disks(tmp_path, lambda cluster: body(Redis(cluster, sync)))


class Redis:
    """One server on n1, and a client."""

    _IS_BUFFER_EMPTY = "return redis.call('INFO', 'persistence'):find('aof_buffer_length:0') and 1 or 0"

    def __init__(self, cluster: NetnsCluster, sync: str) -> None:
        self.cluster = cluster
        self._sync = sync

    async def start(self) -> None:
        """Returns once it serves."""
        settings = f"--dir data --protected-mode no --save '' --appendonly yes --appendfsync {self._sync}"
        repair = "echo y | redis-check-aof --fix data/appendonlydir/*.manifest"  # a power cut may leave zeros
        await self.cluster.start("n1", ["sh", "-c", f"{repair}; exec redis-server {settings}"], {})
        async with asyncio.timeout(30):
            while True:
                if await self.serves():
                    return
                await asyncio.sleep(0.01)

    async def serves(self) -> bool:
        try:
            return await self.ask("PING") == ["+PONG"]
        except ConnectionError:
            return False

    async def ask(self, *requests: str) -> list[str]:
        """One after the other: each answer is awaited."""
        reader = asyncio.StreamReader()
        transport, protocol = await self.cluster.connect(
            lambda: asyncio.StreamReaderProtocol(reader), "n1", 6379
        )
        writer = asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
        answers = []
        try:
            for request in requests:
                writer.write(f"{request}\r\n".encode())
                answers.append((await reader.readline()).decode().strip())
        finally:
            transport.abort()
        return answers

    async def write(self, name: str) -> int:
        """Returns how many writes were acknowledged: all."""
        answers = await self.ask(*(f"SET {name}-{number} value" for number in range(100)))
        assert answers == ["+OK"] * 100
        return 100

    async def await_log_write(self) -> None:
        """With `everysec`, Redis keeps new commands in memory for up to two seconds while a sync runs."""
        async with asyncio.timeout(30):
            while True:
                if await self.ask(f'EVAL "{self._IS_BUFFER_EMPTY}" 0') == [":1"]:
                    return
                await asyncio.sleep(0.01)

    async def lost_by_a_power_cut(self, name: str) -> int:
        (before,) = await self.ask("DBSIZE")
        written = await self.write(name)
        await self.cluster.power_off("n1")
        await self.start()
        (after,) = await self.ask("DBSIZE")
        return int(before[1:]) + written - int(after[1:])


def test_redis_loses_what_it_has_not_synced_by_a_power_cut_and_nothing_by_a_kill(redis: Any) -> None:
    async def body(server: Redis) -> None:
        await server.start()
        written = await server.write("killed")
        await server.await_log_write()
        await server.cluster.kill("n1")
        await server.start()
        assert await server.ask("DBSIZE") == [f":{written}"]
        # Redis syncs once a second, and a power cut may keep unsynced writes, so not every cut loses data.
        for number in range(RANDOM_OUTCOME_ATTEMPTS):
            if await server.lost_by_a_power_cut(f"everysec-{number}"):
                return
        pytest.fail("no power cut lost a write")

    redis("everysec", body)


@pytest.mark.parametrize(("setting", "size"), [("protected", 0), ("exposed", 4096)])
def test_the_adapter_of_redis_cuts_off_a_tail_of_zeros(tmp_path, setting, size):
    require_programs("redis-check-aof")
    (log := tmp_path / "data/appendonlydir/appendonly.aof.1.incr.aof").parent.mkdir(parents=True)
    command = b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n"
    log.write_bytes(command + bytes(4096))
    script = build_start_script(Options(("n1",), servers=1, agent=["true"], extra={"aof_tail": setting}))
    subprocess.run(["sh", "-c", script], cwd=tmp_path, check=True)
    assert log.read_bytes() == command + bytes(size)


def test_redis_that_syncs_each_write_loses_none(redis: Any) -> None:
    async def body(server: Redis) -> None:
        await server.start()
        assert not any([await server.lost_by_a_power_cut(f"always-{number}") for number in range(4)])

    redis("always", body)


def test_redis_refuses_writes_on_a_full_disk_and_takes_them_again_when_there_is_room(redis: Any) -> None:
    async def body(server: Redis) -> None:
        await server.start()
        await server.write("before")
        await server.cluster.set_disk_condition("n1", "full")
        async with asyncio.timeout(30):
            while "No space left on device" not in (answer := (await server.ask("SET key value"))[0]):
                assert answer == "+OK", "there was a little room left, and then none"
        assert await server.ask("GET before-1") == ["$5"]
        await server.cluster.set_disk_condition("n1", "ordinary")
        async with asyncio.timeout(30):
            while True:
                if await server.ask("SET key value") == ["+OK"]:
                    return
                await asyncio.sleep(0.05)

    redis("everysec", body)


# Without the right


def test_a_machine_that_forbids_it_says_which_setting(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    closed = tmp_path / "fuse"
    monkeypatch.setattr(fuse, "DEVICE", str(closed))
    monkeypatch.setattr(remedies, "detect_machine", remedies.Machine)
    assert "modprobe fuse" in (fuse.explain_why_unavailable() or "")
    monkeypatch.setattr(remedies, "detect_machine", lambda: remedies.Machine(is_container=True))
    assert f"--device {closed}" in (fuse.explain_why_unavailable() or "")
