"""Reads the sent and polled messages of a history into columns.

The operations are those of Jepsen's `jepsen.tests.kafka`. The value of a `send`, `poll` or `txn` is a list of
steps, which take effect together:

    ["send", key, message]    completes as    ["send", key, [offset, message]]; the offset may be None
    ["poll"]                  completes as    ["poll", {key: [[offset, message], ...]}]

After `assign`, a process reads its keys in order. Otherwise it is a member of a group, and a rebalance may
move it between any two polls. splitbrain adds `drain`, a poll of whole logs, and the step ["abort"], with
which even an `ok` transaction has no effect.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common.describe import format_value_shortened
from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.history.cells import Column, Mask

Integers = NDArray[np.int64]

SEND, GROUP_POLL, ASSIGNED_POLL, DRAIN = range(4)
_SHAPE_ERRORS = (TypeError, ValueError, LookupError)


class MalformedOperation(ValueError):
    """An operation's value is not a list of sends and polls."""


@dataclass(frozen=True, slots=True)
class Records:
    """One row for each message in a send or a poll. The sends come first, and both are in history order."""

    operation: Integers
    """An index into `History.operations`."""
    key: Integers
    """An index into `keys`."""
    source: NDArray[np.int8]
    """SEND, GROUP_POLL, ASSIGNED_POLL or DRAIN."""
    scan: Integers
    """Polled rows with the same number must be consecutive in their log."""
    offset: Integers
    """Negative if it is not known."""
    message: Integers
    """A number from 0 for each distinct pair of a key and a value."""
    values: Column
    outcome: NDArray[np.int8]
    """For each operation, its outcome, which is FAIL if it aborted."""
    last_assign: Integers
    """For each operation, the `assign` that is in effect for its process, or -1."""
    keys: list[str]
    drains: list[tuple[int, int]]
    """The operation and the key of each drain."""
    first_blind_poll: int
    """The first event from which a transaction may have consumed messages that the history does not show."""
    unrecorded_polls: Sequence[tuple[int, Integers]] = ()
    """Each `ok` operation that has a poll without a result, and the keys that it may have read."""


class _Assignment(NamedTuple):
    """The keys of one process. The numbers are those of operations."""

    assign: int
    changed: int
    since: dict[str, int]


_MEMBER = _Assignment(-1, -1, {})
"""The assignment of a member of a group."""


def rank_pairs(first: Integers, second: Integers) -> Integers:
    """Return the rank of each pair among the distinct pairs. No number is negative, and `first` is small."""
    if second.max(initial=0) >> 32:
        second = np.unique(second, return_inverse=True)[1]
    pairs = first * (second.max(initial=0) + 1) + second
    if (size := pairs.max(initial=0) + 1) > 16 * len(pairs):
        return np.unique(pairs, return_inverse=True)[1]
    is_used = np.zeros(size, bool)  # offsets and counters are dense enough for a table, which beats sorting
    is_used[pairs] = True
    used, ranks = np.flatnonzero(is_used), np.empty(size, np.int32)
    ranks[used] = np.arange(len(used))
    return np.asarray(ranks[pairs], np.int64)


def read_records(history: History) -> Records:
    """Return the history's records. Raises MalformedOperation."""
    operations = history.operations
    is_drain = _has_function(history, "drain") & (operations.outcome == OK)
    numbers = np.flatnonzero(_has_function(history, "send", "poll", "txn") | is_drain)
    with suppress(*_SHAPE_ERRORS):
        return _read_operations(history, numbers)
    while len(numbers) > 1:  # an error in a column does not name its operation
        first, numbers = np.array_split(numbers, 2)
        try:
            _read_operations(history, first)
        except _SHAPE_ERRORS:
            numbers = first
    event = int(max(operations.invoke[numbers[0]], operations.complete[numbers[0]]))
    raise MalformedOperation(
        f"Line {history.get_line_number(event)}: {format_value_shortened(history.ops[event].value)} is not "
        "a list of [:send key [offset message]] and [:poll {key [[offset message] ...]}]."
    )


def _read_operations(history: History, numbers: Integers) -> Records:
    steps, owner = _read_steps(history, numbers)
    lengths = steps.count_items()
    kind = steps.get_item(0, lengths > 0)
    is_send, is_poll, is_abort = (kind.is_in(one, f":{one}") for one in ("send", "poll", "abort"))
    if not ((is_send & (lengths == 3)) | is_poll | is_abort).all():
        raise ValueError("an unknown step")
    outcome = history.operations.outcome.copy()
    outcome[owner[is_abort]] = FAIL
    argument = steps.get_item(1, lengths > 1)
    has_result = is_poll & ~argument.is_in(None)
    unrecorded = np.unique(owner[is_poll & (lengths == 1) & (history.operations.outcome[owner] == OK)])
    blind = owner[is_poll & ~has_result & ~np.isin(outcome[owner], (OK, FAIL))]
    if "commit" in history.fs:  # then a plain poll commits nothing, unlike Jepsen's
        blind = blind[_has_function(history, "txn")[blind]]
    blind = np.append(blind, unrecorded[outcome[unrecorded] == OK])

    # A batch is one key's part of a poll.
    names, batches, bounds = argument[has_result].flatten_maps()
    reader = owner[has_result].repeat(np.diff(bounds))
    polled, sizes = _flatten(batches)
    keys, codes = (argument[is_send] + names).map(str).number()  # JSON turns a map's keys into strings
    send_key, batch_key = np.split(codes.astype(np.int64), [is_send.sum()])
    is_clear = outcome == OK
    is_clear[unrecorded] = False
    assignments = _trace_assignments(history, outcome, is_clear)
    last_assign, since = _look_up_assignments(assignments, len(outcome), reader, batch_key, keys)
    source, scan = _classify_batches(history, reader, batch_key, since, np.isin(reader, unrecorded))
    offsets, values = _split_pairs(steps.get_item(2, is_send)[is_send], polled)
    del steps, kind, argument, lengths, names, polled, batches  # the peak of memory follows
    key = np.append(send_key, batch_key.repeat(sizes))
    return Records(
        operation=np.append(owner[is_send], reader.repeat(sizes)),
        key=key,
        source=np.append(np.full(len(send_key), SEND, np.int8), source.repeat(sizes)),
        scan=np.append(np.full(len(send_key), -1), scan.repeat(sizes)),
        offset=offsets,
        message=rank_pairs(key, _number_values(values)),
        values=values,
        outcome=outcome,
        last_assign=last_assign,
        keys=keys,
        drains=list(zip(reader[source == DRAIN], batch_key[source == DRAIN], strict=True)),
        unrecorded_polls=[
            (poll, _list_readable_keys(assignments[poll] if assignments else _MEMBER, keys))
            for poll in unrecorded.tolist()
        ],
        first_blind_poll=int(history.operations.invoke[blind].min(initial=len(history))),
    )


def _read_steps(history: History, numbers: Integers) -> tuple[Column, Integers]:
    """Return all steps, and the operation of each. If a failure lists too few, its invocation has them."""
    chosen = history.operations.take(numbers)
    is_partial = chosen.outcome != OK
    both = history._build_value_column(np.append(chosen.complete, chosen.invoke[is_partial]))
    both = both.map(lambda one: one.get("received") if isinstance(one, dict) else one, both.is_object())
    both = both.pack(_is_sequence)
    values, asked = both[: len(numbers)], both[len(numbers) :]
    done = values[is_partial]
    values[is_partial] = done.replace(done.count_items() < asked.count_items(), asked)
    steps, counts = _flatten(values)
    return steps.pack(_is_sequence), numbers.repeat(counts)


def _flatten(lists: Column) -> tuple[Column, Integers]:
    """Return all items of the lists, and the length of each."""
    lists = lists.pack(_is_sequence)
    if not lists.is_list().all():
        raise TypeError("no list")
    items, bounds = lists.flatten()
    return items, np.diff(bounds)


def _split_pairs(sent: Column, polled: Column) -> tuple[Integers, Column]:
    """Return the offsets and the messages. A sent message may stand alone, without an offset."""
    pairs = (sent + polled).pack(_is_sequence)
    is_pair = pairs.count_items() == 2
    offsets = pairs.get_item(0, is_pair)
    if not is_pair[len(sent) :].all() or not (offsets.is_natural() | offsets.is_in(None, -1)).all():
        raise ValueError("no pair of an offset and a message")
    return offsets.cells.astype(np.int64), pairs.replace(is_pair, pairs.get_item(1, is_pair))


def _trace_assignments(history: History, outcome: NDArray[np.int8], is_clear: Mask) -> list[_Assignment]:
    """Return the assignment in effect for each operation, or [] if the history has no `assign`.

    A key that stays assigned keeps its position. That is unknown after an operation outside of `is_clear`.
    """
    if "assign" not in history.fs:
        return []
    operations = history.operations
    current: dict[int, _Assignment] = {}
    assignments = []
    asked = iter(history.list_event_values(operations.invoke[_has_function(history, "assign")]))
    columns = operations.process.tolist(), operations.f.tolist(), outcome.tolist()
    for number, (process, f, ended) in enumerate(zip(*columns, strict=True)):
        assignments.append(old := current.get(process, _MEMBER))
        names = next(asked) if history.fs[f] == "assign" else None
        if (history.fs[f], ended) == ("assign", OK):
            names = map(str, names or ()) if _is_sequence(names) else ()
            current[process] = _Assignment(number, number, {one: old.since.get(one, number) for one in names})
        elif history.fs[f] in ("assign", "subscribe") and ended != FAIL:
            current[process] = _MEMBER
        elif old is not _MEMBER and not is_clear[number]:  # the client may have rewound or advanced
            current[process] = _Assignment(old.assign, number, dict.fromkeys(old.since, number))
    return assignments


def _look_up_assignments(
    assignments: list[_Assignment], count: int, reader: Integers, key: Integers, keys: list[str]
) -> tuple[Integers, Integers]:
    """Return `Records.last_assign`, and the operation since which each batch's key must be read in order.

    The latter is -1 for a member of a group. `count` is the number of operations.
    """
    if not assignments:
        return np.full(count, -1), np.full(len(reader), -1)
    batches = zip(map(assignments.__getitem__, reader.tolist()), key.tolist(), strict=True)
    since = [one.since.get(keys[code], one.changed) for one, code in batches]
    return np.array([one.assign for one in assignments], np.int64), np.array(since, np.int64)


def _list_readable_keys(assignment: _Assignment, keys: list[str]) -> Integers:
    return np.flatnonzero([assignment is _MEMBER or key in assignment.since for key in keys])


def _classify_batches(
    history: History, reader: Integers, key: Integers, since: Integers, is_alone: Mask
) -> tuple[NDArray[np.int8], Integers]:
    """Return the source and the scan of each batch. One in `is_alone` continues no earlier poll."""
    source = np.where(since < 0, GROUP_POLL, ASSIGNED_POLL).astype(np.int8)
    source[_has_function(history, "drain")[reader]] = DRAIN
    scan, is_assigned = np.arange(len(reader)), (source == ASSIGNED_POLL) & ~is_alone
    scan[is_assigned] = len(reader) + rank_pairs(key[is_assigned], since[is_assigned])
    return source, scan


def _number_values(values: Column) -> Integers:
    if values.is_natural().all():
        return values.cells.astype(np.int64)
    numbers: dict[Any, int] = {}
    return np.array([numbers.setdefault(make_hashable(one), len(numbers)) for one in values], np.int64)


def _has_function(history: History, *names: str) -> Mask:
    return np.isin(history.operations.f, [code for code, f in enumerate(history.fs) if f in names])


def _is_sequence(value: object) -> bool:
    return isinstance(value, list | tuple)
