"""Reads a history in any format of docs/reference/histories.md. The format is recognised by content.

A file passes through these modules:

    files                           finds the file, unpacks it and converts it to UTF-8
    json_text, edn_text, csv_text   parse the text to `records`
    chunks, tokens                  do that faster for a large file with one record on each line
    edn_lines                       does it faster for common lines of EDN, without compiled code
    roles, missed_*                 decide which field has which role
    spellings, long_fractions       keep different keys and values apart
    operations, intervals           split records of whole operations into events
    events, results, chronology     interpret and order the events
    absent_results                  keeps a result that is not recorded from being read as empty
    table_events                    hands them to `History`
    native                          skips all of that for a stored run

After the parser, all formats are columns (`cells`), and a rule runs once for each distinct value.
"""

from __future__ import annotations

import codecs
import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import IO, Literal

import msgspec
import numpy as np

from splitbrain.harness.history import (
    INFO,
    NOTHING,
    OK,
    PLAIN,
    BrokenHistory,
    History,
    csv_text,
    edn_text,
    events,
    files,
    json_text,
    native,
)
from splitbrain.harness.history.absent_results import describe_absent_results, has_results_of
from splitbrain.harness.history.json_array import write_json
from splitbrain.harness.history.long_fractions import may_have_long_fractions
from splitbrain.harness.history.records import ParsedRecords, ReadOptions, format_truncated_repr
from splitbrain.harness.history.roles import ROLES
from splitbrain.harness.history.stored import pause_garbage_collection
from splitbrain.harness.history.writers import WRITERS, write_edn
from splitbrain.harness.limits import LimitExceeded
from splitbrain.harness.support.kernels.dispatch import get_interpreter_budget

__all__ = [
    "WRITERS",
    "ReadOptions",
    "detect_format",
    "read",
    "read_with_options",
    "write_edn",
    "write_json",
]

Progress = Callable[[float], None]
"""A callback that receives the share of a large file that has been read."""

_BYTES_PER_SECOND = {"json": 25e6, "edn": 6e6, "csv": 5e6}
"""The speed of the parsers that need no compiled code."""
_RECORD_LINE = re.compile(rb"[{#].*\}[ \t\r,]*\n")
_ENCODED_EVENT = re.compile(rb'\[?\{"index":0,"time":\d+,"type":"\w+","process":(?:\d+|"nemesis"),"f":"')
"""The start of a run's history.jsonl, and of the JSON that releases up to 0.3.0 exported."""
_KNOWN = "JSON, EDN, CSV with a header such as process,type,f,value, Jepsen's history.txt or log"
_PREAMBLE_LINES = 200
_LOG_SAMPLE_BYTES = 1 << 18

_BLANK = re.compile(rb"\s*+")
_GAP = rb"(?:[\s,]++|(?:;|//|\#[ \#])[^\n]*+)*+"
_TAG = rb"\#(?::?[A-Za-z][\w./-]*+\s*+(?=\{)|_)"
_STARTS_DATA = re.compile(rb"\{|%s|[\[(]%s(?:[\[({\])#]|/\*|\Z)" % (_TAG, _GAP))
_STARTS_EDN = re.compile(
    rb"""(?:\[%(gap)s)*+(?:\(|%(tag)s|\{%(gap)s(?::|"[^"\n]*+"\s*+(?::(?!null|true|false)[A-Za-z]|[^:\s])))"""
    % {b"gap": _GAP, b"tag": _TAG}
)
_COLLECTION_TAG = re.compile(rb"\#[A-Za-z][\w./-]*+\s*+(?=[\[(]%s(?:\{|%s))" % (_GAP, _TAG))
"""As in `#jepsen/history [{...}]`, which is no comment."""
_COMMENT = re.compile(rb"(?:\#|//|;)[^\n]*")
_LIKE_AN_EVENT = re.compile(r"""[{}]|["':](?:invoke|ok|fail|info)\b|[,;|\t]\s*invoke\b""", re.IGNORECASE)


def read(
    path: str | Path,
    *,
    keyed: bool = False,
    keep: bool = False,
    fields: Mapping[str, str | Sequence[str]] | None = None,
    ignore: Sequence[str] = (),
) -> History:
    """Read the history in a file, or in the directory of a run of splitbrain or Jepsen.

    `keyed`, `fields` and `ignore` are the options `--keyed`, `--field` and `--ignore-field`: for example,
    `fields={"value": "result"}`. With `keep`, a cache is saved that makes later reads faster, but only if the
    file belongs to a run of splitbrain. `History.warnings` lists what was assumed or skipped.

    Raises BrokenHistory if the file is damaged or ambiguous, LimitExceeded, and OSError.
    """
    names = {role: [one] if isinstance(one, str) else one for role, one in (fields or {}).items()}
    for role in names.keys() - set(ROLES):
        raise ValueError(f"no field {role!r}; there are {', '.join(ROLES)}")
    return read_with_options(path, ReadOptions(keyed=keyed, fields=names, ignored=ignore), keep=keep)


def read_with_options(
    path: str | Path, options: ReadOptions, *, keep: bool = False, on_progress: Progress = lambda share: None
) -> History:
    """Read the history in a file or in a run's directory. Like `read`, but it takes a `ReadOptions`."""
    path = Path(path)
    file = files.resolve_history_path(path)
    with pause_garbage_collection():
        history = _read_any_format(file, options, keep, on_progress)
        if len(history.absent_results):
            history = _look_for_absent_results(history, options, may_switch=path.is_dir())
        return _copy_written_values_to_invocations(history)


def _look_for_absent_results(history: History, options: ReadOptions, *, may_switch: bool) -> History:
    """Warn of absent results, and name a file beside it that has them. With `may_switch`, return that one."""
    path, absent = Path(history.source), describe_absent_results(history)
    remedy = "If an absent result means an empty one, pass --missing=''"
    for name in files.NAMES if path.name in files.NAMES else ():
        try:
            if name == path.name or not (file := path.with_name(name)).is_file():
                continue
            other = _read_any_format(file, options, False, lambda share: None)
        except (BrokenHistory, LimitExceeded, OSError):
            continue
        if has_results_of(other, history):
            if may_switch:
                other.warnings.insert(0, f"{file} is read instead of {path.name}, in which {absent}")
                if not len(other.absent_results):
                    return other
                return _look_for_absent_results(other, options, may_switch=True)
            remedy = f"{file} has the same run with more results: check that file"
            break
    history.warnings.append(f"{path}: {absent}, which counts as unknown. {remedy}")
    return history


def _read_any_format(path: Path, options: ReadOptions, keep: bool, on_progress: Progress) -> History:
    is_run = files.is_stored_run(path)
    if (
        is_run
        and not options.has_field_or_value_overrides
        and (history := native.read_run(path, keep)) is not None
    ):
        return _add_transactions_as_column(history, path, on_progress)
    with files.open_seekable(path) as file:
        records = _parse_in_chunks(path, file, options, on_progress)
        if records is None:
            file.seek(0)
            records = _parse_records(path, file, options)
        file.seek(0)
        records.is_encoded_by_splitbrain = is_run or bool(_ENCODED_EVENT.match(file.read(200)))
    return events.build_history(records, options)


def _add_transactions_as_column(run: History, path: Path, on_progress: Progress) -> History:
    """Return a large stored run of transactions with its values in a column, and any other run as it is.

    A second pass over the file takes a fraction of the time of converting each event's lists.
    """
    if "txn" not in run.fs or isinstance(run.ops, list):
        return run
    with files.open_seekable(path) as file:
        records = _parse_in_chunks(path, file, ReadOptions(), on_progress)
    if records is None or len(records.maps) != len(run) or "value" not in records.list_fields():
        return run
    return run._copy_with_value_column(records.read_field("value"))


def _parse_in_chunks(
    path: Path, file: IO[bytes], options: ReadOptions, on_progress: Progress
) -> ParsedRecords | None:
    """Parse a large file in UTF-8 that is an array, or has one record on each line. Else return None."""
    head, size = file.read(2 * _LOG_SAMPLE_BYTES), file.seek(0, os.SEEK_END)
    text = head.removeprefix(codecs.BOM_UTF8)
    if size < native.LARGE_BYTES or b"\0" in head or files.normalize(head) != text:
        return None
    format_ = detect_format(text, options)
    if format_.name not in _BYTES_PER_SECOND or format_.start > _LOG_SAMPLE_BYTES:
        return None
    if size / _BYTES_PER_SECOND[format_.name] < get_interpreter_budget():
        return None
    is_enclosed = format_.name != "csv" and text.startswith(b"[", format_.start)
    if format_.name != "csv" and not is_enclosed and not _RECORD_LINE.match(text, format_.start):
        return None
    from splitbrain.harness.history import chunks  # small files need no threads

    file.seek(len(head) - len(text) + format_.start)
    reader = chunks.ChunkReader(path, format_.name, format_.separator)
    try:
        records = (reader.read_enclosed if is_enclosed else reader.read)(
            file, text.count(b"\n", 0, format_.start) + 1, on_progress
        )
    except chunks.IrregularText:
        return None
    records.notes += _describe_preamble(path, format_)
    return records


def _describe_preamble(path: Path, format_: DetectedFormat) -> list[str]:
    if not format_.preamble:
        return []
    count, first = len(format_.preamble), format_truncated_repr(format_.preamble[0])
    return [f"{path}: {count} lines before the history are skipped; the first is {first}"]


@dataclass(frozen=True, slots=True)
class DetectedFormat:
    """The detected format of a history file, and the offset at which its records start."""

    name: Literal["json", "edn", "csv", "log", "empty", "unknown"]
    start: int = 0
    preamble: Sequence[str] = ()
    """The lines before the content, without comments and blank lines."""
    separator: str = ""


def detect_format(data: bytes, options: ReadOptions) -> DetectedFormat:
    """Detect the format of a history file, such as JSON, EDN or CSV. Leading comments and titles are
    skipped."""
    preamble: list[str] = []
    position = 0
    while len(preamble) <= _PREAMBLE_LINES:
        position = _BLANK.match(data, position).end()  # type: ignore[union-attr]
        if position == len(data):
            return DetectedFormat("unknown" if preamble else "empty")
        if tag := _COLLECTION_TAG.match(data, position):
            position = tag.end()
        if _STARTS_DATA.match(data, position):
            # Jepsen's log starts with a description of the test in EDN.
            if preamble and edn_text.is_jepsen_log(data[:_LOG_SAMPLE_BYTES].decode(errors="replace")):
                return DetectedFormat("log")
            return DetectedFormat("edn" if _STARTS_EDN.match(data, position) else "json", position, preamble)
        end = data.find(b"\n", position) % (len(data) + 1)
        line = data[position : min(end, position + (1 << 17))].decode(errors="replace")
        comment = _COMMENT.match(data, position)
        separator = csv_text.detect_separator(line, options) if not comment or line[0] in "#;" else None
        if separator is not None and (not comment or _is_csv_data_row(data, end + 1, separator, line)):
            return DetectedFormat("csv", data.rfind(b"\n", 0, position) + 1, preamble, separator)
        if comment:
            position = comment.end()
        elif _LIKE_AN_EVENT.search(line):
            break
        else:
            preamble += [line.strip()] if line.strip(csv_text.SEPARATORS + ' "\r') else []
            position = end
    return DetectedFormat("unknown")


def _is_csv_data_row(data: bytes, position: int, separator: str, header: str) -> bool:
    """Return whether the line at `position` is a CSV data row that fits `header`.

    This tells a CSV header that starts with "#" from an ordinary comment.
    """
    line = data[position : position + (1 << 16)].partition(b"\n")[0].decode(errors="replace")
    is_other = line.lstrip().startswith(("{", "[", "#")) or csv_text.detect_separator(line, ReadOptions())
    return not is_other and line.count(separator) >= header.count(separator)


def _parse_records(path: Path, file: IO[bytes], options: ReadOptions) -> ParsedRecords:
    notes: list[str] = []
    data = files.convert_to_utf8(path, file.read())
    format_ = detect_format(data, options)
    notes += _describe_preamble(path, format_)
    if format_.name == "empty":
        return ParsedRecords(path, [], [], [f"{path}: the file is empty"])
    if format_.start:
        data = b"\n" * data.count(b"\n", 0, format_.start) + data[format_.start :]
    if format_.name == "csv":
        records = csv_text.parse(path, data.decode(), format_.separator)
    elif format_.name == "json":
        records = json_text.parse(path, data, options)
    elif format_.name == "edn":
        records = edn_text.parse(path, data.decode(), data.lstrip(b"\n")[:1] in b"[(", options)
    else:
        records = _parse_jepsen_log(path, data.decode())
    records.notes += notes
    records.may_have_long_fractions = may_have_long_fractions(data)
    return records


def _parse_jepsen_log(path: Path, text: str) -> ParsedRecords:
    if edn_text.is_jepsen_log(text):
        return edn_text.parse_jepsen_log(path, text)
    where = f" within the limit of {_PREAMBLE_LINES} title lines" * (text.count("\n") > _PREAMBLE_LINES)
    raise BrokenHistory(
        path, 1, f"none of the known formats ({_KNOWN}){where}: {format_truncated_repr(text[:200].strip())}"
    )


def _copy_written_values_to_invocations(history: History) -> History:
    """Return a history in which each write that was invoked without a value has the value of its completion.

    Knossos does the same in its function `complete`. A timeout's value counts too, because a client that
    chooses the value itself has no other event to record it in.
    """
    operations, values = history.operations, history.values
    writes = np.array([f in events.WRITES for f in history.fs] or [False])[operations.f]
    writes &= np.isin(operations.outcome, (OK, INFO)) & (values.first == NOTHING)[operations.invoke]
    begun, ended = operations.invoke[writes], operations.complete[writes]
    silent = values.kind[begun] == PLAIN
    silent &= (values.kind[ended] != PLAIN) | (values.first[ended] != NOTHING)
    if not silent.any():
        return history
    ops = list(history.ops)

    @cache
    def list_seen() -> set[str]:
        """Return the results of the successful operations, and the items of those that are lists."""
        results = [op.value for op in ops if op.type == "ok"]
        items = (item for result in results if isinstance(result, list) for item in result)
        return {*map(repr, results), *map(repr, items)}

    for invoke, complete in zip(begun[silent].tolist(), ended[silent].tolist(), strict=True):
        value = ops[complete].value
        # A timeout may have the text of its error in place of a value, but no read returns that text.
        may_be_error = ops[complete].type == "info" and not isinstance(value, int | float)
        is_cas = ops[complete].f == "cas" and isinstance(value, list) and len(value) == 2
        if not isinstance(value, bool) and (
            not may_be_error or repr(value[1] if is_cas else value) in list_seen()
        ):
            ops[invoke] = msgspec.structs.replace(ops[invoke], value=ops[complete].value)
    return History(
        ops,
        source=history.source,
        warnings=history.warnings,
        lines=history.lines,
        by_time=history.by_time,
        absent_results=history.absent_results,
    )
