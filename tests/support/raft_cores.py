"""Single Raft cores, for tests that deliver the messages themselves."""

from __future__ import annotations

from random import Random

from splitbrain.impl.raft.core import Raft
from splitbrain.impl.raft.messages import (
    Configuration,
    Entry,
    EntryKind,
    Message,
    PreVoteReply,
    Server,
    ServerId,
    Snapshot,
    VoteReply,
)
from splitbrain.impl.raft.types import Config, HardState, RestoredState, Role


def make_configuration(*voters: ServerId, nonvoters: tuple[ServerId, ...] = ()) -> Configuration:
    """Return a configuration of these voters and non-voters, with placeholder addresses."""
    return Configuration(
        tuple(Server(name, f"10.0.0.{name}:8300", name in voters) for name in (*voters, *nonvoters))
    )


def make_follower(
    name: ServerId = "1",
    configuration: Configuration = make_configuration("1", "2", "3"),  # noqa: B008 - immutable
    *,
    term: int = 1,
    vote: ServerId | None = None,
    log: tuple[int, ...] = (),
    config: Config = Config(),  # noqa: B008 - immutable
    core: type[Raft] = Raft,
) -> Raft:
    """Return a Raft core that has just restarted as a follower, at time 0. `log` lists the terms of its
    entries, from index 1."""
    start = Snapshot(0, 0, configuration, b"")
    entries = [Entry(index, of, EntryKind.COMMAND, b"%d" % index) for index, of in enumerate(log, 1)]
    restored = RestoredState(HardState(term, vote), start, entries)
    return core(name, config, restored, Random(name), 0)


def promote_to_candidate(raft: Raft) -> int:
    """Make `raft` a candidate by expiring its election timer and granting its pre-votes. Return the time at
    which the timer expired.

    Its vote requests stay queued until the caller calls `take_effects`.
    """
    now_ns = raft.deadline_ns
    raft.tick(now_ns)
    for voter in raft.configuration.voters:
        if raft.role is Role.PRE_CANDIDATE and voter != raft.id:
            raft.receive(PreVoteReply(voter, raft.id, raft.term + 1, granted=True), now_ns)
    return now_ns


def promote_to_leader(raft: Raft) -> int:
    """Make `raft` the leader by granting it all votes, and return the time of the election.

    Its first AppendEntries messages and its unsynced no-op entry stay queued until the caller calls
    `take_effects`.
    """
    now_ns = promote_to_candidate(raft)
    drain_messages(raft)
    for voter in raft.configuration.voters:
        if raft.role is Role.CANDIDATE and voter != raft.id:
            raft.receive(VoteReply(voter, raft.id, raft.term, granted=True), now_ns)
    return now_ns


def drain_messages(raft: Raft) -> list[Message]:
    """Call `raft.take_effects()` until no work is left, reporting each batch as written to disk. Return
    the messages in the order in which they would be sent."""
    messages: list[Message] = []
    while effects := raft.take_effects():
        messages += effects.send_now
        raft.on_synced(effects.batch, raft._now_ns)
        messages += effects.send_after_sync
    return messages
