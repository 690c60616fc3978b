"""A system's promise to serve while some of its nodes are away."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

ONE, LEADER, MINORITY, MAJORITY, DATACENTER = "one", "leader", "minority", "majority", "datacenter"
TARGETS = {
    ONE: "any one node",
    LEADER: "the leader",
    MINORITY: "a minority",
    MAJORITY: "a majority",
    DATACENTER: "a datacenter",
}
TESTED_ENTRIES = "tested without"
"""The key, in the details of the promise's verdict, of the entries that a fault has tested."""
RESPONDS_WITHIN, NO_ERRORS_FOR = "responds_within", "no_errors_for"


@dataclass(frozen=True, slots=True)
class OutageBound:
    """A bound on what clients see while one entry is away: `RESPONDS_WITHIN` or `NO_ERRORS_FOR`."""

    key: str
    without: str
    seconds: float

    @property
    def limits_errors(self) -> bool:
        return self.key == NO_ERRORS_FOR

    @property
    def name(self) -> str:
        return f"{self.without} ({self.key})"

    @property
    def subject(self) -> str:
        return TARGETS.get(self.without, self.without)

    @property
    def operation_timeout(self) -> float:
        """How long clients must wait to test it. After a cut, TCP may need as long again to retransmit."""
        return 2 * self.seconds + 3

    def __str__(self) -> str:
        if self.limits_errors:
            return f"No request fails in up to {self.seconds:g} s without {self.subject}."
        return f"Without {self.subject}, each request gets a response within {self.seconds:g} s."


@dataclass(frozen=True, slots=True)
class AvailabilityPromise:
    """The promise that the other nodes serve while some are dead, frozen or wholly cut off.

    An adapter returns it from `StaysAvailable.get_availability_promise`:

        AvailabilityPromise(without=("minority",), within_seconds=10)
    """

    without: Sequence[str]
    """What may be away, one entry at a time: a service, a node, "one", "leader", "minority", "majority" or
    "datacenter". Without any entry, the system promises no failover."""
    within_seconds: float = 0.0
    """How soon after the start of such a fault the other nodes must serve."""
    source: str = ""
    """Where the bound comes from, for the report."""
    voters: Sequence[str] = ()
    """The nodes that count for a minority or majority of their datacenter; empty for all nodes."""
    rejoin_seconds: float = 0.0
    """For how long without any fault a node that has returned may still lack its vote, although it serves."""
    adds_faults: bool = True
    """Whether a run with the default timing adds a long fault for each entry. If not, it only repeats the
    faults that ended before the other nodes served."""
    bounds: Sequence[OutageBound] = ()
    """A system file's `responds_within` and `no_errors_for`."""

    def __post_init__(self) -> None:
        if isinstance(self.without, str):
            raise TypeError(f"`without` of an AvailabilityPromise must be a list, as in [{self.without!r}]")
        if self.without and not 0 < self.within_seconds < math.inf:
            raise ValueError("an AvailabilityPromise needs a `within_seconds` above 0")
        object.__setattr__(self, "without", tuple(self.without))
        object.__setattr__(self, "voters", tuple(self.voters))
        object.__setattr__(self, "bounds", tuple(self.bounds))

    @property
    def parts(self) -> list[str]:
        """The names of all that faults have to test. It is empty if nothing is promised."""
        return [*self.without, *(bound.name for bound in self.bounds)]

    def __str__(self) -> str:
        bounds = " ".join(map(str, self.bounds))
        if not self.without:
            return bounds or "No service is promised while a node is down or cut off."
        away = " or ".join(TARGETS.get(entry, entry) for entry in self.without)
        source = f" ({self.source})" if self.source else ""
        return f"Without {away}, the rest serves within {self.within_seconds:g} s{source}. {bounds}".rstrip()
