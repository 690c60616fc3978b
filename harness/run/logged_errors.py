"""Reports the errors in the nodes' logs that did not crash them, once for each name.

A panic, a failed assertion, a sanitizer's report, a null pointer, and a bad index, key or type are findings.
So is a general exception, such as `ValueError`, unless its message names something that faults cause. An I/O
exception or an exception class of the system's own is none. An abort or a fatal error during a graceful stop
is a finding, but a nonzero exit status after SIGTERM is not. verdicts.json lists an error that `[logs]
ignore` matches under `tolerated`.
"""

from __future__ import annotations

import io
import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace as replace_fields
from itertools import islice
from typing import BinaryIO, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.log_errors.formats import GO_RUNTIME
from splitbrain.harness.log_errors.lines import LogLine, read_raw_lines
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.log_errors.traces import Trace, build_record, find_traces
from splitbrain.harness.reading.judge.restarts import IGNORED
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.store.upgrade.crash_names import name_trace_as_before
from splitbrain.harness.support.secrecy import Secrets
from splitbrain.harness.support.secrecy.process import keep_out_of_names
from splitbrain.harness.worlds import Cluster

_NAMES_MAX = 20
_FURTHER_ERRORS = f"Further errors, beyond the first {_NAMES_MAX} kinds"


class FailedStop(NamedTuple):
    error: LoggedError
    names: list[str]
    """The names that a pattern of `ignore` may match."""


class _Found(NamedTuple):
    error: LoggedError
    ignored_by: str | None
    """The pattern of `ignore` that matches the error."""


class LogScanner:
    """The search of a run's logs with a system's patterns. No error's name has one of the `secrets`."""

    def __init__(self, patterns: LogPatterns, secrets: Secrets | None) -> None:
        self._patterns, self._secrets = patterns, secrets
        self._sizes: dict[str, list[tuple[int, float]]] = {}
        """For each node, the size of its log as each fault began, with that time in seconds."""

    def mark_fault(self, cluster: Cluster, seconds: float) -> None:
        """Note which lines precede a fault, so that the fault cannot excuse them."""
        for node in cluster.nodes if self._patterns.fail else ():
            with open_log(cluster, node) as log:
                self._sizes.setdefault(node, []).append((log.seek(0, 2), seconds))

    def _find_latest_time(self, cluster: Cluster, errors: Iterable[LoggedError]) -> float | None:
        """Return a time by which one of the errors had been logged, if that was before a fault."""
        times = []
        for error in errors:
            with open_log(cluster, error.node) as log:
                offset = sum(map(len, islice(log, error.line - 1)))
            times += [seconds for size, seconds in self._sizes.get(error.node, ()) if size > offset]
        return math.nextafter(min(times), -math.inf) if times else None

    def report_errors(
        self,
        cluster: Cluster,
        problems: Problems,
        failed_stops: Iterable[FailedStop],
        crash_names: Collection[str],
    ) -> None:
        """Add a problem for each name among the logged errors and `failed_stops`, unless a crash has it."""
        matches: dict[str, dict[str, LoggedError]] = {}
        """For each pattern of `fail`, its first match on each node."""

        def find_errors() -> Iterator[_Found]:
            for one in self._find_errors(cluster, failed_stops):
                if one.error.kind == "pattern" and one.error.node in problems.third_party:
                    one = one._replace(error=replace(one.error, name=f"{one.error.name}, of a third party"))
                if one.error.kind == "pattern" and one.ignored_by is None:
                    matches.setdefault(one.error.name, {}).setdefault(one.error.node, one.error)
                if one.error.name not in crash_names:
                    yield one

        with keep_out_of_names(self._secrets):
            errors = _group_by_name(find_errors())
        for error, ignored_by in errors:
            node, message = error.node, f"{error.node} logged at line {error.line}: {error.title}"
            if ignored_by is not None:
                problems.add("logged", message, code=IGNORED, node=node, detail=ignored_by, error=error)
            elif error.kind == "pattern" and node not in problems.third_party:
                at = self._find_latest_time(cluster, matches[error.name].values())
                problems.add(
                    "violation", message, at, code="log-pattern", node=node, detail=error.name, error=error
                )
            else:
                problems.add("logged", message, code=error.kind, node=node, error=error)

    def find_ignoring_pattern(self, trace: Trace, cluster: Cluster, node: str) -> str | None:
        """Return the pattern of `ignore` that matches a line or a name of the report, if there is one."""
        if not self._patterns.ignore:
            return None
        texts = [text for one in trace.lines for text in (one.text, one.raw)]
        for secrets in (self._secrets, None):  # a pattern may have been copied from a name with a secret
            with keep_out_of_names(secrets):
                texts += trace.to_record(node, cluster.nodes).name, name_trace_as_before(trace, cluster.nodes)
        return self._match_ignore(texts)

    def _match_ignore(self, texts: Iterable[str]) -> str | None:
        return next(filter(None, map(self._patterns.find_ignoring_pattern, texts)), None)

    def _find_errors(self, cluster: Cluster, failed_stops: Iterable[FailedStop]) -> Iterator[_Found]:
        for error, names in failed_stops:
            yield _Found(error, self._match_ignore([*names, *error.excerpt.splitlines()]))
        for node in cluster.nodes:
            yield from self._search_log(cluster, node)

    def _search_log(self, cluster: Cluster, node: str) -> Iterator[_Found]:
        match_fail = replace_fields(self._patterns, ignore=()).find_failing_pattern
        was_held = any(one.was_held for one in cluster.exits if one.node == node)
        with open_log(cluster, node) as log:
            ignored: set[int] = set()
            for trace in find_traces(log):
                is_finding = trace.is_finding() and not (was_held and trace.format is GO_RUNTIME)
                # Other threads may write between the frames, so only the message is exempt from `fail`.
                failing = [
                    one.number for one in trace.lines if trace.message in one.text and match_fail(one.raw)
                ]
                if is_finding or failing:
                    if ignored_by := self.find_ignoring_pattern(trace, cluster, node):
                        ignored.update(failing)
                    if ignored_by or is_finding:
                        yield _Found(trace.to_record(node, cluster.nodes), ignored_by)
            for number, raw in read_raw_lines(log) if self._patterns.fail else ():
                if number not in ignored and (pattern := match_fail(raw)) is not None:
                    name = f"A log matches “{pattern}”"
                    error = build_record("pattern", name, raw, node, [LogLine(number, raw, raw)])
                    yield _Found(error, self._patterns.find_ignoring_pattern(raw))


def _group_by_name(errors: Iterable[_Found]) -> list[_Found]:
    """Return the first error of each name, with its count. Ignored errors are counted apart."""
    first: dict[tuple[str, bool], _Found] = {}
    counts: Counter[tuple[str, bool]] = Counter()
    for error, ignored_by in errors:
        is_ignored = ignored_by is not None
        # Each kind has its own limit, so that a flood of exceptions hides no panic.
        names = sum(one.error.kind == error.kind for key, one in first.items() if key[1] == is_ignored)
        if names >= _NAMES_MAX and (error.name, is_ignored) not in first and error.kind != "pattern":
            error = replace(error, name=_FURTHER_ERRORS, message=_FURTHER_ERRORS, frame="")
        first.setdefault((error.name, is_ignored), _Found(error, ignored_by))
        counts[error.name, is_ignored] += 1
    return [one._replace(error=replace(one.error, count=counts[key])) for key, one in first.items()]


def open_log(cluster: Cluster, node: str) -> BinaryIO:
    """Open a node's log. A node that never ran has an empty one."""
    try:
        return cluster.get_log_path(node).open("rb")
    except OSError:
        return io.BytesIO()
