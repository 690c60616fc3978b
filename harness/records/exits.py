"""The facts about a node's exit that verdicts.json stores.

`harness.reading.judge.restarts` decides by them.
"""

from __future__ import annotations

import msgspec


class ExitPeriod(msgspec.Struct, frozen=True):
    """The mean distance between a node's exits with status 0."""

    seconds: float
    writes: float | None
    """The system's acknowledged writes in that time. None if they were not counted."""
    is_minimum: bool = False
    """Whether too few exits were seen, so that the true distance may be any greater one."""


class ExitRecord(msgspec.Struct, kw_only=True, frozen=True, omit_defaults=True):
    """An exit that the harness did not cause, of a node that can have a restart policy."""

    at: float
    """The seconds since the first operation, or 0 during the set-up."""
    is_covered: bool = False
    """Whether the node's restart policy covers the exit."""
    is_orderly: bool = False
    """Whether the process is known to have ended without a fatal signal or a programming error."""
    disturbance: str = ""
    """What last happened to a dependency before the exit, if anything, as in "after the kill fault of db"."""
    calm_seconds: float = 0.0
    """The time from the end of that disturbance to the exit, or 0 if it had not ended."""
    served_seconds: float = 0.0
    """The part of that time since the process first served a client in it."""
    recovery_seconds: float | None = None
    """The time in which the system had to recover. None if the run ended before its recovery."""
    started_without: str = ""
    """The service that was not ready when a fault restarted the node, if the exit followed from that."""
    has_come_back: bool = True
    """False if the node stayed down after this exit, or never served again."""
    writes_before: int = 0
    """The system's acknowledged writes since the node's previous exit, if that followed the disturbance."""
    writes_after: int | None = None
    """Those from the node's last exit to the end of the run. None for its other exits."""
    period: ExitPeriod | None = None
    """For an orderly exit with status 0 that the policy covers, the period of such exits at that time."""
    usual_period: ExitPeriod | None = None
    """The same without faults."""
