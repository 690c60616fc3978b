"""The policy of a hunt: which trial starts next. It has no I/O and no state.

A *row* is something worth trying. `harness.campaigns.hunt.planner` lists the rows whenever the machine has a
free slot, and starts the one that `choose` returns. Each row belongs to one activity, and has a tier in it:

    activity  tier        rows, in the order of the table
    doubts                a cell without a verdict, once more; a cell whose fault had none in the search
    first     FAILOVER    for the leader, or else the equal nodes, and then for each service with replicas:
                          a cut under each of up to three workloads, then a crash under each, then a freeze
              DEPENDENCY  the crash of each service that has callers and no replicas
              RERUNS      the reruns and the control of a new failure
    cells     OUTAGE      the long outage of each such service and of a store's replica; then the freeze of
                          each such service
              ELECTION    the leader's cut from a service's replicas and then from all; then as FAILOVER:
                          partial cuts, one-way cuts, and a cut under three more workloads
              CALLED      the other cells of the services that have callers, by `Column.turn`
              CALLER      the cells of the other services, in the same order
              LAST        the other cells of equal nodes, in the same order
    search    DECLARED    one trial for `[available]`, and one for `loses`
              BASIC       in a hunt without cells, one trial for every two kinds of fault that take nodes out
              OPERATION   a crash in each maintenance operation
              RANDOM      the named plans, the other kinds of fault, and all of these again
    requests, places and images have one row each: faults on requests, at learned places, and crash images.

Of several services, the one with the most callers goes first. A lone server counts as a dependency. The
workloads go in the order of what they detect: lost writes, stale reads, two holders of a lock. A cell costs
about 30 s more than its faults last (45 s for a long one, else about 10 s), a row of the search 28 s, and a
recording three times that. The time of "first" does not count for "cells". The row "places" has no trial
until one of the search has passed.

The reruns of a hunt's first failure go before all other rows, and nothing else starts until one has ended.
Those of a later failure go first when time gets short.

Failovers come first because most failures from partitions need only one isolated node (Alquraan et al., OSDI
2018).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Literal

from splitbrain.harness.campaigns.night.plan import Trial

Activity = Literal["doubts", "first", "cells", "search", "requests", "places", "images"]
Tier = IntEnum(
    "Tier", "FAILOVER DEPENDENCY RERUNS OUTAGE ELECTION CALLED CALLER LAST DECLARED BASIC OPERATION RANDOM"
)


@dataclass(frozen=True, slots=True)
class Policy:
    """The constants of `choose`. The first five are relative shares of the slots' time."""

    cells: float = 1.0
    """The tier LAST has half of it. Its cells complete the table, but seldom show what no failover has."""
    search: float = 0.2
    """The trials with faults on requests have as much again."""
    places: float = 0.1
    images: float = 0.5
    doubts: float = 0.25
    repeat_slowdown: float = 8.0
    """A row that is a repeat has only one part in so many of its activity's share."""
    single_weight: float = 0.1
    """The weight in the search of any row but a named plan. All named plans together have 1."""
    trials_per_recording: int = 3
    """A recording of crash images is cheap when it starts, but its checks will fill the machine."""
    rerun_reserve: float = 3.0
    """A failure waits for its reruns only while this many times its trial's length remains for them."""

    def compute_share(self, row: Row) -> float:
        share: float = getattr(self, {"first": "cells", "requests": "search"}.get(row.activity, row.activity))
        return share / (1 + (row.tier is Tier.LAST)) / self.repeat_slowdown**row.is_repeat


POLICY = Policy()


@dataclass(frozen=True, slots=True)
class Row:
    """Something worth trying."""

    name: str
    activity: Activity
    tier: Tier
    seconds: float
    """How long its trial is expected to hold a slot."""
    draw: Callable[[], Trial | None]
    """Returns its trial, or None if it has none now. `choose` never calls it."""
    last_tried: float = 0.0
    """When a hunt of the store last tried the cell, as a Unix time. Short hunts thus complete a checklist."""
    tries: float = 0.0
    """How often the search has tried the row, divided by the row's weight."""
    is_repeat: bool = False
    """Whether it would mostly show what is known: its places have all been tried, or its cell's workload has
    failed already, and another promise has not."""
    rerun_seconds: float = 0.0
    """For the reruns of a failure, how long its trial has taken."""


@dataclass(frozen=True, slots=True)
class Room:
    """What the budget and the machine have left."""

    seconds: float
    running: int = 0
    recordings: int = 0
    """How many of the running trials record crash images."""
    crowd: int = 0
    """The most trials that have run at once, if a run is under way that so many would saturate. Else 0."""
    is_late: bool = False
    """Whether half of the budget is spent."""
    is_confirming: bool = False
    """Whether a running trial has a new failure."""
    has_rerun: bool = False
    """Whether a rerun of any failure has ended."""


def choose(
    rows: Sequence[Row], spent: Mapping[Activity, float], room: Room, policy: Policy = POLICY
) -> Row | None:
    """Return the row to start now, or None to wait.

    `spent` has the seconds of the slots that each activity has had, including those that its running trials
    are expected to take.
    """
    reruns = [one for one in rows if one.rerun_seconds and room.seconds > 0]
    if room.is_confirming and not room.has_rerun:
        return None
    if reruns and not room.has_rerun:
        return reruns[0]
    row = _choose_by_priority(rows, spent, room, policy)
    reserve = policy.rerun_reserve * sum(one.rerun_seconds for one in reruns)
    # No other slot may become free before the row's trial ends.
    if row and reruns and (room.is_late or row.seconds + reserve > room.seconds):
        return reruns[0]
    if room.crowd and 2 * room.running >= room.crowd:
        return None  # or the run that needs room would lose its verdict
    return row


def _choose_by_priority(
    rows: Sequence[Row], spent: Mapping[Activity, float], room: Room, policy: Policy
) -> Row | None:
    may_record = policy.trials_per_recording * room.recordings <= room.running
    fitting = [
        row for row in rows if row.seconds <= room.seconds and (may_record or row.activity != "images")
    ]

    # Each activity offers one row. Among equals, that is the first of the table.
    offers: dict[Activity, Row] = {}
    for row in sorted(fitting, key=lambda row: (row.is_repeat, row.last_tried, row.tier, row.tries)):
        offers.setdefault(row.activity, row)

    if "doubts" in offers and spent.get("doubts", 0.0) <= policy.doubts * sum(spent.values()):
        return offers["doubts"]
    # What earlier hunts have tried goes first for only half of the budget, or short ones would do no more.
    if (first := offers.get("first")) and not (first.is_repeat or (first.last_tried and room.is_late)):
        return first

    # The other activities share the time by weighted fair queueing. One that has no row left gives up its
    # share, so the search grows when the cells are done.
    def compute_finish(row: Row) -> float:
        return (spent.get(row.activity, 0.0) + row.seconds) / policy.compute_share(row)

    return min(offers.values(), key=compute_finish, default=None)
