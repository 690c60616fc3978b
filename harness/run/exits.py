"""Reports processes that exited although no fault ended them, lost nodes, and errors in the logs."""

from __future__ import annotations

import io
from collections import Counter
from collections.abc import Collection, Iterator
from typing import BinaryIO, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.log_errors.causes import Cause, find_cause
from splitbrain.harness.log_errors.formats import GO_RUNTIME
from splitbrain.harness.log_errors.lines import LogLine, read_raw_lines
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.log_errors.traces import build_record, find_traces
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.systems.log_patterns import LogPatterns
from splitbrain.harness.worlds import Cluster, Exit

_NAMES_MAX = 20
_FURTHER_ERRORS = f"Further errors, beyond the first {_NAMES_MAX} kinds"


class _Crash(NamedTuple):
    exit: Exit
    seconds: float | None
    cause: Cause


class CrashTracker:
    """A record of the nodes' unexpected exits, with the time and the cause of each."""

    def __init__(self, patterns: LogPatterns | None = None) -> None:
        self._patterns = patterns or LogPatterns()
        self._crashes: list[_Crash] = []
        self._offsets: dict[str, int] = {}
        """Where the output of each node's current process begins in its log."""

    def record_exit(self, cluster: Cluster, exit_: Exit, seconds: float | None) -> None:
        """Record an exit that happened `seconds` after the first operation."""
        node = exit_.node
        with _open_log(cluster, node) as log:
            if not (exit_.expected or exit_.lost):
                begin = self._offsets.get(node, 0)
                cause = find_cause(log, begin, exit_.status, node, cluster.nodes, self._patterns.is_sidecar)
                self._crashes.append(_Crash(exit_, seconds, cause))
            self._offsets[node] = log.seek(0, 2)

    def report_crashes(self, cluster: Cluster, problems: Problems) -> None:
        """Add a problem for each lost node, each kind of crash, and each other kind of error in the logs."""
        for exit_ in (Counter(cluster.exits) - Counter(one.exit for one in self._crashes)).elements():
            if exit_.lost:
                message = f"{exit_.node} was {exit_.status}"
                problems.add("injection", message, code="node-lost", node=exit_.node, status=exit_.status)
            elif not exit_.expected:  # it came before the subscription
                self._offsets.pop(exit_.node, None)
                self.record_exit(cluster, exit_, None)
        # A node that exits in the same way after each restart counts as one crash.
        groups: dict[tuple[str, str, str], list[_Crash]] = {}
        for crash in self._crashes:
            groups.setdefault((crash.exit.node, crash.exit.status, crash.cause.error.name), []).append(crash)
        for crashes in groups.values():
            _report_crash(cluster, crashes, problems)
        for error in self._group_errors(cluster, {name for _, _, name in groups}):
            message = f"{error.node} logged at line {error.line}: {error.title}"
            if error.kind == "pattern":
                problems.add(
                    "violation", message, code="log-pattern", node=error.node, detail=error.name, error=error
                )
            else:
                problems.add("logged", message, code=error.kind, node=error.node, error=error)

    def _group_errors(self, cluster: Cluster, crash_names: Collection[str]) -> list[LoggedError]:
        """Return the first error of each name in the nodes' logs, with its count."""
        first: dict[str, LoggedError] = {}
        counts: Counter[str] = Counter()
        for error in (one for node in cluster.nodes for one in self._find_errors(cluster, node)):
            if error.name not in crash_names:
                if len(first) >= _NAMES_MAX and error.name not in first and error.kind != "pattern":
                    error = replace(error, name=_FURTHER_ERRORS, message=_FURTHER_ERRORS, frame="")
                first.setdefault(error.name, error)
                counts[error.name] += 1
        return [replace(error, count=counts[name]) for name, error in first.items()]

    def _find_errors(self, cluster: Cluster, node: str) -> Iterator[LoggedError]:
        patterns = self._patterns
        was_held = any(one.was_held for one in cluster.exits if one.node == node)
        with _open_log(cluster, node) as log:
            ignored: set[int] = set()
            for trace in find_traces(log):
                is_finding = trace.is_bug() and not (was_held and trace.format is GO_RUNTIME)
                # Other threads may write between the frames, so only the message is exempt from `fail`.
                own = (one for one in trace.lines if trace.message in one.text)
                failing = [one.number for one in own if patterns.find_failing_pattern(one.raw)]
                if is_finding or failing:
                    error = trace.to_record(node, cluster.nodes)
                    texts = {text for one in trace.lines for text in (one.text, one.raw)}
                    if any(map(patterns.is_ignored, (error.name, *texts))):
                        ignored.update(failing)
                    elif is_finding:
                        yield error
            for number, raw in read_raw_lines(log) if patterns.fail else ():
                if number not in ignored and (pattern := patterns.find_failing_pattern(raw)) is not None:
                    name = f"A log matches “{pattern}”"
                    yield build_record("pattern", name, raw, node, [LogLine(number, raw, raw)])


def _report_crash(cluster: Cluster, crashes: list[_Crash], problems: Problems) -> None:
    exit_, seconds, cause = crashes[0]
    node, status, error = exit_.node, exit_.status, replace(cause.error, count=len(crashes))
    if cause.is_go_runtime_failure and all(one.exit.was_held for one in crashes):
        message = (
            f"{node} ended with a fatal error of Go's runtime after a goroutine was held. "
            f"The tracer may have caused it, so this proves nothing: {error.title}"
        )
        problems.add("tracer", message, seconds, code="runtime-failed", node=node)
        return
    times = f" {error.count} times" if error.count > 1 else ""
    words = f"{node}| {error.title}" if error.line else "and logged no reason"
    message = f"{node} ended on its own{times}: {status} (log: {cluster.get_log_path(node)}) {words}"
    problems.add(
        "crash",
        message,
        seconds,
        code="exited",
        node=node,
        status=status,
        detail=cause.last_line,
        error=error,
    )


def _open_log(cluster: Cluster, node: str) -> BinaryIO:
    """Open a node's log. A node that never ran has an empty one."""
    try:
        return cluster.get_log_path(node).open("rb")
    except OSError:
        return io.BytesIO()
