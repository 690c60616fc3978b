"""Raft: consensus on a replicated log, as a core without I/O.

Rules
-----
1. `Raft` has no socket, clock, thread, log file or `await`. Its caller, the shell, passes in the time and a
   source of randomness, and carries out the effects that it returns.
2. Messages that must wait for a disk sync have their own outbox, `Effects.send_after_sync`.
3. The leader counts itself in a quorum only for entries that it has on disk.
4. A broken invariant raises InvariantViolation with the server's state; it is never worked around.

`core.py` lists the files in reading order. A shell runs this loop:

    raft.receive(message, now_ns)              # or tick, propose, read_index, ...
    while effects := raft.take_effects():
        send(effects.send_now)
        persist(effects.hard_state, effects.snapshot, effects.entries); sync
        raft.on_synced(effects.batch, now_ns)
        send(effects.send_after_sync)
        apply(effects.snapshot, effects.apply); raft.on_applied(index)
        answer(effects.reads, effects.reads_failed)
    # wait until raft.deadline_ns, then tick

Sources: Diego Ongaro and John Ousterhout, "In Search of an Understandable Consensus Algorithm (Extended
Version)", 2014 ("Raft section ..."); Diego Ongaro, "Consensus: Bridging Theory and Practice", 2014 ("thesis
section ..."); timing and defaults of hashicorp/raft; the two outboxes and the shape of replication progress
of etcd-io/raft.
"""

from splitbrain.impl.raft.core import Raft
from splitbrain.impl.raft.errors import (
    ConfigurationChangeRefused,
    EraMismatch,
    InvariantViolation,
    MisdirectedMessage,
    NotLeader,
    ProposalRefused,
    TransferRefused,
)
from splitbrain.impl.raft.membership import (
    AddNonvoter,
    AddVoter,
    ConfigurationChange,
    RemoveServer,
    decode_configuration,
)
from splitbrain.impl.raft.messages import (
    AppendEntries,
    AppendReply,
    Configuration,
    Entry,
    EntryKind,
    InstallSnapshot,
    Message,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    Server,
    ServerId,
    Snapshot,
    SnapshotReply,
    VoteReply,
    decode_message,
    encode_message,
)
from splitbrain.impl.raft.types import NEVER_NS, Config, Effects, HardState, RestoredState, Role

__all__ = [
    "NEVER_NS",
    "AddNonvoter",
    "AddVoter",
    "AppendEntries",
    "AppendReply",
    "Config",
    "Configuration",
    "ConfigurationChange",
    "ConfigurationChangeRefused",
    "Effects",
    "Entry",
    "EntryKind",
    "EraMismatch",
    "HardState",
    "InstallSnapshot",
    "InvariantViolation",
    "Message",
    "MisdirectedMessage",
    "NotLeader",
    "PreVoteReply",
    "ProposalRefused",
    "Raft",
    "RemoveServer",
    "RequestPreVote",
    "RequestVote",
    "RestoredState",
    "Role",
    "Server",
    "ServerId",
    "Snapshot",
    "SnapshotReply",
    "TransferRefused",
    "VoteReply",
    "decode_configuration",
    "decode_message",
    "encode_message",
]
