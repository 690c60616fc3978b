"""The process inside a cluster's network in which clients live that open sockets of their own.

    python -m splitbrain.harness.worlds.node.client_host FD

It serves the other end (`harness.worlds.real.client_proxy`) over the stream socket FD, until that is closed.
A client with coroutines lives on this process's event loop. One without lives on a thread of its own, from
its making to its close, as some libraries want it, and does one thing at a time.

Every message is a length of four bytes and a pickle. Both ends are the harness's own: nothing of the system
under test is ever unpickled.

    [sys.path]                                    first of all; [] if this process knows better
    ("make", call, client, pickled (factory, arguments))
    ("call", call, client, method, arguments, keywords)
    ("cancel", call)                              nobody waits for it any more
    ("close", call, client)

An answer has the number of its call, in eight bytes, before the pickle: one that cannot be understood belongs
to a call all the same.

    ("ok", value) or ("refused" | "disconnected" | "indeterminate" | "failed", words)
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

from splitbrain.harness.errors import Disconnected, Indeterminate, Refused, raised

LENGTH_BYTES = 4
CALL_BYTES = 8

_COMPUTED_AT_ONCE = 2
"""Clients whose making needs the processor, and not an answer. All at once would all be too late."""
_IDLE_SECONDS = 0.02
"""A thread that did not run for so long waits for somebody."""


def main() -> None:
    """Serve until the harness is gone."""
    asyncio.run(_serve(int(sys.argv[1])))
    os._exit(0)  # threads may hang in a library for ever


async def _serve(fd: int) -> None:
    reader, writer = await asyncio.open_connection(sock=socket.socket(fileno=fd))
    sys.path[:] = await _receive(reader) or sys.path
    clients = _Clients(writer)
    try:
        while True:
            clients.take(await _receive(reader))
    except (asyncio.IncompleteReadError, ConnectionResetError):
        return


async def _receive(reader: asyncio.StreamReader) -> Any:
    length = int.from_bytes(await reader.readexactly(LENGTH_BYTES))
    return pickle.loads(await reader.readexactly(length))


class _Clients:
    """All clients of this process, by number."""

    def __init__(self, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        self._clients: dict[int, Any] = {}
        self._threads: dict[int, _Thread] = {}
        self._calls: dict[int, asyncio.Task[None]] = {}
        self._places = asyncio.Semaphore(_COMPUTED_AT_ONCE)
        self._watched: set[asyncio.Task[None]] = set()

    def take(self, message: tuple[Any, ...]) -> None:
        """Begin what the harness asks for."""
        match message:
            case ("make", call, client, order):
                self._begin(call, self._make(client, order))
            case ("call", call, client, method, arguments, keywords):
                self._begin(call, self._invoke(client, method, arguments, keywords))
            case ("close", call, client):
                self._begin(call, self._close(client))
            case ("cancel", call) if call in self._calls:
                self._calls[call].cancel()

    def _begin(self, call: int, work: Coroutine[Any, Any, Any]) -> None:
        task = self._calls[call] = asyncio.create_task(self._answer(call, work))
        task.add_done_callback(lambda _: self._calls.pop(call))

    async def _answer(self, call: int, work: Coroutine[Any, Any, Any]) -> None:
        try:
            answer = pickle.dumps(("ok", await work))
        except Refused as error:
            kind = "disconnected" if isinstance(error, Disconnected) else "refused"
            answer = pickle.dumps((kind, str(error)))
        except Indeterminate as error:
            answer = pickle.dumps(("indeterminate", (str(error), error.received)))
        except (Exception, SystemExit) as error:  # some libraries exit
            answer = pickle.dumps(("failed", raised(error)))
        length = CALL_BYTES + len(answer)
        self._writer.write(length.to_bytes(LENGTH_BYTES) + call.to_bytes(CALL_BYTES) + answer)

    async def _make(self, number: int, order: bytes) -> list[str]:
        """Make a client; returns the names of its public methods."""
        factory, arguments = pickle.loads(order)
        if _has_coroutines(factory):
            client = factory(*arguments)
            if inspect.isawaitable(client):
                client = await client
        else:
            await self._places.acquire()
            thread = _Thread()
            made = thread.begin(partial(factory, *arguments))
            watch = asyncio.create_task(self._free_place(thread, made))
            self._watched.add(watch)
            watch.add_done_callback(self._watched.discard)
            try:
                client = await asyncio.shield(made)
            except BaseException:  # it was given up, or there is none
                made.add_done_callback(partial(_discard, thread))
                raise
            self._threads[number] = thread
        self._clients[number] = client
        kind = type(client)
        return [name for name in dir(kind) if name[0] != "_" and callable(getattr(kind, name))]

    async def _free_place(self, thread: _Thread, made: asyncio.Future[Any]) -> None:
        """Once the client is made, or its making waits for somebody."""
        ran, before = thread.ran_seconds(), -1.0
        while not made.done() and ran > before:
            await asyncio.wait([made], timeout=_IDLE_SECONDS)
            ran, before = thread.ran_seconds(), ran
        self._places.release()

    async def _invoke(self, number: int, method: str, arguments: Any, keywords: Any) -> Any:
        function = partial(getattr(self._clients[number], method), *arguments, **keywords)
        thread = self._threads.get(number)
        if thread is None or inspect.iscoroutinefunction(function.func):
            result = function()
        else:
            result = await thread.begin(function)
        return await result if inspect.isawaitable(result) else result

    async def _close(self, number: int) -> None:
        """Close it where it lives. One that hangs in a call is closed when that is over: nobody waits."""
        client, thread = self._clients.pop(number, None), self._threads.pop(number, None)
        close = getattr(client, "close", None)
        try:
            if thread is not None and thread.busy:
                _end(thread, client)
            elif close is not None:
                ending = close() if thread is None else await thread.begin(close)
                if inspect.isawaitable(ending):
                    await ending
        except OSError:
            pass  # it was broken already
        finally:
            if thread is not None:
                thread.end()


def _discard(thread: _Thread, made: asyncio.Future[Any]) -> None:
    """Close a client that nobody waited for, if there is one."""
    if not made.cancelled() and made.exception() is None:
        _end(thread, made.result())
    thread.end()


def _end(thread: _Thread, client: Any) -> None:
    """Have the client closed on its thread, whenever that has time. What comes of it matters to nobody."""
    close = getattr(client, "close", None)
    if close is not None and not inspect.iscoroutinefunction(close):
        thread.begin(close).add_done_callback(lambda ended: ended.cancelled() or ended.exception())


def _has_coroutines(factory: Callable[..., Any]) -> bool:
    """Whether what the factory makes belongs on the event loop."""
    if not inspect.isclass(factory):
        return inspect.iscoroutinefunction(factory)
    return any(inspect.iscoroutinefunction(method) for _, method in inspect.getmembers(factory))


class _Thread:
    """A thread that does one thing after the other. It keeps nobody from ending."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiting = 0
        self._work: queue.SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Any]] | None]
        self._work = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._live, daemon=True)
        self._thread.start()

    @property
    def busy(self) -> bool:
        return self._waiting > 0

    def ran_seconds(self) -> float:
        """How long the processor has worked for it; it must not have ended."""
        assert self._thread.ident is not None
        return time.clock_gettime(time.pthread_getcpuclockid(self._thread.ident))

    def begin(self, function: Callable[[], Any]) -> asyncio.Future[Any]:
        """Do it when everything before is done."""
        done: asyncio.Future[Any] = self._loop.create_future()
        self._waiting += 1
        self._work.put((function, done))
        return done

    def end(self) -> None:
        """Once everything is done."""
        self._work.put(None)

    def _live(self) -> None:
        while (item := self._work.get()) is not None:
            function, done = item
            result: Any = None
            error: BaseException | None = None
            try:
                result = function()
            except (Exception, SystemExit) as failure:
                error = failure
            self._loop.call_soon_threadsafe(self._tell, done, result, error)

    def _tell(self, done: asyncio.Future[Any], result: Any, error: BaseException | None) -> None:
        self._waiting -= 1
        if done.done():
            return  # it was given up
        if isinstance(error, StopIteration):  # which no future takes
            error = RuntimeError(f"StopIteration: {error}")
        if error is None:
            done.set_result(result)
        else:
            done.set_exception(error)


if __name__ == "__main__":
    main()
