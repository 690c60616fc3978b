"""Chooses the entry of a log that explains why a process has ended.

Rules
-----
1. A report that ends a process with the observed status comes first, because a long dump may follow it.
2. Otherwise the most severe of the last entries counts: first a programming error or a critical line, then
   any other error, then a warning. Among equals the last one wins, unless an earlier one led to it.
3. An entry includes its stack, causes and hints. A line without a level is an error if its words say so.
4. A routine line or a usage text explains nothing, and the lines of a node's other processes come last.
5. A signal handler's lines only follow from the crash. The entry before them gives the message, and their
   stack gives the frame.
6. An entry that a healthy start of the node has logged too is no cause, whatever its level.
"""

from __future__ import annotations

import io
import math
import re
import zlib
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from enum import IntEnum
from typing import BinaryIO, Literal, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.log_errors.entries import Entry, join_supplements, read_last_entries
from splitbrain.harness.log_errors.formats import EXPECTED, GO_RUNTIME, search
from splitbrain.harness.log_errors.handlers import HandlerReport, find_handler_report
from splitbrain.harness.log_errors.messages import (
    is_about_failure,
    is_about_progress,
    mask_operands,
    shorten_name,
)
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.log_errors.severity import ROUTINE
from splitbrain.harness.log_errors.traces import Trace, build_record, find_traces, read_stack_after

_DUMP_BYTES = 8 << 20
_START_BYTES = 128 << 10
_TRACES_MAX = 50
_RECENT_ENTRIES = 30
_CASCADE_ERRORS = 3
_QUOTED_ENTRIES = 6
_BUG_ENTRIES = 5
"""A process that logs so many entries after a programming error may have survived it."""

_NETWORK = r"(?i)connection|unreachable|timed? ?out|deadline"
_CONSEQUENCE = r"PoisonError|JoinError|Any \{|cannot unwind|in a destructor"
"""The messages with which Rust passes on an earlier panic."""
_INTERRUPTION = r"^[\w.]*(?:Interrupt|Exit|Signal|Terminat)|\((?:Interrupt|SignalException)\)$"
"""The types of the exceptions by which programs leave their main loop on a signal."""
_QUOTED_SENTENCE = r""": '([^"\s']+(?:'s)? [^"\s]+ [^"]+)'\.?$"""
_FATAL_SIGNAL = r"SIG(?:ABRT|SEGV|BUS|ILL|FPE|TRAP)|status 13[2-69]"

_Severity = Literal["fatal", "error"] | None


class _Rank(IntEnum):
    SIDECAR = 0
    FAREWELL = 1
    WARNING = 2
    """Also a line of which neither a level nor its words tell how severe it is."""
    DISTANT = 3
    """A critical entry that is not among the last."""
    ERROR = 4
    CRITICAL = 5
    FATAL = 6


class Cause(NamedTuple):
    error: LoggedError
    last_line: str = ""
    is_go_runtime_failure: bool = False
    is_finding: bool = False
    """Whether the error would also be reported if the process had survived it."""
    severity: _Severity = None
    """It is "fatal" for a critical entry or an uncaught exception, and "error" for an entry of that level."""
    trace_name: str = ""
    """The name under which the search of the log finds the error. It lacks a signal handler's frame."""


def find_cause(
    file: BinaryIO,
    begin: int,
    status: str,
    node: str,
    nodes: Collection[str],
    is_sidecar: Callable[[str], bool],
    start_lines: Collection[int] = (),
) -> Cause:
    """Explain the exit of the process that wrote the log from the offset `begin` to its end.

    If the log has no explanation, the error is named after `status`. `start_lines` is the result of
    `hash_start_lines` for the node.
    """
    entries, traces, last_line = _read_end(file, begin)
    entries = join_supplements(entries)
    own = [entry for entry in entries if not is_sidecar(entry.lines[0].raw)]

    def explain(ignored: Collection[int]) -> tuple[Entry | None, LoggedError]:
        kept = [entry for entry in entries if _hash_entry(entry) not in ignored] if ignored else entries
        reports = [one for one in traces if _hash_entry(Entry(one.lines, "", one)) not in ignored]
        best = _choose_entry(kept, reports, status, is_sidecar)
        handler = find_handler_report([entry for entry in kept if not is_sidecar(entry.lines[0].raw)])
        if not (handler and _is_cause_of_exit(handler, best, status)):
            return best, _to_record(best, status, node, nodes, keeps_quote=True)
        best = best if best and best.trace else _find_entry_before(handler, status)
        return best, _add_handler_report(_to_record(best, status, node, nodes, keeps_quote=True), handler)

    best, error = explain(())
    if best and _hash_entry(best) in start_lines:
        name, (best, error) = error.name, explain(start_lines)
        error = replace(error, start_line_name=name)
    ending = build_record(
        "message", "", "", node, [entry.lines[0] for entry in own[-_QUOTED_ENTRIES:]]
    ).excerpt
    if ending.rpartition("\n")[2] not in error.excerpt:
        error = replace(error, last_entries=ending)
    trace = best.trace if best else None
    return Cause(
        error,
        last_line[:400].strip(),
        is_go_runtime_failure=trace is not None and trace.format is GO_RUNTIME,
        is_finding=trace is not None and trace.is_finding(),
        severity=_find_severity(best, status) if best else None,
        trace_name=trace.to_record(node, nodes).name if trace else "",
    )


def name_plain_cause(
    file: BinaryIO, begin: int, status: str, nodes: Collection[str], is_sidecar: Callable[[str], bool]
) -> str:
    """Name an exit by rules 1, 2 and 4 alone, and without any sentence that its message quotes."""
    entries, traces, _ = _read_end(file, begin)
    return _to_record(_choose_entry(entries, traces, status, is_sidecar), status, "", nodes).name


def _read_end(file: BinaryIO, begin: int) -> tuple[list[Entry], deque[Trace], str]:
    """Return the last entries, the last reports and the last line."""
    size = file.seek(0, 2)
    begin = max(begin if begin <= size else 0, size - _DUMP_BYTES)  # the log may have been shortened
    traces = deque(find_traces(file, begin), _TRACES_MAX)
    entries, last_line = read_last_entries(file, begin, traces)
    return entries, traces, last_line


def read_start(file: BinaryIO, begin: int) -> bytes:
    """Return the first output of the process that began to log at this offset."""
    file.seek(begin)
    return file.read(_START_BYTES)


def hash_start_lines(output: bytes) -> list[int]:
    """Return a hash of each entry in the output of a healthy start."""
    start = io.BytesIO(output)
    entries = join_supplements(read_last_entries(start, 0, [*find_traces(start, 0)])[0])
    return sorted({_hash_entry(entry) for entry in entries if entry.level not in ROUTINE})


def _hash_entry(entry: Entry) -> int:
    """Hash an entry without its numbers. Unlike in a name, a path counts, because it tells errors apart."""
    text = f"{entry.trace.message} {entry.trace.frame}" if entry.trace else entry.message
    return zlib.crc32(re.sub(r"\b[0-9a-fx]*\d[0-9a-f]*|\d+", "", text).encode(errors="replace"))


def _choose_entry(
    entries: Sequence[Entry], traces: Sequence[Trace], status: str, is_sidecar: Callable[[str], bool]
) -> Entry | None:
    candidates = [*_rank_entries(entries, status, is_sidecar)]
    candidates += [
        (_Rank.CRITICAL if search(_CONSEQUENCE, one.message) else _Rank.FATAL, Entry(one.lines, "", one))
        for one in reversed(traces)
        if one.format.kind != "exception" and one.is_fatal(status) and not is_sidecar(one.lines[0].raw)
    ]
    if "killed by" in status and "SIGABRT" not in status:  # the process may not have chosen to end
        is_trap = search(r"SIG(?:ILL|TRAP|SEGV)", status)
        candidates = [
            (rank, one)
            for rank, one in candidates
            if (rank == _Rank.FATAL and "SIGKILL" not in status)
            or (is_trap and rank == _Rank.CRITICAL and one.level == "critical")
        ]
    return max(candidates, key=lambda one: one[0])[1] if candidates else None


def _is_cause_of_exit(handler: HandlerReport, best: Entry | None, status: str) -> bool:
    """Return whether the handler's report is about this exit, and not about a child or an earlier signal."""
    if best and best.trace and best.trace.frame:
        return False  # a complete report needs nothing from the handler
    number = best.lines[0].number if best else 0
    if number >= handler.end:
        return False
    is_chosen = number >= handler.lines[0].number
    if search(_FATAL_SIGNAL, status):
        return bool(handler.frame) or (is_chosen and _find_entry_before(handler, status) is not None)
    return bool(handler.frame) and (is_chosen or math.isinf(handler.end))


def _find_entry_before(handler: HandlerReport, status: str) -> Entry | None:
    """Return a recent critical entry, or else the error directly before an abort."""
    ranked = [*_rank_entries(handler.before, status, lambda line: False)]
    if critical := [one for rank, one in ranked if rank == _Rank.CRITICAL]:
        return critical[0]
    recent = reversed(handler.before[-_BUG_ENTRIES:])
    last = next((one for one in recent if one.level not in ROUTINE and not one.is_farewell()), None)
    is_error = any(one is last for rank, one in ranked if rank == _Rank.ERROR or not one.level)
    return last if is_error and not search(r"SIG(?!ABRT)|status 13[^4]", status) else None


def _add_handler_report(error: LoggedError, handler: HandlerReport) -> LoggedError:
    if error.frame or not handler.frame:
        return error
    name = f"{error.name} (in {handler.frame})"
    report = build_record(error.kind, name, error.message, error.node, handler.lines, handler.frame)
    if 0 < error.line < report.line:
        return replace(report, line=error.line, excerpt=f"{error.excerpt}\n{report.excerpt}")
    return report


def _find_severity(entry: Entry, status: str) -> _Severity:
    if entry.is_farewell() or search(r"\bSIG(?:TERM|INT)\W*$", entry.message):
        return None
    if trace := entry.trace:
        if search(_INTERRUPTION, trace.message) or search(EXPECTED, trace.message):
            return None
        return "fatal" if entry.level == "critical" or trace.is_fatal(status) else "error"
    return "fatal" if entry.level == "critical" else "error" if entry.level == "error" else None


def find_bugs(file: BinaryIO, begin: int) -> Iterator[Trace]:
    """Yield the programming errors of the process that wrote the log from the offset `begin` to its end."""
    size = file.seek(0, 2)
    return filter(Trace.is_bug, find_traces(file, max(begin if begin <= size else 0, size - _DUMP_BYTES)))


def _rank_entries(
    entries: Sequence[Entry], status: str, is_sidecar: Callable[[str], bool]
) -> Iterator[tuple[_Rank, Entry]]:
    """Yield the entries that could explain an exit, the last one first."""
    own = [one for one in entries if not is_sidecar(one.lines[0].raw)]
    if not any(one.level for one in own):
        yield from ((_Rank.SIDECAR, one) for one in reversed(entries) if one.level in ("error", "critical"))
    later = 0
    until_error = 0  # unlike `later`, it does not depend on the routine lines at the end
    has_unmarked = False
    for entry in reversed(_drop_cascade(_drop_details(own))):
        if later > _RECENT_ENTRIES and entry.level != "critical":
            continue
        if entry.is_farewell():
            if entry.level in ("", "error", "critical"):
                yield _Rank.FAREWELL, entry
        elif entry.trace or search("[A-Za-z]", entry.message):
            rank = _rank_entry(entry, status, later, until_error)
            if rank == _Rank.ERROR and has_unmarked and not entry.trace and search(_NETWORK, entry.message):
                rank = _Rank.WARNING  # such errors are routine under faults
            if rank is not None:
                yield rank, entry
            later += 1
            until_error += bool(until_error or (rank and rank >= _Rank.ERROR))
            has_unmarked |= rank == _Rank.WARNING and not entry.level


def _rank_entry(entry: Entry, status: str, later: int, until_error: int) -> _Rank | None:
    """Rank an entry that is `later` entries before the log's end, and `until_error` before its last error."""
    if entry.level == "critical":
        return _Rank.CRITICAL if later <= _RECENT_ENTRIES else _Rank.DISTANT
    if trace := entry.trace:
        if trace.is_fatal(status) or (trace.is_finding() and until_error < _BUG_ENTRIES):
            return _Rank.CRITICAL
        return _Rank.WARNING if entry.level == "warn" and later else _Rank.ERROR
    is_failure = is_about_failure(mask_operands(entry.message))
    if entry.level == "error" or (not entry.level and is_failure):
        return _Rank.ERROR
    if entry.level in ROUTINE or (later and search(r"status 0\b", status)):
        return None
    if entry.level == "warn":
        return _Rank.WARNING if is_failure or not later else None
    return None if is_about_progress(entry.message) else _Rank.WARNING


def _drop_details(entries: Sequence[Entry]) -> list[Entry]:
    """Drop the critical lines directly after a critical failure, and the advice after a failed assertion."""
    kept = [*entries[:1]]
    has_levels = any(one.level for one in entries)
    for entry in entries[1:]:
        last = kept[-1]
        is_detail = last.level == entry.level == "critical" and (last.trace or is_about_failure(last.message))
        is_advice = has_levels and not entry.level and last.trace and last.trace.format.kind == "assertion"
        if entry.trace or not (is_detail or is_advice):
            kept.append(entry)
    return kept


def _drop_cascade(entries: list[Entry]) -> list[Entry]:
    """If each layer of the program has logged an error before it gave up, end the log at the first one."""
    *_, end = 0, *(at for at, one in enumerate(entries) if one.level in ("error", "critical") or one.trace)
    if not (end and entries[end].is_farewell()):
        return entries
    first, messages = end, set()
    for at in reversed(range(max(end - _RECENT_ENTRIES, 0), end)):
        one = entries[at]
        if first - at > 2 or one.trace or one.level == "critical" or search(_NETWORK, one.message):
            break
        if one.level == "error":
            first = at
            messages.add(mask_operands(one.message))
    return entries[: first + 1] if len(messages) >= _CASCADE_ERRORS else entries


def _to_record(
    entry: Entry | None, status: str, node: str, nodes: Collection[str], *, keeps_quote: bool = False
) -> LoggedError:
    """With `keeps_quote`, a sentence in single quotes is part of the name."""
    if entry is None:
        return build_record("message", status, status, node, [])
    if entry.trace:
        return entry.trace.to_record(node, nodes)
    stack = read_stack_after(entry.lines)
    frame = stack.frame if stack else ""
    message = re.sub(_QUOTED_SENTENCE, r": \1", entry.message) if keeps_quote else entry.message
    name = ", ".join(filter(None, (status, shorten_name(mask_operands(message, nodes)))))
    return build_record(
        "message", name + f" (in {frame})" * bool(frame), entry.message, node, entry.lines, frame
    )
