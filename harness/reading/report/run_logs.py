"""Reads all logs of a run, and aligns them with its history."""

from __future__ import annotations

from datetime import datetime, timedelta

from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.reading.report import log_events, logs
from splitbrain.harness.reading.report.log_times import list_skewed_periods, read_timestamp
from splitbrain.harness.reading.report.run_files import StoredRun


def read_logs(run: StoredRun, focus: float | None) -> list[logs.Log]:
    """Read each node's log for the report.

    A long log is cut to its head, its tail, and the lines around `focus`, in seconds since the run began.
    """
    history = run.history
    seconds = float(history.time[-1]) / 1e9 if history is not None and len(history) else 0.0
    faults = list_injected_faults(history) if history is not None else []

    def read_logs_of_all_nodes(began: datetime | None) -> list[logs.Log]:
        return [
            logs.read(path, node, len(run.logs), began, seconds, skewed, focus, run.secrets)
            for node, path in run.logs
            for skewed in [[*list_skewed_periods(faults, node)]]
        ]

    found = read_logs_of_all_nodes(run.start_time)
    is_unplaced = not any(at is not None for log in found for at in log.times)
    began = _find_virtual_start_time(run, found) if run.steps and is_unplaced else None
    return found if began is None else read_logs_of_all_nodes(began)


def _find_virtual_start_time(run: StoredRun, found: list[logs.Log]) -> datetime | None:
    """Return the time that the nodes' clocks showed when a simulated run began, or None if it is unknown.

    The store does not record this time, so it is derived from an election that appears both in the protocol
    trace, in seconds since the run began, and in the logs `found`, with a timestamp.
    """
    traced: dict[tuple[str, str, int], float] = {}
    for step in run.steps:
        traced.setdefault((step.node, step.role, step.term), step.at)
    starts = []
    patterns = run.leadership.list_log_patterns()
    for log in found:
        for line in log.lines:
            role = log_events.parse_role_change(line, patterns)
            # A node can enter other roles several times in a term.
            if role is None or role[0] not in ("leader", "candidate"):
                continue
            if (log.node, *role) in traced and (moment := read_timestamp(line)):
                starts.append((traced[log.node, *role], moment))
    if not starts:
        return None
    at, moment = min(starts)  # the first is the least likely to be under a clock fault
    return moment - timedelta(seconds=at)
