"""Decides in which order the places of crash images are checked. It reads no file and no clock."""

from __future__ import annotations

from enum import IntEnum
from typing import NamedTuple

from splitbrain.harness.faults.kinds.images import DiskChange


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
    """The label of all places whose last change, which shapes the state, is the same in any directory."""
    risk: Risk
    is_silent: bool = False
    """Whether a write is torn, or a response has overtaken a sync. Such damage seldom gives a sign."""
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
    may_give_sign: bool
    is_usual: bool
    is_power_cut: bool

    @property
    def is_urgent(self) -> bool:
        """Whether the place is untried and risky, and no similar place has made up for it."""
        return not self.repeats and self.level <= Risk.HIGH


def measure_halfway_stake(last: Effect, following: Effect) -> int:
    """Return the data at stake if these changes are two steps of one destructive operation, or else 0."""
    is_refilled = last.change.call != "replace" and last.change.path == following.change.path
    is_halfway = last.is_destructive and (following.is_destructive or is_refilled)
    return max(last.stake, following.stake) if is_halfway else 0


def assess_crash(last: Effect, following: Effect) -> Risk:
    """Return the risk of a crash between two changes in one directory."""
    if not (last.stake or following.stake):
        return Risk.IDLE
    is_published = last.stake and last.change.call in ("rename", "replace")
    begins_other_file = following.change.call == "create" and following.change.path != last.change.path
    if measure_halfway_stake(last, following) or (is_published and begins_other_file):
        return Risk.HALFWAY
    if any(effect.is_destructive and effect.stake for effect in (last, following)):
        return Risk.HIGH
    return Risk.ORDINARY


def rank_place(place: Place, checks: int, checks_of_turn: int) -> Rank:
    """Return a place's rank, given the number of checks at that place and at all places of its turn.

    Each untried place precedes every repeat, and a riskier one is repeated more often. A check of any place
    of the turn lowers the others by one level, since they may differ only by another thread's change.
    The size of the files plays no part, because a small one often decides whether the large ones are found.
    """
    return Rank(
        repeats=checks * (1 + place.risk),
        is_idle=place.risk is Risk.IDLE,
        level=place.risk + checks_of_turn,
        risk=place.risk,
        may_give_sign=not place.is_silent,
        is_usual=not place.is_rare,
        is_power_cut=place.is_power_cut,
    )
