"""How packets go over a link that is not ordinary."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Literal

Protocol = Literal["", "tcp", "udp"]

PROTOCOLS: Mapping[Protocol, int] = {"tcp": 6, "udp": 17}
"""Their numbers in IP."""

QUEUE_SECONDS = 1.0
"""As much waits for a slow link; the rest is lost, as it is by routers."""


@dataclass(frozen=True, slots=True)
class Shape:
    """How often what goes over a link does not go its ordinary way, as probabilities, and by how much; and
    how much longer and narrower the ordinary way is.

    One thing happens to a packet, or nothing: together they are at most 1. Raises ValueError.
    Of a stream nothing is lost, damaged or comes twice: it comes later, as TCP sends it again.
    """

    lost: float = 0.0
    twice: float = 0.0
    late: float = 0.0
    corrupted: float = 0.0
    """A bit of it is wrong when it arrives. The receiver's kernel sees that by the checksum, counts it, and
    throws the packet away."""
    delay_ms_max: float = 50.0
    """What comes late, or for the second time, comes up to so much later: that is reordering, too."""
    latency_ms: float = 0.0
    """Everything takes so much longer, and nothing overtakes anything by that alone."""
    jitter_ms: float = 0.0
    """And up to so much longer, each packet for itself; nothing overtakes anything by that either."""
    rate_kbit: float = 0.0
    """So much passes in a second, at most; 0: as much as ever. Who would wait for a second is lost."""
    protocol: Protocol = ""
    """Whose packets all this is about: "tcp" or "udp" alone; else everybody's."""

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
        for name in ("delay_ms_max", "latency_ms", "jitter_ms"):
            if getattr(self, name) < 0.0:
                raise ValueError(f"{name} is how much later, not {getattr(self, name):g}")
        if self.rate_kbit < 0.0:
            raise ValueError(f"rate_kbit is how much passes in a second, not {self.rate_kbit:g}")
        if self.protocol and self.protocol not in PROTOCOLS:
            raise ValueError(f"protocol is {' or '.join(PROTOCOLS)}, not {self.protocol!r}")

    def needs(self) -> frozenset[str]:
        """What a world must be able to do for it (`worlds.CAPABILITIES`)."""
        asked = [one.name for one in fields(self) if getattr(self, one.name) != one.default]
        return frozenset(NEEDS[name] for name in asked)


ORDINARY = Shape()
"""Everything arrives once, and in time."""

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
}
"""What a world must be able to do for each field of a shape."""

KERNELS = frozenset(NEEDS.values())
"""All of it: what worlds can do whose links are a kernel's."""
