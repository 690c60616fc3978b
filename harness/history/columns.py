"""A history's events as numpy columns.

Functions, keys and nodes are stored as codes: indices into a list of the distinct values. Values are stored
as integers where possible. Most clients read and write integers, so checkers need no Python object per event.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, TypeVar

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.op import NEMESIS, TYPE_CODES, Op

PLAIN, PAIR, OTHER = range(3)
"""The kinds of values: an integer or None (PLAIN), a list of two plain values (PAIR), or anything else."""

NOTHING = int(np.iinfo(np.int64).min)
"""Stands for None in an integer column. This integer itself, and those beyond 64 bits, have the kind
OTHER."""

NEMESIS_CODE, OTHER_PROCESS_CODE = -1, -2
"""The codes in `EventColumns.process` for the nemesis, and for a process that is neither a client nor the
nemesis."""

_Value = TypeVar("_Value")


@dataclass(frozen=True, slots=True)
class EventColumns:
    """A history's events in columnar form: one numpy array for each field except `value`."""

    time: NDArray[np.int64]
    type: NDArray[np.int8]
    process: NDArray[np.int64]
    f: NDArray[np.int32]
    key: NDArray[np.int32]
    node: NDArray[np.int32]
    version: NDArray[np.int64]
    """-1 if the event has no version."""
    fs: list[str]
    keys: list[int | str | None]
    nodes: list[str | None]
    client: NDArray[np.int64] | None = None
    """`History.client`, if it is known without the events and differs from `process`."""

    def __len__(self) -> int:
        return len(self.time)


@dataclass(frozen=True, slots=True)
class Values:
    """The `value` fields of a history's events, encoded as numpy arrays with one entry per event."""

    kind: NDArray[np.int8]
    """PLAIN, PAIR or OTHER. An OTHER value must be read from the event's `Op`."""
    first: NDArray[np.int64]
    """A plain value, or the first element of a pair. NOTHING stands for None."""
    second: NDArray[np.int64]
    """The second element of a pair."""

    def __len__(self) -> int:
        return len(self.kind)


def build_columns(ops: Sequence[Op]) -> EventColumns:
    """Convert a list of events to `EventColumns`, which has one numpy array per field."""
    count = len(ops)
    fs: AutoNumberingDict[str] = AutoNumberingDict()
    keys: AutoNumberingDict[int | str | None] = AutoNumberingDict()
    nodes: AutoNumberingDict[str | None] = AutoNumberingDict()

    def iter_field_values(field: str) -> Iterable[Any]:
        return map(attrgetter(field), ops)

    return EventColumns(
        time=np.fromiter(iter_field_values("time"), np.int64, count),
        type=np.fromiter(map(TYPE_CODES.__getitem__, iter_field_values("type")), np.int8, count),
        process=np.fromiter(map(encode_process, iter_field_values("process")), np.int64, count),
        f=np.fromiter(map(fs.__getitem__, iter_field_values("f")), np.int32, count),
        key=np.fromiter(map(keys.__getitem__, iter_field_values("key")), np.int32, count),
        node=np.fromiter(map(nodes.__getitem__, iter_field_values("node")), np.int32, count),
        version=np.fromiter([-1 if v is None else v for v in iter_field_values("version")], np.int64, count),
        fs=list(fs),
        keys=list(keys),
        nodes=list(nodes),
    )


def encode_process(process: int | str) -> int:
    """Return the integer that stands for a process.

    A client keeps its number, and the nemesis is -1. Any other name, and any negative number, is -2.
    """
    if isinstance(process, str):
        return NEMESIS_CODE if process == NEMESIS else OTHER_PROCESS_CODE
    return process if process >= 0 else OTHER_PROCESS_CODE


def build_value_columns(values: Sequence[Any]) -> Values:
    """Encode the `value` fields of a history's events as numpy arrays."""
    count = len(values)
    kind = np.full(count, PLAIN, np.int8)
    second = np.zeros(count, np.int64)
    types = set(map(type, values))
    if types <= {int, type(None)}:
        try:
            first = np.fromiter([NOTHING if v is None else v for v in values], np.int64, count)
        except OverflowError:
            pass  # some value exceeds 64 bits: use the loop below
        else:
            nothing = np.fromiter([v is None for v in values], np.bool_, count)
            kind[(first == NOTHING) & ~nothing] = OTHER
            return Values(kind, first, second)
    first = np.full(count, NOTHING)
    for i, value in enumerate(values):
        if _is_int64_or_none(value):
            first[i] = NOTHING if value is None else value
        elif (
            value.__class__ is list
            and len(value) == 2
            and _is_int64_or_none(value[0])
            and _is_int64_or_none(value[1])
        ):
            kind[i] = PAIR
            first[i], second[i] = [NOTHING if half is None else half for half in value]
        else:
            kind[i] = OTHER
    return Values(kind, first, second)


def _is_int64_or_none(value: Any) -> bool:
    return value is None or (value.__class__ is int and NOTHING < value <= -(NOTHING + 1))


def make_empty_version_column(count: int) -> NDArray[np.int64]:
    """Return the `version` column for a history of `count` events without versions: every entry is -1.

    The array is read-only, and takes almost no memory.
    """
    return np.broadcast_to(np.int64(-1), count)


class AutoNumberingDict(dict[_Value, int]):
    """A dict that numbers its keys in order of first lookup. Looking up a new key adds it."""

    def __missing__(self, value: _Value) -> int:
        self[value] = code = len(self)
        return code
