"""The state of a simulated process.

A context variable identifies the process whose code is running. Tasks and callbacks inherit their creator's
context, so everything that a process starts belongs to it.
"""

from __future__ import annotations

import asyncio
import contextvars
import logging
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Any

from splitbrain.harness.worlds import WorldError

if TYPE_CHECKING:
    from splitbrain.harness.worlds.sim.loop import Callback
    from splitbrain.harness.worlds.sim.network import ProcessNetwork


class NotSimulated(WorldError):
    """An error raised when a simulated process calls into the real machine. The message names an
    alternative."""


class ProcessExited(BaseException):
    """An exception that unwinds the stack of a process that has exited in the middle of a callback."""


class Process:
    """A simulated process: its run state, its environment, and the context that its callbacks run in."""

    def __init__(self, name: str, number: int) -> None:
        self.name = name
        self.number = number
        """The process id, which is unique in the simulation. It is also hashed into the loop's trace."""
        self.alive = True
        self.paused = False
        self.runs = True
        """Whether the process is alive and not paused."""
        self.backlog: list[Callback] = []
        """The callbacks that came due while the process was paused."""
        self.observer: Callable[[], None] | None = None
        """A function that is called after each of the process's callbacks."""
        self.signals: dict[int, Callable[[], object]] = {}
        self.exception_handler: ExceptionHandler | None = None
        """The handler that the process has set with `loop.set_exception_handler`."""
        self.stopping = False
        """Whether the harness has asked the process to stop."""
        self.network: ProcessNetwork | None = None
        """The network port behind `loop.create_connection` and the related methods."""
        self.wall_ns: Callable[[], int] = lambda: 0
        self.monotonic_ns: Callable[[], int] = lambda: 0
        """The node's monotonic clock. It backs `time.monotonic()`, as `wall_ns` backs `time.time()`."""
        self.random = Random(number)
        """The process's random port, which also backs the `random` module and `os.urandom`."""
        self.argv: list[str] = []
        self.environ: dict[str, str] = {}
        self.starting = False
        """Whether the process is a script that has not yet reached `asyncio.run`."""
        self.home: str | None = None
        """The directory of the files that the harness wrote for the process. It may read them at any time."""
        self.log: Callable[[str], None] = lambda text: None
        """A function that appends text to the node's log."""
        self.log_handler: logging.Handler | None = None
        """The program's own handler for its log records, if it has one."""
        self.ended: Callable[[str], None] = lambda status: None
        """A function that is called with the exit status, as text, when the process exits by itself."""
        self.context = contextvars.copy_context()
        """The template for the process's contexts. Copy it, because a context can run only one callback at a
        time."""
        self.context.run(CURRENT.set, self)

    def exit(self, code: object) -> None:
        """End the process, interpreting `code` as `sys.exit` does."""
        if code is None:
            code = 0
        elif not isinstance(code, int):
            self.log(f"{code}\n")
            code = 1
        self.ended(f"exit status {code & 0xFF}")

    async def block_forever_if_dead(self) -> None:
        """Block forever if the process is dead.

        A process can be killed in the middle of its own callback, for example by a crash point. Simulated I/O
        operations call this method, so that such a process runs no further.
        """
        if not self.alive:
            await asyncio.get_running_loop().create_future()

    def __repr__(self) -> str:
        return f"<Process {self.name}>"


CURRENT: contextvars.ContextVar[Process | None] = contextvars.ContextVar("process", default=None)
"""The process that the current context belongs to, or None for the harness."""


def get_current_process() -> Process | None:
    """Return the process that the current context belongs to, or None for the harness."""
    return CURRENT.get()


def make_harness_context() -> contextvars.Context:
    """Return a new context that belongs to no process."""
    return contextvars.Context()


ExceptionContext = dict[str, Any]
"""The context dictionary that asyncio passes to an exception handler."""

ExceptionHandler = Callable[[asyncio.AbstractEventLoop, ExceptionContext], object]
"""An asyncio exception handler."""
