"""Finds many known texts in data, also where a line break has wrapped one or a limit has cut it.

Each text has two anchors: its first and its last few bytes. One pass finds the anchors, and only then is the
data beside an anchor compared with the texts. So the time does not grow with the number of secrets.
"""

from __future__ import annotations

import re
from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import Any, NamedTuple

from splitbrain.harness.support.secrecy.context import HIDDEN, Span
from splitbrain.harness.support.secrecy.spellings import LENGTH_MIN

_ANCHOR_MAX = 8
_FRAGMENT_MIN = 6
_FRAGMENT_OF_WORDS_MIN = 20
_SHORT_DATA = 2048
"""Data up to this size is searched without RE2, whose pattern must be compiled again after each new text."""
_PATTERN_BYTES_MAX = 1 << 28

_GAP = re.compile(rb"(?:\s|\\+[nr]?|\xe2\x94\x82|\x1b\[[0-9;]*m)+")
"""What wrapping and escaping put into a text: white space, backslashes, the side of a box, or a colour."""
_ESCAPE = re.compile(rb"(?:\\[nrt]|\\u[0-9a-f]{4}|%[0-9A-Fa-f]{2}|\[[0-9;]*m|(?<![\w-])-[a-z])\Z")
"""What ends with a letter or a digit, and yet is no part of the word after it."""
_WORDS = re.compile(rb"[-_./@:=]?(?:[A-Za-z][a-z]*(?:[-_./@:=]+[a-z]*)*|[A-Z_]+|[\d.:-]+)")
_ELLIPSES = ("…".encode(), b"...", b" [cut]", HIDDEN.encode())
"""What marks a cut. A history may have hidden one part of a secret already."""
_BASE64_BEFORE, _BASE64_AFTER = re.compile(rb"[A-Za-z\d+/]{1,200}\Z"), re.compile(rb"[A-Za-z\d+/]*=*")


class _Form(NamedTuple):
    can_be_cut: bool
    is_base64: bool


class _Bucket:
    """The texts that share an anchor, without their gaps. The anchor is at their start."""

    def __init__(self) -> None:
        self.forms: dict[bytes, _Form] = {}
        self.ordered: list[bytes] = []
        self.lengths: list[int] = []

    def add(self, text: bytes, form: _Form) -> None:
        if text not in self.forms:
            self.forms[text] = form
            insort(self.ordered, text)
            self.lengths = sorted({*self.lengths, len(text)}, reverse=True)

    def list_matches(self, window: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the texts with which the window begins, and then the nearest, each with the shared length."""
        yield from (
            (size, one) for size in self.lengths if len(one := window[:size]) == size and one in self.forms
        )
        at = bisect_left(self.ordered, window)
        for text in self.ordered[max(at - 1, 0) : at + 1]:
            if _FRAGMENT_MIN <= (size := _count_shared(text, window)) < len(text):
                yield size, text


class TextSearch:
    """A growing set of texts to find."""

    def __init__(self) -> None:
        self._heads: dict[bytes, _Bucket] = {}
        self._tails: dict[bytes, _Bucket] = {}
        """Their texts are reversed."""
        self._starts: set[bytes] = set()
        self._clues: set[tuple[bytes, ...]] = set()
        """What RE2 looks for: texts with a gap between them."""
        self._pattern: Any = None

    def __bool__(self) -> bool:
        return bool(self._starts)

    def add(self, text: bytes, *, can_be_cut: bool, is_base64: bool = False) -> None:
        """Add a text. With `is_base64`, a match includes the base64 around it."""
        if len(joined := _GAP.sub(b"", text)) < LENGTH_MIN:
            return
        size = min(max(len(text) // 2, LENGTH_MIN), _ANCHOR_MAX)  # one break leaves one anchor whole
        form = _Form(can_be_cut, is_base64)
        self._heads.setdefault(text[:size], _Bucket()).add(joined, form)
        self._tails.setdefault(text[-size:], _Bucket()).add(joined[::-1], form)
        self._starts |= {text[:LENGTH_MIN], text[-size:][:LENGTH_MIN]}
        # A short anchor, such as "node", may be in every line of a large file.
        longer = max(size, _FRAGMENT_MIN)
        self._clues |= {(text[:longer],), (text[-longer:],)}
        self._clues |= {
            (text[:at], text[at:]) for at in range(max(len(text) - longer + 1, 1), min(longer, len(text)))
        }
        self._pattern = None

    def find_spans(self, data: bytes) -> Iterator[Span]:
        """Yield the places of the texts. They may overlap."""
        whole = 0, 0
        for at in self._find_anchors(data):
            for end in range(at + LENGTH_MIN, min(at + _ANCHOR_MAX, len(data)) + 1):
                if (bucket := self._heads.get(data[at:end])) and (span := _match(data, at, bucket, 1)):
                    yield (whole := span)
                if end != whole[1] and (bucket := self._tails.get(data[at:end])):
                    yield from filter(None, [_match(data, end, bucket, -1)])

    def _find_anchors(self, data: bytes) -> Iterator[int]:
        if len(data) <= _SHORT_DATA:
            starts = self._starts
            yield from [at for at in range(len(data)) if data[at : at + LENGTH_MIN] in starts]
        elif self:
            pattern, at, done = self._pattern or self._compile(), -1, 0
            while match := pattern.search(data, at + 1):
                begin, end = match.span()
                places = range(max(begin, done), done := max(done, end - LENGTH_MIN + 1))
                yield from [one for one in places if data[one : one + LENGTH_MIN] in self._starts]
                at = begin

    def find_suspect_lines(self, data: bytes) -> Iterator[int]:
        """Yield an offset in each line that may have a text. That is faster than to find the texts."""
        at = 0
        while self and (match := (self._pattern or self._compile()).search(data, at)):
            yield match.end() - 2
            at = data.find(b"\n", match.end() - 1) + 1 or len(data)

    def _compile(self) -> Any:
        import re2

        options = re2.Options()
        options.encoding = re2.Options.Encoding.LATIN1
        options.max_mem, options.log_errors = _PATTERN_BYTES_MAX, False
        options.longest_match = True
        parts = (_GAP.pattern.join(map(re2.escape, clue)) for clue in sorted(self._clues))
        self._pattern = re2.compile(b"|".join(parts), options)
        return self._pattern


def _match(data: bytes, edge: int, bucket: _Bucket, step: int) -> Span | None:
    """Compare the data after `edge` with the bucket's texts or, if `step` is -1, the data before it."""
    reach = 2 * bucket.lengths[0] + 64
    window = data[edge : edge + reach] if step > 0 else data[max(edge - reach, 0) : edge]
    for size, text in bucket.list_matches(_GAP.sub(b"", window)[::step]):
        length = _add_gaps(window, size, step)
        begin, end = (edge, edge + length) if step > 0 else (edge - length, edge)
        form, found = bucket.forms[text], text[:size][::step]
        if size < len(text):
            if form.can_be_cut and _is_fragment(data, begin, end, found, step):
                return begin, end
        elif form.is_base64:
            before, after = (
                _BASE64_BEFORE.search(data, max(begin - 200, 0), begin),
                _BASE64_AFTER.match(data, end),
            )
            escape = before and _ESCAPE.search(data, max(before.start() - 1, 0), before.start() + 1)
            return before.start() + bool(escape) if before else begin, after.end() if after else end
        elif not _may_be_part_of_word(found) or (_begins_word(data, begin) and _ends_word(data, end)):
            return begin, end
    return None


def _count_shared(text: bytes, window: bytes) -> int:
    pairs = enumerate(zip(text, window, strict=False))
    return next((at for at, (one, other) in pairs if one != other), min(len(text), len(window)))


def _add_gaps(window: bytes, size: int, step: int) -> int:
    """Return the length of the first or last `size` bytes outside gaps, with the gaps between them."""
    gaps = [one.span() for one in _GAP.finditer(window)]
    for begin, end in gaps if step > 0 else [(len(window) - b, len(window) - a) for a, b in reversed(gaps)]:
        if begin >= size:
            break
        size += end - begin
    return size


def _is_fragment(data: bytes, begin: int, end: int, found: bytes, step: int) -> bool:
    """Return whether a part of a secret is what a cut has left, and not a part of another word."""
    has_ellipsis = data.startswith(_ELLIPSES, end) if step > 0 else data.endswith(_ELLIPSES, 0, begin)
    if has_ellipsis or len(found) >= _FRAGMENT_OF_WORDS_MIN or not _WORDS.fullmatch(found):
        is_cut_between_characters = data[end : end + 1] < b"\x80" and data[begin] < 0x80
        return has_ellipsis or (
            is_cut_between_characters and (_ends_word(data, end) if step > 0 else _begins_word(data, begin))
        )
    return False


def _may_be_part_of_word(text: bytes) -> bool:
    return len(text) < 8 or text.isdigit() or (len(text) < 12 and text.isalpha() and text[1:].islower())


def _begins_word(data: bytes, begin: int) -> bool:
    before = data[max(begin - 16, 0) : begin]
    is_fraction = before.endswith(b".") and before[-2:-1].isdigit() and data[begin : begin + 1].isdigit()
    return not (before[-1:].isalnum() or is_fraction) or bool(_ESCAPE.search(before))


def _ends_word(data: bytes, end: int) -> bool:
    after = data[end : end + 2]
    has_fraction = after.startswith(b".") and after[1:].isdigit() and data[end - 1 : end].isdigit()
    return not (after[:1].isalnum() or has_fraction)
