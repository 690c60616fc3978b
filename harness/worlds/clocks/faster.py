"""Makes the clocks and timeouts of processes run faster than the host's.

Rules
-----
1. Every thread is traced for its whole life. Without a tracer, the calls that `timeouts.FILTER` stops would
   fail, so the kernel kills the thread if the tracer exits.
2. A process has one tracer. `ClockSpeedUpTracer` therefore also applies clock faults, in place of
   `node.ClockSkewController`.
3. Stops are handled in rounds, so that busy threads starve neither other threads nor the tracer's own work.
4. At the normal speed, no system call is stopped. `worlds.goroutines` traces at that speed too.
"""

from __future__ import annotations

import os
import select
import signal
import time
from collections.abc import Callable
from contextlib import suppress

from splitbrain.harness.worlds import linux, seccomp
from splitbrain.harness.worlds.clocks import ptrace, timeouts, vdso, waits
from splitbrain.harness.worlds.clocks.node import TICK_SECONDS, list_processes
from splitbrain.harness.worlds.skew import NO_SKEW, ClusterTimeScale, Skew

_PR_SET_PTRACER, _PR_SET_PTRACER_ANY = 0x59616D61, -1
_ALL_THREADS = 1  # SECCOMP_FILTER_FLAG_TSYNC


class ClockSpeedUpTracer:
    """A ptrace tracer that makes the clocks and timeouts of processes run faster than the host's.

    It also applies clock skews to those processes. Use it from one thread only.
    """

    must_trace_new_children = True

    def __init__(self, speed: ClusterTimeScale) -> None:
        self.speed = speed
        """It may be changed while no process is traced."""
        self._skew = NO_SKEW
        self._since_ns = 0
        """When the skew was set, in the cluster's time. 0 if none ever was."""
        self._stops: dict[int, int] = {}
        """The wait status of each thread that waits for `resume_stopped_threads`."""
        self._calls: dict[int, timeouts.SyscallWithShortenedTimeout] = {}
        self._interrupted: dict[int, timeouts.SyscallWithShortenedTimeout] = {}
        self.paused_threads: set[int] = set()
        """The threads that a stop signal has stopped. /proc does not tell them from other traced threads."""
        self.held_threads: dict[int, float] = {}
        """The threads that a subclass keeps in a ptrace stop, each until a time of the monotonic clock."""
        self._next_scan = 0.0
        self._is_tracing_forks = False

    # --- Clock faults

    @property
    def next_tick_ms(self) -> int | None:
        """The milliseconds until `tick` is next due, or None if the clock is not skewed."""
        return None if self._skew == NO_SKEW else self.speed.to_host_duration(round(TICK_SECONDS * 1000))

    def set_skew(self, skew: Skew) -> None:
        """Apply `skew` to the wall clock of all processes on the node."""
        self._skew, self._since_ns = skew, self.speed.to_cluster_ns(time.time_ns())
        for process in list_processes():
            self._apply_skew(process)
        self._wake_overdue_threads()

    def _apply_skew(self, process: int) -> None:
        with suppress(OSError, vdso.ClockUnsupported):  # it has exited, or `read_time` will show the miss
            vdso.replace_skew(process, self._skew, self._since_ns, self.speed)

    def tick(self) -> None:
        """Wake the threads whose deadline has passed according to the skewed clock.

        Call this periodically, at the interval that `next_tick_ms` gives.
        """
        if self._skew != NO_SKEW:
            self._wake_overdue_threads()

    def _wake_overdue_threads(self) -> None:
        now_ns = self._read_skewed_time_ns()
        if self.speed.factor == 1 and time.monotonic() >= self._next_scan:
            self._next_scan = time.monotonic() + TICK_SECONDS
            for process in list_processes():
                with suppress(ProcessLookupError):
                    for thread in waits.find_overdue_threads(process, now_ns):
                        ptrace.interrupt(thread)
        for thread, call in self._calls.items():
            if call.wall_deadline_ns is not None and call.wall_deadline_ns <= now_ns:
                with suppress(ProcessLookupError):
                    ptrace.interrupt(thread)  # the call restarts, and times out at once

    def _read_skewed_time_ns(self) -> int:
        return self.speed.to_cluster_ns(time.time_ns()) + self._compute_skew_ns()

    def _compute_skew_ns(self) -> int:
        if not self._since_ns:
            return 0
        return self._skew.compute_offset_ns(self.speed.to_cluster_ns(time.time_ns()) - self._since_ns)

    def read_time(self, process: int) -> tuple[int, int] | None:
        """Return (skewed time, true time) in nanoseconds, or None if the process has exited or is paused.

        Only the difference between the two is meaningful. It is the clock skew that the process's vDSO
        applies.
        """
        with suppress(ProcessLookupError):
            if process not in self.paused_threads:
                is_skewed = vdso.has_skew(process, self._skew, self._since_ns, self.speed)
                now_ns = time.time_ns()
                return now_ns + (self._compute_skew_ns() if is_skewed else 0), now_ns
        return None

    # --- Traced threads

    def enable_tracing_on_fork(self) -> None:
        """Arrange for every child that this process forks from now on to be traced with ptrace.

        Each child calls PTRACE_TRACEME, and installs the seccomp filter `timeouts.FILTER`. After each fork,
        the caller must pass the child's pid to `trace_new_child`.
        """

        def prepare_child() -> None:
            ptrace.trace_me()
            if self.speed.factor != 1:
                seccomp.install_filter(timeouts.FILTER)

        if not self._is_tracing_forks:
            self._is_tracing_forks = True
            os.register_at_fork(after_in_child=prepare_child)

    def trace_new_child(self, child: int) -> None:
        """Start tracing a forked child that has called exec.

        Raises vdso.ClockUnsupported, after killing the child, if its clocks cannot be changed.
        """
        with suppress(ProcessLookupError):  # the init's reaper reports its exit
            ptrace.seize_child(child, ptrace.FOLLOW_CALLS)
            try:
                self._prepare_program(child)
            except vdso.ClockUnsupported:
                os.kill(child, signal.SIGKILL)
                raise
            ptrace.resume(child)

    def _prepare_program(self, process: int) -> None:
        """Patch a process that is stopped before the first instruction of a new program."""
        vdso.write_patch(process, process, self._skew, self._since_ns, self.speed)

    def handle_ptrace_stop(self, thread: int, status: int) -> None:
        """Queue a thread that is in a ptrace stop. It stays stopped until `resume_stopped_threads`."""
        self._stops[thread] = status

    def handle_thread_exit(self, thread: int) -> None:
        """Forget a thread that has exited."""
        for threads in (self._stops, self._calls, self._interrupted, self.held_threads):
            threads.pop(thread, None)
        self.paused_threads.discard(thread)

    def resume_stopped_threads(self) -> None:
        """Resume each thread that `handle_ptrace_stop` has queued, after handling the cause of its stop."""
        stops, self._stops = self._stops, {}
        for thread, status in stops.items():
            with suppress(ProcessLookupError):  # killed meanwhile
                self._resume_thread(thread, status)

    def _resume_thread(self, thread: int, status: int) -> None:
        event, number = status >> 16, os.WSTOPSIG(status)
        if event == ptrace.SECCOMP:
            self._handle_syscall_entry(thread)
        elif number == ptrace.SYSCALL_EXIT:
            self._handle_syscall_exit(thread)
        elif event == ptrace.STOP:  # a new thread, or one that is paused, continued or interrupted
            if self._since_ns:  # a new process may have copied its parent's memory before the last change
                self._apply_skew(thread)
            if number == signal.SIGTRAP:
                self.paused_threads.discard(thread)
                if self.speed.factor == 1:
                    waits.expire_interrupted_wait(thread, self._read_skewed_time_ns())
                ptrace.resume(thread)
            else:
                self.paused_threads.add(thread)
                ptrace.keep_stopped_while_tracing(thread)
        elif event == ptrace.EXEC:
            for former in (thread, ptrace.get_thread_id_before_exec(thread)):
                self.handle_thread_exit(former)
            with suppress(OSError, vdso.ClockUnsupported):  # a 32-bit program keeps the host's time
                self._prepare_program(thread)
            ptrace.resume(thread)
        else:
            ptrace.resume(thread, ptrace.get_signal_to_forward(status))

    def _handle_syscall_entry(self, thread: int) -> None:
        interrupted = self._interrupted.pop(thread, None)
        try:
            call = timeouts.shorten_syscall_timeout(thread, self.speed, self._compute_skew_ns(), interrupted)
        except OSError:  # a bad address or descriptor, which the kernel will report to the program
            call = None
        if call is None:
            ptrace.resume(thread)
        else:
            self._calls[thread] = call
            ptrace.resume_until_syscall_exit(thread)

    def _handle_syscall_exit(self, thread: int) -> None:
        call = self._calls.pop(thread)
        with suppress(OSError):  # another thread has unmapped the memory
            if call.restore_original_arguments():
                self._interrupted[thread] = call
        ptrace.resume(thread)

    def trace_until_exit(self) -> None:
        """Handle the ptrace stops and exits of all traced threads, until none is left.

        The calling process must have no other children, because this waits for any child.
        """
        with suppress(ChildProcessError):
            while True:
                thread, status = os.waitpid(-1, 0)
                while thread:
                    if os.WIFSTOPPED(status):
                        self.handle_ptrace_stop(thread, status)
                    else:
                        self.handle_thread_exit(thread)
                    thread, status = os.waitpid(-1, os.WNOHANG)
                self.resume_stopped_threads()


def accelerate_own_process(speed: ClusterTimeScale) -> None:
    """Make the clocks and timeouts of the calling process and its future children run at `speed`.

    This forks a child process, which traces the caller from then on. During the call, no other thread may
    start a thread or process. Raises vdso.ClockUnsupported on failure.
    """
    process = os.getpid()

    def patch_and_trace_process() -> None:
        vdso.patch(process, NO_SKEW, 0, speed)
        for thread in ptrace.list_threads(process):
            ptrace.seize(thread, ptrace.FOLLOW_CALLS)

    # Yama lets only ancestors trace a process, unless it is told otherwise. Without Yama, prctl fails.
    with suppress(OSError):
        linux.prctl(_PR_SET_PTRACER, _PR_SET_PTRACER_ANY)
    _, error = _run_in_child(
        patch_and_trace_process, after_success=ClockSpeedUpTracer(speed).trace_until_exit
    )
    with suppress(OSError):
        linux.prctl(_PR_SET_PTRACER, 0)
    if error:
        raise vdso.ClockUnsupported(error)
    try:
        seccomp.install_filter(timeouts.FILTER, _ALL_THREADS)
    except OSError as failure:
        raise vdso.ClockUnsupported(f"the kernel refuses a seccomp filter ({failure.strerror})") from failure


def explain_why_unavailable() -> str | None:
    """Return why the clocks of processes cannot be sped up on this machine, or None if they can.

    To find out, this speeds up a temporary child process.
    """

    def try_accelerating_own_process() -> None:
        speed = ClusterTimeScale(2)
        accelerate_own_process(speed)
        try:
            select.epoll().poll(0.001)
        except OSError as error:
            raise vdso.ClockUnsupported(
                f"epoll_pwait2 fails ({error.strerror}): it needs Linux 5.11, and a container's seccomp "
                "profile must allow it"
            ) from error

    child, error = _run_in_child(try_accelerating_own_process)
    os.waitpid(child, 0)
    return error or None


def _run_in_child(
    work: Callable[[], None], after_success: Callable[[], None] = lambda: None
) -> tuple[int, str]:
    """Fork a child process, and wait until it has called `work`.

    Return the child's pid and the message of the exception that `work` raised, or "" if it succeeded. After a
    success, the child closes all its file descriptors and calls `after_success`, for which the parent does
    not wait.
    """
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        try:
            signal.set_wakeup_fd(-1)
            work()
            os.closerange(0, os.sysconf("SC_OPEN_MAX"))
            after_success()
        except Exception as error:
            os.write(writer, (str(error) or type(error).__name__).encode())
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader, "rb") as messages:
        return child, messages.read().decode()
