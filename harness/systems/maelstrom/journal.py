"""The log of a run's messages, with their times of sending and delivery, for the report's diagram.

Relays report times on their own monotonic clocks, which may be on other machines. The report that reached the
hub fastest gives a clock's offset.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import msgspec

MESSAGES_MAX = 200_000
"""The most messages that are kept. Later ones are only counted."""


class RelayMessageReport(msgspec.Struct):
    """A notification from a node's relay to the hub that the node has sent or received a message.

    `to` is the destination of a sent message, and None for a received one.
    """

    at: float
    id: str
    to: str | None = None
    says: str = ""
    body: dict[str, Any] | None = None
    """The message's body, if it is addressed to a client or a service."""
    mistake: str = ""
    """The limit that the program's output has exceeded. A report with this field describes no message."""


@dataclass(slots=True)
class RelayClock:
    """An estimate of the offset between the clock of one node's relay process and the clock of the
    `RelayHub`.

    A timestamp of the relay plus `offset` seconds is the hub's time.
    """

    offset: float = math.inf

    def update_offset_estimate(self, timestamp: float, now: float) -> Moment:
        """Improve the estimate of the clock's offset with one timestamp from the relay.

        `now` is the hub's time when the timestamp arrived. Return `(self, timestamp)`, so that the
        caller can convert the timestamp later, when the estimate is better.
        """
        self.offset = min(self.offset, now - timestamp)
        return self, timestamp


Moment = tuple[RelayClock, float]


class MessageJournal:
    """A record of when each message of a run was sent and delivered.

    Each relay reports separately, so a message's delivery may be recorded before its sending.
    """

    def __init__(self) -> None:
        self._sent: dict[str, tuple[Moment, str, str, str]] = {}
        self._delivered: dict[str, Moment] = {}
        self._left_out = 0

    def record_send(self, id_: str, moment: Moment, sender: str, to: str, summary: str) -> None:
        if len(self._sent) < MESSAGES_MAX:
            self._sent[id_] = moment, sender, to, summary
        else:
            self._left_out += 1

    def record_delivery(self, id_: str, moment: Moment) -> None:
        """Record the time at which a message was delivered. For a duplicate, only the first delivery counts.

        Once the journal is full, a delivery is recorded only if the message is already in the journal.
        """
        if not self._left_out or id_ in self._sent:
            self._delivered.setdefault(id_, moment)

    def list_message_records(self) -> list[dict[str, Any]]:
        """Return the recorded messages in time order, for the report. Each is a dict with the fields of
        `protocol.ProtocolEvent`."""
        steps = sorted(self._iter_message_records(), key=lambda step: step["at"])
        if steps:
            steps[0]["left_out"] = self._left_out
        return steps

    def _iter_message_records(self) -> Iterator[dict[str, Any]]:
        for id_, (moment, sender, to, says) in self._sent.items():
            at, delivery = _to_hub_time(moment), self._delivered.get(id_)
            arrived = None if delivery is None else max(at, _to_hub_time(delivery))
            yield {"at": at, "node": sender, "to": to, "about": "message", "says": says, "arrived": arrived}


def _to_hub_time(moment: Moment) -> float:
    clock, at = moment
    return at + clock.offset
