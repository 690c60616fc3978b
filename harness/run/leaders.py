"""Who leads while a fault lasts: asked of the system again and again, and told with the end of the fault.

Without it a history says what was cut, and not who stood on which side of it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from splitbrain.harness.errors import raised
from splitbrain.harness.systems import Options, System, who_leads
from splitbrain.harness.worlds import Cluster

POLL = 0.25
"""Seconds between two questions."""


class Leaders:
    """Asks who leads, from the beginning of a fault until none lasts any more."""

    def __init__(
        self,
        system: System,
        cluster: Cluster,
        options: Options,
        now: Callable[[], int],
        on_bug: Callable[[str], None],
    ) -> None:
        self._ask: Callable[[], Awaitable[str | None]] = lambda: who_leads(system, cluster, options)
        self._now = now
        self._on_bug = on_bug
        self._lasting: set[str] = set()
        """Kinds of faults."""
        self._asking: asyncio.Task[None] | None = None
        self._said: list[tuple[float, str | None]] = []
        """When another one was named, in seconds since the run began; None: nobody was."""
        self._last: str | None = None
        self._again = True
        """Whether the next answer is noted though it is the last one's."""
        self._any = False
        """Whether this system has ever named a leader: some have none."""

    def began(self, kind: str) -> None:
        """A fault of this kind lasts from now on."""
        self._lasting.add(kind)
        self._again = True
        if self._asking is None:
            self._asking = asyncio.create_task(self._keep_asking())

    def ended(self, kind: str) -> None:
        """None of this kind lasts any more."""
        self._lasting.discard(kind)
        if not self._lasting:
            self.close()

    def news(self) -> list[tuple[float, str | None]]:
        """What was said since this was last asked, whatever lasted then."""
        said, self._said = self._said, []
        return said if self._any else []

    def close(self) -> None:
        if self._asking is not None:
            self._asking.cancel()
            self._asking = None

    async def _keep_asking(self) -> None:
        while True:
            try:
                leader = await self._ask()
            except Exception as bug:  # the adapter's: not the system's fault, and not to be hidden
                self._on_bug(f"asking who leads: {raised(bug)}")
                return
            if self._again or leader != self._last:
                self._said.append((self._now() / 1e9, leader))
                self._last, self._again = leader, False
                self._any = self._any or leader is not None
            await asyncio.sleep(POLL)
