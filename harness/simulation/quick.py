"""Chooses the options of proconsul's quick seeds, which favour what finds a mistake soonest.

A quick seed is short, has dense faults and a small cluster, and turns on no feature that its workload can do
without. The agents' invariants hold under any workload, so many small runs see more than a few large ones.

A search has only a few dozen seeds, and random draws would leave gaps. So consecutive seeds go through the
workloads, the clusters, the read modes and the variants of the fault in turn. The lengths of those lists have
no common divisor, so every combination comes up.
"""

from __future__ import annotations

from random import Random
from typing import NamedTuple

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.simulation.topologies import Topology
from splitbrain.nemesis.partition import LEADER_CUTS, SUCCESSION
from splitbrain.nemesis.sequences import SEQUENCES

WORKLOADS = ("register", "model", "append", "session", "watch", "model", "gossip")
"""Between them, they use each operation of the key-value store and of transactions, and the member list.
`model` has the most operations, so it comes twice."""

_TOPOLOGIES = (Topology(1, 3, 0), Topology(1, 3, 1), Topology(1, 4, 0), Topology(1, 3, 1), Topology(1, 5, 0))
"""Most have three servers. A client agent forwards all requests, and an even number can split in halves."""
_READ_MODES = ("consistent", "stale", "default")

RATES = (20.0, 20.0, 40.0)

_FAULT_SECONDS = (1.5, 2.5, 2.5, 4.0, 8.0)
"""From less than an election, to more than gossip and TCP need to give a node up."""
_INTERVAL_FACTOR = 1.3
"""The time from one fault to the next, in lengths of a fault. The next begins during the recovery."""
_SECONDS_MIN = 9.0


class Timing(NamedTuple):
    """The options that time a seed's faults, in seconds."""

    fault_duration: float
    interval: float
    time_limit: float


def choose_topology(seed: int) -> Topology:
    return _TOPOLOGIES[seed % len(_TOPOLOGIES)]


def choose_reads(seed: int) -> str:
    return _READ_MODES[seed % len(_READ_MODES)]


def draw_timing(random: Random) -> Timing:
    duration = random.choice(_FAULT_SECONDS)
    interval = round(_INTERVAL_FACTOR * duration, 2)
    # A run has at least two turns, which shortens the longest faults to six seconds.
    return Timing(duration, interval, max(_SECONDS_MIN, round(1.4 * interval, 1)))


def choose_nemesis(nemesis: str, plan: FaultPlan, seed: int) -> str:
    """Return `nemesis`, or a variant of it if it is one kind of fault whose targets are open."""
    if not plan.has_only_options or len(plan.faults) != 1 or plan.faults[0].words or plan.images:
        return nemesis
    kind = get_fault_kind(plan.faults[0].kind)
    if not kind.isolates_nodes:
        return nemesis
    sequence = f"{kind.name}:{Random(seed).choice(SEQUENCES)}"
    aimed = f"{kind.name}:leader"
    if kind.cuts:
        aimed = ",".join(f"{kind.name}:{cut}" for cut in (SUCCESSION, "leader", *LEADER_CUTS))
    variants = (aimed, nemesis, aimed, sequence)
    return variants[seed % len(variants)]
