"""What becomes of each packet of a shaped link, where the kernel's netem does not decide it.

Processes of ours hold the packets then (`worlds.switch`, `ssh.nfqueue`), and both ask a `Passage`.
"""

from __future__ import annotations

import random
from typing import NamedTuple

from splitbrain.harness.worlds.shapes import QUEUE_SECONDS, Shape


class Arrival(NamedTuple):
    """One of a packet's: it may have none, or two."""

    due: float
    damaged: bool = False


class Passage:
    """One link of some shape, and the packets on their way there."""

    def __init__(self, shape: Shape) -> None:
        self.shape = shape
        self._free = 0.0
        """When all that was sent so far has passed the narrow place."""
        self._last = 0.0
        """When the last packet arrives."""

    def arrivals(self, size: int, now: float) -> list[Arrival]:
        """When a packet of so many bytes is to arrive that is sent now, each time that it does. It is up to
        chance."""
        shape, luck = self.shape, random.random()
        if luck < shape.lost:
            return []
        passed = now
        if shape.rate_kbit:
            if self._free > now + QUEUE_SECONDS:
                return []
            passed = self._free = max(now, self._free) + size * 8 / 1000 / shape.rate_kbit
        due = passed + shape.latency_ms / 1000
        if shape.jitter_ms:
            due = self._last = max(due + random.random() * shape.jitter_ms / 1000, self._last)
        luck -= shape.lost
        if luck < shape.corrupted:
            return [Arrival(due, damaged=True)]
        luck -= shape.corrupted
        if luck >= shape.twice + shape.late:
            return [Arrival(due)]
        later = Arrival(due + random.random() * shape.delay_ms_max / 1000)
        return [Arrival(due), later] if luck < shape.twice else [later]


def damaged(packet: bytes, transport: int) -> bytes | None:
    """The packet with a bit of it wrong, so that its checksum is; None if it carries nothing.

    `transport`: where TCP's or UDP's header begins. Its first 8 bytes stay as they are: UDP's checksum is
    among them, and if that became 0, nobody would look at it.
    """
    first = transport + 8
    if len(packet) <= first:
        return None
    wrong = bytearray(packet)
    wrong[random.randrange(first, len(wrong))] ^= 1 << random.randrange(8)
    return bytes(wrong)
