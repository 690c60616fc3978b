"""Compares the response that a model expects with the one that the system gave."""

from __future__ import annotations

import enum
import json
from collections.abc import Collection, Sequence
from itertools import takewhile
from typing import Any, Final, NamedTuple

from splitbrain.checkers.state_machine.versions import Version, VersionNumbers

SHOWN_CHARACTERS_MAX = 400


class _Wildcard(enum.Enum):
    ANY = "anything"


ANY: Final = _Wildcard.ANY
"""The part of an expected response that matches every value."""


class Mismatch(NamedTuple):
    """The first place at which two responses differ."""

    path: str
    """The place within the response, such as "[0].Value"; empty for the whole response."""
    expected: Any
    actual: Any


def find_mismatch(expected: Any, actual: Any, numbers: VersionNumbers, path: str = "") -> Mismatch | None:
    """Return the first difference, or None. The numbers of the versions in `expected` go into `numbers`."""
    if expected is ANY or actual is ANY:
        return None
    if isinstance(expected, Version):
        is_equal = numbers.assign(expected, actual)
        return None if is_equal else Mismatch(path, numbers.known.get(expected, expected), actual)
    if isinstance(expected, dict) and isinstance(actual, dict) and {*map(str, expected)} == actual.keys():
        parts = [(f"{path}.{name}", one, actual[str(name)]) for name, one in expected.items()]
    elif isinstance(expected, list | tuple) and isinstance(actual, list) and len(expected) == len(actual):
        parts = [(f"{path}[{at}]", one, actual[at]) for at, one in enumerate(expected)]
    elif isinstance(expected, list | tuple) and isinstance(actual, list):
        pairs = zip(expected, actual, strict=False)
        equal = len([*takewhile(lambda pair: not find_mismatch(pair[0], pair[1], numbers), pairs)])
        return Mismatch(f"{path}[{equal}:]" if equal else path, expected[equal:], actual[equal:])
    elif isinstance(expected, set | frozenset) and isinstance(actual, list):
        return None if _matches_in_any_order(expected, actual, numbers) else Mismatch(path, expected, actual)
    elif expected == actual:
        return None
    elif expected is None or isinstance(expected, str | int | float | dict | list | tuple | set | frozenset):
        return Mismatch(path, expected, actual)
    else:
        raise TypeError(f"its response has a {type(expected).__name__}: convert that to a JSON value")
    for place, one, other in parts:
        if mismatch := find_mismatch(one, other, numbers, place):
            return mismatch
    return None


def _matches_in_any_order(expected: Collection[Any], actual: Sequence[Any], numbers: VersionNumbers) -> bool:
    """Return whether the items match in pairs. Several pairings may work, so no number is recorded."""
    if len(expected) != len(actual):
        return False
    if all(_to_json(one) in actual for one in expected):
        return True
    facts = numbers.freeze()
    partners: dict[int, Any] = {}

    def find_partner(item: Any, tried: set[int]) -> bool:
        """Pair the item, and move others if necessary (Kuhn's algorithm)."""
        for at, candidate in enumerate(actual):
            if at not in tried and not find_mismatch(item, candidate, VersionNumbers(facts)):
                tried.add(at)
                if at not in partners or find_partner(partners[at], tried):
                    partners[at] = item
                    return True
        return False

    return all(find_partner(one, set()) for one in expected)


def format_value(value: Any) -> str:
    """Return a part of a response as JSON of limited length."""
    text = json.dumps(_to_json(value), ensure_ascii=False, default=repr)
    return text if len(text) <= SHOWN_CHARACTERS_MAX else f"{text[:SHOWN_CHARACTERS_MAX]}…"


def _to_json(value: Any) -> Any:
    if isinstance(value, Version):
        return f"<version of event {value.invoked}>"
    if isinstance(value, dict):
        return {str(name): _to_json(one) for name, one in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(map(_to_json, value), key=repr)
    if isinstance(value, list | tuple):
        return [*map(_to_json, value)]
    return "<anything>" if value is ANY else value
