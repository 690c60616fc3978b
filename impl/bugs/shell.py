"""Parts of an agent's I/O layer (its shell), with one known bug each.

"Bug N" at the start of a docstring identifies the bug in `tests/support/mutants`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any
from zlib import crc32

import msgspec

from splitbrain.impl.bugs.coordination import WallAsMonotonicClock
from splitbrain.impl.bugs.raft import LeasesWithoutMargin, ReadsWithoutQuorumRound
from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features import txn
from splitbrain.impl.features.kv import PAIRS, CompareAndSet, Set
from splitbrain.impl.ports import Clock, Disk, Ports
from splitbrain.impl.raft import NotLeader, Raft, Role
from splitbrain.impl.requests import DEFAULT, Reply, Request
from splitbrain.impl.requests import Options as RequestOptions
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.state import StateMachine, Store, Watch, WatchRegistry, encode_command
from splitbrain.impl.state.machine import StateView
from splitbrain.impl.storage import format as log

# ---- Reads


class ReadsWithoutQuorum(Driver):
    """Bug 44. Any server that believes it leads answers consistent reads, and an isolated leader never steps
    down."""

    skips_shell_invariants = True

    def __init__(self, core: Raft, *others: Any) -> None:
        super().__init__(core, *others)
        core._has_quorum_contact = lambda: True  # type: ignore[method-assign]

    async def wait_for_read_barrier(self) -> None:
        if self.core.role is not Role.LEADER:
            raise NotLeader(self.core.leader)


class AnswersWithoutLease(Driver):
    """Bug 51. A server answers default reads from local state without checking that it still leads."""

    skips_shell_invariants = True

    def has_lease(self) -> bool:
        return True


class _WallClockDriver(Driver):
    """A driver that runs Raft on the wall clock."""

    def __init__(self, core: Raft, storage: Any, machine: StateMachine, clock: Clock, send: Any) -> None:
        super().__init__(core, storage, machine, WallAsMonotonicClock(clock), send)


class RunsRaftOnWallClock(Agent):
    """Raft uses the wall clock instead of the monotonic clock. This is unsafe if a wall clock jumps, or runs
    at half the speed of another, which uses up the lease's safety margin. (Only the wall clock can be slowed
    on a real machine.)"""

    core: type[Raft] = Raft

    def __init__(self, config: AgentConfig, ports: Ports, **parts: Any) -> None:
        super().__init__(config, ports, raft=self.core, driver=_WallClockDriver, **parts)


class LeasesWithoutMarginOnWallClock(RunsRaftOnWallClock):
    """Bug 48. Raft uses the wall clock, and the lease has no safety margin for a leader whose clock is
    slow."""

    core = LeasesWithoutMargin


class ReadsWithoutQuorumRoundOnWallClock(RunsRaftOnWallClock):
    """Bug 44. Raft uses the wall clock, and the leader confirms a read without hearing from a quorum."""

    core = ReadsWithoutQuorumRound


# ---- The state machine


class ChecksCasWhenProposed(Driver):
    """Bug 52. A compare-and-set is checked when it is proposed, not when it is applied."""

    async def propose(self, command: bytes) -> Any:
        decoded = self.machine.decode_command(command)
        if isinstance(decoded, CompareAndSet):
            pair = self.machine.store[PAIRS].get(decoded.key)
            if (pair.modify_index if pair is not None else 0) != decoded.modify_index:
                return False
            command = encode_command(Set(decoded.key, decoded.value, decoded.flags))
        return await super().propose(command)


class AppliesNondeterministically(StateMachine):
    """Bug 62. A command's effect depends on when a server applies it."""

    def apply(self, index: int, data: bytes) -> Any:
        command = self.decode_command(data)
        if isinstance(command, Set):
            # The event loop's clock repeats in the simulator, so a seed always gives the same states.
            microseconds = int(asyncio.get_running_loop().time() * 1e6)
            data = encode_command(msgspec.structs.replace(command, flags=microseconds))
        return super().apply(index, data)


class OmitsSessionsFromSnapshots(StateMachine):
    """Bug 33. A snapshot omits sessions and locks."""

    skips_invariants = ("Snapshots Are Faithful",)

    def capture_view(self) -> StateView:
        view = super().capture_view()
        tables = [
            (name, index, [] if name in ("sessions", "locks") else rows) for name, index, rows in view._tables
        ]
        return StateView(view.last_applied, tables)


# ---- Transactions


class ChecksTransactionsWhenProposed(Driver):
    """Bug 52. A transaction's guards are checked when it is proposed, not when it is applied."""

    skips_invariants = ("Only Entries Change State",)

    async def propose(self, command: bytes) -> Any:
        decoded = self.machine.decode_command(command)
        if isinstance(decoded, txn.Transaction):
            store = self.machine.store
            store.begin_transaction()
            outcome = txn.run_operations(store, self.machine.last_applied + 1, decoded.operations)
            store.end_transaction(keep=False)
            if outcome.failures:
                return outcome
            unguarded = {"cas": "set", "delete-cas": "delete"}
            command = encode_command(
                txn.Transaction(
                    tuple(
                        msgspec.structs.replace(one, verb=unguarded.get(one.verb, one.verb))
                        for one in decoded.operations
                        if not one.verb.startswith("check-")
                    )
                )
            )
        return await super().propose(command)


class _StoreWithoutRollback(Store):
    def end_transaction(self, keep: bool) -> None:
        super().end_transaction(keep=True)


class AppliesTransactionsInPart(StateMachine):
    """Bug 61. A failed transaction is partly applied."""

    def __init__(self, schemas: Any, commands: Any) -> None:
        super().__init__(schemas, commands)
        self.store = _StoreWithoutRollback(schemas)


class ServesStaleReadOnlyTransactions(Agent):
    """Bug 51. Any server answers read-only transactions from its local state."""

    async def send_request(self, request: Request[Any], options: RequestOptions = DEFAULT) -> Reply[Any]:
        if isinstance(request, txn.ReadOnlyTransaction):
            options = msgspec.structs.replace(options, consistency="stale")
        return await super().send_request(request, options)


# ---- Blocking queries


class _DelayedWatch:
    """A watch that is registered 20 ms after it was requested."""

    def __init__(self, register: Callable[[], Watch]) -> None:
        self._watch: Watch | None = None
        self._register = register
        self._timer = asyncio.get_running_loop().call_later(0.02, self._register_now)

    def _register_now(self) -> None:
        self._watch = self._register()

    def cancel(self) -> None:
        self._timer.cancel()
        if self._watch is not None:
            self._watch.cancel()


class _DelayedWatchRegistry(WatchRegistry):
    def watch_key(self, key: str, wake: Callable[[], None]) -> Any:
        return _DelayedWatch(partial(super().watch_key, key, wake))


class RegistersWatchAfterRead(StateMachine):
    """Bug 57. A blocking query reads before it registers its watch, so it misses a change in between."""

    skips_shell_invariants = True

    def __init__(self, schemas: Any, commands: Any) -> None:
        super().__init__(schemas, commands)
        self.store[PAIRS].watches = _DelayedWatchRegistry(self.store.touched)


# ---- The disk


class _DiskWrapper:
    """A disk that forwards every call to another disk. Subclasses break one operation."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk

    def list_file_names(self) -> list[str]:
        return self._disk.list_file_names()

    def read(self, name: str) -> bytes:
        return self._disk.read(name)

    def append(self, name: str, data: bytes) -> None:
        self._disk.append(name, data)

    def truncate(self, name: str, size: int) -> None:
        self._disk.truncate(name, size)

    def remove(self, name: str) -> None:
        self._disk.remove(name)

    async def sync(self, name: str) -> None:
        await self._disk.sync(name)

    async def replace(self, name: str, data: bytes) -> None:
        await self._disk.replace(name, data)


class _UnsyncedDisk(_DiskWrapper):
    async def sync(self, name: str) -> None:
        """Return without flushing the file."""


class _NonAtomicReplaceDisk(_DiskWrapper):
    async def replace(self, name: str, data: bytes) -> None:
        if name in self._disk.list_file_names():
            self._disk.truncate(name, 0)
        self._disk.append(name, data)


class _ErrorHidingDisk(_DiskWrapper):
    def append(self, name: str, data: bytes) -> None:
        try:
            self._disk.append(name, data)
        except OSError:
            self._lost = name

    async def sync(self, name: str) -> None:
        try:
            await self._disk.sync(name)
        except OSError:
            self._lost = name


class _ChecksumIgnoringDisk(_DiskWrapper):
    """A disk that recomputes the checksums of log records when reading, which hides corruption."""

    def read(self, name: str) -> bytes:
        written = super().read(name)
        data = bytearray(written)
        offset = log.SEGMENT_HEADER_BYTES
        while name.startswith("log-") and log._is_header_intact(written, offset, log.BATCH_HEADER_BYTES):
            begin = offset + log.BATCH_HEADER_BYTES
            magic, length, *place, _ = log._BATCH_HEADER.unpack_from(data, offset)
            header = log._BATCH_HEADER.pack(magic, length, *place, crc32(data[begin : begin + length]))
            data[offset:begin] = log._append_checksum(header)
            offset = begin + length + len(log.BATCH_END)
        return bytes(data)


class _AgentWithFaultyDisk(Agent):
    disk: type[_DiskWrapper]

    skips_shell_invariants = True

    def __init__(self, config: AgentConfig, ports: Ports, **parts: Any) -> None:
        ports_with_it: Any = replace(ports, disk=self.disk(ports.disk))
        super().__init__(config, ports_with_it, **parts)


class NeverSyncs(_AgentWithFaultyDisk):
    """No write is synced, so a power cut can lose terms, votes and acknowledged entries."""

    disk = _UnsyncedDisk


class IgnoresLogChecksums(_AgentWithFaultyDisk):
    """Bug 79. Records have no checksum."""

    disk = _ChecksumIgnoringDisk


class RenamesBeforeSyncing(_AgentWithFaultyDisk):
    """Bug 82. A file is renamed into place before its content is synced."""

    disk = _NonAtomicReplaceDisk


class SkipsDirectorySync(Agent):
    """Bug 81. A directory is not synced after a rename. (Renames are normally rare. To expose the bug, every
    write to the log starts a new segment file, which takes a rename.)"""

    def __init__(self, config: AgentConfig, ports: Ports, **parts: Any) -> None:
        from splitbrain.impl import real_ports  # The simulator does not use this module.

        port: Any = real_ports
        port._flush_directory = lambda directory: None
        sizes = replace(config.test_sizes, segment_bytes=1)
        super().__init__(replace(config, test_sizes=sizes), ports, **parts)


class IgnoresDiskFullErrors(_AgentWithFaultyDisk):
    """Bug 85. A write to a full disk is reported as successful."""

    disk = _ErrorHidingDisk
