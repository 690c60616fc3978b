"""The observers of Raft's promises see each of them broken, and nothing wrong where nothing is."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext

import msgspec
import pytest

from splitbrain.impl.raft import (
    NEVER_NS,
    AppendEntries,
    Configuration,
    Entry,
    EntryKind,
    Raft,
    RequestVote,
    Role,
    Snapshot,
)
from splitbrain.impl.raft.types import MILLISECOND_NS
from splitbrain.impl.simulation.raft.cluster import Cluster
from splitbrain.impl.simulation.raft.invariants import PropertyViolated, RaftInvariants
from splitbrain.impl.simulation.raft.settings import SimulationParameters
from tests.support.raft_cores import drain_messages, make_configuration, make_follower, promote_to_leader


@pytest.fixture
def cluster() -> Cluster:
    """Three servers, a leader, and a few entries that everybody has applied."""
    cluster = Cluster(1, SimulationParameters(servers=3))
    cluster.advance_time(1000 * MILLISECOND_NS)
    server = cluster.servers[cluster.get_current_leader().id]
    for number in range(5):
        cluster.get_current_leader().propose(b"%d" % number, server.to_local_time_ns(cluster.now_ns))
    cluster.run_effects(server, cluster.get_current_leader())
    cluster.advance_time(500 * MILLISECOND_NS)
    assert cluster.committed_index >= 6
    assert all(other.applied_index == cluster.committed_index for other in cluster.servers.values())
    return cluster


def follower_of(cluster: Cluster) -> Raft:
    core = cluster.servers[cluster.list_other_servers(cluster.get_current_leader().id)[0]].core
    assert core is not None
    return core


def rewritten(core: Raft, first: int, *terms: int) -> None:
    """Replace its log from `first` on."""
    core.log.truncate(first)
    for index, term in enumerate(terms, first):
        core.log.append(Entry(index, term, int(EntryKind.COMMAND), b"other %d" % index))


def lead_too(cluster: Cluster) -> Raft:
    core = follower_of(cluster)
    core.role = Role.LEADER
    return core


def lead_without_the_last_entry(cluster: Cluster) -> Raft:
    core = follower_of(cluster)
    core.log.truncate(core.last_index)
    core.role, core.term, core.vote = Role.LEADER, core.term + 1, core.id
    return core


def forget_what_was_acknowledged(cluster: Cluster) -> Raft:
    core = follower_of(cluster)
    core.log.truncate(core.last_index)
    return core


def rewrite_as_leader(cluster: Cluster) -> Raft:
    core = cluster.get_current_leader()
    rewritten(core, core.last_index, core.term)
    return core


def have_another_entry(cluster: Cluster) -> Raft:
    core = follower_of(cluster)
    rewritten(core, core.last_index, core.log.last_term)
    return core


def have_another_past(cluster: Cluster) -> Raft:
    """The last entry is the same as on other servers, the one before it is not."""
    core = follower_of(cluster)
    last = core.log.slice(core.last_index, core.last_index)[0]
    rewritten(core, last.index - 1, last.term + 5)
    core.log.append(last)
    return core


def commit_another_entry(cluster: Cluster) -> Raft:
    """One that was not there to compare with what others have: of a term of its own."""
    leader, core = cluster.get_current_leader(), follower_of(cluster)
    for server, term in ((leader, leader.term), (core, core.term + 1)):
        server.log.append(Entry(server.last_index + 1, term, int(EntryKind.COMMAND), b""))
    leader.commit_index += 1
    cluster.invariants.check_core_state(leader)
    core.commit_index += 1
    return core


def uncommit(cluster: Cluster) -> Raft:
    core = follower_of(cluster)
    core.commit_index -= 1
    return core


def change_its_vote(cluster: Cluster) -> Raft:
    core = follower_of(cluster)
    core.vote = "somebody"
    return core


def go_back_in_terms(cluster: Cluster) -> Raft:
    core = follower_of(cluster)
    core.term -= 1
    return core


def use_another_configuration(cluster: Cluster) -> Raft:
    core = follower_of(cluster)
    core.configuration = make_configuration("1", "2")
    return core


def keep_a_configuration_that_was_dropped(cluster: Cluster) -> Raft:
    core = cluster.get_current_leader()
    server = cluster.servers[core.id]
    core.log.append(Entry(core.last_index + 1, core.term, int(EntryKind.CONFIGURATION), b""))
    core.log.truncate(core.last_index)
    core.role = Role.FOLLOWER
    core.configuration = Configuration(core.configuration.servers[:2])
    assert server.core is core
    return core


@pytest.mark.parametrize(
    ("wrong", "name"),
    [
        (lead_too, "Election Safety"),
        (rewrite_as_leader, "Leader Append-Only"),
        (have_another_entry, "Log Matching"),
        (have_another_past, "Log Matching"),
        (lead_without_the_last_entry, "Leader Completeness"),
        (forget_what_was_acknowledged, "Acknowledged Entries Stay"),
        (commit_another_entry, "State Machine Safety"),
        (uncommit, "Monotonic Commit"),
        (change_its_vote, "Stable Vote"),
        (go_back_in_terms, "Stable Vote"),
        (use_another_configuration, "Latest Configuration"),
        (keep_a_configuration_that_was_dropped, "Latest Configuration"),
    ],
)
def test_a_broken_promise_is_seen_at_the_next_observation(
    cluster: Cluster, wrong: Callable[[Cluster], Raft], name: str
) -> None:
    core = wrong(cluster)
    with pytest.raises(PropertyViolated) as caught:
        cluster.invariants.check_core_state(core)
    assert caught.value.name == name
    assert core.id in caught.value.servers
    assert caught.value.expected != caught.value.found
    assert cluster.invariants.violation is caught.value


def test_a_violation_names_servers_term_index_and_both_values(cluster: Cluster) -> None:
    core = have_another_entry(cluster)
    with pytest.raises(PropertyViolated) as caught:
        cluster.invariants.check_core_state(core)
    violation = caught.value
    assert violation.index == core.last_index
    assert violation.term == core.log.last_term
    for value in (violation.expected, violation.found, *violation.servers):
        assert str(value[1] if isinstance(value, tuple) else value) in str(violation)


def test_an_observation_of_every_server_at_any_time_finds_nothing_in_a_good_cluster(cluster: Cluster) -> None:
    for _ in range(100):
        cluster.advance_time(MILLISECOND_NS)
        for _, core in cluster.list_running_servers():
            cluster.invariants.check_core_state(core)
    assert cluster.invariants.violation is None


def test_a_server_that_leads_a_term_again_after_a_restart_is_seen() -> None:
    """It must have voted for itself twice, and may have told others another log."""
    invariants = RaftInvariants()
    lives = [make_follower("1"), make_follower("1")]
    for core in lives:
        promote_to_leader(core)
    invariants.record_start(lives[0])
    invariants.record_stop("1")
    with pytest.raises(PropertyViolated, match="again after a restart"):
        invariants.record_start(lives[1])


def voter(invariants: RaftInvariants) -> Raft:
    """A server in term 1 that knows of no vote, as after a restart, long after it heard a leader."""
    core = make_follower("1", core=invariants.instrument_core_class(Raft))
    core.leader_contact_ns = -NEVER_NS
    return core


def test_a_vote_that_others_were_told_of_and_the_disk_was_not_is_seen_when_there_is_a_second_one() -> None:
    invariants = RaftInvariants()
    core = voter(invariants)
    core.receive(RequestVote("2", "1", 2, 0, 0, False), 0)
    core.on_synced(core.take_effects().batch, 0)
    invariants.record_stop("1")
    core = voter(invariants)
    core.receive(RequestVote("3", "1", 2, 0, 0, False), 0)
    batch = core.take_effects().batch
    with pytest.raises(
        PropertyViolated, match="One Vote: 1 votes for 3 in term 2, but has already voted for 2"
    ):
        core.on_synced(batch, 0)


def test_a_vote_that_nobody_was_told_of_may_be_forgotten() -> None:
    invariants = RaftInvariants()
    core = voter(invariants)
    core.receive(RequestVote("2", "1", 2, 0, 0, False), 0)
    core.take_effects()  # and the power fails before that is on disk
    invariants.record_stop("1")
    core = voter(invariants)
    core.receive(RequestVote("3", "1", 2, 0, 0, False), 0)
    core.on_synced(core.take_effects().batch, 0)
    assert invariants.violation is None


@pytest.mark.parametrize("is_synced", [False, True])
def test_a_server_that_has_answered_a_leader_and_forgotten_its_term_is_seen(is_synced: bool) -> None:
    """An answer that waits for the disk has not been given yet when power fails before."""
    invariants = RaftInvariants()
    core = voter(invariants)
    core.receive(AppendEntries("2", "1", 2, 0, 0, (), 0, 1, 0), 0)
    batch = core.take_effects().batch
    if is_synced:
        core.on_synced(batch, 0)
    invariants.record_stop("1")
    with pytest.raises(PropertyViolated, match="Answered Terms Stay") if is_synced else nullcontext():
        voter(invariants)


def applied(*entries: Entry) -> RaftInvariants:
    """Server 1 has applied all of the log, servers 2 and 3 the given entries."""
    invariants = RaftInvariants()
    cores = [make_follower(name, log=(1, 1, 1)) for name in "123"]
    for core in cores:
        invariants.record_start(core)
        core.commit_index = 3
        invariants.check_core_state(core)
    for entry in cores[0].log.slice(1, 3):
        invariants.check_applied_entry("1", entry)
    for entry in entries:
        invariants.check_applied_entry("2", entry)
    return invariants


def test_an_entry_that_is_applied_is_the_committed_one() -> None:
    good = Entry(1, 1, int(EntryKind.COMMAND), b"1")
    applied(good)
    for wrong in (msgspec.structs.replace(good, data=b"x"), msgspec.structs.replace(good, term=2)):
        with pytest.raises(PropertyViolated, match="State Machine Safety"):
            applied(wrong)


def test_nothing_is_left_out_when_entries_are_applied() -> None:
    with pytest.raises(PropertyViolated, match="applies entry 2 after 0"):
        applied(Entry(2, 1, int(EntryKind.COMMAND), b"2"))


def test_after_a_snapshot_applying_goes_on_behind_it() -> None:
    invariants = applied()
    invariants.record_snapshot_load("2", 2)
    invariants.check_applied_entry("2", Entry(3, 1, int(EntryKind.COMMAND), b"3"))
    with pytest.raises(PropertyViolated, match="State Machine Safety"):
        invariants.check_applied_entry("2", Entry(3, 1, int(EntryKind.COMMAND), b"3"))


def test_states_after_the_same_entry_are_equal() -> None:
    invariants = applied()
    invariants.check_state_digest("1", 3, b"digest")
    invariants.check_state_digest("2", 3, b"digest")
    with pytest.raises(PropertyViolated, match="Equal States"):
        invariants.check_state_digest("2", 3, b"other")


def test_a_read_is_not_older_than_its_question() -> None:
    invariants = applied()
    invariants.check_read_not_stale("1", invariants.committed_index, 3)
    with pytest.raises(PropertyViolated, match="Linearizable Read"):
        invariants.check_read_not_stale("1", invariants.committed_index, 2)


def test_a_lease_that_outlives_its_leaders_time_is_seen() -> None:
    now_ns = 0

    class Sure(Raft):
        def is_lease_valid(self, now_ns: int) -> bool:
            return self.role is Role.LEADER

    invariants = RaftInvariants(clock=lambda server: now_ns)
    old = make_follower("1", core=Sure)
    promote_to_leader(old)
    drain_messages(old)
    invariants.record_start(old)
    new = make_follower("2", term=2)
    promote_to_leader(new)
    with pytest.raises(PropertyViolated, match="Leader Lease"):
        invariants.record_start(new)


def test_a_lease_for_reads_of_a_leader_that_has_not_applied_what_was_acknowledged_is_seen() -> None:
    """It has the entry, but answers from a state before it: a healthy new leader forgot writes that way."""

    class Hasty(Raft):
        def is_lease_valid(self, now_ns: int) -> bool:
            return self.role is Role.LEADER

    for core, seen in ((Raft, False), (Hasty, True)):
        invariants = RaftInvariants()
        old = make_follower("1", log=(1, 1))
        invariants.record_start(old)
        old.commit_index = 2
        invariants.check_core_state(old)
        new = make_follower("2", log=(1, 1), core=core)
        promote_to_leader(new)
        drain_messages(new)
        with pytest.raises(PropertyViolated, match="Lease Reads") if seen else nullcontext():
            invariants.record_start(new)


def test_a_snapshot_of_what_nobody_has_committed_is_seen(cluster: Cluster) -> None:
    core = follower_of(cluster)
    index = core.last_index + 10
    core.log.reset_to_snapshot(index, core.term, core.commit_index)
    core.commit_index = index
    with pytest.raises(PropertyViolated, match="no server had committed"):
        cluster.invariants.check_core_state(core)


def test_a_snapshot_is_taken_on_trust_only_at_the_beginning() -> None:
    invariants = RaftInvariants()
    snapshot = Snapshot(7, 1, make_configuration("1", "2", "3"), b"")
    cores = []
    for name in "12":
        core = make_follower(name)
        core.log.reset_to_snapshot(7, 1, 0)
        core.commit_index = core.applied_index = snapshot.index
        cores.append(core)
    invariants.record_start(cores[0])
    assert invariants.committed_index == 7
    invariants.record_start(cores[1])
    late = make_follower("3")
    late.log.reset_to_snapshot(9, 1, 0)
    late.commit_index = late.applied_index = 9
    with pytest.raises(PropertyViolated, match="no server had committed"):
        invariants.record_start(late)


def test_watching_reports_starts_inputs_and_what_is_applied() -> None:
    invariants = RaftInvariants()
    core = make_follower(configuration=make_configuration("1"), core=invariants.instrument_core_class(Raft))
    promote_to_leader(core)
    drain_messages(core)
    assert invariants.leaders == {core.term: "1"}
    assert invariants.committed_index == core.last_index == 1
    with pytest.raises(PropertyViolated, match="after 1"):
        invariants.check_applied_entry("1", Entry(1, core.term, int(EntryKind.NOOP), b""))
    assert type(core).__name__ == "Raft"
    assert isinstance(core, Raft)


def test_an_observation_costs_no_more_with_a_longer_log() -> None:
    """What is read of a log is what is new in it."""
    looked_at = []
    for length in (10, 1000):
        invariants = RaftInvariants()
        core = make_follower(log=(1,) * length)
        invariants.record_start(core)
        core.log.append(Entry(length + 1, 1, int(EntryKind.COMMAND), b""))
        slices: list[tuple[int, int]] = []
        original = core.log.slice

        def counted(first: int, last: int, original=original, slices=slices):  # type: ignore[no-untyped-def]
            slices.append((first, last))
            return original(first, last)

        core.log.slice = counted  # type: ignore[method-assign]
        invariants.check_core_state(core)
        looked_at.append(sum(last - first + 1 for first, last in slices))
    assert looked_at == [1, 1]
