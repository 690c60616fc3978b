"""Decides what happens to each packet on a shaped link, for kernels without netem.

`links.switch` and `ssh.nfqueue` then hold the packets in user space, and both use `LinkModel`.
"""

from __future__ import annotations

import random
from typing import NamedTuple

from splitbrain.harness.faults.shape import Shape
from splitbrain.harness.worlds.shapes import QUEUE_SECONDS


class PacketArrival(NamedTuple):
    """The time at which a packet reaches its receiver, and whether it is corrupted.

    A lost packet has no arrival, and a duplicated packet has two.
    """

    due: float
    damaged: bool = False


class LinkModel:
    """A model of one shaped link, which decides when and whether each packet arrives."""

    def __init__(self, shape: Shape) -> None:
        self.shape = shape
        self._free = 0.0
        """The time at which all packets so far have passed the rate limit."""
        self._last = 0.0
        """The arrival time of the latest packet."""

    def draw_arrivals(self, size: int, now: float) -> list[PacketArrival]:
        """Decide at random when a packet of `size` bytes that is sent at `now` reaches the receiver.

        Returns no arrival if the packet is lost, two if it is duplicated, and otherwise one.
        """
        shape, roll = self.shape, random.random()
        if roll < shape.lost:
            return []
        passed = now
        if shape.rate_kbit:
            if self._free > now + QUEUE_SECONDS:
                return []
            passed = self._free = max(now, self._free) + size * 8 / 1000 / shape.rate_kbit
        due = passed + shape.latency_ms / 1000
        if shape.jitter_ms:
            due = self._last = max(due + random.random() * shape.jitter_ms / 1000, self._last)
        roll -= shape.lost
        if roll < shape.corrupted:
            return [PacketArrival(due, damaged=True)]
        roll -= shape.corrupted
        if roll >= shape.twice + shape.late:
            return [PacketArrival(due)]
        later = PacketArrival(due + random.random() * shape.delay_ms_max / 1000)
        return [PacketArrival(due), later] if roll < shape.twice else [later]


def flip_bit(packet: bytes, transport: int) -> bytes | None:
    """Return the packet with one bit flipped, so that its checksum fails, or None if it has no payload.

    `transport` is the offset of the TCP or UDP header. Its first 8 bytes are left intact: they include UDP's
    checksum, and a checksum of 0 disables verification.
    """
    first = transport + 8
    if len(packet) <= first:
        return None
    wrong = bytearray(packet)
    wrong[random.randrange(first, len(wrong))] ^= 1 << random.randrange(8)
    return bytes(wrong)
