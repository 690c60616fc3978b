"""Holds, fails or kills at a node's system calls, by seccomp user notification (seccomp_unotify(2)).

The node's main process gets a filter between fork and exec, and its descendants inherit it. Each watched call
then waits for a thread of the init, which looks up the call's file and answers. If the init exits, the kernel
kills the node's processes, so none is left waiting. On a node with a faulty disk, every process also gets
the rules of `node.disk_calls`.

A filter cannot see paths. Watching `write` therefore also delays each `write` to a socket or pipe, though not
`send`. `node.descriptors` spares Go programs that cost. Writes to descriptors 0 to 2, through `mmap` or
through io_uring are not seen.

Looking up a file costs more than the trap itself. The result is cached for high descriptors, whose opens the
init sees. Calls of the armed fault's kind bypass the cache, so it affects only the counts.

Until the init has received a call, which takes microseconds, a signal whose handler lacks SA_RESTART makes
the call fail with EINTR. After that, only SIGKILL ends the wait. Before kernel commit cce436aafc2a (6.18), a
signal may also discard a response that lets the call proceed. The call is then restarted, and counted twice.
"""

from __future__ import annotations

import errno
import os
import signal
import socket
import threading
import time
import traceback
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Any, NamedTuple

from splitbrain.harness.faults.file_calls import (
    ANY_FILE,
    CAPABILITY_BY_CALL,
    STARTUP_SECONDS,
    Call,
    FileCallCount,
    SyscallFault,
)
from splitbrain.harness.file_patterns import classify_file
from splitbrain.harness.worlds import seccomp
from splitbrain.harness.worlds.node import descriptors
from splitbrain.harness.worlds.node.disk_calls import DiskCalls
from splitbrain.harness.worlds.node.notifications import Allowance, Listener, Notification
from splitbrain.harness.worlds.syscall_numbers import get_architecture


class _SyscallSignature(NamedTuple):
    name: str
    call: Call
    descriptor: int | None = 0
    """The argument that has the file's descriptor, or that of the directory to which `path` is relative."""
    path: int | None = None
    """The argument that points to the file's path, if there is one."""


_SYSCALLS = (
    _SyscallSignature("write", "write"),
    _SyscallSignature("pwrite64", "write"),
    _SyscallSignature("writev", "write"),
    _SyscallSignature("pwritev", "write"),
    _SyscallSignature("pwritev2", "write"),
    _SyscallSignature("fsync", "sync"),
    _SyscallSignature("fdatasync", "sync"),
    _SyscallSignature("sync_file_range", "sync"),
    _SyscallSignature("rename", "rename", None, 1),
    _SyscallSignature("renameat", "rename", 2, 3),
    _SyscallSignature("renameat2", "rename", 2, 3),
    _SyscallSignature("rmdir", "unlink", None, 0),
    _SyscallSignature("unlink", "unlink", None, 0),
    _SyscallSignature("unlinkat", "unlink", 0, 1),
    _SyscallSignature("mkdir", "mkdir", None, 0),
    _SyscallSignature("mkdirat", "mkdir", 0, 1),
)
"""The calls that can be watched. A fault names a family, so it needs none that an architecture lacks."""
_SOCKET_WRITES = ("write", "writev")
_HOLDS = ("hold", "hold-kill")

_AT_FDCWD = -100 & 0xFFFFFFFF
_ADDRESS_MASK = (1 << 56) - 1
"""aarch64 ignores the top byte of a pointer, in which allocators and sanitizers may keep a tag."""
_PATH_BYTES_MAX = 4096
_STDERR = 2
_FILTER_FLAGS = seccomp.NEW_LISTENER | seccomp.WAIT_KILLABLE_RECV

_COUNTS_MAX = 300
"""The most pairs of call and file that are counted. Random names would otherwise overflow a response."""

_CACHE_HITS_MAX = 100
"""The most times that a lookup is reused. A file can get a new name without a watched call."""
_CACHE_SIZE_MAX = 1000

_classify_file = lru_cache(maxsize=1024)(classify_file)


def explain_why_unavailable() -> str | None:
    """Return why system calls cannot be watched on this machine, or None if they can."""
    try:
        program = _assemble_filter(CAPABILITY_BY_CALL)
    except OSError as error:
        return f"faults at system calls are unavailable: {error.strerror}"
    child = os.fork()
    if child == 0:
        try:
            seccomp.install_filter(program, _FILTER_FLAGS)
        except OSError as error:
            os._exit(error.errno or errno.EINVAL)
        os._exit(0)
    number = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if number == 0:
        return None
    if number == errno.EBUSY:
        return "faults at system calls need a seccomp listener, and a surrounding sandbox has the only one"
    why = os.strerror(number) if number > 0 else f"signal {-number}"
    return f"faults at system calls need seccomp user notification of Linux 5.19 or later (seccomp: {why})"


def _index_syscalls_by_number() -> dict[int, _SyscallSignature]:
    numbers = get_architecture().numbers
    return {numbers[syscall.name]: syscall for syscall in _SYSCALLS if syscall.name in numbers}


def _assemble_filter(
    calls: Collection[str], disk_calls: DiskCalls | None = None, *, has_high_descriptors: bool = False
) -> bytes:
    notify = seccomp.build_return_rule(seccomp.NOTIFY)
    syscalls = _index_syscalls_by_number()
    rules = {number: notify for number, syscall in syscalls.items() if syscall.call in calls}
    for number in rules:
        if (syscall := syscalls[number]).call == "write":
            is_narrow = has_high_descriptors and syscall.name in _SOCKET_WRITES
            unwatched = descriptors.FIRST_HIGH - 1 if is_narrow else _STDERR
            rules[number] = seccomp.build_argument_greater_than_rule(0, unwatched, notify)
    if has_high_descriptors and ("write" in calls or "sync" in calls):
        allow = seccomp.build_return_rule(seccomp.ALLOW)
        allow_reading = seccomp.build_argument_equals_rule(2, os.O_RDONLY, allow, os.O_ACCMODE)
        rules[get_architecture().numbers["openat"]] = allow_reading + notify
    return seccomp.assemble_filter(rules if disk_calls is None else rules | disk_calls.rules)


@dataclass(frozen=True, slots=True)
class _BlockedSyscall:
    listener: Listener
    notification: Notification
    since: float
    fault: SyscallFault


class SyscallSupervisor:
    """Intercepts a node's system calls on files through seccomp, counts them, and injects a fault into one.

    It runs its own threads, and has at most one armed fault. Only a node's init may create it, because
    it kills the node by signalling every other process of the pid namespace.
    """

    def __init__(self, directory: str, calls: Collection[str], disk_calls: DiskCalls | None = None) -> None:
        """Start to handle the system calls `calls`, such as "sync", on files under `directory`.

        The path `directory` must not contain symlinks.
        """
        self._prefix = os.fsencode(directory) + b"/"
        self.calls = calls
        """A change takes effect at the next start of the node's process."""
        self._disk_calls = disk_calls
        self._syscalls = _index_syscalls_by_number()
        self._openat = get_architecture().numbers["openat"]
        self._filter_for_children: bytes | None = None
        self._from_children, self._to_init = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._lock = threading.Lock()
        """Guards the fields below."""
        self._fault: SyscallFault | None = None
        self._calls_left = 0
        self._armed_at = 0.0
        self._held: _BlockedSyscall | None = None
        self._disk_calls_in_progress = 0
        self._are_holds_suspended = False
        self._outcome: dict[str, Any] | None = None
        self._has_killed = False
        self._has_missed_file = False
        """Whether a data file could not get a high descriptor. Later starts then watch all descriptors."""
        self._startup_ends: float | None = None
        self._counts: dict[tuple[Call, str], list[int]] = {}
        """The number of calls during start-ups and outside them."""
        self._has_high_descriptors = False
        self._lookups: dict[bytes, Allowance] = {}
        """The cache, by call site. The threads read it and count its hits without the lock."""
        os.register_at_fork(after_in_child=self._install_filter)
        self._start_thread(self._accept_listeners)

    # --- For the init's main thread

    @contextmanager
    def install_filter_in_children(self, *, use_high_descriptors: bool = False) -> Iterator[None]:
        """Install the seccomp filter in each process that is forked during the block.

        This also marks a new start of the node's process. Its start-up calls, those within `STARTUP_SECONDS`
        of the first one, are counted separately from later calls. `node.descriptors` says when
        `use_high_descriptors` may be set.
        """
        with self._lock:
            self._startup_ends, self._has_killed = None, False
            is_narrow = self._has_high_descriptors = use_high_descriptors and not self._has_missed_file
            self._lookups.clear()
        with self._use_filter(_assemble_filter(self.calls, self._disk_calls, has_high_descriptors=is_narrow)):
            yield

    def watch_disk_calls_in_children(self) -> AbstractContextManager[None]:
        """Watch only the calls of `node.disk_calls` in each process that is forked during the block."""
        return self._use_filter(_assemble_filter((), self._disk_calls))

    @contextmanager
    def _use_filter(self, program: bytes) -> Iterator[None]:
        self._filter_for_children = program
        try:
            yield
        finally:
            self._filter_for_children = None

    def _install_filter(self) -> None:
        """In a forked child, install the seccomp filter and send its descriptor to the node's init."""
        if self._filter_for_children is not None:
            listener = seccomp.install_filter(self._filter_for_children, _FILTER_FLAGS)
            socket.send_fds(self._to_init, [b"."], [listener])
            os.close(listener)

    @property
    def has_killed_node(self) -> bool:
        """Whether a system call fault has killed the node. `reset_node_killed_flag` clears this."""
        with self._lock:
            return self._has_killed

    @property
    def may_hold_call(self) -> bool:
        """Whether a call is held, or the armed fault will hold one."""
        with self._lock:
            is_held = self._held is not None or self._disk_calls_in_progress > 0
            return is_held or (self._fault is not None and self._fault.action in _HOLDS)

    def reset_node_killed_flag(self) -> None:
        with self._lock:
            self._has_killed = False

    def arm(self, fault: SyscallFault) -> None:
        """Arm `fault` in place of any earlier one. It stays armed until it fires, even across a restart."""
        with self._lock:
            self._release_held_call()
            self._fault, self._calls_left, self._outcome = fault, fault.ordinal, None
            self._armed_at = time.monotonic()
            self._lookups.clear()

    def disarm(self) -> dict[str, Any] | None:
        """Disarm the fault, and end the delay of any system call that it is holding back.

        Return the report that `worlds.SyscallFaultCluster.disarm_syscall_fault` describes, or None if the
        fault never fired.
        """
        with self._lock:
            self._release_held_call()
            self._fault = None
            return self._outcome

    @contextmanager
    def suspend_holds(self) -> Iterator[None]:
        """End any hold, and begin none during the block. A held thread can be neither stopped nor traced.

        A held call proceeds, or under `hold-kill` the node is killed. A hold that becomes due during the
        block hits the first matching call after it.
        """
        with self._lock:
            self._release_held_call()
            self._are_holds_suspended = True
        try:
            yield
        finally:
            with self._lock:
                self._are_holds_suspended = False

    @contextmanager
    def suspend_opens(self) -> Iterator[None]:
        """Wait for any file that a thread is opening for the node, and open no other during the block."""
        with self._lock:
            yield

    def list_file_call_counts(self) -> list[FileCallCount]:
        with self._lock:
            return [FileCallCount(*key, *counts) for key, counts in sorted(self._counts.items())]

    def kill_processes_before_exit(self) -> None:
        """Kill the node's processes. The init must call this before it exits.

        The kernel would kill them too, but only after it has closed the listener. Meanwhile, their watched
        calls would fail with ENOSYS, and they would log errors that no fault explains.
        """
        if os.getpid() == 1:  # any other process would signal the whole machine
            with suppress(ProcessLookupError):
                os.kill(-1, signal.SIGKILL)

    # --- The threads

    def _start_thread(self, serve: Callable[[], None]) -> None:
        def run() -> None:
            try:
                serve()
            except BaseException:
                # Without answers the node would hang, and the system under test would get the blame.
                traceback.print_exc()
                self.kill_processes_before_exit()
                os._exit(1)

        threading.Thread(target=run, daemon=True).start()

    def _accept_listeners(self) -> None:
        """Serve each start's filter in its own thread, which is cheaper than polling before every call."""
        while True:
            self._start_thread(partial(self._serve_listener, Listener.accept(self._from_children)))

    def _serve_listener(self, listener: Listener) -> None:
        with suppress(EOFError):
            while True:
                if notification := listener.receive(self._lookups, self._release_held_call_if_due()):
                    self._handle_notification(listener, notification)
        with self._lock:
            if self._held is not None and self._held.listener is listener:
                self._release_held_call()
        listener.close()

    def _release_held_call_if_due(self) -> float | None:
        """Release a held call whose time is up. Return the seconds left if a call is still held."""
        with self._lock:
            if (held := self._held) is None:
                return None
            if (seconds := held.since + held.fault.hold - time.monotonic()) > 0:
                return seconds
            self._release_held_call()
            return None

    def _handle_notification(self, listener: Listener, notification: Notification) -> None:
        _, thread, number, arguments, site = notification
        if self._disk_calls is not None and number in self._disk_calls.rules:
            # A sync may wait for long, and even outlast its caller's listener.
            self._start_thread(partial(self._handle_disk_call, Listener(os.dup(listener.fd)), notification))
            return
        if number == self._openat:
            with self._lock:
                self._lookups.clear()
                self._handle_open(listener, notification)
            return
        syscall = self._syscalls[number]
        path = self._resolve_syscall_path(thread, syscall, arguments)
        if path is None:
            listener.respond(notification)
            return
        with self._lock:
            file = _classify_file(path)
            fault = self._count_call_and_match_fault(syscall.call, file)
            if syscall.path is not None:
                self._lookups.clear()
            elif self._has_high_descriptors and arguments[0] >= descriptors.FIRST_HIGH:
                self._cache_lookup(site, syscall.call, file)
            if fault is None:
                listener.respond(notification)
                return
            now = time.monotonic()
            self._outcome = {"syscall": syscall.name, "path": path, "after": round(now - self._armed_at, 6)}
            if fault.action in _HOLDS:
                self._held = _BlockedSyscall(listener, notification, now, fault)
            elif fault.action == "kill":
                self._kill_node()
            else:
                listener.respond(notification, getattr(errno, fault.action))

    def _handle_disk_call(self, listener: Listener, notification: Notification) -> None:
        assert self._disk_calls is not None
        with self._lock:
            self._disk_calls_in_progress += 1
        with closing(listener):
            self._disk_calls.handle(listener, notification, may_stall=lambda: not self._are_holds_suspended)
        with self._lock:
            self._disk_calls_in_progress -= 1

    def _cache_lookup(self, site: bytes, call: Call, file: str) -> None:
        counts = self._counts.get((call, file))
        has_started = self._startup_ends is not None and time.monotonic() >= self._startup_ends
        if counts is not None and has_started and (self._fault is None or self._fault.call != call):
            if len(self._lookups) >= _CACHE_SIZE_MAX:
                self._lookups.clear()
            self._lookups[site] = Allowance(_CACHE_HITS_MAX, counts)

    def _handle_open(self, listener: Listener, notification: Notification) -> None:
        """Respond to an `openat`: with a high descriptor for a data file, or else by letting it proceed."""
        thread, arguments = notification.thread, notification.arguments
        flags, mode = arguments[2] & 0x7FFFFFFF, arguments[3] & 0o7777
        own = number = None
        with suppress(OSError, OverflowError):
            path = _read_path(thread, arguments[0], arguments[1])
            is_data = not flags & os.O_PATH and os.path.realpath(path).startswith(self._prefix)
            if is_data and (os.path.isfile(path) or not os.path.exists(path)):  # opening a FIFO may block
                number = descriptors.choose_high_descriptor(thread)
                if listener.is_waiting(notification):
                    self._has_missed_file |= number is None
                    own = None if number is None else os.open(path, flags, mode)
        if own is None or number is None:
            listener.respond(notification)
            return
        try:
            result = descriptors.move_descriptor(listener.fd, notification.id, own, number, flags)
        except OSError as error:
            listener.respond(notification, error.errno or errno.EMFILE)
        else:
            self._has_missed_file |= result != number
            listener.respond(notification, result=result)

    def _resolve_syscall_path(
        self, thread: int, syscall: _SyscallSignature, arguments: Sequence[int]
    ) -> str | None:
        """Return the path of the file that a system call acts on, relative to the node's data directory.

        Return None if the file is outside that directory, or if the arguments do not refer to a file.
        """
        descriptor = _AT_FDCWD if syscall.descriptor is None else arguments[syscall.descriptor]
        try:
            if syscall.path is None:
                path = os.readlink(_get_proc_link(thread, descriptor)).removesuffix(b" (deleted)")
            else:
                path = os.path.realpath(_read_path(thread, descriptor, arguments[syscall.path]))
        except (OSError, OverflowError):  # the thread is gone, or the kernel will refuse the arguments
            return None
        if not (path + b"/").startswith(self._prefix):
            return None
        return path[len(self._prefix) :].decode(errors="replace") or "."

    def _count_call_and_match_fault(self, call: Call, file: str) -> SyscallFault | None:
        """Count one system call, and return the armed fault if this call triggers it, or else None.

        A triggered fault is disarmed. `file` is the pattern of the file that the call acts on, such as
        "wal/#.log".
        """
        key, now = (call, file), time.monotonic()
        if self._startup_ends is None:
            self._startup_ends = now + STARTUP_SECONDS
        if key in self._counts or len(self._counts) < _COUNTS_MAX:
            self._counts.setdefault(key, [0, 0])[now >= self._startup_ends] += 1
        fault = self._fault
        if fault is None or fault.call != call or _classify_file(fault.file) not in (file, ANY_FILE):
            return None
        self._calls_left -= 1
        if self._calls_left > 0 or (self._are_holds_suspended and fault.action in _HOLDS):
            return None
        self._fault = None
        return fault

    def _release_held_call(self) -> None:
        held, self._held = self._held, None
        if held is None:
            return
        assert self._outcome is not None
        self._outcome["held"] = round(time.monotonic() - held.since, 6)
        if held.fault.action == "hold":
            held.listener.respond(held.notification)
        elif held.listener.is_waiting(held.notification):
            self._kill_node()

    def _kill_node(self) -> None:
        assert os.getpid() == 1 and self._outcome is not None
        self._has_killed = self._outcome["killed"] = True
        with suppress(ProcessLookupError):  # the processes have just exited
            os.kill(-1, signal.SIGKILL)


def _get_proc_link(thread: int, descriptor: int) -> bytes:
    descriptor &= 0xFFFFFFFF
    return b"/proc/%d/cwd" % thread if descriptor == _AT_FDCWD else b"/proc/%d/fd/%d" % (thread, descriptor)


def _read_path(thread: int, directory: int, address: int) -> bytes:
    """Read a path from a thread's memory, and make it absolute. `directory` is a descriptor of the thread."""
    address &= _ADDRESS_MASK
    memory = os.open(f"/proc/{thread}/mem", os.O_RDONLY)
    try:
        path = os.pread(memory, _PATH_BYTES_MAX, address).partition(b"\0")[0]
    finally:
        os.close(memory)
    return os.path.join(_get_proc_link(thread, directory), path)
