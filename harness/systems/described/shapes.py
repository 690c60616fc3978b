"""Recognises errors that come with a successful status, such as `200 {"error": "busy"}`.

Rules
-----
1. A response that reports an error is no success.
2. An empty result (a missing key, an empty queue, a failed comparison) may look like an error, and an error
   like an empty result. So the set-up asks for empty results, and later ones must have a known shape.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, Literal, NamedTuple

import msgspec

from splitbrain.harness.history import words

_ERROR_FIELD = re.compile(r"err(?:ors?)?_?(?:code|msg|message)?|errno|exception", re.IGNORECASE)
_STATUS_FIELD = re.compile(r"status(?:_?code)?|code|result|type", re.IGNORECASE)
_MESSAGE_FIELDS = ("message", "msg", "reason", "detail")
_FLAG_FIELDS = ("ok", "success")
_ENVELOPES = ("result", "results", "response", "data")
_VARIABLE_WORD = re.compile(r"\S*[0-9]\S*|\b(?:null|nil|None)\b")
_DEPTH_MAX = 6
_TRAITS_MAX = 1000


class Trait(NamedTuple):
    """One property of a JSON response that does not depend on the key or the value."""

    kind: Literal["error", "status", "field", "absent"]
    field: str
    content: str = ""


Shape = frozenset[Trait]


def compute_shape(body: Any, path: Sequence[str], key: str) -> Shape:
    """Return the traits of a response about `key` that should have its value at `path`."""
    return frozenset(_iter_traits(body, path, key, 0))


def count_traits(shape: Shape, kind: str) -> int:
    return sum(trait.kind == kind for trait in shape)


def iter_messages(body: Any, depth: int = 0) -> Iterator[str]:
    """Yield the texts in the fields of a JSON body that state an outcome, such as `status` and `message`."""
    if isinstance(body, list) and body:
        body = body[0]
    for name, content in body.items() if isinstance(body, dict) and depth <= _DEPTH_MAX else ():
        if name in _ENVELOPES and isinstance(content, dict | list):
            yield from iter_messages(content, depth + 1)
        elif isinstance(content, str) and (_STATUS_FIELD.fullmatch(name) or name.lower() in _MESSAGE_FIELDS):
            yield content


def _iter_traits(body: Any, path: Sequence[str], key: str, depth: int) -> Iterator[Trait]:
    if depth > _DEPTH_MAX or (path and path[0] == "*"):
        return
    if isinstance(body, list):
        if body and len(path) != 1:
            yield from _iter_traits(body[0], path[1:], key, depth + 1)
        return
    if path and not (isinstance(body, dict) and path[0] in body):
        yield Trait("absent", path[0])
    if not isinstance(body, dict):
        return
    is_confirmed = any(body.get(name) is True for name in _FLAG_FIELDS)
    for name, content in body.items():
        if path and name == path[0]:
            if path[1:]:
                yield from _iter_traits(content, path[1:], key, depth + 1)
        elif name in _ENVELOPES and isinstance(content, dict | list):
            yield from _iter_traits(content, (), key, depth + 1)
        elif not is_confirmed and _is_error(name, content):
            yield Trait("error", name, _generalize(content, key))
        elif content and (_STATUS_FIELD.fullmatch(name) or name.lower() in _MESSAGE_FIELDS):
            yield Trait("status", name, _generalize(content, key))
        elif content and path:
            yield Trait("field", name)


def _is_error(name: str, content: Any) -> bool:
    if _ERROR_FIELD.fullmatch(name):
        return words.has_error(content) and content != 200
    if _STATUS_FIELD.fullmatch(name):
        is_code = type(content) is int and name.lower() != "result"
        return bool(400 <= content < 600) if is_code else words.is_failure(content)
    return content is False and name.lower() in _FLAG_FIELDS


def _generalize(content: Any, key: str) -> str:
    """Return a code as it is, and a message without its key, numbers and identifiers."""
    text = str(content)[:400]
    if text.removeprefix("-").isdecimal():
        return text
    return _VARIABLE_WORD.sub("#", re.sub(rf"\b{re.escape(key)}\b", "0", text) if key else text)


class KnownShapes:
    """The traits of each request's ordinary responses. All clients of a run share them."""

    def __init__(self) -> None:
        self._traits: dict[str, set[Trait]] = {}
        self._sampled: set[str] = set()

    def export_state(self) -> Any:
        return msgspec.to_builtins((self._traits, self._sampled))

    def import_state(self, state: Any) -> None:
        self._traits, self._sampled = msgspec.convert(state, tuple[dict[str, set[Trait]], set[str]])

    def add_empty_result(self, request: str, samples: Sequence[Shape]) -> None:
        """Learn an empty result from several responses, some of which may be errors."""
        best = min(
            samples,
            key=lambda one: (count_traits(one, "error"), count_traits(one, "absent"), -samples.count(one)),
        )
        self._traits.setdefault(request, set()).update(best)
        self._sampled.add(request)

    def admit(self, request: str, shape: Shape, *, is_empty: bool) -> bool:
        """Return whether a response can be believed. Remember its traits if it has a result."""
        known = self._traits.setdefault(request, set())
        if is_empty:
            return request not in self._sampled or shape <= known
        if count_traits(shape, "error"):
            return False
        if len(known) < _TRAITS_MAX:
            known.update(shape)
        return True
