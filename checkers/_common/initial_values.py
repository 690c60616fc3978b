"""What objects held before anybody wrote: told, or of registers found out.

Rules
-----
1. A value was there from the beginning if somebody saw it who had begun before any write was over, and was
   done before a write of that value had begun, and one that failed, too: who overlaps or follows that may
   have read of it, which is an anomaly with a name. Where reads may be stale, they have all begun early
   enough (`Registers.stale`).
2. If one register shows that it began with nothing, they all did: a value that nobody wrote is then from
   nowhere.
3. Where a register has no order even so, any other value that could have been its first one is to be tried
   (`others`): it is invalid only if it is whatever it began with. Checkers that need every value to be
   written once need that of the first one, too, and try none.
4. What is valid only because of that says so (`provided`), and is not decided if keys had to begin with
   different values.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.register_columns import NotARegister, Registers
from splitbrain.checkers._common.register_kinds import CAS
from splitbrain.checkers._common.values import FOUND_OUT, hashable
from splitbrain.harness.history import FAIL, History
from splitbrain.harness.verdict import Verdict


def told(history: History, initial: Any) -> dict[int, Any]:
    """By key, what it held at first: a map says it of each, and else they all held that; nothing, if it is to
    be FOUND_OUT. Raises NotARegister."""
    if initial is FOUND_OUT:
        return {}
    if isinstance(initial, Mapping):
        found = by_name(initial, history.keys)
        return {key: found.get(name) for key, name in enumerate(history.keys)}
    return dict.fromkeys(range(len(history.keys)), initial)


def by_name(initial: Mapping[Any, Any], names: Collection[Any]) -> dict[Any, Any]:
    """What a map says of these keys. JSON's maps have strings for keys: so "1" is the key 1, too, if that has
    no other name. Raises NotARegister if there is no such key."""
    found = {}
    for name, value in initial.items():
        number = int(name) if isinstance(name, str) and re.fullmatch(r"-?\d{1,18}", name) else None
        if name not in names and number in names and number not in initial:
            name = number
        if name not in names:
            known = describe.mistaken(name, names)
            said = describe.value_text(name)
            raise NotARegister(f"there is no key {said}{known}, though it is told what that held at first")
        found[name] = value
    return found


def shown(history: History, columns: Registers) -> dict[int, Any] | None:
    """By key, what it must have held at first; None: nothing, and so did all others. `columns`: as if they
    had begun with nothing."""
    written = np.full(columns.values, columns.horizon, np.int64)
    writes = columns.written >= 0
    np.minimum.at(written, columns.written[writes], columns.start[writes])
    early = _early(columns)
    early = early[columns.finish[early] < written[columns.observed[early]]]
    if (columns.observed[early] < columns.keys).any():
        return None
    tried = _failed(history) if len(early) else {}
    found: dict[int, Any] = {}
    early = early[np.argsort(columns.finish[early], kind="stable")]
    for at in early[np.unique(columns.observed[early], return_index=True)[1]].tolist():
        key, value = int(columns.key[at]), observed(history, columns, at)
        if columns.finish[at] < tried.get((key, hashable(value)), columns.horizon + 1):
            found.setdefault(key, value)
    return found


def others(history: History, columns: Registers, keys: Collection[int]) -> dict[int, list[Any]]:
    """Values that the registers of these keys may have held at first."""
    early = _early(columns)
    early = early[(columns.observed[early] >= columns.keys) & np.isin(columns.key[early], list(keys))]
    found: dict[int, dict[Any, Any]] = {key: {} for key in keys}
    tried = _failed(history)
    for at in early.tolist():
        key, value = int(columns.key[at]), observed(history, columns, at)
        if columns.finish[at] < tried.get((key, hashable(value)), columns.horizon + 1):
            found[key].setdefault(hashable(value), value)
    return {key: list(values.values()) for key, values in found.items()}


def _early(columns: Registers) -> NDArray[np.int64]:
    """The operations that saw a value and had begun before any write to the key was over."""
    over = np.full(columns.keys, columns.horizon, np.int64)
    writes = columns.written >= 0
    np.minimum.at(over, columns.key[writes], columns.finish[writes])
    return np.flatnonzero((columns.observed >= 0) & (columns.start < over[columns.key]))


def observed(history: History, columns: Registers, at: int) -> Any:
    """The value that an operation read or expected."""
    operations, row = history.operations, int(columns.row[at])
    if columns.kind[at] >= CAS:
        return history.ops[int(operations.invoke[row])].value[0]
    return history.ops[int(operations.complete[row])].value


def _failed(history: History) -> dict[tuple[int, Any], int]:
    """By key and value, when the first write began that would have written it, and failed."""
    operations = history.operations
    writes: NDArray[np.bool_] = np.array([f in ("write", "cas") for f in history.fs], np.bool_)
    rows = np.flatnonzero((operations.outcome == FAIL) & writes[operations.f])
    found: dict[tuple[int, Any], int] = {}
    for key, begun in zip(operations.key[rows].tolist(), operations.invoke[rows].tolist(), strict=True):
        op = history.ops[begun]
        if op.f == "write":
            found.setdefault((key, hashable(op.value)), begun)
        elif isinstance(op.value, list | tuple) and len(op.value) == 2:
            found.setdefault((key, hashable(op.value[1])), begun)
    return found


def provided(verdict: Verdict, initial: Mapping[int | str | None, Any]) -> Verdict:
    """The verdict with what it depends on: by the keys' names, what registers held at first, as was found
    out."""
    if not initial:
        return verdict
    details = verdict.details | {"initial": [[name, value] for name, value in initial.items()]}
    if verdict.valid not in ("valid", "allowed"):
        return msgspec.structs.replace(verdict, details=details)
    values = {hashable(value): describe.value_text(value) for value in initial.values()}
    if len(values) == 1:
        [value] = values.values()
        provided = f"if it began with {value}, which was read before anybody wrote it"
        summary = f"{verdict.summary.removesuffix('.')}, {provided}."
        if verdict.valid == "allowed":  # which says at length what was
            summary = f"{verdict.summary} This is allowed {provided}."
        return msgspec.structs.replace(verdict, summary=summary, details=details | {"provided": provided})
    began = [f"{name} with {describe.value_text(value)}" for name, value in initial.items()]
    summary = (
        f"Not decided: nothing is wrong only if keys began with different values, {', '.join(began[:5])}"
        f"{', ...' if len(began) > 5 else ''}. If they did, say so with --initial."
    )
    return msgspec.structs.replace(verdict, valid="unknown", summary=summary, details=details)
