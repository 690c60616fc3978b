"""The initial values of objects: either specified by the user or, for registers, inferred from the history.

Rules
-----
1. A value is the initial value if an operation that observed it began before any write completed, and
   completed before any write of that value began. Failed writes count, because reading one is a named
   anomaly. If reads may be stale, every read counts as having begun early enough
   (`RegisterOperations.with_stale_reads_allowed`).
2. If one register was initially empty, all were. A value that was never written is then a read from nowhere.
3. If a register is still not linearizable, every other possible initial value is tried. It is invalid only
   if it is invalid for all of them. Checkers that require unique writes also require a unique initial value,
   and try no others.
4. A verdict that depends on an inferred initial value says so. It is unknown if different keys need different
   initial values.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.register_columns import NotARegister, RegisterOperations
from splitbrain.checkers._common.register_kinds import CAS, FAILED_CAS
from splitbrain.checkers._common.values import INFER_INITIAL, make_hashable
from splitbrain.harness.history import FAIL, History
from splitbrain.harness.verdict import Verdict


def expand_initial_option(history: History, initial: Any) -> dict[int, Any]:
    """Return the initial value that the user gave for each key, indexed by position in `history.keys`.

    `initial` is one value for all keys, or a map from key to value. If it is INFER_INITIAL, the user gave
    none, and the result is empty. Raises NotARegister if the map has an unknown key.
    """
    if initial is INFER_INITIAL:
        return {}
    if isinstance(initial, Mapping):
        found = convert_initial_keys_to_history_types(initial, history.keys)
        return {key: found.get(name) for key, name in enumerate(history.keys)}
    return dict.fromkeys(range(len(history.keys)), initial)


def convert_initial_keys_to_history_types(
    initial: Mapping[Any, Any], history_keys: Collection[Any]
) -> dict[Any, Any]:
    """Return a copy of the map `initial`, with its keys converted to match `history_keys`.

    `initial` may come from JSON, whose keys are always strings. So `{"1": 5}` becomes `{1: 5}` if the history
    has the key 1 and not "1". A string is not converted if `initial` already has the integer as a key too.

    Raises NotARegister if, after the conversion, a key is not in `history_keys`.
    """
    found = {}
    for name, value in initial.items():
        number = int(name) if isinstance(name, str) and re.fullmatch(r"-?\d{1,18}", name) else None
        if name not in history_keys and number in history_keys and number not in initial:
            name = number
        if name not in history_keys:
            known = describe.describe_type_mismatch(name, history_keys)
            description = describe.format_value_shortened(name)
            raise NotARegister(
                f"an initial value is given for {description}, but there is no key {description}{known}"
            )
        found[name] = value
    return found


def infer_initial_values(history: History, columns: RegisterOperations) -> dict[int, Any] | None:
    """Infer the registers' initial values: a value that was read before any client wrote it must be initial.

    Return a map from a key's position in `history.keys` to its initial value. Return None if some register
    was seen to start empty: all registers are then assumed to start empty. `columns` has the history's
    operations, and must have been built without initial values.
    """
    written = np.full(columns.values, columns.horizon, np.int64)
    writes = columns.written >= 0
    # `at` is fast only with NumPy's own dtype object, and a cached kernel returns a copy of it.
    np.minimum.at(written, columns.written[writes], columns.start[writes].view(np.int64))
    early = _find_reads_before_first_write(columns)
    early = early[columns.finish[early] < written[columns.observed[early]]]
    if (columns.observed[early] < columns.keys).any():
        return None
    tried = _find_first_failed_writes(history) if len(early) else {}
    found: dict[int, Any] = {}
    early = early[np.argsort(columns.finish[early], kind="stable")]
    for at in early[np.unique(columns.observed[early], return_index=True)[1]].tolist():
        key, value = int(columns.key[at]), get_observed_value(history, columns, at)
        if columns.finish[at] < tried.get((key, make_hashable(value)), columns.horizon + 1):
            found.setdefault(key, value)
    return found


def find_candidate_initial_values(
    history: History, columns: RegisterOperations, keys: Collection[int]
) -> dict[int, list[Any]]:
    """Return the values that each of the registers `keys` may have held at the start.

    These are the values observed by operations that began before any write completed.
    """
    early = _find_reads_before_first_write(columns)
    early = early[(columns.observed[early] >= columns.keys) & np.isin(columns.key[early], list(keys))]
    found: dict[int, dict[Any, Any]] = {key: {} for key in keys}
    tried = _find_first_failed_writes(history)
    for at in early.tolist():
        key, value = int(columns.key[at]), get_observed_value(history, columns, at)
        if columns.finish[at] < tried.get((key, make_hashable(value)), columns.horizon + 1):
            found[key].setdefault(make_hashable(value), value)
    return {key: list(values.values()) for key, values in found.items()}


def _find_reads_before_first_write(columns: RegisterOperations) -> NDArray[np.int64]:
    """Return the operations that observed a value and began before any write to their key completed."""
    over = np.full(columns.keys, columns.horizon, np.int64)
    writes = columns.written >= 0
    np.minimum.at(over, columns.key[writes], columns.finish[writes].view(np.int64))
    observes = (columns.observed >= 0) & (columns.kind != FAILED_CAS)
    return np.flatnonzero(observes & (columns.start < over[columns.key]))


def get_observed_value(history: History, columns: RegisterOperations, operation: int) -> Any:
    """Return the register value that `operation`, a position in `columns`, observed.

    For a read, that is its result. For a compare-and-set, it is the expected value.
    """
    operations, row = history.operations, int(columns.row[operation])
    if columns.kind[operation] >= CAS:
        return history.ops[int(operations.invoke[row])].value[0]
    return history.ops[int(operations.complete[row])].value


def _find_first_failed_writes(history: History) -> dict[tuple[int, Any], int]:
    """Return the invocation index of the first failed write of each (key, value)."""
    operations = history.operations
    writes: NDArray[np.bool_] = np.array([f in ("write", "cas") for f in history.fs], np.bool_)
    rows = np.flatnonzero((operations.outcome == FAIL) & writes[operations.f])
    found: dict[tuple[int, Any], int] = {}
    for key, begun in zip(operations.key[rows].tolist(), operations.invoke[rows].tolist(), strict=True):
        op = history.ops[begun]
        if op.f == "write":
            found.setdefault((key, make_hashable(op.value)), begun)
        elif isinstance(op.value, list | tuple) and len(op.value) == 2:
            found.setdefault((key, make_hashable(op.value[1])), begun)
    return found


def annotate_with_initial_values(verdict: Verdict, initial: Mapping[int | str | None, Any]) -> Verdict:
    """Return a copy of the verdict that also reports the initial values which the checker inferred.

    `initial` maps each key to its inferred value. If the keys' values differ from each other, the inference
    is too doubtful to rely on, so a passing verdict becomes `unknown`.
    """
    if not initial:
        return verdict
    details = verdict.details | {"initial": [[name, value] for name, value in initial.items()]}
    if verdict.valid not in ("valid", "allowed"):
        return msgspec.structs.replace(verdict, details=details)
    values = {make_hashable(value): describe.format_value_shortened(value) for value in initial.values()}
    if len(values) == 1:
        [value] = values.values()
        keys = ", ".join(map(str, [*initial][:5])) + ", ..." * (len(initial) > 5)
        subject = "it" if None in initial else f"key{'s' * (len(initial) > 1)} {keys}"
        provided = f"if {subject} began with {value}, which was read before any client wrote it"
        claim, _, rest = verdict.summary.removesuffix(".").partition(". ")
        summary = f"{claim}, {provided}." + f" {rest}." * bool(rest)
        if verdict.valid == "allowed":  # its summary is long, so add a separate sentence
            summary = f"{verdict.summary} This is allowed {provided}."
        return msgspec.structs.replace(verdict, summary=summary, details=details | {"provided": provided})
    began = [f"{name} with {describe.format_value_shortened(value)}" for name, value in initial.items()]
    summary = (
        f"Not decided: nothing is wrong only if keys began with different values, {', '.join(began[:5])}"
        f"{', ...' if len(began) > 5 else ''}. If they did, say so with --initial."
    )
    return msgspec.structs.replace(verdict, valid="unknown", summary=summary, details=details)
