"""`Skew` and `ClusterTimeScale`, which describe how a node's clocks differ from its host's."""

from __future__ import annotations

from dataclasses import dataclass

OFFSET_SECONDS_MAX = 1e9
"""The largest clock offset in either direction: about 30 years."""


@dataclass(frozen=True, slots=True)
class Skew:
    """The deviation of a node's clocks from true time, such as `Skew(offset=-30)`.

    The wall clock jumps when a skew is applied, and again when it is removed. Timers do not follow the wall
    clock. Raises ValueError for a value that is out of range.
    """

    offset: float = 0.0
    """The seconds that are added to the wall clock."""
    drift: float = 0.0
    """The seconds that the wall clock gains per second. A negative value slows it down."""
    strobe: float = 0.0
    """An extra offset, in seconds, that is switched on and off every `period` seconds."""
    period: float = 0.0
    """The seconds between two jumps of the strobe. The first period is without the extra offset."""
    rate: float = 1.0
    """The speed of the monotonic clock, and so of timers, relative to true time."""

    def __post_init__(self) -> None:
        for name in ("offset", "strobe"):
            if not abs(getattr(self, name)) <= OFFSET_SECONDS_MAX:
                raise ValueError(
                    f"{name} must be at most {OFFSET_SECONDS_MAX:g} s, not {getattr(self, name):g}"
                )
        if not -1.0 < self.drift <= 100.0:
            raise ValueError(f"drift must be above -1 and at most 100 s per second, not {self.drift:g}")
        if not self.rate > 0.0:
            raise ValueError(f"rate is positive for every clock, not {self.rate:g}")
        if not 1e-6 <= self.period <= OFFSET_SECONDS_MAX and (self.strobe or self.period):
            raise ValueError(f"a strobe needs a period of 1e-06 s or more, not {self.period:g}")

    @property
    def required_capabilities(self) -> frozenset[str]:
        """The capabilities (see `worlds.CAPABILITIES`) that a cluster needs to apply this clock skew."""
        wrong = {
            "clock offset": self.offset,
            "clock drift": self.drift,
            "clock strobe": self.strobe,
            "clock rate": self.rate - 1.0,
        }
        return frozenset(capability for capability, amount in wrong.items() if amount)

    def compute_offset_ns(self, age_ns: int) -> int:
        """Return how many nanoseconds the wall clock is ahead of true time, `age_ns` after the skew began."""
        off_ns = round(self.offset * 1e9) + (age_ns * round(self.drift * 2**32) >> 32)
        if self.strobe and age_ns // round(self.period * 1e9) % 2:
            off_ns += round(self.strobe * 1e9)
        return off_ns


NO_SKEW = Skew()
"""No skew: the clocks are correct."""


@dataclass(frozen=True, slots=True)
class ClusterTimeScale:
    """The mapping from a host's real time to a cluster's accelerated time.

    The cluster's monotonic clock reads `factor` times the host's monotonic clock. The cluster's wall clock
    reads `cluster_ns` when the host's reads `host_ns`, and advances `factor` times as fast. Neither clock
    depends on when a process starts.
    """

    factor: int = 1
    host_ns: int = 0
    cluster_ns: int = 0

    def to_cluster_ns(self, host_ns: int) -> int:
        """Convert a time of the host's wall clock to the cluster's."""
        return self.cluster_ns + (host_ns - self.host_ns) * self.factor

    def to_host_ns(self, cluster_ns: int) -> int:
        """Convert a time of the cluster's wall clock to the host's, rounding up."""
        return self.host_ns + self.to_host_duration(cluster_ns - self.cluster_ns)

    def to_host_duration(self, duration: int) -> int:
        """Convert a duration from the cluster's accelerated time to the host's real time, rounding up.

        This also converts a reading of the cluster's monotonic clock.
        """
        return -(-duration // self.factor)


NORMAL_SPEED = ClusterTimeScale()
