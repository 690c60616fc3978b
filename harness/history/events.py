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
5. A completion may omit its function and key. An operation without a function is a transaction ("txn"),
   or an error if the file's other operations are no transactions.
6. Values are the `[key value]` tuples of jepsen.independent if `keyed` says so, or if reads are invoked with
   `[key nil]` and all other values are pairs. A cas may also be `[key old new]`.
7. A process that continues after an `info` gets a new number, and stays the same client (`History.client`).
8. A cas or an acquire that ends `ok` with `false` has failed, and the cas has stated a mismatch. For a write,
   `false` may mean "refused" or "no previous value", so it becomes `info`.
9. For a register, a deletion is a write of nothing. `harness.history.results` interprets other results, and
   `harness.history.absent_results` those that are not recorded.

`History.warnings` reports each assumption.
"""

from __future__ import annotations

from difflib import get_close_matches
from typing import Any

import numpy as np

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import NEMESIS, History, edn, operations, words
from splitbrain.harness.history.absent_results import mark_absent_results
from splitbrain.harness.history.cells import (
    LIST,
    Column,
    Integers,
    Mask,
    find_first,
    sort_positions,
)
from splitbrain.harness.history.chronology import check_event_index_order, sort_events_by_time
from splitbrain.harness.history.long_fractions import round_long_fractions
from splitbrain.harness.history.missed_halves import refuse_unrecognised_halves_of_cas
from splitbrain.harness.history.missed_key import refuse_unrecognised_key_field
from splitbrain.harness.history.op import TYPE_CODES
from splitbrain.harness.history.order import find_previous_events
from splitbrain.harness.history.records import (
    ColumnarMaps,
    ParsedRecords,
    ReadOptions,
    format_field_list,
    format_truncated_repr,
)
from splitbrain.harness.history.results import QUERIES, interpret_read_errors, interpret_results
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
    join_old_and_new_values,
    normalize_function_names,
    parse_timestamps,
    read_and_parse_column,
    read_string_column,
)
from splitbrain.harness.history.table_events import build_event_data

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
    table.value = table.value.pack(lambda one: type(one) is list, depth=2)
    sort_events_by_time(table)
    _assign_process_numbers(table)
    _add_missing_invocations(table)
    previous = find_previous_events(table.process.cells)
    invocation = _match_completions_to_invocations(table, previous)
    _fill_in_functions_and_keys(table, invocation)
    deletions = _rename_functions(table, options)
    clients = ~table.process.is_in(NEMESIS)
    events = (column[clients] for column in (table.type, table.f, table.value))
    refuse_unrecognised_halves_of_cas(fields, table)
    table.warnings += fields.check_unassigned_fields(table.source[clients], events)
    if options.keyed or _has_key_value_pairs(table, clients):
        _split_key_value_pairs(table, invocation)
    refuse_unrecognised_key_field(fields, table)
    interpret_read_errors(table, invocation, missing, options)
    interpret_results(table, invocation, deletions, options)
    absent_results = mark_absent_results(table, invocation, options)
    if records.may_have_long_fractions and _has_arithmetic(table):
        table.value = table.value.map(round_long_fractions, ~table.value.is_natural())
    _reclassify_refused_operations(table, invocation)
    _renumber_crashed_processes(table, previous)
    del previous, invocation  # the peak of memory follows
    _normalize_columns(table)
    return History(
        build_event_data(table),
        source=table.path,
        warnings=table.warnings + records.notes,
        lines=table.line,
        by_time=table.by_time,
        absent_results=absent_results,
    )


def _check_records_are_maps(records: ParsedRecords, options: ReadOptions) -> None:
    """Raise BrokenHistory if a record is not a map.

    Also drop the first or the last record, with a warning, if it holds metadata instead of an event.
    """
    maps = records.maps
    if not isinstance(maps, ColumnarMaps) and not set(map(type, maps)) <= {dict}:
        at = next(at for at, one in enumerate(maps) if type(one) is not dict)
        what = (
            "a map with repeated keys"
            if isinstance(maps[at], edn.MapAsPairs)
            else format_truncated_repr(maps[at])
        )
        raise records.make_error_at(at, f"an event is a map of fields, not {what}")
    for edge, neighbour, rest in ((0, 1, slice(1, None)), (-1, -2, slice(-1))):
        if len(maps) > 2 and not records.untyped and is_history_record(maps[neighbour], options):
            shared = maps[edge].keys() & maps[neighbour].keys()
            if maps[edge] and len(shared) < 2 and not is_history_record(maps[edge], options):
                line, names = records.lines[edge], format_field_list(maps[edge])
                maps = records.maps = maps[rest]
                records.lines = records.lines[rest]
                records.notes.append(f"{records.path}:{line}: not an event, and skipped: a map of {names}")


def _build_table(fields: FieldRoles) -> EventTable:
    """Build an `EventTable` from a file that has one record per event, instead of one per operation."""
    records = fields.records
    type_ = _read_event_types(fields)
    fields.assign_roles(EVENT)
    f = normalize_function_names(fields.read_column("f"), fields.options, records.make_error_at)
    warnings: list[str] = []
    is_text = records.untyped and is_kv_workload(f.list_distinct(), fields.options)
    keep_spellings_apart(fields, f, type_)
    is_return = fields.read_column("type").test(lambda one: normalize_keyword(one) == "return")
    table = EventTable(
        path=records.path,
        line=records.read_lines(),
        source=np.arange(len(type_), dtype=np.int32),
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
        is_stated=~is_return,
        lacks_result=_find_events_without_value(fields, f, type_, warnings),
        codes=_read_error_codes(fields, type_),
        fault_ids=_read_fault_ids(fields, type_),
        first_processes=_read_first_processes(fields),
    )
    is_cas, is_false = f.is_in("cas"), table.value.is_in(False)
    if not (is_cas & is_false & type_.is_in("invoke")).any():  # then false is a result, and no half
        is_cas &= ~is_false
    join_old_and_new_values(fields, table.value, is_cas)
    if is_text:
        has_text = np.where(f.is_in("get"), type_.is_in("ok"), type_.is_in("invoke"))
        table.value[has_text & table.value.is_in(None)] = ""
    for name in fields.find_unassigned_fields("exception"):
        raised = fields.read_raw_column(name).map(lambda one: one or None)
        table.error = raised.replace(table.error.test(bool), table.error)
        fields.unused.remove(name)
    has_error = table.error.test(bool)
    table.type[has_error & is_return] = "info"  # it does not say that the call succeeded
    if len(doubtful := np.flatnonzero(has_error & table.type.is_in("ok"))):
        warnings.append(format_ok_with_error_warning(records, doubtful))
    if fields.has_role("index"):
        check_event_index_order(table, read_and_parse_column(fields, "index"))
    return table


def _find_events_without_value(fields: FieldRoles, f: Column, types: Column, warnings: list[str]) -> Mask:
    """Return which events have no value, and do not say that there is none.

    In splitbrain's own JSON, an event without a value has nil.
    """
    records, has_value = fields.records, fields.find_recorded("value", f)
    if not records.is_encoded_by_splitbrain or (has_value & fields.read_column("value").is_in(None)).any():
        for name in fields.find_unassigned_fields("found|exists"):
            has_value |= fields.read_raw_column(name).map(words.parse_flag).is_in(False)
        return ~(
            has_value | fields.find_missing_keys() | fields.read_column("error").test(words.is_missing_key)
        )
    if (at := find_first(~has_value & types.is_in("ok") & f.is_in(*QUERIES))) is not None:
        warnings.append(
            f"{records.path}:{records.lines[at]}: the file has the form of splitbrain's history.jsonl, so "
            "a result that is left out is empty"
        )
    return np.zeros_like(has_value)


def _read_error_codes(fields: FieldRoles, types: Column) -> dict[int, tuple[Any, Any]]:
    """Return the `code` and the `status` by record. A field counts if only failures have it."""
    found: list[dict[int, Any]] = [{}, {}]
    for cells, role, kinds in zip(found, ("code", "status"), ((str,), (str, int)), strict=True):
        for name in fields.find_unassigned_fields(role):
            column = fields.read_raw_column(name)
            rows = np.flatnonzero(~column.is_in(None, ""))
            if types[rows].is_in("fail", "info").all() and all(type(one) in kinds for one in column[rows]):
                cells.update(zip(rows.tolist(), column[rows], strict=True))
                fields.unused.remove(name)
    codes, statuses = found
    codes = {at: code.removeprefix(":") for at, code in codes.items()}  # EDN has keywords
    return {at: (codes.get(at), statuses.get(at)) for at in codes | statuses}


def _read_fault_ids(fields: FieldRoles, types: Column) -> dict[int, int | str]:
    """Return the `fault_id` by record. The field counts if only `info` events have it, as a nemesis's are."""
    for name in fields.find_unassigned_fields("faultid"):
        column = fields.read_raw_column(name)
        rows = np.flatnonzero(~column.is_in(None, ""))
        if types[rows].is_in("info").all() and all(type(one) in (str, int) for one in column[rows]):
            fields.unused.remove(name)
            return dict(zip(rows.tolist(), column[rows], strict=True))
    return {}


def _read_first_processes(fields: FieldRoles) -> Column | None:
    for name in fields.find_unassigned_fields("firstprocess"):
        fields.unused.remove(name)
        return fields.read_raw_column(name)
    return None


def _read_event_types(fields: FieldRoles) -> Column:
    names = fields.find_unassigned_fields("type")
    column = (
        fields.read_column("type")
        if fields.has_role("type") or not names
        else fields.read_raw_column(names[0])
    )
    types = column.map(fields.parse_event_type)
    if (at := find_first(types.is_in(None))) is None:
        return types
    wrong = column[at]
    if wrong in (None, "") and fields.records.untyped and fields.has_role("type"):
        row = format_truncated_repr(",".join(map(str, fields.records.maps[at].values())))
        raise fields.records.make_error_at(at, f"not an event: the row {row} has no type: fix or delete it")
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
    if not table.process.is_natural().all():
        process = table.process = table.process.map(
            lambda one: _normalize_process(_normalize_key_or_process_id(one)), ~table.process.is_natural()
        )
        largest = _find_largest_process(process)
        is_named = process.is_object()
        active = set(process[is_named & ~table.type.is_in("info")].list_distinct())
        named = [one for one in process[is_named].number()[0] if isinstance(one, str) and one in active]
        named = [one for one in named if one != NEMESIS]
        if NEMESIS in active:
            table.warn("the nemesis has events of other types than info; they are read as info")
            table.type[process.is_in(NEMESIS)] = "info"
        if None in process:
            _assign_missing_processes(table, no_event_has_process=largest < 0 and not named)
        given = {name: number for number, name in enumerate(named, largest + 1)}
        table.process = process.map(
            lambda one: one if isinstance(one, int) else given.get(one, NEMESIS), is_named
        )
        if given:
            table.warn(
                "processes have names; below, "
                f"{format_field_list(f'{_quote_name(a)} is {b}' for a, b in given.items())}"
            )
    largest = _find_largest_process(table.process)
    if largest > _INT64.max - len(table):
        raise table.make_error_at(
            table.process.index(largest), "the process number does not fit into 64 bits"
        )


def _find_largest_process(process: Column) -> int:
    """Return the largest process number, which may exceed 64 bits, or -1."""
    huge = (one for one in process[process.is_object()].list_distinct() if isinstance(one, int))
    return max(huge, default=int(process.cells.max(initial=-1)))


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
    count, processes = 0, table.process.tolist()
    events = zip(processes, table.type, table.f, table.key, table.value, strict=True)
    for at, (process, type_, f, key, value) in enumerate(events):
        if process is not None:
            continue
        if not no_event_has_process:
            raise table.make_error_at(
                at, "an event without a process, where others have one: it cannot be paired"
            )
        candidates = open_.setdefault((f, _build_pairing_key(f, key, value)), [])
        if type_ == "invoke" or not has_invocations:
            processes[at] = count
            candidates.append(count)
            count += 1
        elif len(candidates) == 1:
            processes[at] = candidates.pop()
        else:
            why = f"an event without a process, and {len(candidates) or 'no'} operations that it may end"
            raise table.make_error_at(
                at, f"{why}; pass --field=process=NAME if another field identifies the client"
            )
    table.process[:] = table.process.pool.build_column(processes)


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
    if "invoke" in table.type or table.process.is_in(NEMESIS).all():
        return
    clients = np.flatnonzero(table.process.is_natural())
    previous = find_previous_events(table.process.cells)[clients]
    events = np.arange(len(table))
    order = np.argsort(np.append(events, previous), kind="stable")
    times = np.append(table.time.cells, np.where(previous >= 0, table.time.cells[previous], 0))
    is_new = order >= len(table)
    table.keep_events(np.append(events, clients)[order])
    table.time.cells = times[order]
    table.type[is_new], table.error[is_new], table.version[is_new] = "invoke", None, None
    table.value[is_new & table.f.is_in(*READS)] = None
    table.warn(
        "no operation has a start time: each is assumed to start when its process's previous operation ended"
    )


def _match_completions_to_invocations(table: EventTable, previous: Integers) -> Integers:
    """Return the position of each completion's invocation, and -1 for other events."""
    is_invocation = table.type.is_in("invoke")
    return np.where(~is_invocation & is_invocation[previous], previous, -1)


def _renumber_crashed_processes(table: EventTable, previous: Integers) -> None:
    """Give a new process number to each client that continues after an operation of unknown outcome (`info`).

    That operation stays open, and a process may have only one open operation.
    """
    process, is_info = table.process.cells, table.type.is_in("info")
    if table.first_processes is not None:
        first = table.first_processes[table.source]
        table.client = np.maximum(np.where(first.is_natural(), first.cells, process), -1, dtype=np.int64)
    if not is_info.any():
        return
    continues = table.type.is_in("invoke") & (previous >= 0) & is_info.take(previous)
    if count := np.count_nonzero(continues):
        order = sort_positions(process)
        free, numbers = int(process.max()) + 1, process.astype(np.int64)
        numbers[continues] = free + np.arange(count)
        starts = np.flatnonzero(((previous < 0) | continues)[order])
        numbers[order] = numbers[order[starts]].repeat(np.diff(starts, append=len(order)))
        table.process.cells = numbers
        if table.client is None:
            table.client = np.maximum(process, -1, dtype=np.int64)
        table.warn(
            f"processes continue after operations of unknown outcome ({count}), which may still take effect: "
            f"they stay the same clients, and get new process numbers, from {free} on"
        )


# --- Functions, keys and values ------------------------------------------------------------------------


def _fill_in_functions_and_keys(table: EventTable, invocation_positions: Integers) -> None:
    """Fill in each event's missing function or key from the other event of the same operation.

    An operation without any function becomes "txn". `invocation_positions` has the position of each
    completion's invocation. Raises BrokenHistory if the other operations are no transactions.
    """
    for column in (table.f, table.key):
        is_missing = column.is_in(None)
        if is_missing.any() and not is_missing.all():
            ended = np.flatnonzero(
                (invocation_positions >= 0) & (is_missing != is_missing[invocation_positions])
            )
            begun = invocation_positions[ended]
            column[begun] = column[ended] = column[np.where(is_missing[ended], begun, ended)]
    is_nameless, is_client = table.f.is_in(None), ~table.process.is_in(NEMESIS)
    if (is_nameless & is_client).any():
        named = table.f[is_client & ~is_nameless].number()[0]
        is_stray = is_nameless & is_client & ~table.value.is_list()
        is_stray &= ~table.value.is_in(None) | ~is_nameless[table.value.is_list()].any()
        if named and named != ["txn"] and (at := find_first(is_stray)) is not None:
            raise table.make_error_at(
                at,
                f"this operation has no function, and the others have one ({format_field_list(named)}): add "
                "it, or delete the line if it is no operation, such as a total",
            )
    table.f[is_nameless] = "txn"


def _rename_functions(table: EventTable, options: ReadOptions) -> Mask:
    """Rename functions to the model's synonyms, such as "get" to "read". Return where deletions are."""
    is_invocation = table.type.is_in("invoke")
    renamed = find_function_synonyms(table.f[is_invocation].list_distinct(), options)
    deletions = table.f.is_in(*(f for f in renamed if f.lower() in DELETIONS)) & ~table.process.is_in(NEMESIS)
    arguments = table.value[deletions & is_invocation & table.key.is_in(None)]
    if arguments.test(bool, ~arguments.is_list()).any():  # it names a key or an element
        return np.zeros_like(deletions)
    if renamed:
        table.f = table.f.map(lambda f: renamed.get(f, f))
        table.warn(
            "functions are renamed for the model: "
            f"{format_field_list(f'{a} is {b}' for a, b in renamed.items())}"
        )
    return deletions


def _has_arithmetic(table: EventTable) -> bool:
    """Return whether values are added or ordered, as in a bank, a counter or a priority queue."""
    reads = table.value[table.f.is_in("read")]
    is_counter = "add" in table.f and any(isinstance(one, int | float | str) for one in reads)
    return is_counter or "transfer" in table.f or "delete-min" in table.f


def _find_tuples(table: EventTable) -> tuple[Mask, Mask]:
    """Return which values have the form `[key value]`, and which are a cas of the form `[key old new]`."""
    lengths = table.value.count_items()
    return lengths == 2, (lengths == 3) & table.f.is_in("cas")


def _has_key_value_pairs(table: EventTable, is_client_event: Mask) -> bool:
    """Guess whether the events' values are `[key value]` tuples, as jepsen.independent writes them.

    The main sign is that every read is invoked with `[key nil]`. In a register's history, it is enough that
    some of the writes have tuples. `_split_key_value_pairs` then reports the other writes as errors.
    """
    is_read, is_invocation = table.f.is_in(*READS), table.type.is_in("invoke")
    asks = is_read & is_invocation
    if not asks.any() or (asks & ~(table.key.is_in(None) & table.value.is_list())).any():
        return False
    reads = table.value[asks]
    reads = reads.map(list, reads.test(lambda one: type(one) is not list, reads.is_object()))  # EDN's sets
    is_pair = reads.count_items() == 2
    keys, values = reads.get_item(0, is_pair), reads.get_item(1, is_pair)
    if not (keys.test(lambda key: isinstance(key, int | str)) & values.is_in(None)).all():
        return False
    is_register = bool(table.f.is_in("write", "put", "cas").any())
    counts = is_client_event & (
        (is_read & table.type.is_in("ok") & (not is_register)) | (~is_read & is_invocation)
    )
    is_tuple = np.logical_or(*_find_tuples(table))
    if (counts & ~is_tuple).any() and not (is_register and (counts & is_tuple).any()):
        table.warn(
            "reads are invoked with [key nil], but other values are no pairs: there is only one object"
        )
        return False
    table.warn("all values are pairs: they are taken as [key value] (--keyed)")
    return True


def _split_key_value_pairs(table: EventTable, invocation_positions: Integers) -> None:
    """Move the key out of each event's `[key value]` tuple, in place: `["x" 5]` becomes key "x" and value 5.

    Nemesis events, and events that already have a key, are skipped. `invocation_positions` has the position
    of each completion's invocation. These events need no tuple:

    - an invocation whose value is nil, or whose operation failed. It gets its completion's key, if any;
    - a `fail` or `info` completion. It gets its invocation's key, even if its own tuple has another;
    - an `ok` completion whose value is not a list, if its invocation has a key. It gets that key.

    Raises BrokenHistory for any other event without a tuple.
    """
    value, begun = table.value, invocation_positions
    is_pair, is_triple = _find_tuples(table)
    needs_key = table.key.is_in(None) & ~table.process.is_in(NEMESIS)
    is_split, is_end, is_ok = needs_key & (is_pair | is_triple), begun >= 0, table.type.is_in("ok")
    key = table.key.replace(is_split, value.get_item(0, is_split))
    had_key = is_end & ~key.is_in(None)[begun]
    rows = np.flatnonzero(is_split & had_key & ~is_ok)
    is_split[rows] = key[rows].equals(key[begun[rows]])
    inherits = needs_key & ~is_split & is_end & (~is_ok | (had_key & ~value.is_list()))
    is_exempt = ~is_end & value.is_in(None)
    is_exempt[begun[is_end & table.type.is_in("fail")]] = True
    if (at := find_first(needs_key & ~(is_split | inherits | is_exempt))) is not None:
        raise table.make_error_at(at, f"not a [key value] tuple: {edn.dumps(value[at])}"[:120])
    key[inherits] = key[begun[inherits]]
    rows = np.flatnonzero(is_split & is_end & ~had_key)
    key[begun[rows]] = key[rows]
    table.key, table.value = key, value.replace(is_split, value.get_item(1, is_split))
    if (is_triple := is_triple & is_split).any():
        table.value[is_triple] = table.value[is_triple].pair_with(value.get_item(2, is_triple)[is_triple])


def _reclassify_refused_operations(table: EventTable, invocation_positions: Integers) -> None:
    """Change the type of `ok` events whose result `false` suggests a refusal, in place.

    A cas or an acquire becomes `fail`. A function in AMBIGUOUS_IF_FALSE, such as a write or a release,
    becomes `info`, because `false` may mean "refused" or "no previous value". Other functions stay `ok`. So
    does an operation that was invoked with the value `false`, because its result may only repeat that value.
    """
    is_false = table.value.is_in(False)
    rows = np.flatnonzero(is_false & table.type.is_in("ok"))
    rows = rows[(invocation_positions[rows] < 0) | ~is_false[invocation_positions[rows]]]
    table.type[rows[table.f[rows].is_in(*TRIES)]] = "fail"
    is_failed_cas = table.type.is_in("fail") & table.f.is_in("cas")
    is_mismatch = table.error.test(words.is_mismatch, is_failed_cas)
    is_mismatch[rows] = ~table.error[rows].test(bool)  # Go returns false beside any error
    for source in table.source[is_mismatch & table.f.is_in("cas")].tolist():
        table.codes.setdefault(source, (ErrorCode.MISMATCH, None))
    if table.compares_versions:
        _drop_mismatches(table)
    _warn_of_possible_mismatches(table, is_failed_cas)
    if len(unknown := rows[table.f[rows].is_in(*AMBIGUOUS_IF_FALSE)]):
        table.type[unknown] = "info"
        table.warn(f"{len(unknown)} writes ended as ok, and with false: whether they happened is unknown")


def _drop_mismatches(table: EventTable) -> None:
    mismatches = [source for source, (code, _) in table.codes.items() if code == ErrorCode.MISMATCH]
    for source in mismatches:
        del table.codes[source]
    if mismatches:
        table.warn("failed compare-and-sets are not checked, because they may have seen only another version")


def _warn_of_possible_mismatches(table: EventTable, is_failed_cas: Mask) -> None:
    """Name the errors that speak of a comparison, and that may be about a version instead of the value."""
    errors = table.error[is_failed_cas].number()[0]
    texts = [_to_optional_string(error) or "" for error in errors if not words.is_mismatch(error)]
    if suspects := dict.fromkeys(text[:36] for text in texts if words.is_about_comparison(text)):
        table.warn(
            f"compare-and-sets with these errors are not checked: {format_field_list(map(repr, suspects))}. "
            "If each failed one has seen another value, pass --failed-cas=observed"
        )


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
        if not isinstance(micro, list) or not 2 <= len(micro) <= 3:
            return value
        f = _normalize_step_function(micro[0])
        if f is None or (len(micro) == 2 and f[0] != "r"):
            return value
        micros.append([f, micro[1], micro[2] if len(micro) == 3 else None])
    return micros


def _normalize_step_function(f: Any) -> str | None:
    return name if isinstance(f, str) and (name := f.removeprefix(":").lower()) in _MICRO else None


def _normalize_transactions(values: Column) -> Column:
    """Apply `normalize_transaction`, but build no lists where only the steps' functions can change."""
    firsts = values.get_item(0, values.count_items() > 0)
    is_nested = firsts.is_list()
    if (is_packed := firsts.cells <= LIST).any():
        firsts = firsts[is_packed]
        is_nested[is_packed] = firsts.get_item(0, firsts.count_items() > 0).test(_normalize_step_function)
    if len(rows := np.flatnonzero(is_nested & (values.cells <= LIST))):
        steps, bounds = values[rows].flatten()
        functions = steps.get_item(0, (steps.cells <= LIST) & (steps.count_items() == 3))
        functions = functions.map(_normalize_step_function)
        is_complete = ~np.logical_or.reduceat(functions.is_in(None), bounds[:-1])
        is_renamed = is_complete.repeat(np.diff(bounds))
        steps[is_renamed].set_item(0, functions[is_renamed])
        is_nested[rows] = ~is_complete
    return values.map(normalize_transaction, is_nested)


def _normalize_key_or_process_id(value: Any) -> Any:
    """Convert a key or a process id to an integer, a string or None.

    1.0 becomes 1, because spreadsheets write integers that way.
    """
    if type(value) is float and value.is_integer():
        return int(value)
    return value if value is None or type(value) in (int, str) else edn.dumps(value)


def _normalize_keys(keys: Column) -> Column:
    """Convert keys to integers and strings. Strings get quotes if "1.5" would otherwise equal 1.5."""
    is_other = ~keys.is_natural()
    distinct = keys[is_other].list_distinct()
    if set(map(type, distinct)) <= {int, str, type(None)}:
        return keys
    strings = {key for key in distinct if isinstance(key, str)}
    if not strings.isdisjoint(_normalize_key_or_process_id(key) for key in distinct if type(key) is not str):
        keys = keys.map(lambda key: edn.dumps(key) if isinstance(key, str) else key, is_other)
    return keys.map(_normalize_key_or_process_id, is_other)


def _normalize_columns(table: EventTable) -> None:
    """Give keys, transactions, errors, nodes and versions the forms that `Op` has, in place."""
    table.key = _normalize_keys(table.key)
    table.value = _normalize_transactions(table.value)
    table.error = table.error.map(_to_optional_string)
    table.node = table.node.map(lambda one: (name := _to_optional_string(one)) and name.removeprefix(":"))
    version = table.version = table.version.map(
        lambda one: _normalize_process(_normalize_key_or_process_id(one)) if one != -1 else None,
        ~table.version.is_natural(),
    )
    if (at := find_first(version.is_object())) is not None:
        why = f"the version {format_truncated_repr(version[at])} is no integer from 0 to 2^63"
        raise table.make_error_at(at, f"{why}: pass --ignore-field=version")


def _to_optional_string(value: Any) -> str | None:
    return value if value is None or isinstance(value, str) else edn.dumps(value)
