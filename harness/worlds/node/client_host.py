"""The process inside a cluster's network that hosts clients which open their own sockets.

    python -m splitbrain.harness.worlds.node.client_host FD

It serves `harness.worlds.real.client_proxy` over the stream socket FD until that socket closes. An async
client runs on this process's event loop. A blocking client gets one thread for its whole life, as some
libraries require, and runs one call at a time.

Every message is a four-byte length followed by a pickle. Both ends belong to the harness: no data from the
system under test is ever unpickled. The requests are:

    [sys.path]                                    the first message; [] keeps this process's own path
    ("speed", call, ClusterTimeScale)             run faster from now on; precedes all clients
    ("make", call, client, pickled (factory, arguments))
    ("call", call, client, method, arguments, keywords)
    ("cancel", call)                              the caller has stopped waiting
    ("close", call, client)

A response has the eight-byte call number before the pickle, so that it can be matched to its call even if
unpickling fails:

    ("ok", value) or ("refused" | "disconnected" | "indeterminate" | "failed", message)

Unless it is "failed", an error's code and status follow its message.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import pickle
import queue
import socket
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from splitbrain.harness.errors import (
    Disconnected,
    Indeterminate,
    Refused,
    describe_exception,
    get_code_and_status,
)
from splitbrain.harness.worlds.skew import ClusterTimeScale

LENGTH_BYTES = 4
CALL_BYTES = 8

_CONSTRUCTORS_MAX = 2
"""How many CPU-bound client constructors may run at once. If all ran together, all would time out."""
_IDLE_SECONDS = 0.02
"""A thread that has used no CPU time for this long is considered to be blocked on I/O."""


def main() -> None:
    """Create clients and execute their method calls for the harness, until it closes the socket."""
    asyncio.run(_serve(int(sys.argv[1])))
    os._exit(0)  # threads may be blocked in a library forever


async def _serve(fd: int) -> None:
    reader, writer = await asyncio.open_connection(sock=socket.socket(fileno=fd))
    sys.path[:] = await _receive_message(reader) or sys.path
    clients = _ClientRpcServer(writer)
    try:
        while True:
            clients.dispatch(await _receive_message(reader))
    except (asyncio.IncompleteReadError, ConnectionResetError):
        return


async def _receive_message(reader: asyncio.StreamReader) -> Any:
    length = int.from_bytes(await reader.readexactly(LENGTH_BYTES))
    return pickle.loads(await reader.readexactly(length))


class _ClientRpcServer:
    """The server that creates, calls and closes client objects in this process, at the harness's request."""

    def __init__(self, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        self._clients: dict[int, Any] = {}
        self._threads: dict[int, _WorkerThread] = {}
        self._calls: dict[int, asyncio.Task[None]] = {}
        self._slots = asyncio.Semaphore(_CONSTRUCTORS_MAX)
        self._watched: set[asyncio.Task[None]] = set()

    def dispatch(self, message: tuple[Any, ...]) -> None:
        """Start handling one request from the harness."""
        match message:
            case ("speed", call, speed):
                self._start_call(call, _set_clock_speed(speed))
            case ("make", call, client, pickled):
                self._start_call(call, self._create_client(client, pickled))
            case ("call", call, client, method, arguments, keywords):
                self._start_call(call, self._call_client_method(client, method, arguments, keywords))
            case ("close", call, client):
                self._start_call(call, self._close_client(client))
            case ("cancel", call) if call in self._calls:
                self._calls[call].cancel()

    def _start_call(self, call_id: int, work: Coroutine[Any, Any, Any]) -> None:
        task = self._calls[call_id] = asyncio.create_task(self._await_and_send_result(call_id, work))
        task.add_done_callback(lambda _: self._calls.pop(call_id))

    async def _await_and_send_result(self, call_id: int, work: Coroutine[Any, Any, Any]) -> None:
        try:
            answer = pickle.dumps(("ok", await work))
        except Refused as error:
            kind = "disconnected" if isinstance(error, Disconnected) else "refused"
            answer = pickle.dumps((kind, str(error), *get_code_and_status(error)))
        except Indeterminate as error:
            answer = pickle.dumps(
                ("indeterminate", (str(error), error.received), *get_code_and_status(error))
            )
        except (Exception, SystemExit) as error:  # some libraries exit
            answer = pickle.dumps(("failed", describe_exception(error)))
        length = CALL_BYTES + len(answer)
        self._writer.write(length.to_bytes(LENGTH_BYTES) + call_id.to_bytes(CALL_BYTES) + answer)

    async def _create_client(self, client_id: int, pickled: bytes) -> list[str]:
        """Create a client from a pickled (factory, arguments) pair, and return its public method names.

        Later requests refer to the client by `client_id`.
        """
        factory, arguments = pickle.loads(pickled)
        if _is_async_factory(factory):
            client = factory(*arguments)
            if inspect.isawaitable(client):
                client = await client
        else:
            await self._slots.acquire()
            thread = _WorkerThread()
            made = thread.submit(partial(factory, *arguments))
            watch = asyncio.create_task(self._release_semaphore_when_idle(thread, made))
            self._watched.add(watch)
            watch.add_done_callback(self._watched.discard)
            try:
                client = await asyncio.shield(made)
            except BaseException:  # the call was cancelled, or the factory raised
                made.add_done_callback(partial(_discard_cancelled_client, thread))
                raise
            self._threads[client_id] = thread
        self._clients[client_id] = client
        kind = type(client)
        return [name for name in dir(kind) if name[0] != "_" and callable(getattr(kind, name))]

    async def _release_semaphore_when_idle(
        self, thread: _WorkerThread, client_future: asyncio.Future[Any]
    ) -> None:
        """Release the semaphore that limits concurrent client constructors, once this constructor is idle.

        A constructor is idle when it has finished or stopped using the CPU. `thread` runs the constructor,
        and `client_future` is the future of its result.
        """
        before = -1.0
        try:
            # The thread may have ended once `client_future` is done, so that check comes first.
            while not client_future.done() and (ran := thread.read_cpu_seconds()) > before:
                before = ran
                await asyncio.wait([client_future], timeout=_IDLE_SECONDS)
        finally:
            self._slots.release()

    async def _call_client_method(self, client_id: int, method: str, arguments: Any, keywords: Any) -> Any:
        function = partial(getattr(self._clients[client_id], method), *arguments, **keywords)
        thread = self._threads.get(client_id)
        if thread is None or inspect.iscoroutinefunction(function.func):
            result = function()
        else:
            result = await thread.submit(function)
        return await result if inspect.isawaitable(result) else result

    async def _close_client(self, client_id: int) -> None:
        """Close the client `client_id`, on the thread or event loop on which it runs.

        If its thread is busy with a call, the `close` is queued behind that call, and is not awaited.
        """
        client, thread = self._clients.pop(client_id, None), self._threads.pop(client_id, None)
        close = getattr(client, "close", None)
        try:
            if thread is not None and thread.is_busy:
                _close_client_on_thread(thread, client)
            elif close is not None:
                ending = close() if thread is None else await thread.submit(close)
                if inspect.isawaitable(ending):
                    await ending
        except OSError:
            pass  # its connection was already broken
        finally:
            if thread is not None:
                thread.stop()


async def _set_clock_speed(speed: ClusterTimeScale) -> None:
    from splitbrain.harness.worlds.clocks import faster  # imported late: few runs need it

    faster.accelerate_own_process(speed)
    sys.setswitchinterval(sys.getswitchinterval() * speed.factor)  # each wait for the GIL is a traced call


def _discard_cancelled_client(thread: _WorkerThread, client_future: asyncio.Future[Any]) -> None:
    """Clean up after a client's creation was cancelled: stop its thread, and close the client if it
    exists."""
    if not client_future.cancelled() and client_future.exception() is None:
        _close_client_on_thread(thread, client_future.result())
    thread.stop()


def _close_client_on_thread(thread: _WorkerThread, client: Any) -> None:
    """Queue the client's `close` on its thread, and ignore the result."""
    close = getattr(client, "close", None)
    if close is not None and not inspect.iscoroutinefunction(close):
        thread.submit(close).add_done_callback(lambda ended: ended.cancelled() or ended.exception())


def _is_async_factory(factory: Callable[..., Any]) -> bool:
    """Return whether `factory` is a coroutine function, or a class with async methods.

    Such a client runs on the event loop instead of on its own thread.
    """
    if not inspect.isclass(factory):
        return inspect.iscoroutinefunction(factory)
    return any(inspect.iscoroutinefunction(method) for _, method in inspect.getmembers(factory))


class _WorkerThread:
    """A daemon thread that runs submitted functions one at a time."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiting = 0
        self._work: queue.SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Any]] | None]
        self._work = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run_queued_functions, daemon=True)
        self._thread.start()

    @property
    def is_busy(self) -> bool:
        return self._waiting > 0

    def read_cpu_seconds(self) -> float:
        """Return the CPU time that the thread has used. The thread must still be alive."""
        assert self._thread.ident is not None
        return time.clock_gettime(time.pthread_getcpuclockid(self._thread.ident))

    def submit(self, function: Callable[[], Any]) -> asyncio.Future[Any]:
        """Queue `function`, and return a future for its result."""
        done: asyncio.Future[Any] = self._loop.create_future()
        self._waiting += 1
        self._work.put((function, done))
        return done

    def stop(self) -> None:
        """Stop the thread after the queued functions have run."""
        self._work.put(None)

    def _run_queued_functions(self) -> None:
        while (item := self._work.get()) is not None:
            function, done = item
            result: Any = None
            error: BaseException | None = None
            try:
                result = function()
            except (Exception, SystemExit) as failure:
                error = failure
            self._loop.call_soon_threadsafe(self._resolve_future, done, result, error)

    def _resolve_future(self, done: asyncio.Future[Any], result: Any, error: BaseException | None) -> None:
        self._waiting -= 1
        if done.done():
            return  # the call was cancelled
        if isinstance(error, StopIteration):  # a future rejects StopIteration
            error = RuntimeError(f"StopIteration: {error}")
        if error is None:
            done.set_result(result)
        else:
            done.set_exception(error)


if __name__ == "__main__":
    main()
