"""Resolves the entries of an `AvailabilityPromise` to the nodes of a run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.harness.records.availability import (
    DATACENTER,
    LEADER,
    MINORITY,
    ONE,
    TARGETS,
    AvailabilityPromise,
)
from splitbrain.harness.records.options import Options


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
