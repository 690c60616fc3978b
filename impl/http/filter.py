"""`?filter=`: boolean expressions that select the objects of a JSON list.

    Service.Port == 80 and not ("canary" in Service.Tags or Node.Meta.rack is empty)

Selectors use the JSON field names. A name with special characters goes in brackets: `Meta["a b"]`. Selecting
a field that an object lacks is an error, but a missing map key counts as empty.

Source: https://github.com/hashicorp/go-bexpr, grammar/grammar.peg.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Any

from splitbrain.impl.formats.regexp import pattern
from splitbrain.impl.http.response import HttpError

Wanted = Callable[[Mapping[str, Any]], bool]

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
                raise self._mistake(f"{text[position:].strip()[:20]!r} makes no sense")
            self._tokens.append((token.lastgroup or "", token[token.lastgroup or 0]))
            position = token.end()
        self._at = 0
        self._depth = 0

    def whole(self) -> Wanted:
        wanted = self._either()
        if self._at < len(self._tokens):
            raise self._mistake(f"{self._next()!r} is one too many")
        return wanted

    def _mistake(self, why: str) -> HttpError:
        return HttpError(400, f"Failed to create boolean expression evaluator: {why}")

    def _next(self) -> str:
        return self._tokens[self._at][1] if self._at < len(self._tokens) else ""

    def _take(self, *words: str) -> bool:
        """Consume `words` if they are the next tokens, and return whether they were."""
        ahead = [token for _, token in self._tokens[self._at : self._at + len(words)]]
        if ahead != list(words):
            return False
        self._at += len(words)
        return True

    def _either(self) -> Wanted:
        parts = [self._both()]
        while self._take("or"):
            parts.append(self._both())
        return parts[0] if len(parts) == 1 else lambda shown: any(part(shown) for part in parts)

    def _both(self) -> Wanted:
        parts = [self._one()]
        while self._take("and"):
            parts.append(self._one())
        return parts[0] if len(parts) == 1 else lambda shown: all(part(shown) for part in parts)

    def _one(self) -> Wanted:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise self._mistake("it is nested too deeply")
        try:
            if self._take("not"):
                inner = self._one()
                return lambda shown: not inner(shown)
            if self._take("("):
                inner = self._either()
                if not self._take(")"):
                    raise self._mistake("a parenthesis is not closed")
                return inner
            return self._comparison()
        finally:
            self._depth -= 1

    def _comparison(self) -> Wanted:
        begun = self._at
        value = self._value()
        if self._take("in") or self._take("not", "in"):
            negated = self._tokens[self._at - 2][1] == "not"
            return _compared(self._selector(), _contains, value, negated)
        self._at = begun
        path = self._selector()
        if self._take("is", "empty"):
            return _compared(path, _is_empty, "", negated=False)
        if self._take("is", "not", "empty"):
            return _compared(path, _is_empty, "", negated=True)
        negated = self._take("not")
        if self._take("contains"):
            return _compared(path, _contains, self._value(), negated)
        if self._take("matches"):
            expression = self._value()
            try:
                search = pattern(expression)
            except ValueError as error:
                raise self._mistake(str(error)) from None
            return _compared(path, lambda value, _: search(_text(value)), "", negated)
        if not negated and (self._take("==") or self._take("!=")):
            unequal = self._tokens[self._at - 1][1] == "!="
            return _compared(path, _equals, self._value(), unequal)
        raise self._mistake(f"nothing is asked of {'.'.join(path)}")

    def _value(self) -> str:
        if self._at >= len(self._tokens):
            raise self._mistake("it ends too early")
        kind, token = self._tokens[self._at]
        self._at += 1
        if kind == "text":
            return re.sub(r"\\(.)", r"\1", token[1:-1]) if token[0] == '"' else token[1:-1]
        while kind == "word" and self._take("."):  # a decimal number
            token += f".{self._next()}"
            self._at += 1
        return token

    def _selector(self) -> tuple[str, ...]:
        names = []
        while True:
            kind, token = self._tokens[self._at] if self._at < len(self._tokens) else ("", "")
            if kind != "word":
                raise self._mistake(f"a name was expected, and not {token!r}")
            names.append(token)
            self._at += 1
            while self._take("["):
                names.append(self._value())
                if not self._take("]"):
                    raise self._mistake("a bracket is not closed")
            if not self._take("."):
                return tuple(names)


def _compared(path: tuple[str, ...], asked: Callable[[Any, str], bool], value: str, negated: bool) -> Wanted:
    return lambda shown: asked(_select(shown, path), value) is not negated


def _select(shown: Any, path: tuple[str, ...]) -> Any:
    """Return the value at a selector's path in a JSON object. Raises HttpError 400 for an unknown field."""
    of = ""
    for name in path:
        if isinstance(shown, Mapping) and (name in shown or of in MAPS):
            shown = shown.get(name)
        elif shown is not None or of not in MAPS:
            raise HttpError(
                400, f"Failed to create boolean expression evaluator: no selector {'.'.join(path)}"
            )
        of = name
    return shown


def _text(value: Any) -> str:
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)


def _equals(value: Any, text: str) -> bool:
    return _text(value) == text


def _is_empty(value: Any, _: str) -> bool:
    return not value


def _contains(value: Any, text: str) -> bool:
    if isinstance(value, str | Mapping):
        return text in value
    if value is not None and not isinstance(value, Sequence):
        raise HttpError(400, f"Failed to create boolean expression evaluator: {value!r} contains nothing")
    return text in map(_text, value or ())


@lru_cache(256)
def wanted(expression: str) -> Wanted:
    """Compile a filter expression to a predicate.

    Raises HttpError 400 for a syntax error. The predicate raises it for an unknown selector.
    """
    if len(expression) > LENGTH_MAX:
        raise HttpError(
            400, f"Failed to create boolean expression evaluator: it is over {LENGTH_MAX} characters"
        )
    return _Parser(expression).whole()
