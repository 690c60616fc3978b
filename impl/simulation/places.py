"""Says where in an agent's code an invariant broke. `harness.store.violation` defines the result's fields."""

from __future__ import annotations

import inspect
import linecache
import re
import sys
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import dropwhile
from pathlib import PurePath
from traceback import walk_tb
from types import CodeType, FrameType, TracebackType
from typing import Any, NamedTuple

import msgspec

from splitbrain.impl.features import COMMANDS, TABLES
from splitbrain.impl.raft import Entry, EntryKind, Message
from splitbrain.impl.requests import LeaderRequest, ServerRequest
from splitbrain.impl.state import Command, Query, StateMachine

_IMPL = PurePath(__file__).parents[1]
_SIMULATION = f"{PurePath(__file__).parent}"
_SEARCH = f"{_IMPL / 'bugs' / 'search.py'}"
_SUBJECT_LENGTH_MAX = 200
_RULE = re.compile(r"^- ([A-Z][\w -]+): (.*(?:\n  .*)*)", re.MULTILINE)
_UNVERIFIED = re.compile(r"^Does not verify\n-+\n(?:.+\n)*", re.MULTILINE)


class Line(NamedTuple):
    """A line of the agent's source."""

    code: CodeType
    number: int

    def describe(self) -> dict[str, Any]:
        return {
            "file": PurePath(self.code.co_filename).relative_to(_IMPL.parent).as_posix(),
            "line": self.number,
            "function": self.code.co_name,
            "source": linecache.getline(self.code.co_filename, self.number).strip(),
        }


def is_agents_code(code: CodeType) -> bool:
    """Return whether the code belongs to the agent, and not to Python, a simulator or an invariant."""
    file = code.co_filename
    return file.startswith(f"{_IMPL}") and not file.startswith((_SIMULATION, _SEARCH))


def iter_frames() -> Iterator[FrameType]:
    """Yield the frames of the current stack, from the innermost."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        yield frame
        frame = frame.f_back


class Violation(AssertionError):
    """A violation of the invariant `name`, with the agent's stack at the moment of its creation."""

    def __init__(self, name: str, text: str) -> None:
        super().__init__(f"{name}: {text}")
        self.name = name
        frames = [frame for frame in iter_frames() if frame.f_code.co_filename.startswith(f"{_IMPL}")]
        own = [frame for frame in frames if is_agents_code(frame.f_code)]
        self.stack = [*_find_observed_method(frames), *(Line(one.f_code, one.f_lineno) for one in own)]
        """The agent's lines, from the innermost. It is empty if the rule broke between the agent's steps."""
        self.subject = _find_subject(frames)
        """The request, entry or message that the agent was handling, or ""."""
        # Between two steps, the invariant's own frames still give a debugger the agent.
        self.agent_traceback = _build_traceback(own or [*dropwhile(_is_creating_violation, frames)])


def _is_creating_violation(frame: FrameType) -> bool:
    return frame.f_code.co_filename == __file__ or frame.f_code.co_name == "__init__"


def _find_observed_method(frames: Sequence[FrameType]) -> list[Line]:
    """Return the first line of the method that an observer has checked. It is not on the stack then."""
    for frame in frames:
        if is_agents_code(frame.f_code):
            break
        method = frame.f_locals.get("observed")  # see `shell.hooks`
        code = getattr(inspect.unwrap(method), "__code__", None) if method else None
        if code is not None and is_agents_code(code):
            return [Line(code, code.co_firstlineno)]
    return []


def _build_traceback(frames: Sequence[FrameType]) -> TracebackType | None:
    traceback = None
    for frame in frames:
        traceback = TracebackType(traceback, frame, frame.f_lasti, frame.f_lineno)
    return traceback


def _find_subject(frames: Sequence[FrameType]) -> str:
    values = [value for frame in frames for value in frame.f_locals.values()]
    for value in values:
        if isinstance(value, Command | Query | LeaderRequest | ServerRequest):
            return _shorten(_describe_request(value))
    for value in values:
        if isinstance(value, Entry):
            return describe_entry(value)
    return next((_shorten(repr(value)) for value in values if isinstance(value, Message)), "")


def describe_entry(entry: Entry) -> str:
    """Return an entry's position, with its command if it has one of an agent."""
    position = f"entry {entry.index} of term {entry.term}"
    if entry.kind != EntryKind.COMMAND:
        return f"{position} ({EntryKind(entry.kind).name.lower()})"
    try:
        command = StateMachine(TABLES, COMMANDS).decode_command(entry.data)
    except msgspec.MsgspecError:  # a bare core has other commands
        return position
    return _shorten(f"{position}, {_describe_request(command)}")


def _describe_request(request: Any) -> str:
    """Return a request as a call, without the fields that are empty."""
    values = ((name, getattr(request, name)) for name in request.__struct_fields__)
    arguments = ", ".join(f"{name}={value!r}" for name, value in values if value)
    return f"{type(request).__name__}({arguments})"


def _shorten(text: str) -> str:
    return text if len(text) <= _SUBJECT_LENGTH_MAX else f"{text[:_SUBJECT_LENGTH_MAX]}..."


@cache
def read_rules() -> dict[str, str]:
    """Return each invariant's rule, as the docstring of its module states it. That module must be loaded."""
    package = __name__.rpartition(".")[0]
    modules = [module for name, module in [*sys.modules.items()] if name.startswith(package)]
    verified = (_UNVERIFIED.sub("", module.__doc__ or "") for module in modules)
    found = (match for text in verified for match in _RULE.findall(text))
    return {name: " ".join(rule.split()) for name, rule in found}


def describe_place(
    violation: Violation, node: str, changes: Sequence[dict[str, Any]], subject: str = ""
) -> dict[str, Any]:
    """Return the place of a violation on `node`. `subject` stands in for one that its stack lacks."""
    rule = read_rules().get(violation.name, "")
    return {
        "rule": rule[:1].upper() + rule[1:],
        "node": node,
        "subject": violation.subject or subject,
        "stack": [line.describe() for line in violation.stack],
        "changes": changes,
    }


def describe_crash(error: BaseException) -> dict[str, Any]:
    """Return the place of an exception that a core has raised."""
    lines = [Line(frame.f_code, number) for frame, number in walk_tb(error.__traceback__)]
    return {"stack": [line.describe() for line in reversed(lines) if is_agents_code(line.code)]}
