"""Turns the records of a foreign file into a `History`.

Rules
-----
1. The order of the lines is the real-time order. If times go back, but no process's own times do, the times
   decide (`harness.history.order`). Otherwise the times are left out, and it is an error if they contradict
   the lines.
2. A missing time repeats the previous one. Indices are assigned anew; the file's may count per process.
3. The nemesis is the process "nemesis", or any other named one whose events are all `info`. Named clients get
   numbers. If no event has a process, a completion belongs to the open operation with its function and value.
4. If there are no invocations, each operation began when its process's previous one ended. That is earlier
   than the truth, so no operation is wrongly ordered before it.
5. A completion may omit its function and key. An operation without a function is a transaction ("txn").
6. Values are the `[key value]` tuples of jepsen.independent if `keyed` says so, or if reads are invoked with
   `[key nil]` and all other values are pairs. A cas may also be `[key old new]`.
7. A process that continues after an `info` gets a new number.
8. A cas or an acquire that ends `ok` with `false` has failed. For a write, `false` may mean "refused" or "no
   previous value", so it becomes `info`.
9. For a register, a deletion is a write of nothing. `harness.history.results` interprets other results.

`History.warnings` reports each assumption.
"""

from __future__ import annotations

from collections import Counter
from difflib import get_close_matches
from itertools import compress
from typing import Any

import msgspec
import numpy as np

from splitbrain.harness.history import NEMESIS, History, Op, edn, operations
from splitbrain.harness.history.chronology import check_event_index_order, sort_events_by_time
from splitbrain.harness.history.long_fractions import round_long_fractions
from splitbrain.harness.history.missed_key import refuse_unrecognised_key_field
from splitbrain.harness.history.op import TYPE_CODES
from splitbrain.harness.history.records import (
    ParsedRecords,
    ReadOptions,
    format_field_list,
    format_truncated_repr,
)
from splitbrain.harness.history.results import interpret_read_errors, interpret_results
from splitbrain.harness.history.roles import (
    EVENT,
    FieldRoles,
    format_ok_with_error_warning,
    is_history_record,
    normalize_keyword,
    suggest_type_option,
)
from splitbrain.harness.history.spellings import keep_spellings_apart
from splitbrain.harness.history.table import (
    DELETIONS,
    READS,
    EventTable,
    find_function_synonyms,
    is_kv_workload,
    normalize_function_names,
    parse_timestamps,
    read_and_parse_column,
    read_string_column,
)

WRITES = frozenset({"write", "cas", "add", "append", "enqueue", "push", "insert", "put"})
"""Functions whose completion may state the written value."""
TRIES = frozenset({"cas", "acquire"})
"""Functions that have failed if they end with `false`."""
AMBIGUOUS_IF_FALSE = (WRITES | {"release"}) - TRIES - {"add"}
"""Functions for which `false` is ambiguous. For an add it means that the set already had the element."""

_MICRO = frozenset({"r", "w", "append", "read", "write"})
_INT64 = np.iinfo(np.int64)


def build_history(records: ParsedRecords, options: ReadOptions) -> History:
    """Build a `History` from the records that were parsed from a file. Raises BrokenHistory,
    LimitExceeded."""
    _check_records_are_maps(records, options)
    if not records.maps:
        return History([], source=records.path, warnings=records.notes)
    operations.merge_porcupine_calls_and_returns(records)
    operations.flatten_nested_fields(records, options)
    fields = FieldRoles(records, options)
    table = (
        operations.build_event_table(fields)
        if operations.has_operation_records(fields)
        else _build_table(fields)
    )
    missing = fields.find_missing_keys()
    records.maps = records.maps if fields.unused else []  # frees most of the memory
    sort_events_by_time(table)
    _assign_process_numbers(table)
    _add_missing_invocations(table)
    invocation = _match_completions_to_invocations(table)
    _fill_in_functions_and_keys(table, invocation)
    deletions = _rename_functions(table, options)
    clients = [process != NEMESIS for process in table.process]
    events = compress(zip(table.type, table.f, table.value, strict=True), clients)
    table.warnings += fields.check_unassigned_fields(list(compress(table.source, clients)), events)
    if options.keyed or _has_key_value_pairs(table, clients):
        _split_key_value_pairs(table, invocation)
    refuse_unrecognised_key_field(fields, table)
    interpret_read_errors(table, invocation, missing, options)
    interpret_results(table, invocation, deletions, options)
    if records.may_have_long_fractions and _has_arithmetic(table):
        table.value = list(map(round_long_fractions, table.value))
    _reclassify_refused_operations(table, invocation)
    _renumber_crashed_processes(table)
    return History(
        _build_ops(table),
        source=table.path,
        warnings=table.warnings + records.notes,
        lines=table.line,
        by_time=table.by_time,
    )


def _check_records_are_maps(records: ParsedRecords, options: ReadOptions) -> None:
    """Raise BrokenHistory if a record is not a map.

    Also drop the first or the last record, with a warning, if it holds metadata instead of an event.
    """
    maps = records.maps
    if not set(map(type, maps)) <= {dict}:
        at = next(at for at, one in enumerate(maps) if type(one) is not dict)
        what = (
            "a map with repeated keys"
            if isinstance(maps[at], edn.MapAsPairs)
            else format_truncated_repr(maps[at])
        )
        raise records.make_error_at(at, f"an event is a map of fields, not {what}")
    for edge, neighbour in ((0, 1), (-1, -2)):
        if len(maps) > 2 and not records.untyped and is_history_record(maps[neighbour], options):
            shared = maps[edge].keys() & maps[neighbour].keys()
            if maps[edge] and len(shared) < 2 and not is_history_record(maps[edge], options):
                line, names = records.lines.pop(edge), format_field_list(maps.pop(edge))
                records.notes.append(f"{records.path}:{line}: not an event, and skipped: a map of {names}")


def _build_table(fields: FieldRoles) -> EventTable:
    """Build an `EventTable` from a file that has one record per event, instead of one per operation."""
    records = fields.records
    type_ = _read_event_types(fields)
    fields.assign_roles(EVENT)
    f = normalize_function_names(fields.read_column("f"), fields.options, records.make_error_at)
    warnings: list[str] = []
    is_text = records.untyped and is_kv_workload(set(f), fields.options)
    keep_spellings_apart(fields, f, type_)
    spelled = fields.read_column("type")
    returns = {one for one in set(spelled) if normalize_keyword(one) == "return"}
    table = EventTable(
        path=records.path,
        line=records.lines,
        source=list(range(len(type_))),
        type=type_,
        process=read_and_parse_column(fields, "process"),
        f=f,
        key=read_and_parse_column(fields, "key"),
        value=(read_string_column if is_text else read_and_parse_column)(fields, "value"),
        time=parse_timestamps(fields, "time", fields.read_column("time"), warnings),
        error=read_and_parse_column(fields, "error"),
        node=read_and_parse_column(fields, "node"),
        version=read_and_parse_column(fields, "version"),
        warnings=warnings,
        is_stated=[one not in returns for one in spelled],
        codes=_read_error_codes(fields, type_),
    )
    if is_text:
        table.value = [
            "" if value is None and type_ == ("ok" if f == "get" else "invoke") else value
            for type_, f, value in zip(table.type, table.f, table.value, strict=True)
        ]
    for name in fields.find_unassigned_fields("exception"):
        table.error = [
            error or raised or None
            for error, raised in zip(table.error, fields.read_raw_column(name), strict=True)
        ]
        fields.unused.remove(name)
    if any(table.error):
        for at, stated in enumerate(fields.read_column("type")):
            if (
                table.error[at] and normalize_keyword(stated) == "return"
            ):  # it does not say that the call succeeded
                table.type[at] = "info"
        doubtful = [at for at in compress(table.source, table.error) if table.type[at] == "ok"]
        if doubtful:
            warnings.append(format_ok_with_error_warning(records, doubtful))
    if fields.has_role("index"):
        check_event_index_order(table, read_and_parse_column(fields, "index"))
    return table


def _read_error_codes(fields: FieldRoles, types: list[str]) -> dict[int, tuple[Any, Any]]:
    """Return the `code` and the `status` by record. A field counts if only failures have it."""
    found: list[dict[int, Any]] = [{}, {}]
    for cells, role, kinds in zip(found, ("code", "status"), ((str,), (str, int)), strict=True):
        for name in fields.find_unassigned_fields(role):
            given = {at: one for at, one in enumerate(fields.read_raw_column(name)) if one not in (None, "")}
            if all(types[at] in ("fail", "info") and type(one) in kinds for at, one in given.items()):
                cells.update(given)
                fields.unused.remove(name)
    codes, statuses = found
    return {at: (codes.get(at), statuses.get(at)) for at in codes | statuses}


def _read_event_types(fields: FieldRoles) -> list[str]:
    names = fields.find_unassigned_fields("type")
    column = (
        fields.read_column("type")
        if fields.has_role("type") or not names
        else fields.read_raw_column(names[0])
    )
    if set(map(type, column)) <= {str, int}:
        known = {one: type_ for one in set(column) if (type_ := fields.parse_event_type(one))}
        if len(known) == len(set(column)):
            return list(map(known.__getitem__, column))
    types = [fields.parse_event_type(one) or "" for one in column]
    if all(types):
        return types
    at = types.index("")
    wrong = column[at]
    if wrong in (None, ""):
        present = format_field_list(fields.records.maps[at]) or "an empty map"
        raise fields.records.make_error_at(
            at,
            f"not an event: it has no type (invoke, ok, fail or info), only {present}; "
            "pass --field=type=NAME, or --field=start=NAME and --field=end=NAME",
        )
    wrong = wrong.removeprefix(":") if isinstance(wrong, str) else wrong
    others = (one for one, type_ in zip(column, types, strict=True) if not type_)
    meant = "".join(f": {near}?" for near in get_close_matches(str(wrong)[:40].lower(), TYPE_CODES, 1))
    raise fields.records.make_error_at(
        at,
        f"not an event: its type is {format_truncated_repr(wrong)}{meant} (invoke, "
        f"ok, fail or info); {suggest_type_option(wrong, others)}",
    )


# --- Processes -----------------------------------------------------------------------------------------


def _assign_process_numbers(table: EventTable) -> None:
    """Replace the names of client processes, such as "alice", by integers, in place.

    If a process has a name and all its events have the type `info`, it is treated as the nemesis.
    """
    process = table.process
    if set(map(type, process)) != {int} or min(process) < 0:
        if not set(map(type, process)) <= {int, str, type(None)}:
            process = [_normalize_key_or_process_id(one) for one in process]
        names = {one: _normalize_process(one) for one in set(process)}
        process = table.process = list(map(names.__getitem__, process))
        numbers = [one for one in names.values() if isinstance(one, int)]
        active = {one for one, type_ in set(zip(process, table.type, strict=True)) if type_ != "info"}
        named = [one for one in dict.fromkeys(process) if isinstance(one, str) and one in active]
        named = [one for one in named if one != NEMESIS]
        if NEMESIS in active:
            table.warn("the nemesis has events of other types than info; they are read as info")
            table.type = [
                "info" if one == NEMESIS else was for one, was in zip(process, table.type, strict=True)
            ]
        if None in names.values():
            _assign_missing_processes(table, no_event_has_process=not numbers and not named)
        given = {name: number for number, name in enumerate(named, max(numbers, default=-1) + 1)}
        table.process = [one if isinstance(one, int) else given.get(one, NEMESIS) for one in process]
        if given:
            table.warn(
                "processes have names; below, "
                f"{format_field_list(f'{_quote_name(a)} is {b}' for a, b in given.items())}"
            )
    largest = max((one for one in set(table.process) if one != NEMESIS), default=0)
    if largest > _INT64.max - len(table):
        raise table.make_error_at(
            table.process.index(largest), "the process number does not fit into 64 bits"
        )


def _quote_name(name: str) -> str:
    return edn.dumps(name[:24])


def _normalize_process(process: Any) -> int | str | None:
    if isinstance(process, str):
        name = process.removeprefix(":")
        if name.isascii() and name.isdecimal() and len(name) < 19 and name == str(int(name)):
            return int(name)
        return NEMESIS if name.lower() == NEMESIS else name
    return str(process) if process is not None and process < 0 else process


def _assign_missing_processes(table: EventTable, no_event_has_process: bool) -> None:
    """Make up a process number for each operation whose events name no process.

    A completion is matched to the open invocation with the same function, key and value. Raises BrokenHistory
    if there is no such invocation, or more than one.

    Pass `no_event_has_process=False` if some client events in the file do name a process. An event without
    one then raises BrokenHistory, because the two kinds cannot be mixed.
    """
    has_invocations = "invoke" in table.type
    open_: dict[tuple[Any, str], list[int]] = {}
    count = 0
    for at, process in enumerate(table.process):
        if process is not None:
            continue
        if not no_event_has_process:
            raise table.make_error_at(
                at, "an event without a process, where others have one: it cannot be paired"
            )
        candidates = open_.setdefault(
            (table.f[at], _build_pairing_key(table.f[at], table.key[at], table.value[at])), []
        )
        if table.type[at] == "invoke" or not has_invocations:
            table.process[at] = count
            candidates.append(count)
            count += 1
        elif len(candidates) == 1:
            table.process[at] = candidates.pop()
        else:
            why = f"an event without a process, and {len(candidates) or 'no'} operations that it may end"
            raise table.make_error_at(
                at, f"{why}; pass --field=process=NAME if another field identifies the client"
            )


def _build_pairing_key(f: str | None, key: Any, value: Any) -> str:
    """Return a string that is equal for an invocation and its completion, so that they can be matched.

    The string encodes the event's key and value. The results of reads are left out, because only the
    completion has them.
    """
    value = None if f in READS else normalize_transaction(value)
    if is_transaction(value):
        value = [[f, key, None if f in ("r", "read") else written] for f, key, written in value]
    return edn.dumps([key, value])


def _add_missing_invocations(table: EventTable) -> None:
    """Make up an invocation for each operation, if the history has only completions.

    Each operation is assumed to begin when the previous one of its process ended.
    """
    if "invoke" in table.type or set(table.process) == {NEMESIS}:
        return
    following: dict[int, list[int]] = {}  # the events that are invoked after each event; -1: before all
    last: dict[int, int] = {}
    for at, process in enumerate(table.process):
        if process != NEMESIS:
            following.setdefault(last.get(process, -1), []).append(at)
            last[process] = at
    order: list[int] = []
    invoked: list[tuple[int, int]] = []
    for at in range(-1, len(table)):
        order += [at] * (at >= 0)
        for begun in following.get(at, ()):
            invoked.append((len(order), table.time[at] if at >= 0 else 0))
            order.append(begun)
    table.keep_events(order)
    for at, time in invoked:
        table.type[at], table.time[at], table.error[at], table.version[at] = "invoke", time, None, None
        if table.f[at] in READS:
            table.value[at] = None
    table.warn(
        "no operation has a start time: each is assumed to start when its process's previous operation ended"
    )


def _match_completions_to_invocations(table: EventTable) -> list[int]:
    """Return the position of each completion's invocation, and -1 for other events."""
    found = [-1] * len(table)
    open_: dict[Any, int] = {}
    for at, (process, type_) in enumerate(zip(table.process, table.type, strict=True)):
        if type_ == "invoke":
            open_[process] = at
        else:
            found[at] = open_.pop(process, -1)
    return found


def _renumber_crashed_processes(table: EventTable) -> None:
    """Give a new process number to each client that continues after an operation of unknown outcome (`info`).

    That operation stays open, and a process may have only one open operation.
    """
    crashed = set(compress(table.process, map("info".__eq__, table.type))) - {NEMESIS}
    if not crashed:
        return
    free = max(one for one in set(table.process) if one != NEMESIS) + 1
    current: dict[int, int] = {}
    last_type: dict[int, str] = {}
    count = 0
    for at, process in enumerate(table.process):
        if process in crashed:
            if table.type[at] == "invoke" and last_type.get(process) == "info":
                current[process], count = free + count, count + 1
            last_type[process] = table.type[at]
            table.process[at] = current.get(process, process)
    if count:
        table.warn(
            f"processes continue after operations of unknown outcome ({count}), which may still take effect: "
            f"they get new process numbers, from {free} on"
        )


# --- Functions, keys and values ------------------------------------------------------------------------


def _fill_in_functions_and_keys(table: EventTable, invocation_positions: list[int]) -> None:
    """Fill in each event's missing function or key from the other event of the same operation.

    An operation without any function becomes "txn". `invocation_positions` has the position of each
    completion's invocation.
    """
    for column in (table.f, table.key):
        if 0 < column.count(None) < len(column):
            for at, begun in enumerate(invocation_positions):
                if begun >= 0 and column[at] is None:
                    column[at] = column[begun]
                elif begun >= 0 and column[begun] is None:
                    column[begun] = column[at]
    if None in table.f:
        table.f = [f or "txn" for f in table.f]


def _rename_functions(table: EventTable, options: ReadOptions) -> list[int]:
    """Rename functions to the model's synonyms, such as "get" to "read". Return where deletions are."""
    renamed = find_function_synonyms(set(compress(table.f, map("invoke".__eq__, table.type))), options)
    names = {f for f in renamed if f.lower() in DELETIONS}
    deletions = (
        [at for at, f in enumerate(table.f) if f in names and table.process[at] != NEMESIS] if names else []
    )
    for at in deletions:
        argument = table.value[at] if table.type[at] == "invoke" and table.key[at] is None else None
        if argument and not isinstance(argument, list):  # it names a key or an element
            return []
    if renamed:
        table.f = [renamed.get(f, f) for f in table.f]
        table.warn(
            "functions are renamed for the model: "
            f"{format_field_list(f'{a} is {b}' for a, b in renamed.items())}"
        )
    return deletions


def _has_arithmetic(table: EventTable) -> bool:
    """Return whether values are added or ordered, as in a bank, a counter or a priority queue."""
    reads = compress(table.value, map("read".__eq__, table.f))
    is_counter = "add" in table.f and any(isinstance(one, int | float | str) for one in reads)
    return is_counter or "transfer" in table.f or "delete-min" in table.f


def _split_key_value_pair(f: str, value: Any) -> tuple[Any, Any] | None:
    """Split a `[key value]` tuple of jepsen.independent into its two parts. Return None for any other value.

    A cas may also have the form `[key old new]`.
    """
    if type(value) is not list or not (len(value) == 2 or (len(value) == 3 and f == "cas")):
        return None
    return value[0], value[1] if len(value) == 2 else value[1:]


def _has_key_value_pairs(table: EventTable, is_client_event: list[bool]) -> bool:
    """Guess whether the events' values are `[key value]` tuples, as jepsen.independent writes them.

    The main sign is that every read is invoked with `[key nil]`. In a register's history, it is enough that
    some of the writes have tuples. `_split_key_value_pairs` then reports the other writes as errors.
    """
    has_reads = False
    for at in compress(range(len(table)), map(READS.__contains__, table.f)):
        if table.type[at] == "invoke":
            match table.value[at]:
                case [int() | str(), None] if table.key[at] is None:
                    has_reads = True
                case _:
                    return False
    if not has_reads:
        return False
    is_register = not {"write", "put", "cas"}.isdisjoint(table.f)
    are_tuples = {
        _split_key_value_pair(table.f[at], table.value[at]) is not None
        for at in compress(range(len(table)), is_client_event)
        if (
            table.type[at] == "ok" and not is_register if table.f[at] in READS else table.type[at] == "invoke"
        )
    }
    if False in are_tuples and not (is_register and True in are_tuples):
        table.warn(
            "reads are invoked with [key nil], but other values are no pairs: there is only one object"
        )
        return False
    table.warn("all values are pairs: they are taken as [key value] (--keyed)")
    return True


def _split_key_value_pairs(table: EventTable, invocation_positions: list[int]) -> None:
    """Move the key out of each event's `[key value]` tuple, in place: `["x" 5]` becomes key "x" and value 5.

    Nemesis events, and events that already have a key, are skipped. `invocation_positions` has the position
    of each completion's invocation. These events need no tuple:

    - an invocation whose value is nil, or whose operation failed. It gets its completion's key, if any;
    - a `fail` or `info` completion. It gets its invocation's key, even if its own tuple has another;
    - an `ok` completion whose value is not a list, if its invocation has a key. It gets that key.

    Raises BrokenHistory for any other event without a tuple.
    """
    failed = {begun for begun, type_ in zip(invocation_positions, table.type, strict=True) if type_ == "fail"}
    for at, value in enumerate(table.value):
        if table.key[at] is not None or table.process[at] == NEMESIS:
            continue
        pair, begun = _split_key_value_pair(table.f[at], value), invocation_positions[at]
        if pair is not None and (begun < 0 or table.type[at] == "ok" or table.key[begun] in (None, pair[0])):
            table.key[at], table.value[at] = pair
            if begun >= 0 and table.key[begun] is None:
                table.key[begun] = pair[0]
        elif begun >= 0 and (table.type[at] != "ok" or _is_result_without_key(table, at, begun)):
            table.key[at] = table.key[begun]
        elif begun >= 0 or (value is not None and at not in failed):
            raise table.make_error_at(at, f"not a [key value] tuple: {edn.dumps(value)}"[:120])


def _is_result_without_key(table: EventTable, completion: int, invocation: int) -> bool:
    """Return whether an operation was invoked with a key, but returned a bare result.

    A bare result is a value such as 7, as opposed to a `[key value]` tuple. `completion` and `invocation` are
    the positions of the operation's events in `table`.
    """
    return table.key[invocation] is not None and not isinstance(table.value[completion], list)


def _reclassify_refused_operations(table: EventTable, invocation_positions: list[int]) -> None:
    """Change the type of `ok` events whose result `false` suggests a refusal, in place.

    A cas or an acquire becomes `fail`. A function in AMBIGUOUS_IF_FALSE, such as a write or a release,
    becomes `info`, because `false` may mean "refused" or "no previous value". Other functions stay `ok`. So
    does an operation that was invoked with the value `false`, because its result may only repeat that value.
    """
    if bool not in set(map(type, table.value)):
        return
    changed: Counter[str] = Counter()
    for at, value in enumerate(table.value):
        is_refusal = value is False and table.type[at] == "ok" and table.f[at] in TRIES | AMBIGUOUS_IF_FALSE
        if is_refusal and (
            invocation_positions[at] < 0 or table.value[invocation_positions[at]] is not False
        ):
            table.type[at] = "fail" if table.f[at] in TRIES else "info"
            changed[table.type[at]] += 1
    if changed["info"]:
        table.warn(f"{changed['info']} writes ended as ok, and with false: whether they happened is unknown")


def is_transaction(value: Any) -> bool:
    """Return whether the value is a list of transaction steps, such as [["r", "x", 1], ["w", "y", 2]]."""
    return isinstance(value, list) and all(
        isinstance(micro, list) and len(micro) == 3 and isinstance(micro[0], str) and micro[0] in _MICRO
        for micro in value
    )


def normalize_transaction(value: Any) -> Any:
    """Return a transaction in its standard form: [[":R", "x"]] becomes [["r", "x", None]].

    A value that is not a transaction is returned unchanged.
    """
    if type(value) is not list or not value:
        return value
    micros = []
    for micro in value:
        if not isinstance(micro, list) or not 2 <= len(micro) <= 3 or not isinstance(micro[0], str):
            return value
        f = micro[0].removeprefix(":").lower()
        if f not in _MICRO or (len(micro) == 2 and f[0] != "r"):
            return value
        micros.append([f, micro[1], micro[2] if len(micro) == 3 else None])
    return micros


def _normalize_key_or_process_id(value: Any) -> Any:
    """Convert a key or a process id to an integer, a string or None.

    1.0 becomes 1, because spreadsheets write integers that way.
    """
    if type(value) is float and value.is_integer():
        return int(value)
    return value if value is None or type(value) in (int, str) else edn.dumps(value)


def _normalize_keys(keys: list[Any]) -> list[Any]:
    """Convert keys to integers and strings. Strings get quotes if "1.5" would otherwise equal 1.5."""
    normal = list(map(_normalize_key_or_process_id, keys))
    strings = {key for key in keys if isinstance(key, str)}
    if strings.isdisjoint(new for key, new in zip(keys, normal, strict=True) if not isinstance(key, str)):
        return normal
    return [edn.dumps(key) if isinstance(key, str) else new for key, new in zip(keys, normal, strict=True)]


def _build_ops(table: EventTable) -> list[Op]:
    def has_only_types(column: list[Any], *types: type) -> bool:
        return set(map(type, column)) <= {*types, type(None)}

    key = table.key if has_only_types(table.key, int, str) else _normalize_keys(table.key)
    value = (
        table.value
        if has_only_types(table.value, int, str)
        else list(map(normalize_transaction, table.value))
    )
    error, node = (
        column if has_only_types(column, str) else [_to_optional_string(one) for one in column]
        for column in (table.error, table.node)
    )
    names = {one: one and one.removeprefix(":") for one in set(node)}
    node = list(map(names.__getitem__, node))
    version = table.version
    if version.count(None) < len(version):
        version = [
            _normalize_process(_normalize_key_or_process_id(one)) if one != -1 else None for one in version
        ]
        for at, one in enumerate(version):
            if one is not None and not (isinstance(one, int) and one <= _INT64.max):
                why = (
                    f"the version {format_truncated_repr(one)} is no integer from 0 to 2^63: "
                    "pass --ignore-field=version"
                )
                raise table.make_error_at(at, why)
    columns = (table.time, table.type, table.process, table.f, key, value, error, node, version)
    ops = list(map(Op, range(len(table)), *columns))
    for at, source in enumerate(table.source if table.codes else ()):
        if source in table.codes and table.type[at] != "invoke":
            code, status = table.codes[source]
            ops[at] = msgspec.structs.replace(ops[at], code=code, status=status)
    return ops


def _to_optional_string(value: Any) -> str | None:
    return value if value is None or isinstance(value, str) else edn.dumps(value)
