"""The client interface of the workload `stream`, and the bookkeeping that its implementations share."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable, Iterable, Sequence
from contextlib import suppress
from typing import Any, Protocol, runtime_checkable

Record = tuple[int | None, Any]
"""A message after its offset. The offset is None if the system reports none."""


@runtime_checkable
class Publishing(Protocol):
    """A client of one replicated stream, which the adapter creates when it forms the cluster."""

    async def publish(self, messages: Sequence[Any], wait: float) -> Sequence[Record]:
        """Send all `messages` at once, and then wait at most `wait` seconds for their acknowledgements.

        Return every message whose acknowledgement arrived since the last call, even if an earlier call sent
        it. If `messages` is empty, wait for the acknowledgements of earlier messages. A message is never
        resent.
        """
        ...

    async def has_stream(self) -> bool:
        """Return whether the stream exists. The result is False only if the system reports that it does
        not."""
        ...

    async def read_stream(self, *, restart: bool) -> tuple[Sequence[Record], bool] | None:
        """Read the next batch of the stream's messages. Return (batch, is_last), or None if the stream does
        not exist.

        With `restart`, a new pass over the stream begins at its first message. A pass must not end before it
        has returned every message that was acknowledged before the pass began. Read from the node's own
        replica if the system allows that.
        """
        ...


class AcknowledgementTracker:
    """Tracks published messages until the server acknowledges them. Several may be in flight, and each is
    identified by a tag."""

    def __init__(self) -> None:
        self.pending: dict[Any, Any] = {}
        """The messages without a response, by tag."""
        self._acknowledged: list[Record] = []
        self._awaited: set[Hashable] = set()
        self._answered = asyncio.Event()
        self._has_sent = False

    def add_pending_message(self, tag: Hashable, message: Any) -> None:
        self.pending[tag] = message
        self._awaited.add(tag)
        self._has_sent = True
        self._answered.clear()

    def acknowledge(self, tag: Hashable, offset: int | None = None) -> None:
        if tag in self.pending:
            self._acknowledged.append((offset, self.pending[tag]))
        self.discard_pending_messages([tag])

    def discard_pending_messages(self, tags: Iterable[Hashable]) -> None:
        """Stop waiting for acknowledgements of the messages with these tags. The server may have stored them
        nevertheless."""
        for tag in tags:
            self.pending.pop(tag, None)
            self._awaited.discard(tag)
        if not self._awaited:
            self._answered.set()

    async def collect_acknowledgements(self, wait: float) -> Sequence[Record]:
        """Wait up to `wait` seconds for acknowledgements, and return all that have arrived since the last
        call.

        The wait ends early once the server has responded to every message sent since the last call. If
        nothing was sent or acknowledged since the last call, the method waits for the older pending messages
        instead.
        """
        if self.pending and not self._acknowledged and not self._has_sent:
            self._awaited.update(self.pending)
            self._answered.clear()
        self._has_sent = False
        with suppress(TimeoutError):
            async with asyncio.timeout(wait):
                await self._answered.wait()
        self._awaited.clear()
        acknowledged, self._acknowledged = self._acknowledged, []
        return acknowledged
