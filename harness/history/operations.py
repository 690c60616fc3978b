"""Turns records of whole operations, such as Porcupine's Call and Return records, into events.

Rules
-----
1. An operation lasts from its start to its end, both included, as in Porcupine.
2. An operation without an end has an unknown outcome. So has one with an error but no type: an error does
   not prove that it had no effect. The type `ok` beside an error is kept, with a warning.
3. A `cas` with `ok: false` failed, and without an error that is a mismatch. For other functions the outcome
   is then unknown. Go writes that field even where it is unused, so in an `Output` it counts only if it is
   true for some call of the function.
4. Porcupine's `ClientId` is optional. Operations of one client that overlap go to separate processes.
"""

from __future__ import annotations

import heapq
import re
from typing import Any

import numpy as np

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import NEMESIS, edn, words
from splitbrain.harness.history.cells import (
    Column,
    Integers,
    Mask,
    Pool,
    find_first,
    group_positions,
    narrow,
    sort_positions,
)
from splitbrain.harness.history.intervals import read_intervals
from splitbrain.harness.history.order import sort_and_find_ties
from splitbrain.harness.history.records import ColumnarMaps, ParsedRecords, ReadOptions, format_truncated_repr
from splitbrain.harness.history.roles import (
    EVENT,
    OPERATION,
    FieldRoles,
    format_ok_with_error_warning,
    normalize_keyword,
    normalize_name,
    suggest_type_option,
)
from splitbrain.harness.history.spellings import keep_spellings_apart
from splitbrain.harness.history.table import (
    READS,
    EventTable,
    is_kv_workload,
    join_old_and_new_values,
    normalize_function_names,
    read_and_parse_column,
    read_string_column,
)

_TRIES = ("cas", "acquire")
_CODES = {
    ("input.key", "input.value"): {"0": "get", "1": "put", "2": "append"},
    ("input.arg1", "input.arg2"): {"0": "read", "1": "write", "2": "cas"},
}
"""The numbers of the functions in Porcupine's key-value and etcd models, by the models' fields."""


def merge_porcupine_calls_and_returns(records: ParsedRecords) -> None:
    """Merge each pair of Porcupine call and return events into one operation record, in place.

    These events have no timestamps, so their positions in the file serve as times. Records in other formats
    are left unchanged.
    """
    names = {normalize_name(name): name for name in records.maps[0]}
    if not {"kind", "id", "value"} <= names.keys() or {"type", "f", "op"} & names.keys() or records.untyped:
        return
    kind, id_, value = names["kind"], names["id"], names["value"]
    operations: list[dict[Any, Any]] = []
    lines: list[int] = []
    open_: dict[str, dict[Any, Any]] = {}
    for at, record in enumerate(records.maps):
        rest = {name: field for name, field in record.items() if name not in (kind, id_, value)}
        identifier = edn.dumps(record.get(id_))
        if record.get(kind) == 0 or normalize_keyword(record.get(kind)) == "call":
            if identifier in open_:
                raise records.make_error_at(at, f"a second call with the Id {identifier[:40]}")
            open_[identifier] = rest | {"Input": record.get(value), "Call": at + 1, "Return": None}
            operations.append(open_[identifier])
            lines.append(records.lines[at])
        elif record.get(kind) != 1 and normalize_keyword(record.get(kind)) != "return":
            raise records.make_error_at(
                at, f"its Kind is {format_truncated_repr(record.get(kind))}, not call or return"
            )
        elif identifier not in open_:
            raise records.make_error_at(at, f"a return with the Id {identifier[:40]}, which no open call has")
        else:
            call = open_.pop(identifier)
            output = {"Output": record[value]} if value in record else {}
            call.update(rest | call | output | {"Return": at + 1})
    records.maps, records.lines = operations, lines


def flatten_nested_fields(records: ParsedRecords, options: ReadOptions) -> None:
    """Flatten nested maps in the records, in place: {"Input": {"Key": 1}} becomes {"Input.Key": 1}.

    This applies to `Input` and `Output`, and to any map that a dotted name in `--field` refers to.
    """
    dotted = {
        normalize_name(name).partition(".")[0]
        for names in options.fields.values()
        for name in names
        if "." in name
    }
    first = {normalize_name(name): name for name in records.maps[0]}
    if "input" not in first and not dotted:
        return
    known = re.compile("|".join(re.sub(r"\?P<\w+>", "?:", one) for one in OPERATION.values() if one))
    names = {name: normalize_name(name) for name in records.list_fields()}
    if isinstance(records.maps, ColumnarMaps) and dict not in map(type, records.pool.objects):
        return
    records.maps = list(records.maps)
    if {"input", "output"} <= set(names.values()):
        for record in records.maps:
            _translate_etcd_record(record)
    for name, plain in names.items():
        if plain not in {"input", "output", *dotted}:
            continue
        nested = [record for record in records.maps if isinstance(record.get(name), dict)]
        members = {
            member: f"{str(name).removeprefix(':')}.{str(member).removeprefix(':')}"
            for member in set().union(*(record[name] for record in nested))
        }
        if (
            plain in dotted
            or not members
            or any(known.fullmatch(normalize_name(one)) for one in members.values())
        ):
            for record in nested:
                record.update({members[member]: value for member, value in record.pop(name).items()})


def _translate_etcd_record(record: dict[Any, Any]) -> None:
    """Rewrite a record from etcd's robustness tests (tests/robustness/model) as a plain operation, in place.

    A put or a delete of one key becomes `put`, and a read of one key's latest value becomes `get`. Any other
    request is kept as the operation's value, for a custom model to check.
    """
    request, response = record.get("Input"), record.get("Output")
    if not (isinstance(request, dict) and {"Type", "Range", "Txn"} <= request.keys()):
        return
    call: dict[str, Any] = {"Op": request["Type"], "Value": request}
    result = response
    error = response.get("Error") if isinstance(response, dict) else None
    match request:
        case {"Type": "range", "Range": {"Start": str(key), "End": "", "Revision": 0}}:
            match response:
                case {"Range": {"KVs": [{"Value": value}]}}:
                    call, result = {"Op": "get", "Key": key}, _extract_etcd_value(value)
                case {"Range": {"KVs": [] | None} | None}:
                    call, result = {"Op": "get", "Key": key}, None
        case {"Type": "txn", "Txn": {"Conditions": [] | None, "OperationsOnSuccess": [only]}}:
            match only:
                case {"Type": "put-operation", "Put": {"Key": str(key), "Value": value}}:
                    call, result = {"Op": "put", "Key": key, "Value": _extract_etcd_value(value)}, None
                case {"Type": "delete-operation", "Delete": {"Key": str(key)}}:
                    call, result = {"Op": "put", "Key": key}, None
    record["Input"], record["Output"] = call, {"Value": result, "Error": error}


def _extract_etcd_value(value: Any) -> Any:
    """Convert a value, as etcd's robustness tests record it, to a plain value.

    Those tests record a map with the fields "Value" and "Hash". A long value has only the hash, which is
    returned in its place.
    """
    return value.get("Hash") or value.get("Value") if isinstance(value, dict) else value


def has_operation_records(fields: FieldRoles) -> bool:
    """Return whether the file has one record per operation instead of one per event.

    Such a record has a start time and an end time, or a time and a duration.
    """
    start, end, duration = (
        fields.has_role(role) or bool(fields.find_unassigned_fields(OPERATION[role]))
        for role in ("start", "end", "duration")
    )
    if not ((start and end) or (duration and (start or end or fields.find_unassigned_fields(EVENT["time"])))):
        return False
    types = {one for one in fields.read_column("type").list_distinct() if isinstance(one, str)}
    return all(fields.parse_event_type(one) != "invoke" for one in types)


def build_event_table(fields: FieldRoles) -> EventTable:
    """Convert records of whole operations to a table with an invocation and a completion for each.

    The events are not yet sorted by time. Raises BrokenHistory, LimitExceeded.
    """
    fields.assign_roles(OPERATION)
    records, count = fields.records, len(fields.records.maps)
    warnings: list[str] = []
    start, end = read_intervals(fields, warnings)
    f = normalize_function_names(fields.read_column("f"), fields.options, records.make_error_at)
    f = _translate_function_codes_to_names(fields, f, warnings)
    keep_spellings_apart(fields, f)
    error = read_and_parse_column(fields, "error").map(lambda one: one if _is_error(one) else None)
    found = _read_flags(fields, "found")
    missing = fields.find_missing_keys()
    if fields.options.is_model_built_in:
        missing |= error.test(words.is_missing_key)
    missing &= f.is_in(*READS) & end.is_natural()
    error[missing], found[missing] = None, False
    ok = _read_flags(fields, "ok")
    outcome = _determine_outcomes(fields, f, end, error, ok, missing, warnings)
    arguments, results, given_results, lacks_result = _extract_arguments_and_results(fields, f, found)
    is_mismatch = f.is_in("cas") & ok.is_in(False) & error.is_in(None) & outcome.is_in("fail")
    if is_mismatch.any():
        is_mismatch &= ~fields.read_column("type").map(fields.parse_event_type).is_in("fail")  # a bare `fail`
    end = end.replace(end.is_in(None), start)
    order, ties = sort_and_find_ties(start.cells)
    tied = order[ties]
    order[ties] = tied[np.lexsort((end.cells[tied], start.cells[tied]))]
    process = _assign_processes(fields, order, start.cells, end.cells, warnings)
    nothing, begin = records.pool.repeat(None, count), records.pool.repeat("invoke", count)
    begin[process.is_in(NEMESIS)] = "info"

    def interleave(*halves: Column) -> Column:
        """Return each operation's entry of the first column, followed by its entry of the last."""
        cells = [half.cells[order] for half in halves]
        return Column(records.pool, np.column_stack([cells[0], cells[-1]]).ravel())

    return EventTable(
        path=records.path,
        line=interleave(records.read_lines()),
        source=narrow(order).repeat(2),
        type=interleave(begin, outcome),
        process=interleave(process),
        f=interleave(f),
        key=interleave(read_and_parse_column(fields, "key")),
        value=interleave(arguments, results),
        time=interleave(start, end),
        error=interleave(nothing, error),
        node=interleave(read_and_parse_column(fields, "node")),
        version=interleave(nothing, read_and_parse_column(fields, "version")),
        warnings=warnings,
        by_time=True,
        is_stated=ok.is_in(True) | fields.has_role("type"),
        lacks_result=lacks_result,
        results=given_results,
        codes=dict.fromkeys(np.flatnonzero(is_mismatch).tolist(), (ErrorCode.MISMATCH, None)),
    )


def _is_error(cell: Any) -> bool:
    return bool(cell) and normalize_keyword(cell) not in (
        "",
        "ok",
        "none",
        "nil",
        "<nil>",
        "null",
        "0",
        "false",
    )


def _read_flags(fields: FieldRoles, role: str) -> Column:
    """Return a column of booleans, with None for empty cells. Raises BrokenHistory for any other word."""
    cells = read_and_parse_column(fields, role)
    flags = cells.map(words.parse_flag)
    if (at := find_first(flags.is_in(None) & ~cells.is_in(None, ""))) is not None:
        name = fields.format_fields_with_role(role)
        remedy = f"pass --field=type={name} and --type" if role == "ok" else "replace it"
        raise fields.records.make_error_at(
            at, f"{name} is {format_truncated_repr(cells[at])}, not true or false: {remedy}"
        )
    return flags


def _translate_function_codes_to_names(fields: FieldRoles, f: Column, warnings: list[str]) -> Column:
    """Replace numeric function codes by names, such as 0 by "get", as Porcupine's example models define them.

    Raises BrokenHistory if the records have numeric codes but fit none of those models.
    """
    numbers = {
        one for one in f.list_distinct() if one is not None and (one.isdecimal() or one in ("true", "false"))
    }
    if not numbers:
        return f
    present = {name for role in ("key", "value", "new") for name in fields.list_fields_with_role(role)}
    codes = next((codes for names, codes in _CODES.items() if present == set(names)), {})
    has_argument = fields.read_column("value").test(bool, f.is_in("0")).any()
    if fields.options.functions or not numbers <= codes.keys() or has_argument:
        at = next(at for at, one in enumerate(f) if one in numbers)
        why = f"the function is {f[at][:40]}: name each code, as in --function=read=0 --function=write=1"
        raise fields.records.make_error_at(at, why)
    meanings = ", ".join(f"{code} is {name}" for code, name in codes.items())
    warnings.append(f"{fields.records.path}: functions are numbered as in Porcupine's tests: {meanings}")
    return f.map(lambda one: codes.get(one, one))


def _determine_outcomes(
    fields: FieldRoles,
    f: Column,
    end: Column,
    error: Column,
    ok: Column,
    missing: Mask,
    warnings: list[str],
) -> Column:
    """Return the outcome of each operation: "ok", "fail" or "info" (unknown).

    An outcome of "fail" or "info" in the record is kept. Otherwise it is inferred: for example, an operation
    without an end time is "info", and a cas with `ok: false` is "fail". Rules 2 and 3 of the module docstring
    have the details. The reads at `missing` found no value, which is a success.
    """
    unknown = _read_flags(fields, "unknown")
    types = fields.read_column("type")
    stated = types.map(fields.parse_event_type)
    is_unstated = stated.is_in(None)
    if (at := find_first(is_unstated & ~types.is_in(None, ""))) is not None:
        why = f"its outcome is {format_truncated_repr(types[at])}, not ok, fail (no effect) or info (unknown)"
        raise fields.records.make_error_at(at, f"{why}: {suggest_type_option(types[at], types[is_unstated])}")
    is_confirmed = f.test(set(f[ok.is_in(True)].list_distinct()).__contains__)
    always_reports = not any(name.startswith("output.") for name in fields.list_fields_with_role("ok"))
    has_error, is_refused = ~error.is_in(None), ok.is_in(False)
    outcomes, is_open, inferred = stated.copy(), missing | ~stated.is_in("fail", "info"), 0
    for applies, outcome in (  # the first that applies decides
        (missing, "ok"),
        (end.is_in(None) | unknown.is_in(True) | (has_error & is_unstated), "info"),
        (is_refused & f.is_in(*_TRIES), "fail"),
        (is_refused & (is_confirmed | always_reports), "info"),
        (is_unstated & ((ok.is_in(None) & is_confirmed) | fields.has_role("type")), "info"),
    ):
        outcomes[is_open & applies] = outcome
        inferred += int(np.count_nonzero(is_open & applies)) if outcome == "info" else 0
        is_open &= ~applies
    outcomes[is_open] = "ok"
    if len(doubtful := np.flatnonzero(has_error & outcomes.is_in("ok"))):
        warnings.append(format_ok_with_error_warning(fields.records, doubtful))
    if inferred:
        warnings.append(
            f"{fields.records.path}: {inferred} operations have no end or report no success: their outcome "
            "is unknown"
        )
    return outcomes


def _extract_arguments_and_results(
    fields: FieldRoles, f: Column, found: Column
) -> tuple[Column, Column, Column, Mask]:
    """Return the values of the invocations and of the completions, the file's own results, and
    `EventTable.lacks_result`."""
    kv = is_kv_workload(f.list_distinct(), fields.options)
    read = read_string_column if kv else read_and_parse_column
    arguments, results = read(fields, "value"), read(fields, "result")
    given_results = results.copy()
    # A single field holds both the argument of a write and the result of a read.
    is_shared = not any(name.startswith(("input", "arg")) for name in fields.list_fields_with_role("value"))
    is_read = f.is_in(*READS)
    has_result = fields.find_recorded("result", f) | found.is_in(False)
    if is_shared:  # but not for a function whose other records have a field for the result
        is_argument = f.test(set(f[~results.is_in(None)].list_distinct()).__contains__) & ~(
            is_read & ~arguments.is_in(None)
        )
        has_result |= fields.find_recorded("value", f) & ~is_argument
    join_old_and_new_values(fields, arguments, f.is_in("cas"))
    is_overwrite = f.is_in("write", "put", "cas") & ~results.is_in(False)
    if kv:
        arguments[is_overwrite & arguments.is_in(None)] = ""
    may_echo = ~is_read & (f.is_in("append") | (not fields.has_role("result")))
    is_copied = results.is_in(None) & (may_echo | is_shared)
    results = results.replace(is_overwrite | is_copied, arguments)
    arguments[is_read & is_copied] = None
    results[is_read & found.is_in(False)] = None
    if kv:
        results[is_read & results.is_in(None)] = ""
    return arguments, results, given_results, ~has_result


def _assign_processes(
    fields: FieldRoles, order: Integers, start: Integers, end: Integers, warnings: list[str]
) -> Column:
    """Return a process for each operation. If operations of one client overlap, they get separate
    processes. `order` sorts the operations by their start and end.
    """
    given = read_and_parse_column(fields, "process")
    given[given.test(lambda one: normalize_keyword(one) == NEMESIS, given.is_object())] = NEMESIS
    order = order[~given.is_in(NEMESIS)[order]]
    spellings, client = given[order].number()
    clients, merged = Pool().build_column(list(map(str, spellings))).number()
    if len(clients) < len(spellings):  # such as 1 and "1"
        client = merged[client]
    own = sort_positions(client)
    rows = order[own]
    overlap = ((np.diff(client[own]) == 0) & (start[rows[1:]] < end[rows[:-1]])).any()
    is_default = set(clients) <= {"0"} and fields.list_fields_with_role("process") == ["clientid"]
    if not overlap and not is_default and None not in given:
        return given
    count, processes = 0, []
    for group in group_positions(client):
        idle_from: list[tuple[int, int]] = []
        for began, ended in zip(start[order[group]].tolist(), end[order[group]].tolist(), strict=True):
            if idle_from and idle_from[0][0] < began:
                process = heapq.heappop(idle_from)[1]
            else:
                process, count = count, count + 1
            heapq.heappush(idle_from, (ended, process))
            processes.append(process)
    given[rows] = given.pool.build_column(processes)
    if count > len(clients) or not fields.has_role("process"):
        warnings.append(
            f"{fields.records.path}: clients are missing or have overlapping operations: the operations are "
            f"spread over {count} processes"
        )
    return given
