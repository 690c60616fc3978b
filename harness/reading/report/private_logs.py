"""Collects the log lines that a report shows, and says whether the page itself may hold them.

A program may log any secret in any form. So its lines are in a private file beside the page, which loads
that file if it is there. The file is a script, because a page that is opened from disk can load nothing else.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.log_errors.traces import reread_error
from splitbrain.harness.reading.report.formatting import format_size
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.reading.report.story import Analysis


def has_private_logs(run: StoredRun) -> bool:
    """Return whether the run has logs of any program but splitbrain's own proconsul."""
    is_own = run.test is not None and run.system == "proconsul" and not (run.test.agent or run.test.adopted)
    return bool(run.logs) and not is_own


def collect_logs(analysis: Analysis) -> dict[str, Any]:
    """Return the logs for the page's scripts, and the lines of the errors that the results only name."""
    results = analysis.run.results
    errors = [*(one.error for one in results.problems if one.error), *results.log_findings] if results else []
    return {
        "logs": [
            {"node": log.node, "lines": log.lines, "levels": log.levels, "times": log.times, "path": log.path,
             "uncertain": log.uncertain, "gaps": {line: format_size(size) for line, size in log.gaps}}
            for log in analysis.logs
        ],
        "excerpts": {
            f"{one.node}:{one.line}": _read_excerpt(analysis.run, one)
            for one in errors
            if one.line and not one.excerpt
        },
    }  # fmt: skip


def _read_excerpt(run: StoredRun, error: LoggedError) -> str:
    with suppress(KeyError, OSError), dict(run.logs)[error.node].open("rb") as log:
        return run.secrets.hide_output(reread_error(log, error).excerpt)
    return ""
