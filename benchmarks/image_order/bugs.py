"""The known crash bugs, and the runs whose recordings contain them."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.known_bugs import rows as known
from benchmarks.known_bugs.releases import Release
from benchmarks.recovery_bugs import rows as recovery


@dataclass(frozen=True, slots=True)
class Bug:
    """A bug, and how an image's run shows it. The patterns are those of `known_bugs.rows.Row`."""

    title: str
    symptom: str = ""
    logged: str = ""
    crashed: str = ""
    is_set_aside: bool = False

    def is_shown(self, failures: Sequence[str], run: Path) -> bool:
        """Return whether a run with these lines of `describe_failures` shows the bug."""
        if not any(re.match(self.symptom, line) for line in failures):
            return False
        files = [(self.logged, log) for log in run.glob("nodes/*/log")] + [
            (self.crashed, run / "history.jsonl")
        ]
        signs = [(pattern, file) for pattern, file in files if pattern]
        return not signs or any(re.search(pattern.encode(), file.read_bytes()) for pattern, file in signs)


@dataclass(frozen=True, slots=True)
class Subject:
    """A run to record."""

    name: str
    release: Release
    nemesis: str
    options: Sequence[str]
    bugs: Sequence[Bug]


def _from_row(row: known.Row, *, is_set_aside: bool = False) -> Bug:
    return Bug(row.title, row.symptom, row.logged, row.crashed, is_set_aside)


def _repeat(fault: str, start: float = 3.0) -> str:
    return f"{fault}[start={start:g} every=3 duration=0.5]"


_KNOWN = {row.number: row for row in known.ROWS}
_RECOVERY = {row.number: row for row in recovery.ROWS}
_RESTART = "kill:one[start=8 every=15 duration=0.5]"
_ENCRYPTED = ["--workload=lifecycle", "--setting=sync_interval=always", "--setting=jetstream.key=splitbrain"]

SUBJECTS = (
    Subject(
        "etcd-set",
        _KNOWN[1].affected,
        _RESTART,
        ["--workload=set"],
        [_from_row(_KNOWN[1])],
    ),
    Subject(
        "etcd-compaction",
        _KNOWN[6].affected,
        _repeat("maintenance:compaction"),
        ["--workload=revisions", "--setting=experimental-compaction-batch-limit=1"],
        [_from_row(_KNOWN[6])],
    ),
    Subject(
        "etcd-defragmentation",
        _RECOVERY[2].affected,
        f"{_repeat('maintenance:compaction', start=2)},{_repeat('maintenance:defragmentation')}",
        ["--workload=lifecycle"],
        [_from_row(_RECOVERY[2], is_set_aside=True)],
    ),
    Subject(
        "nats-streams",
        Release("nats", "2.15.3"),
        _RESTART,
        _ENCRYPTED,
        [  # docs/found describes them
            Bug("A stream vanishes after a kill during its update", logged="checksums do not match"),
            Bug("A kill in a stream's deletion leaves its directory", logged=r"Missing stream metafile"),
            Bug(
                "A kill in a stream's creation leaves no checksum",
                logged="Missing stream checksum file",
                is_set_aside=True,
            ),
            Bug("A kill in the start leaves a test file", symptom=".*_test_"),
            Bug("An encrypted block lacks its key", logged="Error recreating stream.*corrupt state file"),
        ],
    ),
    Subject(
        "nats-purge",
        _RECOVERY[4].affected,
        _RESTART,
        [*_ENCRYPTED, "--seed=5"],  # the first seed with which the workload purges whole streams
        [_from_row(_RECOVERY[4], is_set_aside=True)],
    ),
    Subject(
        "influxdb",
        _RECOVERY[5].affected,
        _RESTART,
        ["--workload=set", "--setting=CACHE_BYTES=8192", "--setting=INDEX_LOG_BYTES=512"],
        [_from_row(_RECOVERY[5]), _from_row(_RECOVERY[6])],
    ),
    Subject(
        "redis",
        Release("redis", "8.8.0"),
        _RESTART,
        ["--workload=set", "--setting=appendonly=yes", "--setting=aof_tail=exposed"],
        [Bug("A power cut leaves zeros in the log", logged="Bad file format reading", is_set_aside=True)],
    ),
)
