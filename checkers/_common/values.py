"""Values of a history as dict keys.

Two values are equal if their JSON is, but that 1 and 1.0 are one number, wherever they stand. What EDN tells
apart stays so (`harness.history.edn`): a set is no list, and the key 1 of a map is not "1".
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from splitbrain.harness.history import edn

FOUND_OUT: Final = object()
"""In place of what an object held at first: whatever the history shows."""

_HASHED_AS_IS = frozenset({int, float, str, type(None)})
_SCALARS = _HASHED_AS_IS | {bool}
_EDN_ONLY = frozenset({edn.Set, edn.Pairs})


_EDN = b"edn "
"""Before the text of a value that JSON cannot tell from another one. No JSON begins like that."""


def hashable(value: Any) -> Any:
    """A dict key that equal values share."""
    if value.__class__ in _HASHED_AS_IS:
        return value
    try:
        text = msgspec.json.encode(value, order="deterministic")
    except TypeError:  # a map of EDN's, with other keys than strings
        return _in_edn(value)
    if value.__class__ in _EDN_ONLY or (text.rfind(b"[") > 0 and _holds_edn(value)):
        return _in_edn(value)
    return msgspec.json.encode(_plain(value), order="deterministic") if b"." in text else text


def original(hashed: Any) -> Any:
    """The value of which it is the dict key."""
    if not isinstance(hashed, bytes):
        return hashed
    if hashed.startswith(_EDN):
        return edn.value(hashed.removeprefix(_EDN).decode())
    return msgspec.json.decode(hashed)


def _in_edn(value: Any) -> bytes:
    return _EDN + edn.dumps(_plain(value)).encode()


def _holds_edn(value: Any) -> bool:
    """Whether some of it is a list to JSON alone."""
    if value.__class__ in (list, tuple):
        return not _SCALARS.issuperset(map(type, value)) and any(map(_holds_edn, value))
    if isinstance(value, dict):
        return any(map(_holds_edn, value.values()))
    return value.__class__ in _EDN_ONLY


def _plain(value: Any) -> Any:
    """Without fractions of nothing."""
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, list):
        return value.__class__(map(_plain, value))
    if isinstance(value, tuple):
        return [_plain(one) for one in value]
    if isinstance(value, dict):
        return {_plain(key): _plain(one) for key, one in value.items()}
    return value
