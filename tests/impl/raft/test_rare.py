"""What is too rare to wait for, played step by step: and the bugs that would show there."""

from __future__ import annotations

from random import Random

import pytest

from splitbrain.impl.bugs.raft import (
    CommitsOldTermsByCounting,
    CountsOwnUnsyncedEntries,
    RejectsAppendBeforeSyncingTerm,
)
from splitbrain.impl.raft import (
    AppendEntries,
    AppendReply,
    Config,
    Entry,
    EntryKind,
    EraMismatch,
    HardState,
    Raft,
    RestoredState,
    Role,
)
from splitbrain.impl.raft.membership import ERA, Recovery
from tests.support.raft_cores import drain_messages, make_configuration, make_follower, promote_to_leader


def acknowledge(raft: Raft, source: str, index: int) -> None:
    raft.receive(AppendReply(source, raft.id, raft.term, rejected=False, index=index), raft._now_ns)


def elect_by(raft: Raft, term: int, voters: list[Raft]) -> None:
    """Have it elected by `voters`, who hear no leader any more, after `term`."""
    raft.receive(AppendReply("nobody", raft.id, term, rejected=True, index=0), raft._now_ns)
    raft.tick(raft.deadline_ns + 10 * Config().heartbeat_timeout_ns)
    now_ns = raft.deadline_ns  # for a tick so late it listens once more
    raft.tick(now_ns)
    for _ in range(3):
        for message in drain_messages(raft):
            for voter in voters:
                if voter.id == message.target:
                    voter.receive(message, now_ns)
        for voter in voters:
            for message in drain_messages(voter):
                if message.target == raft.id:
                    raft.receive(message, now_ns)
    assert raft.role is Role.LEADER


@pytest.mark.parametrize(("core", "is_lost"), [(Raft, False), (CommitsOldTermsByCounting, True)])
def test_figure_8_loses_nothing_that_was_applied(core: type[Raft], is_lost: bool) -> None:
    """S1 leads term 4 and replicates its entry of term 2 to S2 and S3, but not yet one of term 4. Then S5,
    which has an entry of term 3 there, is elected by S2, S3 and S4: figure 8 (d)."""
    five = make_configuration("1", "2", "3", "4", "5")
    s1 = make_follower("1", five, term=3, log=(1, 2), core=core)
    promote_to_leader(s1)
    drain_messages(s1)
    assert s1.term == 4
    acknowledge(s1, "2", 2)
    acknowledge(s1, "3", 2)
    applied = {entry.index: entry.term for entry in s1.take_effects().apply}

    voters = [make_follower(name, five, term=4, log=(1, 2), core=core) for name in "23"]
    s5 = make_follower("5", five, term=3, log=(1, 3), core=core)
    elect_by(s5, 4, voters)
    assert (2 in applied and s5.term_at(2) != applied[2]) is is_lost


@pytest.mark.parametrize(("core", "is_lost"), [(Raft, False), (CountsOwnUnsyncedEntries, True)])
def test_a_power_cut_before_the_leaders_sync_loses_nothing_that_was_applied(
    core: type[Raft], is_lost: bool
) -> None:
    """S1 leads, S2 has its entry on disk, S1 has not, and loses power. S1 and S3 go on without S2."""
    s1 = make_follower("1", core=core)
    now_ns = promote_to_leader(s1)
    drain_messages(s1)
    acknowledge(s1, "2", 1)
    index = s1.propose(b"command", now_ns)
    s1.take_effects()
    acknowledge(s1, "2", index)
    applied = [entry.index for entry in s1.take_effects().apply]

    s1_again = make_follower("1", term=2, log=(2,), core=core)
    s3 = make_follower("3", term=2, log=(2,), core=core)
    elect_by(s3, 2, [s1_again])
    assert (index in applied and s3.term_at(index) != 2) is is_lost


class Soonest(Random):
    """Every election timer fires as early as it may."""

    def random(self) -> float:
        return 0.0


def deliver(source: Raft, target: Raft, now_ns: int) -> None:
    """What `source` has for `target` arrives; what it has for others is lost."""
    for message in drain_messages(source):
        if message.target == target.id:
            target.receive(message, now_ns)


@pytest.mark.parametrize(("core", "two_lead"), [(Raft, False), (RejectsAppendBeforeSyncingTerm, True)])
def test_no_lease_rests_on_a_new_server_that_forgets_its_leader_in_a_power_cut(
    core: type[Raft], two_lead: bool
) -> None:
    """S1 leads, and S2 hears it no more. At the last moment S1 reaches S3, which is new: S3 refuses entries
    that do not follow its empty log, and loses power before the term is on disk. It is back when S2 asks for
    votes.

    No simulation had met this: it takes an empty server, a power cut in its first write, and an election
    before the lease ends. The first two are enough for the invariant Answered Terms Stay, and the ground
    `new_servers` has them in plenty.
    """
    config = Config()
    s1, s2 = make_follower("1", log=(1,), core=core), make_follower("2", log=(1,), core=core)
    s2._random = Soonest()
    start_ns = promote_to_leader(s1)
    deliver(s1, s2, start_ns)
    deliver(s2, s1, start_ns)
    drain_messages(s1)
    s1.on_applied(s1.commit_index)
    assert s1.is_lease_valid(start_ns)

    met_ns = start_ns + config.leader_lease_timeout_ns + config.heartbeat_interval_ns - 1
    while s1.deadline_ns < met_ns:
        s1.tick(s1.deadline_ns)
        drain_messages(s1)
    s1.propose(b"command", met_ns)
    s3 = core("3", config, RestoredState(), Random(3), met_ns)
    deliver(s1, s3, met_ns)
    for message in s3.take_effects().send_now:
        s1.receive(message, met_ns)

    election_ns = s2.deadline_ns
    while s1.deadline_ns < election_ns:
        s1.tick(s1.deadline_ns)
        drain_messages(s1)
    s3 = core("3", config, RestoredState(), Random(3), election_ns)
    s2.tick(election_ns)
    for _ in ("pre-vote", "vote"):
        deliver(s2, s3, election_ns)
        deliver(s3, s2, election_ns)
    assert s2.role is Role.LEADER
    assert s1.is_lease_valid(election_ns) is two_lead


def heartbeat(source: str, raft: Raft, term: int) -> AppendEntries:
    return AppendEntries(source, raft.id, term, 0, 0, (), 0, 1, 1)


def test_who_was_given_up_in_a_recovery_learns_no_term_of_the_new_era() -> None:
    """It could be elected in it by its like, and followed by those who went on without it."""
    given_up = make_follower("1", term=5, log=(1, 5))
    with pytest.raises(EraMismatch):
        given_up.receive(heartbeat("2", given_up, ERA + 1), 0)
    assert given_up.term == 5


def test_who_was_told_twice_of_a_recovery_brings_the_others_along() -> None:
    """The power may fail before `peers.json` is removed, on one server alone."""
    entries = [Entry(1, 1, EntryKind.COMMAND, b"")]
    told = RestoredState(HardState(5), entries=entries, recovery=Recovery(ERA, make_configuration("1", "2")))
    raft = Raft("1", Config(), told, Random(1), 0)
    assert raft.term == ERA
    raft.receive(heartbeat("2", raft, 2 * ERA + 1), 0)
    assert raft.term == 2 * ERA + 1
    with pytest.raises(EraMismatch):
        raft.receive(heartbeat("3", raft, 3 * ERA), 0)


def test_a_new_server_is_of_the_era_of_its_leader() -> None:
    new = Raft("4", Config(), RestoredState(), Random(1), 0)
    new.receive(heartbeat("1", new, 2 * ERA + 1), 0)
    assert new.term == 2 * ERA + 1
