"""Completes the files of an old run where that takes another of its files."""

from __future__ import annotations

from datetime import datetime, timedelta
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.faults.timeline import (
    find_unsurvivable_fault_times,
    is_node_exit_excused_by_fault,
    list_injected_faults,
)
from splitbrain.harness.history import History
from splitbrain.harness.records.run import Results, TestRecord
from splitbrain.harness.store.upgrade.messages import derive_error_code
from splitbrain.harness.verdict import Excuse

_SETUP_MAX = timedelta(minutes=5)
_UNSURVIVABLE = Excuse("exemption", "unsurvivable-fault", "The node need not survive the fault that hit it.")


def add_error_codes(test: TestRecord, history: History) -> History:
    """Return the run's history with the codes of its errors, which format 1 has only as words."""
    if test.history_format > 1:
        return history
    events = [
        replace(op, code=derive_error_code(str(op.error))) if op.error and op.error_code is None else op
        for op in history.ops
    ]
    return History(events, source=history.source, warnings=history.warnings, lines=history.lines)


def add_excuses(test: TestRecord, history: History, results: Results) -> None:
    """Give the crashes in `results` their excuses, which releases up to 0.4.0 did not store."""
    if test.history_format > 3 or not any(
        fault.kind_definition.safety_only for fault in list_injected_faults(history)
    ):
        return
    times = find_unsurvivable_fault_times(history)
    for crash in (one for one in results.problems if one.kind == "crash" and one.excuse is None):
        at = history.ops[-1].time / 1e9 if crash.at is None else crash.at
        if is_node_exit_excused_by_fault(times, crash.node or "", at):
            crash.excuse = _UNSURVIVABLE


def correct_outcome(test: TestRecord, results: Results) -> Results:
    """Return the results with `allowed` for permitted stale reads. The first release stored `invalid`."""
    failed = {verdict.checker for verdict in results.verdicts if verdict.valid != "valid"}
    is_allowed = (
        test.said is None
        and test.promise.startswith("Nothing about freshness")
        and results.outcome == "invalid"
        and failed == {"linearizable"}
        and not results.problems
    )
    return replace(results, outcome="allowed") if is_allowed else results


def estimate_start_time(test: TestRecord, history: History | None, directory: Path) -> datetime | None:
    """Return when the history began, which releases up to 0.7.0 did not store. Raises OSError or ValueError.

    That is the history's duration before its file was last written. If the file was copied since, the run's
    start stands in, which is too early by the length of the set-up. A simulated run has no such time.
    """
    started = datetime.fromisoformat(test.started)
    if started.tzinfo is None or history is None or not len(history) or test.world_traits.is_simulated:
        return None
    written = datetime.fromtimestamp((directory / "history.jsonl").stat().st_mtime, started.tzinfo)
    began = written - timedelta(microseconds=int(history.time[-1]) // 1000)
    return began if timedelta(seconds=-1) <= began - started <= _SETUP_MAX else started
