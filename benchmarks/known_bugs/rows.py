"""The published bugs, each with an affected release, a fixed one, and its symptom."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.known_bugs.releases import Release
from splitbrain.checkers._common.describe import slugify
from splitbrain.harness import store
from splitbrain.harness.log_errors.traces import reread_error
from splitbrain.harness.store import Results


@dataclass(frozen=True, slots=True)
class Row:
    """One published bug."""

    number: int
    title: str
    source: str
    affected: Release
    fixed: Release
    symptom: str
    """A regular expression for the start of a line of `describe_failures`."""
    trigger: str = ""
    """A regular expression for a part of the failing trial's options. It tells apart bugs of one release that
    have the same symptom. The hunt never sees it."""
    unless: str = ""
    """Like `symptom`, for a sign that another bug has caused the symptom."""
    logged: str = ""
    """A regular expression for what the bug's code path logs, if other bugs have the same symptom."""
    crashed: str = ""
    """A regular expression for a crash image's history. It stands in for a `logged` with lines from before
    the crash, because an image's logs begin after it."""

    def is_logged_in(self, run: Path) -> bool:
        histories = run.glob("history.jsonl") if self.crashed else ()
        if any(re.search(self.crashed.encode(), history.read_bytes()) for history in histories):
            return True
        return not self.logged or any(
            re.search(self.logged.encode(), log.read_bytes()) for log in run.glob("nodes/*/log")
        )

    def has_trigger(self, options: Sequence[str]) -> bool:
        return re.search(self.trigger, " ".join(options)) is not None

    def find_symptom(self, results: Results) -> str | None:
        """Return the evidence of the published symptom, or None if the run lacks it or was never set up."""
        if results.outcome == "setup failed":
            return None
        lines = list(describe_failures(results))
        if self.unless and any(re.match(self.unless, line) for line in lines):
            return None
        return next((line for line in lines if re.match(self.symptom, line)), None)


def read_results_with_lines(run: Path) -> Results:
    """Read a run's results, with the lines of those logged errors that a pass only names."""
    results = store.read_results(run)
    for at, error in enumerate(results.log_findings):
        if error.line and not error.excerpt and (path := run / "nodes" / error.node / "log").exists():
            with path.open("rb") as log:
                results.log_findings[at] = reread_error(log, error)
    return results


def describe_failures(results: Results) -> Iterator[str]:
    """Yield a line for each violation, problem and logged error that a run has reported.

    Their forms are "checker/kind: summary", "problem/kind: message" and "logged/kind: title".
    """
    for verdict in results.verdicts:
        if verdict.valid == "invalid":
            for evidence in verdict.evidence:
                kind = evidence.kind or slugify(str(evidence.details.get("kind", "")))  # as a baseline has it
                yield f"{verdict.checker}/{kind}: {evidence.summary}"
    for problem in results.problems:
        yield f"problem/{problem.kind}: {problem.message}"
    for error in results.log_findings:
        yield f"logged/{error.kind}: {error.title}"


def build_row(
    number: int, title: str, source: str, versions: str, symptom: str, trigger: str = "", **signs: str
) -> Row:
    """Build a row from `versions` of the form "SYSTEM AFFECTED FIXED"."""
    system, affected, fixed = versions.split()
    return Row(
        number, title, source, Release(system, affected), Release(system, fixed), symptom, trigger, **signs
    )


_row = build_row
_ETCD = "https://github.com/etcd-io/etcd"
_NATS = "https://github.com/nats-io/nats-server"
_ZOOKEEPER = "https://github.com/apache/zookeeper"

_LOST = r"set-full/(lost|diverged)|linearizable/lost-write|stream/(lost|misplaced)|unique-ids/duplicate"
_DIVERGED = r"replicas/diverged|stream/divergent"
_REMOVAL = "peer-removal|scaling|membership(?!:restart|:hand-over)"

# fmt: off
ROWS = (
    _row(1, "A single node loses an acknowledged write", f"{_ETCD}/issues/14370",
         "etcd 3.4.3 3.4.23", f"{_LOST}|revisions/shared-revision", "--nodes=1 "),
    # 3.5.0 also has the bugs of rows 3 and 6, which need a defragmentation or a compaction at a delete.
    _row(2, "Members differ after a kill", f"{_ETCD}/issues/13766",
         "etcd 3.5.0 3.5.5", _DIVERGED, "^(?!.*(defragmentation|workload=revisions))"),
    _row(3, "Entries are applied twice after a defragmentation", f"{_ETCD}/pull/14685",
         "etcd 3.5.5 3.5.8", r"revisions/(repeated-write|revision-jump)|replicas/diverged: .*\(revision\)",
         "defragmentation"),
    _row(4, "A progress notification overtakes events", f"{_ETCD}/issues/15220",
         "etcd 3.4.23 3.5.8", r"revisions/early-progress"),
    _row(5, "Leases that were kept alive are revoked", f"{_ETCD}/issues/15247",
         "etcd 3.4.23 3.5.15", "leases/early-expiry"),
    _row(6, "The revision decreases after a compaction", f"{_ETCD}/issues/17780",
         "etcd 3.4.23 3.5.15", r"revisions/decreasing-revision|replicas/diverged: Key \(revision\)",
         "kill|power|crash-point"),
    _row(7, "A watcher misses a delete at a compaction", f"{_ETCD}/issues/18089",
         "etcd 3.4.23 3.5.16", "revisions/(missed-event|partial-revision): .*not the delete of"),
    _row(8, "A watch from a future revision gets older events", f"{_ETCD}/issues/20221",
         "etcd 3.5.21 3.5.23", "revisions/unrequested-(event|progress)"),
    _row(9, "A linearizable read is stale", f"{_ETCD}/issues/20418",
         "etcd 3.4.23 3.5.30", "(linearizable|revisions)/stale-read", "pause", unless=_DIVERGED),
    _row(10, "Two conditional writes both succeed", f"{_NATS}/issues/4320",
         "nats 2.9.10 2.9.25", "linearizable/(lost-update|stale-read: [^,]* replaced )"),
    _row(11, "A stream vanishes after kills", f"{_NATS}/issues/6888",
         "nats 2.10.22 2.10.23", "stream/vanished", "kill"),
    _row(12, "Replicas differ after a peer is removed", f"{_NATS}/pull/6456",
         "nats 2.10.24 2.10.27", _DIVERGED, _REMOVAL),
    _row(13, "An old leader ends a catch-up early", f"{_NATS}/pull/6943",
         "nats 2.11.4 2.11.6", _DIVERGED),
    _row(14, "A paused server loses unflushed writes", f"{_NATS}/pull/7594",
         "nats 2.12.1 2.12.3", f"{_DIVERGED}|delivery/lost", "pause|clock"),
    _row(15, "A removed peer counts towards the quorum", f"{_NATS}/pull/7589",
         "nats 2.12.1 2.12.3", _LOST, _REMOVAL),
    _row(16, "A crash during a catch-up loses transactions", f"{_ZOOKEEPER}/pull/2111",
         "zookeeper 3.9.1 3.9.2", f"{_LOST}|{_DIVERGED}", "kill|power|crash-point|syscall"),
    _row(17, "A hole in the log loses data", f"{_ZOOKEEPER}/pull/2254",
         "zookeeper 3.9.3 3.9.4", f"{_LOST}|{_DIVERGED}"),
    _row(18, "A slot's migration is reverted", "https://github.com/redis/redis/pull/12344",
         "redis-cluster 7.0.12 7.0.15", r"replicas/diverged: Key (slot \d+|undone migration|missing slots)"),
    # Both releases also have the bug of docs/found/patroni-stale-leader.md, which bypasses the leader race.
    _row(19, "A stalled primary leads again", "https://github.com/patroni/patroni/pull/2787",
         "patroni 3.0.4 3.1.0", _LOST, "pause", logged="acquired session lock as a leader"),
    _row(20, "Committed entries are overwritten after a restart", "https://github.com/bakwc/PySyncObj/issues/201",
         "pysyncobj 0.3.15 0.3.16", f"{_LOST}|{_DIVERGED}|linearizable/", "kill|power"),
    _row(21, "Serializable transactions show G2-item", "https://jepsen.io/analyses/postgresql-12.3",
         "postgres 12.3 13.2", r"transactions/g2-item"),
    _row(22, "Retried transactions break snapshot isolation", "https://jepsen.io/analyses/mongodb-4.2.6",
         "mongodb 4.2.6 4.2.8", r"transactions/"),
    _row(23, "A quorum queue stops taking a channel's messages", "https://github.com/rabbitmq/rabbitmq-server/pull/14589",
         "rabbitmq 4.1.3 4.2.4", "publishers/stalled", "^(?!.*log=stream)"),
)
# fmt: on

NEWEST = (
    Release("etcd", "3.7.5"),
    Release("nats", "2.15.3"),  # later ones need Go 1.27
    Release("zookeeper", "3.10.0"),
    Release("redis", "8.8.0"),
    Release("redis-cluster", "8.8.0"),
    Release("postgres", "18.6"),
    Release("patroni", "4.1.5"),
    Release("pysyncobj", "0.3.17"),
    Release("mongodb", "8.3.7"),
    Release("rabbitmq", "4.2.5"),
)
"""The newest version of each system that its registry had when the benchmark was last run."""
