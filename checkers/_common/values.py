"""Converts the values of a history to dict keys.

Two values are equal if their JSON is equal, except that 1 and 1.0 are the same number at any depth. Values
that EDN distinguishes stay distinct (`harness.history.edn`): a set is not a list, and the map key 1 is not
"1".
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from splitbrain.harness.history import edn

INFER_INITIAL: Final = object()
"""A sentinel for `initial`: infer the initial value from the history."""

_HASHED_AS_IS = frozenset({int, float, str, type(None)})
_SCALARS = _HASHED_AS_IS | {bool}
_EDN_ONLY = frozenset({edn.Set, edn.MapAsPairs})


_EDN = b"edn "
"""The prefix of a key that is EDN text, used where JSON would be ambiguous. No JSON text starts with it."""


def make_hashable(value: Any) -> Any:
    """Convert a value, which may be a list or a dict, to a form that can be a dict key. Equal values get
    equal keys.
    """
    if value.__class__ in _HASHED_AS_IS:
        return value
    try:
        text = msgspec.json.encode(value, order="deterministic")
    except TypeError:  # an EDN map with keys that are not strings
        return _encode_as_edn_key(value)
    if value.__class__ in _EDN_ONLY or (text.rfind(b"[") > 0 and _has_edn_collection(value)):
        return _encode_as_edn_key(value)
    return msgspec.json.encode(_normalize_floats(value), order="deterministic") if b"." in text else text


def from_hashable(hashed: Any) -> Any:
    """Convert a result of `make_hashable` back to the original value."""
    if not isinstance(hashed, bytes):
        return hashed
    if hashed.startswith(_EDN):
        return edn.parse_value(hashed.removeprefix(_EDN).decode())
    return msgspec.json.decode(hashed)


def _encode_as_edn_key(value: Any) -> bytes:
    return _EDN + edn.dumps(_normalize_floats(value)).encode()


def _has_edn_collection(value: Any) -> bool:
    """Return whether the value contains an `edn.Set` or `edn.MapAsPairs`, which JSON would encode as a
    list."""
    if value.__class__ in (list, tuple):
        return not _SCALARS.issuperset(map(type, value)) and any(map(_has_edn_collection, value))
    if isinstance(value, dict):
        return any(map(_has_edn_collection, value.values()))
    return value.__class__ in _EDN_ONLY


def _normalize_floats(value: Any) -> Any:
    """Return the value with every whole float, such as 1.0, replaced by an integer."""
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, list):
        return value.__class__(map(_normalize_floats, value))
    if isinstance(value, tuple):
        return [_normalize_floats(one) for one in value]
    if isinstance(value, dict):
        return {_normalize_floats(key): _normalize_floats(one) for key, one in value.items()}
    return value
