"""The contents of a run's test.json and verdicts.json."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Literal

import msgspec

from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.records import formats
from splitbrain.harness.records.exits import ExitRecord
from splitbrain.harness.records.leadership import LeadershipRecord
from splitbrain.harness.records.options import Options, Roles
from splitbrain.harness.records.promises import MembershipBounds, Promise
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.records.standings import Standing, count_outcome, is_open
from splitbrain.harness.records.world_traits import WorldTraits, get_built_in_traits
from splitbrain.harness.verdict import Excuse, Verdict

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
"""The outcomes of runs that kept every promise. `allowed` means an anomaly that only a stronger promise
forbids, such as stale reads where freshness is not promised."""

FAILED: frozenset[Outcome] = frozenset({"invalid", "crashed", "no liveness"})
"""Outcomes that are evidence against the system. Those in neither `KEPT` nor `FAILED` are inconclusive."""


class FaultChartStyleRecord(msgspec.Struct, kw_only=True):
    """The style in which charts draw one type of fault, as a shaded band.

    `start` and `stop` list the nemesis operations that begin and end the band.
    """

    name: str
    start: list[str]
    stop: list[str]
    colour: str


class AdapterAndWorldPropertiesRecord(msgspec.Struct, kw_only=True):
    """The properties of the adapter and the world that affect a run's verdict, as stored in test.json.

    They allow a stored run to be checked without importing its adapter (see `harness.run_view`).
    """

    promise: Promise | None
    recovery_bound: float
    fault_seconds: float
    membership: MembershipBounds | None
    replicated: bool
    capabilities: list[str]
    """The capabilities of the world and the adapter."""
    works_without_messages: bool = False
    origins: dict[str, str] = {}
    """Where each time bound comes from, by its key (`declared.describe_bound`). Empty before format 4."""
    recovery_limit: float | None = None
    """The longest wait for a system whose `recovery_bound` is only a default. None before format 4."""


class VerdictSettingsRecord(msgspec.Struct, kw_only=True):
    """The settings of a run's nemesis and final phase that affect its verdict, as stored in test.json."""

    final: bool
    """Whether the run was to end with final operations and a comparison of the replicas."""
    safety_only: bool
    """Whether the faults went beyond what a system has to recover from."""
    asked: list[list[str]]
    """Groups of fault kinds. At least one fault of each group had to take effect."""
    evidence: bool = False
    """Whether the run collected the evidence that a pass needs."""
    collects_evidence: bool = True
    """False if the run's release could not collect such evidence."""
    judges_convergence: bool = True
    """False if the run's release did not wait until replicas that differ could be told from lost writes."""
    judges_mismatches: bool = True
    """False if the clients of the run's release could report a mismatch after a stale read."""


class CapacityRecord(msgspec.Struct, frozen=True, kw_only=True):
    """What the set-up measured in order to choose the run's rate."""

    rate: float
    """The most operations per second that succeeded."""
    clients: int
    """The number of concurrent clients with which they did."""
    latency: float
    """The seconds that one of those operations took on average."""
    has_backlog: bool = False
    """Whether `rate` includes the wait for an application's workers."""
    cold_latency: float = 0.0
    """The `latency` before the clients and the system had warmed up, or 0 if they did not need to."""


class TestRecord(Spec, frozen=True, kw_only=True):
    """The contents of test.json: a run's `Spec`, the command that repeats it, and the facts needed to check
    it."""

    __test__ = False  # otherwise pytest would collect this class as a test

    format: int = formats.TEST
    history_format: int = formats.HISTORY
    trace_format: int = formats.TRACE
    name: str
    """The test's name in the store, such as "register-partition"."""
    started: str
    """Local time with offset, ISO 8601."""
    cluster_started: str | None = None
    """The cluster's time at which the history began, in ISO 8601. It aligns the logs with the history."""
    command: list[str]
    """The command that reproduces the run, including its seed."""
    adopted: bool = False
    """Whether the system was already running on the nodes."""
    promise: str
    """What the system promises of this workload under these options, with its source."""
    marks: list[FaultChartStyleRecord]
    """The faults that the nemesis knows, and how to draw them."""
    skipped: dict[str, str] = msgspec.field(default_factory=dict)
    """Faults that this world cannot do, and why."""
    fallback: str = ""
    """Why the machine could not run real processes, if the run was simulated for that reason."""
    besides: list[str] = msgspec.field(default_factory=list)
    """The nodes' capabilities beyond those of their world, if a fault may have needed them."""
    forbidden: dict[str, str] = msgspec.field(default_factory=dict)
    """Why the nodes lack each further capability."""
    shaped_by: str | None = None
    """The mechanism that loses and delays packets, if a fault needs one and the world has several."""
    drawn: list[str] = msgspec.field(default_factory=list)
    """Those of the settings in `extra` that the seed has drawn."""
    versions: dict[str, str] = msgspec.field(default_factory=dict)
    """The versions of splitbrain, Python, the kernel and, if it reports one, the system; and the checked-out
    commit."""
    said: AdapterAndWorldPropertiesRecord | None = None
    judging: VerdictSettingsRecord | None = None
    roles: Roles = msgspec.field(default_factory=Roles)
    requests: dict[str, str] = msgspec.field(default_factory=dict)
    """The HTTP method and path of each of the workload's requests in a system file, for the report."""
    activity: str = ""
    """What the workload's clients do."""
    drives_application: bool = False
    """Whether the workload sends a system file's `[operations]`."""
    client_functions: list[str] = msgspec.field(default_factory=list)
    """The functions that the workload needs of a client program."""
    leadership: LeadershipRecord = LeadershipRecord()
    own_world: WorldTraits | None = None
    """The traits of a user's world."""
    capacity: CapacityRecord | None = None
    """If the set-up has measured it, `rate`, `operation_timeout` and `command` have the chosen values."""

    @property
    def world_traits(self) -> WorldTraits:
        return self.own_world or get_built_in_traits(self.world)

    def build_system_options(self, nodes: Sequence[str], *, adopted: bool = False) -> Options:
        return replace(super().build_system_options(nodes, adopted=adopted), roles=self.roles)


UNCLASSIFIED = "unclassified"
"""The code of a problem of which only the text is known, such as an exception in an adapter."""
CUT_OFF = "cut-off"
"""The code of the problem "interrupted" if the end of a hunt's budget has stopped the run."""
UNCONFIRMED = "unconfirmed-image"
"""The code of the doubt about a crash image that has failed too late in a budget to be confirmed."""


class ProblemRecord(msgspec.Struct, kw_only=True):
    """A failure seen during a run, as stored in verdicts.json. See `harness.run.problems.Problem`."""

    kind: str
    message: str
    at: float | None = None
    """For a crash, the seconds since the first operation."""
    code: str | None = None
    node: str | None = None
    status: str | None = None
    detail: str | None = None
    error: LoggedError | None = None
    exits: tuple[ExitRecord, ...] = ()
    excuse: Excuse | None = None
    """Why the judge did not count the problem. None before format 4."""

    def __post_init__(self) -> None:
        if self.code is None:
            self.code, self.detail = UNCLASSIFIED, self.detail or self.message.strip().partition("\n")[0]


class FailureRecord(msgspec.Struct, kw_only=True):
    """One symptom of a hunt's run, with its own evidence. See `harness.campaigns.night.causes`."""

    symptom: str
    """The failure's key."""
    evidence: str
    at: float = 0.0
    """The earliest time at which it may have happened, in seconds; the run's end if it has no time."""
    seen: float = 0.0
    """The time at which it showed."""
    follows: str = ""
    """The symptom of which it is probably a consequence, or "" if it is a cause."""


class Results(msgspec.Struct, kw_only=True):
    """The contents of verdicts.json: a run's outcome, verdicts and problems."""

    format: int = formats.VERDICTS
    outcome: Outcome
    summary: str
    """The most severe reason for the outcome, in one sentence."""
    verdicts: list[Verdict]
    problems: list[ProblemRecord]
    operations: int
    """The number of client operations."""
    counts: dict[str, dict[str, int]]
    """Per function: how many ended "ok", "fail", "info", and how many were left "open"."""
    seconds: float
    """The time from the first event to the last."""
    tested: list[str] = []
    """What the run has shown, in one sentence each."""
    untested: list[str] = []
    """What the run could not show, in one sentence each."""
    log_findings: list[LoggedError] = []
    """The errors that nodes logged and survived, one for each name. They do not affect the outcome."""
    tolerated: list[ProblemRecord] = []
    """The exits and logged errors that a restart policy or `[logs] ignore` covers, each with its excuse."""
    failures: list[FailureRecord] = []
    """For a hunt's run, its symptoms with the causes first, or else why it has no verdict."""
    standings: list[Standing] = []
    """What the project's kept failures said about each red key."""
    hint: str = ""
    """A change to the test's options that may remove the failure. It never affects the outcome."""

    @property
    def summary_with_hint(self) -> str:
        """The summary, with the hint in its first line, which is all that some listings show."""
        first, newline, rest = self.summary.partition("\n")
        return f"{first.removesuffix('.')}. Hint: {self.hint}{newline}{rest}" if self.hint else self.summary

    @property
    def is_open(self) -> bool:
        """Whether the run has failed, and only with open failures."""
        return is_open(self.standings)

    @property
    def counted_outcome(self) -> Outcome:
        """The outcome for exit codes, in which an open failure is `allowed`."""
        return count_outcome(self.outcome, self.standings)

    @property
    def is_red(self) -> bool:
        """Whether the run has a failure that is new or back again."""
        return self.counted_outcome in FAILED
