"""Puts the place of a broken invariant into lines, for the terminal, the page and issue.md."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.store.violation import SourceLine, StateChange, ViolationPlace

_BRIEF_FRAMES, _BRIEF_CHANGES = 4, 6


def format_place(place: ViolationPlace | None, *, is_brief: bool = False) -> list[str]:
    """Return the node's stack from the innermost line, what it handled, and the last changes of the state."""
    if place is None:
        return []
    stack = place.stack[:_BRIEF_FRAMES] if is_brief else place.stack
    changes = place.changes[:_BRIEF_CHANGES] if is_brief else place.changes
    lines = []
    if stack:
        node = f"{place.node}, " if place.node else ""
        lines += _format_stack(f"Where: {node}", stack)
    if place.subject:
        lines.append(f"For: {place.subject}")
    for change in changes:
        if is_brief or not change.stack:
            lines.append(f"Before: {_format_change(change)}, at {_format_calls(change.stack)}")
        else:
            lines += _format_stack(f"Before: {_format_change(change)}, at ", change.stack)
    return lines


def _format_stack(start: str, stack: Sequence[SourceLine]) -> list[str]:
    first, *callers = (f"{_format_line(line)}: {line.source}" for line in stack)
    return [f"{start}{first}", *(f"  from {caller}" for caller in callers)]


def _format_change(change: StateChange) -> str:
    text = f"{change.node} {change.text}"
    return f"{text} ({change.seconds_before:g} s earlier)" if change.seconds_before else text


def _format_calls(stack: Sequence[SourceLine]) -> str:
    return " < ".join(map(_format_line, stack))


def _format_line(line: SourceLine) -> str:
    return f"{line.file}:{line.line} in {line.function}"
