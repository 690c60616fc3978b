"""Checks linearizability of a log whose appends return their offsets, in linear time.

Theory
------
The offsets are dense from 0, and give the order of the appends. A read of a record follows that record's
append, and a read that found nothing precedes the append at its offset. A tail of n lies between the appends
n - 1 and n. So all operations have a fixed order. The history is linearizable iff no operation comes after
its own completion when each is placed as early as the starts of all its predecessors allow.

*Crashed appends* (exact). A crashed append whose record was read gets the offset of that read. Unreported
offsets are filled with the other crashed appends in invocation order, because only their starts matter. The
remaining ones never happened.

A history is left to the search if a completed append reports no offset, or if crashed appends of equal
records compete for one offset.

Complexity: O(n) time and memory for n operations, plus sorting the crashed appends.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.linearizability.models import ModelFailed
from splitbrain.checkers.linearizability.monitors._calls import CallColumns, MonitorCannotDecide, Violation
from splitbrain.checkers.linearizability.monitors._values import assign_value_ids

Moments = NDArray[np.int64]
Positions = NDArray[np.int64]


def check_log(calls: CallColumns) -> Violation | None:
    """Return a violation if an append-only log's history is not linearizable, and otherwise None.

    Raises MonitorCannotDecide if only the general search can decide, for example if an append reports no
    offset.
    """
    records = _assign_appends_to_offsets(calls)
    if isinstance(records, Violation):
        return records
    return _check_real_time_order(records)


@dataclass(frozen=True, slots=True)
class _LogRecords:
    """The history of a log, arranged by offset."""

    calls: CallColumns
    append: Positions
    """The append at each offset."""
    seen: Positions
    """The reads and tails that must follow an append."""
    behind: NDArray[np.int64]
    """For each of `seen`, the offset of the append that it follows."""
    unseen: Positions
    """The reads and tails that must precede an append."""
    before: NDArray[np.int64]
    """For each of `unseen`, the offset of the append that it precedes."""


def _assign_appends_to_offsets(calls: CallColumns) -> _LogRecords | Violation:
    """Work out which append wrote each offset of the log.

    Return a violation if no assignment fits the operations' results. Raises MonitorCannotDecide if the
    results are not enough to determine the assignment.
    """
    appends = calls.mask_operations_by_function("append")
    text = np.flatnonzero(appends & ~calls.crashed_mask)
    reads, tails = (
        np.flatnonzero(calls.mask_operations_by_function("read")),
        np.flatnonzero(calls.mask_operations_by_function("tail")),
    )
    offsets = _offsets_to_array(calls.results(text), "append gives", optional=True)
    places = _offsets_to_array(calls.arguments(reads), "read takes")
    lengths = _offsets_to_array(calls.results(tails), "tail gives")
    records = calls.results(reads)
    found = np.array([record is not None for record in records], np.bool_)

    seen, behind = np.append(reads[found], tails), np.append(places[found], lengths - 1)
    known, at = np.append(text, seen), np.append(offsets, behind)
    length = 1 + int(at.max(initial=-1))
    if length > appends.sum():
        one = int(known[np.argmax(at)])
        summary = f"{calls.describe_operation(one)}, but {appends.sum()} appends cannot reach that offset."
        return calls.build_violation("From nowhere", summary, [one], one)
    append = np.full(length, -1, np.int64)
    given = np.flatnonzero(offsets >= 0)
    append[offsets[given]] = text[given]
    twice = given[append[offsets[given]] != text[given]]
    if len(twice):
        one, other = int(text[twice[0]]), int(append[offsets[twice[0]]])
        summary = (
            f"{calls.describe_operation(one)}, and {calls.describe_operation(other)}: "
            "two records at one offset."
        )
        return calls.build_violation("Offset given twice", summary, [one, other], other)
    if (offsets < 0).any():
        raise MonitorCannotDecide("appends that tell no offset")
    wrong = _assign_crashed_appends_to_offsets(
        calls, append, reads[found], places[found], np.flatnonzero(appends)
    )
    if wrong is not None:
        return wrong
    spare = np.setdiff1d(np.flatnonzero(appends & calls.crashed_mask), append)
    gaps = np.flatnonzero(append < 0)
    append[gaps] = spare[: len(gaps)]
    nothing, short = ~found & (places < length), lengths < length
    return _LogRecords(
        calls,
        append,
        seen[behind >= 0],
        behind[behind >= 0],
        np.append(reads[nothing], tails[short]),
        np.append(places[nothing], lengths[short]),
    )


def _offsets_to_array(values: list[Any], error_prefix: str, optional: bool = False) -> NDArray[np.int64]:
    """Convert a list of log offsets to an array. If `optional`, None is accepted and becomes -1.

    Raises ModelFailed, with a message that starts with `error_prefix`, if a value is not a non-negative
    integer.
    """
    for value in values:
        if not (type(value) is int and 0 <= value < 1 << 62) and not (optional and value is None):
            raise ModelFailed(f"{error_prefix} a number from 0 up, not {value!r}"[:200])
    return np.array([-1 if value is None else value for value in values], np.int64)


def _assign_crashed_appends_to_offsets(
    calls: CallColumns,
    append_at_offset: Positions,
    reads: Positions,
    read_offsets: NDArray[np.int64],
    appends: Positions,
) -> Violation | None:
    """Work out the offsets of crashed appends, from the reads that returned their records.

    The results go into `append_at_offset`, which maps each offset to its append, or to -1. `appends` lists
    all appends. `reads` lists the reads that found a record, and `read_offsets` has the offsets that they
    read.

    Return a violation if a read shows a record that cannot be at its offset. Raises MonitorCannotDecide if a
    record that was read matches several crashed appends.
    """
    codes = assign_value_ids(calls.arguments(appends) + calls.results(reads))
    code_of = np.full(len(calls), -1, np.int64)
    code_of[appends], code_of[reads] = codes[: len(appends)], codes[len(appends) :]
    candidates: dict[int, list[int]] = {}
    for at in appends[calls.crashed_mask[appends]].tolist():
        candidates.setdefault(int(code_of[at]), []).append(at)
    witness: dict[int, int] = {}  # per offset, the read that saw a crashed append's record
    untold = append_at_offset[read_offsets] < 0
    for at, offset in zip(reads[untold].tolist(), read_offsets[untold].tolist(), strict=True):
        if append_at_offset[offset] < 0:
            same = candidates.get(int(code_of[at]), [])
            if not same:
                summary = (
                    f"{calls.describe_operation(at)}, but no client appended that record at that offset."
                )
                return calls.build_violation("From nowhere", summary, [at], at)
            if len(same) > 1:
                raise MonitorCannotDecide("crashed appends of equal records")
            append_at_offset[offset], witness[offset] = same[0], at
    chosen = np.array(list(witness), np.int64)
    twice = np.flatnonzero(np.bincount(append_at_offset[chosen], minlength=1) > 1)
    if len(twice):
        first, second = [
            witness[offset] for offset in chosen.tolist() if append_at_offset[offset] == twice[0]
        ][:2]
        summary = (
            f"{calls.describe_operation(first)}, and {calls.describe_operation(second)}, "
            "but it was appended once."
        )
        return calls.build_violation(
            "One record at two offsets", summary, [first, second, int(twice[0])], second
        )
    wrong = np.flatnonzero(code_of[append_at_offset[read_offsets]] != code_of[reads])
    if not len(wrong):
        return None
    at, offset = int(reads[wrong[0]]), int(read_offsets[wrong[0]])
    proof = witness.get(offset, int(append_at_offset[offset]))
    summary = (
        f"{calls.describe_operation(at)}, but that offset has another record: "
        f"{calls.describe_operation(proof)}."
    )
    return calls.build_violation("Wrong record", summary, [at, proof, int(append_at_offset[offset])], at)


def _check_real_time_order(records: _LogRecords) -> Violation | None:
    """Return a violation if the order of the offsets contradicts real time."""
    calls, append = records.calls, records.append
    if not len(append):
        return None
    earliest = calls.start[append]
    np.maximum.at(earliest, records.before, calls.start[records.unseen])
    moment = np.maximum.accumulate(earliest)
    subjects = np.append(append, records.seen)
    places = np.append(np.arange(len(append)), records.behind)
    late = np.flatnonzero(moment[places] >= calls.finish[subjects])
    if not len(late):
        return None
    one, place = int(subjects[late[0]]), int(places[late[0]])
    cause_place = int(np.flatnonzero(earliest[: place + 1] == moment[place])[0])
    cause = int(np.flatnonzero(calls.start == moment[place])[0])
    if cause == append[cause_place]:
        kind = "Offset out of order" if late[0] < len(append) else "From the future"
        why = f"the later operation has the offset {cause_place}"
    else:
        kind = "Missing record" if late[0] < len(append) else "Went back"
        why = f"the later operation saw no record at offset {cause_place}"
    summary = f"{calls.describe_operation(one)}, and afterwards {calls.describe_operation(cause)}; but {why}."
    return calls.build_violation(kind, summary, [one, cause], cause)
