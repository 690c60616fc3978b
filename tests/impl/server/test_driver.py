"""The driver of the Raft core: nothing is acknowledged before it may be, and no failure passes in silence."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any

import pytest

from splitbrain.impl.features import COMMANDS, TABLES, kv
from splitbrain.impl.features.kv import PAIRS, Set
from splitbrain.impl.raft import (
    AppendEntries,
    AppendReply,
    Config,
    Configuration,
    Entry,
    EntryKind,
    InstallSnapshot,
    Message,
    NotLeader,
    Raft,
    RequestVote,
    Role,
    Server,
    VoteReply,
)
from splitbrain.impl.real_ports import SystemClock
from splitbrain.impl.server.driver import (
    APPLIED_BYTES_AT_ONCE,
    SNAPSHOT_TURN_NS,
    Driver,
    compute_snapshot_delay_ns,
)
from splitbrain.impl.state import StateMachine, encode_command
from splitbrain.impl.storage import DiskFailed, Storage
from tests.support import states

pytestmark = pytest.mark.anyio

MILLISECOND_NS = 1_000_000

QUICK = Config(
    heartbeat_timeout_ns=40 * MILLISECOND_NS,
    election_timeout_ns=40 * MILLISECOND_NS,
    leader_lease_timeout_ns=40 * MILLISECOND_NS,
    heartbeat_interval_ns=10 * MILLISECOND_NS,
)


class MemoryDisk:
    """`ports.Disk` in memory, whose flushes can be held back and made to fail."""

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}
        self.flushes = 0
        self.flushing = asyncio.Event()
        """A flush has begun. For tests to clear and await."""
        self.may_flush = asyncio.Event()
        self.may_flush.set()
        self.error: OSError | None = None

    async def hold(self, proposal: Coroutine[None, None, object]) -> asyncio.Future[object]:
        """Let no flush end from now on, and have one begin by this."""
        self.may_flush.clear()
        self.flushing.clear()
        future = asyncio.ensure_future(proposal)
        await self.flushing.wait()
        return future

    def list_file_names(self) -> list[str]:
        return sorted(self.files)

    def read(self, name: str) -> bytes:
        return self.files[name]

    def append(self, name: str, data: bytes) -> None:
        self.files[name] = self.files.get(name, b"") + data

    def truncate(self, name: str, size: int) -> None:
        self.files[name] = self.files[name][:size]

    def remove(self, name: str) -> None:
        del self.files[name]

    async def sync(self, name: str) -> None:
        self.flushes += 1
        self.flushing.set()
        await self.may_flush.wait()
        if self.error is not None:
            raise self.error

    async def replace(self, name: str, data: bytes) -> None:
        await self.sync(name)
        self.files[name] = data


def set_command(key: str, value: bytes = b"value") -> bytes:
    return encode_command(Set(key, value))


@contextlib.asynccontextmanager
async def running(
    disk: MemoryDisk,
    peers: int = 0,
    machine: StateMachine | None = None,
    send: Callable[[Message], None] = lambda message: None,
    trailing_entries: int = 10240,
) -> AsyncIterator[Driver]:
    """A server over this disk, the first of a cluster with so many peers that never answer."""
    clock = SystemClock()
    storage, restored = await Storage.open(disk, trailing_entries=trailing_entries)
    machine = states.empty() if machine is None else machine
    if restored.snapshot is not None:
        machine.restore(restored.snapshot.data)
    core = Raft("s1", QUICK, restored, random.Random(1), clock.monotonic_ns())
    driver = Driver(core, storage, machine, clock, send)
    if not restored.entries and restored.snapshot is None:
        servers = tuple(Server(f"s{number}", f"127.0.0.{number}:8300") for number in range(1, peers + 2))
        driver.bootstrap(Configuration(servers))
    try:
        yield driver
    finally:
        driver.close()


@contextlib.asynccontextmanager
async def leading(disk: MemoryDisk, machine: StateMachine | None = None) -> AsyncIterator[Driver]:
    """The only server of its cluster, with its first entry committed."""
    async with running(disk, machine=machine) as driver:
        changed = asyncio.Event()
        driver.observers.leadership.append(changed.set)
        async with asyncio.timeout(10):
            while driver.core.role is not Role.LEADER:
                await changed.wait()
                changed.clear()
            await driver.wait_for_read_barrier()
        yield driver


async def test_nothing_is_acknowledged_before_it_is_on_disk() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        proposal = await disk.hold(driver.propose(set_command("key")))
        done, _ = await asyncio.wait([proposal], timeout=0.1)
        assert not done
        assert kv.get_pair_with_index(driver.machine.store, "key")[1] is None, "nor is it applied"
        disk.may_flush.set()
        assert await proposal is True
        assert kv.get_pair_with_index(driver.machine.store, "key")[1] is not None


async def test_one_flush_covers_all_that_gathered_during_another() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        proposals = [await disk.hold(driver.propose(set_command("first")))]
        flushes = disk.flushes
        proposals += [asyncio.ensure_future(driver.propose(set_command(f"key{n}"))) for n in range(100)]
        await asyncio.sleep(0)
        disk.may_flush.set()
        assert all(await asyncio.gather(*proposals))
        assert disk.flushes - flushes == 1


async def test_commands_are_applied_in_the_order_in_which_they_were_proposed() -> None:
    async with leading(MemoryDisk()) as driver:
        proposals = [driver.propose(set_command("key", b"%d" % number)) for number in range(50)]
        await asyncio.gather(*proposals)
        pair = kv.get_pair_with_index(driver.machine.store, "key")[1]
        assert pair is not None
        assert pair.value == b"49"


async def test_what_was_acknowledged_is_there_after_a_restart() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        await asyncio.gather(*(driver.propose(set_command(f"key{n}")) for n in range(20)))
        digest = driver.machine.compute_digest()
        applied = driver.machine.last_applied
    async with leading(disk) as driver:
        assert len(driver.machine.store[PAIRS]) == 20
        assert driver.machine.last_applied > applied
        driver.machine.last_applied = applied  # but for the no-op of the new term, it is the same state
        assert driver.machine.compute_digest() == digest


async def test_a_full_disk_ends_the_driver_and_acknowledges_nothing() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        disk.error = OSError(errno.ENOSPC, "No space left on device", "log")
        proposal = asyncio.ensure_future(driver.propose(set_command("key")))
        with pytest.raises(DiskFailed, match="No space left on device"):
            await driver.failed
        done, _ = await asyncio.wait([proposal], timeout=0.05)
        assert not done


async def test_a_follower_whose_disk_fails_sends_no_vote() -> None:
    disk, sent = MemoryDisk(), list[Message]()
    async with running(disk, peers=2, send=sent.append) as driver:
        disk.error = OSError(errno.EIO, "Input/output error", "log")
        driver.receive(RequestVote("s2", "s1", 99, last_index=99, last_term=98, transfer=True))
        with pytest.raises(DiskFailed):
            await driver.failed
        assert not [message for message in sent if isinstance(message, VoteReply)]


async def test_a_vote_is_sent_once_it_is_on_disk() -> None:
    disk, voted, voted_early = MemoryDisk(), asyncio.Event(), list[Message]()

    def send(message: Message) -> None:
        if isinstance(message, VoteReply):
            voted.set()
            if not disk.may_flush.is_set():
                voted_early.append(message)

    async with running(disk, peers=2, send=send) as driver:
        disk.may_flush.clear()
        driver.receive(RequestVote("s2", "s1", 99, last_index=99, last_term=98, transfer=True))
        await asyncio.sleep(0.1)
        disk.may_flush.set()
        async with asyncio.timeout(5):
            await voted.wait()
        assert not voted_early


async def test_an_error_that_nobody_foresaw_ends_the_driver() -> None:
    """An agent that looks alive and does nothing is the worst of all."""

    class Broken(StateMachine):
        def apply(self, index: int, data: bytes) -> Any:
            raise RuntimeError("a bug")

    async with leading(MemoryDisk(), machine=Broken(TABLES, COMMANDS)) as driver:
        proposal = asyncio.ensure_future(driver.propose(set_command("key")))
        with pytest.raises(RuntimeError, match="a bug"):
            await driver.failed
        done, _ = await asyncio.wait([proposal], timeout=0.05)
        assert not done


async def test_a_writer_that_meets_an_error_that_nobody_foresaw_ends_the_driver() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        disk.append = lambda name, data: 1 // 0  # type: ignore[method-assign, assignment]
        proposal = asyncio.ensure_future(driver.propose(set_command("key")))
        with pytest.raises(ZeroDivisionError):
            await driver.failed
        done, _ = await asyncio.wait([proposal], timeout=0.05)
        assert not done


async def test_a_driver_that_failed_takes_nothing_more() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        driver.stop_with_error(RuntimeError("over"))
        proposal = asyncio.ensure_future(driver.propose(set_command("key")))
        done, _ = await asyncio.wait([proposal], timeout=0.1)
        assert not done
        with pytest.raises(RuntimeError):
            await driver.failed


async def test_only_the_leader_takes_proposals_and_confirms_reads() -> None:
    async with running(MemoryDisk(), peers=2) as driver:
        with pytest.raises(NotLeader):
            await driver.propose(set_command("key"))
        with pytest.raises(NotLeader):
            await driver.wait_for_read_barrier()
        assert not driver.has_lease()


async def test_a_confirmed_read_sees_what_was_acknowledged_before_it() -> None:
    async with leading(MemoryDisk()) as driver:
        for number in range(10):
            await driver.propose(set_command("key", b"%d" % number))
            await driver.wait_for_read_barrier()
            pair = kv.get_pair_with_index(driver.machine.store, "key")[1]
            assert pair is not None
            assert pair.value == b"%d" % number


async def test_a_read_nobody_waits_for_any_more_is_forgotten() -> None:
    async with leading(MemoryDisk()) as driver:
        read = asyncio.ensure_future(driver.wait_for_read_barrier())
        await asyncio.sleep(0)
        read.cancel()
        await driver.wait_for_read_barrier()
        assert not driver._reads


async def test_a_proposal_nobody_waits_for_any_more_is_not_made() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        first = await disk.hold(driver.propose(set_command("first")))
        gone = asyncio.ensure_future(driver.propose(set_command("gone")))
        await asyncio.sleep(0)
        gone.cancel()
        disk.may_flush.set()
        await first
        await driver.propose(set_command("last"))
        assert kv.list_keys(driver.machine.store, "")[1] == ["first", "last"]


async def test_a_snapshot_stands_for_the_log_that_it_covers() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        await asyncio.gather(*(driver.propose(set_command(f"key{n}")) for n in range(50)))
        await driver.take_snapshot()
        assert driver.core.get_snapshot_index() == driver.machine.last_applied
        await driver.propose(set_command("after"))
    async with running(disk, trailing_entries=0) as driver:
        assert driver.core.get_snapshot_index() > 50
        assert len(driver.machine.store[PAIRS]) == 50, "restored before anything is committed again"
        applied = asyncio.Event()
        driver.machine.store[PAIRS].watches.watch_key("after", applied.set)
        async with asyncio.timeout(10):
            await applied.wait()


async def test_a_snapshot_does_not_hold_up_writes() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        await asyncio.gather(*(driver.propose(set_command(f"key{n}")) for n in range(1000)))
        snapshot = asyncio.ensure_future(driver.take_snapshot())
        written = 0
        while not snapshot.done():
            await driver.propose(set_command("meanwhile", b"%d" % written))
            written += 1
        await snapshot
        assert written > 0
        assert driver.core.get_snapshot_index() < driver.machine.last_applied


async def test_a_snapshot_of_what_is_covered_already_is_not_taken() -> None:
    disk = MemoryDisk()
    async with leading(disk) as driver:
        await driver.propose(set_command("key"))
        await driver.take_snapshot()
        flushes = disk.flushes
        await driver.take_snapshot()
        assert disk.flushes == flushes
        assert driver.counts.snapshots == 1


async def test_no_snapshot_is_taken_when_a_newer_one_of_the_leader_has_just_come_in(
    eventually: Callable[..., Coroutine[None, None, None]],
) -> None:
    """The log is ahead of what is applied then. Found by a sweep (set, seed 679): the agent crashed."""
    async with running(MemoryDisk(), peers=2) as driver:
        entry = Entry(2, 99, EntryKind.COMMAND, set_command("key"))
        term = driver.core.term_at(1)
        driver.receive(AppendEntries("s2", "s1", 99, 1, term, (entry,), commit_index=2, round=1, sent_ns=0))
        await eventually(lambda: driver.machine.last_applied == 2, "the entry is applied")
        newer = states.empty()
        newer.apply(10, set_command("key", b"newer"))
        data = b"".join(newer.capture_view().encode_chunks())
        configuration = driver.core.configuration
        driver.receive(InstallSnapshot("s2", "s1", 99, 10, 99, configuration, 0, data, done=True))
        await driver.take_snapshot()
        await eventually(lambda: driver.machine.last_applied == 10, "the leader's snapshot is restored")
        assert driver.counts.snapshots == 0


class Preparing(StateMachine):
    """Commands of "long" take until `ready`."""

    ready = False

    def prepare_incremental_command(self, index: int, data: bytes) -> Iterator[None] | None:
        return self._steps() if b"long" in data else None

    def _steps(self) -> Iterator[None]:
        while not self.ready:
            yield


async def test_a_long_command_keeps_its_place_and_nobody_from_the_leader() -> None:
    machine = Preparing(TABLES, COMMANDS)
    async with leading(MemoryDisk(), machine) as driver:
        term = driver.core.term
        proposals = [asyncio.ensure_future(driver.propose(set_command(key))) for key in ("a", "long", "b")]
        await proposals[0]
        barrier = asyncio.ensure_future(driver.wait_for_read_barrier())
        done, _ = await asyncio.wait([*proposals[1:], barrier], timeout=0.2)
        assert not done, "who reads sees all that was committed"
        assert kv.list_keys(machine.store, "")[1] == ["a"]
        assert (driver.core.role, driver.core.term) == (Role.LEADER, term), "it does what a leader does"
        machine.ready = True
        assert await asyncio.gather(*proposals) == [True] * 3
        await barrier
        written = [kv.get_pair_with_index(machine.store, key)[0] for key in ("a", "long", "b")]
        assert written == sorted(written)


async def test_a_snapshot_of_the_leader_takes_the_place_of_what_is_prepared(eventually: Any) -> None:
    machine = Preparing(TABLES, COMMANDS)
    async with running(MemoryDisk(), peers=1, machine=machine) as driver:
        entries = tuple(
            Entry(index, 99, EntryKind.COMMAND, set_command(key)) for index, key in ((2, "long"), (3, "b"))
        )
        term = driver.core.term_at(1)
        driver.receive(AppendEntries("s2", "s1", 99, 1, term, entries, commit_index=3, round=1, sent_ns=0))
        await eventually(lambda: driver._catching_up is not None, "it is prepared")
        newer = states.empty()
        newer.apply(10, set_command("key", b"newer"))
        configuration = driver.core.configuration
        driver.receive(
            InstallSnapshot("s2", "s1", 99, 10, 99, configuration, 0, newer.encode_snapshot(), done=True)
        )
        await eventually(lambda: machine.last_applied == 10, "the snapshot is restored")
        machine.ready = True
        more = (Entry(11, 99, EntryKind.COMMAND, set_command("last")),)
        driver.receive(AppendEntries("s2", "s1", 99, 10, 99, more, 11, 2, 0))
        await eventually(lambda: machine.last_applied == 11, "and it goes on from there")
        assert kv.list_keys(machine.store, "")[1] == ["key", "last"]


class Restoring(Preparing):
    """So does a snapshot."""

    def restore_in_steps(self, data: bytes) -> Iterator[None]:
        yield from self._steps()
        yield from super().restore_in_steps(data)


async def test_a_follower_answers_the_leader_while_it_restores_his_snapshot(eventually: Any) -> None:
    machine, sent = Restoring(TABLES, COMMANDS), list[Message]()

    def has_answered() -> bool:
        return any(isinstance(one, AppendReply) and one.index == 11 for one in sent)

    async with running(MemoryDisk(), peers=1, machine=machine, send=sent.append) as driver:
        leaders = states.empty()
        leaders.apply(10, set_command("key", b"newer"))
        configuration = driver.core.configuration
        data = leaders.encode_snapshot()
        driver.receive(InstallSnapshot("s2", "s1", 99, 10, 99, configuration, 0, data, done=True))
        entry = Entry(11, 99, EntryKind.COMMAND, set_command("last"))
        driver.receive(AppendEntries("s2", "s1", 99, 10, 99, (entry,), 11, round=1, sent_ns=0))
        await eventually(has_answered, "it has the entry behind the snapshot")
        assert machine.last_applied < 10
        machine.ready = True
        await eventually(lambda: machine.last_applied == 11, "the snapshot is restored, and what follows it")
        assert kv.list_keys(machine.store, "")[1] == ["key", "last"]


class TakingTurns(StateMachine):
    """Knows how much was applied in each turn of the event loop."""

    turn = 0

    def __init__(self) -> None:
        super().__init__(TABLES, COMMANDS)
        self.applied = Counter[int]()

    def apply(self, index: int, data: bytes) -> Any:
        self.applied[self.turn] += len(data)
        return super().apply(index, data)

    async def turn_on(self) -> None:
        while True:
            self.turn += 1
            await asyncio.sleep(0)


async def test_of_many_large_commands_some_are_applied_at_a_time(eventually: Any) -> None:
    """A restart may bring a hundred megabytes of them. The leader is heard meanwhile."""
    machine = TakingTurns()
    async with running(MemoryDisk(), peers=1, machine=machine) as driver:
        turns = asyncio.create_task(machine.turn_on())
        value = bytes(APPLIED_BYTES_AT_ONCE // 4)
        entries = tuple(
            Entry(index, 99, EntryKind.COMMAND, set_command(str(index), value)) for index in range(2, 42)
        )
        term = driver.core.term_at(1)
        driver.receive(AppendEntries("s2", "s1", 99, 1, term, entries, commit_index=41, round=1, sent_ns=0))
        await eventually(lambda: machine.last_applied == 41, "all are applied")
        turns.cancel()
        assert max(machine.applied.values()) <= 3 * APPLIED_BYTES_AT_ONCE


async def test_the_loss_of_leadership_wakes_those_who_wait_for_a_change() -> None:
    """They have to find out who leads now."""
    disk = MemoryDisk()
    async with leading(disk) as driver:
        woken = asyncio.Event()
        driver.machine.store[PAIRS].watches.watch_key("key", woken.set)
        driver.receive(AppendEntries("s2", "s1", driver.core.term + 1, 0, 0, (), 0, 1, 0))
        async with asyncio.timeout(5):
            await woken.wait()
        assert not driver.has_lease()


def test_servers_take_turns_at_large_snapshots() -> None:
    configuration = Configuration(tuple(Server(name, f"{name}:8300") for name in "abc"))
    for due_ns in range(0, 4 * SNAPSHOT_TURN_NS, SNAPSHOT_TURN_NS // 7):
        first, second, third = sorted(
            compute_snapshot_delay_ns(name, configuration, due_ns) for name in "abc"
        )
        assert 0 <= first < SNAPSHOT_TURN_NS == second - first == third - second
