"""`?filter=`: boolean expressions that select the objects of a JSON list.

    Service.Port == 80 and not ("canary" in Service.Tags or Node.Meta.rack is empty)

Selectors use the JSON field names. A name with special characters goes in brackets: `Meta["a b"]`. Selecting
a field that an object lacks is an error, but a missing map key counts as empty. A selector that passes
through a list, such as `Checks.Status`, matches if any element does.

Source: https://github.com/hashicorp/go-bexpr, grammar/grammar.peg.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Any

from splitbrain.impl.formats.regexp import make_matcher
from splitbrain.impl.http.response import HttpError

Predicate = Callable[[Mapping[str, Any]], bool]

LENGTH_MAX = 4096
DEPTH_MAX = 32
"""The nesting limit for parentheses and `not`."""

MAPS = frozenset({"Meta", "NodeMeta", "ServiceMeta", "TaggedAddresses", "ServiceTaggedAddresses"})
"""The fields that are maps with user-defined keys."""

_TOKEN = re.compile(
    r'\s*(?:(?P<text>"(?:[^"\\]|\\.)*"|`[^`]*`)|(?P<sign>==|!=|\(|\)|\[|\]|\.)|(?P<word>[^\s()\[\]".`=!]+))'
)


class _Parser:
    """A recursive descent parser for filters. `or` has the lowest precedence, then `and`, then `not`."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._tokens: list[tuple[str, str]] = []
        """The tokens as (kind, text) pairs."""
        position = 0
        while text[position:].strip():
            token = _TOKEN.match(text, position)
            if token is None:
                raise self._make_syntax_error(f"{text[position:].strip()[:20]!r} is not valid syntax")
            self._tokens.append((token.lastgroup or "", token[token.lastgroup or 0]))
            position = token.end()
        self._at = 0
        self._depth = 0

    def parse(self) -> Predicate:
        wanted = self._parse_or()
        if self._at < len(self._tokens):
            raise self._make_syntax_error(f"unexpected {self._peek()!r}")
        return wanted

    def _make_syntax_error(self, why: str) -> HttpError:
        return HttpError(400, f"invalid filter: {why}")

    def _peek(self) -> str:
        return self._tokens[self._at][1] if self._at < len(self._tokens) else ""

    def _consume_if_next(self, *words: str) -> bool:
        """Consume `words` if they are the next tokens, and return whether they were."""
        ahead = [token for _, token in self._tokens[self._at : self._at + len(words)]]
        if ahead != list(words):
            return False
        self._at += len(words)
        return True

    def _parse_or(self) -> Predicate:
        parts = [self._parse_and()]
        while self._consume_if_next("or"):
            parts.append(self._parse_and())
        return parts[0] if len(parts) == 1 else lambda item: any(part(item) for part in parts)

    def _parse_and(self) -> Predicate:
        parts = [self._parse_unary()]
        while self._consume_if_next("and"):
            parts.append(self._parse_unary())
        return parts[0] if len(parts) == 1 else lambda item: all(part(item) for part in parts)

    def _parse_unary(self) -> Predicate:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise self._make_syntax_error("it is nested too deeply")
        try:
            if self._consume_if_next("not"):
                inner = self._parse_unary()
                return lambda item: not inner(item)
            if self._consume_if_next("("):
                inner = self._parse_or()
                if not self._consume_if_next(")"):
                    raise self._make_syntax_error("a parenthesis is not closed")
                return inner
            return self._parse_comparison()
        finally:
            self._depth -= 1

    def _parse_comparison(self) -> Predicate:
        begun = self._at
        value = self._parse_value()
        if self._consume_if_next("in") or self._consume_if_next("not", "in"):
            negated = self._tokens[self._at - 2][1] == "not"
            return _make_comparison(self._parse_selector(), _contains, value, negated)
        self._at = begun
        path = self._parse_selector()
        if self._consume_if_next("is", "empty"):
            return _make_comparison(path, _is_empty, "", negated=False)
        if self._consume_if_next("is", "not", "empty"):
            return _make_comparison(path, _is_empty, "", negated=True)
        negated = self._consume_if_next("not")
        if self._consume_if_next("contains"):
            return _make_comparison(path, _contains, self._parse_value(), negated)
        if self._consume_if_next("matches"):
            expression = self._parse_value()
            try:
                search = make_matcher(expression)
            except ValueError as error:
                raise self._make_syntax_error(str(error)) from None
            return _make_comparison(path, lambda value, _: search(_to_text(value)), "", negated)
        if not negated and (self._consume_if_next("==") or self._consume_if_next("!=")):
            unequal = self._tokens[self._at - 1][1] == "!="
            return _make_comparison(path, _is_equal_as_text, self._parse_value(), unequal)
        raise self._make_syntax_error(f"an operator must follow {'.'.join(path)}")

    def _parse_value(self) -> str:
        if self._at >= len(self._tokens):
            raise self._make_syntax_error("it ends too early")
        kind, token = self._tokens[self._at]
        self._at += 1
        if kind == "text":
            return re.sub(r"\\(.)", r"\1", token[1:-1]) if token[0] == '"' else token[1:-1]
        while kind == "word" and self._consume_if_next("."):  # a decimal number
            token += f".{self._peek()}"
            self._at += 1
        return token

    def _parse_selector(self) -> tuple[str, ...]:
        names = []
        while True:
            kind, token = self._tokens[self._at] if self._at < len(self._tokens) else ("", "")
            if kind != "word":
                raise self._make_syntax_error(f"a name was expected, and not {token!r}")
            names.append(token)
            self._at += 1
            while self._consume_if_next("["):
                names.append(self._parse_value())
                if not self._consume_if_next("]"):
                    raise self._make_syntax_error("a bracket is not closed")
            if not self._consume_if_next("."):
                return tuple(names)


def _make_comparison(
    path: tuple[str, ...], compare: Callable[[Any, str], bool], value: str, negated: bool
) -> Predicate:
    return lambda item: any(compare(one, value) is not negated for one in _select_values(item, path))


def _select_values(item: Any, path: tuple[str, ...], start: int = 0) -> list[Any]:
    """Return the values at `path[start:]` in a JSON object. Raises HttpError 400 for an unknown field."""
    of = ""
    for depth, name in enumerate(path[start:], start):
        if isinstance(item, list | tuple):
            return [value for element in item for value in _select_values(element, path, depth)]
        if isinstance(item, Mapping) and (name in item or of in MAPS):
            item = item.get(name)
        elif item is not None or of not in MAPS:
            raise HttpError(400, f"invalid filter: no selector {'.'.join(path)}")
        of = name
    return [item]


def _to_text(value: Any) -> str:
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)


def _is_equal_as_text(value: Any, text: str) -> bool:
    return _to_text(value) == text


def _is_empty(value: Any, _: str) -> bool:
    return not value


def _contains(value: Any, text: str) -> bool:
    if isinstance(value, str | Mapping):
        return text in value
    if value is not None and not isinstance(value, Sequence):
        raise HttpError(400, f"invalid filter: {value!r} is not a collection")
    return text in map(_to_text, value or ())


@lru_cache(256)
def compile_expression(expression: str) -> Predicate:
    """Compile a filter expression to a predicate.

    Raises HttpError 400 for a syntax error. The predicate raises it for an unknown selector.
    """
    if len(expression) > LENGTH_MAX:
        raise HttpError(400, f"invalid filter: it is over {LENGTH_MAX} characters")
    return _Parser(expression).parse()
