"""A compiled scanner that parses transactions directly from the bytes of a JSON or EDN history.

One grammar covers both formats: commas, and colons after keys, count as white space, and `"type"` equals
`:type`. The scanner never guesses. For a float, an escape in a string, a tagged value or contradictory
fields, it returns UNSUPPORTED_INPUT. The file then goes through the general reader, which is slow but exact
and reports lines.

`_tokenize_events` turns bytes into tokens and `_parse_events` turns tokens into rows of the tape, in batches
of about ten thousand that fit in the processor's cache. Both are single loops over local variables, because
passing arrays to a function costs more in reference counting than parsing a typical token.

The file is scanned in pieces. MORE means that an event is cut off by the end of the piece, and must be
scanned again with the next. GROW means that an array is full, and the caller must enlarge it and continue.

Complexity: linear in the number of bytes.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.kernels.dispatch import njit

DONE, MORE, GROW, UNSUPPORTED_INPUT = range(4)

READ, WRITE, APPEND = range(3)
"""The kinds of micro-operations. WRITE sets a register, and APPEND adds to a list."""

NIL = -(1 << 62)
"""The code of `nil` and `null`."""
ATOM = 1 << 62
"""A value that is not an integer has the code ATOM + its index among the atoms."""

NO_TRANSACTION = -1
"""The micro-operation count of an event whose value is nil."""

# The kinds of tokens. _OTHER is a token that the scanner can only skip: a float, a symbol, or a string with
# an escape.
_INTEGER, _NAME, _NOTHING, _OTHER, _OPEN_VECTOR, _OPEN_MAP, _OPEN_SET, _CLOSE = range(8)

_DEEPEST = 64
"""The maximum nesting of brackets. Deeper input is UNSUPPORTED_INPUT."""
_LONGEST = 64
"""The maximum characters of a number. A longer one is left to the general reader, which enforces a limit."""

# Names of at most eight bytes are compared as numbers.
_TYPE, _PROCESS, _F, _VALUE, _TIME, _INDEX, _KEY = (
    int.from_bytes(word, "big") for word in (b"type", b"process", b"f", b"value", b"time", b"index", b"key")
)
_ERROR, _NODE = (int.from_bytes(word, "big") for word in (b"error", b"node"))
_INVOKE, _OK, _FAIL, _INFO = (int.from_bytes(word, "big") for word in (b"invoke", b"ok", b"fail", b"info"))
_R, _W, _APPEND, _NIL, _NULL = (
    int.from_bytes(word, "big") for word in (b"r", b"w", b"append", b"nil", b"null")
)

# Positions in `used`.
EVENTS, MICRO, ELEMENTS, ATOMS, ATOM_BYTES, FULL, LAST_INDEX, LAST_TIME, ENCLOSED, TOKENS, FIELDS = range(11)
# Whether the events stand in one vector or array.
NOT_KNOWN, OPENED, CLOSED, BARE = range(4)


class ScanState(NamedTuple):
    """The state of the compiled parser of history files, with its output so far.

    The output is arrays of events, of their micro-operations, and of the elements of the lists that were
    read.
    """

    type: NDArray[np.int8]
    """The event's type, coded as in `harness.history.History.type`."""
    process: NDArray[np.int64]
    """The event's process, or -1 if it is not a client."""
    f: NDArray[np.int64]
    time: NDArray[np.int64]
    """The event's time, or -1 if it has none."""
    micro: NDArray[np.int64]
    """The event's first micro-operation."""
    counts: NDArray[np.int32]
    """The event's number of micro-operations, or NO_TRANSACTION."""
    offset: NDArray[np.int64]
    """The event's byte offset in the file."""
    kind: NDArray[np.int8]
    key: NDArray[np.int64]
    value: NDArray[np.int64]
    low: NDArray[np.int64]
    """The position in `elements` of the list that was read, or -1 if the value is not a list."""
    high: NDArray[np.int64]
    elements: NDArray[np.int64]
    atom_end: NDArray[np.int64]
    """Atom i is atom_bytes[atom_end[i - 1]:atom_end[i]]."""
    atom_bytes: NDArray[np.uint8]
    atom_slots: NDArray[np.int64]
    """A hash table of the atoms, always more than half empty."""
    fields: NDArray[np.int64]
    """The names of the fields that the scanner skipped, as atoms. The caller decides whether they matter."""
    token: NDArray[np.int8]
    """The kind of each token in the current batch."""
    number: NDArray[np.int64]
    """An integer's value, a name's packed bytes (0 if there are over eight), or an opening bracket's closing
    token."""
    start: NDArray[np.int64]
    """The offset in the piece at which a name or a bracket begins, after any quote or colon."""
    stop: NDArray[np.int64]
    """The offset at which a name ends."""
    used: NDArray[np.int64]
    """Counters, indexed by EVENTS to FIELDS: the used lengths, the full array, the last index and time, and
    so on."""


@njit(cache=True, nogil=True, interpret=False)
def parse_history_chunk(
    scan_state: ScanState, data: NDArray[np.uint8], size: int, file_offset: int, require_native_order: bool
) -> tuple[int, int]:
    """Parse the events in `data[:size]`, a piece of a history file, and append them to `scan_state`.

    `file_offset` is the piece's byte offset in the file. With `require_native_order`, the events' indices
    must be 0, 1, 2, ... and their times must never decrease, as in splitbrain's own files.

    Return a status, and the offset in `data` at which to continue. The status is DONE, MORE (the last event
    is cut off), GROW (an array of `scan_state` is full) or UNSUPPORTED_INPUT.
    """
    at = 0
    while True:
        status, tokens, after = _tokenize_events(
            scan_state.token,
            scan_state.number,
            scan_state.start,
            scan_state.stop,
            scan_state.used,
            data,
            at,
            size,
        )
        if tokens:
            parsed, where = _parse_events(scan_state, data, tokens, file_offset, require_native_order)
            if parsed != DONE:
                return parsed, where
        elif status == GROW:
            scan_state.used[FULL] = TOKENS
            return GROW, after
        at = after
        if status != GROW:
            return status, at


@njit(cache=True, nogil=True)
def _tokenize_events(
    token_kinds: NDArray[np.int8],
    token_values: NDArray[np.int64],
    token_starts: NDArray[np.int64],
    token_ends: NDArray[np.int64],
    counters: NDArray[np.int64],
    data: NDArray[np.uint8],
    offset: int,
    size: int,
) -> tuple[int, int, int]:
    """Split the bytes `data[offset:size]` of a history file into tokens.

    The output arrays `token_kinds`, `token_values`, `token_starts` and `token_ends` get one entry per token.
    `counters` has the parser's counters and flags. `ScanState` documents all five.

    Return a status, the number of tokens that belong to complete events, and the offset after the last
    complete event. The status is DONE, MORE (the last event is cut off), GROW (the token arrays are full) or
    UNSUPPORTED_INPUT.
    """
    opened = np.empty(_DEEPEST, np.int64)
    depth = 0
    in_map = at_key = False  # the innermost bracket is a map's, and a key comes next
    count = whole = 0  # tokens, and those of whole events
    boundary = offset
    room = len(token_kinds)
    while offset < size:
        byte = int(np.int64(data[offset]))
        # Skip white space and commas. A comma between top-level lines is left to the general reader.
        if (byte == 44 and (depth > 0 or counters[ENCLOSED] != BARE)) or byte == 32 or 9 <= byte <= 13:
            offset += 1
            continue
        if byte == 59:  # ;
            while offset < size and data[offset] != 10:
                offset += 1
            if offset == size:
                return MORE, whole, boundary
            continue
        if depth == 0 and byte != 123:
            if (byte == 91 or byte == 40) and counters[ENCLOSED] == NOT_KNOWN:
                counters[ENCLOSED] = OPENED
            elif (byte == 93 or byte == 41) and counters[ENCLOSED] == OPENED:
                counters[ENCLOSED] = CLOSED
            else:
                return UNSUPPORTED_INPUT, whole, boundary
            offset += 1
            boundary = offset
            continue
        if count == room:
            return GROW, whole, boundary
        kind = _OTHER
        if 48 <= byte <= 57 or byte == 45:
            # An integer of at most 18 digits.
            begin = offset + (byte == 45)
            offset = begin
            value = 0
            while offset < size:
                digit = int(np.int64(data[offset])) - 48
                if digit < 0 or digit > 9:
                    break
                value = value * 10 + digit
                offset += 1
            if begin < offset <= begin + 18:
                kind = _INTEGER
            while offset < size and not _is_delimiter(data[offset]):
                kind = _OTHER
                offset += 1
            if offset - begin > _LONGEST:
                return UNSUPPORTED_INPUT, whole, boundary
            token_values[count] = -value if byte == 45 else value
        elif byte == 91 or byte == 40 or byte == 123 or byte == 35:  # [ ( { #
            if byte == 35:
                offset += 1
                if offset == size:
                    break
                if data[offset] != 123:
                    return UNSUPPORTED_INPUT, whole, boundary
            if at_key or depth == _DEEPEST:
                return UNSUPPORTED_INPUT, whole, boundary
            if depth == 0:
                if counters[ENCLOSED] == CLOSED:
                    return UNSUPPORTED_INPUT, whole, boundary
                if counters[ENCLOSED] == NOT_KNOWN:
                    counters[ENCLOSED] = BARE
            in_map = at_key = byte == 123
            token_kinds[count] = _OPEN_MAP if byte == 123 else _OPEN_SET if byte == 35 else _OPEN_VECTOR
            token_starts[count] = offset
            opened[depth] = count
            depth += 1
            count += 1
            offset += 1
            continue
        elif byte == 93 or byte == 41 or byte == 125:  # ] ) }
            if in_map and not at_key:
                return UNSUPPORTED_INPUT, whole, boundary
            depth -= 1
            opening = opened[depth]
            if byte != data[token_starts[opening]] + (1 if byte == 41 else 2):
                return UNSUPPORTED_INPUT, whole, boundary
            token_values[opening] = count
            in_map = at_key = depth > 0 and token_kinds[opened[depth - 1]] == _OPEN_MAP
            token_kinds[count] = _CLOSE
            count += 1
            offset += 1
            if depth == 0:
                whole = count
                boundary = offset
            continue
        elif byte == 92:  # a character
            return UNSUPPORTED_INPUT, whole, boundary
        else:
            # A string, a keyword, or a word.
            quoted = byte == 34
            begin = offset + (quoted or byte == 58)
            offset = begin
            plain = True
            packed = 0
            while offset < size:
                letter = int(np.int64(data[offset]))
                if letter == 34 if quoted else _is_delimiter(letter):
                    break
                if quoted and letter == 92:
                    plain = False
                    offset += 1
                plain &= letter >= 32
                packed = packed << 8 | letter
                offset += 1
            if offset >= size:
                break
            if offset == begin and not quoted:
                return UNSUPPORTED_INPUT, whole, boundary
            if quoted or byte == 58:
                if plain:
                    kind = _NAME
            elif offset - begin <= 8 and packed in (_NIL, _NULL):
                kind = _NOTHING
            token_values[count] = packed if offset - begin <= 8 else 0
            token_starts[count] = begin
            token_ends[count] = offset
            offset += quoted
            if quoted and at_key:
                while offset < size and (data[offset] == 32 or 9 <= data[offset] <= 13):
                    offset += 1
                if offset < size and data[offset] == 58:  # the colon of JSON
                    offset += 1
        token_kinds[count] = kind
        count += 1
        at_key = in_map and not at_key
    if depth == 0:
        return DONE, whole, size
    return MORE, whole, boundary


@njit(cache=True, nogil=True)
def _is_delimiter(byte: int) -> bool:
    """Return whether the byte ends a word: white space, a comma, a bracket, a quote or a semicolon."""
    return byte <= 34 or byte == 44 or byte == 59 or byte in (40, 41, 91, 93, 123, 125)


@njit(cache=True, nogil=True)
def _parse_events(
    scan_state: ScanState,
    data: NDArray[np.uint8],
    token_count: int,
    file_offset: int,
    require_native_order: bool,
) -> tuple[int, int]:
    """Parse the first `token_count` tokens in `scan_state` into events, and append the events to it.

    `data` is the piece of the file that was tokenized, and `file_offset` its offset in the file. With
    `require_native_order`, indices must be consecutive from 0, and times must never decrease.

    Return (DONE, 0) on success. Otherwise return GROW (an array is full) or UNSUPPORTED_INPUT, and the offset
    in `data` of the event that failed. No part of that event is stored.
    """
    token, number, used = scan_state.token, scan_state.number, scan_state.used
    kinds, keys, values, lows, highs = (
        scan_state.kind,
        scan_state.key,
        scan_state.value,
        scan_state.low,
        scan_state.high,
    )
    all_elements = scan_state.elements
    last_f, last_atom = 0, -1
    at = 0
    while at < token_count:
        where = scan_state.start[at]
        event = used[EVENTS]
        if event >= len(scan_state.type):
            used[FULL] = EVENTS
            return GROW, where
        type_ = -1
        process = -2  # not seen yet
        index = used[LAST_INDEX] + 1
        time = f = value_at = -1
        timed = False
        end = number[at]
        at += 1
        while at < end:
            if token[at] != _NAME:
                return UNSUPPORTED_INPUT, where
            name = number[at]
            at += 1
            kind, payload = token[at], number[at]
            if name == _TYPE:
                if type_ >= 0:
                    return UNSUPPORTED_INPUT, where
                if kind == _NAME:
                    type_ = _encode_event_type(payload)
            elif name == _PROCESS:
                if process != -2:
                    return UNSUPPORTED_INPUT, where
                if kind == _INTEGER and payload >= 0:
                    process = payload
                elif kind == _NAME:
                    process = -1
                else:
                    return UNSUPPORTED_INPUT, where
            elif name == _VALUE:
                if value_at >= 0:
                    return UNSUPPORTED_INPUT, where
                value_at = at
            elif name == _INDEX:
                if kind != _INTEGER:
                    return UNSUPPORTED_INPUT, where
                index = payload
            elif name == _TIME:
                if kind != _INTEGER or payload < -1 or timed:
                    return UNSUPPORTED_INPUT, where
                time, timed = payload, True
            elif name == _F:
                if kind != _NAME:
                    return UNSUPPORTED_INPUT, where
                if payload == 0 or payload != last_f:  # rare: transactions usually all have the same f
                    last_f, last_atom = payload, _intern_string(scan_state, data, at)
                    if last_atom < 0:
                        return GROW, where
                f = last_atom
            elif name == _KEY:
                if kind != _NOTHING:
                    return UNSUPPORTED_INPUT, where
            elif name != _ERROR and name != _NODE:
                status = _record_skipped_field_name(scan_state, data, at - 1)
                if status != DONE:
                    return status, where
            at = (payload if kind >= _OPEN_VECTOR else at) + 1
        at = end + 1
        if type_ < 0 or process == -2 or index <= used[LAST_INDEX]:
            return UNSUPPORTED_INPUT, where
        if require_native_order and (index != event or time < used[LAST_TIME]):
            return UNSUPPORTED_INPUT, where
        micro, elements = used[MICRO], used[ELEMENTS]
        count = NO_TRANSACTION
        if process >= 0 and value_at >= 0 and token[value_at] != _NOTHING:
            # [[f key value] ...]
            if token[value_at] != _OPEN_VECTOR:
                return UNSUPPORTED_INPUT, where
            here = value_at + 1
            while token[here] != _CLOSE:
                if token[here] != _OPEN_VECTOR or number[here] < here + 4 or token[here + 1] != _NAME:
                    return UNSUPPORTED_INPUT, where
                if micro >= len(kinds):
                    used[FULL] = MICRO
                    return GROW, where
                last = number[here]
                kinds[micro] = _encode_function_name(number[here + 1])
                if kinds[micro] < 0:
                    return UNSUPPORTED_INPUT, where
                here += 2
                kind = token[here]
                keys[micro] = number[here]
                if kind == _NOTHING:
                    keys[micro] = NIL
                elif kind == _NAME:
                    keys[micro] = _intern_string(scan_state, data, here)
                    if keys[micro] < 0:
                        return GROW, where
                elif kind != _INTEGER:
                    return UNSUPPORTED_INPUT, where
                here += 1
                kind = token[here]
                lows[micro] = highs[micro] = -1
                values[micro] = NIL
                if kind == _OPEN_VECTOR:
                    close = number[here]
                    if elements + close - here > len(all_elements):
                        used[FULL] = ELEMENTS
                        return GROW, where
                    lows[micro] = elements
                    for element in range(here + 1, close):
                        kind = token[element]
                        found = number[element]
                        if kind != _INTEGER:
                            if kind == _NOTHING:
                                found = NIL
                            elif kind == _NAME:
                                found = _intern_string(scan_state, data, element)
                                if found < 0:
                                    return GROW, where
                            else:
                                return UNSUPPORTED_INPUT, where
                        all_elements[elements] = found
                        elements += 1
                    highs[micro] = elements
                    here = close
                elif kind == _INTEGER:
                    values[micro] = number[here]
                elif kind == _NAME:
                    values[micro] = _intern_string(scan_state, data, here)
                    if values[micro] < 0:
                        return GROW, where
                elif kind != _NOTHING:
                    return UNSUPPORTED_INPUT, where
                here += 1
                if here != last:
                    return UNSUPPORTED_INPUT, where
                here += 1
                micro += 1
            count = micro - used[MICRO]
        scan_state.type[event] = type_
        scan_state.process[event] = process
        scan_state.f[event] = f
        scan_state.time[event] = time
        scan_state.offset[event] = file_offset + where
        scan_state.micro[event] = used[MICRO]
        scan_state.counts[event] = count
        used[MICRO], used[ELEMENTS] = micro, elements
        used[EVENTS] += 1
        used[LAST_INDEX] = index
        used[LAST_TIME] = time
    return DONE, 0


@njit(cache=True, nogil=True)
def _record_skipped_field_name(scan_state: ScanState, data: NDArray[np.uint8], token: int) -> int:
    """Record the name of an event's field that the parser ignores, so that the caller can examine it later.

    `token` is the index of the name's token. The name is added to `scan_state.fields`, unless it is there
    already. Return DONE on success, GROW if the table of strings is full, and UNSUPPORTED_INPUT if there are
    too many different names.
    """
    atom = _intern_string(scan_state, data, token)
    if atom < 0:
        return GROW
    count = scan_state.used[FIELDS]
    for i in range(count):
        if scan_state.fields[i] == atom:
            return DONE
    if count == len(scan_state.fields):
        return UNSUPPORTED_INPUT
    scan_state.fields[count] = atom
    scan_state.used[FIELDS] += 1
    return DONE


@njit(cache=True, nogil=True)
def _encode_event_type(name: int) -> int:
    """Return 0 for "invoke", 1 for "ok", 2 for "fail", 3 for "info", or else -1.

    `name` is an integer into which the bytes of the word are packed.
    """
    if name == _INVOKE:
        return 0
    if name == _OK:
        return 1
    if name == _FAIL:
        return 2
    return 3 if name == _INFO else -1


@njit(cache=True, nogil=True)
def _encode_function_name(name: int) -> int:
    """Return READ, WRITE or APPEND for the name of a micro-operation, or else -1.

    `name` is an integer into which the bytes of the word are packed.
    """
    if name == _R:
        return READ
    if name == _W:
        return WRITE
    return APPEND if name == _APPEND else -1


@njit(cache=True, nogil=True)
def _intern_string(scan_state: ScanState, data: NDArray[np.uint8], token: int) -> int:
    """Return the integer code of the string or keyword whose token has the index `token`.

    A new string is first added to the table of strings in `scan_state`. Its code is the constant ATOM plus
    its index in that table. Return -1 if the table is full.
    """
    begin, end = scan_state.start[token], scan_state.stop[token]
    if begin > 0 and data[begin - 1] == 58:  # keep the colon: a keyword differs from the string
        begin -= 1
    length = end - begin
    mixed = np.uint64(14695981039346656037)
    for i in range(begin, end):
        mixed = (mixed ^ np.uint64(data[i])) * np.uint64(1099511628211)
    slots, used = scan_state.atom_slots, scan_state.used
    slot = np.int64(mixed & np.uint64(len(slots) - 1))
    while slots[slot] >= 0:
        atom = slots[slot]
        first = scan_state.atom_end[atom - 1] if atom else 0
        if scan_state.atom_end[atom] - first == length:
            same = True
            for i in range(length):
                if scan_state.atom_bytes[first + i] != data[begin + i]:
                    same = False
                    break
            if same:
                return ATOM + int(atom)
        slot = (slot + 1) & (len(slots) - 1)
    atom = used[ATOMS]
    if 2 * atom + 2 > len(slots) or used[ATOM_BYTES] + length > len(scan_state.atom_bytes):
        used[FULL] = ATOMS
        return -1
    for i in range(length):
        scan_state.atom_bytes[used[ATOM_BYTES] + i] = data[begin + i]
    used[ATOM_BYTES] += length
    scan_state.atom_end[atom] = used[ATOM_BYTES]
    slots[slot] = atom
    used[ATOMS] += 1
    return ATOM + int(atom)


@njit(cache=True, nogil=True, interpret=False)
def pair_invocations_with_completions(
    type_: NDArray[np.int8], process: NDArray[np.int64], f: NDArray[np.int64], process_count: int
) -> tuple[int, NDArray[np.int64]]:
    """Match each invocation with its completion.

    The arrays have an entry per event: its type, its client (from 0 to `process_count - 1`, or -1 for the
    nemesis) and its function.

    Return (bad_event, completions). `bad_event` is the first event that breaks the pairing, such as a
    completion without an invocation, or -1. `completions[i]` is the event that completes the invocation i, or
    -1.
    """
    open_at = np.full(process_count, -1, np.int64)
    dead = np.zeros(process_count, np.bool_)
    partner = np.full(len(type_), -1, np.int64)
    for event in range(len(type_)):
        client = process[event]
        if client < 0:
            if type_[event] != 3:
                return event, partner
        elif type_[event] == 0:
            if dead[client] or open_at[client] >= 0:
                return event, partner
            open_at[client] = event
        else:
            began = open_at[client]
            if began < 0 or f[began] != f[event]:
                return event, partner
            partner[began] = event
            open_at[client] = -1
            dead[client] = type_[event] == 3
    return -1, partner


@njit(cache=True, nogil=True, interpret=False)
def do_completions_match_invocations(
    scan_state: ScanState, invoke: NDArray[np.int64], complete: NDArray[np.int64], outcome: NDArray[np.int8]
) -> bool:
    """Return whether each `ok` transaction's completion lists the same reads and writes as its invocation.

    `invoke` and `complete` have each transaction's two events in `scan_state`. The values may differ for a
    read, and for a write that was invoked with nil.
    """
    for i in range(len(invoke)):
        began, ended = invoke[i], complete[i]
        if outcome[i] != 1 or scan_state.counts[began] == NO_TRANSACTION:
            continue
        if scan_state.counts[began] != scan_state.counts[ended]:
            return False
        for j in range(scan_state.counts[began]):
            a, b = scan_state.micro[began] + j, scan_state.micro[ended] + j
            if scan_state.kind[a] != scan_state.kind[b] or scan_state.key[a] != scan_state.key[b]:
                return False
            if (
                scan_state.kind[a] != READ
                and scan_state.value[a] != scan_state.value[b]
                and scan_state.value[a] != NIL
            ):
                return False
    return True


@njit(cache=True, nogil=True, interpret=False)
def rebuild_string_table(scan_state: ScanState) -> None:
    """Rebuild the hash table of interned strings (atoms), after it was enlarged and cleared."""
    slots = scan_state.atom_slots
    for atom in range(scan_state.used[ATOMS]):
        mixed = np.uint64(14695981039346656037)
        for i in range(scan_state.atom_end[atom - 1] if atom else 0, scan_state.atom_end[atom]):
            mixed = (mixed ^ np.uint64(scan_state.atom_bytes[i])) * np.uint64(1099511628211)
        slot = np.int64(mixed & np.uint64(len(slots) - 1))
        while slots[slot] >= 0:
            slot = (slot + 1) & (len(slots) - 1)
        slots[slot] = atom
