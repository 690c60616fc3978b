"""An asyncio event loop in virtual time, which runs many simulated processes.

Rules
-----
1. Time is an integer number of nanoseconds. It advances only when no callback is ready, by jumping to the
   next timer. Timers for the same instant fire in the order in which they were set.
2. Having no ready callback and no timer raises `Deadlock`, which lists the waiting tasks. An instant that
   never ends raises `Livelock`.
3. Every callback belongs to the process in whose context it was created, or to the harness. A paused
   process's callbacks wait until it is resumed, and a dead process's never run. Death is therefore not an
   exception: no `finally` clause or flush runs, even at the end of the simulation, just as on a machine that
   lost power.
4. `sys.exit` and `os._exit` end the calling process, not the simulation.
5. Sets of tasks and futures have the same order in every run, because their hash is a sequence number instead
   of an address. (`asyncio.wait` and `TaskGroup` iterate over sets.)
6. The garbage collector runs only between callbacks, at fixed counts, so that finalizers run
   deterministically.
7. There are no threads, sockets, subprocesses or real signals. Requesting one raises an error that says so.
8. All processes share the loop. A process cannot stop it, and an exception handler applies only to the
   process that set it.

The loop subclasses BaseEventLoop, so tasks, futures, timeouts and transports are asyncio's own.
"""

from __future__ import annotations

import asyncio
import contextvars
import gc
import heapq
import signal
import sys
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any, TypeVar

import msgspec

from splitbrain.harness.worlds import WorldError
from splitbrain.harness.worlds.sim import reaper
from splitbrain.harness.worlds.sim.endpoints import NetworkingEventLoopBase
from splitbrain.harness.worlds.sim.process import (
    CURRENT,
    ExceptionContext,
    ExceptionHandler,
    Process,
    get_current_process,
    make_harness_context,
)
from splitbrain.harness.worlds.sim.process import NotSimulated as NotSimulated

_Result = TypeVar("_Result")

LIVELOCK_CALLBACKS = 1_000_000
"""The number of callbacks within one instant that counts as a livelock."""

CHECK_CALLBACKS = 100_000
"""The number of callbacks between two garbage collections, each of which also checks for a livelock."""

ENDING_SECONDS = 60.0
"""The virtual time that the harness's tasks get to finish after they are cancelled at shutdown."""

_TIMERS_KEPT = 1000
"""The slack by which the timer heap may exceed twice its last compacted size before it is compacted again."""

_HERE, _LIBRARY = Path(__file__).parent, Path(asyncio.__file__).parents[1]

_all_tasks = asyncio.all_tasks
"""The real `asyncio.all_tasks`. The sandbox replaces it with one that returns only the caller's tasks."""

_TRACE_FACTOR = 0x9E3779B97F4A7C15
_TRACE_MASK = (1 << 64) - 1


class Deadlock(WorldError):
    """An error raised when no callback or timer is left. The message lists the waiting tasks."""


class Livelock(WorldError):
    """An error raised when callbacks keep running without virtual time advancing. The message lists the
    tasks."""


class Callback(msgspec.Struct, eq=False):
    """A scheduled callback and the process that owns it. It serves as asyncio's `TimerHandle`."""

    when_ns: int
    """The time at which it is due. For `call_soon`, the time at which it was created."""
    function: Callable[..., object] | None
    """The function to call, or None after `cancel`."""
    args: tuple[Any, ...]
    context: contextvars.Context
    process: Process | None

    def cancel(self) -> None:
        """Cancel the callback. It stays in its queue, and is skipped when it is due."""
        self.function, self.args = None, ()

    def cancelled(self) -> bool:
        return self.function is None

    def when(self) -> float:
        """Return the due time in seconds, on the scale of `loop.time()`."""
        return self.when_ns / 1e9


class Task(asyncio.Task[_Result]):
    """An asyncio task that records which simulated process owns it. Its hash is the same in every replay."""

    def __init__(self, coro: Any, *, loop: SimulatedLoop, name: str | None = None, **options: Any) -> None:
        self.number = loop.allocate_sequence_number()
        context = options.get("context")
        self.process = get_current_process() if context is None else context.get(CURRENT)
        # asyncio's default name counts all tasks of the interpreter, so it would differ between runs.
        super().__init__(coro, loop=loop, name=name or f"task {self.number}", **options)

    def __hash__(self) -> int:
        return self.number


class Future(asyncio.Future[_Result]):
    """An asyncio future whose hash is the same in every replay.

    The hash is assigned on first use, because few futures are ever hashed.
    """

    _number = 0

    def __hash__(self) -> int:
        if not self._number:
            loop = self.get_loop()
            assert isinstance(loop, SimulatedLoop)
            self._number = loop.allocate_sequence_number()
        return self._number


class SimulatedLoop(NetworkingEventLoopBase):
    """The event loop of one simulation. Start it with `run`."""

    def __init__(self) -> None:
        super().__init__()
        self.now_ns = 0
        self.running: Process | None = None
        """The process whose callback is running, or None for the harness."""
        self.trace = 0
        """A running hash of which process ran at which time. Equal traces indicate equal runs."""
        self.callbacks = 0
        """The number of callbacks that have run."""
        self.on_error: Callable[[Process | None, ExceptionContext], None] | None = None
        """The callback for unhandled exceptions. Without one, they are logged."""
        self._queue: list[tuple[int, int, Callback]] = []
        self._when_idle: deque[Callable[[], object]] = deque()
        self._compact_at = _TIMERS_KEPT
        self._numbers = 0
        self._moment_began = 0
        """The value of `callbacks` at the start of the current instant."""
        self._check_at = CHECK_CALLBACKS
        self._failure: BaseException | None = None
        self._dead: list[Any] = []
        """Tasks and asynchronous generators of dead processes."""
        self._first_tasks: dict[Process, asyncio.Task[Any]] = {}
        """The first task of each live process. One that waits for ever has no other reference."""
        self._over = False
        self._harness_signals: dict[int, Any] = {}
        self.set_exception_handler(self._report_unhandled_exception)

    # --- Running

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        """Run `main` to completion, cancel the harness's other tasks, discard all processes, and close the
        loop.

        Raises Deadlock, Livelock, an exception of `main`, or the error that was passed to `fail`.
        """
        asyncio.set_event_loop(self)
        with disable_automatic_gc():
            try:
                return self.run_until_complete(main)
            finally:
                try:
                    self._cancel_or_discard_all_tasks()
                finally:
                    for number in list(self._harness_signals):
                        self.remove_signal_handler(number)
                    asyncio.set_event_loop(None)
                    self.close()

    def get_calling_process(self) -> Process | None:
        """Return the simulated process that the calling code belongs to, or None for the harness.

        Other threads, such as a progress bar or an abandoned checker, always belong to the harness.
        """
        return self.running if self._thread_id == threading.get_ident() else None  # type: ignore[attr-defined]

    def fail(self, error: BaseException) -> None:
        """Make `run` raise `error` after the current callback."""
        if self._failure is None:
            self._failure = error
            self._stopping = True

    def report_unsimulated_call(self, call: str, use: str) -> NotSimulated:
        """Return a NotSimulated error for `call`, an API that is unavailable in a simulation.

        The message recommends the alternative `use`. If a simulated process made the call, this also makes
        the simulation fail with that error.
        """
        where = find_caller_location(sys._getframe(1))
        if self.running is None:
            return NotSimulated(f"{call} at {where}: in a simulation, use {use}")
        error = NotSimulated(f"{self.running.name} calls {call} at {where}: a simulated process uses {use}")
        self.fail(error)
        return error

    @contextmanager
    def run_as_harness(self) -> Iterator[None]:
        """Treat the code in the block as the harness's, even if a simulated process called it.

        The sandbox's restrictions then do not apply to it.
        """
        process, self.running = self.running, None
        try:
            yield
        finally:
            self.running = process

    def _run_once(self) -> None:
        """Run callbacks until `stop` is called.

        In asyncio, this method runs one iteration of the loop, and polls for I/O. A simulation has no I/O, so
        here one call runs the whole simulation.
        """
        ready = self._ready  # type: ignore[attr-defined]
        while not self._stopping:
            if not ready:
                self._refill_ready_queue(ready)
            callback = ready.popleft()
            function = callback.function
            if function is None:
                continue
            process = callback.process
            if process is not None:
                if not process.runs:
                    if process.alive:
                        process.backlog.append(callback)
                    continue
                self.running = process
            try:
                callback.context.run(function, *callback.args)
            except BaseException as error:
                self._handle_callback_error(callback, error)
            if process is not None:
                self.running = None
                trace = self.trace * _TRACE_FACTOR + self.now_ns
                self.trace = (trace ^ process.number) & _TRACE_MASK
                if process.observer is not None:
                    process.observer()
            self.callbacks += 1
            if self.callbacks >= self._check_at:
                self._check_livelock_and_collect_garbage()
        if self._failure is not None:
            failure, self._failure = self._failure, None
            raise failure

    def _refill_ready_queue(self, ready: Any) -> None:
        """Fill the empty queue `ready` with the next callbacks to run.

        If `call_when_idle` has queued any callbacks, only the first of them is added. Otherwise virtual time
        jumps to the earliest timer, and all timers that are due then are added. Raises Deadlock if no timer
        is left.
        """
        if self._when_idle:
            self.call_soon(self._when_idle.popleft(), context=make_harness_context())
            return
        queue, pop = self._queue, heapq.heappop
        while queue:
            when_ns, _, callback = pop(queue)
            if callback.function is not None:
                ready.append(callback)
                if when_ns != self.now_ns:
                    self.now_ns = when_ns
                    self._moment_began = self.callbacks
                while queue and queue[0][0] == when_ns:
                    ready.append(pop(queue)[2])
                return
        raise Deadlock(
            f"nothing is left to do at {self.now_ns / 1e9:.9f} s:\n{self._describe_waiting_tasks()}"
        )

    def _check_livelock_and_collect_garbage(self) -> None:
        """Raise Livelock if too many callbacks have run without virtual time advancing.

        Otherwise collect the young garbage. A full collection would visit the whole history each time.
        """
        self._check_at = self.callbacks + CHECK_CALLBACKS
        if self.callbacks - self._moment_began >= LIVELOCK_CALLBACKS:
            raise Livelock(
                f"no end of callbacks at {self.now_ns / 1e9:.9f} s:\n{self._describe_waiting_tasks()}"
            )
        gc.collect(1)

    def _handle_callback_error(self, callback: Callback, error: BaseException) -> None:
        """Handle an exception that escaped from a callback."""
        if isinstance(error, KeyboardInterrupt):
            self.running = None
            raise error
        process = callback.process
        if process is not None and not process.alive:
            return
        if isinstance(error, SystemExit):
            if process is None:
                raise error
            process.exit(error.code)
            return
        what = getattr(callback.function, "__qualname__", "a callback")
        self.call_exception_handler({"message": f"Exception in callback {what}", "exception": error})

    def _report_unhandled_exception(self, loop: asyncio.AbstractEventLoop, context: ExceptionContext) -> None:
        error = context.get("exception")
        process = self.running
        task = context.get("task", context.get("future"))
        if isinstance(task, Task):
            process = task.process
        if isinstance(error, NotSimulated):
            self.fail(error)
        elif process is not None and not process.alive:
            pass  # errors of dead processes are ignored
        elif self._over and not isinstance(task, Task):
            pass  # a future that is collected at shutdown may have belonged to a dead process
        elif process is not None and process.exception_handler is not None:
            self._call_process_exception_handler(process, process.exception_handler, context)
        elif self.on_error is not None:
            self.on_error(process, context)
        else:
            self.default_exception_handler(context)

    def _call_process_exception_handler(
        self, process: Process, handler: ExceptionHandler, context: ExceptionContext
    ) -> None:
        """Call the process's own exception handler, in the process's context."""
        before, self.running = self.running, process
        try:
            process.context.copy().run(handler, self, context)
        except Exception as error:
            message = "Unhandled error in exception handler"
            if self.on_error is not None:
                self.on_error(process, {"message": message, "exception": error})
            else:
                self.default_exception_handler({"message": message, "exception": error})
        finally:
            self.running = before

    def set_exception_handler(self, handler: ExceptionHandler | None) -> None:
        process = get_current_process()
        if process is None:
            super().set_exception_handler(handler)
        else:
            process.exception_handler = handler

    def get_exception_handler(self) -> ExceptionHandler | None:
        process = get_current_process()
        return super().get_exception_handler() if process is None else process.exception_handler

    def default_exception_handler(self, context: ExceptionContext) -> None:
        """Report an unhandled exception, to `on_error` if it comes from a simulated process.

        Otherwise asyncio's default handler reports it. A process's own exception handler may also call this.
        """
        if self.running is not None and self.on_error is not None:
            self.on_error(self.running, context)
        else:
            super().default_exception_handler(context)

    def stop(self) -> None:
        if self.running is not None:
            raise self.report_unsimulated_call("loop.stop", "a return from its `main`, or os._exit")
        super().stop()

    # --- Time

    def time(self) -> float:
        """Return the virtual time in seconds."""
        return self.now_ns / 1e9

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> Callback:
        if context is None:
            context = contextvars.copy_context()
        made = Callback(self.now_ns, callback, args, context, context.get(CURRENT))
        self._ready.append(made)  # type: ignore[attr-defined]
        return made

    call_soon_threadsafe = call_soon  # type: ignore[assignment]
    """The same as `call_soon`, because simulated processes cannot start threads."""

    def call_when_idle(self, callback: Callable[[], object]) -> None:
        """Run a callback of the harness when no other callback is ready, before time advances."""
        self._when_idle.append(callback)

    def call_later(  # type: ignore[override]
        self,
        delay: float,
        callback: Callable[..., object],
        *args: Any,
        context: contextvars.Context | None = None,
    ) -> Callback:
        return self.call_at_ns(self.now_ns + round(delay * 1e9), callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: contextvars.Context | None = None,
    ) -> Callback:
        return self.call_at_ns(round(when * 1e9), callback, *args, context=context)

    def call_at_ns(
        self,
        when_ns: int,
        callback: Callable[..., object],
        *args: Any,
        context: contextvars.Context | None = None,
    ) -> Callback:
        """Schedule a callback for the virtual time `when_ns`. `context` determines which process owns it."""
        if context is None:
            context = contextvars.copy_context()
        if when_ns < self.now_ns:
            when_ns = self.now_ns
        made = Callback(when_ns, callback, args, context, context.get(CURRENT))
        self.schedule(made)
        return made

    def schedule(self, callback: Callback) -> None:
        """Add a callback to the timer heap. Its due time must not be in the past."""
        self._numbers += 1
        heapq.heappush(self._queue, (callback.when_ns, self._numbers, callback))
        if len(self._queue) > self._compact_at:
            self._drop_cancelled_timers()

    def reschedule(self, callbacks: Iterable[Callback]) -> None:
        """Reinsert callbacks into the timer heap after their due times have changed.

        They fire after any other timers that have the same due time, and among themselves in the given order.
        """
        anew = {id(callback): callback for callback in callbacks}
        self._queue = [entry for entry in self._queue if id(entry[2]) not in anew]
        heapq.heapify(self._queue)
        for callback in anew.values():
            self.schedule(callback)

    def list_pending_timers(self) -> list[Callback]:
        """Return the pending timers, in the order in which they will fire."""
        return [callback for _, _, callback in sorted(self._queue) if not callback.cancelled()]

    def _drop_cancelled_timers(self) -> None:
        self._queue = [entry for entry in self._queue if not entry[2].cancelled()]
        heapq.heapify(self._queue)
        self._compact_at = 2 * len(self._queue) + _TIMERS_KEPT

    # --- Processes

    def start(self, process: Process, main: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run a coroutine as the process's first task."""
        task = self._first_tasks[process] = self.create_task(main, context=process.context.copy())
        return task

    def kill(self, process: Process) -> None:
        """Mark the process as dead, so that none of its callbacks runs again."""
        if not process.alive:
            return
        process.alive = process.runs = False
        process.observer = None
        # Keep its tasks alive, because collecting them would run their `finally` clauses. The backlog may
        # hold the last references.
        self._dead += [task for task in self._list_tasks() if task.process is process]
        self._first_tasks.pop(process, None)
        process.backlog.clear()

    def pause(self, process: Process) -> None:
        process.paused, process.runs = True, False

    def resume(self, process: Process) -> None:
        """Resume a paused process. The callbacks that came due during the pause run now, in order."""
        process.paused, process.runs = False, process.alive
        self._ready.extend(process.backlog)  # type: ignore[attr-defined]
        process.backlog.clear()

    # --- Tasks and futures

    def create_future(self) -> Future[Any]:
        return Future(loop=self)

    def create_task(  # type: ignore[override]
        self,
        coro: Any,
        *,
        name: str | None = None,
        context: contextvars.Context | None = None,
        **options: Any,
    ) -> Task[Any]:
        task: Task[Any] = Task(coro, loop=self, name=name, context=context, **options)
        if task.process is not None and not task.process.alive:
            self._dead.append(task)
        return task

    def allocate_sequence_number(self) -> int:
        """Return a sequence number that is unique in this simulation."""
        self._numbers += 1
        return self._numbers

    def _list_tasks(self) -> list[Task[Any]]:
        """Return the unfinished tasks of all processes and the harness, in order of creation."""
        tasks = [task for task in _all_tasks(self) if isinstance(task, Task)]
        return sorted(tasks, key=lambda task: task.number)

    def _describe_waiting_tasks(self) -> str:
        """Describe where each task is waiting, for an error message."""
        lines = []
        for task in self._list_tasks():
            owner = "harness" if task.process is None else task.process.name
            if task.process is not None and task.process.paused:
                owner += " (paused)"
            lines.append(f"  {owner}, {task.get_name()}: waits in {_describe_stack(task)}")
        return "\n".join(lines) or "  no task is left"

    def _asyncgen_firstiter_hook(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Do nothing. asyncio would record the async generator here, in order to close it at shutdown."""

    def _asyncgen_finalizer_hook(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Schedule the closing of an async generator that is being garbage-collected.

        It is closed in the context of the running process, or of the harness. If that process is dead, the
        generator is set aside instead, so that none of its code runs.
        """
        if self.running is not None and not self.running.alive:
            self._dead.append(generator)
        elif not self.is_closed():
            context = make_harness_context() if self.running is None else self.running.context.copy()
            self.call_soon(self._close_generator, generator, context=context)

    def _close_generator(self, generator: AsyncGenerator[Any, Any]) -> None:
        self.create_task(generator.aclose())

    def _cancel_or_discard_all_tasks(self) -> None:
        """Cancel the harness's tasks, and discard the processes' tasks without running any of their code."""
        for process in {task.process: None for task in self._list_tasks() if task.process is not None}:
            self.kill(process)
        left = [task for task in self._list_tasks() if task.process is None]
        for task in left:
            task.cancel()
        if left:
            self.run_until_complete(asyncio.wait(left, timeout=ENDING_SECONDS))
            self._dead += [task for task in left if not task.done()]
        self._over = True
        tasks = [dead for dead in self._dead if isinstance(dead, Task)]
        reaper.discard_coroutines(task.get_coro() for task in tasks)
        for task in tasks:
            task._log_destroy_pending = False  # type: ignore[attr-defined]
        self._dead.clear()
        self._queue.clear()

    # --- Signals

    def add_signal_handler(  # type: ignore[override]
        self, sig: int, callback: Callable[..., object], *args: Any
    ) -> None:
        """Register `callback` as the handler of the signal `sig`.

        If the caller is a simulated process, the handler receives simulated signals, such as the one that
        `Cluster.stop` sends. If the caller is the harness, it receives real signals.
        """
        process = get_current_process()
        if process is not None:
            context = contextvars.copy_context()
            process.signals[sig] = partial(self.call_soon, callback, *args, context=context)
            return

        def handle_signal(signal_number: int, frame: Any) -> None:
            self.call_soon(callback, *args, context=make_harness_context())

        self._harness_signals[sig] = signal.signal(sig, handle_signal)

    def remove_signal_handler(self, sig: int) -> bool:
        process = get_current_process()
        if process is not None:
            return process.signals.pop(sig, None) is not None
        if sig not in self._harness_signals:
            return False
        signal.signal(sig, self._harness_signals.pop(sig))
        return True

    # --- Abstract methods of BaseEventLoop

    def _process_events(self, event_list: Any) -> None:
        """Do nothing: there are no I/O events."""

    def _write_to_self(self) -> None:
        """Do nothing: the loop never blocks, so it needs no wake-up."""


def find_caller_location(frame: FrameType | None) -> str:
    """Return the location, as "file:line", of the nearest stack frame outside the simulator's package.

    The search starts at `frame`. A frame in the standard library is used only if there is no other.
    """
    found = None
    while frame is not None:
        path = Path(frame.f_code.co_filename)
        if path.parent != _HERE:
            found = found or frame
            if path.is_absolute() and (_LIBRARY not in path.parents or "site-packages" in path.parts):
                found = frame
                break
        frame = frame.f_back
    return f"{found.f_code.co_filename}:{found.f_lineno}" if found is not None else "nowhere"


def _describe_stack(task: Task[Any]) -> str:
    """Describe the task's chain of coroutines, from the outermost to the one that is waiting."""
    steps = []
    awaited: Any = task.get_coro()
    while awaited is not None:
        frame = getattr(awaited, "cr_frame", getattr(awaited, "gi_frame", getattr(awaited, "ag_frame", None)))
        if frame is None:
            break
        code = frame.f_code
        steps.append(f"{code.co_qualname} ({Path(code.co_filename).name}:{frame.f_lineno})")
        awaited = getattr(
            awaited, "cr_await", getattr(awaited, "gi_yieldfrom", getattr(awaited, "ag_await", None))
        )
    return " > ".join(steps)


@contextmanager
def disable_automatic_gc() -> Iterator[None]:
    """Disable automatic garbage collection during the block.

    Objects that exist when the block starts are frozen (`gc.freeze`), so that explicit collections skip them.
    The garbage of earlier simulations is then not collected either. To run many simulations, run and inspect
    them all inside one block.
    """
    if not gc.isenabled():
        try:
            yield
        finally:
            gc.collect()
        return
    gc.disable()
    # Skip this if other code has frozen objects, which `unfreeze` would thaw too. (3.12 starts with a few.)
    freeze = gc.get_freeze_count() < 1000
    if freeze:
        gc.freeze()
    try:
        yield
    finally:
        gc.collect()
        if freeze:
            gc.unfreeze()
        gc.enable()
