"""A node's disk that can be harmed: its folder `data`, as a file system of ours.

Rules
-----
1. What processes do there is done at once in the folder beneath: whoever looks there from outside the node
   sees it. No flush waits for this machine's own disk.
2. A power cut ends everything that is under way, and takes what was not synced (`unsynced`): also what a slow
   flush was about to make safe.
3. A slow disk takes its time for half of its flushes. A full one has a little room left, and then none, for
   whatever is written, wherever: as where each write takes new room (btrfs, ZFS, thin volumes). On a failing
   one no flush succeeds. A read-only one is what ext4 makes of itself after an error.
4. A trap cuts the power at one step of the next flush: before it is done, after it, or when who waited for it
   has said so. Before the first and the last of these there is a moment, in which somebody may say too early
   that something is safe.
5. sync(2) and syncfs(2) make nothing safe: the kernel passes them to virtiofs alone, of all that speak this
   protocol.

It lives on a thread of the node's init: so it ends with the node, and no kill on the node reaches it.
"""

from __future__ import annotations

import errno
import os
import select
import threading
import time
import traceback
from collections.abc import Callable
from queue import SimpleQueue
from random import Random
from typing import NamedTuple

from splitbrain.harness.worlds import CrashStep, linux
from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.disk.filesystem import Folder
from splitbrain.harness.worlds.disk.fuse import Later, Request

SLOW_SECONDS = 0.4
"""What a flush of a slow disk takes at most."""
UNDER_WAY_SECONDS = 0.1
"""How long a flush takes that a trap does not let end."""
SENT_SECONDS = 0.03
"""How long after a flush a trap leaves for what is to be sent."""
LEFT_BYTES = 4096
"""What a disk takes at most once it is full."""

_MAKES = frozenset({fuse.SYMLINK, fuse.MKNOD, fuse.MKDIR, fuse.LINK, fuse.CREATE, fuse.FALLOCATE})
_CHANGES = _MAKES | {fuse.UNLINK, fuse.RMDIR, fuse.RENAME, fuse.RENAME2, fuse.SETATTR, fuse.WRITE}


class _Trap(NamedTuple):
    step: CrashStep
    cut: Callable[[], None]


class Disk:
    """Made and used by the node's init, which must not touch the folder while it keeps Python's lock."""

    def __init__(self, folder: str) -> None:
        """Nothing is mounted before `boot`."""
        self._path = os.path.abspath(folder)
        self._random = Random()
        self._condition = "ordinary"
        self._trap: _Trap | None = None
        self.has_no_power = False
        """Whoever cuts it at a trap says so; until what that took is lost."""
        self.was_written = False
        """Whether any process on the node has ever made or written a file there."""
        self._room = 0
        self._mounted = False
        self._folder = Folder()
        self._answers = {
            **{kind: self._harmed(kind) for kind in self._folder.answers},
            fuse.STATFS: lambda request: fuse.space(os.statvfs("."), free=self._condition != "full"),
        }
        self._session: fuse.Session | None = None
        self._poll = select.poll()
        self._calls: SimpleQueue[tuple[Callable[[], None], SimpleQueue[Exception | None]]] = SimpleQueue()
        self._woken, self._wake = os.pipe()
        self._poll.register(self._woken, select.POLLIN)
        threading.Thread(target=self._live, name="disk", daemon=True).start()

    def boot(self) -> None:
        """Mount it anew: nobody remembers what they have read. No process is on the node. Raises OSError."""
        self._unmount()
        self._call(self._mount)
        self._mounted = True

    def cut_power(self) -> None:
        """All that is under way fails at once, and all that follows."""
        self._call(self._abort)
        self._unmount()

    def lose(self) -> None:
        """What was not synced is lost, as chance has it. No process is on the node, and nothing is
        mounted."""
        self._call(self._lose)

    def settle(self) -> None:
        """Everything that is there is safe, and who goes there until the next boot finds a folder like
        others. No process is on the node."""
        self._unmount()
        self._call(self._settle)

    def set_condition(self, condition: str) -> None:
        self._room = self._random.randrange(LEFT_BYTES)
        self._condition = condition

    def set_trap(self, step: CrashStep, cut: Callable[[], None]) -> None:
        """`cut` is called at that step of the next flush, on the disk's own thread."""
        self._call(lambda: self._arm(_Trap(step, cut)))

    def clear_trap(self) -> None:
        """From now on it does not spring; it may have (`has_no_power`)."""
        self._call(lambda: self._arm(None))

    def _unmount(self) -> None:
        """What is mapped and was changed is written now; the disk's thread answers meanwhile."""
        if self._mounted:
            self._mounted = False
            linux.unmount(self._path)

    def _call(self, do: Callable[[], None]) -> None:
        """Have it done on the disk's own thread."""
        done: SimpleQueue[Exception | None] = SimpleQueue()
        self._calls.put((do, done))
        os.write(self._wake, b".")
        if (error := done.get()) is not None:
            raise error

    # --- The disk's own thread

    def _live(self) -> None:
        try:
            self._serve()
        except BaseException:
            traceback.print_exc()
            os._exit(1)  # everybody would wait for ever; and the harness sees that the node is gone

    def _serve(self) -> None:
        linux.unshare(linux.CLONE_FS)
        os.umask(0)
        left = None
        while True:
            ready = [descriptor for descriptor, _ in self._poll.poll(None if left is None else 1000 * left)]
            if self._woken in ready:
                os.read(self._woken, 1)
                do, done = self._calls.get()
                try:
                    do()
                except Exception as error:
                    done.put(error)
                else:
                    done.put(None)
            elif ready and self._session is not None and not self._session.serve():
                self._abort()
            left = None if self._session is None else self._session.serve_late()
            if self.has_no_power:
                self._abort()

    def _mount(self) -> None:
        self._abort()
        self._trap = None
        os.chdir(self._path)  # what is mounted over it now is not there for this thread
        self._session = fuse.Session(self._path, self._answers)
        self._poll.register(self._session.device, select.POLLIN)

    def _abort(self) -> None:
        if self._session is not None:
            self._poll.unregister(self._session.device)
            self._session.close()
            self._session = None
            self._folder.close()

    def _lose(self) -> None:
        self._folder.lose(self._random)
        self.has_no_power = False

    def _settle(self) -> None:
        self._abort()
        self._folder.settle()

    def _arm(self, trap: _Trap | None) -> None:
        self._trap = trap

    def _spring(self, trap: _Trap) -> None:
        """Unless it has sprung, or was cleared meanwhile."""
        if self._trap is trap:
            self._trap = None
            trap.cut()

    def _harmed(self, kind: int) -> Callable[[Request], bytes | Later]:
        """What answers such requests, whatever the disk's condition is."""
        answer = self._folder.answers[kind]
        special = {
            fuse.OPEN: self._open,
            fuse.WRITE: self._write,
            fuse.FSYNC: self._flush,
            fuse.FSYNCDIR: self._flush,
        }
        if kind in special:
            return special[kind]
        if kind not in _CHANGES:
            return answer

        def change(request: Request) -> bytes | Later:
            self.was_written |= kind in _MAKES
            if self._condition == "read-only":
                raise OSError(errno.EROFS, "the disk is read-only")
            if self._condition == "full" and kind in _MAKES:
                raise OSError(errno.ENOSPC, "the disk is full")
            return answer(request)

        return change

    def _open(self, request: Request) -> bytes | Later:
        if self._condition == "read-only" and fuse.opens_for_writing(request):
            raise OSError(errno.EROFS, "the disk is read-only")
        return self._folder.answers[fuse.OPEN](request)

    def _write(self, request: Request) -> bytes | Later:
        self.was_written = True
        if self._condition == "read-only":
            raise OSError(errno.EROFS, "the disk is read-only")
        if self._condition != "full":
            return self._folder.write(request)
        if not self._room:
            raise OSError(errno.ENOSPC, "the disk is full")
        room, self._room = self._room, 0
        return self._folder.write(request, room)

    def _flush(self, request: Request) -> bytes | Later:
        if self._condition == "failing":
            self._folder.drop(request.node)
            raise OSError(errno.EIO, "the disk has failed to write")
        began, trap, seconds = time.monotonic(), self._trap, 0.0
        if self._condition == "slow" and self._random.random() < 0.5:
            seconds = self._random.uniform(0, SLOW_SECONDS)
        if trap is not None and trap.step == "written":
            seconds += UNDER_WAY_SECONDS

        def finish() -> bytes:
            if trap is not None and trap.step == "written":
                self._spring(trap)
            if self.has_no_power:
                return b""  # to the dead
            self._folder.sync(request.node, began)
            if trap is not None and trap.step == "synced":
                self._spring(trap)
            elif trap is not None and self._session is not None:
                self._session.call_later(SENT_SECONDS, lambda: self._spring(trap))
            return b""

        return Later(seconds, finish) if seconds else finish()
