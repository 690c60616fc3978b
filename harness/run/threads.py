"""The state of a run's threads, which changes with every event.

Generators see it as an immutable `Context`, which is built only when one of them is called.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from random import Random

from splitbrain.harness.generator import Context, Operation, RandomStreams, Thread
from splitbrain.harness.history import NEMESIS


@dataclass(slots=True, eq=False)
class ThreadState:
    """A client's or the nemesis's thread."""

    name: Thread
    bit: int
    """The mask that contains only this thread."""
    node: str | None
    """The node that the client talks to. None for the nemesis."""
    inbox: asyncio.Future[Operation] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )
    """The next operation, for which the thread's worker waits."""
    next_node: str | None = None
    """The node to which the client moves as soon as it is free."""


class ThreadTable:
    """The threads of a run, their processes, and the masks of `all` and of the `free` ones."""

    def __init__(self, nodes: Sequence[str], seed: int) -> None:
        self.clients: list[ThreadState] = []
        self.nemesis = ThreadState(NEMESIS, 1, None)
        self.by_process: dict[int | str, ThreadState] = {}
        """The thread of each current process."""
        self.all = self.free = 1
        self.random = Random(seed)
        self._streams = RandomStreams(seed)
        self._processes: tuple[int | str, ...] = ()
        self.add_clients(nodes)

    def add_clients(self, nodes: Sequence[str]) -> list[ThreadState]:
        """Add and return one client thread for each node. All threads must be free.

        All clients get new process numbers, because a process's thread is its number modulo the thread count.
        """
        assert self.free == self.all
        added = [ThreadState(name, 1 << name, node) for name, node in enumerate(nodes, len(self.clients))]
        self.clients += added
        count = len(self.clients)
        self.nemesis.bit = 1 << count
        self.all = self.free = (1 << (count + 1)) - 1
        self.renumber_above(self._processes)
        return added

    def renumber_above(self, processes: Iterable[int | str]) -> None:
        count, used = len(self.clients), [process for process in processes if isinstance(process, int)]
        first = (max(used) // count + 1) * count if used else 0
        self._set_processes((*range(first, first + count), NEMESIS))

    def start_new_process(self, thread: ThreadState) -> None:
        """Continue a client's thread as process + concurrency. The nemesis keeps its process."""
        self._set_processes(self.build_context(0).with_new_process(thread.name).processes)

    def move_if_due(self, thread: ThreadState) -> None:
        """Continue a free thread on its next node, if it has one. A process never changes its node."""
        if thread.next_node is not None and self.free & thread.bit:
            thread.node, thread.next_node = thread.next_node, None
            self.start_new_process(thread)

    def build_context(self, time: int) -> Context:
        """Return the current state as a generator sees it at `time`."""
        return Context(
            time, len(self.clients), self.all, self.free, self._processes, self.random, self._streams
        )

    def _set_processes(self, processes: tuple[int | str, ...]) -> None:
        self._processes = processes
        self.by_process = dict(zip(processes, (*self.clients, self.nemesis), strict=True))
