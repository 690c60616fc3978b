"""`Shape`, which describes the loss, duplication, corruption, delay and bandwidth of a link."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from typing import Literal

Link = tuple[str, str]
"""A directed link between two nodes: (sender, receiver)."""

CLIENT_END = "the client"
"""The end of a link that stands for all clients of a test. No node can have this name."""

Protocol = Literal["", "tcp", "udp"]


PROTOCOLS: Mapping[Protocol, int] = {"tcp": 6, "udp": 17}
"""The IP protocol numbers."""


@dataclass(frozen=True, slots=True)
class Shape:
    """The impairments of one directed link, such as `Shape(lost=0.1, latency_ms=20)`.

    `lost`, `twice`, `late` and `corrupted` are probabilities per packet. They are mutually exclusive, so
    their sum must not exceed 1. TCP retransmits and deduplicates, so on a connection they appear only as
    delay.

    Raises ValueError for a value that is out of range.
    """

    lost: float = 0.0
    """The probability that a packet is dropped."""
    twice: float = 0.0
    """The probability that a packet is duplicated."""
    late: float = 0.0
    """The probability that a packet is delayed by up to `delay_ms_max`."""
    corrupted: float = 0.0
    """The probability that one bit of a packet is flipped. The receiver's kernel counts a checksum error and
    drops the packet."""
    delay_ms_max: float = 50.0
    """The maximum extra delay of a late or duplicated packet. This delay reorders packets."""
    latency_ms: float = 0.0
    """A fixed delay for every packet. It does not reorder packets."""
    jitter_ms: float = 0.0
    """The maximum random delay that is added to each packet. It does not reorder packets."""
    rate_kbit: float = 0.0
    """The bandwidth in kbit/s, or 0 for no limit. A packet that would queue for over a second is dropped."""
    protocol: Protocol = ""
    """The protocol to shape: "tcp", "udp", or "" for all packets."""
    held: bool = False
    """Whether packets wait until the shape changes. TCP segments without data pass."""
    trickle_ms: float = 0.0
    """The mean time between two pieces of a connection, or 0 for no limit. A piece is about one message. The
    times are random, so connections overtake each other."""

    def __post_init__(self) -> None:
        happens = {name: getattr(self, name) for name in ("lost", "twice", "late", "corrupted")}
        for name, chance in happens.items():
            if not 0.0 <= chance <= 1.0:
                raise ValueError(f"{name} is a probability, not {chance}")
        together = sum(happens.values())
        if together > 1.0 + 1e-9:  # 0.7 + 0.2 + 0.1 is not quite 1
            raise ValueError(
                f"{', '.join(happens)} exclude each other: their shares add up to {together:g}, which is "
                "more than 1"
            )
        for name in ("delay_ms_max", "latency_ms", "jitter_ms", "trickle_ms"):
            if getattr(self, name) < 0.0:
                raise ValueError(f"{name} must be 0 or more, not {getattr(self, name):g}")
        if self.rate_kbit < 0.0:
            raise ValueError(f"rate_kbit must be 0 or more, not {self.rate_kbit:g}")
        if self.protocol and self.protocol not in PROTOCOLS:
            raise ValueError(f"protocol is {' or '.join(PROTOCOLS)}, not {self.protocol!r}")

    @property
    def is_held_or_trickling(self) -> bool:
        """Whether this shape holds packets back (`held`) or releases them slowly (`trickle_ms`).

        netem can do neither, so such a link needs splitbrain's own packet queues.
        """
        return self.held or self.trickle_ms > 0

    def speed_up(self, factor: int) -> Shape:
        """Return a copy for a cluster that runs `factor` times as fast: delays are divided by `factor`, and
        the bandwidth is multiplied by it."""
        return replace(
            self,
            # The default is not a request for a delay, so it must stay the default.
            delay_ms_max=self.delay_ms_max / (factor if self.late or self.twice else 1),
            latency_ms=self.latency_ms / factor,
            jitter_ms=self.jitter_ms / factor,
            trickle_ms=self.trickle_ms / factor,
            rate_kbit=self.rate_kbit * factor,
        )

    def list_required_capabilities(self) -> frozenset[str]:
        """Return the capabilities (see `worlds.CAPABILITIES`) that a cluster needs to apply this shape."""
        asked = [one.name for one in fields(self) if getattr(self, one.name) != one.default]
        return frozenset(NEEDS[name] for name in asked)


NEEDS: Mapping[str, str] = {
    "lost": "loss",
    "twice": "duplication",
    "late": "delay",
    "delay_ms_max": "delay",
    "latency_ms": "delay",
    "corrupted": "corruption",
    "jitter_ms": "jitter",
    "rate_kbit": "bandwidth",
    "protocol": "protocols",
    "held": "message order",
    "trickle_ms": "message order",
}
"""The capability that each field of `Shape` requires."""
