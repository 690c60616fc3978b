"""Checks the attributes of a user's object against the annotations of the class that it implements.

A list, a tuple, a set and a range can stand for each other, and an int for a float. A string is no list.
"""

from __future__ import annotations

import reprlib
from collections.abc import Collection, Mapping
from functools import cache
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints


@cache
def read_annotations(protocol: type) -> Mapping[str, Any]:
    """Return the type of each attribute of the class and of its bases."""
    return get_type_hints(protocol)


def find_type_error(value: object, protocol: type) -> str | None:
    """Return a message about the first attribute of `value` that lacks the type which `protocol` gives it."""
    for name, expected in read_annotations(protocol).items():
        if not _has_type(found := getattr(value, name), expected):
            shown = "a method" if callable(found) and not isinstance(found, type) else reprlib.repr(found)
            return f"`{name}` must be {_describe(expected)}, not {shown}"
    return None


def _has_type(value: object, expected: Any) -> bool:
    origin, arguments = get_origin(expected), get_args(expected)
    if origin is None:
        return isinstance(value, (int, float) if expected is float else expected)
    if origin is Literal:
        return value in arguments
    if origin in (Union, UnionType):
        return any(_has_type(value, one) for one in arguments)
    if issubclass(origin, Mapping):
        keys, items = arguments
        return isinstance(value, Mapping) and all(
            _has_type(key, keys) and _has_type(item, items) for key, item in value.items()
        )
    if not isinstance(value, Collection) or isinstance(value, str | bytes | Mapping):
        return False
    if origin is tuple and ... not in arguments:
        return len(value) == len(arguments) and all(map(_has_type, value, arguments))
    return all(_has_type(item, arguments[0]) for item in value)


def _describe(expected: Any) -> str:
    origin, arguments = get_origin(expected), get_args(expected)
    if origin is None:
        return "None" if expected is NoneType else str(expected.__name__)
    if origin is Literal:
        return " or ".join(map(repr, arguments))
    if origin in (Union, UnionType):
        return ", or ".join(map(_describe, arguments))
    if issubclass(origin, Mapping):
        return f"a dict from {_describe(arguments[0])} to {_describe(arguments[1])}"
    if origin is tuple and ... not in arguments:
        return f"({', '.join(map(_describe, arguments))})"
    return f"a list of {_describe(arguments[0])}"
