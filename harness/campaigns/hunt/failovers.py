"""Plans the cells that test a failover: one replica at a time is lost, until the others have taken over.

If the leader is known, it is hit, and then any successor, because many losses of writes are races. Otherwise
each replica has its turn, and the run judges the recovery after each.

A fault lasts at most as long as a long outage. If the system declares `failover`, the bound is four times
that, and at least 30 s.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness import assembly
from splitbrain.harness.campaigns.hunt.columns import Column
from splitbrain.harness.faults.plan import TAKEOVER, Links, PlannedFault
from splitbrain.harness.test import Test, Workload
from splitbrain.harness.workload_profile import get_profile
from splitbrain.nemesis.offers import LEADER

LEADERS = (LEADER, LEADER)
WORKLOADS = 3
"""How many workloads get every failover. As many further ones get a cut."""


def rank_workloads(names: Sequence[str]) -> list[str]:
    """Return the workloads for the cells, the best first. Those that detect a further anomaly go ahead."""
    ranked = sorted(names, key=_rank_workload)
    anomalies = {name: tuple(assembly.find_workload(name).detects) or name for name in ranked}
    firsts = {anomalies[name]: name for name in reversed(ranked)}
    return sorted(ranked, key=lambda name: name not in firsts.values())


def _rank_workload(name: str) -> tuple[bool, ...]:
    """Prefer an application's own operations, and then a quick workload that shows any lost write."""
    workload = assembly.find_workload(name)
    return (
        not get_profile(workload).drives_application,
        workload.time_limit > Workload.time_limit,
        "lost write" not in workload.detects,
        "stale read" not in workload.detects,
        not workload.detects,
        not workload.writes_steadily,
    )


def map_replicas(test: Test, *, are_equal: bool) -> dict[str, tuple[str, ...]]:
    """Return the nodes of each service that has several. Equal nodes without services are called "node"."""
    options = test.options
    services = options.roles.services or {"node": test.nodes[: options.servers * are_equal]}
    replicas = {name: tuple(filter(test.nodes.__contains__, hosts)) for name, hosts in services.items()}
    return {name: hosts for name, hosts in replicas.items() if hosts[1:]}


def plan_turns(column: Column, victims: Sequence[str], seconds: float) -> list[PlannedFault]:
    """Return a fault on each of the victims, which lasts for at most `seconds`."""
    faults = []
    for turn, victim in enumerate(victims):
        others = (*victims[turn + 1 :], *victims[:turn])
        peer, peers = (("follower",), ("all",)) if victim == LEADER else (others[:1], others)
        links = {"partial": Links((victim,), peer), "one-way": Links(peers, (victim,), is_one_way=True)}
        fault = PlannedFault(
            column.kind,
            (victim,) * (column.links == "all"),
            links=links.get(column.links),
            duration=seconds,
            until=TAKEOVER,
            is_optional=victim in victims[:turn],
        )
        faults.append(fault)
    return faults
