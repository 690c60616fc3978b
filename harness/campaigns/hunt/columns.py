"""The columns of the checklist: the ordinary faults, as data."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

LONG_SECONDS_MIN = 45.0

_LONG_SECONDS_MAX = 1000.0
"""Linux gives up a silent TCP connection after about 925 s."""
_LONG_SHARE = 0.09
"""The part of the budget that a long fault lasts. Many libraries give up after five minutes."""


@dataclass(frozen=True, slots=True)
class Column:
    """One ordinary fault."""

    name: str
    legend: str
    """A clause on what happens to the service."""
    kind: str
    seconds: float | None
    """How long the fault lasts. None makes it a long fault."""
    turn: int
    """Its place in the order of a row's cells. Long faults begin early, so that they end in time."""
    variant: str = ""
    outlasts_failover: bool = True
    needs_requests: bool = False
    """Whether only a service that others send requests to can have it."""
    restarts_callers: bool = False
    links: Literal["all", "partial", "one-way", "two steps"] = "all"
    """Which links of its victim a partition cuts."""


CRASH = Column("crash", "killed with SIGKILL, and started again", "kill", seconds=10, turn=0)
LONG_OUTAGE = Column("long outage", "killed, and kept down for a long time", "kill", seconds=None, turn=1)
FREEZE = Column("freeze", "paused, with its connections open", "pause", seconds=None, turn=2)
# TCP sends the first lost packet again after 12.6 s, and then not for as long.
CUT_OFF = Column("cut off", "its packets to and from the other nodes are dropped", "partition", 12, turn=8)

COLUMNS = (
    Column(
        "restart",
        "stopped gracefully, and started again at once",
        "terminate",
        seconds=1,
        turn=6,
        outlasts_failover=False,
    ),
    CRASH,
    LONG_OUTAGE,
    FREEZE,
    CUT_OFF,
    Column("power cut", "its machine reboots, without closing its connections", "power", seconds=5, turn=3),
    Column("silent crash", "killed without closing its connections", "silent-kill", seconds=5, turn=3),
    Column("new address", "it vanishes, and returns at another IP address", "readdress", seconds=10, turn=4),
    Column(
        "errors",
        "it responds to requests with transient errors",
        "request",
        seconds=14,
        turn=5,
        variant="error",
        outlasts_failover=False,
        needs_requests=True,
    ),
    Column(
        "callers start without it",
        "the services that may call it restart while it is down",
        "kill",
        seconds=15,
        turn=7,
        restarts_callers=True,
    ),
)

TWO_STEPS = Column(
    "two-step cut",
    "the leader loses these replicas, and later all other nodes",
    "partition",
    seconds=24,
    turn=0,
    links="two steps",
)
"""A leader that still reaches its coordinator may go on without replicas, until a stale one replaces it."""

FAILOVER_COLUMNS = (
    CUT_OFF,
    CRASH,
    FREEZE,
    replace(CUT_OFF, name="partial cut", legend="it cannot reach one other replica", links="partial"),
    replace(
        CUT_OFF, name="one-way cut", legend="it can send to the others, but not receive", links="one-way"
    ),
)
"""The faults that hit one replica at a time, in their order. Each lasts until the others have taken over."""


def compute_long_seconds(budget_seconds: float) -> float:
    """Return how long a long fault lasts in a hunt with this budget."""
    return float(round(min(max(LONG_SECONDS_MIN, _LONG_SHARE * budget_seconds), _LONG_SECONDS_MAX)))
