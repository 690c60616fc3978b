"""A reader and writer of EDN (extensible data notation, github.com/edn-format/edn).

Rules
-----
1. Elements become JSON values, because operations hold those. A keyword keeps its colon, so `:x` differs from
   `"x"`, but not from the string `":x"`.
2. Vectors and lists become lists, and maps become dicts. Symbols and characters become strings, a tagged
   element becomes the element, and a ratio a float. A set becomes a `Set`, and a map that no dict can hold
   becomes `MapAsPairs`. `checkers._common.values` defines which values are equal.
3. The writer emits only what the specification allows. A string is written as a keyword only if it is a legal
   one.
4. The reader also accepts what Clojure prints, because Jepsen's files contain it: ratios, hexadecimal
   numbers, `##Inf`, regular expressions, `#object[...]`, namespaced maps (`#:a{:b 1}`) and keywords with any
   characters. Anything else raises `EdnError` with its line. Nothing is evaluated.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any, Literal

from splitbrain.harness.history.long_fractions import parse_fraction


class EdnError(ValueError):
    """The text is not EDN. `line` counts from 1. `at_end` is true if the text ends inside an element."""

    def __init__(self, line: int, why: str, at_end: bool = False) -> None:
        super().__init__(f"line {line}: {why}")
        self.line = line
        self.why = why
        self.at_end = at_end


class EdnLimitExceeded(EdnError):
    """An element exceeds the reader's `depth_max` or `digits_max`."""

    def __init__(self, line: int, what: Literal["depth", "digits"]) -> None:
        super().__init__(line, "nested too deeply" if what == "depth" else "a number is too long")
        self.what = what


class Set(list[Any]):
    """An EDN set, stored as a list of its elements in a canonical order."""


class MapAsPairs(list[Any]):
    """An EDN map that a Python dict cannot represent, as a sorted list of [key, value] pairs.

    Examples are a map with a vector as a key, and a map with both 1 and true as keys.
    """


_DEPTH_MAX = 200
"""The default nesting limit. `dumps` recurses, so deeper values could exhaust Python's stack."""
_DIGITS_MAX = 3500
"""The default limit on a number's length. Python converts at most 4,300 decimal, or about 3,570 hex,
digits."""

_WORD = r"""[^\s,;()\[\]{}"\\]"""
_TOKEN = re.compile(
    rf"""[\s,]*+(?:
        (?P<keyword>:[^\s,;()\[\]{{}}"]+)
      | (?P<integer>-?(?:0|[1-9][0-9]{{0,17}})(?!{_WORD}))
      | (?P<open>[\[({{]|\#\{{|\#:{_WORD}+[\s,]*\{{)
      | (?P<close>[\])}}])
      | (?P<string>\#?"[^"\\]*+(?:\\.[^"\\]*+)*+")
      | (?P<comment>;[^\n]*)
      | (?P<discard>\#_)
      | (?P<tag>\#[^\W\d_]{_WORD}*)
      | (?P<character>\\\S{_WORD}*)
      | (?P<atom>{_WORD}+)
      | (?P<end>\Z)
      | (?P<stray>.))""",
    re.VERBOSE | re.DOTALL,
)
_INTEGER = re.compile(r"[+-]?(?:0|[1-9][0-9]*)N?")
_HEXADECIMAL = re.compile(r"0x[0-9a-fA-F]+")
_FLOAT = re.compile(r"[+-]?(?:0|[1-9][0-9]*)(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?M?")
_RATIO = re.compile(r"([+-]?[0-9]+)/([0-9]+)")
_NUMERIC = re.compile(r"[+.-]?[0-9]")
_NAME = r"(?![+.-]?\d|[:#'])[\w.*+!?$%&=<>:#'-]+"
_SYMBOL = re.compile(rf"{_NAME}(?:/{_NAME})?|(?:{_NAME}/)?/")
# Clojure's reader also refuses two colons in a row, and a colon at the end of either part.
_KEYWORD = re.compile(rf":(?!.*:(?::|/|\Z)){_NAME}(?:/{_NAME})?")
_CODE_POINT = re.compile(r"u[0-9a-fA-F]{4}|o[0-3]?[0-7]{1,2}")
_SURROGATE = re.compile("[\ud800-\udfff]")
_CLOSES = {"[": "]", "(": ")"}
_CONSTANTS = {
    "nil": None,
    "true": True,
    "false": False,
    "##Inf": math.inf,
    "##-Inf": -math.inf,
    "##NaN": math.nan,
}
_CHARACTERS = {
    "newline": "\n",
    "return": "\r",
    "space": " ",
    "tab": "\t",
    "formfeed": "\f",
    "backspace": "\b",
}


def parse_value(text: str) -> Any:
    """Parse a single value, written in JSON or in EDN, such as a command-line argument. Raises EdnError."""
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        forms = list(loads(text))
        if len(forms) != 1:
            raise EdnError(1, f"{len(forms)} values, not one") from None
        return forms[0][1]
    if not _is_within_depth_limit(found):
        raise EdnLimitExceeded(1, "depth")
    return found


def _is_within_depth_limit(value: Any) -> bool:
    level = [value]
    for _ in range(_DEPTH_MAX):
        collections = (one for one in level if isinstance(one, list | dict))
        level = [part for one in collections for part in (one.values() if isinstance(one, dict) else one)]
        if not level:
            break
    return not any(isinstance(one, list | dict) for one in level)


def loads(
    text: str,
    enclosed: bool = False,
    *,
    depth_max: int = _DEPTH_MAX,
    digits_max: int = _DIGITS_MAX,
    map_lines: dict[int, int] | None = None,
) -> Iterator[tuple[int, Any]]:
    """Parse EDN text, and yield (line number, value) for each top-level value. Raises EdnError.

    If `enclosed` is true, the top-level values must be vectors or lists, and their elements are yielded
    instead. If `map_lines` is given, it is filled with the line number of every map, keyed by the map's
    `id()`.
    """
    find_line_number = _LineCounter(text).find_line_number
    # The innermost open collection: its bracket, position, elements, the tags and discards that wait for an
    # element, and the value of `conflated` at its start. `stack` has those around it.
    bracket, start, conflated_before = "", 0, 0
    items: list[Any] = []
    prefixes: list[str] = []
    stack: list[tuple[str, int, list[Any], list[str], int]] = []
    conflated = 0  # elements so far whose Python value a different EDN element has too
    outer = int(enclosed)
    keywords: dict[str, str] = {}
    element: Any
    for token in _TOKEN.finditer(text):
        kind = token.lastgroup
        assert kind is not None
        word = token[kind]
        if kind == "keyword":
            element = keywords.setdefault(word, word)
        elif kind == "integer":
            element = int(word)
        elif kind == "open":
            if len(stack) >= depth_max:
                raise EdnLimitExceeded(find_line_number(token.start(kind)), "depth")
            if enclosed and not stack and word not in _CLOSES and "#_" not in prefixes:
                raise EdnError(
                    find_line_number(token.start(kind)), "a map stands outside the enclosing vector"
                )
            stack.append((bracket, start, items, prefixes, conflated_before))
            bracket, start, items, prefixes, conflated_before = word, token.start(kind), [], [], conflated
            continue
        elif kind == "close":
            if not stack or _CLOSES.get(bracket, "}") != word:
                raise EdnError(find_line_number(token.start(kind)), f"{word!r} closes nothing")
            if prefixes:
                raise EdnError(find_line_number(token.start(kind)), f"nothing follows {prefixes[-1][:40]}")
            opened = start
            try:
                element = (
                    items if word != "}" else _build_set_or_map(bracket, items, conflated == conflated_before)
                )
            except ValueError as error:
                raise EdnError(find_line_number(opened), str(error)) from None
            if map_lines is not None and word == "}":
                map_lines[id(element)] = find_line_number(opened)
            bracket, start, items, prefixes, conflated_before = stack.pop()
        elif kind == "comment":
            continue
        elif kind == "discard" or kind == "tag":
            prefixes.append(word)
            continue
        elif kind == "end":
            break
        elif kind == "stray":
            rest = text[token.start(kind) :][:20]
            raise EdnError(find_line_number(token.start(kind)), f"unexpected {rest!r}", at_end=word == '"')
        else:
            if len(word) > digits_max and _NUMERIC.match(word):
                raise EdnLimitExceeded(find_line_number(token.start(kind)), "digits")
            try:
                element = _parse_atom(kind, word)
            except (ValueError, OverflowError) as error:
                raise EdnError(find_line_number(token.start(kind)), str(error)) from None
            conflated += isinstance(element, str) and (word[0] != '"' or word[1] == ":")
            conflated += isinstance(element, float) and (
                word[-1] == "M" or "/" in word or math.isnan(element)
            )
        if prefixes:
            conflated += 1
            while prefixes and prefixes[-1] != "#_":
                if prefixes.pop() == "#uuid" and isinstance(element, str):
                    element = element.lower()
            if prefixes:
                prefixes.pop()
                continue
        if len(stack) > outer or (enclosed and stack and "#_" in stack[0][3]):
            items.append(element)
        elif len(stack) == outer:
            yield find_line_number(opened if kind == "close" else token.start(kind)), element
        elif kind != "close":
            raise EdnError(find_line_number(token.start(kind)), "a value stands outside the enclosing vector")
    if stack:
        raise EdnError(find_line_number(start), f"{bracket[:40]!r} is never closed", at_end=True)
    if prefixes:
        raise EdnError(
            find_line_number(len(text.rstrip())), f"nothing follows {prefixes[-1][:40]}", at_end=True
        )


class _LineCounter:
    """A converter from offsets in a text to line numbers. It is fast if consecutive offsets are close."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._position = 0
        self._line = 1

    def find_line_number(self, position: int) -> int:
        if position >= self._position:
            self._line += self._text.count("\n", self._position, position)
        else:
            self._line -= self._text.count("\n", position, self._position)
        self._position = position
        return self._line


def _build_set_or_map(bracket: str, items: list[Any], reject_duplicates: bool) -> Any:
    """Build an EDN set or map from the parsed `items` between its brackets. The opening `bracket` says which.

    Raises ValueError if a key has no value. If `reject_duplicates` is true, also raises it for a duplicate
    element or key. Pass `reject_duplicates=False` if parsing may have made different EDN values equal, such
    as a symbol and a string.
    """
    if bracket == "#{":
        texts = list(map(dumps, items))
        if reject_duplicates:
            _refuse_duplicates(texts, "a set has the element")
        return Set(items[at] for at in sorted(range(len(items)), key=texts.__getitem__))
    if len(items) % 2:
        raise ValueError("a map with a key that has no value")
    keys, values = items[::2], items[1::2]
    if bracket != "{":
        namespace = bracket[2:].rstrip("{, \t\r\n")
        keys = [_add_namespace_to_key(key, namespace) for key in keys]
    try:
        found = dict(zip(keys, values, strict=True))
        if len(found) == len(keys):
            return found
    except TypeError:
        pass  # a key is a collection
    if reject_duplicates:
        _refuse_duplicates(list(map(dumps, keys)), "a map has the key")
    return MapAsPairs(sorted(map(list, zip(keys, values, strict=True)), key=dumps))


def _refuse_duplicates(texts: list[str], error_prefix: str) -> None:
    if len(set(texts)) < len(texts):
        [(twice, _)] = Counter(texts).most_common(1)
        raise ValueError(f"{error_prefix} {twice[:40]} twice")


def _add_namespace_to_key(key: Any, namespace: str) -> Any:
    """Add the namespace of a map such as `#:ns{...}` to one of its keys: `:a` becomes `:ns/a`.

    A key that has a namespace keeps it, and `:_/a` becomes `:a`.
    """
    if not isinstance(key, str) or not key.startswith(":"):
        return key
    if key.startswith(":_/"):
        return f":{key[3:]}"
    return key if "/" in key else f":{namespace}/{key[1:]}"


def _parse_atom(kind: str, word: str) -> Any:
    """Parse one EDN token, such as a string, character, number or symbol, into a Python value.

    The caller handles brackets, keywords and small integers. Raises ValueError or OverflowError for an
    invalid token.
    """
    if word in _CONSTANTS:
        return _CONSTANTS[word]
    if kind == "string":
        return _parse_string(word)
    if kind == "character":
        return _parse_character(word[1:])
    if _INTEGER.fullmatch(word):
        return int(word.rstrip("N"))
    if _FLOAT.fullmatch(word):
        return parse_fraction(word.rstrip("M"))
    if _HEXADECIMAL.fullmatch(word):
        return int(word, 16)
    ratio = _RATIO.fullmatch(word)
    if ratio and int(ratio[2]):
        return int(ratio[1]) / int(ratio[2])
    if _SYMBOL.fullmatch(word):
        return word
    raise ValueError(f"neither a number nor a symbol: {word[:40]}")


def _parse_string(word: str) -> str:
    if word[0] == "#":  # a regular expression, whose backslashes are its own
        return word[2:-1]
    if "\\" not in word:
        return word[1:-1]
    try:
        text: str = json.loads(word, strict=False)
    except ValueError:
        raise ValueError(f"a string has an unknown escape: {word[:40]}") from None
    if _SURROGATE.search(text):
        raise ValueError(f"a string has half of a surrogate pair: {word[:40]}")
    return text


def _parse_character(name: str) -> str:
    if len(name) == 1:
        return name
    if name in _CHARACTERS:
        return _CHARACTERS[name]
    if _CODE_POINT.fullmatch(name):
        character = chr(int(name[1:], 16 if name[0] == "u" else 8))
        if not _SURROGATE.match(character):
            return character
    raise ValueError(f"not a character: \\{name[:40]}")


def is_keyword(text: str) -> bool:
    """Return whether the text is a valid EDN keyword, such as ":read". It must include the colon."""
    return text[:1] == ":" and _KEYWORD.fullmatch(text) is not None


def dumps(value: Any) -> str:
    """Format the value as one line of EDN. Equal values get the same text."""
    if value is None:
        return "nil"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return value if is_keyword(value) else json.dumps(value, ensure_ascii=False)
    if isinstance(value, int):
        return str(value) if -(2**63) <= value < 2**63 else f"{value}N"
    if isinstance(value, float):
        if math.isnan(value):
            return "##NaN"
        if math.isinf(value):
            return "##Inf" if value > 0 else "##-Inf"
        return repr(value)
    if isinstance(value, dict | MapAsPairs):
        pairs = value.items() if isinstance(value, dict) else value
        return "{" + ", ".join(sorted(f"{dumps(key)} {dumps(item)}" for key, item in pairs)) + "}"
    if isinstance(value, Set):
        return "#{" + " ".join(sorted(map(dumps, value))) + "}"
    if isinstance(value, list | tuple):
        return "[" + " ".join(map(dumps, value)) + "]"
    raise TypeError(f"no EDN for {type(value).__name__}: {value!r}")
