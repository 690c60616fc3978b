"""The named plans that hunts and sweeps draw. A hunt's progress shows their names.

    swarm                 `--nemesis=swarm`; only the simulator draws it
    mixture               up to four kinds that overlap by chance, on any target, on one node or on the leader
    sequence              rolling faults, or a second fault during a recovery
    successive-leaders    each leader is hit when its predecessor comes back
    long-partitions       partitions that end the connections between nodes, without a restart that would
                          clear stuck state
    straggler             one node is cut off while one leader after another is killed, on the largest cluster
    operations            maintenance and membership changes in quick succession, under load
    resize                the smallest cluster grows by two nodes and shrinks again, often amid other faults
    flapping              three kinds that restart no node, and come and go faster than the system reacts
    flapping-maintenance  such brief faults during maintenance, except for `pause`
    crash-at-action       a kill or power cut just after a node has begun maintenance or a membership change
    cut-at-action         the same with a partition or a pause
    outage                all nodes are killed at once, again and again
    durability            brief power cuts while all disks are slow
    stall                 the disk of the leader or of one node completes no flush for longer than a failover
    held-pause            the leader is paused, and its messages are held and released in a drawn order
    held-messages         a running node's messages are held, often during an operator's action
    file-call             a running node is delayed or killed at a system call on one of its files
    recovery              the same while the node restarts
    catch-up              the same while the node catches up
    file-call-at-action   the same when the node has begun maintenance
    crash-loop            kills at a sync, as fast as nodes restart
    paused-leaders        a leader and its successor are paused for a failover each, and the first wakes first
    event                 long outages of nodes, maintenance, and all settings of the search space, to provoke
                          its `events` that no node has logged yet
    election              a fault right after an election
    none                  a high load alone

`stall + outage` means that a trial combined two plans, and `stall + change` that it varied one fault. With
`--interval`, `--fault-duration` or `--moment`, all faults of a trial share that timing. With
`--nemesis=FILE.toml`, every trial has that plan instead.

Times are in units of `System.get_fault_duration_seconds`, which is ample for one failover. Each list holds
alternatives, and one that is listed twice is drawn twice as often. `sampler` makes the choices.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Literal

from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.test import Anomaly

BRIEF = (0.02, 0.05, 0.1)
"""A fault that is over before the other nodes react."""
LONG = (0.3, 0.4, 0.7, 1.2)
"""A fault that causes a failover, and leaves its node far behind."""
LONGEST = 3.0
"""A fault that outlasts slower timers too, such as those of sessions and idle connections."""
QUIET = (0.1, 0.15, 0.25, 0.25, 0.4, 0.6)
"""From the end of a fault to its next start."""
SHORT_QUIET = (0.02, 0.04, 0.04, 0.07, 0.1)
"""The same after a fault that causes neither a failover nor a restart, and so needs no recovery."""

EQUAL_NODES, VIRTUAL_TIME, FREE_TIMING, ONE_VERSION = (
    "equal nodes",
    "virtual time",
    "free timing",
    "one version",
)
"""Needs that are no capabilities of a world: a majority of the nodes can serve alone, the run is simulated,
the user has fixed no interval or duration, and the user asks for no upgrade."""
SPARE_NODES = "spare nodes"
"""The need that a hunt meets if its cluster can grow and shrink."""

Load = Literal["any", "busy", "backlog"]
"""A busy system always has requests in flight. A backlog of writes takes the highest load."""


@dataclass(frozen=True, slots=True)
class Pick:
    """A choice of faults. Its strings hold alternatives, separated by spaces."""

    kinds: str
    forms: str = ""
    """What follows the kind in `--nemesis`, or "-" for nothing. By default, the kind's usual forms."""
    counts: Sequence[int] = (1,)
    """How many of the kinds to take. Without a 0 here, the plan needs one of them."""
    at: Literal["election", "action"] | None = None


@dataclass(frozen=True, slots=True)
class NamedPlan:
    """A family of fault plans, with the workload and the load under which they find the most."""

    weight: int
    picks: Sequence[Pick]
    durations: Sequence[float] = BRIEF * 2 + LONG
    gaps: Sequence[float] = ()
    """By default, as long as the faults' recovery needs."""
    aims: Sequence[Anomaly | None] = (None,)
    """What the workload must detect. The plan's trials take these in turn."""
    loads: Sequence[Load] = ("any",)
    turns: int = 0
    """How many faults a run should have time for, if that makes it longer than usual."""
    nodes_min: int = 1
    needs_spare_nodes: bool = False
    """Whether two nodes are out at once, so that the run should have the largest cluster."""
    suits: Literal["one node", "fast failovers", "slow failovers", "simulator"] | None = None
    """Where the plan is drawn more often."""
    needs: frozenset[str] = frozenset()
    """What the plan needs beyond its kinds, in the words of `FaultKind.needs` and the five above."""
    seeks_events: bool = False
    """Whether it is drawn only while a declared event has not happened. Its trials have all settings."""


_LIVE_KINDS = {name: kind for name, kind in KINDS.items() if not kind.follows_run}
_ANY = " ".join(name for name in _LIVE_KINDS if name not in ("maintenance", "upgrade"))
_ISOLATING = "partition pause kill power"
_OTHER_ISOLATING = [
    name for name, kind in _LIVE_KINDS.items() if kind.isolates_nodes and name not in _ISOLATING.split()
]
_ANY_ISOLATING = " ".join([_ISOLATING, *_OTHER_ISOLATING])
_WITHOUT_RESTART = "partition network clock disk processor"
_MAINTENANCE = Pick("maintenance", counts=(0, 1))
_MEMBERSHIP = Pick("membership", counts=(0, 1))
_ACTION = Pick("maintenance membership")
_COMPANION = Pick("network clock disk processor syscall crash-point membership", counts=(0, 1))
_CALLS = "{0} {0}:hold-kill {0}:hold-kill:write {0}:sync:rename:unlink:mkdir".format
_HOLDS = " ".join(f"held=true+links={links}" for links in ("to-one", "from-one", "one", "leader"))
_LOST: tuple[Anomaly] = ("lost write",)
_MOSTLY_LOST = (*_LOST * 3, None)

# fmt: off
NAMED_PLANS: Mapping[str, NamedPlan] = {
    # The seed chooses its faults (`nemesis.swarm`). Only the simulator draws it, because it may break disks.
    "swarm": NamedPlan(30, [], suits="simulator", needs=frozenset({VIRTUAL_TIME, ONE_VERSION, "power"})),
    "mixture": NamedPlan(
        7, [Pick(_ANY, counts=(1, 2, 2, 2, 3, 3, 3, 4)), _MAINTENANCE], (*BRIEF * 2, *LONG, LONGEST)),
    "sequence": NamedPlan(
        5, [Pick(_ANY_ISOLATING, "rolling relapse"), _COMPANION, _MAINTENANCE], BRIEF + LONG),
    "successive-leaders": NamedPlan(2, [Pick(_ISOLATING, "successive"), _COMPANION, _MAINTENANCE], LONG[1:]),
    # A restart would clear whatever the partition has left stuck.
    "long-partitions": NamedPlan(
        5, [Pick("partition", "- one one")], [0.7], [0.25, 0.25, 0.4], turns=4, suits="slow failovers"),
    # A killed leader is deposed however soon it returns, so kills give the most elections.
    "straggler": NamedPlan(
        6, [Pick("partition", "straggler"), Pick("kill", "leader")], [0.3], [0.15, 0.25, 0.25],
        aims=_LOST, turns=10, needs_spare_nodes=True, needs=frozenset({EQUAL_NODES})),
    # Many operations require a healthy cluster, so they are mostly refused in the other plans.
    "operations": NamedPlan(4, [Pick("maintenance membership", counts=(1, 2))], BRIEF[:2], loads=["busy"]),
    "resize": NamedPlan(
        4, [Pick("membership", "add:remove"), Pick("partition kill", counts=(0, 1, 1, 2))], LONG[:3],
        QUIET[2:], turns=4, needs=frozenset({SPARE_NODES, EQUAL_NODES})),
    # These faults are briefer than a search for the leader, or than maintenance on a paused node.
    "flapping": NamedPlan(3, [Pick(f"pause {_WITHOUT_RESTART}", "one", [3])], BRIEF[:2], SHORT_QUIET[:3]),
    "flapping-maintenance": NamedPlan(
        1, [Pick(_WITHOUT_RESTART, "one", [3]), Pick("maintenance")], BRIEF[:2], SHORT_QUIET[:3]),
    "crash-at-action": NamedPlan(
        5, [_ACTION, Pick("kill power", "one one one all", at="action")], BRIEF * 3 + LONG[:3], QUIET[2:5],
        aims=_MOSTLY_LOST, turns=4),
    "cut-at-action": NamedPlan(
        2, [_ACTION, Pick("partition pause", "one", at="action")], LONG[:3], QUIET[2:5], turns=4),
    "outage": NamedPlan(2, [Pick("kill power", "all")], BRIEF, QUIET[2:]),
    # A slow disk widens the window between a write and its fsync.
    "durability": NamedPlan(
        2, [Pick("power", "all all leader"), Pick("disk", "constant")], BRIEF, QUIET[2:],
        aims=_LOST, suits="one node"),
    # A stall blocks only the threads that use the disk. Timers keep firing, and act on outdated state.
    "stall": NamedPlan(
        3, [Pick("disk", "leader:stalled leader:stalled one:stalled"), _MAINTENANCE], LONG[2:], QUIET[2:],
        aims=["early expiry", "early expiry", None, None], nodes_min=2,
        needs=frozenset({"stalled disk"})),
    # Each pause tries only one of the many orders in which held and new messages can arrive.
    "held-pause": NamedPlan(
        6, [Pick("pause", "held-leader")], [0.7], QUIET[:2],
        aims=["stale read", "stale read", "stale read", None], turns=10, nodes_min=2,
        needs=frozenset({"message order", EQUAL_NODES})),
    "held-messages": NamedPlan(
        2, [Pick("network", _HOLDS), _MAINTENANCE, _MEMBERSHIP], BRIEF + LONG[:3], [0.04, 0.07, 0.1, 0.25],
        needs=frozenset({"message order"})),
    "file-call": NamedPlan(
        2, [Pick("syscall", _CALLS("running")), _MAINTENANCE], [0.1, 0.1, 0.3], QUIET[:2],
        aims=_LOST, suits="one node"),
    "recovery": NamedPlan(1, [Pick("syscall", _CALLS("recovery")), _MAINTENANCE], LONG[:2], QUIET[:2]),
    "catch-up": NamedPlan(
        2, [Pick("syscall", _CALLS("one:catch-up")), _MAINTENANCE], LONG[2:], QUIET[:3], nodes_min=2),
    "file-call-at-action": NamedPlan(
        3, [Pick("maintenance"), Pick("syscall", _CALLS("one:running"), at="action")], LONG[:2], QUIET[2:5],
        aims=_MOSTLY_LOST, turns=4),
    # Each kill samples one state of a disk, and a race may spoil only one commit in a hundred.
    "crash-loop": NamedPlan(
        1, [Pick("syscall", "one:running:kill:sync")], [0.1], [0.04],
        aims=_LOST, loads=["backlog", "backlog", "busy"], turns=30, nodes_min=2, suits="fast failovers"),
    # The first leader wakes up when no other node leads, and must notice that it has been deposed.
    "paused-leaders": NamedPlan(
        1, [Pick("pause", "successive")], [1.0], [0.25], aims=_LOST, suits="slow failovers"),
    # Most rare work follows a threshold, an operator's action or a long absence, so this plan has all three.
    "event": NamedPlan(
        4, [Pick("kill partition", "one"), Pick("maintenance membership", counts=(0, 1, 2, 2, 2))],
        LONG[1:], QUIET[2:], loads=["busy"], turns=4, seeks_events=True),
    # The leader is killed to cause the election.
    "election": NamedPlan(
        1, [Pick(_ISOLATING, counts=(1, 2), at="election")], gaps=QUIET[4:], needs=frozenset({"kill"})),
    "none": NamedPlan(2, [], needs=frozenset({FREE_TIMING, ONE_VERSION})),
}
# fmt: on


def list_impossible_plans(available: Set[str]) -> list[str]:
    """Return the names of the plans that need more than is `available`."""
    return [name for name, row in NAMED_PLANS.items() if not row.needs <= available]
