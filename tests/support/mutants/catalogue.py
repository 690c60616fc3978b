"""The known bugs that the simulator must find in complete agents, each with its workload, nemesis and checks.

The numbers start the bugs' docstrings. A mutant that only a core alone can show is not here, but in the
tests of that core.
"""

from __future__ import annotations

import importlib
from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.impl import bugs


@dataclass(frozen=True, slots=True)
class Mutant:
    """A known bug, with the workload, nemesis and checks that must find it in a simulated agent."""

    number: int
    name: str
    """One of `impl.bugs`; or "module:Class" of a system adapter that has it."""
    workload: str
    nemesis: str
    finds: tuple[str, ...]
    """How the failure may begin: an invariant of the cores, or a checker of the clients' history."""
    fields: dict[str, Any] = field(default_factory=dict)
    """Further fields of `harness.simulation.sweep.SweepPlan`."""
    seeds: int = 50
    """The bug must be found within this many seeds."""

    @property
    def bug(self) -> str:
        """The bug's description, from the docstring of its class."""
        module, _, name = self.name.rpartition(":")
        return bugs.describe_bug(
            getattr(importlib.import_module(module), name) if module else bugs.list_bugs()[name]
        )

    def plan(self) -> SweepPlan:
        """Return the plan of the sweep that must find the bug. Run it from the repository's root."""
        adapter = ":" in self.name
        fields = {"time_limit": 15.0, **self.fields}
        return SweepPlan(
            workloads=(self.workload,),
            nemesis=self.nemesis,
            system=self.name if adapter else "proconsul",
            bug="" if adapter else self.name,
            **fields,
        )


VOTES = ("invalid: Election Safety", "invalid: One Vote")
LOGS = (
    "invalid: Log Matching",
    "invalid: Leader Completeness",
    "invalid: State Machine Safety",
    "invalid: Acknowledged Entries Stay",
    "crashed",
)
LINEARIZABLE = ("invalid: linearizable",)
NOT_SERIALIZABLE = ("invalid: transactions",)
EFFECTS = ("invalid: Failed Operations Have No Effect",)
MODEL = ("invalid: model",)
LOSSES = ("invalid: set-full", *LOGS, "invalid: Equal States")

BUSY = {"rate": 200.0, "time_limit": 5.0}
SMALL: dict[str, Any] = {"nodes": 3, "servers": 3, "concurrency": 3, "rate": 10.0}
"""Where every server counts, and little happens besides the faults."""
PLAIN = {"features": "", "config_style": "0"}
"""No optional features. They change who wins elections, and so how many faults a kept scenario needs."""
ALONE: dict[str, Any] = {"nodes": 1, "servers": 1, "time_limit": None}
"""One server, for the workload's own time: enough for a bug that needs no fault."""
LONG = {"rate": 30.0, "time_limit": 60.0}
"""For what is judged only after a time without changes."""
TWO_DATACENTERS: dict[str, Any] = {"datacenters": 2, "nodes": 6, "servers": 3, "rate": 60.0}
ONE_AT_A_TIME = {"raft_append_entries_max": "1", "raft_append_in_flight_max": "1"}
"""Entries, such that a leader may fall between two of them."""

MUTANTS: tuple[Mutant, ...] = (
    # Election and votes
    Mutant(1, "RepliesToVotesBeforeSync", "register", "crash-point", VOTES, SMALL, seeds=200),
    Mutant(3, "VotesTwice", "register", "swarm", (*VOTES, *LOGS), SMALL, seeds=200),
    Mutant(4, "SkipsLogFreshness", "set", "partition,kill", LOSSES, SMALL),
    # Replication and commit
    # So short a run has time for few faults more than the bug takes: what is found is small from the start.
    Mutant(
        15,
        "CommitsOldTermsByCounting",
        "set",
        "network,partition",
        LOSSES,
        {**SMALL, "rate": 5.0, "time_limit": 10.0, "extra": ONE_AT_A_TIME | PLAIN},
    ),
    Mutant(16, "AcknowledgesBeforeSync", "set", "crash-point,disk", LOSSES, SMALL),
    Mutant(17, "CountsOwnUnsyncedEntries", "set", "power,disk", LOSSES, SMALL, seeds=200),
    Mutant(18, "KeepsConflictingEntries", "register", "partition", LOGS),
    Mutant(20, "IgnoresPreviousTerm", "register", "partition", LOGS),
    Mutant(22, "AdvancesMatchIndexOnSend", "set", "partition,power", LOSSES),
    Mutant(24, "AppliesBeforeCommit", "register", "partition", (*LOGS, "invalid: linearizable")),
    Mutant(
        26,
        "AppendsNoEntryWhenElected",
        "register",
        "kill",
        ("no liveness", "invalid: replicas"),
        {**SMALL, "rate": 5.0},
    ),
    Mutant(27, "tests.support.mutants.client:TakesTimeoutsForRefusals", "register", "swarm", EFFECTS),
    # Snapshots
    Mutant(
        30, "LabelsSnapshotsWithCommit", "set", "kill", LOSSES, {"extra": {"raft_snapshot_threshold": "4"}}
    ),
    Mutant(
        33,
        "OmitsSessionsFromSnapshots",
        "lock",
        "kill",
        (*LOGS, "invalid: Equal States"),
        {"extra": {"raft_snapshot_threshold": "4", "raft_snapshot_interval": "1s"}},
    ),
    # Membership
    Mutant(
        112,
        "RemovesTwoServersAtOnce",
        "register",
        "membership:restart-minority",
        ("invalid: One Change at a Time",),
        {**SMALL, "nodes": 6, "servers": 6},
    ),
    Mutant(
        113,
        "CountsNonvotersForReads",
        "register",
        "membership",
        ("invalid: Read Quorum",),
        {**SMALL, "rate": 40.0},
    ),
    Mutant(115, "ForgetsBootstrapPromise", "register", "none", ("invalid: Durable Promises",), SMALL),
    # Reads and leases
    Mutant(44, "ReadsWithoutQuorum", "register", "partition", LINEARIZABLE),
    Mutant(46, "ReadsBeforeOwnTermCommit", "register", "disk,kill", LINEARIZABLE, {**SMALL, "rate": 40.0}),
    # The state machine
    Mutant(52, "ChecksCasWhenProposed", "register", "none", LINEARIZABLE, {"rate": 200.0}),
    Mutant(60, "CountsModifyIndexPerKey", "register", "none", LINEARIZABLE, {"rate": 60.0}),
    Mutant(62, "AppliesNondeterministically", "register", "none", ("invalid: Equal States",)),
    Mutant(57, "RegistersWatchAfterRead", "watch", "none", ("invalid: watch",)),
    # Transactions
    Mutant(51, "ServesStaleReadOnlyTransactions", "append", "partition", NOT_SERIALIZABLE),
    Mutant(52, "ChecksTransactionsWhenProposed", "append", "none", NOT_SERIALIZABLE, BUSY),
    Mutant(61, "AppliesTransactionsInPart", "append", "none", EFFECTS, BUSY),
    # Sessions, locks and services
    Mutant(53, "IgnoresLockDelay", "leader", "partition,kill", ("invalid: locks",), seeds=100),
    Mutant(56, "KeepsLocksOfDestroyedSession", "leader", "kill", ("invalid: locks",)),
    Mutant(0, "EndsSessionsByTheWallClock", "leader", "clock", ("invalid: locks",), SMALL),
    Mutant(0, "DeregistersFailedServer", "leases", "partition", ("invalid: leases",), SMALL, seeds=10),
    Mutant(59, "LowersIndexOnLastDeregistration", "services", "none", ("invalid: indexes",)),
    Mutant(0, "NeverRetriesCatalogSync", "services", "partition", ("invalid: discovery",), LONG),
    Mutant(0, "ListsFailedNodesAsHealthy", "services", "kill", ("invalid: discovery",), LONG),
    Mutant(102, "CountsLockDelayFromCreation", "model", "none", MODEL, ALONE, seeds=20),
    Mutant(103, "ReleasesWithEndedSession", "model", "none", MODEL, ALONE, seeds=20),
    Mutant(104, "DeletesReleasedKeysWithSession", "model", "none", MODEL, ALONE, seeds=20),
    Mutant(131, "KeepsOlderRegistration", "agent", "none", ("invalid: registrations",), ALONE, seeds=10),
    Mutant(132, "NeverExpiresTtlChecks", "agent", "none", ("invalid: registrations",), ALONE, seeds=10),
    Mutant(135, "ResolvesCriticalInstances", "agent", "none", ("invalid: views",), ALONE, seeds=10),
    # Security
    Mutant(141, "ListsDeniedKeys", "model", "none", MODEL, ALONE, seeds=20),
    Mutant(143, "AcceptsRemovedGossipKey", "security", "none", ("invalid: security",), SMALL, seeds=10),
    # Datacenters
    Mutant(
        0,
        "ResendsCrossDatacenterRequests",
        "cross-dc",
        "partition:datacenter-one-way",
        LINEARIZABLE,
        TWO_DATACENTERS,
    ),
    Mutant(
        0,
        "OvercorrectsNetworkCoordinate",
        "coordinates",
        "none",
        ("invalid: coordinates",),
        {**TWO_DATACENTERS, "wan_latency": 20.0, "time_limit": 60.0, "rate": 20.0},
    ),
    Mutant(
        0,
        "FailsOverToSameDatacenter",
        "failover",
        "none",
        ("invalid: failover",),
        {**TWO_DATACENTERS, "rate": 20.0, "time_limit": 60.0},
    ),
    Mutant(0, "KeepsRoutingToDeadServer", "cross-dc", "swarm", ("no liveness",), TWO_DATACENTERS),
    Mutant(0, "AnswersForUnreachableDatacenter", "cross-dc", "partition", LINEARIZABLE, TWO_DATACENTERS),
    Mutant(
        121,
        "RetriesWritesInOtherDatacenter",
        "cross-dc",
        "swarm",
        ("invalid: Writes Are Sent Once",),
        {**TWO_DATACENTERS, "wan_latency": 40.0},
    ),
    Mutant(
        125,
        "StaysInWanPoolAfterLeave",
        "cross-dc",
        "membership:restart",
        ("invalid: Leaves Every Pool",),
        {**TWO_DATACENTERS, "rate": 10.0, "extra": {"leave_on_terminate": "true"}},
    ),
    # Gossip
    Mutant(0, "ForgetsMembers", "gossip", "kill:all", ("invalid: gossip",), {"time_limit": 40.0}),
    Mutant(
        0,
        "NeverProbesWanPool",
        "gossip",
        "kill:datacenter",
        ("invalid: gossip",),
        {"datacenters": 2, "nodes": 4, "servers": 1, "time_limit": 54.0},
    ),
    Mutant(0, "NeverRefutes", "gossip", "partition", ("invalid: gossip",), {"time_limit": 40.0}),
    # Storage
    Mutant(79, "IgnoresLogChecksums", "set", "broken-disk:rotten,kill", LOSSES, seeds=100),
    Mutant(82, "RenamesBeforeSyncing", "set", "power", ("crashed", *LOSSES), seeds=100),
    Mutant(0, "NeverSyncs", "set", "power", ("crashed", *LOSSES)),
    Mutant(85, "IgnoresDiskFullErrors", "set", "broken-disk,power", LOSSES, {**SMALL, "time_limit": 20.0}),
    Mutant(0, "AcknowledgesBeforeReplication", "set", "partition", LOSSES),
)

MISSED = (
    "Bug 2 (`ForgetsVotes`) needs two candidates in one term, and a voter that crashes and restarts "
    "between their requests. These seeds did not find it: 60 of crash-point,disk, 60 more with three "
    "servers, 80 of crash-point,kill,disk, and 160 with only slow disks and crash points at votes. With "
    "crash points that also fired on a candidate's own vote, 2 of 100 seeds did (swarm, crash-point). Bare "
    "cores find it.\n\nBug 13 (`SkipsPreVote`) causes an extra election when an isolated server "
    "reconnects. That breaks no promise to clients: 50 seeds of partition recovered in time. The bare-core "
    "drill that requires an undisturbed leader finds it."
)
"""What is known not to be found, in words."""

KEPT = ("SkipsLogFreshness", "CommitsOldTermsByCounting", "AcknowledgesBeforeSync")
"""Whose shrunk scenarios are kept in `found/` (`python -m benchmarks.simulated_mutants` writes them)."""
