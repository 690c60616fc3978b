"""Finds the reports of errors in a log, and parses them into records."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, tee
from typing import BinaryIO

from msgspec.structs import replace

from splitbrain.harness.log_errors.formats import (
    EXPECTED,
    FORMATS,
    GO,
    PYTHON,
    STACKS,
    Format,
    compile_pattern,
    get_value,
    search,
)
from splitbrain.harness.log_errors.libraries import drop_library_frames
from splitbrain.harness.log_errors.lines import (
    LogLine,
    convert_to_plain_text,
    find_marked_lines,
    read_line_before,
    read_lines,
    read_raw_lines,
)
from splitbrain.harness.log_errors.messages import NAME_MAX, mask_operands, remove_prefix, shorten_name
from splitbrain.harness.log_errors.names import choose_frame, name_error, summarize_message
from splitbrain.harness.log_errors.record import ErrorKind, LoggedError
from splitbrain.harness.log_errors.severity import ROUTINE, parse_level
from splitbrain.harness.support.secrecy.process import hide_for_name
from splitbrain.harness.support.terminal import make_printable

_LINES_MAX = 1_500
"""The lines of one report that are read. The JVM prints up to 1,024 frames."""
_EXCERPT_LINES = 40
_ECHO_LINES = 30
_MESSAGE_MAX = 300
_PRELUDE_LINES = 3
_ASSERTION = r"^(?:panic: |PANIC )?(?:[\w.]*Assertion\w*(?:Error|Exception)|(?i:assert(?:ion)?\b))"
_NO_CONDITION = ("", "0", "false")
_ANNOUNCEMENT = (
    r"(?i)^(?:\S+(?::| -) +)*(?:panic(?:ked)?: (?!(?:none|(?:en|dis)abled)\b|(?:yes|no|on|off)$)"
    r"|(?:recovered(?: from)?|caught|observed) (?:a )?panic(?::|$)|panic (?:occurred|recovered|serving)"
    r"|assertion failed: )"
)
"""A message that starts with the report of a panic, and does not only mention one."""
_CHECKED_CODE = r"\.(?:cc?|cpp|cxx|hh?|hpp)\b|[<>]|[=!]=|Check failed: (?:\S*[(_!]|false)"
"""What tells a CHECK macro from a failed health check."""


@dataclass(slots=True)
class Trace:
    """One report of an error, with its stack if it has one."""

    format: Format
    message: str
    lines: list[LogLine]
    frames: list[re.Match[str]] = field(default_factory=list)
    """The matches of `Format.frame`, the innermost first."""
    reason: LogLine | None = None
    """The critical line above an assertion without a condition, which a fatal logger uses to abort."""

    def is_bug(self) -> bool:
        """Return whether the error is a mistake of the program, and not the expected result of a fault."""
        if search(self.format.bug, self.message) or search(_ASSERTION, self.message):
            return True
        return bool(search(self.format.suspect, self.message)) and not search(EXPECTED, self.message)

    def is_finding(self) -> bool:
        """Return whether the error is reported. A panic or an assertion is, even if a fault explains it."""
        return (
            self.format.kind == "panic"
            or self.is_bug()
            or any(search(r"\bAssertionError(?::|$)", line.text) for line in self.lines)  # in a chain
        )

    @property
    def frame(self) -> str:
        is_python = self.format.foreign == PYTHON.foreign
        frames = drop_library_frames(self.frames) if is_python else self.frames
        return choose_frame(self.format, frames, self.lines[0].text)

    def is_fatal(self, status: str) -> bool:
        """Return whether such an error ends a process with `status`."""
        text = "\n".join(line.text for line in self.lines)
        return bool(search(self.format.status, status) and search(self.format.fatal, text))

    def to_record(self, node: str, nodes: Collection[str]) -> LoggedError:
        kind, frame = "assertion" if search(_ASSERTION, self.message) else self.format.kind, self.frame
        name = name_error(self.format, self.message, frame, nodes)
        if self.reason is None:
            record = build_record(kind, name, self.message, node, self.lines, frame)
            innermost = choose_frame(self.format, self.frames, self.lines[0].text)
            if innermost == frame:
                return record
            former_name = name_error(self.format, self.message, innermost, nodes)
            return replace(record, start_line_name=_shorten(former_name))
        message = remove_prefix(self.reason.text)
        name = ": ".join(filter(None, (name, shorten_name(mask_operands(message, nodes)))))
        return build_record(kind, name, message, node, [self.reason, *self.lines], frame)


def build_record(
    kind: ErrorKind, name: str, message: str, node: str, lines: list[LogLine], frame: str = ""
) -> LoggedError:
    """Return a record whose texts are short and safe to print."""
    texts = [line.text for line in lines]
    if len(texts) > _EXCERPT_LINES:
        texts[_EXCERPT_LINES // 2 : -_EXCERPT_LINES // 2] = ["[more lines]"]
    return LoggedError(
        kind=kind,
        name=_shorten(name),
        message=_shorten(message.strip()),
        frame=_shorten(frame),
        node=node,
        line=lines[0].number if lines else 0,
        excerpt="\n".join(map(_shorten, texts)),
    )


def remove_variable_words(message: str, nodes: Collection[str]) -> str:
    """Mask a message as release 0.3.0 did. Today's names use `messages.mask_operands`."""
    text = re.sub(
        r"""\([^()\d]*\d[^()]*\)|\[[^\[\]\d]*\d[^\[\]]*\]?|"[^"]*"|(?<!\w)'[^']*'""",
        "",
        hide_for_name(message),
    )
    words = [word for word in text.split() if not re.search(r"\(hidden\)|\d|^\W*/|/.*[/.]|^\W+$", word)]
    return " ".join(word for word in words if word.strip(".,:;()[]") not in nodes)[:NAME_MAX].rstrip(" .,:;")


def find_traces(file: BinaryIO, begin: int = 0) -> Iterator[Trace]:
    """Yield the reports in a log, from the offset `begin` on. Two reports of one error become one."""
    held: Trace | None = None
    for trace in parse_reports(file, begin, FORMATS, convert_to_plain_text):
        if held and not _absorb_prelude(trace, held):
            yield held
        held = trace
    if held:
        yield held


def reread_error(log: BinaryIO, error: LoggedError) -> LoggedError:
    """Return an error of which the results have only the name, with its message and lines from the log."""
    trace = next((one for one in find_traces(log) if one.lines[-1].number >= error.line), None)
    if trace is not None and (trace.reason or trace.lines[0]).number <= error.line:
        found = trace.to_record(error.node, ())
        return replace(error, message=found.message, excerpt=found.excerpt)
    line = next((_shorten(text) for number, text in read_raw_lines(log) if number == error.line), "")
    return replace(error, message=line or error.message, excerpt=line)


def read_stack_after(lines: Sequence[LogLine]) -> Trace | None:
    """Return the first of the lines with the stack that follows it, if there is one."""
    for format_ in STACKS:
        if header := search(format_.header, lines[0].text):
            trace = Trace(format_, header[0], [lines[0]])
            _read_stack(trace, header, iter(lines[1:_LINES_MAX]), ())
            if trace.frames:
                return trace
    return None


def _absorb_prelude(trace: Trace, earlier: Trace) -> bool:
    """Merge the entry with which a logger announced a panic into its report. Return whether it was one."""
    if (
        trace.lines[0].number - earlier.lines[-1].number > _PRELUDE_LINES
        or earlier.format.kind not in ("panic", "assertion")
        or (trace.format.kind not in ("panic", "assertion") and not earlier.format.is_loose)
    ):
        return False
    first, second = (summarize_message(one.format, one.message) for one in (earlier, trace))
    if earlier.format.is_loose and not first:
        is_heading = bool(second) and earlier.format.kind == trace.format.kind
        if is_heading and earlier.format is trace.format and not trace.frame:
            trace.lines, trace.frames = earlier.lines + trace.lines, earlier.frames
        return is_heading
    is_same_error = (first in second or second in first) and (
        not earlier.frames or earlier.frame == trace.frame
    )
    adds_stack = bool(trace.frames) and not earlier.frames and earlier.format.is_loose
    is_rethrown = trace.message.startswith("panic: ") and not earlier.message.startswith("panic: ")
    if not (is_same_error and (adds_stack or is_rethrown)):
        return False
    if len(first) > len(second) and earlier.format.kind == trace.format.kind:
        trace.message = earlier.message
    return True


def parse_reports(
    file: BinaryIO, begin: int, formats: Sequence[Format], convert: Callable[[str], str]
) -> Iterator[Trace]:
    """Yield the reports that have one of the formats. `convert` turns a line into plain text."""
    markers = {marker.encode() for one in formats for marker in one.markers}
    markers = {one for one in markers if not any(other in one for other in markers - {one})}
    previous: Trace | None = None
    for offset, number in find_marked_lines(file, markers, begin):
        distance = number - previous.lines[-1].number if previous else number
        if distance > 0 and (
            trace := _parse_entry(read_lines(file, offset, number, convert), number, formats)
        ):
            if (
                trace.format.kind == "assertion"
                and summarize_message(trace.format, trace.message) in _NO_CONDITION
            ):
                above = read_line_before(file, offset, number, begin)
                if above and distance > 1 and parse_level(above.text)[0] == "critical":
                    trace.reason = above
            # A failed assertion raises a signal, which the program may report too.
            is_after_abort = previous and distance < _ECHO_LINES and previous.is_fatal("killed by SIGILL")
            if not (is_after_abort and trace.format.kind == "signal"):
                yield trace
            previous = trace


def _parse_entry(lines: Iterator[LogLine], number: int, formats: Sequence[Format]) -> Trace | None:
    """Parse the report that begins in line `number` of the file, if there is one."""
    heading: Trace | None = None  # a later field of a structured entry may have the whole report
    while (first := next(lines, None)) and first.number == number:
        for format_ in formats:
            if header := _match_header(format_, first):
                lines, rest = tee(lines)
                trace = Trace(format_, get_value(header), [first])
                if format_.markers == PYTHON.markers:
                    _read_python_stack(trace, header, islice(rest, _LINES_MAX))
                else:
                    _read_stack(trace, header, islice(rest, _LINES_MAX), formats)
                if trace.frames or not (format_.needs_frames or format_.is_loose):
                    return trace
                if not format_.needs_frames:
                    heading = heading or trace
                    break
    return heading


def _read_stack(
    trace: Trace, header: re.Match[str], lines: Iterator[LogLine], formats: Sequence[Format]
) -> None:
    """Complete a trace whose message comes first, then its frames from the innermost, and then its causes."""
    format_, pattern = trace.format, compile_pattern(trace.format.frame)
    frames = [] if format_.needs_frames else [*pattern.finditer(header.string)]
    pending: list[LogLine] = []
    is_go, above, since_frame = format_.frame == GO.frame, "", 0
    others = [one for one in formats if not one.is_loose or (format_.is_loose and one.kind == format_.kind)]
    for line in lines if format_.gap else ():
        pending.append(line)
        if is_go:  # a function is a frame only if its file follows
            found = (
                [*pattern.finditer(above)] if search(r"\.(?:go|s):\d+(?: \+0x.*| fp=.*)?$", line.text) else []
            )
        else:
            found = [*pattern.finditer(f"{above}\n{line.text}" if format_.has_file_above else line.text)]
        above, gap = line.text, format_.gap if frames else max(format_.gap, format_.lead)
        since_frame = 0 if found else since_frame + 1
        if since_frame > 2 * gap:  # a message that the program repeats is no chain of causes
            break
        if not trace.message:
            trace.message = _remove_shared_prefix(line.text, header.string[: header.start()])
        elif cause := search(format_.cause, line.text):
            trace.message, trace.frames, frames = cause[1], frames + trace.frames, []
        elif format_ is GO and search(r"(?<!\S)(?:panic\(|runtime\.gopanic)|(?:\t|^ +)panic: ", line.text):
            frames = []  # the frames so far only handled the panic
        elif not found:
            is_message = (
                format_.has_file_above and not frames and not search(r"(?i)panic\b(?!\.go)", line.text)
            )
            if len(pending) > gap or (not is_message and any(_match_header(one, line) for one in others)):
                break
            continue
        elif not format_.needs_frames and _match_header(format_, line):
            break
        elif format_.lead and not (frames or is_go):
            prefix = header.string[: header.start()]
            texts = [_remove_shared_prefix(one.text, prefix).strip() for one in pending[:-1]]
            trace.message = " ".join([trace.message, *(texts[-2:-1] if format_.has_file_above else texts)])
        frames += found
        trace.lines += pending
        pending = []
    trace.frames = frames + trace.frames


def _read_python_stack(trace: Trace, header: re.Match[str], lines: Iterator[LogLine]) -> None:
    """Complete a trace whose causes come first, each with its frames from the outermost and then its message.

    An exception that was raised while another was handled replaces that one, and a member replaces its group.
    """
    frames: list[re.Match[str]] = []
    pending: list[LogLine] = []
    prefix, is_open, is_wrapper = "", True, False
    wrapped = ""
    for line in lines:
        pending.append(line)
        # Rich draws a box, in which it wraps long paths and lists any number of variables.
        is_boxed = trace.format is not PYTHON and line.text.endswith("│")
        whole = wrapped + line.text.partition("│ ")[2] if wrapped and is_boxed else line.text
        frame = search(trace.format.frame, whole)
        wrapped = whole.rstrip(" │")[:1000] if is_boxed and not frame and search(r"^[^│]*│ /", whole) else ""
        if link := search(r"(was the direct cause of)|During handling of the above|\+-+ 1 -+$", line.text):
            frames, is_open, is_wrapper = [], True, bool(link[1])
        elif is_open and frame:
            frames.insert(0, frame)
            prefix = line.text[: frame.start()]
        elif frames and search(
            r"^(?:(?:[\w<>]+\.)+\w+|_?[A-Z]+[a-z]\w*)(?:: |$)",
            text := _remove_shared_prefix(line.text, prefix),
        ):
            if not is_wrapper:
                trace.message, trace.frames = text, []
            trace.frames += frames
            frames, is_open = [], False
        elif is_boxed:
            pass
        elif len(pending) > PYTHON.gap or ((frames or not is_open) and header.re.search(line.text)):
            break
        else:
            continue
        trace.lines += pending
        pending = []


def _remove_shared_prefix(text: str, other: str) -> str:
    """Remove the words at the start of `text` that `other` has too, except for their numbers."""
    for word in re.findall(r"\S*\s", other):
        if not (shared := re.match(re.sub(r"\d+", r"\\d+", re.escape(word)), text)):
            break
        text = text[shared.end() :]
    return text.removeprefix("** ")


def _match_header(format_: Format, line: LogLine) -> re.Match[str] | None:
    for marker in format_.markers:
        if marker in line.text:
            header = search(format_.header, line.text)
            return None if header and format_.is_loose and _is_mere_wording(header) else header
    return None


def _is_mere_wording(header: re.Match[str]) -> bool:
    """Return whether a line has the words of a loose format, but reports no such error."""
    level = parse_level(header.string)[0]
    if level in ROUTINE:  # a supervisor relays all output of its child at one level
        return not search(_ANNOUNCEMENT, remove_prefix(header.string))
    is_check = level in ("warn", "error") and header[0].startswith("Check failed")
    return is_check and not search(_CHECKED_CODE, header.string)


def _shorten(text: str) -> str:
    return make_printable(text[:_MESSAGE_MAX].expandtabs(4)) + " [cut]" * (len(text) > _MESSAGE_MAX)
