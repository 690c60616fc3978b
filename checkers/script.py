"""Reports whether the assertions of a scripted test held, so that its report has the test's outcome.

Verifies
    that the test's function returned without an exception, that no check of its requests failed, and that
    each fault took effect, unless it is optional.
Does not verify
    anything about the system that the test itself does not assert.
Algorithm and source
    The `cluster` fixture records the outcome as the completion of `script-end`: `{"failure": text or null}`.
    It also has "timeout" if the test waited in vain, or is `{"unfinished": why}`. Its "check" is a
    `RequestCheck`, so that judging a stored run imports no model of the user's. Its "leaders" are the
    answers to `leader()`, for the report. Complexity O(operations).

The test's requests are operations of the nemesis, so that the checkers of a background load do not see them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.checkers.faults import explain_ineffective_faults
from splitbrain.harness.faults.kinds import PartitionRecord
from splitbrain.harness.faults.operations import SCRIPT, SCRIPT_CALL, SCRIPT_END
from splitbrain.harness.faults.timeline import (
    OPTIONAL,
    Fault,
    find_unsurvivable_fault_times,
    list_injected_faults,
)
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.verdict import EXCUSED_BY, SAFETY_ONLY_FROM, UNTESTED, Evidence, Verdict


class RequestOperation(msgspec.Struct, omit_defaults=True):
    """One event of a test's request, as a model sees it."""

    process: int
    f: str
    key: str | None
    value: Any
    first_process: int | None = None


class RequestCheck(msgspec.Struct):
    """The result of a test's `cluster.check()`, or of the check at its end."""

    verdict: Verdict
    events: int
    """The length of the run's history at that time."""

    @property
    def has_passed(self) -> bool:
        return self.verdict.valid in ("valid", "allowed")

    def encode(self) -> Any:
        return msgspec.to_builtins(self, enc_hook=repr)


def reveal_requests(events: Iterable[Op]) -> list[Op]:
    """Return the events, with a test's requests as operations of clients. Raises msgspec.ValidationError."""
    revealed = []
    for event in events:
        value = event.value if event.f == SCRIPT_CALL and event.process == NEMESIS else None
        if not (isinstance(value, dict) and value.get("operation")):
            revealed.append(event)
            continue
        one = msgspec.convert(value["operation"], RequestOperation)
        kind: Any = value.get("type", "invoke") if event.error is None else "info"
        error = event.error or (value.get("result") if kind in ("fail", "info") else None)
        node = value.get("node")
        op = Op(event.index, event.time, kind, one.process, one.f, one.key, one.value, error, node)
        op.code, op.first_process = value.get("code"), one.first_process
        revealed.append(op)
    return revealed


@dataclass(frozen=True, slots=True)
class ScriptOutcome:
    """Checks that a scripted test ran to its end."""

    @property
    def name(self) -> str:
        return SCRIPT

    def check(self, history: History) -> Verdict:
        verdict = self._judge_test(history)
        is_unsurvivable = any(one.kind_definition.safety_only for one in list_injected_faults(history))
        if not is_unsurvivable or verdict.outcome == "liveness":  # the test's own wait counts after any fault
            return verdict
        details = {**verdict.details, SAFETY_ONLY_FROM: find_unsurvivable_fault_times(history)}
        return msgspec.structs.replace(verdict, details=details)

    def _judge_test(self, history: History) -> Verdict:
        done = [
            completed for _, completed in history.nemesis if completed is not None and completed.error is None
        ]
        cut_short = {"unfinished": "the run ended first. If its time was up, raise the keyword `time_limit`"}
        end: Any = next((one.value for one in done if one.f == SCRIPT_END), cut_short)
        check = msgspec.convert(end.get("check"), RequestCheck | None)
        if check is not None and check.verdict.valid == "invalid":
            return check.verdict
        if end.get("failure") is not None:
            evidence = Evidence(
                kind="failed-assertion", summary=end["failure"], details={"kind": end.get("test", "a test")}
            )
            return Verdict(
                checker=self.name,
                valid="invalid",
                outcome="liveness" if end.get("timeout") else "safety",
                details={EXCUSED_BY: ["client"]},
                summary=end["failure"].partition("\n")[0],
                evidence=[evidence],
            )
        if check is not None and not check.has_passed:
            return check.verdict
        if "unfinished" in end:
            summary = f"The test did not finish: {end['unfinished']}."
            return Verdict(checker=self.name, valid="unknown", outcome="test", summary=summary)
        if missed := _list_missed_faults(history):
            summary = (
                f"The test's {missed[0].kind} fault missed, so it tested nothing."
                f"{explain_ineffective_faults(missed)} If it may miss, give it the key `optional=true`."
            )
            return Verdict(checker=self.name, valid="unknown", outcome="test", summary=summary)
        if _has_only_idle_partitions(history):
            summary = (
                "No partition of the test dropped a packet, so no fault was tested. Send a request across it "
                "or let it last longer. A command on a node bypasses the links of `client`. If it may miss, "
                "write it as a `fault` with the key `optional=true`."
            )
            return Verdict(checker=self.name, valid="unknown", outcome="test", summary=summary)
        if check is not None and check.verdict.hoped:  # a loss that the promise permits
            return check.verdict
        calls = [one for one in done if one.f == SCRIPT_CALL]
        summary = f"The test's assertions held, after {_count_requests(calls)} of its own."
        if end.get("in fixture"):
            summary = (
                f"A fixture's cluster got {_count_requests(calls)}. Only pytest knows if its tests passed."
            )
        elif "during" in end:
            summary = f"The cluster got {_count_requests(calls)}, and was closed during {end['during']}."
        details = {}
        if check is not None:
            label = "Its check of them: " * (check.verdict.checker != SCRIPT)
            summary = f"{summary} {label}{check.verdict.summary}".rstrip()
            gaps = [check.verdict.details.get(UNTESTED)]
            if later := [one for one in calls if one.index >= check.events]:
                gaps.append(f"No model checked the {_count_requests(later)} after the last check().")
            if any(gaps):
                details[UNTESTED] = " ".join(map(str, filter(None, gaps)))
        elif calls and len(history.operations):
            details[UNTESTED] = (
                f"No model checked the test's own {_count_requests(calls)}: the promise was checked only for "
                "the background load. cluster.check() checks them."
            )
        return Verdict(checker=self.name, valid="valid", summary=summary, details=details)


def _list_missed_faults(history: History) -> list[Fault]:
    """Return the required faults that had no effect, became another action, or started at another moment."""
    return [
        fault
        for fault in list_injected_faults(history)
        if (label := (record := fault.record).planned_fault) and not label.startswith(OPTIONAL)
        if not record.has_taken_effect or record.substitute or (record.moment and record.missed)
    ]


def _has_only_idle_partitions(history: History) -> bool:
    """Return whether each fault was a partition that dropped no packet, and one of them was required."""
    records = [fault.record for fault in list_injected_faults(history)]
    if not all(isinstance(one, PartitionRecord) and one.dropped == 0 for one in records):
        return False
    return any(one.planned_fault and not one.planned_fault.startswith(OPTIONAL) for one in records)


def _count_requests(calls: list[Op]) -> str:
    return f"{len(calls)} request{'s' * (len(calls) != 1)}"
