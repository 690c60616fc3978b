"""The result of checking a history, and how results combine.

A checker tests the promise that the system made, and returns one of four validities:

- `valid`: the promise was kept.
- `allowed`: the promise was kept, but the evidence shows an anomaly that a stronger promise would forbid.
- `unknown`: the checker timed out, crashed or had nothing to check. Such a history is never `valid`.
- `invalid`: the promise was broken.

Several verdicts combine to the worst of them, which is the latest in this list.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Literal

import msgspec

Validity = Literal["valid", "allowed", "unknown", "invalid"]

CONTROLLED = "controlled"
"""The key in `Verdict.details` that marks a liveness verdict as reliable on a saturated machine too,
because the same node repeatedly served a control request while the failed one waited."""
MISSED_DEADLINE = "missed deadline"
"""The key in `Evidence.details` for an outage's start, its end, and how long it may last, in seconds."""
CONTROL_SECONDS = "control seconds"
"""The key in `Verdict.details` for the length of a run without faults that could change the verdict."""
EXCUSED_BY = "excused by"
"""The key in `Verdict.details` that lists the kinds of problem, such as "crash", after which the violations
prove nothing."""
LIVENESS_EXCUSES = ("crowded", "speed", "client", "clock", "tracer", "probe", "switch")
"""The kinds of problem that excuse every verdict on liveness (`harness.reading.judge.doubts`)."""

TESTED = "tested"
UNTESTED = "untested"
"""The keys in `Verdict.details` for what the run did and did not test: a sentence, or a list of them."""

FINDINGS = "findings"
"""The key in `Verdict.details` for what breaks no promise, but deserves a look. It maps a title, which is the
same in every run, to a sentence."""

SAFETY_ONLY_FROM = "only safety from"
"""The key in `Verdict.details` that maps each node to the time of the first fault on it that no system has to
survive."""

UNSURVIVED_FROM = "nothing promised from"
"""The key in `Verdict.details` for the time, in seconds, of the first fault that the system is not built
for."""

UNSURVIVED_NODES_FROM = "nothing promised of nodes from"
"""The key in `Verdict.details` that maps each node that no other service uses to the time of such a fault."""

RECOVERY_EXEMPT_FROM = "recovery exempt from"
"""The key in `Verdict.details` for the time, in seconds, of the fault behind `Verdict.recovery_exempt`."""

OVERTIME = "overtime"
"""The key in `Verdict.details` for the sentence of a run whose faults went past its time limit."""
NO_TAKEOVER = "no-takeover"
"""The code of the doubt of a run in which a required takeover did not come."""
TAKEOVER_WAIT = "waited in vain for a takeover"
"""The key in `Verdict.details` for the seconds of the longest loss of replicas, in a run without takeover."""

OUTAGE_PROVEN_AT = "outage proven at"
"""The key in `Verdict.details` for the time, in seconds, by which a failure of liveness was certain. Nothing
that happened later excuses it."""

UNTESTED_RECOVERY = "untested recovery"
"""The key in `Verdict.details` for those sentences under `UNTESTED` that a failure to recover explains."""

LATE = "late checks"
"""The key in `Verdict.details` that maps each check which held only after a default bound to a sentence."""
ADVICE = "advice"
"""The key in `Evidence.details` for a sentence that says whether missing work may only be late."""

ROWS = "rows"
"""The key in `Evidence.details` that lists, for each unwanted row, the completions of its operations."""

BY_NODE = "by node"
"""The key in `Evidence.details` that maps each node to its final number of elements, or its final value."""

NEVER_RETURNED = "never returned"
"""The key in `Evidence.details` that lists the nodes on which a register's lost value stayed missing."""

UNACKNOWLEDGED = "unacknowledged"
"""The key in `Evidence.details` that marks a loss of writes which had been read, but never acknowledged."""
WRONG_BALANCE = "wrong balance"
"""The key in `Evidence.details` that marks a balance which a lost or a repeated transfer would explain."""
NEVER_SEEN_AGAIN = "never seen again"
"""The key in `Evidence.details` that marks a stale read of a write that no later read has either. It is not
called lost, because no read has missed it after a recovery."""

_RANK: dict[Validity, int] = {"valid": 0, "allowed": 1, "unknown": 2, "invalid": 3}


def pick_most_severe_validity(validities: Iterable[Validity]) -> Validity:
    """Return the most severe of the checkers' results in `validities`, or `valid` if there are none."""
    return max(validities, key=_RANK.__getitem__, default="valid")


class Evidence(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One anomaly, or one reason for an `unknown` verdict, small enough to check by hand.

    Programs should read `kind` and `operations`. The wording of `summary` may change between releases.
    """

    summary: str
    """One or two sentences that name the operations and explain why they conflict."""
    kind: str | None = None
    """The type of anomaly, for programs: lower-case words joined by hyphens, such as "stale-read". It stays
    the same when `summary` is reworded. Every built-in checker sets it; verdicts of version 0.1 have none."""
    operations: list[int] = []
    """The indices of the events that show the anomaly, into `History.ops`. The smallest set that was
    found."""
    accused: int | None = None
    """The index of the invocation that the summary blames. Without that operation, the others are
    consistent."""
    key: int | str | None = None
    """The key on which the anomaly occurred, if it concerns a single key."""
    details: dict[str, Any] = {}
    """Further data for programs, as JSON values. The keys depend on the checker. The report groups the events
    under "affected": the completions of all operations that anomalies of this kind hit."""


class Models(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The consistency models that a history was checked against, such as "serializable".

    docs/reference/transactions.md lists their names.
    """

    promised: list[str]
    """The models that the system promises. They decide the verdict."""
    held: list[str] = []
    """Stronger models that the history also satisfies."""
    broken: list[str] = []
    """Stronger models that the history violates. The system does not promise them."""


class Excuse(msgspec.Struct, frozen=True):
    """The reason why a failure does not make its run red. Only `harness.reading.judge` gives one."""

    kind: Literal["exemption", "doubt"]
    """An exemption was declared, and the run can pass. A doubt could not be ruled out, and it cannot."""
    rule: str
    """What applied, for programs: lower-case words joined by hyphens, such as "unless" or "crowded"."""
    reason: str
    """The same as a sentence."""


class Verdict(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The result of running one checker on one history.

    `valid` is the result, `summary` explains it in a sentence, and `evidence` lists the anomalies. Compare
    `valid` with a string, as in `verdict.valid == "valid"`: it is not a boolean.
    """

    checker: str
    """The name of the checker, as the report shows it: "linearizable", "set-full", ..."""
    valid: Validity
    """"valid", "allowed" (an anomaly that the promise permits), "unknown" (not decided) or "invalid"."""
    summary: str
    """One sentence that explains the result, with the most important counts."""
    evidence: list[Evidence] = []
    """The first few anomalies. `details` has the total counts."""
    details: dict[str, Any] = {}
    """Metrics for the report and for programs, as JSON values. The keys depend on the checker."""
    hoped: bool = False
    """Whether an `allowed` verdict violates a property that users rely on but the system does not promise."""
    recovery_exempt: bool = False
    """Whether the history has a fault after which the system does not promise to recover."""
    models: Models | None = None
    """The promised consistency models and, if they held, the results for stronger models."""
    outcome: Literal["safety", "liveness", "test"] = "safety"
    """What the verdict is about: a promise ("safety"), recovery after faults ("liveness"), or a test that
    proved nothing, for example because no fault took effect ("test"). No exemption excuses a "test"
    verdict."""
    excuse: Excuse | None = None
    """Why the judge did not count what the checker found. A checker leaves it None."""
    doubts: list[Evidence] = []
    """The parts of the history that the checker could not decide, even if it found violations in others. If
    those are excused, a doubt still keeps the run from passing."""


class Violation(msgspec.Struct, kw_only=True, frozen=True):
    """An online checker's report of the first event that breaks the promise.

    See `checkers.linearizability.online`.
    """

    event: int
    """The index of the event that breaks the promise."""
    kind: str
    """The name of the anomaly: "stale read", "lost update", ..."""
    summary: str
    """One sentence that explains the anomaly. The offline checker provides the full evidence."""
    key: int | str | None = None
