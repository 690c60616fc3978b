"""The contents of a run's test.json and verdicts.json."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

import msgspec

from splitbrain.harness.store import formats
from splitbrain.harness.store.spec import Spec
from splitbrain.harness.systems import MembershipBounds, Promise
from splitbrain.harness.verdict import Verdict

Outcome = Literal[
    "valid", "allowed", "invalid", "unknown", "no liveness", "crashed", "injection failed", "setup failed"
]

EXIT_CODES: Mapping[Outcome, int] = {
    "valid": 0,
    "allowed": 0,
    "invalid": 1,
    "unknown": 2,
    "no liveness": 3,
    "crashed": 4,
    "injection failed": 5,
    "setup failed": 5,
}

KEPT: frozenset[Outcome] = frozenset({"valid", "allowed"})
"""Outcomes of runs in which every promise was kept. `allowed`: something was seen that a stronger promise
would forbid, as stale reads where nobody promised fresh ones."""

FAILED: frozenset[Outcome] = frozenset({"invalid", "crashed", "no liveness"})
"""Outcomes that are evidence against the system. Those that are neither kept nor failed show nothing."""

FORMAT = formats.TEST


class MarkRecord(msgspec.Struct, kw_only=True):
    """How to draw one kind of fault: shaded from an event of `start` to the next one of `stop`."""

    name: str
    start: list[str]
    stop: list[str]
    colour: str


class SaidRecord(msgspec.Struct, kw_only=True):
    """What the system and the world said of themselves that the run is judged by. So it can be judged where
    nobody has the adapter (`harness.store.recorded_system`)."""

    promise: Promise | None
    recovery_bound: float
    fault_seconds: float
    membership: MembershipBounds | None
    replicated: bool
    capabilities: list[str]
    """Of the world."""


class JudgingRecord(msgspec.Struct, kw_only=True):
    """What the verdict depends on besides the `Spec` and the `SaidRecord`."""

    final: bool
    """Whether the run was to end with final operations and a comparison of the replicas."""
    safety_only: bool
    """Whether the faults went beyond what a system has to recover from."""
    asked: list[list[str]]
    """Groups of fault kinds. At least one fault of each group had to take effect."""


class TestRecord(Spec, frozen=True, kw_only=True):
    """test.json: the run's `Spec`, how to repeat the run, and what its verdict depends on."""

    __test__ = False  # pytest takes classes named Test... for its own

    format: int = 1
    """`FORMAT` once the run has started."""
    history_format: int = formats.HISTORY
    trace_format: int = formats.TRACE
    name: str
    """"register-partition"."""
    started: str
    """Local time with offset, ISO 8601."""
    command: list[str]
    """The argv that reproduces the run, its seed spelt out."""
    adopted: bool = False
    """Whether the system had been running on them."""
    promise: str
    """What the system promises of this workload under these options, with its source."""
    marks: list[MarkRecord]
    """The faults that the nemesis knows, and how to draw them."""
    skipped: dict[str, str] = msgspec.field(default_factory=dict)
    """Faults that this world cannot do, and why."""
    besides: list[str] = msgspec.field(default_factory=list)
    """What the nodes could do beyond their world's own capabilities, if a fault may have needed it."""
    forbidden: dict[str, str] = msgspec.field(default_factory=dict)
    """What kept them from others of these, by capability."""
    shaped_by: str | None = None
    """What loses and delays packets between nodes, if a fault does and the world has a choice."""
    drawn: list[str] = msgspec.field(default_factory=list)
    """Those of the settings in `extra` that the seed has drawn."""
    versions: dict[str, str] = msgspec.field(default_factory=dict)
    """Of splitbrain, Python, the kernel, the commit that is checked out, and the system, if it tells one."""
    said: SaidRecord | None = None
    judging: JudgingRecord | None = None


class ProblemRecord(msgspec.Struct, kw_only=True):
    """Trouble with the run itself; `kind` as in `harness.run.problems.Problem`."""

    kind: str
    message: str
    at: float | None = None
    """Of a crash: seconds since the first operation."""


class Results(msgspec.Struct, kw_only=True):
    """verdicts.json: what came out."""

    format: int = formats.VERDICTS
    outcome: Outcome
    summary: str
    """One plain sentence: the weightiest reason for the outcome."""
    verdicts: list[Verdict]
    problems: list[ProblemRecord]
    operations: int
    """Invocations of clients."""
    counts: dict[str, dict[str, int]]
    """Per function: how many ended "ok", "fail", "info", and how many were left "open"."""
    seconds: float
    """From the first event to the last."""
