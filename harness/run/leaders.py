"""Polls the system for its leader during faults. The stop of each fault records the changes.

The history would otherwise show which links were cut, but not on which side the leader was.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from splitbrain.harness.errors import describe_exception
from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.roster import Roster
from splitbrain.harness.systems import Options, System, try_fetch_leader
from splitbrain.harness.worlds import Cluster

POLL = 0.25
"""The seconds between two polls."""


class LeaderPoller:
    """A monitor that keeps asking the system for its leader during faults, and records each change."""

    def __init__(
        self,
        system: System,
        cluster: Cluster,
        options: Options,
        now: Callable[[], int],
        on_bug: Callable[[str], None],
        roster: Roster | None = None,
    ) -> None:
        select_present = (roster or Roster()).select_present
        self._ask: Callable[[], Awaitable[str | None]] = lambda: try_fetch_leader(
            system, cluster, select_present(options)
        )
        self._poll_seconds = getattr(system, "leader_poll_seconds", POLL)
        self._now = now
        self._on_bug = on_bug
        self._lasting: set[FaultId] = set()
        """The faults that have started and not stopped."""
        self._poller: asyncio.Task[None] | None = None
        self._changes: list[tuple[float, str | None]] = []
        """Each change of leader, with its time in seconds since the run began. None means no leader."""
        self._last: str | None = None
        self._must_record = True
        """Whether to record the next response even if the leader has not changed."""
        self._has_named_leader = False
        """Whether the system has ever named a leader. Some systems have none."""

    def on_fault_start(self, kind: str, key: int | str | None = None) -> None:
        """Note that a fault of this kind has started, and begin to poll."""
        self._lasting.add(FaultId(kind, key))
        self._must_record = True
        if self._poller is None:
            self._poller = asyncio.create_task(self._poll_leader())

    def on_fault_stop(self, kind: str, key: int | str | None = None) -> None:
        """Note a stop of one fault, or of its whole kind. Stop polling if no fault is left."""
        self._lasting = {fault for fault in self._lasting if not FaultId(kind, key).heals(fault)}
        if not self._lasting:
            self.close()

    def get_leader(self) -> str | None:
        return None if self._must_record else self._last

    def take_leader_changes(self) -> list[tuple[float, str | None]]:
        """Return the leader changes seen since the previous call, as (time, new leader), and forget them."""
        changes, self._changes = self._changes, []
        return changes if self._has_named_leader else []

    def close(self) -> None:
        if self._poller is not None:
            self._poller.cancel()
            self._poller = None

    async def _poll_leader(self) -> None:
        while True:
            try:
                leader = await self._ask()
            except Exception as bug:  # a bug in the adapter must be reported, and not blamed on the system
                self._on_bug(f"asking for the leader: {describe_exception(bug)}")
                return
            if self._must_record or leader != self._last:
                self._changes.append((self._now() / 1e9, leader))
                self._last, self._must_record = leader, False
                self._has_named_leader = self._has_named_leader or leader is not None
            await asyncio.sleep(self._poll_seconds)
