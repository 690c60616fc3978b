"""Groups the lines at the end of a log into entries, each with its stack and its causes."""

from __future__ import annotations

import math
import re
from collections import deque
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import BinaryIO

from splitbrain.harness.log_errors.formats import NATIVE_FRAME, search
from splitbrain.harness.log_errors.lines import LogLine, find_marked_lines, read_lines
from splitbrain.harness.log_errors.messages import (
    remove_prefix,
)
from splitbrain.harness.log_errors.severity import ROUTINE, parse_level
from splitbrain.harness.log_errors.traces import Trace

_TAIL_BYTES = 128 << 10
_TAIL_LINES = 5_000
_FAREWELL = (
    r"(?i)^(?:\S+ - )?(?:exit(?:ing|ed)?|abort(?:ing|ed)|shutting down|terminating|bye)\b[^:]{0,25}$"
    r"|^Node\.js v|^Crash dump is|^note: run with|^exit status \d+$|\(core dumped\)|^\W*aborting after"
    r"|^\W*(?:aborted at|SIGABRT|(?:got|caught|received) signal:? \(?(?:6|aborted)\b)"
    r"|^(?:\S+ ){1,4}exit(?:ed|ing) with (?:exit )?(?:code|status)|^npm (?:ERR|error)"
    r"|^\W*Kernel pid terminated|^\(Use `node"
)
_CONTINUATION = (
    r"^(?:\s|$|goroutine \d|created by |[\w./*()\[\]%-]+\(.*\)$|\S+\.\S+$|[\])}])"
    r"|(?i:^(?:caused by|location):|(?:stack|back) ?trace:?[ *]*$)"
)
_SUPPLEMENT = r"\b(?:DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT):  |^(?:[\w-]+: )?(?i:detail|hint): "
_USAGE = r"(?i)usage(?: of \S+)?:"
_USAGE_HEADING = rf'{_USAGE}|[a-z ]{{1,30}}:\s*$|use ".*--help"'


@dataclass(slots=True)
class Entry:
    """A line of the log, with the lines that continue it."""

    lines: list[LogLine]
    level: str
    trace: Trace | None = None

    @property
    def message(self) -> str:
        """The text after the prefix, with its root cause, or with the next line if it is only a heading."""
        message = remove_prefix(self.lines[0].text)
        rest = [line.text.strip() for line in self.lines[1:]]
        if starts := [at for at, text in enumerate(rest) if text.lower().startswith("caused by:")]:
            rest = [rest[starts[-1]].partition(":")[2] or [*takewhile(bool, rest[starts[-1] :])][-1]]
        elif " " in message.strip() and not message.rstrip().endswith(":"):
            return message
        more = next(filter(None, rest), "")
        if not more or search(rf"{NATIVE_FRAME}|^goroutine |^\S+\.\S+$", more):
            return message
        return ": ".join(filter(None, (message.rstrip(": "), re.sub(r"^\d+: ", "", more.strip()))))

    def is_farewell(self) -> bool:
        """Return whether the entry only says that the process ends."""
        return not self.trace and search(_FAREWELL, self.message) is not None


def read_last_entries(file: BinaryIO, begin: int, traces: Collection[Trace]) -> tuple[list[Entry], str]:
    """Return the entries at the end of the log, but after the offset `begin`, and the log's last line."""
    tail = _read_tail(file, max(begin, file.seek(0, 2) - _TAIL_BYTES))
    return _group_entries(_skip_goroutine_dump(file, begin, tail), traces), tail[-1].raw if tail else ""


def join_supplements(entries: Sequence[Entry]) -> list[Entry]:
    """Make each hint or detail a part of the entry before it, although it has a prefix of its own."""
    joined = [*entries[:1]]
    for entry in entries[1:]:
        text, last = entry.lines[0].text, joined[-1]
        label = search(_SUPPLEMENT, text)
        if label and not entry.trace and not parse_level(text[: label.start()])[0]:
            joined[-1] = Entry([*last.lines, *entry.lines], last.level, last.trace)
        else:
            joined.append(entry)
    return joined


def _read_tail(file: BinaryIO, begin: int) -> list[LogLine]:
    start = next(find_marked_lines(file, [b""], begin), None)
    return [*deque(read_lines(file, *start), _TAIL_LINES)] if start else []


def _skip_goroutine_dump(file: BinaryIO, begin: int, tail: list[LogLine]) -> list[LogLine]:
    """If the tail begins within a dump of all goroutines, add the lines around the dump's start."""
    first = next((line.text for line in tail[:200] if line.text.startswith("goroutine ")), "[running")
    if "[running" not in first:
        for offset, _ in deque(find_marked_lines(file, [b" [running"], begin), 1):
            start = next(find_marked_lines(file, [b""], max(begin, offset - _TAIL_BYTES // 8)))
            lines = islice(read_lines(file, *start), _TAIL_LINES)
            return [*takewhile(lambda line: line.number < tail[0].number, lines), *tail[1:]]
    return tail


def _group_entries(tail: Sequence[LogLine], traces: Collection[Trace]) -> list[Entry]:
    owners = {line.number: trace for trace in traces for line in trace.lines}
    usage = next((line.number for line in reversed(tail) if re.match(_USAGE, line.text)), math.inf)
    entries: list[Entry] = []
    for line in tail:
        trace, level = owners.get(line.number), parse_level(line.text)[0]
        last = entries[-1] if entries else Entry([line._replace(number=0)], "")
        if trace is not None:
            if trace is not last.trace:
                # A logger puts its own line, which has the level, above an exception.
                is_below = trace.format.kind == "exception" and not last.trace and len(last.lines) < 3
                if is_below and last.level not in ("", *ROUTINE) and (not level or "Traceback" in line.text):
                    last.trace = trace
                else:
                    entries.append(Entry([line], level, trace))
        elif line.number >= usage and re.match(_USAGE_HEADING, line.text):
            continue
        elif (
            line.number == last.lines[-1].number
            or (not level and search(_CONTINUATION, line.text))
            or (level in ("", "critical") and entries and search(NATIVE_FRAME, line.text))
        ):
            last.lines.append(line)
        else:
            entries.append(Entry([line], level))
    return entries
