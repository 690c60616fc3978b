"""Formats operations and values for the summaries of verdicts and evidence."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from decimal import Decimal
from itertools import pairwise
from typing import Any

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import FAIL, OK, History, Op, edn


def slugify(name: str) -> str:
    """Convert the name of an anomaly to lower case with hyphens, for `Evidence.kind`.

    For example, "Stale read" becomes "stale-read".
    """
    return "-".join(re.findall(r"[a-z0-9]+", name.lower()))


def format_value_shortened(value: Any) -> str:
    """Format a value for a message, and shorten it if it is long."""
    text = format_value_unquoted(value)
    return text if len(text) <= 60 else f"{text[:40]}... ({len(text)} characters)"


_NEEDS_QUOTES = re.compile(r"|nothing|null|nil|true|false|-?\d.*|[\[{\"].*", re.DOTALL)


def format_value_unquoted(value: Any) -> str:
    """Format a value for a message. A string is quoted only if it could be mistaken for another value."""
    if value is None:
        return "nothing"
    if not isinstance(value, str):
        return _format_element(value)
    return json.dumps(value, ensure_ascii=False) if _NEEDS_QUOTES.fullmatch(value) else value


def _format_element(value: Any) -> str:
    """Format an element of a collection: as JSON, except for EDN's keywords, sets and maps."""
    if isinstance(value, str):
        return value if _KEYWORD.fullmatch(value) else json.dumps(value)
    if isinstance(value, edn.MapAsPairs):
        return "{" + ", ".join(f"{_format_element(key)}: {_format_element(one)}" for key, one in value) + "}"
    if isinstance(value, list | tuple):
        text = ", ".join(map(_format_element, value))
        return f"#{{{text}}}" if isinstance(value, edn.Set) else f"[{text}]"
    if isinstance(value, dict):
        return (
            "{"
            + ", ".join(f"{_format_element(key)}: {_format_element(one)}" for key, one in value.items())
            + "}"
        )
    return json.dumps(value)


_KEYWORD = re.compile(r':[^"\s\\]+')


def describe_type_mismatch(value: Any, written: Iterable[Any]) -> str:
    """Return a hint for a message if `value` differs from a written value only in its type, or else "".

    If "1" was read and 1 was written, the hint is ", only 1 (a string is not a number)".
    """
    for other in written:
        if _describe_type(other) != _describe_type(value) and _format_ignoring_type(
            other
        ) == _format_ignoring_type(value):
            return (
                f", only {format_value_shortened(other)} "
                f"(a {_describe_type(value)} is not a {_describe_type(other)})"
            )
    return ""


def _format_ignoring_type(value: Any) -> str:
    return value.removeprefix(":") if isinstance(value, str) else json.dumps(value)


def _describe_type(value: Any) -> str:
    if isinstance(value, str):
        return "keyword" if value.startswith(":") else "string"
    if isinstance(value, list):
        return {edn.Set: "set", edn.MapAsPairs: "map"}.get(type(value), "list")
    return "number" if type(value) in (int, float) else "map" if isinstance(value, dict) else "constant"


def format_event_time(history: History, event: int) -> str:
    """Format an event's time in seconds since the run began, or its place if the history has no times."""
    if len(history) and history.time[-1] > 0:
        return (
            f"{Decimal(int(history.time[event])).scaleb(-9):.{digits}f} s"
            if (digits := _count_time_digits(history)) > 3
            else f"{history.time[event] / 1e9:.3f} s"
        )
    return f"event {event}" if history.lines is None else f"line {history.get_line_number(event)}"


def format_op_time(op: Op) -> str:
    """Format an event's time where its history is not at hand, or its index if it has no time."""
    return f"{op.time / 1e9:.3f} s" if op.time else f"event {op.index}"


def _count_time_digits(history: History) -> int:
    """Return the number of decimals that tell most events of an imported history apart."""
    times = [] if history.lines is None else history.time[:101].tolist()
    gaps = sorted(after - before for before, after in pairwise(times) if after > before)
    return _count_digits(gaps[(len(gaps) - 1) // 2] / 1e9) if gaps else 3


def _count_digits(seconds: float) -> int:
    return 9 if 0 < seconds < 1e-6 else 6 if 0 < seconds < 1e-3 else 3


def format_gap(seconds: float) -> str:
    """Format the time between two events, with enough decimals that it is not rounded to zero."""
    return f"{seconds:.{_count_digits(seconds)}f} s"


def format_process(history: History, row: int) -> str:
    operations = history.operations
    op = history.ops[int(operations.invoke[row])]
    return f"process {op.client}" + (f" on {op.node}" if op.node else "")


def describe_operation(history: History, row: int) -> str:
    """Describe the operation at `row` of `History.operations`.

    Example: "process 3 on n1 wrote 7 (1.200 s to 1.204 s)".
    """
    operations = history.operations
    invoke, complete = int(operations.invoke[row]), int(operations.complete[row])
    outcome = operations.outcome[row]
    op = history.ops[invoke]
    ok = outcome == OK
    did = (
        _describe_successful_operation(op, history.ops[complete].value)
        if ok
        else _describe_attempted_operation(op)
    )
    if complete < 0 or not (ok or outcome == FAIL):
        began = format_event_time(history, invoke)
        return f"{format_process(history, row)} {did} (from {began}, outcome unknown)"
    is_mismatch = history.ops[complete].error_code == ErrorCode.MISMATCH
    failed = "" if ok else ", reported a mismatch" if is_mismatch else ", failed"
    return (
        f"{format_process(history, row)} {did} ({format_event_time(history, invoke)} "
        f"to {format_event_time(history, complete)}{failed})"
    )


_PAST_TENSE = {
    "add": "added",
    "append": "appended",
    "dequeue": "dequeued",
    "delete-min": "took",
    "enqueue": "enqueued",
    "insert": "inserted",
    "peek": "saw",
    "pop": "popped",
    "push": "pushed",
    "remove": "removed",
    "write": "wrote",
}


def _describe_successful_operation(op: Op, result: Any) -> str:
    """Describe a successful operation in the past tense, as in "wrote 7"."""
    f, argument = op.f, op.value
    if f == "read":
        return f"read {format_value_shortened(result)}" + (
            "" if argument in (None, "") else f" at {format_value_shortened(argument)}"
        )
    if f == "cas" and isinstance(argument, list | tuple) and len(argument) == 2:
        return f"replaced {format_value_shortened(argument[0])} by {format_value_shortened(argument[1])}"
    if f in ("dequeue", "pop", "delete-min", "peek"):
        return "found it empty" if result is None else f"{_PAST_TENSE[f]} {format_value_shortened(result)}"
    if f == "watch" and _is_blocking_query(argument) and isinstance(result, dict):
        shown = f"{format_value_shortened(result.get('value'))} at index {result.get('index')}"
        return f"waited for a change past index {argument.get('index')} and was shown {shown}"
    if f == "discover":
        waited = (
            f"waited for a change past index {argument.get('index')} and "
            if _is_blocking_query(argument)
            else ""
        )
        return f"{waited}found {format_value_shortened(result)}"
    if f == "append" and type(result) is int and result != argument:
        return f"appended {format_value_shortened(argument)} at offset {result}"
    if f in ("add", "remove") and result is False:
        return f"{_PAST_TENSE[f]} {format_value_shortened(argument)}, which changed nothing"
    if f == "acquire" and argument is None:
        what = "token" if type(result) in (int, float) else "result"  # such as a node's name
        return "acquired the lock" + (
            "" if result is None else f" with the {what} {format_value_shortened(result)}"
        )
    if f == "release" and argument is None:
        return "released the lock"
    if f == "observe" and argument is None:
        return "was shown " + (
            "no holder" if result is None else f"the holder with {format_value_shortened(result)}"
        )
    if f == "contains" and type(result) is bool:
        return f"saw that {format_value_shortened(argument)} was {'' if result else 'not '}there"
    if f == "write" and argument is None:
        return "deleted the value"
    if f in _PAST_TENSE:
        return f"{_PAST_TENSE[f]} {format_value_shortened(argument)}"
    return (
        f"did {f} -> {format_value_shortened(result)}"
        if argument is None
        else f"did {f} {format_value_shortened(argument)}"
    )


def name_as_subject(formatted_value: str) -> str:
    """Return a formatted value as the subject of a sentence, where "nothing" would negate it."""
    return "“no value”" if formatted_value == format_value_shortened(None) else formatted_value


def _is_blocking_query(argument: Any) -> bool:
    """Return whether the argument has an "index", which asks the server to wait for a change after that
    index."""
    return isinstance(argument, dict) and "index" in argument


def _describe_attempted_operation(op: Op) -> str:
    if op.f == "cas" and isinstance(op.value, list | tuple) and len(op.value) == 2:
        return (
            f"tried to replace {format_value_shortened(op.value[0])} by {format_value_shortened(op.value[1])}"
        )
    if op.f in ("watch", "discover") and _is_blocking_query(op.value):
        return f"waited for a change past index {op.value.get('index')}"
    if op.f == "write" and op.value is None:
        return "tried to delete the value"
    return f"tried to {op.f}" + ("" if op.value is None else f" {format_value_shortened(op.value)}")


def describe_malformed_set_read(history: History, event: int) -> str:
    """Return an error message if the read of a set returned neither a list nor None. Otherwise return "".

    `event` is the index of the read's completion.
    """
    value = history.ops[event].value
    if value is None or isinstance(value, list | tuple):
        return ""
    where = f"{history.source}:{history.get_line_number(event)}"
    return (
        f"Not judged: {where}: a set is read as the list of its elements, "
        f"not as {format_value_shortened(value)}."
    )


def list_event_indices(history: History, rows: list[int]) -> list[int]:
    """Return the sorted indices of the invocations and completions of the operations at `rows`."""
    operations = history.operations
    both = {int(column[row]) for row in rows for column in (operations.invoke, operations.complete)}
    return sorted(both - {-1})
