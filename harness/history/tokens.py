"""The compiled loop that splits lines of JSON, EDN or CSV into cells (`harness.history.cells`).

It understands only a record's outline, integers from 0 up, lists in square brackets, and maps by number in
the steps of a transaction, such as a poll's partitions. Any other value is a *token*: a span of bytes, which
the format's own parser reads later. Equal tokens get the same number.

Complexity: one pass. Each line ends with a line feed, at which every inner loop stops.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.history.cells import LIST, MAP
from splitbrain.harness.support.kernels.dispatch import njit

JSON, EDN, CSV = range(3)
FIELDS_MAX = 64
START, END, FIELD = range(3)
"""The columns of the table of tokens. FIELD is the number of the field that the token names, or -1."""

_DEPTH_MAX = 40
_MAP_DEPTH = 3
"""The depth of the map in `[["poll", {"1": []}]]`."""
_MAP_ITEMS_MAX = 2000
"""The search for a repeated key takes quadratic time."""
_PLAIN, _QUOTE, _OPEN, _FORBIDDEN, _BLANK, _SEPARATOR, _CLOSE, _LINE_END = range(8)
"""The classes of bytes. Those from _BLANK on end a token."""
_LF, _CR, _SPACE, _BACKSLASH, _COMMA, _COLON, _HASH, _ZERO, _NINE = b"\n\r \\,:#09"
_OPEN_MAP, _CLOSE_MAP, _OPEN_LIST, _CLOSE_LIST, _LOWER_A, _LOWER_Z, _DOUBLE_QUOTE = b'{}[]az"'
_unsigned = np.uint64
"""Numba checks a signed index for being negative, which makes the loop much slower."""


def classify_bytes(syntax: int, separator: str) -> NDArray[np.uint8]:
    """Return the class of each byte in a syntax. `separator` is that of CSV."""
    members = {
        JSON: {_QUOTE: '"', _OPEN: "[{", _CLOSE: "]}", _BLANK: " \t", _SEPARATOR: ",:"},
        EDN: {_QUOTE: '"', _OPEN: "[{(", _CLOSE: "]})", _BLANK: " \t,", _FORBIDDEN: ";\\"},
        CSV: {_SEPARATOR: separator},
    }[syntax]
    classes = np.zeros(256, np.uint8)
    for kind, characters in (members | {_LINE_END: "\r\n"}).items():
        classes[list(characters.encode())] = kind
    return classes


@njit(cache=True, nogil=True, interpret=False)
def split_lines(
    data: NDArray[np.uint8],
    syntax: int,
    classes: NDArray[np.uint8],
    cells: NDArray[np.int64],
    places: NDArray[np.int8],
    items: NDArray[np.int64],
    tokens: NDArray[np.int64],
    slots: NDArray[np.int32],
    stack: NDArray[np.int64],
    names: NDArray[np.int64],
    packs_maps: bool,
) -> tuple[int, int]:
    """Fill the arrays. Return the counts of tokens and items, or -1 if a line is irregular or `tokens` full.

    `cells[field, line]` is a value, in which token t is -1 - t. `places[field, line]` is the field's position
    in its line, from 1. `slots` is a hash table of zeros, and `stack` holds the items of open lists.
    `names` starts as zeros, and remembers the name at each position of a line.
    With `packs_maps`, an unusual key in a step's map is irregular. Without it, each map is a token.
    This is one function, because a call with arrays costs as much as reading a token.
    """
    at = token_count = item_count = field_count = 0
    for line in range(cells.shape[1]):
        while classes[data[_unsigned(at)]] == _BLANK:
            at += 1
        is_open = classes[data[_unsigned(at)]] != _LINE_END
        if is_open and syntax != CSV:
            if syntax == EDN and data[at] == _HASH and _LOWER_A <= data[at + 1] <= _LOWER_Z:
                while classes[data[at]] == _PLAIN and _SPACE < data[at] <= _LOWER_Z:  # a record's tag
                    at += 1
            if data[at] != _OPEN_MAP:
                return -1, 0
            at += 1
        field, place, depth, top, bottom, may_close = -1, 0, 0, 0, 0, False
        has_open_map = False
        while is_open:
            while data[_unsigned(at)] == _SPACE or classes[data[_unsigned(at)]] == _BLANK:
                at += 1
            start, byte, cell = at, data[_unsigned(at)], 0
            is_name, matched = field < 0 and syntax != CSV, 0
            if is_name and names[place]:  # it is mostly the same as in the previous line
                offset, end = tokens[~names[place], START], tokens[~names[place], END]
                shift = start - offset
                while offset <= end and data[_unsigned(offset)] == data[_unsigned(offset + shift)]:
                    offset += 1
                matched = end + shift if offset > end else 0
            if matched:
                cell, at = names[place], matched
            elif classes[byte] == _CLOSE:
                at += 1
                if may_close and byte == _CLOSE_MAP and field < 0:
                    break
                is_map = has_open_map and depth == _MAP_DEPTH
                if not may_close or byte != (_CLOSE_MAP if is_map else _CLOSE_LIST) or depth == 0:
                    return -1, 0
                if is_map and (top - bottom) & 1:
                    return -1, 0
                has_open_map &= not is_map
                cell, items[item_count] = (MAP if is_map else LIST) - item_count, top - bottom
                for item in range(bottom, top):
                    item_count += 1
                    items[_unsigned(item_count)] = stack[_unsigned(item)]
                item_count, depth, top, bottom = item_count + 1, depth - 1, bottom - 1, stack[bottom - 1]
            elif (byte == _OPEN_LIST and field >= 0 and depth < _DEPTH_MAX) or (
                byte == _OPEN_MAP
                and packs_maps
                and depth == _MAP_DEPTH - 1
                and (
                    data[at + 1] == _CLOSE_MAP
                    or _ZERO <= data[at + 1 + (syntax == JSON and data[at + 1] == _DOUBLE_QUOTE)] <= _NINE
                )
            ):
                has_open_map |= byte == _OPEN_MAP
                stack[top] = bottom
                at, depth, top, bottom, may_close = at + 1, depth + 1, top + 1, top + 1, True
                continue
            else:
                while _ZERO <= data[_unsigned(at)] <= _NINE:
                    cell = 10 * cell + (data[_unsigned(at)] - _ZERO)
                    at += 1
                digits_max = 1 if byte == _ZERO else 18 if byte == _NINE else 19
                if not 0 < at - start <= digits_max or classes[data[_unsigned(at)]] < _BLANK:
                    # Find the end of the token.
                    while syntax == CSV and byte == _DOUBLE_QUOTE and data[at] == _DOUBLE_QUOTE:
                        at += 1
                        while data[_unsigned(at)] != _DOUBLE_QUOTE:
                            if classes[data[_unsigned(at)]] == _LINE_END:
                                return -1, 0
                            at += 1
                        at += 1
                    nesting, is_tag = 0, byte == _HASH and _LOWER_A <= data[at + 1] <= _LOWER_Z
                    while True:
                        while classes[data[_unsigned(at)]] == _PLAIN:
                            at += 1
                        kind = classes[data[_unsigned(at)]]
                        if kind >= _BLANK and nesting == 0 and not (is_tag and kind == _BLANK):
                            break
                        if kind == _QUOTE:
                            at += 1
                            while data[_unsigned(at)] != _DOUBLE_QUOTE:
                                if data[_unsigned(at)] == _BACKSLASH:
                                    at += 1
                                if data[_unsigned(at)] <= _CR:
                                    return -1, 0
                                at += 1
                        elif kind == _LINE_END or kind == _FORBIDDEN or nesting > _DEPTH_MAX:  # noqa: SIM109
                            return -1, 0
                        else:
                            nesting += (kind == _OPEN) - (kind == _CLOSE)
                        at, is_tag = at + 1, False
                    if at == start and syntax != CSV:
                        return -1, 0
                    # Look it up, or add it.
                    mixed = _unsigned(0)
                    for offset in range(start, at):
                        mixed = mixed * _unsigned(257) + data[_unsigned(offset)]
                    slot = (mixed * _unsigned(0x9E3779B97F4A7C15)) >> _unsigned(32)
                    while True:
                        slot = (slot + _unsigned(1)) & _unsigned(len(slots) - 1)
                        if slots[slot] == 0:
                            if token_count == len(tokens):
                                return -1, 0
                            tokens[token_count, START], tokens[token_count, END] = start, at
                            tokens[token_count, FIELD] = -1
                            token_count += 1
                            slots[slot] = ~(token_count - 1)
                        cell = slots[slot]
                        offset, shift = start, tokens[_unsigned(~cell), START] - start
                        if tokens[_unsigned(~cell), END] == at + shift:
                            while offset < at and data[_unsigned(offset)] == data[_unsigned(offset + shift)]:
                                offset += 1
                            if offset == at:
                                break
            # The cell is an item of a list or a map, the name of a field, or its value.
            if depth:
                is_name = has_open_map and depth == _MAP_DEPTH and (top - bottom) & 1 == 0
                if is_name:
                    is_wrong = byte != _DOUBLE_QUOTE if syntax == JSON else cell < 0
                    for item in range(bottom, top, 2):
                        is_wrong |= stack[_unsigned(item)] == cell
                    for offset in range(start, at):  # an escape could hide a repeated key
                        is_wrong |= data[_unsigned(offset)] == _BACKSLASH
                    if is_wrong or top - bottom > _MAP_ITEMS_MAX:
                        return -1, 0
                stack[_unsigned(top)] = cell
                top += 1
            elif is_name:
                if cell >= 0:
                    return -1, 0
                if tokens[~cell, FIELD] < 0:
                    tokens[~cell, FIELD] = field_count
                    field_count += 1
                field, names[place] = tokens[~cell, FIELD], cell
            else:
                field = place if syntax == CSV else field
                if field >= FIELDS_MAX or places[field, line]:
                    return -1, 0
                place += 1
                cells[field, line], places[field, line] = cell, place
                field = -1
            may_close = True
            if syntax == CSV:
                is_open = classes[data[_unsigned(at)]] == _SEPARATOR
                at += is_open
            elif syntax == JSON:
                while classes[data[_unsigned(at)]] == _BLANK:
                    at += 1
                if data[_unsigned(at)] == (_COLON if is_name else _COMMA):
                    at, may_close = at + 1, False
                elif classes[data[_unsigned(at)]] != _CLOSE:
                    return -1, 0
        while classes[data[_unsigned(at)]] == _BLANK:
            at += 1
        at += data[at] == _CR
        if data[at] != _LF:
            return -1, 0
        at += 1
    return token_count, item_count
