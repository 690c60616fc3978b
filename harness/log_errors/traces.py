"""Finds the reports of errors in a log, and parses them into records."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from functools import cache
from itertools import islice, tee
from typing import BinaryIO

from splitbrain.harness.log_errors.formats import EXPECTED, FORMATS, GO, PYTHON, Format
from splitbrain.harness.log_errors.lines import LogLine, find_marked_lines, read_lines
from splitbrain.harness.log_errors.record import ErrorKind, LoggedError
from splitbrain.harness.terminal import make_printable

_MARKERS = {marker.encode() for one in FORMATS for marker in one.markers}
_LINES_MAX = 1_500
"""The lines of one report that are read. The JVM prints up to 1,024 frames."""
_EXCERPT_LINES = 40
_ECHO_LINES = 30
_MESSAGE_MAX = 300
_NAME_MAX = 120


@dataclass(slots=True)
class Trace:
    """One report of an error, with its stack if it has one."""

    format: Format
    message: str
    lines: list[LogLine]
    frames: list[re.Match[str]] = field(default_factory=list)
    """The matches of `Format.frame`, the innermost first."""

    def is_bug(self) -> bool:
        """Return whether the error is a mistake of the program, and not the expected result of a fault."""
        if _search(self.format.bug, self.message):
            return True
        return bool(_search(self.format.suspect, self.message)) and not _search(EXPECTED, self.message)

    def is_fatal(self, status: str) -> bool:
        """Return whether such an error ends a process with `status`."""
        text = "\n".join(line.text for line in self.lines)
        return bool(_search(self.format.status, status) and _search(self.format.fatal, text))

    def to_record(self, node: str, nodes: Collection[str]) -> LoggedError:
        named = [one for one in self.frames if one.lastindex]
        own = next((one for one in named if not _search(self.format.foreign, one[0])), None)
        frame = ".".join(filter(None, own.groups())) if own else ""
        if self.format.frame == GO.frame:
            frame = re.sub(r"/v\d+(?=\.)", "", frame).rpartition("/")[2]
        kind = self.format.kind
        label = _get_value(_search(self.format.label, self.message)) or kind
        if kind == "assertion":
            label = f"assertion “{label}” failed"
        elif not frame:
            label = remove_variable_words(self.message, nodes) or label
        if _search(r"^(?:[\w.]*AssertionError|assertion)", self.message):
            kind = "assertion"
        name = f"{label[:_NAME_MAX]} in {frame}" if frame else label
        return build_record(kind, name, self.message, node, self.lines, frame)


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
    """Return the message without the numbers, paths, quoted values and nodes that differ between runs."""
    text = re.sub(r"""\([^()\d]*\d[^()]*\)|\[[^\[\]\d]*\d[^\[\]]*\]?|"[^"]*"|(?<!\w)'[^']*'""", "", message)
    words = [word for word in text.split() if not re.search(r"\d|^\W*/|/.*[/.]|^\W+$", word)]
    return " ".join(word for word in words if word.strip(".,:;()[]") not in nodes)[:_NAME_MAX].rstrip(" .,:;")


def find_traces(file: BinaryIO, begin: int = 0) -> Iterator[Trace]:
    """Yield the reports in a log, from the offset `begin` on."""
    previous: Trace | None = None
    for offset, number in find_marked_lines(file, _MARKERS, begin):
        distance = number - previous.lines[-1].number if previous else number
        if distance > 0 and (trace := _parse_entry(read_lines(file, offset, number), number)):
            # A failed assertion raises a signal, which the program may report too.
            is_after_abort = previous and distance < _ECHO_LINES and previous.is_fatal("killed by SIGSEGV")
            if not (is_after_abort and trace.format.kind == "signal"):
                yield trace
            previous = trace


def _parse_entry(lines: Iterator[LogLine], number: int) -> Trace | None:
    """Parse the report that begins in line `number` of the file, if there is one."""
    while (first := next(lines, None)) and first.number == number:
        for format_ in FORMATS:
            if header := _match_header(format_, first):
                lines, rest = tee(lines)
                trace = Trace(format_, _get_value(header), [first])
                read = _read_python_stack if format_ is PYTHON else _read_stack
                read(trace, header, islice(rest, _LINES_MAX))
                if trace.frames or not format_.needs_frames:
                    return trace
    return None


def _read_stack(trace: Trace, header: re.Match[str], lines: Iterator[LogLine]) -> None:
    """Complete a trace whose message comes first, then its frames from the innermost, and then its causes."""
    format_, pattern = trace.format, _compile(trace.format.frame)
    frames = [] if format_.needs_frames else [*pattern.finditer(header.string)]
    pending: list[LogLine] = []
    is_go, above, since_frame = format_.frame == GO.frame, "", 0
    for line in lines if format_.gap else ():
        pending.append(line)
        if is_go:  # a function is a frame only if its file follows
            found = (
                [*pattern.finditer(above)]
                if _search(r"\.(?:go|s):\d+(?: \+0x.*| fp=.*)?$", line.text)
                else []
            )
            above = line.text
        else:
            found = [*pattern.finditer(line.text)]
        since_frame = 0 if found else since_frame + 1
        if since_frame > 2 * format_.gap:  # a message that the program repeats is no chain of causes
            break
        if not trace.message:
            trace.message = _remove_shared_prefix(line.text, header.string[: header.start()])
        elif cause := _search(format_.cause, line.text):
            trace.message, trace.frames, frames = cause[1], frames + trace.frames, []
        elif format_ is GO and _search(r"(?<!\S)(?:panic\(|runtime\.gopanic)|\tpanic: ", line.text):
            frames = []  # the frames so far only handled the panic
        elif not found:
            if len(pending) > format_.gap or any(_match_header(one, line) for one in FORMATS):
                break
            continue
        elif not format_.needs_frames and _match_header(format_, line):
            break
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
    for line in lines:
        pending.append(line)
        if link := _search(r"(was the direct cause of)|During handling of the above|\+-+ 1 -+$", line.text):
            frames, is_open, is_wrapper = [], True, bool(link[1])
        elif is_open and (frame := _search(PYTHON.frame, line.text)):
            frames.insert(0, frame)
            prefix = line.text[: frame.start()]
        elif frames and _search(
            r"^(?:(?:[\w<>]+\.)+\w+|_?[A-Z]+[a-z]\w*)(?:: |$)",
            text := _remove_shared_prefix(line.text, prefix),
        ):
            if not is_wrapper:
                trace.message, trace.frames = text, []
            trace.frames += frames
            frames, is_open = [], False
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
            return _search(format_.header, line.text)
    return None


def _search(pattern: str, text: str) -> re.Match[str] | None:
    return _compile(pattern).search(text)


@cache
def _compile(pattern: str) -> re.Pattern[str]:
    """Compile a pattern at its first use, because most runs need few of them."""
    return re.compile(pattern)


def _get_value(match: re.Match[str] | None) -> str:
    return next(filter(None, match.groups()), "").strip() if match else ""


def _shorten(text: str) -> str:
    return make_printable(text[:_MESSAGE_MAX].expandtabs(4)) + " [cut]" * (len(text) > _MESSAGE_MAX)
