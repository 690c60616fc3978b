"""The kind `clock`."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.narration import Narration, group_nodes, join_clauses, join_words
from splitbrain.harness.faults.kinds.record import (
    FaultRecord,
    Nodes,
)
from splitbrain.harness.faults.wording import format_duration


class RecordedSkew(msgspec.Struct, frozen=True):
    """The fields of a `worlds.Skew`, without its limits."""

    offset: float = 0.0
    drift: float = 0.0
    strobe: float = 0.0
    period: float = 0.0
    rate: float = 1.0

    def compute_lag_seconds(self, seconds: float) -> float:
        """Return by how much a skew of this length can delay a timer. A strobe can do so at any time."""
        if self.strobe:
            return seconds
        return max(0.0, -self.offset) + max(0.0, -self.drift, 1 - self.rate) * seconds

    def describe(self) -> str:
        """Return a text such as "+3 s, 0.9 times as fast" or "drifts by +0.05 s a second"."""
        texts = (
            (self.offset, f"{self.offset:+g} s"),
            (self.drift, f"drifts by {self.drift:+g} s a second"),
            (self.strobe, f"{self.strobe:+g} s every other {format_duration(self.period)}"),
            (self.rate != 1.0, f"{self.rate:g} times as fast"),
        )
        return ", ".join(text for amount, text in texts if amount) or "no skew"

    def narrate(self) -> str:
        """Return what a clock with this skew did, such as "was set 3.00 s ahead"."""
        offset, strobe = (format_duration(abs(one)) for one in (self.offset, self.strobe))
        texts = (
            (self.offset, f"was set {offset} {'ahead' if self.offset > 0 else 'back'}"),
            (
                self.drift,
                f"{'gained' if self.drift > 0 else 'lost'} {format_duration(abs(self.drift))} a second",
            ),
            (self.strobe, f"jumped back and forth by {strobe} every {format_duration(self.period)}"),
            (self.rate != 1.0, f"ran its timers at {self.rate:g} times their speed"),
        )
        return join_words([text for amount, text in texts if amount]) or "was right"


class ClockRecord(FaultRecord, frozen=True, kw_only=True):
    clocks: dict[str, RecordedSkew] | None = None
    constant: bool = False
    """Whether the skews last until the run ends, whatever stop follows."""
    set_back: dict[str, float] = msgspec.field(default_factory=dict)
    """In a stop, the seconds by which it has set the clock of each node back."""

    @property
    def has_taken_effect(self) -> bool:
        return super().has_taken_effect if self.clocks is None else bool(self.clocks)

    @property
    def aimed_nodes(self) -> Nodes:
        return self.nodes or (*(self.clocks or ()),)

    def narrate(self, narration: Narration) -> str | None:
        if not self.clocks:
            return None
        groups = group_nodes((node, skew.narrate()) for node, skew in self.clocks.items())
        text = join_clauses(
            [f"the clock of {narration.name(nodes)} {skew}" for skew, nodes in groups.items()]
        )
        if self.constant or narration.seconds is None:
            return f"{text}; this lasted until the end of the test"
        return f"{text}; this was undone {format_duration(narration.seconds)} later"

    def describe_step(self) -> str | None:
        return f"skew clocks: {self.describe_effect(())}" if self.clocks else None

    def describe_effect(self, nodes: Sequence[str]) -> str | None:
        if self.clocks is None:
            return super().describe_effect(nodes)
        return ", ".join(f"{node} {skew.describe()}" for node, skew in self.clocks.items()) or "no node"


CLOCK = FaultKind(
    "clock",
    skews_clocks=True,
    spares_majority=True,
    depends_on_host=True,
    is_ambient=True,
    record_type=ClockRecord,
)
