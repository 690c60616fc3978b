"""Notices the members of a Dask cluster that have stopped responding.

As in `watchdog`, time counts in polls, so it stands still while the pool's owner is suspended.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.workers.expectation import ORDINARY_SECONDS
from splitbrain.harness.workers.pool import Stall

_POLL_SECONDS = 1.0
_RESPONSE_SECONDS = 5.0


@dataclass(frozen=True, slots=True)
class _Member:
    threads: int
    last_seen: float
    silent_seconds: float


class ClusterMonitor:
    """The thread that polls a Dask scheduler for its workers' heartbeats until `close`."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._overrun_seconds = limits.OVERRUN.value
        self._members: dict[str, _Member] = {}
        self._holders: dict[str, str] = {}
        """The address of the worker that has each task."""
        self._tasks: dict[str, Callable[[Stall], None]] = {}
        self._unanswered_seconds = self._empty_seconds = 0.0
        self._is_closed = threading.Event()
        self._poll()
        threading.Thread(target=self._watch, name="monitor of Dask", daemon=True).start()

    def close(self) -> None:
        self._is_closed.set()

    def add_task(self, key: str, give_up: Callable[[Stall], None]) -> None:
        """Call `give_up` if no responsive worker has the task or can take it, until `remove_task`."""
        self._tasks[key] = give_up

    def remove_task(self, key: str) -> None:
        self._tasks.pop(key, None)

    def count_threads_by_worker(self) -> dict[str, int]:
        """Return the number of threads of each worker that responds."""
        members = self._members.items()
        return {name: one.threads for name, one in members if one.silent_seconds < self._overrun_seconds}

    @property
    def has_silent_worker(self) -> bool:
        return any(one.silent_seconds >= self._overrun_seconds for one in self._members.values())

    def explain_outage(self) -> str | None:
        """Return why the cluster can run no job at all, or None."""
        if self._unanswered_seconds >= self._overrun_seconds:
            return f"the Dask scheduler has not responded for {self._unanswered_seconds:.0f} s"
        if self._members and not self.count_threads_by_worker():
            return f"no Dask worker has responded for {self._overrun_seconds} s"
        if self._empty_seconds >= ORDINARY_SECONDS + self._overrun_seconds:  # machines may be starting
            return f"the Dask cluster has had no worker for {self._empty_seconds:.0f} s"
        return None

    def _watch(self) -> None:
        while not self._is_closed.wait(_POLL_SECONDS):
            self._poll()
            for key, give_up in self._tasks.copy().items():
                if why := self._explain_silent_holder(key) or self.explain_outage():
                    give_up(Stall(f"it was given up, because {why}"))

    def _explain_silent_holder(self, key: str) -> str | None:
        holder = self._members.get(address := self._holders.get(key, ""))
        if holder is None or holder.silent_seconds < self._overrun_seconds:
            return None
        return f"the Dask worker {address} has not responded for {holder.silent_seconds:.0f} s"

    def _poll(self) -> None:
        client = self._client
        try:
            workers = client.sync(client.scheduler.identity, callback_timeout=_RESPONSE_SECONDS)["workers"]
            tasks = client.sync(client.scheduler.processing, callback_timeout=_RESPONSE_SECONDS)
        except Exception as error:
            self._unanswered_seconds += _POLL_SECONDS + _RESPONSE_SECONDS * isinstance(error, TimeoutError)
            return
        members = {}
        for address, worker in workers.items():
            old = self._members.get(address)
            silent = old.silent_seconds + _POLL_SECONDS if old and old.last_seen == worker["last_seen"] else 0
            members[address] = _Member(worker["nthreads"], worker["last_seen"], silent)
        self._members = members
        self._holders = {key: address for address, keys in tasks.items() for key in keys}
        self._unanswered_seconds = 0.0
        self._empty_seconds = 0.0 if members else self._empty_seconds + _POLL_SECONDS
