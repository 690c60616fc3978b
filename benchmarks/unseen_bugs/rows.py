"""The bugs of the blind measure.

The criterion was fixed before the candidates were read: a bug in a server's replication, membership, storage
or data API, which valid requests, documented administration, settings and faults can trigger on one cluster
of one version, and whose published symptom is specific enough for a rule. Each system has three, in a release
that `benchmarks.known_bugs` does not hunt on. A model chose them from changelogs and commits, and compared
each fix with the releases' sources. The fixed release is the nearest that the registry had.
"""

from __future__ import annotations

from benchmarks.known_bugs.rows import build_row

_ETCD = "https://github.com/etcd-io/etcd"
_NATS = "https://github.com/nats-io/nats-server"
_ZOOKEEPER = "https://github.com/apache/zookeeper"
_REDIS = "https://github.com/redis/redis"

_CRASH = "problem/crash"
"""With `logged`, this counts a reported crash even if its headline does not name the fatal error."""
_RESTORED = "lifecycle/(resurrected|reverted)|replicas/diverged|stream/divergent"
_DAMAGED_STORE = "replicas/diverged|revisions/(decreasing|shared)-revision"
_DEFRAGMENTED_DURING_SNAPSHOT = (
    r'"applying snapshot".*\n(?:(?!.*"(?:applied snapshot|starting an etcd server)").*\n)*?'
    r'.*"(?:defragmenting|finished defragmenting directory)"'
    r"(?![\s\S]*failed to open snapshot backend)"  # another crash, after two snapshots in a row
)

# fmt: off
ROWS = (
    build_row(1, "A watch goes back in time after a snapshot", f"{_ETCD}/issues/15271",
              "etcd 3.5.7 3.5.8", "revisions/(duplicate|reordered)-event",
              unless=_DAMAGED_STORE, logged="restored mvcc store"),
    # A missed delete is the symptom of known row 7, which both releases have.
    build_row(2, "A slow watcher loses events at a compaction", f"{_ETCD}/issues/17529",
              "etcd 3.5.7 3.5.15", "revisions/missed-event: (?!.*not the delete of)",
              unless=_DAMAGED_STORE, logged="compact tree index"),
    build_row(3, "A defragmentation overwrites a received snapshot", f"{_ETCD}/issues/20271",
              "etcd 3.5.7 3.5.23", rf"{_CRASH}|replicas/diverged: (?!Key \(revision\))",
              logged=_DEFRAGMENTED_DURING_SNAPSHOT),
    build_row(4, "An empty file of term and vote prevents the start", f"{_NATS}/issues/5536",
              "nats 2.10.16 2.10.18", f"{_CRASH}|logged/.*readTermVote",
              logged=r"index out of range \[7\].*\n(?:.*\n){,8}.*readTermVote"),
    # The bug needs skipped messages, as in a catch-up. A kill during a purge resets it without them.
    build_row(5, "A restart resets the last sequence of an empty stream", f"{_NATS}/pull/5497",
              "nats 2.10.16 2.10.18", "lifecycle/decreasing: .*the sequence number [01],",
              "^(?!.*--nodes=1 )", logged="Catchup for stream"),
    build_row(6, "An outdated index restores removed messages", f"{_NATS}/pull/5901",
              "nats 2.10.16 2.10.21", f"{_RESTORED}|logged/.*message block data missing",
              "kill|power|crash-point|syscall", logged="loadBlock error: message block data missing"),
    build_row(7, "A crash while the epoch is saved prevents the start", f"{_ZOOKEEPER}/pull/1664",
              "zookeeper 3.7.0 3.7.1", f"{_CRASH}|logged/.*is older than the last zxid",
              logged=r"The current epoch, \w+, is older than the last zxid"),
    build_row(8, "A commit during a catch-up ends it with an exception", f"{_ZOOKEEPER}/pull/2152",
              "zookeeper 3.7.0 3.9.3", r"logged/.*NullPointerException.*Learner\.syncWithLeader"),
    build_row(9, "A closed connection to the leader ends the log's thread", f"{_ZOOKEEPER}/pull/2163",
              "zookeeper 3.7.0 3.9.3", f"(logged/|{_CRASH}).*NullPointerException.*SendAckRequestProcessor"),
    build_row(10, "CLUSTER SHARDS crashes during a handshake", f"{_REDIS}/pull/10942",
              "redis-cluster 7.0.0 7.0.4", _CRASH,
              logged=r"(?s)crashed by signal: 11.{,3000}cluster(?:GetNodesServingMySlots|ReplyShards)"),
    build_row(11, "A key that expires in a migrating slot fails an assertion", f"{_REDIS}/pull/11176",
              "redis-cluster 7.0.0 7.0.10", _CRASH, logged=r"also_propagate\.numops == 0' is not true"),
    build_row(12, "A replica of its own replica fails an assertion", f"{_REDIS}/pull/11263",
              "redis-cluster 7.0.0 7.0.10", _CRASH, logged="'n != myself' is not true"),
)
# fmt: on
