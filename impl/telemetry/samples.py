"""Running aggregates of repeated measurements: count, sum, minimum, maximum, mean and deviation.

Source: go-metrics, inmem.go (AggregateSample).
"""

from __future__ import annotations

Key = tuple[str, tuple[str | bytes, ...]]
"""A metric's name and the values of its labels."""


class MetricAggregate:
    """The aggregate of one metric's measurements since the agent started."""

    __slots__ = ("count", "maximum", "minimum", "squares", "total")

    def __init__(self) -> None:
        self.count = 0
        self.total = 0.0
        self.squares = 0.0
        self.minimum = 0.0
        self.maximum = 0.0

    def add(self, value: float) -> None:
        if not self.count or value < self.minimum:
            self.minimum = value
        if value > self.maximum:
            self.maximum = value
        self.count += 1
        self.total += value
        self.squares += value * value

    @property
    def mean(self) -> float:
        return self.total / self.count if self.count else 0.0

    @property
    def standard_deviation(self) -> float:
        """The sample standard deviation."""
        pairs = self.count * (self.count - 1)
        spread = self.count * self.squares - self.total * self.total
        return float((max(0.0, spread) / pairs) ** 0.5) if pairs else 0.0


class MetricAggregates(dict[Key, MetricAggregate]):
    """The aggregates of all metrics, each created on first use."""

    def __missing__(self, key: Key) -> MetricAggregate:
        self[key] = made = MetricAggregate()
        return made
