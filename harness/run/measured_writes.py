"""Accounts for the writes that measure the capacity, which are the only ones that overload the system.

Rules
-----
1. An application's checks must list each acknowledged ID once. If they do not, the history begins with all
   these operations, and the final checks judge them.
2. A store's writes have keys of their own, which no workload reads. They are read back before any fault,
   and one that stays missing is a problem of the run.
3. If no client finds two of its writes, the store may not keep such keys apart. That is only noted.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.run.problems import Problems
from splitbrain.harness.run.recorder import Recorder
from splitbrain.harness.systems import declared
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described import rehearsal
from splitbrain.harness.systems.described.invariant import Invariant
from splitbrain.harness.systems.described.invariant_client import InvariantClient, find_ids
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.test import Test
from splitbrain.harness.workers.expectation import ORDINARY_SECONDS, expect
from splitbrain.harness.worlds import Cluster

_WRITES_BY_READ = {"read": "write", "scan": "write", "read_counter_value": "add", "dequeue": "enqueue"}
"""For each request that can read writes back, the request that makes them."""

_PAUSE_SECONDS = 0.2
_FIRST_SECONDS = 3.0
"""How long the first writes may take to show, if reads must be fresh."""
_READ_SECONDS = 15.0
_FAILURES = (Refused, Indeterminate, OSError)


def choose_read_request(requests: Sequence[str]) -> str | None:
    """Return the one of a workload's requests that reads back what another has written, if there is one."""
    return next((name for name in requests if _WRITES_BY_READ.get(name) in requests), None)


@dataclass
class ScratchWriter:
    """One client's writes to a store."""

    read_request: str
    node: str
    key: str = field(default_factory=rehearsal.make_scratch_key)
    sent: int = 0
    acknowledged: list[str] = field(default_factory=list)
    """A name for each acknowledged write, which is its key unless it goes to a counter or a queue."""
    found: int = 0
    _seen: set[str] = field(default_factory=set)

    async def write(self, client: Any) -> None:
        self.sent += 1
        name = f"{self.key}_{self.sent}"
        if self.read_request == "read_counter_value":
            await client.add(self.key, 1)
        elif self.read_request == "dequeue":
            await client.enqueue(self.key, 1)
        else:
            await client.write(name, 1)
        self.acknowledged.append(name)

    async def read_back(self, client: Any) -> None:
        """Update `found`. Raises the client's errors, and TimeoutError."""
        if self.read_request == "dequeue":
            await self._drain(client)
        elif self.read_request == "read_counter_value":
            count = await asyncio.wait_for(client.read_counter_value(self.key), _READ_SECONDS)
            self.found = min(int(count or 0), len(self.acknowledged))
        elif self.read_request == "scan":  # it need not return the keys
            listed = await asyncio.wait_for(client.scan(f"{self.key}_"), _READ_SECONDS)
            self.found = min(len(listed), len(self.acknowledged))
        else:
            for name in (one for one in self.acknowledged if one not in self._seen):
                if await asyncio.wait_for(client.read(name), _READ_SECONDS) is not None:
                    self._seen.add(name)
                    self.found += 1

    async def _drain(self, client: Any) -> None:
        """A file may have only one queue, whatever its name. So this may find other clients' elements."""
        for _ in range(2 * self.sent):
            try:
                if await asyncio.wait_for(client.dequeue(self.key), _READ_SECONDS) is None:
                    return
            except (Indeterminate, OSError):
                self.found += 1  # it may have taken an element
                raise
            self.found += 1


@dataclass
class MeasuredWrites:
    """The acknowledged writes of one measurement, and what became of them."""

    writers: list[ScratchWriter] = field(default_factory=list)
    submitted: dict[int, str] = field(default_factory=dict)
    """The name of each operation of an application, by its ID."""
    stalled: set[int] = field(default_factory=set)
    """The IDs that were unfinished when the application had made no progress for the time `within`."""
    are_confirmed: bool = True
    _overdue: dict[str, list[int]] = field(default_factory=dict)
    _waited_seconds: float = 0.0
    _read_error: str | None = None

    async def confirm_submissions(self, invariant: Invariant, client: InvariantClient) -> None:
        """Look for the IDs in each check that lists them."""
        self.are_confirmed, is_exact = False, True
        with suppress(*_FAILURES):
            for name, check in invariant.checks.items():
                if expected := [one for one, sent in self.submitted.items() if sent in check.operations]:
                    rows = await asyncio.wait_for(client.run_check(name), _READ_SECONDS)
                    counts = Counter(one for row in rows for one in find_ids(row))
                    is_exact &= all(counts[one] == 1 for one in expected)
                    if overdue := [one for one in expected if one in self.stalled and not counts[one]]:
                        self._overdue[name] = overdue
            self.are_confirmed = is_exact

    async def confirm_writes(self, test: Test, cluster: Cluster) -> None:
        """Read a store's writes back, for as long as it may take to recover or to converge."""
        loop, promise = asyncio.get_running_loop(), test.promise
        seconds = test.system.get_max_recovery_seconds(test.options)
        if promise is not None and not test.requires_fresh_reads:
            seconds = max(
                promise.staleness or 0, declared.find_longest_recovery(test.system, test.options)[0]
            )
        may_drop = promise is not None and (not promise.given or "at-most-once" in (promise.model or ""))
        progressed = loop.time()
        while True:
            self._waited_seconds, missing = loop.time() - progressed, self._count_missing()
            await self._read_back(test, cluster)
            self.are_confirmed = may_drop or not self._count_missing()
            limit = _FIRST_SECONDS if test.requires_fresh_reads and not self._is_readable() else seconds
            if self.are_confirmed and self._read_error is None:
                return
            if self._count_missing() < missing:
                progressed = loop.time()
            elif self._waited_seconds >= limit:
                return
            else:
                await asyncio.sleep(_PAUSE_SECONDS)

    async def _read_back(self, test: Test, cluster: Cluster) -> None:
        self._read_error = None
        unread = [
            one for one in self.writers if one.found < len(one.acknowledged) or one.read_request == "dequeue"
        ]
        try:
            for node in dict.fromkeys(one.node for one in unread):
                async with use_client(await test.open_system_client(cluster, node)) as client:
                    for writer in (one for one in unread if one.node == node):
                        expect(ORDINARY_SECONDS + _READ_SECONDS, "in the setup phase", is_setting_up=True)
                        await writer.read_back(client)
        except _FAILURES as error:
            self._read_error = str(error) or "no response"

    def _count_missing(self) -> int:
        return max(0, sum(len(one.acknowledged) - one.found for one in self.writers))

    def _is_readable(self) -> bool:
        return any(one.found > 1 for one in self.writers)

    def record_submissions(self, test: Test, recorder: Recorder) -> None:
        """Begin the history with an application's operations, unless all of them were confirmed."""

        def record(thread: int, f: str, key: str, argument: object, result: object) -> None:
            recorder.record("invoke", thread, f, key, argument, None, test.get_node_of_thread(thread))
            recorder.record("ok", thread, f, key, result, None, test.get_node_of_thread(thread))

        if self.are_confirmed:
            return
        for number, (identifier, name) in enumerate(self.submitted.items()):
            record(number % test.concurrency, "submit", name, identifier, identifier)
        # These are a `Query` and a `Result` of `checkers.invariant`.
        query = {"expect": "at least once", "operations": [], "within": 0.0, "checks": [], "phase": "early"}
        for name, overdue in self._overdue.items():
            record(0, "check", name, query, {"ids": [], "overdue": overdue})

    def report_missing_writes(self, test: Test, problems: Problems) -> None:
        """Add the problem of a store whose writes were not confirmed. Call this when the phases are over."""
        if self.are_confirmed or not self.writers:
            return
        total = sum(len(one.acknowledged) for one in self.writers)
        writes = f"{self._count_missing():,} of the {total:,} acknowledged writes that measured the capacity"
        missing = f"{writes} were still missing {self._waited_seconds:.0f} s later, before any fault."
        promise, remedy = test.promise, "A high --rate puts such a load into the history."
        may_lag = not test.requires_fresh_reads and self.writers[0].read_request != "dequeue"
        if not self._is_readable():
            message = "The writes that measured the capacity, because their keys could not be read back."
            problems.add("untested", message, code="measurement-unread")
        elif self._read_error is not None:
            message = f"{writes} could not be read back: {self._read_error}. {remedy}"
            problems.add("doubt", message, code="measurement-unread")
        elif may_lag and promise and not (promise.is_eventual or promise.staleness):
            message = f"{missing} The promise sets no limit to a lag. {remedy}"
            problems.add("doubt", message, code="measurement-unread")
        else:
            problems.add("violation", f"{missing} {remedy}", at=0.0, code="anomaly", detail="Lost write")
