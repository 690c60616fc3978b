"""A node's faulty disk: a FUSE file system that is mounted over its `data` directory.

Rules
-----
1. Every operation is applied to the backing directory at once, so it is visible from outside the node. No
   fsync waits for this machine's real disk.
2. A power cut aborts all operations in progress, and loses unsynced changes (`unsynced`). That includes
   changes that a slow fsync was about to make durable.
3. A slow disk delays half of its fsyncs, and a stalled disk holds all until its condition changes. A full
   disk accepts a few more bytes and then no write at all, not even an overwrite, like copy-on-write storage
   (btrfs, ZFS, thin volumes). On a failing disk, every fsync fails. A read-only disk behaves like ext4 after
   it has remounted itself because of an error.
4. A crash point cuts the power at one step of the next fsync: before the data is durable, after that, or
   after the process has acknowledged it. The first and the last include a short delay, in which a buggy
   system can acknowledge data too early.
5. Of all FUSE file systems, the kernel passes sync(2) and syncfs(2) only to virtiofs. They arrive through
   `sync_all_files` instead (`node.disk_calls`), and meet the same faults as an fsync.

The file system runs on a thread of the node's init, so it exits with the node, and kills do not affect it.
"""

from __future__ import annotations

import errno
import math
import os
import select
import threading
import time
import traceback
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from random import Random
from typing import Any, NamedTuple

from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.worlds import CrashStep, linux
from splitbrain.harness.worlds.disk import backing, fuse, journal
from splitbrain.harness.worlds.disk.change_trap import ChangeTrap
from splitbrain.harness.worlds.disk.filesystem import FileSystem
from splitbrain.harness.worlds.disk.fuse import DelayedResponse, Request
from splitbrain.harness.worlds.disk.page_cache import start_writeback
from splitbrain.harness.worlds.losses import LossTally

SLOW_SECONDS = 0.4
"""The longest fsync delay of a slow disk."""
UNDER_WAY_SECONDS = 0.1
"""How long an fsync stays in progress before a "written" crash point cuts the power."""
SENT_SECONDS = 0.03
"""How long after an fsync a "sent" crash point waits, so that the process can send its messages."""
LEFT_BYTES = 4096
"""The most bytes that a disk still accepts after it becomes full."""

_POLL_SECONDS = 0.001
_STALL_POLL_SECONDS = 0.02

_MAKES = frozenset(
    {
        fuse.SYMLINK,
        fuse.MKNOD,
        fuse.MKDIR,
        fuse.LINK,
        fuse.CREATE,
        fuse.TMPFILE,
        fuse.FALLOCATE,
        fuse.SETXATTR,
    }
)
_REMOVES = frozenset({fuse.UNLINK, fuse.RMDIR, fuse.REMOVEXATTR})
_CHANGES = _MAKES | _REMOVES | {fuse.RENAME, fuse.RENAME2, fuse.SETATTR, fuse.WRITE}


class _CrashPoint(NamedTuple):
    step: CrashStep
    cut: Callable[[], None]


class Disk:
    """A node's faulty disk: a FUSE mount that can be slow, full or failing, and can lose unsynced data.

    A thread of the node's init process serves the mount. The init's other threads must not access the mount
    while they hold the GIL, or they deadlock with that thread.
    """

    def __init__(self, directory: str) -> None:
        """Prepare a FUSE file system that will be mounted over `directory`. `boot` mounts it."""
        self._path = os.path.abspath(directory)
        self._random = Random()
        self._condition = "ordinary"
        self._crash_point: _CrashPoint | None = None
        self.has_no_power = False
        """Whether a crash point has cut the power. `lose_unsynced_changes` resets it."""
        self.was_written = False
        """Whether any process on the node has ever created or written a file on the disk."""
        self._losses: defaultdict[bool, LossTally] = defaultdict(LossTally)
        """The losses that were not yet taken, by whether a crash point caused them."""
        self._syncing = ""
        """The file whose fsync reached the last crash point."""
        self.sync_seconds = 0.0
        """The longest fsync delay while the disk is not slow."""
        self._room = 0
        self._mounted = False
        self._filesystem = FileSystem()
        self.refused = self._filesystem.refused
        self.sync_ranges = self._filesystem.sync_ranges
        self._handlers = {
            **{opcode: self._make_fault_injecting_handler(opcode) for opcode in self._filesystem.handlers},
            fuse.STATFS: lambda request: fuse.encode_statfs(
                os.statvfs("."), has_free_space=self._condition != "full"
            ),
        }
        self._session: fuse.Session | None = None
        self._poll = select.poll()
        self._calls: SimpleQueue[tuple[Callable[[], None], SimpleQueue[Exception | None]]] = SimpleQueue()
        self._woken, self._wake = os.pipe()
        self._poll.register(self._woken, select.POLLIN)
        threading.Thread(target=self._run_fuse_thread, name="disk", daemon=True).start()

    def boot(self) -> None:
        """Mount the disk afresh, with an empty page cache. No process may be running on the node. Raises
        OSError."""
        self._unmount()
        self._call_on_fuse_thread(self._mount)
        self._mounted = True

    def cut_power(self) -> None:
        """Fail all pending and future operations, and unmount the disk."""
        self._call_on_fuse_thread(self._abort_fuse_session)
        self._unmount()

    def has_synced_within(self, seconds: float) -> bool:
        last = self._filesystem.last_sync_time
        return last is not None and time.monotonic() - last <= seconds

    def lose_unsynced_changes(self) -> None:
        """Simulate the data loss of a power cut, by discarding a random part of the unsynced changes.

        The disk must be unmounted, and no process may be running on the node.
        """
        self._call_on_fuse_thread(self._lose_unsynced_changes)

    def take_loss(self, *, at_crash_points: bool) -> LossTally:
        """Return what the crash points, or else the other power cuts, have discarded since the last call."""
        return self._losses.pop(at_crash_points, LossTally())

    def make_all_durable(self) -> None:
        """Unmount the disk and make all changes durable, leaving a plain directory until the next `boot`.

        No process may be running on the node.
        """
        self._unmount()
        self._call_on_fuse_thread(self._make_all_durable)

    def begin_journal(self) -> None:
        """Record all changes in a file beside the directory. Call it before the first `boot`."""
        self._filesystem.journal = journal.Journal(os.path.join(os.path.dirname(self._path), JOURNAL))

    def add_snapshot_to_journal(self) -> None:
        """Record the whole directory, because a file was written to it from outside the node."""
        if (writer := self._filesystem.journal) is not None:
            writer.needs_snapshot = True
            if self._mounted:
                self._call_on_fuse_thread(writer.add_snapshot_if_needed)

    def set_change_trap(self, trap: ChangeTrap | None) -> None:
        """Replace the trap that follows the journal, and flush the journal."""

        def set_trap() -> None:
            writer = self._filesystem.journal
            assert writer is not None
            writer.on_change = None if trap is None else trap.follow
            writer.flush()

        self._call_on_fuse_thread(set_trap)

    def end_journal(self) -> dict[str, Any]:
        """Unmount the disk, and return the result of `Journal.close`. No process may be running."""
        self.make_all_durable()
        writer, self._filesystem.journal = self._filesystem.journal, None
        assert writer is not None
        return writer.close()

    def set_condition(self, condition: str) -> None:
        self._call_on_fuse_thread(lambda: self._change_condition(condition))

    def set_crash_point(self, step: CrashStep, cut: Callable[[], None]) -> None:
        """Arrange for a power cut during the next fsync.

        When that fsync reaches the stage `step`, such as "synced", the callback `cut` is called to cut the
        power. It runs on the thread that serves FUSE requests.
        """
        self._call_on_fuse_thread(lambda: self._store_crash_point(_CrashPoint(step, cut)))

    def clear_crash_point(self) -> None:
        """Cancel the power cut that `set_crash_point` scheduled.

        If the power was already cut, it stays off, and `has_no_power` remains true.
        """
        self._call_on_fuse_thread(lambda: self._store_crash_point(None))

    def sync_all_files(self, may_stall: Callable[[], bool]) -> int:
        """Do the work of syncfs(2), and return its errno, or 0. This blocks, so it needs its own thread.

        A stalled disk holds it for as long as `may_stall` returns true.
        """
        if (session := self._session) is None:
            return 0
        self._start_writeback(session).join()
        began, done = time.monotonic(), threading.Event()
        while self._condition == "stalled" and may_stall():
            time.sleep(_STALL_POLL_SECONDS)

        def begin() -> None:
            if self._session is not session:
                return
            if self._condition == "failing":
                self._filesystem.record_failed_syncfs()
                raise OSError(errno.EIO, "the disk has failed to write")
            flush = self._plan_flush(fuse.ROOT, partial(self._filesystem.sync_all_files, began))

            def finish() -> None:
                flush.finish()
                done.set()

            session.call_later(flush.seconds, finish)

        try:
            self._call_on_fuse_thread(begin)
        except OSError:
            return errno.EIO
        while not done.wait(_STALL_POLL_SECONDS):
            if self._session is not session:  # the power was cut
                return errno.EIO
        return 0

    def _start_writeback(self, session: fuse.Session) -> threading.Thread:
        return start_writeback(self._path, session.device, lambda: self._filesystem.mapped_writes)

    def _unmount(self) -> None:
        """Unmount the disk, if it is mounted.

        The thread that serves FUSE requests must not be blocked meanwhile, because unmounting makes the
        kernel write back modified mmap pages.
        """
        if self._mounted:
            self._mounted = False
            linux.unmount(self._path)

    def _call_on_fuse_thread(self, function: Callable[[], None]) -> None:
        """Run a function on the disk's thread, wait for it, and re-raise its exception."""
        done: SimpleQueue[Exception | None] = SimpleQueue()
        self._calls.put((function, done))
        os.write(self._wake, b".")
        if (error := done.get()) is not None:
            raise error

    # --- The disk's own thread

    def _run_fuse_thread(self) -> None:
        try:
            self._run_fuse_event_loop()
        except BaseException:
            traceback.print_exc()
            os._exit(1)  # processes would hang forever; this way the harness sees a lost node

    def _run_fuse_event_loop(self) -> None:
        linux.unshare(linux.CLONE_FS)
        os.umask(0)
        left = None
        while True:
            ready = dict(self._poll.poll(None if left is None else 1000 * left))
            if self._woken in ready:
                os.read(self._woken, 1)
                function, done = self._calls.get()
                try:
                    function()
                except Exception as error:
                    done.put(error)
                else:
                    done.put(None)
            elif ready and self._session is not None and not self._session.serve_one_request():
                self._abort_fuse_session()
            left = None if self._session is None else self._session.run_due_callbacks()
            if self.has_no_power:
                self._abort_fuse_session()

    def _mount(self) -> None:
        self._abort_fuse_session()
        self._crash_point = None
        os.chdir(self._path)  # before mounting, so that this thread sees the backing directory
        if self._filesystem.journal is not None:
            self._filesystem.journal.add_snapshot_if_needed()
        self._session = fuse.Session(self._path, self._handlers)
        self._poll.register(self._session.device, select.POLLIN)

    def _abort_fuse_session(self) -> None:
        if self._session is not None:
            self._poll.unregister(self._session.device)
            self._session.close()
            self._session = None
            self._filesystem.close()

    def _lose_unsynced_changes(self) -> None:
        tally = self._losses[self.has_no_power]
        if self.has_no_power and not tally.cuts:
            tally.syncing = self._syncing
        self._filesystem.lose_unsynced_changes(self._random, tally)
        self.has_no_power = False

    def _make_all_durable(self) -> None:
        self._abort_fuse_session()
        self._filesystem.make_all_durable()

    def _change_condition(self, condition: str) -> None:
        self._room = self._random.randrange(LEFT_BYTES)
        self._condition = condition
        if condition != "stalled" and self._session is not None:
            self._session.release_held_responses()

    def _store_crash_point(self, crash_point: _CrashPoint | None) -> None:
        self._crash_point = crash_point

    def _trigger_crash_point(self, crash_point: _CrashPoint, path: str) -> None:
        """Cut the power for `crash_point`. Do nothing if it has already fired or was cleared."""
        if self._crash_point is crash_point:
            self._crash_point = None
            self._syncing = path
            crash_point.cut()

    def _make_fault_injecting_handler(self, opcode: int) -> Callable[[Request], bytes | DelayedResponse]:
        """Return a handler for FUSE requests with `opcode` that simulates the disk's current fault."""
        handler = self._filesystem.handlers[opcode]
        special = {
            fuse.OPEN: self._handle_open,
            fuse.WRITE: self._handle_write,
            fuse.LSEEK: self._handle_seek,
            fuse.FSYNC: self._handle_fsync,
            fuse.FSYNCDIR: self._handle_fsync,
        }
        if opcode in special:
            return special[opcode]
        if opcode not in _CHANGES:
            return handler

        def handle_modification(request: Request) -> bytes | DelayedResponse:
            self.was_written |= opcode in _MAKES
            if self._condition == "read-only":
                raise OSError(errno.EROFS, "the disk is read-only")
            is_punch = opcode == fuse.FALLOCATE and fuse.decode_allocation(request)[2] & backing.PUNCH_HOLE
            if self._condition == "full" and opcode in _MAKES and not is_punch:
                raise OSError(errno.ENOSPC, "the disk is full")
            return handler(request)

        return handle_modification

    def _handle_open(self, request: Request) -> bytes | DelayedResponse:
        if self._condition == "read-only" and fuse.is_open_for_writing(request):
            raise OSError(errno.EROFS, "the disk is read-only")
        return self._filesystem.handlers[fuse.OPEN](request)

    def _handle_seek(self, request: Request) -> bytes | DelayedResponse:
        """Find data or a hole. A page that was filled through `mmap` would be a hole until its writeback."""
        assert self._session is not None
        writeback = self._start_writeback(self._session)
        request = request._replace(body=memoryview(bytes(request.body)))

        def seek() -> bytes | DelayedResponse:
            if writeback.is_alive():
                return DelayedResponse(_POLL_SECONDS, seek)
            return self._filesystem.handlers[fuse.LSEEK](request)

        return seek()

    def _handle_write(self, request: Request) -> bytes | DelayedResponse:
        self.was_written = True
        if self._condition == "read-only":
            raise OSError(errno.EROFS, "the disk is read-only")
        if self._condition != "full":
            return self._filesystem.write(request)
        if not self._room:
            raise OSError(errno.ENOSPC, "the disk is full")
        room, self._room = self._room, 0
        return self._filesystem.write(request, room)

    def _handle_fsync(self, request: Request) -> bytes | DelayedResponse:
        sync = self._filesystem.begin_sync(request)
        if self._condition == "failing":
            self._filesystem.record_failed_fsync(request.inode)
            raise OSError(errno.EIO, "the disk has failed to write")
        flush = self._plan_flush(request.inode, sync)
        if self._condition == "stalled":
            return flush._replace(seconds=math.inf)
        return flush if flush.seconds else flush.finish()

    def _plan_flush(self, inode: int, sync: Callable[[], None]) -> DelayedResponse:
        """Return the delay of a flush, and the function that calls `sync` between its crash points."""
        crash_point, seconds = self._crash_point, 0.0
        if self._condition == "slow" and self._random.random() < 0.5:
            seconds = self._random.uniform(0, SLOW_SECONDS)
        elif self.sync_seconds and self._random.random() < 0.5:
            seconds = self._random.uniform(0, self.sync_seconds)
        if crash_point is not None and crash_point.step == "written":
            seconds += UNDER_WAY_SECONDS
        path = "" if crash_point is None else self._filesystem.get_visible_path(inode)

        def finish_fsync() -> bytes:
            if crash_point is not None and crash_point.step == "written":
                self._trigger_crash_point(crash_point, path)
            if self.has_no_power:
                return b""  # the process is already dead
            sync()
            if crash_point is not None and crash_point.step == "synced":
                self._trigger_crash_point(crash_point, path)
            elif crash_point is not None and self._session is not None:
                self._session.call_later(SENT_SECONDS, lambda: self._trigger_crash_point(crash_point, path))
            return b""

        return DelayedResponse(seconds, finish_fsync)
