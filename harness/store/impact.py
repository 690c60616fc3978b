"""What a trial's faults hit, and what its clients saw. A hunt's record keeps this without the history."""

from __future__ import annotations

from typing import Literal

import msgspec

Symptom = Literal["errors", "hung", "slow", "declined"]


class Exercise(msgspec.Struct, frozen=True, kw_only=True):
    """The faults that the system met in one run."""

    faults: tuple[tuple[str, tuple[str, ...]], ...] = ()
    """Each kind of fault, with the services that one such fault hit together. Equal nodes have no service."""
    services: tuple[str, ...] = ()
    """All services that can get faults."""
    has_missed: bool = False
    """Whether the run lacks a verdict only because a fault hit nothing, or came too early."""


class Disruption(msgspec.Struct, frozen=True, kw_only=True):
    """The requests that were served worse than before the fault."""

    symptom: Symptom
    """What happened to most of them. A request "hung" if it timed out, or got no answer until the heal."""
    requests: int
    operations: tuple[str, ...] = ()
    """Their operations, if the others were served as before."""
    is_partial: bool = False
    """Whether many requests of the same operations were served meanwhile."""
    seconds: float | None = None
    """How long it lasted, or None if it lasted to the end of its interval."""


class Damage(msgspec.Struct, frozen=True, kw_only=True):
    """The size of one failure."""

    key: str
    count: int = 0
    """How many writes or IDs it affects, or 0 if that is unknown."""
    nodes: tuple[str, ...] = ()
    is_stall: bool = False
    """Whether an application finished no work at all after the fault."""


class Impact(msgspec.Struct, frozen=True, kw_only=True):
    """The effect of a run's faults, until the recovery. Of several turns, it describes the worst."""

    miss: str = ""
    """A clause on why the fault has tested nothing, if that is known."""
    fault_seconds: float = 0.0
    requests: int = 0
    """How many requests were sent during the faults."""
    is_via_others: bool = False
    """Whether the requests to the fault's own node are left out, because other nodes got requests too."""
    during: Disruption | None = None
    after: Disruption | None = None
    has_returned: bool = True
    back_seconds: float | None = None
    """How long after the heal the system served as before."""
    damage: tuple[Damage, ...] = ()
    """The red failures, or else the allowed ones, the most severe first."""
    restarted: tuple[str, ...] = ()
    """The nodes that exited by themselves, and that their restart policy started again."""
    unsupervised: tuple[str, ...] = ()
    """The services that the fault crashed, and that their Compose project would have left down."""
    has_kept_disks: bool = False
    """Whether a power cut had no faulty disks, which releases up to 0.7.0 allowed."""
