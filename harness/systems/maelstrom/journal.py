"""Every message of a run, with the times at which it was sent and delivered: for the report's picture.

Relays report times of their own monotonic clocks, which may be on other machines. The report that reached the
hub fastest gives a clock's offset.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import msgspec

MESSAGES_MAX = 200_000
"""Later messages are counted, and not kept."""


class Report(msgspec.Struct):
    """A relay's line to the hub: its program wrote a message, or got a message if `to` is None."""

    at: float
    id: str
    to: str | None = None
    says: str = ""
    body: dict[str, Any] | None = None
    """Of a message that is not for a node."""
    mistake: str = ""
    """The limit that the program's output has exceeded. Such a report is about no message."""


@dataclass(slots=True)
class Clock:
    """A clock, by the seconds that the hub's clock is ahead of it."""

    offset: float = math.inf

    def read(self, at: float, now: float) -> Moment:
        """The clock showed `at` before the hub's showed `now`."""
        self.offset = min(self.offset, now - at)
        return self, at


Moment = tuple[Clock, float]


class Journal:
    """A delivery may be reported before the sending: each relay has a connection of its own."""

    def __init__(self) -> None:
        self._sent: dict[str, tuple[Moment, str, str, str]] = {}
        self._delivered: dict[str, Moment] = {}
        self._left_out = 0

    def sent(self, id_: str, moment: Moment, sender: str, to: str, says: str) -> None:
        if len(self._sent) < MESSAGES_MAX:
            self._sent[id_] = moment, sender, to, says
        else:
            self._left_out += 1

    def delivered(self, id_: str, moment: Moment) -> None:
        """Of a duplicated message the first delivery counts."""
        if not self._left_out or id_ in self._sent:
            self._delivered.setdefault(id_, moment)

    def steps(self) -> list[dict[str, Any]]:
        """With the fields of `protocol.Step`, in the order of time."""
        steps = sorted(self._steps(), key=lambda step: step["at"])
        if steps:
            steps[0]["left_out"] = self._left_out
        return steps

    def _steps(self) -> Iterator[dict[str, Any]]:
        for id_, (moment, sender, to, says) in self._sent.items():
            at, delivery = _seconds(moment), self._delivered.get(id_)
            arrived = None if delivery is None else max(at, _seconds(delivery))
            yield {"at": at, "node": sender, "to": to, "about": "message", "says": says, "arrived": arrived}


def _seconds(moment: Moment) -> float:
    clock, at = moment
    return at + clock.offset
