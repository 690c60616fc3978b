"""A simulated disk, which models what survives the death of a process and what survives a power cut.

Rules
-----
1. The death of a process loses no writes. A power cut loses unsynced ones: for each file, a prefix of its
   changes survives. If the next change is an append, it may be torn: cut short at any byte, or with some
   sectors allocated but unwritten, which read as zeros. Files are independent of each other.
2. A file whose creation was not synced may vanish, and one whose removal was not synced may reappear.
3. `sync` covers the writes that preceded its start. If a power cut interrupts it, they survive or not at
   random. `replace` is atomic; if its process dies first, it may or may not have happened.
4. A disk can be slow, read-only, full or failing. On a full disk, an append writes a part and fails, and
   `replace` fails. On a failing disk, `sync` fails, and so does `replace`, which leaves the file either
   unchanged, or replaced but not durably. A failed sync drops the writes that it should have persisted: they
   stay readable, but later syncs do not persist them. (Rebello et al., Can Applications Recover from fsync
   Failures?, USENIX ATC 2020.)
5. Durable data is corrupted only on request. Bit rot flips one bit. A misdirected write moves one sector over
   another, and leaves zeros in its place. (Bairavasundaram et al., An Analysis of Data Corruption in the
   Storage Stack, FAST 2008.)

Errors are OSErrors with an errno and the file's name, as from a real disk.

`on_step` is called at every step of persisting a write, so that a nemesis can cut the power exactly there.
"""

from __future__ import annotations

import asyncio
import errno
import operator
import os
from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from typing import Literal

from splitbrain.harness.worlds import ORDINARY, CrashStep, DiskCondition, Shape
from splitbrain.harness.worlds.losses import LossTally
from splitbrain.harness.worlds.sim.departures import IoFaultInjector
from splitbrain.harness.worlds.sim.loop import SimulatedLoop
from splitbrain.harness.worlds.sim.process import Process
from splitbrain.harness.worlds.sim.randomness import RandomStream

MILLISECOND = 1_000_000

SYNC_NS = 1 * MILLISECOND
"""The duration of a sync on a healthy disk."""

SECTOR_BYTES = 512
"""The unit that a disk writes atomically."""

TAIL_BYTES = 8 * SECTOR_BYTES
"""The end of a file that is never misdirected, because a log could not distinguish that from a torn write."""

SLOW = Shape(late=0.5, delay_ms_max=400.0)
"""The delay distribution of syncs on a slow disk."""


@dataclass(frozen=True, slots=True)
class _FileChange:
    """One modification of a file."""

    kind: Literal["append", "replace", "truncate", "remove"]
    data: bytes = b""
    size: int = 0


@dataclass
class _File:
    """The visible and the durable state of one file."""

    content: bytearray | None = None
    """The contents that processes see, or None if they see no file."""
    durable: bytearray | None = None
    """The durable contents, or None if the file does not durably exist."""
    changes: list[_FileChange] = field(default_factory=list)
    """The unsynced changes that turn `durable` into `content`, in order."""
    synced: int = 0
    """The number of changes that have become durable so far."""

    def apply(self, change: _FileChange) -> None:
        self.content = _apply_change(self.content, change)
        self.changes.append(change)

    def rebuild_content(self) -> None:
        """Rebuild the visible contents from the durable contents and the unsynced changes."""
        self.content = None if self.durable is None else bytearray(self.durable)
        for change in self.changes:
            self.content = _apply_change(self.content, change)

    def make_durable(self, upto: int) -> None:
        """Make the file's changes durable, up to a total of `upto` changes since its creation.

        For example, if 3 changes are durable and `upto` is 5, the next 2 are applied.
        """
        count = max(0, upto - self.synced)
        for change in self.changes[:count]:
            self.durable = _apply_change(self.durable, change)
        del self.changes[:count]
        self.synced += count


class Disk:
    """One node's simulated disk, which outlives the node's processes. A process accesses it through
    `make_process_view`."""

    def __init__(self, node: str, loop: SimulatedLoop, seed: int, departures: IoFaultInjector) -> None:
        self.condition: DiskCondition = "ordinary"
        self.on_step: Callable[[CrashStep, str, bytes], None] | None = None
        """A callback for each step of a sync or replace, with the file's name and the bytes being
        persisted."""
        self.tally = LossTally()
        """Where the next power cut adds what it discards."""
        self.side_files: Collection[str] = ()
        """The files whose syncs are neither numbered nor delayed, and trigger no crash point."""
        self._loop = loop
        self._departures = departures
        self._random = RandomStream(seed, f"{node} disk")
        self._moment = (0, 0)
        self._place = f"{node} sync"
        self._syncs = 0
        self._files: dict[str, _File] = {}
        self._replacing: dict[str, _FileChange] = {}
        """The replacements in progress, by file name. Each may or may not have taken effect."""

    def make_process_view(self, process: Process) -> ProcessDiskView:
        return ProcessDiskView(self, process)

    # --- What processes do

    def list_file_names(self) -> list[str]:
        return sorted(
            name for name, file in self._files.items() if file.content is not None and "/" not in name
        )

    def read(self, name: str) -> bytes:
        return bytes(self._get_content(name))

    def append(self, name: str, data: bytes) -> None:
        self._check_writable(name)
        file = self._files.setdefault(_check_file_name(name), _File())
        if self.condition == "full" and data:
            file.apply(_FileChange("append", bytes(data[: self._draw_integer_below(len(data))])))
            raise _make_os_error(errno.ENOSPC, name)
        file.apply(_FileChange("append", bytes(data)))

    def truncate(self, name: str, size: int) -> None:
        self._get_content(name)
        self._check_writable(name)
        self._files[name].apply(_FileChange("truncate", size=size))

    def remove(self, name: str) -> None:
        self._get_content(name)
        self._check_writable(name)
        self._files[name].apply(_FileChange("remove"))

    async def sync(self, name: str) -> None:
        self._get_content(name)
        file = self._files[name]
        upto = file.synced + len(file.changes)
        written = list(file.changes)
        self._notify_write_progress("written", name, written)
        await self._await_sync_latency(name)
        if self.condition == "failing":
            self._lose_writes_of_failed_sync(file, upto - file.synced)
            raise _make_os_error(errno.EIO, name)
        file.make_durable(upto)
        self._notify_write_progress("synced", name, written)

    async def replace(self, name: str, data: bytes) -> None:
        self._check_writable(name)
        if self.condition == "full":
            raise _make_os_error(errno.ENOSPC, _check_file_name(name))
        change = _FileChange("replace", bytes(data))
        self._replacing[_check_file_name(name)] = change
        self._notify_write_progress("written", name, [change])
        await self._await_sync_latency(name)
        del self._replacing[name]
        if self.condition == "failing":
            if self._draw_integer_below(2):  # it was the directory's flush that failed
                self._files.setdefault(name, _File()).apply(change)
            raise _make_os_error(errno.EIO, name)
        file = self._files.setdefault(name, _File())
        file.apply(change)
        file.make_durable(file.synced + len(file.changes))
        self._notify_write_progress("synced", name, [change])

    def _check_writable(self, name: str) -> None:
        if self.condition == "read-only":
            raise _make_os_error(errno.EROFS, _check_file_name(name))

    def _get_content(self, name: str) -> bytearray:
        file = self._files.get(_check_file_name(name))
        if file is None or file.content is None:
            raise _make_os_error(errno.ENOENT, name)
        return file.content

    def _notify_write_progress(self, step: CrashStep, name: str, changes: list[_FileChange]) -> None:
        if self.on_step is not None and name not in self.side_files:
            self.on_step(step, name, b"".join(change.data for change in changes))

    async def _await_sync_latency(self, name: str) -> None:
        if name in self.side_files:
            await asyncio.sleep(SYNC_NS / 1e9)
            return
        self._syncs += 1
        duration_ns = SYNC_NS
        shape = SLOW if self.condition == "slow" else ORDINARY
        departure = self._departures.decide_fault(self._place, self._syncs, shape)
        if departure is not None:
            duration_ns += departure.delay_ns
        await asyncio.sleep(duration_ns / 1e9)

    def _lose_writes_of_failed_sync(self, file: _File, count: int) -> None:
        """Simulate the data loss of a failed sync, by zeroing random sectors of the data being synced.

        The sync covered the file's first `count` unsynced changes. Only the appends among them are damaged.
        Reads still return the original data, as they would from a page cache.
        """
        offset = 0 if file.durable is None else len(file.durable)
        for number, change in enumerate(file.changes[: max(0, count)]):
            if change.kind == "append":
                file.changes[number] = replace(change, data=self._zero_sectors(change.data, offset))
                offset += len(change.data)

    # --- What a nemesis does

    def handle_process_death(self) -> None:
        """Finish or discard, at random, each `replace` call that the process's death interrupted.

        A finished replacement becomes an unsynced change. All other writes are kept.
        """
        for name, change in self._replacing.items():
            if self._draw_integer_below(2):
                self._files.setdefault(name, _File()).apply(change)
        self._replacing.clear()

    def wipe(self) -> None:
        """Delete all files, as if the disk was replaced. The node's process must be dead."""
        self._files.clear()

    def swap_contents_with(self, other: Disk) -> None:
        """Swap all files with another disk. The processes of both nodes must be dead."""
        self._files, other._files = other._files, self._files

    def cut_power(self) -> None:
        """Discard a random part of the unsynced changes. The node's process must be dead."""
        self.tally.cuts += 1
        for name, change in self._replacing.items():
            self._files.setdefault(name, _File()).apply(change)
        self._replacing.clear()
        for name, file in sorted(self._files.items(), key=lambda item: item[0] in self.side_files):
            left = self._simulate_power_cut_on_file(name, file)
            if left is None:
                del self._files[name]
            else:
                self._files[name] = _File(left, bytearray(left))

    def inject_bit_rot(self, name: str) -> int | None:
        """Flip one random bit of the file's durable contents, and return the offset of the damaged byte.

        Returns None if the file has no durable contents.
        """
        file = self._files.get(name)
        if file is None or not file.durable:
            return None
        at = self._draw_integer_below(len(file.durable))
        file.durable[at] ^= 1 << self._draw_integer_below(8)
        file.rebuild_content()
        return at

    def inject_misdirected_write(self, name: str) -> tuple[int, int] | None:
        """Move one durable sector of the file over another, and return the source and target offsets.

        Returns None if the file is too short.
        """
        file = self._files.get(name)
        sectors = (
            0 if file is None or file.durable is None else (len(file.durable) - TAIL_BYTES) // SECTOR_BYTES
        )
        if file is None or file.durable is None or sectors < 2:
            return None
        source = self._draw_integer_below(sectors)
        target = (source + 1 + self._draw_integer_below(sectors - 1)) % sectors
        source_at, target_at = source * SECTOR_BYTES, target * SECTOR_BYTES
        file.durable[target_at : target_at + SECTOR_BYTES] = file.durable[
            source_at : source_at + SECTOR_BYTES
        ]
        file.durable[source_at : source_at + SECTOR_BYTES] = bytes(SECTOR_BYTES)
        file.rebuild_content()
        return source_at, target_at

    def _simulate_power_cut_on_file(self, name: str, file: _File) -> bytearray | None:
        """Return the file's contents after a power cut, or None if the file no longer exists.

        A random number of its unsynced changes survive, oldest first. The next one may be torn if it is an
        append.
        """
        survivors = self._draw_integer_below(len(file.changes) + 1)
        left = file.durable
        for change in file.changes[:survivors]:
            left = _apply_change(left, change)
        for change in file.changes[survivors:]:
            if change.kind == "append":
                self.tally.files[name] += len(change.data)
            else:
                self.tally.undone.append(("resize" if change.kind == "truncate" else change.kind, name))
        if survivors < len(file.changes):
            change = file.changes[survivors]
            if change.kind == "append" and self._draw_integer_below(2):
                left = bytearray() if left is None else left
                torn = self._simulate_torn_write(change.data, len(left))
                self.tally.files[name] -= sum(map(operator.eq, torn, change.data))
                left += torn
        return left

    def _simulate_torn_write(self, data: bytes, offset: int) -> bytes:
        if self._draw_integer_below(2):
            return data[: self._draw_integer_below(len(data) + 1)]
        return self._zero_sectors(data, offset)

    def _zero_sectors(self, data: bytes, offset: int) -> bytes:
        """Return a copy of `data` in which random disk sectors are zeroed.

        `offset` is the position of `data` in its file, which determines the sector boundaries.
        """
        left = bytearray(data)
        begin = 0
        while begin < len(data):
            end = min(len(data), begin + SECTOR_BYTES - (offset + begin) % SECTOR_BYTES)
            if self._draw_integer_below(2):
                left[begin:end] = bytes(end - begin)
            begin = end
        return bytes(left)

    def _draw_integer_below(self, limit: int) -> int:
        """Return a random integer from 0 to `limit` - 1.

        The result depends on the current virtual time, but not on how many numbers were drawn at earlier
        times.
        """
        moment, draws = self._moment
        draws = draws + 1 if moment == self._loop.now_ns else 0
        self._moment = (self._loop.now_ns, draws)
        return self._random.draw_integer_below(limit, self._loop.now_ns << 16 | draws & 0xFFFF)


def _apply_change(content: bytearray | None, change: _FileChange) -> bytearray | None:
    """Return the file's contents after a change. May modify `content` in place."""
    if change.kind == "remove":
        return None
    if change.kind == "replace":
        return bytearray(change.data)
    content = bytearray() if content is None else content
    if change.kind == "append":
        content += change.data
    else:
        content += bytes(max(0, change.size - len(content)))
        del content[change.size :]
    return content


def _check_file_name(name: str) -> str:
    parts = name.split("/")
    if len(parts) > 2 or not all(part and not part.startswith(".") for part in parts):
        raise ValueError(
            f"{name!r} is not a valid file name: use at most one slash, "
            "and no part that is empty or starts with a dot"
        )
    return name


def _make_os_error(error_code: int, name: str) -> OSError:
    return OSError(error_code, os.strerror(error_code), name)


class ProcessDiskView:
    """One process's access to its node's disk. After the process has died, its writes have no effect."""

    def __init__(self, disk: Disk, process: Process) -> None:
        self._disk = disk
        self._process = process

    def list_file_names(self) -> list[str]:
        return self._disk.list_file_names()

    def read(self, name: str) -> bytes:
        return self._disk.read(name)

    def append(self, name: str, data: bytes) -> None:
        if self._process.alive:
            self._disk.append(name, data)

    def truncate(self, name: str, size: int) -> None:
        if self._process.alive:
            self._disk.truncate(name, size)

    def remove(self, name: str) -> None:
        if self._process.alive:
            self._disk.remove(name)

    async def sync(self, name: str) -> None:
        await self._process.block_forever_if_dead()
        await self._disk.sync(name)
        await self._process.block_forever_if_dead()

    async def replace(self, name: str, data: bytes) -> None:
        await self._process.block_forever_if_dead()
        await self._disk.replace(name, data)
        await self._process.block_forever_if_dead()
