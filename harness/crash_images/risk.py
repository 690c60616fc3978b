"""Decides in which order the places of crash images are checked. It reads no file and no clock."""

from __future__ import annotations

from enum import IntEnum
from typing import NamedTuple

from splitbrain.harness.faults.kinds.images import DiskChange

_STAKE_BITS = 3
"""Stakes count as equal within a factor of two to this power, so that chance varies the order."""


class Risk(IntEnum):
    """How likely a crash is to lose acknowledged data. The smallest value is the highest risk."""

    HALFWAY = 0
    """Data has been replaced, removed or truncated, and the operation needs another step."""
    HIGH = 1
    """Another instant beside such a change, or a power cut that tears or reorders a write of data."""
    ORDINARY = 2
    IDLE = 3
    """The workload has never changed these files."""


class Effect(NamedTuple):
    """A change, and what it does to the data that the workload has caused."""

    change: DiskChange
    stake: int
    """The bytes of such data in the files that it changes."""
    is_destructive: bool
    """Whether it takes contents away from a name."""


class Place(NamedTuple):
    """What the order knows about one place of a recording."""

    label: str
    turn: str
    """The label that it shares with the places that have the same last change, which shapes the state."""
    risk: Risk
    stake: int = 0
    is_rare: bool = False
    """Whether it needs maintenance or a backlog, which other recordings lack."""
    is_power_cut: bool = False

    @property
    def is_risky(self) -> bool:
        return self.risk <= Risk.HIGH


class Rank(NamedTuple):
    """A sort key. The place with the smallest one is checked next."""

    repeats: int
    is_idle: bool
    level: int
    risk: Risk
    is_usual: bool
    negated_stake: int
    is_power_cut: bool

    @property
    def is_urgent(self) -> bool:
        """Whether the place is untried and risky, and no similar place has made up for it."""
        return not self.repeats and self.level <= Risk.HIGH


def assess_crash(last: Effect, following: Effect) -> Risk:
    """Return the risk of a crash between two changes in one directory."""
    if not (last.stake or following.stake):
        return Risk.IDLE
    is_refilled = last.change.call != "replace" and last.change.path == following.change.path
    if last.is_destructive and (following.is_destructive or is_refilled):
        return Risk.HALFWAY
    if any(effect.is_destructive and effect.stake for effect in (last, following)):
        return Risk.HIGH
    return Risk.ORDINARY


def rank_place(place: Place, checks: int, checks_of_turn: int) -> Rank:
    """Return the rank of a place that has had `checks`, while all places of its turn had `checks_of_turn`.

    Each untried place precedes every repeat, and a riskier one is repeated more often. A check of any place
    of the turn lowers the others by one level, since they may differ only by another thread's change.
    """
    return Rank(
        repeats=checks * (1 + place.risk),
        is_idle=place.risk is Risk.IDLE,
        level=place.risk + checks_of_turn,
        risk=place.risk,
        is_usual=not place.is_rare,
        negated_stake=-(place.stake.bit_length() // _STAKE_BITS),
        is_power_cut=place.is_power_cut,
    )
