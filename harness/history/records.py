"""What the parser of each format returns, and the options that say how to interpret it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.history.cells import (
    Column,
    Integers,
    Mask,
    Pool,
    find_first,
    group_positions,
)

_BLOCK_ROWS = 1 << 15


@dataclass(frozen=True, slots=True)
class ReadOptions:
    """How to interpret a history that splitbrain did not record."""

    keyed: bool = False
    """Values are the `[key value]` tuples of jepsen.independent."""
    fields: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """For a field of splitbrain, its names in the file: {"value": ["result"]}."""
    ignored: Collection[str] = ()
    """Fields of the file that do not matter."""
    functions: Mapping[str, str] = field(default_factory=dict)
    """For a function's name in the file, the model's name: {"lookup": "read"}."""
    types: Mapping[str, str] = field(default_factory=dict)
    """For a type's name in the file, splitbrain's name: {"done": "ok"}."""
    model_functions: Collection[str] = ()
    """The functions of the model that will check the history, if known. Their spelling is kept."""
    missing: Collection[str] = ()
    """The results that mean "no value", such as "NotFound". With "", an absent result means that too."""
    is_model_built_in: bool = False
    """Whether results such as "TIMEOUT" may be interpreted. A custom model may have its own use for them."""
    initial: str = ""
    """The text of `--initial`. A word in it is a value."""

    @property
    def has_field_or_value_overrides(self) -> bool:
        """Whether any option is set that changes how the file's fields or values are interpreted."""
        return bool(self.keyed or self.fields or self.ignored or self.functions or self.types or self.missing)


@dataclass(slots=True)
class ColumnarMaps(Sequence[Any]):
    """Records that are stored as a column for each field, and become dicts on demand."""

    columns: dict[str, Column]
    places: dict[str, NDArray[np.int8]]
    """The position of a field within each record, from 1, or 0 if the record lacks it."""

    def __len__(self) -> int:
        return len(next(iter(self.places.values())))

    def __getitem__(self, at: int | slice) -> Any:
        if isinstance(at, slice):
            places = {name: place[at] for name, place in self.places.items() if place[at].any()}
            return ColumnarMaps({name: self.columns[name][at] for name in places}, places)
        order = sorted((place.item(at), name) for name, place in self.places.items())
        return {name: self.columns[name][at] for place, name in order if place}

    def __iter__(self) -> Iterator[Any]:
        maps: list[Any] = [None] * len(self)
        for rows in group_positions(*self.places.values()):
            names = list(self[rows[0]])
            for at, *values in zip(rows.tolist(), *(self.columns[name][rows] for name in names), strict=True):
                maps[at] = dict(zip(names, values, strict=True))
        return iter(maps)


@dataclass(slots=True)
class ParsedRecords:
    """The records that were parsed from a history file, as dicts with the file's own field names.

    Each record describes either one event or a whole operation.
    """

    path: Path
    maps: Sequence[Any]
    lines: Sequence[int]
    """The line where each map starts."""
    notes: list[str] = field(default_factory=list)
    """Warnings about text that is not part of any map."""
    untyped: bool = False
    """All values are the text of CSV cells. A map may leave out empty ones."""
    may_have_long_fractions: bool = False
    pool: Pool = field(default_factory=Pool)
    is_encoded_by_splitbrain: bool = False
    """Whether the text is that of `op.encode`, which leaves out a value of None."""
    _columns: dict[Any, Column] = field(default_factory=dict, init=False)

    def list_fields(self) -> set[Any]:
        return set(self.maps.columns) if isinstance(self.maps, ColumnarMaps) else set().union(*self.maps)

    def read_lines(self) -> Column:
        return self.lines if isinstance(self.lines, Column) else self.pool.build_column(self.lines)

    def read_field(self, name: Any) -> Column:
        """Return each record's value of a field, or an empty one. `maps` must not change afterwards."""
        if isinstance(self.maps, ColumnarMaps):
            return self.maps.columns[name].copy()
        if name not in self._columns:
            absent = "" if self.untyped else None
            values = [record.get(name, absent) for record in self.maps]
            self._columns[name] = self.pool.build_column(values, self.untyped)
        return self._columns[name].copy()

    def has_field(self, name: Any) -> Mask:
        """Return which records have a field, even an empty one."""
        if isinstance(self.maps, ColumnarMaps):
            return self.maps.places[name] > 0
        return np.fromiter([name in record for record in self.maps], np.bool_, len(self.maps))

    def find_fields(
        self, rows: Integers, names: Collection[Any], predicate: Callable[[Any, Any], object]
    ) -> Iterator[tuple[Any, int]]:
        """Yield each of `names` with the first of `rows` where `predicate(name, value)` holds, as met."""
        left, maps = set(names), self.maps
        for start in range(0, len(rows), _BLOCK_ROWS):
            block = rows[start : start + _BLOCK_ROWS]
            if isinstance(maps, ColumnarMaps):
                firsts = {
                    find_first(
                        maps.columns[name][block].test(partial(predicate, name), maps.places[name][block] > 0)
                    )
                    for name in left
                }
                block = block[sorted(first for first in firsts if first is not None)]
            for at in block.tolist():
                for name, value in maps[at].items():
                    if name in left and predicate(name, value):
                        left.remove(name)
                        yield name, at
                if not left:
                    return

    def make_error_at(self, position: int, reason: str) -> BrokenHistory:
        """Return a `BrokenHistory` error that points to the line of record number `position`."""
        return BrokenHistory(self.path, self.lines[position], reason)


def format_truncated_repr(value: Any) -> str:
    """Return the value's `repr` for an error message, cut to 60 characters."""
    text = repr(value[:200] if isinstance(value, str | list) else value)
    return text if len(text) <= 60 else text[:57] + "..."


def format_field_list(names: Iterable[Any]) -> str:
    """Join up to eight field names with commas, for a message. Further names become "..."."""
    first = [str(name).removeprefix(":")[:40] for name in islice(names, 9)]
    return ", ".join(first[:8]) + (", ..." if len(first) > 8 else "")
