"""Reads transactions from a history file in any format, with a fast path for JSON and EDN.

The scanner (`checkers.elle._scan`) parses JSON and EDN in pieces, without Python objects. It reads a million
transactions (300 MB) in two to three seconds on one core (`benchmarks/elle.py`). Files under a megabyte,
unsupported syntax and damaged files go through `harness.history.formats`, which is slower but reports the
line and cause of an error.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle.transactions import Transactions, from_history, strip_keyword_colons
from splitbrain.harness.history import OK, OPEN, files, formats, roles
from splitbrain.harness.history.order import order_by_time
from splitbrain.harness.history.records import ReadOptions

if TYPE_CHECKING:
    from splitbrain.checkers.elle._scan import ScanState

PIECE_BYTES = 16 << 20
SCAN_BYTES = 1 << 20
"""The size from which the scanner is used."""


def read(
    path: str | Path, options: ReadOptions | None = None, warn: Callable[[str], None] = lambda warning: None
) -> Transactions:
    """Read the transactions from a history file or from a run's directory.

    `warn` is called with a message for each thing that the reader had to assume or skip. Raises
    NotTransactions, BrokenHistory, LimitExceeded, OSError.
    """
    path, options = files.resolve_history_path(Path(path)), options or ReadOptions()
    scanned = (
        _read_with_scanner(path, warn)
        if not options.has_field_or_value_overrides and _should_use_scanner(path)
        else None
    )
    if scanned is not None:
        return scanned
    history = formats.read_with_options(path, options)
    for warning in history.warnings:
        warn(warning)
    return from_history(history)


def _should_use_scanner(path: Path) -> bool:
    """Return whether to read the file with the fast compiled parser instead of the general history reader.

    The result is True for a large regular file that appears to hold JSON or EDN events. The general reader is
    preferred otherwise, because it checks the syntax more strictly.
    """
    if not path.is_file():  # a pipe cannot be read twice
        return False
    files.refuse_decompression_bomb(path)  # before its events fill the memory
    with files.open_decompressed(path) as file:
        head = file.read(SCAN_BYTES)
    return len(head) == SCAN_BYTES and b"}" in head[SCAN_BYTES // 2 :]


def _read_with_scanner(path: Path, warn: Callable[[str], None] = lambda warning: None) -> Transactions | None:
    """Read a history file with the fast compiled parser.

    Return None if the file is malformed or has syntax that this parser does not support. The caller must then
    use the general history reader.
    """
    from splitbrain.checkers.elle import _scan

    size = path.stat().st_size  # less than the content if the file is compressed
    scan_state = _new_scan_state()
    buffer = np.empty(PIECE_BYTES, np.uint8)
    kept = base = 0  # bytes in the buffer, and where they begin in the file
    strict = files.is_stored_run(path)
    with files.open_decompressed(path) as file:
        while True:
            came = file.readinto(buffer[kept:].data)
            filled = kept + came
            at = 0
            while True:
                status, more = _scan.parse_history_chunk(
                    scan_state, buffer[at:], filled - at, base + at, strict
                )
                at += more
                if status != _scan.GROW:
                    break
                scan_state = _grow_scan_state(scan_state, size / max(1, base + at))
            if status == _scan.UNSUPPORTED_INPUT or (status == _scan.MORE and not came):
                return None
            if not came:
                break
            kept = filled - at
            buffer[:kept] = buffer[at:filled].copy()
            base += at
            if kept == len(buffer):
                buffer = np.concatenate([buffer, np.empty_like(buffer)])
    if scan_state.used[_scan.ENCLOSED] == _scan.OPENED:
        return None
    transactions = _build_transactions(path, scan_state)
    skipped = [
        _decode_interned_string(scan_state, atom).removeprefix(":")
        for atom in scan_state.fields[: scan_state.used[_scan.FIELDS]].tolist()
    ]
    skipped = [name for name in skipped if name not in ("version", "exception", "code", "status")]
    if transactions is None or not all(map(roles.is_ignorable_field_name, skipped)):
        return None
    if transactions.by_time:
        warn(f"{path}: times go back; the times decide")
    for warning in roles.describe_ignored_fields(path, skipped):
        warn(warning)
    return transactions


def _decode_interned_string(scan_state: ScanState, string_id: int) -> str:
    from splitbrain.checkers.elle._scan import ATOM

    at = string_id - ATOM
    return (
        scan_state.atom_bytes[scan_state.atom_end[at - 1] if at else 0 : scan_state.atom_end[at]]
        .tobytes()
        .decode(errors="replace")
    )


def _new_scan_state() -> ScanState:
    from splitbrain.checkers.elle._scan import ScanState

    events, micro, elements, atoms, tokens = 1 << 10, 1 << 12, 1 << 14, 1 << 10, 1 << 14
    return ScanState(
        type=np.empty(events, np.int8),
        process=np.empty(events, np.int64),
        f=np.empty(events, np.int64),
        time=np.empty(events, np.int64),
        micro=np.empty(events, np.int64),
        counts=np.empty(events, np.int32),
        offset=np.empty(events, np.int64),
        kind=np.empty(micro, np.int8),
        key=np.empty(micro, np.int64),
        value=np.empty(micro, np.int64),
        low=np.empty(micro, np.int64),
        high=np.empty(micro, np.int64),
        elements=np.empty(elements, np.int64),
        atom_end=np.empty(atoms // 2, np.int64),
        atom_bytes=np.empty(16 * atoms, np.uint8),
        atom_slots=np.full(atoms, -1, np.int64),
        fields=np.empty(32, np.int64),
        token=np.empty(tokens, np.int8),
        number=np.empty(tokens, np.int64),
        start=np.empty(tokens, np.int64),
        stop=np.empty(tokens, np.int64),
        used=np.array([0, 0, 0, 0, 0, 0, -1, 0, 0, 0, 0], np.int64),
    )


def _grow_scan_state(scan_state: ScanState, growth_estimate: float) -> ScanState:
    """Return a copy of `scan_state` in which the arrays that have filled up are larger.

    `growth_estimate` is the file's size divided by the bytes read so far. It is used to estimate how much
    room is needed.
    """
    from splitbrain.checkers.elle import _scan

    full = int(scan_state.used[_scan.FULL])
    columns = {
        _scan.EVENTS: ("type", "process", "f", "time", "micro", "counts", "offset"),
        _scan.MICRO: ("kind", "key", "value", "low", "high"),
        _scan.ELEMENTS: ("elements",),
        _scan.ATOMS: ("atom_end", "atom_bytes", "atom_slots"),
        _scan.TOKENS: ("token", "number", "start", "stop"),
    }[full]
    larger = {}
    for name in columns:
        column = getattr(scan_state, name)
        needed = max(2 * len(column), int(1.05 * min(growth_estimate, 64.0) * len(column)))
        room = 2 * len(column) if full in (_scan.ATOMS, _scan.TOKENS) else needed
        larger[name] = np.empty(room, column.dtype)
        larger[name][: len(column)] = column
    if full == _scan.ATOMS:
        larger["atom_slots"][:] = -1
    grown = scan_state._replace(**larger)
    if full == _scan.ATOMS:
        _scan.rebuild_string_table(grown)
    return grown


def _build_transactions(path: Path, scan_state: ScanState) -> Transactions | None:
    """Convert the scanner's output to transactions.

    Return None if the history is malformed, or has operations that are not transactions.
    """
    from splitbrain.checkers.elle import _scan
    from splitbrain.checkers.linearizability._zones import intern_values

    events = int(scan_state.used[_scan.EVENTS])
    sorts = bool((np.diff(scan_state.time[:events]) < 0).any())
    if sorts:
        # Ties go to the process that appears first in the file, as in the general reader.
        _, appearance, owner = np.unique(scan_state.process[:events], return_index=True, return_inverse=True)
        order = order_by_time(scan_state.time[:events], appearance[owner], scan_state.type[:events])
        if not len(order) or (scan_state.time[:events] < 0).any():
            return None
        columns = ("type", "process", "f", "time", "micro", "counts", "offset")
        scan_state = scan_state._replace(**{name: getattr(scan_state, name)[order] for name in columns})
    type_, process, count = scan_state.type[:events], scan_state.process[:events], scan_state.counts[:events]
    clients = process >= 0
    codes = np.full(events, -1, np.int64)
    codes[clients] = intern_values(np.zeros(int(clients.sum()), np.int32), process[clients])
    broken, partner = _scan.pair_invocations_with_completions(
        type_, codes, scan_state.f[:events], int(codes.max(initial=-1)) + 1
    )
    if broken >= 0:
        return None
    invoke = np.flatnonzero(clients & (type_ == 0))
    complete = partner[invoke]
    outcome = np.where(complete >= 0, type_[complete], np.int8(OPEN)).astype(np.int8)
    value_event = np.where(outcome == OK, complete, invoke)
    if (count[value_event] == _scan.NO_TRANSACTION).any() or not _scan.do_completions_match_invocations(
        scan_state, invoke, complete, outcome
    ):
        return None
    begin = np.concatenate([[0], np.cumsum(count[value_event])])
    which = np.repeat(scan_state.micro[value_event] - begin[:-1], count[value_event]) + np.arange(begin[-1])
    raw = scan_state.key[which]
    key = intern_values(np.zeros(len(raw), np.int32), raw)
    first = np.zeros(int(key.max(initial=-1)) + 1, np.int64)
    first[key[::-1]] = raw[::-1]
    ends = scan_state.atom_end[: int(scan_state.used[_scan.ATOMS])].tolist()
    text = scan_state.atom_bytes[: int(scan_state.used[_scan.ATOM_BYTES])].tobytes()
    try:
        atoms = [text[low:high].decode() for low, high in zip([0, *ends], ends, strict=False)]
    except UnicodeDecodeError:
        return None
    return Transactions(
        source=str(path),
        time=scan_state.time[:events].copy(),
        invoke=invoke,
        complete=complete,
        outcome=outcome,
        process=process[invoke],
        begin=begin.astype(np.int64),
        kind=scan_state.kind[which],
        key=key,
        value=scan_state.value[which],
        low=scan_state.low[which],
        high=scan_state.high[which],
        elements=scan_state.elements[: int(scan_state.used[_scan.ELEMENTS])],
        keys=strip_keyword_colons(
            [atoms[one - _scan.ATOM] if one >= _scan.ATOM else one for one in first.tolist()]
        ),
        atoms=strip_keyword_colons(atoms),
        line=partial(_find_line_number, path, scan_state.offset[:events].copy()),
        by_time=sorts,
    )


def _find_line_number(path: Path, offsets: NDArray[np.int64], event: int) -> int:
    """Return the line number of an event, by counting the newlines before its offset."""
    with files.open_decompressed(path) as file:
        return file.read(int(offsets[event])).count(b"\n") + 1
