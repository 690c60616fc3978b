"""Runs a generator: takes its operations, has workers perform them, and passes the events back to it.

Rules
-----
1. Each thread performs one operation at a time. The invocation is recorded before the client is called, and
   the completion after the response. All of this runs on one event loop, so the recorded order is the real
   one.
2. A result is `ok`. `Refused`, and a client that could not be opened, are `fail`. Everything else, including
   a timeout, is `info` (`_classify_client_error`).
3. After an `info`, a thread continues as process + concurrency, with a new client of the same node.
4. An exception that no client should raise is `info` and a problem of the run.
5. A thread waits at most `PATIENCE` for a response, and then continues as process + concurrency with a new
   client. The overdue operation continues under its old process until it ends, so a slow system loses
   nothing.
6. In virtual time, operations begin one by one, each when nothing else is left to do in its instant
   (`harness.worlds.instants`). Clients and the nemesis never begin one in the same nanosecond. So the times
   of the invocations determine the order of all events, and a scenario repeats its run exactly.
7. The nemesis's thread waits at most `NEMESIS_PATIENCE` for an operation, which then continues beside the
   next ones. It does not wait for an `await-moment`, which ends with its call of `run` at the latest,
   nor for a scripted test's request.
8. The operations of one fault never overlap. A later one is not even invoked until the earlier one has ended,
   and holds up nothing meanwhile.

Theory of operation
-------------------
`_dispatch_due_operations` takes operations from the generator until none is due. It runs after every
completion, and at the time of the next operation. A worker is a task that waits for its next operation, so an
operation costs two wake-ups. An overdue worker gets a successor, and exits when its operation ends. The
design is that of `jepsen.generator.interpreter`, with tasks for threads. Jepsen has no successors, so clients
that hang on a partitioned leader test nothing until their timeout, which is longer than many faults.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import Any

from splitbrain.harness.errors import ErrorCode, Unanswered, describe_exception, get_code_and_status
from splitbrain.harness.faults.operations import (
    AWAIT_MOMENT,
    SCRIPT_CALL,
    is_fault_operation,
    parse_fault_name,
)
from splitbrain.harness.generator import (
    PENDING,
    Generator,
    Operation,
    Source,
    clients,
    to_generator,
    validate,
)
from splitbrain.harness.generator.core import EXHAUSTED, get_own_key, is_reactive
from splitbrain.harness.history import NEMESIS, Op, OpType
from splitbrain.harness.run.alarms import Alarm, ReusableTimeout
from splitbrain.harness.run.recorder import Recorder, UnrecordableValue
from splitbrain.harness.run.threads import ThreadState, ThreadTable
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.test import Client
from splitbrain.harness.worlds import InjectionError, SetupError
from splitbrain.harness.worlds.attempts import ATTEMPT, OperationAttempt
from splitbrain.harness.worlds.client_side import act_as_client
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds
from splitbrain.harness.worlds.instants import VirtualTimeLoop, await_idle

PATIENCE = 1.0
"""The seconds that a thread waits for a response, in addition to any wait that the operation itself requests.
A healthy system responds far sooner, and most elections take longer."""

NEMESIS_PATIENCE = 0.1
"""The seconds for which a nemesis operation holds up the next one. Most need less, so they do not overlap,
and each can be verified on its own."""

_HEAL_PATIENCE = 1.0
"""The same outside `Interpreter.keep_fault_schedule`, where the order matters more than the times."""

_FEW_SLOW_STEPS = 4
"""If more operations are under way, they share that time, so that a long plan does not fall behind."""

_PENDING_POLL = 0.005
"""The seconds between polls of a pending generator, which may be waiting for something other than an
event."""

_CLIENTS_STEP_NS = 1_000_000_000

_CLOSE_TIMEOUT = 1.0

_CLEAN_UP_TIMEOUT = 10.0
"""The seconds that a cancelled operation has for its clean-up, before it is cancelled again."""

_log = logging.getLogger("splitbrain.harness.run")


_Outcome = tuple[OpType, Any, str | None, str | None, int | str | None]
"""The type, value, error, code and status of an operation's completion."""


class PartialInjectionError(InjectionError):
    """An error for a fault injection that failed partway.

    `value` describes what was done before the failure. The history records it as the operation's result.
    """

    def __init__(self, message: str, value: Any) -> None:
        super().__init__(message)
        self.value = value


def _is_same_fault(one: Operation, other: Operation) -> bool:
    """Return whether two nemesis operations concern one fault. Without a key, they concern its whole kind."""
    if parse_fault_name(one.f) != parse_fault_name(other.f):
        return False
    return one.key == other.key or (is_fault_operation(one.f) and None in (one.key, other.key))


class Interpreter:
    """The executor of generators: it hands each operation to a client's or the nemesis's task, and records
    the result.

    Threads, process numbers and open clients persist from one call of `run` to the next.
    """

    def __init__(
        self,
        *,
        concurrency: int,
        seed: int,
        operation_timeout: float,
        waits: Callable[[Operation], float],
        recorder: Recorder,
        node: Callable[[int], str],
        open_client: Callable[[str], Awaitable[Client]],
        nemesis: Callable[[Operation], Awaitable[Any]],
        on_bug: Callable[[str], None],
        on_injection_failure: Callable[[str], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._virtual = self._loop if isinstance(self._loop, VirtualTimeLoop) else None
        self._acted = {True: -1, False: -1}
        """When the nemesis (True) and the clients (False) last acted."""
        self._threads = ThreadTable([node(thread) for thread in range(concurrency)], seed)
        self._seed = seed
        self.operation_timeout = operation_timeout
        """The seconds that an operation may take. A change applies to those that begin afterwards."""
        self._waits = waits
        self._recorder = recorder
        self._open_client = open_client
        self._nemesis = nemesis
        self._on_bug = on_bug
        self._on_injection_failure = on_injection_failure
        self._closing: set[asyncio.Task[None]] = set()
        self._workers: dict[asyncio.Task[None], None] = {}
        """The workers in order of creation, so that a simulated run always cancels them in the same order."""
        self._overdue: set[int | str] = set()
        """The processes whose operations continue although their threads have stopped waiting for them."""
        self._sleeps: dict[ThreadState, asyncio.TimerHandle] = {}
        self._nemesis_tasks: dict[asyncio.Task[None], Operation] = {}
        """The nemesis's operations that have not ended."""
        self._nemesis_release: tuple[asyncio.Task[None], asyncio.TimerHandle] | None = None
        """The task that occupies the nemesis's thread, and the timer that frees the thread."""
        self._keeps_fault_schedule = False
        self.has_unusable_client = False
        """Whether a client has raised SetupError, which further operations would only repeat."""
        # The state of the current call of `run`:
        self._generator: Generator = EXHAUSTED
        self._is_reactive = False
        """Whether the generator needs to see the events."""
        self._deadline: int | None = None
        self._extensions: Counter[Hashable] = Counter()
        self._stop_when: Callable[[Op], bool] | None = None
        self._awaited = self._threads.all
        self._await_clients = True
        self._patient = False
        self._retry_ns: int | None = None
        self._needs_clients: Callable[[], bool] | None = None
        self._ending = True
        self._finished: asyncio.Future[None] | None = None
        self._timer: asyncio.Handle | None = None
        """The timer for the next dispatch in virtual time, where the order of timers is part of the run."""
        self._alarm = Alarm(self._dispatch_due_operations)
        """The cheaper timer for the next dispatch in real time."""
        self._pump_soon = False

    async def run(
        self,
        source: Source,
        *,
        purpose: str = "",
        deadline: int | None = None,
        stop_when: Callable[[Op], bool] | None = None,
        await_clients: bool = True,
        patient: bool = False,
    ) -> Generator:
        """Perform a generator's operations, and return the generator of those that were not started.

        No new operation starts once the generator is exhausted, `deadline` has passed, `stop_when` returns
        True for a completion, or `stop` is called. `deadline` is in nanoseconds on the recorder's clock. The
        call then waits for the operations in progress. If `await_clients` is False, it waits only for the
        nemesis.

        `purpose` names the random stream to use, so that random choices do not depend on earlier calls.

        A thread normally moves on when its operation is slow. With `patient`, it waits for the full operation
        timeout. Use this for large reads, which only get slower if they are started several times.

        Exceptions from the generator propagate.
        """
        assert self._finished is None, "one run at a time"
        if not self._workers:
            for thread in self._threads.clients:
                self._start_worker(thread)
        self._threads.random = Random(f"{self._seed}/{purpose}")
        self._generator = validate(to_generator(source))
        self._is_reactive = is_reactive(self._generator)
        self._deadline, self._stop_when, self._ending = deadline, stop_when, False
        self._extensions.clear()
        self._awaited = self._threads.all if await_clients else self._threads.nemesis.bit
        self._await_clients, self._patient = await_clients, patient
        self._finished = self._loop.create_future()
        try:
            if self._virtual is None:
                self._dispatch_due_operations()
            else:
                self._schedule_dispatch()
            await self._finished
            self._end_watches()
            await await_idle()
            return self._generator
        finally:
            self._finished = None
            self._ending = True
            self._cancel_timer()

    def add_threads(self, nodes: Sequence[str]) -> None:
        """Add one client thread for each of these nodes. Call it between calls of `run`, with no operation in
        progress. All clients get new process numbers.
        """
        assert self._finished is None and not self._overdue
        for thread in self._threads.add_clients(nodes):
            self._start_worker(thread)

    def move_threads(self, get_node: Callable[[int], str]) -> None:
        """Give each client thread a node anew. One that moves continues as a new process once it is free."""
        for number, thread in enumerate(self._threads.clients):
            node = get_node(number)
            thread.next_node = None if node == thread.node else node
            self._threads.move_if_due(thread)

    def retire_processes(self, used: Iterable[int | str]) -> None:
        """Give the clients process numbers above those in `used`. Call it before the first operation."""
        self._threads.renumber_above(used)

    def stop(self) -> None:
        """Begin no further operations in the current call of `run`."""
        self._start_draining()

    @contextmanager
    def keep_fault_schedule(self) -> Iterator[None]:
        """Within a block, let `run` return while slow nemesis operations continue, so that a heal is on time.

        The next call of `run` outside the block waits for them.
        """
        self._keeps_fault_schedule = True
        try:
            yield
        finally:
            self._keeps_fault_schedule = False

    @contextmanager
    def retry_at(self, time_ns: int) -> Iterator[None]:
        """Within a block, let patient threads move on at this time from slow operations that began before."""
        self._retry_ns = time_ns
        try:
            yield
        finally:
            self._retry_ns = None

    @contextmanager
    def keep_clients_while(self, condition: Callable[[], bool]) -> Iterator[None]:
        """Within a block, let the clients go on past the deadline while `run` would wait for them anyway."""
        self._needs_clients = condition
        try:
            yield
        finally:
            self._needs_clients = None

    def extend_deadline(self, nanoseconds: int, cause: Hashable = None) -> None:
        """Postpone the deadline of the current call of `run`.

        The extensions of one `cause` add up. Different causes wait side by side, so only the longest counts.
        """
        if self._deadline is not None:
            self._deadline -= max(self._extensions.values(), default=0)
            self._extensions[cause] += nanoseconds
            self._deadline += max(self._extensions.values())

    def abort_with_error(self, error: BaseException) -> None:
        """Make the current call of `run` raise `error`."""
        self._ending = True
        if self._finished is not None and not self._finished.done():
            self._finished.set_exception(error)

    async def close(self) -> None:
        """Cancel all workers, and close all clients."""
        self._alarm.close()
        for handle in self._sleeps.values():
            handle.cancel()
        if self._nemesis_release is not None:
            self._nemesis_release[1].cancel()
        while running := [worker for worker in (*self._workers, *self._nemesis_tasks) if worker.cancel()]:
            # If a client swallows the cancellation, its worker ends when it asks for the next operation.
            for thread in self._threads.by_process.values():
                thread.inbox.cancel()
            await asyncio.wait(running, timeout=_CLEAN_UP_TIMEOUT)
        if self._closing:
            await asyncio.wait(self._closing)

    # --- Asking the generator --------------------------------------------------------------------------

    def _dispatch_due_operations(self) -> None:
        """Begin all operations that are due."""
        self._pump_soon = False
        self._cancel_timer()
        try:
            while not self._ending:
                now = self._recorder.now()
                if self._deadline is not None and now >= self._deadline and not self._keep_clients(now):
                    self._start_draining()
                    return
                step = self._generator.op(self._threads.build_context(now))
                if step is None:
                    self._start_draining()
                    return
                if step is PENDING:
                    self._set_dispatch_timer(now + int(_PENDING_POLL * 1e9), now)
                    return
                operation, generator = step
                assert operation.time is not None
                if operation.time > now:
                    self._set_dispatch_timer(operation.time, now)
                    return
                if self._virtual is not None and self._acted[operation.process != NEMESIS] == now:
                    self._set_dispatch_timer(now + 1, now)
                    return
                self._generator = generator
                self._begin_operation(operation, now)
                if self._virtual is not None:
                    self._schedule_dispatch()
                    return
        except Exception as error:  # from the generator or the recorder; `run` raises it
            self.abort_with_error(error)

    def _keep_clients(self, now: int) -> bool:
        """Postpone the deadline a little, for the clients alone, if they are needed. Return whether so."""
        is_waiting = self._overdue or any(not one.bit & self._threads.free for one in self._threads.clients)
        if not (is_waiting and self._await_clients and self._needs_clients and self._needs_clients()):
            return False
        self._generator = clients(self._generator)
        self._deadline = now + _CLIENTS_STEP_NS
        return True

    def _schedule_dispatch(self) -> None:
        if not self._pump_soon:
            self._pump_soon = True
            if self._virtual is None:
                self._loop.call_soon(self._dispatch_due_operations)
            else:
                self._virtual.call_when_idle(self._dispatch_due_operations)

    def _set_dispatch_timer(self, time: int, now: int) -> None:
        if self._deadline is not None and time > self._deadline:
            time = self._deadline
        if self._virtual is None:
            self._alarm.set((time - now) / 1e9)
        else:
            self._timer = self._loop.call_later((time - now) / 1e9, self._schedule_dispatch)

    def _cancel_timer(self) -> None:
        self._alarm.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _begin_operation(self, operation: Operation, now: int) -> None:
        process, threads = operation.process, self._threads
        assert process is not None
        thread = threads.by_process[process]
        if operation.kind == "invoke" and thread is threads.nemesis:
            self._begin_nemesis_operation(operation)
            return
        if operation.kind == "invoke":
            # If this raises, the operation has not begun.
            event = self._recorder.record(
                "invoke", process, operation.f, operation.key, operation.value, None, thread.node
            )
            self._acted[False] = event.time
            threads.free &= ~thread.bit
            thread.inbox.set_result(operation)
            if self._is_reactive:
                self._generator = self._generator.update(threads.build_context(now), event)
            return
        threads.free &= ~thread.bit
        if operation.kind == "log":
            _log.info("%s", operation.value)
        seconds = operation.value / 1e9 if operation.kind == "sleep" else 0.0
        self._sleeps[thread] = self._loop.call_later(seconds, self._end_sleep_operation, thread)

    def _end_sleep_operation(self, thread: ThreadState) -> None:
        """End the `sleep` or `log` operation of a thread, and mark the thread as free."""
        self._sleeps.pop(thread).cancel()
        self._threads.free |= thread.bit
        self._threads.move_if_due(thread)
        self._on_thread_freed()

    def _record_completion(
        self, thread: ThreadState, operation: Operation, outcome: _Outcome, node: str | None = None
    ) -> Op:
        process, threads = operation.process, self._threads
        assert process is not None
        kind, value, error, code, status = outcome
        f, key, own_key = operation.f, operation.key, get_own_key(operation) if process == NEMESIS else None
        try:
            event = self._recorder.record(kind, process, f, key, value, error, node, code, status, own_key)
        except UnrecordableValue as bug:
            self._on_bug(str(bug))
            kind, value, error = "info", operation.value, f"cannot be recorded: {bug}"
            event = self._recorder.record(
                kind, process, f, key, value, error, node, ErrorCode.CLIENT_BUG, None, own_key
            )
        if thread is threads.nemesis:
            self._acted[True] = event.time
        elif process in self._overdue:
            self._overdue.remove(process)
        else:
            threads.free |= thread.bit
            if kind == "info":
                threads.start_new_process(thread)
            threads.move_if_due(thread)
        try:
            if self._is_reactive:
                self._generator = self._generator.update(threads.build_context(event.time), event)
            # `stop_when` sees every completion, even while the run is ending.
            if self._stop_when is not None and self._stop_when(event) and not self._ending:
                self._start_draining()
        except Exception as failure:  # as in `_dispatch_due_operations`
            self.abort_with_error(failure)
        self._on_thread_freed()
        return event

    def _on_thread_freed(self) -> None:
        """React to a thread becoming free: schedule the next operations, or finish if `run` is ending."""
        if self._ending:
            self._finish_run_if_idle()
        elif not self._pump_soon:
            self._schedule_dispatch()

    def _start_draining(self) -> None:
        """Stop starting operations, and let `run` return once those in progress have ended."""
        self._ending = True
        self._cancel_timer()
        for thread in list(self._sleeps):
            self._end_sleep_operation(thread)
        self._finish_run_if_idle()

    def _finish_run_if_idle(self) -> None:
        idle = not self._awaited & ~self._threads.free and not (self._await_clients and self._overdue)
        if idle and not self._keeps_fault_schedule:
            idle = all(operation.f == AWAIT_MOMENT for operation in self._nemesis_tasks.values())
        if idle and self._finished is not None and not self._finished.done():
            self._finished.set_result(None)

    # --- Performing operations -------------------------------------------------------------------------

    def _start_worker(self, thread: ThreadState) -> None:
        """Start an asyncio task that performs the operations of a client thread."""
        assert thread.node is not None
        work = self._run_client_worker(thread, thread.node)
        worker = asyncio.create_task(work, name=f"worker {thread.name}")
        self._workers[worker] = None
        worker.add_done_callback(self._workers.pop)

    async def _run_client_worker(self, thread: ThreadState, node: str) -> None:
        """Perform one client thread's operations, one after another.

        If an operation is too slow, a new task takes over the thread. This task then ends when that operation
        does.
        """
        client: Client | None = None
        overdue_alarm: Alarm = Alarm(lambda: self._abandon_slow_operation(thread, operation, overdue_alarm))
        timeout = ReusableTimeout(self.operation_timeout)
        try:
            while True:
                operation = await thread.inbox
                thread.inbox = self._loop.create_future()
                if thread.node is not None and thread.node != node:
                    if client is not None:
                        self._discard_client(node, client)
                    client, node = None, thread.node
                overdue_alarm.set(PATIENCE + self._waits(operation))
                why, usable, attempt = None, True, None
                if client is None:
                    client, why = await self._open_thread_client(node)
                if client is None:
                    ended: _Outcome = "fail", operation.value, why, ErrorCode.NO_CONNECTION, None
                else:
                    if self._virtual is not None:  # only a simulated world sees what an operation changed
                        ATTEMPT.set(attempt := OperationAttempt())
                    timeout.seconds = self.operation_timeout
                    try:
                        with timeout, act_as_client():
                            ended = "ok", await client.invoke(operation), None, None, None
                    except Exception as error:
                        ended, usable = self._classify_client_error(node, operation, error, timeout.seconds)
                overdue_alarm.clear()
                overdue = operation.process in self._overdue
                if client is not None and (not usable or overdue):
                    self._discard_client(node, client)
                    client = None
                completion = self._record_completion(thread, operation, ended, node)
                if attempt is not None:
                    attempt.complete(completion)
                if overdue:
                    return
        except Exception as failure:  # a worker must not die silently; `run` raises this
            self.abort_with_error(failure)
        finally:
            overdue_alarm.close()
            timeout.close()
            if client is not None:
                self._discard_client(node, client)

    def _abandon_slow_operation(self, thread: ThreadState, operation: Operation, alarm: Alarm) -> None:
        """Stop waiting for a slow operation, so that its client thread can start the next one.

        The thread gets a new process number and a new asyncio task. If `run` was called with `patient`, that
        happens only at the time given to `retry_at`.
        """
        if self._patient:
            if self._retry_ns is None:
                return
            late_seconds = (self._recorder.now() - self._retry_ns) / 1e9
            if late_seconds < 0:
                alarm.set(max(-late_seconds, _PENDING_POLL))
            if not 0 <= late_seconds < PATIENCE:
                return
        assert operation.process is not None
        self._overdue.add(operation.process)
        self._threads.start_new_process(thread)
        self._threads.free |= thread.bit
        self._threads.move_if_due(thread)
        self._start_worker(thread)
        self._on_thread_freed()

    def _classify_client_error(
        self, node: str, operation: Operation, error: Exception, timeout: float
    ) -> tuple[_Outcome, bool]:
        """Return the outcome of an operation that raised `error`, and whether its client is still usable."""
        value = operation.value
        code, status = get_code_and_status(error)
        if isinstance(error, Refused):
            code = code or ErrorCode.REFUSED
            return ("fail", value, str(error) or "refused", code, status), not isinstance(error, Disconnected)
        if isinstance(error, Indeterminate):
            if error.received is not None:
                value = {"received": error.received}
            code = code or ErrorCode.INDETERMINATE
            return ("info", value, str(error) or "indeterminate", code, status), isinstance(error, Unanswered)
        if isinstance(error, TimeoutError):
            message = f"no answer within {timeout:g} s"
            return ("info", value, message, ErrorCode.TIMEOUT, None), False
        if isinstance(error, SetupError):  # its message has the remedy
            self.has_unusable_client = True
            self._on_bug(str(error))
            return ("info", value, str(error), ErrorCode.CLIENT_BUG, None), False
        # A client's bug must be reported, and not blamed on the system.
        self._on_bug(f"client of {node}, {operation.f}: {describe_exception(error)}")
        message = f"bug in the client: {type(error).__name__}: {error}"
        return ("info", value, message, ErrorCode.CLIENT_BUG, None), False

    async def _open_thread_client(self, node: str) -> tuple[Client | None, str | None]:
        """Open a client for the thread's node, and return (client, None).

        If that fails, return (None, reason). No operation has been sent in that case.
        """
        try:
            async with asyncio.timeout(self.operation_timeout):
                with act_as_client():
                    return await self._open_client(node), None
        except TimeoutError as error:
            return None, f"no client: {error}" if str(
                error
            ) else f"no client within {self.operation_timeout:g} s"
        except (Refused, Indeterminate, OSError) as error:
            return None, f"no client: {str(error) or type(error).__name__}"
        except Exception as bug:  # as in `_classify_client_error`
            self.has_unusable_client |= isinstance(bug, SetupError)
            self._on_bug(f"opening a client of {node}: {describe_exception(bug)}")
            return None, f"no client: bug: {type(bug).__name__}: {bug}"

    def _begin_nemesis_operation(self, operation: Operation) -> None:
        earlier = [task for task, other in self._nemesis_tasks.items() if _is_same_fault(operation, other)]
        if not earlier:
            self._record_nemesis_invocation(operation)  # if this raises, the operation has not begun
        task = asyncio.create_task(self._run_nemesis_task(operation, earlier), name=f"worker {NEMESIS}")
        self._nemesis_tasks[task] = operation
        if not earlier and operation.f not in (AWAIT_MOMENT, SCRIPT_CALL):
            seconds = NEMESIS_PATIENCE if self._keeps_fault_schedule else _HEAL_PATIENCE
            if (
                count := sum(one.f != AWAIT_MOMENT for one in self._nemesis_tasks.values())
            ) > _FEW_SLOW_STEPS:
                seconds /= count
            timer = self._loop.call_later(convert_real_to_loop_seconds(seconds), self._leave_slow_fault)
            self._nemesis_release = task, timer
            self._threads.free &= ~self._threads.nemesis.bit

    def _record_nemesis_invocation(self, operation: Operation) -> None:
        event = self._recorder.record(
            "info",
            NEMESIS,
            operation.f,
            operation.key,
            operation.value,
            None,
            None,
            own_key=get_own_key(operation),
        )
        self._acted[True] = event.time
        if self._is_reactive:
            self._generator = self._generator.update(self._threads.build_context(event.time), event)

    async def _run_nemesis_task(self, operation: Operation, earlier: Sequence[asyncio.Task[None]]) -> None:
        """Perform one nemesis operation, once the `earlier` ones of its fault have ended."""
        task = asyncio.current_task()
        assert task is not None
        try:
            if earlier:
                await asyncio.wait(earlier)
                await await_idle()
                self._record_nemesis_invocation(operation)
            outcome = await self._perform_nemesis_operation(operation)
            if self._nemesis_tasks.pop(task, None) is None:  # the adapter swallowed a watch's cancellation
                return
            if self._nemesis_release is not None and self._nemesis_release[0] is task:
                self._free_nemesis_thread()
            self._record_completion(self._threads.nemesis, operation, outcome)
        except Exception as failure:  # a worker must not die silently; `run` raises this
            self._nemesis_tasks.pop(task, None)
            self.abort_with_error(failure)

    def _free_nemesis_thread(self) -> None:
        assert self._nemesis_release is not None
        self._nemesis_release[1].cancel()
        self._nemesis_release = None
        self._threads.free |= self._threads.nemesis.bit

    def _leave_slow_fault(self) -> None:
        self._free_nemesis_thread()
        self._on_thread_freed()

    def _end_watches(self) -> None:
        """Cancel each open `await-moment`. Its completion repeats the value of its invocation."""
        for task, operation in [*self._nemesis_tasks.items()]:
            if operation.f == AWAIT_MOMENT:
                task.cancel()
                del self._nemesis_tasks[task]
                outcome: _Outcome = "info", operation.value, None, None, None
                self._record_completion(self._threads.nemesis, operation, outcome)

    async def _perform_nemesis_operation(self, operation: Operation) -> _Outcome:
        value = operation.value
        try:
            return "info", await self._nemesis(operation), None, None, None
        except InjectionError as failure:
            value = failure.value if isinstance(failure, PartialInjectionError) else value
            error = f"{operation.f}: {failure}"
        except Exception as bug:  # a fault that did not happen must end the run, whatever the reason
            error = f"nemesis, {operation.f}: {describe_exception(bug)}"
        self._on_injection_failure(error)
        return "info", value, error, None, None

    def _discard_client(self, node: str, client: Client) -> None:
        """Close the thread's client without waiting for it."""
        task = asyncio.create_task(self._close_client(client, node))
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)

    async def _close_client(self, client: Client, node: str) -> None:
        try:
            async with asyncio.timeout(_CLOSE_TIMEOUT):
                await client.close()
        except OSError:
            pass  # the connection is broken already, which does not affect the history
        except Exception as bug:  # as in `_classify_client_error`
            self._on_bug(f"closing a client of {node}: {describe_exception(bug)}")
