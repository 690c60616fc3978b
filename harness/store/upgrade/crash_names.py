"""The names that releases 0.3.0 and 0.4.0 gave to errors, which scripts, images and `ignore` patterns hold.

Such a name may come from any line near the end of a log, so it cannot be derived from today's name. This
module keeps the rules of 0.3.0 where they differ from today's. Do not improve them.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from typing import BinaryIO

from msgspec import structs

from splitbrain.harness.log_errors import formats
from splitbrain.harness.log_errors.causes import name_plain_cause
from splitbrain.harness.log_errors.formats import get_value, search
from splitbrain.harness.log_errors.lines import (
    LogLine,
    find_marked_lines,
    format_fields,
    parse_fields,
    read_raw_lines,
)
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.log_errors.traces import Trace, build_record, parse_reports, remove_variable_words

_FORMATS = (
    *(formats.PYTHON, formats.RUST, formats.GO_RUNTIME, formats.GO, formats.GO_RACE, formats.C_RACE),
    *(formats.SANITIZER, formats.UNDEFINED_BEHAVIOUR, formats.JAVA, formats.NODE),
    replace(
        formats.ERLANG,
        frame=formats.ERLANG.frame + r"|\{([a-z'][\w'.]*),([a-z'][\w'/-]*),(?:\d+,)?(?=\[|$)",
        lead=0,
    ),
    replace(
        formats.C_ASSERTION,
        markers=(*formats.C_ASSERTION.markers, "Check failed: ", "Invariant failure"),
        header=formats.C_ASSERTION.header + r"|((?:Failing assertion|Check failed|Invariant failure): .+)",
    ),
    *(formats.C_ABORT, formats.SIGNAL_HANDLER),
)
_LEVEL = (
    r"\[(TRACE|DEBUG|INFO|WARN|WARNING|ERR|ERROR|TRC|DBG|INF|WRN|FTL|debug|info|notice|warning|error|Note|Warning)\]"
    r'|^\d+:[MSCX] .{24} ([-.*#]) |"s":"([IWEF])"| ([DINWEC]) \|| (LOG): |^(Traceback)\b'
    r'|"level":"(debug|info|warn|error|dpanic|panic|fatal)"'
    r"|\b(DEBUG|INFO|WARN|WARNING|ERROR|SEVERE|CRITICAL|FATAL|PANIC)\b"
)
_FAREWELL = (
    r"(?i)^(?:\S+ - )?(?:exit(?:ing|ed)?|abort(?:ing|ed)|shutting down|terminating|bye)\b[^:]{0,25}$"
    r"|^Node\.js v|^Crash dump is|^note: run with"
)
_SIDECAR, _LAST_WORDS, _ROUTINE, _WARNING, _ERROR, _CRITICAL, _FATAL = range(7)
_RANKS = {
    **dict.fromkeys(("w", "warn", "warning", "wrn", "#"), _WARNING),
    **dict.fromkeys(("e", "err", "error", "f", "fatal", "traceback", "dpanic", "severe"), _ERROR),
    **dict.fromkeys(("c", "critical", "panic", "ftl"), _CRITICAL),
}


def add_former_names(
    error: LoggedError,
    file: BinaryIO,
    begin: int,
    status: str,
    nodes: Collection[str],
    is_sidecar: Callable[[str], bool],
) -> LoggedError:
    """Return the error that `find_cause` has found for these arguments, with its other names."""
    begin = begin if begin <= file.seek(0, 2) else 0  # the log was shortened
    names = {
        "former_name": _name_crash_as_before(file, begin, status, nodes, is_sidecar),
        "previous_name": name_plain_cause(file, begin, status, nodes, is_sidecar),
    }
    return structs.replace(error, **{field: name for field, name in names.items() if name != error.name})


def name_trace_as_before(trace: Trace, nodes: Collection[str]) -> str:
    format_ = trace.format
    own = next((one for one in trace.frames if one.lastindex and not search(format_.foreign, one[0])), None)
    frame = ".".join(filter(None, own.groups())) if own else ""
    if format_.frame == formats.GO.frame:
        frame = re.sub(r"/v\d+(?=\.)", "", frame).rpartition("/")[2]
    if format_.kind == "assertion":
        label = (
            f"assertion “{get_value(search(formats.C_ASSERTION.label, trace.message)) or 'assertion'}” failed"
        )
        frame = "" if format_.is_loose else frame
    else:
        label = get_value(search(format_.label, trace.message)) or format_.kind
        label = label if frame else remove_variable_words(trace.message, nodes) or label
    return f"{label[:120]} in {frame}" if frame else label


def _name_crash_as_before(
    file: BinaryIO, begin: int, status: str, nodes: Collection[str], is_sidecar: Callable[[str], bool]
) -> str:
    size = file.seek(0, 2)
    traces = deque(parse_reports(file, max(begin, size - (8 << 20)), _FORMATS, _convert), 50)
    start = next(find_marked_lines(file, [b""], max(begin, size - (128 << 10))), (size, 1))
    tail = [LogLine(n, _convert(raw).partition("\n")[0], raw) for n, raw in read_raw_lines(file, *start)]
    candidates = [*_rank_lines(tail, traces, status, is_sidecar)]
    candidates += [
        (_FATAL, one)
        for one in reversed(traces)
        if one.format.kind != "exception" and one.is_fatal(status) and not is_sidecar(one.lines[0].raw)
    ]
    if "killed by" in status and "SIGABRT" not in status:
        candidates = [one for one in candidates if one[0] == _FATAL and "SIGKILL" not in status]
    best = max(candidates, key=lambda one: one[0])[1] if candidates else ""
    if isinstance(best, Trace):
        name = name_trace_as_before(best, nodes)
    else:
        name = ", ".join(filter(None, (status, remove_variable_words(best, nodes))))
    return build_record("message", name, "", "", []).name


def _rank_lines(
    tail: Sequence[LogLine], traces: Collection[Trace], status: str, is_sidecar: Callable[[str], bool]
) -> Iterator[tuple[int, Trace | str]]:
    owners = {line.number: trace for trace in traces for line in trace.lines}
    texts = {line.number: line.text for line in tail}
    has_own_lines = any(not is_sidecar(line.raw) and _parse(line.text)[0] for line in tail)
    later = 0
    for line in reversed(tail):
        trace, (level, message) = owners.get(line.number), _parse(line.text)
        if later > 30:
            return
        if is_sidecar(line.raw):
            if level >= _ERROR and not has_own_lines:
                yield _SIDECAR, trace or message
        elif trace is not None:
            if line.number == trace.lines[0].number:
                is_warning = later and _parse(texts.get(line.number - 1, ""))[0] == _WARNING
                is_critical = trace.is_fatal(status) or (trace.is_bug() and later < 5)
                yield _CRITICAL if is_critical else _WARNING if is_warning else _ERROR, trace
                later += 1
        elif search(_FAREWELL, message):
            if level not in (_ROUTINE, _WARNING):
                yield _LAST_WORDS, message
        elif search("[A-Za-z]", message) and (level or not line.text[0].isspace()):
            if level >= _ERROR or (level != _ROUTINE and not later):
                yield level or _ERROR, message
            later += 1


def _parse(text: str) -> tuple[int, str]:
    """Return the rank of a line's level, or 0 if it has none, and its message."""
    level = search(_LEVEL, text[:200])
    rest = text[level.end() if level else 0 :][:1000]
    message = re.sub(r"^(?:[^A-Za-z\s]++\s+|[\[<]?\d\S*\s+|\s+)*", "", rest)
    return _RANKS.get(get_value(level).lower(), _ROUTINE) if level else 0, message


def _convert(raw: str) -> str:
    return format_fields(fields) if (fields := parse_fields(raw)) else raw
