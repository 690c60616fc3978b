"""The compiled scanner that `History.read` uses for large files. It parses JSON lines directly into columns.

Rules
-----
1. The scanner parses what `encode` writes, and similar lines: a JSON object with the fields of `Op` in any
   order. It leaves every other line to the decoder of `Op`, and marks it in `plain`. These are lines with
   unknown or repeated fields, most escapes, non-ASCII text, numbers of over 18 digits, over 60 levels of
   nesting, or damage. So it accepts no line that the decoder rejects, and the two agree on lines that both
   accept.
2. `f`, `key` and `node` are compared by their bytes.
3. A value that is an integer, null, or a pair of those is stored in the columns. Any other value is decoded
   from its line on demand.

Complexity: one pass, at about 200 MB per second.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec
import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.columns import NEMESIS_CODE, NOTHING, OTHER, OTHER_PROCESS_CODE, PAIR, PLAIN
from splitbrain.harness.support.kernels.dispatch import njit

Bytes = NDArray[np.uint8]


class ScannedLines(NamedTuple):
    """The events that `scan` parsed from JSON lines, as one array per field with one entry per line."""

    start: NDArray[np.int64]
    """The offset of each line, followed by the length of the data."""
    plain: NDArray[np.bool_]
    """Whether the scanner parsed the line. If not, its entries in the other columns are meaningless."""
    number: NDArray[np.int64]
    """The event's `index` field."""
    time: NDArray[np.int64]
    type: NDArray[np.int8]
    process: NDArray[np.int64]
    f: NDArray[np.int32]
    """The code of the function."""
    key: NDArray[np.int32]
    """The code of the key, or -1 if there is none."""
    node: NDArray[np.int32]
    version: NDArray[np.int64]
    kind: NDArray[np.int8]
    first: NDArray[np.int64]
    second: NDArray[np.int64]


def scan(data: bytes) -> tuple[ScannedLines, tuple[list[Any], list[Any], list[Any]]]:
    """Parse the JSON lines of a history into columns, with compiled code. `data` must end with a newline.

    Return the columns, and three lists with the distinct functions, keys and nodes. The columns `f`, `key`
    and `node` hold indices into those lists.
    """
    count = data.count(b"\n")
    scanned = ScannedLines(
        start=np.empty(count + 1, np.int64),
        plain=np.empty(count, np.bool_),
        number=np.empty(count, np.int64),
        time=np.empty(count, np.int64),
        type=np.empty(count, np.int8),
        process=np.empty(count, np.int64),
        f=np.empty(count, np.int32),
        key=np.empty(count, np.int32),
        node=np.empty(count, np.int32),
        version=np.empty(count, np.int64),
        kind=np.empty(count, np.int8),
        first=np.empty(count, np.int64),
        second=np.empty(count, np.int64),
    )
    # Allocate for the worst case: the operating system commits only the pages that are touched.
    tables = np.zeros((3, (1 << max(4, (2 * count).bit_length())) + 1, 4), np.int64)
    _scan_lines(np.frombuffer(data, np.uint8), scanned, *tables)
    fs, keys, nodes = (_decode_interned_names(data, table) for table in tables)
    return scanned, (fs, keys, nodes)


def _decode_interned_names(data: bytes, table: NDArray[np.int64]) -> list[Any]:
    """Return the names that `_intern_name` stored in the hash table `table`, as a list indexed by code."""
    count = int(table[-1, _CODE])
    used = table[table[:count, _PLACE]]
    spans = (data[start:end] for start, end in used[:, :_CODE].tolist())
    return list(msgspec.json.decode(b"[" + b",".join(spans) + b"]"))


_START, _END, _CODE, _PLACE = range(4)
"""The columns of a hash table of names. _START and _END delimit a name's first occurrence, and _CODE is its
code; the last row's _CODE is the number of names. `table[code, _PLACE]` is the slot of the name with that
code."""

_NEWLINE, _SPACE, _QUOTE, _BACKSLASH, _COMMA, _COLON, _MINUS, _ZERO, _POINT, _EXPONENT = b'\n "\\,:-0.e'
_OPEN, _CLOSE, _OPEN_LIST, _CLOSE_LIST, _N = b"{}[]n"

_NAMES = tuple(
    b"index time type process f key value node version status error code response fault_id answerer".split()
)
_INDEX, _TIME, _TYPE, _PROCESS, _F, _KEY, _VALUE, _NODE, _VERSION, _STATUS = range(10)
_UNKNOWN = len(_NAMES)
_NAME_BYTES = np.frombuffer(b"".join(name.ljust(8) for name in _NAMES), np.uint8).reshape(-1, 8).copy()
_NAME_LENGTHS = np.array([len(name) for name in _NAMES])
_REQUIRED = 1 << _INDEX | 1 << _TIME | 1 << _TYPE | 1 << _PROCESS | 1 << _F

_TYPES = (b'"invoke"', b'"ok"', b'"fail"', b'"info"')
_NEMESIS = np.frombuffer(b'"nemesis"', np.uint8).copy()
_TYPE_BYTES = np.frombuffer(b"".join(name.ljust(8) for name in _TYPES), np.uint8).reshape(-1, 8).copy()
_TYPE_LENGTHS = np.array([len(name) for name in _TYPES])
_LITERALS = np.frombuffer(b"null....true....false...", np.uint8).reshape(3, 8).copy()
_LITERAL_LENGTHS = np.array([4, 4, 5])


@njit(cache=True, nogil=True, interpret=False)
def _scan_lines(
    data: Bytes,
    scanned: ScannedLines,
    fs: NDArray[np.int64],
    keys: NDArray[np.int64],
    nodes: NDArray[np.int64],
) -> None:
    start, plain, number, time, type_, process, f, key, node, version, kind, first, second = scanned
    at = 0
    for line in range(len(plain)):
        start[line] = at
        key[line] = node[line] = version[line] = -1
        kind[line], first[line], second[line] = PLAIN, NOTHING, 0
        seen = 0
        end = _skip_spaces(data, at + 1) if data[at] == _OPEN else -1
        while end >= 0 and data[end] != _CLOSE:
            # Locate the name and the value of the next field.
            begin = end
            name_end = _find_string_end(data, begin)
            value = _skip_byte(data, name_end, _COLON)
            if value < 0:
                end = -1
                break
            field = _look_up_field_code(data, begin + 1, name_end - 1)
            if field == _UNKNOWN or seen & 1 << field:
                end = -1
            elif field == _VALUE:
                end, kind[line], first[line], second[line] = _parse_value(data, value)
            elif field in (_INDEX, _TIME, _PROCESS, _VERSION):
                end, integer = _parse_numeric_field(data, value, field)
                if field == _INDEX:
                    number[line] = integer
                elif field == _TIME:
                    time[line] = integer
                elif field == _PROCESS:
                    process[line] = integer
                else:
                    version[line] = integer
            elif field == _TYPE:
                end, type_[line] = _parse_event_type(data, value)
            elif field == _F:
                end = _find_string_end(data, value)
                if end >= 0:
                    f[line] = _intern_name(data, value, end, fs)
            elif data[value] == _N:
                end = _match_literal(data, value, _LITERALS[0], 4)
            elif field in (_KEY, _STATUS):
                end = (
                    _find_string_end(data, value) if data[value] == _QUOTE else _find_integer_end(data, value)
                )
                if end >= 0 and field == _KEY:
                    key[line] = _intern_name(data, value, end, keys)
            elif field == _NODE:
                end = _find_string_end(data, value)
                if end >= 0:
                    node[line] = _intern_name(data, value, end, nodes)
            else:
                end = _find_text_end(data, value)
            seen |= 1 << field
            # Another field or the closing brace must follow.
            if end >= 0:
                end = _skip_spaces(data, end)
                if data[end] != _CLOSE:
                    end = _skip_byte(data, end, _COMMA)
                    if end >= 0 and data[end] != _QUOTE:
                        end = -1
        if end >= 0:
            end = _skip_spaces(data, end + 1)
        plain[line] = end >= 0 and data[end] == _NEWLINE and seen & _REQUIRED == _REQUIRED
        if not plain[line]:
            end = at
            while data[end] != _NEWLINE:
                end += 1
        at = end + 1
    start[len(plain)] = at


@njit(cache=True, nogil=True)
def _parse_numeric_field(data: Bytes, offset: int, field: int) -> tuple[int, int]:
    """Parse the number at `offset`, which is the value of the event field with the code `field`.

    Return the number's end offset (-1 if it is malformed) and its value.
    """
    if field == _PROCESS and data[offset] == _QUOTE:
        return _match_literal(data, offset, _NEMESIS, len(_NEMESIS)), NEMESIS_CODE
    if field == _VERSION and data[offset] == _N:
        return _match_literal(data, offset, _LITERALS[0], 4), -1
    end = _find_integer_end(data, offset)
    if end < 0:
        return -1, 0
    number = _parse_integer(data, offset, end)
    if number >= 0:
        return end, number
    if field == _PROCESS:
        return end, OTHER_PROCESS_CODE
    return -1 if field == _VERSION else end, number


@njit(cache=True, nogil=True)
def _parse_event_type(data: Bytes, offset: int) -> tuple[int, int]:
    """Parse an event's type. Return its end offset (-1 if it is malformed) and its code."""
    for code in range(len(_TYPES)):
        end = _match_literal(data, offset, _TYPE_BYTES[code], _TYPE_LENGTHS[code])
        if end >= 0:
            return end, code
    return -1, 0


@njit(cache=True, nogil=True)
def _parse_value(data: Bytes, offset: int) -> tuple[int, int, int, int]:
    """Parse the JSON value of an event, which starts at `offset`.

    Return four integers. The first is the offset at which the value ends, or -1 if it is malformed. The other
    three encode the value, as the columns `kind`, `first` and `second` of `columns.Values` do.
    """
    end = _find_integer_or_null_end(data, offset)
    if end >= 0:
        return end, PLAIN, _parse_integer(data, offset, end), 0
    if data[offset] == _OPEN_LIST:
        one = _skip_spaces(data, offset + 1)
        one_end = _find_integer_or_null_end(data, one)
        two = _skip_byte(data, one_end, _COMMA)
        if two >= 0:
            two_end = _find_integer_or_null_end(data, two)
            end = _skip_byte(data, two_end, _CLOSE_LIST)
            if end >= 0:
                return end, PAIR, _parse_integer(data, one, one_end), _parse_integer(data, two, two_end)
    return _find_value_end(data, offset), OTHER, NOTHING, 0


@njit(cache=True, nogil=True)
def _find_integer_or_null_end(data: Bytes, offset: int) -> int:
    """Return the end offset of the integer or null at `offset`, or -1."""
    return (
        _match_literal(data, offset, _LITERALS[0], 4)
        if data[offset] == _N
        else _find_integer_end(data, offset)
    )


# Every line ends with a newline, which belongs to no token, so the functions below never read past the data.


@njit(cache=True, nogil=True)
def _skip_spaces(data: Bytes, offset: int) -> int:
    while data[offset] == _SPACE:
        offset += 1
    return offset


@njit(cache=True, nogil=True)
def _skip_byte(data: Bytes, offset: int, byte: int) -> int:
    """Skip `byte` and the spaces around it. Return the next offset, or -1 if another byte comes first."""
    if offset < 0:
        return -1
    offset = _skip_spaces(data, offset)
    return _skip_spaces(data, offset + 1) if data[offset] == byte else -1


@njit(cache=True, nogil=True)
def _match_literal(data: Bytes, offset: int, word: Bytes, length: int) -> int:
    """Return the end offset of `word` if it occurs at `offset`, or -1."""
    for i in range(length):
        if data[offset + i] != word[i]:
            return -1
    return offset + length


@njit(cache=True, nogil=True)
def _look_up_field_code(data: Bytes, start: int, end: int) -> int:
    """Return the code of the field whose name is `data[start:end]`, or _UNKNOWN."""
    for field in range(len(_NAMES)):
        length = _NAME_LENGTHS[field]
        if end - start == length and _match_literal(data, start, _NAME_BYTES[field], length) >= 0:
            return field
    return _UNKNOWN


@njit(cache=True, nogil=True)
def _find_string_end(data: Bytes, offset: int) -> int:
    """Return the offset just after the JSON string that starts at `offset`.

    Return -1 if there is no string, or if it has an escape or a character that is not printable ASCII.
    """
    if data[offset] != _QUOTE:
        return -1
    offset += 1
    while data[offset] != _QUOTE:
        if data[offset] < _SPACE or data[offset] >= 127 or data[offset] == _BACKSLASH:
            return -1
        offset += 1
    return offset + 1


@njit(cache=True, nogil=True)
def _find_text_end(data: Bytes, offset: int) -> int:
    """Like `_find_string_end`, but accept escaped quotes and backslashes, as in a response that is JSON."""
    if data[offset] != _QUOTE:
        return -1
    offset += 1
    while data[offset] != _QUOTE:
        if data[offset] == _BACKSLASH:
            offset += 1
            if data[offset] != _QUOTE and data[offset] != _BACKSLASH:
                return -1
        elif data[offset] < _SPACE or data[offset] >= 127:
            return -1
        offset += 1
    return offset + 1


@njit(cache=True, nogil=True)
def _is_digit(byte: int) -> bool:
    return 48 <= byte <= 57


@njit(cache=True, nogil=True)
def _find_integer_end(data: Bytes, offset: int) -> int:
    """Return the offset just after the JSON integer that starts at `offset`.

    Return -1 if there is no integer, or if it has more than 18 digits.
    """
    first = offset + 1 if data[offset] == _MINUS else offset
    end = first
    while _is_digit(data[end]):
        end += 1
    if end == first or end - first > 18 or (data[first] == _ZERO and (end > first + 1 or first > offset)):
        return -1
    return -1 if data[end] == _POINT or data[end] == _EXPONENT or data[end] == _EXPONENT - 32 else end


@njit(cache=True, nogil=True)
def _parse_integer(data: Bytes, offset: int, end: int) -> int:
    if data[offset] == _N:
        return NOTHING
    negative = data[offset] == _MINUS
    number = np.int64(0)
    for i in range(offset + negative, end):
        number = 10 * number + (np.int64(data[i]) - 48)
    return int(-number if negative else number)


@njit(cache=True, nogil=True)
def _find_number_end(data: Bytes, offset: int) -> int:
    """Return the offset just after the JSON number that starts at `offset`.

    Return -1 if there is no number, if it has an exponent, or if it has more than 18 digits before or after
    the decimal point.
    """
    first = offset + 1 if data[offset] == _MINUS else offset
    end = first
    while _is_digit(data[end]):
        end += 1
    if end == first or end - first > 18 or (data[first] == _ZERO and end > first + 1):
        return -1
    if data[end] == _POINT:
        first = end = end + 1
        while _is_digit(data[end]):
            end += 1
        if end == first or end - first > 18:
            return -1
    return -1 if data[end] == _POINT or data[end] == _EXPONENT or data[end] == _EXPONENT - 32 else end


@njit(cache=True, nogil=True)
def _find_value_end(data: Bytes, offset: int) -> int:
    """Return the end offset of the JSON value at `offset`, or -1 if it is malformed, has escapes or nests too
    deeply."""
    inside = np.uint64(0)  # one bit per depth: 1 in an object, 0 in an array
    depth = 0
    while True:
        # A value must start here.
        byte = data[offset]
        if byte in (_OPEN, _OPEN_LIST):
            if depth == 60:
                return -1
            inside = (inside << np.uint64(1)) | np.uint64(byte == _OPEN)
            depth += 1
            offset = _skip_spaces(data, offset + 1)
            if data[offset] == (_CLOSE if byte == _OPEN else _CLOSE_LIST):
                inside >>= np.uint64(1)
                depth -= 1
                offset += 1
            elif byte == _OPEN:
                offset = _skip_byte(data, _find_string_end(data, offset), _COLON)
                if offset < 0:
                    return -1
                continue
            else:
                continue
        elif byte == _QUOTE:
            offset = _find_string_end(data, offset)
        elif byte == _MINUS or _is_digit(byte):
            offset = _find_number_end(data, offset)
        else:
            literal = offset
            offset = -1
            for i in range(len(_LITERALS)):
                offset = max(offset, _match_literal(data, literal, _LITERALS[i], _LITERAL_LENGTHS[i]))
        if offset < 0:
            return -1
        # A value has ended.
        while depth > 0:
            offset = _skip_spaces(data, offset)
            in_object = inside & np.uint64(1) == np.uint64(1)
            if data[offset] == _COMMA:
                offset = _skip_spaces(data, offset + 1)
                if in_object:
                    offset = _skip_byte(data, _find_string_end(data, offset), _COLON)
                    if offset < 0:
                        return -1
                break
            if data[offset] != (_CLOSE if in_object else _CLOSE_LIST):
                return -1
            inside >>= np.uint64(1)
            depth -= 1
            offset += 1
        if depth == 0:
            return offset


@njit(cache=True, nogil=True)
def _intern_name(data: Bytes, start: int, end: int, table: NDArray[np.int64]) -> int:
    """Return the integer code of the function, key or node name in `data[start:end]`.

    A new name is added to the hash table `table`, and gets the next free code.
    """
    mixed = np.uint64(end - start)
    for i in range(start, end):
        mixed = (mixed ^ np.uint64(data[i])) * np.uint64(0x100000001B3)
    last = len(table) - 2
    place = np.int64((mixed ^ (mixed >> np.uint64(32))) & np.uint64(last))
    while table[place, _END]:
        if table[place, _END] - table[place, _START] == end - start:
            same = True
            for i in range(end - start):
                if data[start + i] != data[table[place, _START] + i]:
                    same = False
                    break
            if same:
                return int(table[place, _CODE])
        place = (place + 1) & last
    code = int(table[-1, _CODE])
    table[place, _START], table[place, _END], table[place, _CODE] = start, end, code
    table[code, _PLACE] = place
    table[-1, _CODE] += 1
    return code
