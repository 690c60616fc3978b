"""The known bugs of the cores, each with the scenario, the checks and the number of seeds that must find it.

`catalogue` lists the bugs that must be found in complete agents.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from time import process_time

from splitbrain.impl.bugs import gossip, raft, state
from splitbrain.impl.gossip import Gossip
from splitbrain.impl.raft import InvariantViolation, Raft
from splitbrain.impl.simulation.gossip.invariants import PropertyViolated as GossipViolated
from splitbrain.impl.simulation.raft.invariants import PropertyViolated as RaftViolated
from tests.support.mutants import grounds
from tests.support.mutants.grounds import Ground, RequirementViolated, System

THE_CORE = "the core's own check"
"""The name of the check that found a bug if the core stopped itself by raising InvariantViolation."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """A known bug of a core, with the scenario and the checks that must find it."""

    number: int
    """The number at the start of the bug's docstring, or 0 if it has none."""
    system: System
    ground: Ground
    caught_by: tuple[str, ...]
    seeds: int
    """The bug must be found within this many seeds, starting at 0."""

    @property
    def name(self) -> str:
        return self._buggy_class.__name__

    @property
    def bug(self) -> str:
        """The bug's description, from the docstring of its class."""
        text = " ".join((self._buggy_class.__doc__ or "").split())
        return text.partition(". ")[2] if self.number else text

    @property
    def _buggy_class(self) -> type:
        good = System()
        pairs = [
            (self.system.raft, good.raft),
            (self.system.gossip, good.gossip),
            (self.system.state, good.state),
        ]
        return next(mine for mine, right in pairs if mine is not right)


@dataclass(slots=True)
class HuntResult:
    """The result of `hunt`: how many seeds were tried, and which of them first broke which property."""

    seeds: int = 0
    """The number of seeds tried."""
    seconds: float = 0.0
    """The processor time for all seeds tried."""
    first_seed: int | None = None
    first_seconds: float = 0.0
    """The processor time until the first violation."""
    kinds: Counter[str] = field(default_factory=Counter)


def hunt(
    system: System, ground: Ground, seeds: Iterable[int], until: tuple[str, ...] | None = None
) -> HuntResult:
    """Run the scenario `ground` with each seed until a property named in `until` is violated.

    With `until=None`, any violation ends the search. With an empty tuple, every seed is tried.
    """
    catch = HuntResult()
    start = process_time()
    for seed in seeds:
        kind = run_trial(system, ground, seed)
        catch.seeds += 1
        catch.seconds = process_time() - start
        if kind is None:
            continue
        catch.kinds[kind] += 1
        if catch.first_seed is None:
            catch.first_seed, catch.first_seconds = seed, catch.seconds
        if until is None or kind in until:
            break
    return catch


def run_trial(system: System, ground: Ground, seed: int) -> str | None:
    """Run the scenario `ground` with one seed, and return the name of the violated property, or None."""
    try:
        ground(system, seed)
    except (RaftViolated, GossipViolated, RequirementViolated) as violation:
        return violation.name
    except InvariantViolation:
        return THE_CORE
    return None


def _make_raft_mutant(number: int, core: type[Raft], ground: Ground, seeds: int, *caught_by: str) -> Mutant:
    return Mutant(number, System(raft=core), ground, caught_by, seeds)


def _make_gossip_mutant(
    number: int, core: type[Gossip], ground: Ground, seeds: int, *caught_by: str
) -> Mutant:
    return Mutant(number, System(gossip=core), ground, caught_by, seeds)


MUTANTS = (
    _make_raft_mutant(1, raft.RepliesToVotesBeforeSync, grounds.contested_elections, 100, "One Vote"),
    _make_raft_mutant(2, raft.ForgetsVotes, grounds.contested_elections, 100, "One Vote"),
    _make_raft_mutant(3, raft.VotesTwice, grounds.mixed_faults, 40, "One Vote"),
    _make_raft_mutant(4, raft.SkipsLogFreshness, grounds.mixed_faults, 20, "Leader Completeness"),
    _make_raft_mutant(6, raft.AcceptsStaleTerms, grounds.skewed_clocks, 60, "Log Matching", THE_CORE),
    _make_raft_mutant(8, raft.CountsPreVotesAsVotes, grounds.mixed_faults, 40, "Election Safety"),
    _make_raft_mutant(11, raft.CountsVotesOfNonvoters, grounds.idle_observers, 40, "Election Safety"),
    _make_raft_mutant(12, raft.UsesFixedElectionTimeout, grounds.a_leader_fails, 10, "Liveness"),
    _make_raft_mutant(13, raft.SkipsPreVote, grounds.a_deaf_server_hears_again, 10, "Undisturbed Leader"),
    _make_raft_mutant(15, raft.CommitsOldTermsByCounting, grounds.short_reigns, 80, "Leader Completeness"),
    _make_raft_mutant(16, raft.AcknowledgesBeforeSync, grounds.slow_disks, 10, "Acknowledged Entries Stay"),
    _make_raft_mutant(17, raft.CountsOwnUnsyncedEntries, grounds.slow_disks, 60, "Leader Completeness"),
    _make_raft_mutant(
        18,
        raft.KeepsConflictingEntries,
        grounds.mixed_faults,
        20,
        "Acknowledged Entries Stay",
        "Log Matching",
    ),
    _make_raft_mutant(20, raft.IgnoresPreviousTerm, grounds.mixed_faults, 10, "Log Matching"),
    _make_raft_mutant(
        22, raft.AdvancesMatchIndexOnSend, grounds.mixed_faults, 10, "Acknowledged Entries Stay"
    ),
    _make_raft_mutant(24, raft.AppliesBeforeCommit, grounds.mixed_faults, 10, "State Machine Safety"),
    _make_raft_mutant(26, raft.AppendsNoEntryWhenElected, grounds.a_quiet_failover, 10, "Liveness"),
    _make_raft_mutant(
        29, raft.DropsAcknowledgedSuffix, grounds.many_snapshots, 60, "Acknowledged Entries Stay"
    ),
    _make_raft_mutant(
        30, raft.LabelsSnapshotsWithCommit, grounds.many_snapshots, 20, "Equal States", THE_CORE
    ),
    _make_raft_mutant(
        32, raft.OmitsMembershipFromSnapshots, grounds.many_snapshots, 20, "Latest Configuration"
    ),
    Mutant(
        34,
        System(state=state.MergesSnapshotIntoOldState),
        grounds.many_snapshots_of_a_store,
        ("Equal States",),
        20,
    ),
    _make_raft_mutant(
        37,
        raft.ChangesMembersBeforeOwnTermCommit,
        grounds.two_leaders_change_members,
        10,
        "Leader Completeness",
    ),
    _make_raft_mutant(
        40, raft.KeepsTruncatedConfiguration, grounds.changing_members, 20, "Latest Configuration"
    ),
    _make_raft_mutant(
        41, raft.CountsRemovedLeaderInQuorum, grounds.leaders_that_leave, 20, "Leader Completeness"
    ),
    _make_raft_mutant(42, raft.CountsNonvotersForLease, grounds.idle_observers, 40, "Leader Lease"),
    _make_raft_mutant(
        43, raft.AcceptsWritesDuringLeaderTransfer, grounds.a_transfer_under_load, 10, "Liveness"
    ),
    _make_raft_mutant(44, raft.ReadsWithoutQuorumRound, grounds.mixed_faults, 40, "Linearizable Read"),
    _make_raft_mutant(46, raft.ReadsBeforeOwnTermCommit, grounds.mixed_faults, 20, "Linearizable Read"),
    _make_raft_mutant(48, raft.LeasesWithoutMargin, grounds.skewed_clocks, 60, "Leader Lease"),
    _make_raft_mutant(50, raft.KeepsLeaseDuringLeaderTransfer, grounds.handing_over, 20, "Leader Lease"),
    _make_gossip_mutant(
        63, gossip.RefutesFromItsOwnIncarnation, grounds.restart_after_many_lives, 2, "Convergence"
    ),
    _make_gossip_mutant(64, gossip.IgnoresNewerDeadUpdates, grounds.news_in_any_order, 100, "Last Word"),
    _make_gossip_mutant(
        65, gossip.AcceptsStaleAliveUpdates, grounds.a_member_fails, 4, "Alive Overrides Only When Newer"
    ),
    _make_gossip_mutant(67, gossip.NoIndirectProbes, grounds.one_bad_link, 2, "No False Suspicion"),
    _make_gossip_mutant(68, gossip.AcceptsAckOfAnyProbe, grounds.late_acks, 10, "Detection"),
    _make_gossip_mutant(69, gossip.NeverAdjustsHealthScore, grounds.a_deaf_member, 2, "Slow to Accuse"),
    _make_gossip_mutant(70, gossip.RestartsSuspicionTimer, grounds.a_member_fails, 4, "Suspicions End"),
    _make_gossip_mutant(
        71, gossip.MarksDeadWithoutSuspicion, grounds.a_healed_partition, 4, "No False Failure"
    ),
    _make_gossip_mutant(73, gossip.MarksLeavingMemberAsFailed, grounds.a_graceful_leave, 2, "Leaving"),
    _make_gossip_mutant(74, gossip.NeverRetransmitsBroadcasts, grounds.an_event_under_loss, 2, "Spread"),
    _make_gossip_mutant(
        75, gossip.OverflowsPacketMessageCount, grounds.a_storm_of_events, 4, "Well-Formed Packets"
    ),
    _make_gossip_mutant(76, gossip.ProbesAtRandom, grounds.one_bad_link, 2, "Probes in Turn"),
    _make_gossip_mutant(
        77, gossip.AllowsTakeoverOfLiveMemberName, grounds.a_name_is_claimed, 2, "No Invented Incarnation"
    ),
    _make_gossip_mutant(77, gossip.RejectsNewAddressAfterLeave, grounds.a_name_moves, 2, "Name Ownership"),
    _make_gossip_mutant(0, gossip.NeverRefutes, grounds.a_healed_partition, 4, "Convergence"),
    _make_raft_mutant(0, raft.RejectsAppendBeforeSyncingTerm, grounds.new_servers, 10, "Answered Terms Stay"),
    _make_raft_mutant(0, raft.AcknowledgesBeforeReplication, grounds.mixed_faults, 20, "Leader Completeness"),
)

DRILLS: tuple[Ground, ...] = (
    grounds.a_leader_fails,
    grounds.a_quiet_failover,
    grounds.a_deaf_server_hears_again,
    grounds.a_transfer_under_load,
    grounds.two_leaders_change_members,
    grounds.restart_after_many_lives,
    grounds.a_member_fails,
    grounds.one_bad_link,
    grounds.a_deaf_member,
    grounds.a_healed_partition,
    grounds.a_graceful_leave,
    grounds.an_event_under_loss,
    grounds.a_storm_of_events,
    grounds.a_name_is_claimed,
    grounds.a_name_moves,
)
"""The scripted scenarios, in which all seeds give nearly the same run."""

EQUIVALENT = (
    (
        25,
        "The applied index is not saved together with the state: an entry is applied twice after a crash.",
        "The state lives in memory and is rebuilt from snapshot and log; a snapshot contains its index.",
    ),
    (
        36,
        "A rejected snapshot is not read to its end, and blocks later messages.",
        "Chunks are ordinary messages, each with its length.",
    ),
    (
        39,
        "A server campaigns with a configuration that is committed but not applied.",
        "A configuration is in force from the moment it is in the log (thesis section 4.1).",
    ),
    (
        49,
        "A lease is checked, the server sleeps, and then the value is served.",
        "The lease and the value are read in the same step of the event loop, when the value is current.",
    ),
    (
        78,
        "A server that gossip reports as failed is removed from Raft.",
        "A failed server is removed only if that makes the quorum smaller.",
    ),
)
"""Bugs of the list that cannot be made in proconsul: number, bug and reason."""

MISSING = (
    (
        54,
        "A new leader does not reset session timers.",
        "The lock-delay hides it from clients. The session tests cover it (tests/impl/server).",
    ),
    (
        84,
        "A truncated suffix reappears after a replay.",
        "Only the log's own tests look for it (tests/impl/storage).",
    ),
)
"""Bugs of the list that are not hunted: number, bug and why."""
