"""A system's promise to serve while some of its nodes are away."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from splitbrain.harness.systems.options import Options

ONE, LEADER, MINORITY, MAJORITY, DATACENTER = "one", "leader", "minority", "majority", "datacenter"
TARGETS = {
    ONE: "any one node",
    LEADER: "the leader",
    MINORITY: "a minority",
    MAJORITY: "a majority",
    DATACENTER: "a datacenter",
}

SELF_CONTAINED_WORKLOADS = frozenset(
    {"register", "set", "session", "counter", "ids", "append", "wr", "bank", "long-fork", "cross-dc"}
)
"""The workloads whose operations wait for no lock, lease or watch that a lost node may still hold."""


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

    def __post_init__(self) -> None:
        if isinstance(self.without, str):
            raise TypeError(f"`without` of an AvailabilityPromise must be a list, as in [{self.without!r}]")
        if self.without and not 0 < self.within_seconds < math.inf:
            raise ValueError("an AvailabilityPromise needs a `within_seconds` above 0")
        object.__setattr__(self, "without", tuple(self.without))
        object.__setattr__(self, "voters", tuple(self.voters))

    def __str__(self) -> str:
        if not self.without:
            return "No service is promised while a node is away."
        away = " or ".join(TARGETS.get(entry, entry) for entry in self.without)
        source = f" ({self.source})" if self.source else ""
        return f"Without {away}, the rest serves within {self.within_seconds:g} s{source}."


def find_unknown_entry_error(without: Sequence[str], options: Options) -> str | None:
    """Return an error message if an entry is neither a target nor a service or node of this run."""
    replicas = [host for hosts in options.roles.services.values() for host in hosts]
    known = [*filter(None, dict.fromkeys([*TARGETS, *options.roles.services, *options.nodes, *replicas]))]
    for entry in without:
        if entry not in known:
            return f"no target, service or node {entry!r}; there are {', '.join(known)}"
    return None


def is_target(entry: str, options: Options) -> bool:
    """Return whether the entry is one of `TARGETS`. The name of a service or node takes precedence."""
    return entry in TARGETS and entry not in options.roles.services and entry not in options.nodes


def list_covering_entries(
    promise: AvailabilityPromise, options: Options, away: frozenset[str], *, has_leader: bool = False
) -> list[str]:
    """Return the entries that permit the absence of all nodes in `away` at once."""

    def is_covered(entry: str) -> bool:
        if not is_target(entry, options):
            return away.issubset(options.list_replicas(entry))
        if entry in (ONE, LEADER):
            return len(away) == 1 and (has_leader or entry == ONE)
        if entry == DATACENTER:
            return options.datacenters > 1 and len({*map(options.get_datacenter_of, away)}) == 1
        groups = [*iter_voting_groups(promise, options)]
        if not options.roles.has_majority and not any(map(away.issubset, groups)):
            return False
        return all(len(away.intersection(group)) <= count_losable(entry, len(group)) for group in groups)

    return [*filter(is_covered, promise.without)]


def count_losable(target: str, size: int) -> int:
    """Return how many nodes of a group make its largest minority, or its smallest majority."""
    return (size - 1) // 2 if target == MINORITY else min(size // 2 + 1, size - 1)


def iter_voting_groups(promise: AvailabilityPromise, options: Options) -> Iterator[Sequence[str]]:
    """Yield the groups of which a minority is counted: datacenters, or an application's replicas."""
    if options.roles.has_majority:
        for datacenter in options.split_by_datacenter():
            yield [node for node in datacenter.nodes if not promise.voters or node in promise.voters]
    elif replicated := [hosts for hosts in options.roles.services.values() if len(hosts) > 2]:
        yield from replicated
    else:  # each replica is a service of its own
        yield [node for node in options.nodes if node not in options.roles.requests_to] or options.nodes


def has_known_timing(system: object, adapter: type, options: Options, workload: str) -> bool:
    """Return whether a built-in `adapter` knows all that decides how soon a failover ends.

    A subclass or an adopted cluster may have other timeouts, and so may a user's client. In faster time,
    restarts and TCP's retransmissions do not shrink with the bound.
    """
    is_own = type(system) is adapter and not options.adopted and not options.client
    return is_own and options.speed == 1 and workload in SELF_CONTAINED_WORKLOADS


def promise_majority(
    voters: Sequence[str], seconds: float, source: str, rejoin_seconds: float = 0.0
) -> AvailabilityPromise:
    """Return a built-in adapter's promise to serve without a minority of its voters."""
    return AvailabilityPromise(
        (MINORITY,), math.ceil(seconds), source, voters, rejoin_seconds, adds_faults=False
    )
