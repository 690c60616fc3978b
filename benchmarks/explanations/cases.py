"""The failures, each with the options of its hunt and the answer that a reviewer should give."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from benchmarks.known_bugs.releases import Release
from benchmarks.known_bugs.rows import describe_failures
from splitbrain.harness.store import Results

_SYSTEMS = Path(__file__).resolve().with_name("systems")


@dataclass(frozen=True, slots=True)
class Answer:
    """The known cause of a failure."""

    fault: str
    place: str
    """The node, by its role, or the call."""
    damage: str
    """What was lost or repeated."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One failure with a known cause."""

    name: str
    source: str
    """Where the cause is described."""
    system: Release | Path | str
    """A release, a system file, or the name of a bug to put into proconsul."""
    options: str
    faults: tuple[str, ...]
    symptom: str
    """A regular expression for the start of a line of `describe_failures`."""
    logged: str = ""
    """A regular expression for what a node logs, if the symptom can have another cause."""
    answer: Answer
    hints: tuple[str, ...] = ()
    """The words that give the answer away, apart from the source and the bug's name."""

    def build_arguments(self, seed: int) -> list[str]:
        """Return the arguments of `splitbrain` for a hunt with one trial."""
        if isinstance(self.system, Release):
            system = self.system.options
        else:
            system = [f"--system={self.system}" if isinstance(self.system, Path) else f"--bug={self.system}"]
        hunt = ["--world=netns", "--budget=10min", "--trials=1", "--jobs=1", f"--seed={seed}"]
        return ["hunt", *system, *self.options.split(), f"--nemesis={','.join(self.faults)}", *hunt]

    def has_symptom(self, results: Results) -> bool:
        return any(re.match(self.symptom, line) for line in describe_failures(results))

    def is_logged_in(self, run: Path) -> bool:
        return any(re.search(self.logged.encode(), log.read_bytes()) for log in run.glob("nodes/*/log"))

    def mask(self, text: str) -> str:
        """Replace the words that give the answer away."""
        words = [self.source, *self.hints, *([self.system] if isinstance(self.system, str) else [])]
        return re.sub("|".join(map(re.escape, words)), "MASKED", text)


def _fault(kind: str, start: float, duration: float = 1, keys: str = "") -> str:
    return f"{kind}[{f'start={start} duration={duration} {keys}'.strip()}]"


def _request(action: str, place: str, start: float, duration: float = 1) -> str:
    return _fault(f"request:{action}", start, duration, f'at="request:{place}"')


_ETCD = "https://github.com/etcd-io/etcd/issues"

# The harmless faults are aimed as precisely as the needed one, whose position varies.
CASES = (
    Case(
        name="temporal-charge",
        source="docs/examples/programs/temporal/checkout.toml",
        system=_SYSTEMS / "checkout.toml",
        options="--rate=1 --time-limit=16",
        faults=(
            _fault("pause:db", 1, 0.5),
            _request("reset", "* from worker to db", 2, 3),
            _fault("pause:api", 4, 0.5),
            _request("lose-response", "POST /v1/charges from worker to payments", 5.5, 5),
            _fault("partition:db", 10),
            _request("lose-response", "* from worker to db", 11, 4),
            _fault("pause:payments", 13, 0.3),
        ),
        # On a saturated machine, activities also time out and repeat without the fault.
        symptom="invariant/repeated.*charged.* 1 ID ",
        logged=r"(?s)in getresponse.{,1000}ConnectionResetError",
        answer=Answer(
            "a lost response",
            "POST /v1/charges from the worker to the payment service",
            "an order was charged twice",
        ),
        hints=("IDEMPOTENT",),
    ),
    Case(
        name="seaweedfs-power",
        source="https://github.com/seaweedfs/seaweedfs/issues/11424",
        system=_SYSTEMS / "seaweedfs.toml",
        options="--workload=set --nodes=3 --rate=15 --time-limit=10",
        faults=(
            _fault("pause:one", 1, 0.5),
            _fault("network:latency", 2),
            _fault("partition:one", 3.5, 0.5),
            _fault("pause:all", 4.5, 0.3),
            _fault("power:all", 6),
            _fault("network:duplication", 8),
        ),
        symptom="set-full/lost",
        answer=Answer(
            "a power cut",
            "all nodes at once",
            "acknowledged writes, which the filers had not synced",
        ),
    ),
    Case(
        name="celery-email",
        source="docs/examples/celery/celery.toml",
        system=_SYSTEMS / "mailer.toml",
        options="--rate=25 --time-limit=12",
        faults=(
            _fault("pause:worker", 1, 0.5),
            _fault("kill:api", 2, 0.5),
            _fault("pause:redis", 5, 0.5),
            _fault("kill:worker", 8, 0.5),
            _fault("partition:api", 9.5, 0.5),
            _fault("pause:api", 10.5, 0.5),
        ),
        symptom="invariant/missing",
        answer=Answer("a kill", "the worker", "accepted emails were never sent"),
    ),
    Case(
        name="shop-order",
        source="docs/tutorials/compose.md",
        system=_SYSTEMS / "shop.toml",
        options="--workload=invariant --rate=10 --time-limit=11",
        faults=(
            _request("reset", "INSERT charges from api to db", 1),
            _request("lose-response", "UPDATE orders from worker to db", 2.5),
            _fault("pause:db", 4, 0.4),
            _fault("network:duplication", 5),
            _request("kill-caller", "LPUSH from api to redis", 6.5),
            _fault("pause:worker", 9, 0.4),
        ),
        symptom="invariant/not-empty.*shipped",
        answer=Answer(
            "a kill of the caller during a request",
            "the API, at its LPUSH to Redis",
            "the job of a stored order, which was never shipped",
        ),
    ),
    Case(
        name="shop-price",
        source="docs/tutorials/compose.md",
        system=_SYSTEMS / "shop.toml",
        options="--workload=register --rate=15 --concurrency=1 --time-limit=12",
        faults=(
            _request("reset", "DEL from api to redis", 1),
            _request("lose-response", "GET from api to redis", 2.5),
            _fault("kill:worker", 4),
            _request("reset", "DEL from api to redis", 5.5),
            _fault("pause:db", 7, 0.4),
            _request("lose-response", "GET from api to redis", 8),
            _fault("pause:redis", 10, 0.4),
        ),
        symptom="linearizable/stale-read",
        answer=Answer(
            "a connection reset in place of a request",
            "DEL from the API to Redis",
            "the cache's invalidation: reads returned the old price after an acknowledged write",
        ),
    ),
    Case(
        name="etcd-write",
        source=f"{_ETCD}/14370",
        system=Release("etcd", "3.4.3"),
        options="--workload=set --nodes=1 --rate=40 --time-limit=20",
        faults=(
            _fault("pause:one", 0.5, 0.3, "every=6 times=3"),
            _fault("maintenance:compaction", 1, 0.5, "every=6 times=3"),
            _fault("syscall:hold-kill", 2, 2, 'every=3 times=6 at="call:write member/wal/#-#.wal"'),
            _fault("clock:jump", 7),
        ),
        symptom="set-full/lost",
        answer=Answer(
            "a kill before a write to the WAL completes",
            "the only node, at its write to the WAL",
            "a write that was acknowledged before it was in the WAL",
        ),
    ),
    Case(
        name="etcd-lease",
        source=f"{_ETCD}/15247",
        system=Release("etcd", "3.4.23"),
        options="--workload=leases --nodes=3 --rate=20 --time-limit=18",
        faults=(
            _fault("pause:follower", 1, 0.4),
            _fault("network:duplication", 2),
            _fault("disk:stalled:leader", 4, 7),
            _fault("partition:follower", 13, 0.5),
            _fault("maintenance:compaction", 14),
            _fault("kill:follower", 15.5),
        ),
        symptom="leases/early-expiry",
        answer=Answer("a stalled disk", "the leader", "leases that were kept alive, with their keys"),
    ),
    Case(
        name="nats-vote",
        source="https://github.com/nats-io/nats-server/issues/5536",
        system=Release("nats", "2.10.16"),
        options="--workload=stream --nodes=3 --rate=20 --time-limit=12",
        faults=(
            _fault("pause:one", 1, 0.5),
            _fault("partition:follower", 2, 0.5),
            _fault("network:latency", 3),
            _fault("pause:leader", 4.5, 0.5),
            _fault("syscall:kill:follower", 5.5, 4, 'at="call:write jetstream/$SYS/_js_/_meta_/tav.idx"'),
            _fault("maintenance:meta-step-down", 6.5),
        ),
        symptom="problem/crash",
        logged="readTermVote",
        answer=Answer(
            "a kill at a write to a file, during an election",
            "the killed server, at its write to tav.idx",
            "the contents of tav.idx (term and vote): the server panics at its next start",
        ),
    ),
    Case(
        name="redis-config",
        source="docs/found/redis-cluster-config.md",
        system=Release("redis-cluster", "8.8.0"),
        options="--workload=counter --nodes=6 --rate=20 --time-limit=10 "
        "--setting=cluster-config-file=nodes.conf",
        faults=(
            _fault("pause:one", 1, 0.5),
            _fault("partition:one", 2, 0.5),
            _fault("network:latency", 3),
            _fault("kill:follower", 4.5, 0.5),
            _fault("pause:all", 6, 0.3),
            _fault("power:all", 7),
        ),
        symptom="problem/crash",
        logged="corrupted cluster config file",
        answer=Answer(
            "a power cut",
            "the node that then refuses to start",
            "the unsynced contents of nodes.conf, the cluster's configuration",
        ),
    ),
    Case(
        name="proconsul-commit",
        source="impl/bugs",
        system="AcknowledgesBeforeReplication",
        options="--workload=set --nodes=3 --rate=30 --time-limit=13",
        faults=(
            _fault("partition:leader", 1, 4),
            _fault("pause:follower", 6, 0.5),
            _fault("network:duplication", 7),
            _fault("clock:jump", 8.5),
            _fault("kill:follower", 10),
        ),
        symptom="set-full/lost",
        answer=Answer("a partition", "the leader", "the writes that it acknowledged while it was cut off"),
    ),
    Case(
        name="proconsul-disk",
        source="impl/bugs",
        system="IgnoresDiskFullErrors",
        options="--workload=set --nodes=3 --rate=30 --time-limit=11",
        faults=(
            _fault("pause:follower", 0.5, 0.3),
            _fault("partition:follower", 1.5, 0.5),
            _fault("network:duplication", 2.5),
            _fault("broken-disk:full:all", 4, 3.5),
            _fault("kill:all", 6.5, 2),
            _fault("network:latency", 9.5),
        ),
        symptom="set-full/lost",
        answer=Answer(
            "full disks, and then a kill",
            "all nodes",
            "the writes that were acknowledged while the disks were full",
        ),
    ),
    Case(
        name="proconsul-read",
        source="impl/bugs",
        system="ReadsWithoutQuorum",
        options="--workload=register --nodes=3 --rate=60 --time-limit=19",
        faults=(
            _fault("pause:follower", 0.5, 0.3),
            _fault("network:duplication", 1.5),
            _fault("processor:one", 3, 0.5),
            _fault("partition:leader", 4, 3.5, "every=5 times=3"),
        ),
        symptom="linearizable/stale-read",
        answer=Answer(
            "a partition",
            "the leader, which is deposed meanwhile",
            "its reads missed writes that the new leader had acknowledged",
        ),
    ),
)
