"""What the operations with the standard functions store and show.

These names are the vocabulary of histories, also of foreign ones, which have no workload to ask. A workload
maps its own names to them with `WorkloadProfile.acts_like` (`own_functions.py`). A user's workload may also
give a standard name to values of another shape.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Any

from splitbrain.harness.history import History, Op

STORING = ("add", "write", "cas")
PUBLISHING = ("publish", "flush")
_READING = ("read", "dequeue", "exists")
_INDEPENDENT = frozenset({*STORING, *PUBLISHING, *_READING, "txn", "transfer", "generate", "enqueue"})
"""The functions on whose results no client relies later, as it does on a lock or a consumer's offset."""


def can_weaken(history: History) -> bool:
    """Return whether the history's operations can be given an unknown outcome, each by itself."""
    return all(
        invoke.f in _INDEPENDENT and _has_usual_shape(invoke, done) for invoke, done in history.pairs()
    )


def is_write(invoke: Op) -> bool:
    """Return whether the operation may store something."""
    if invoke.f == "txn" and _is_transaction(invoke.value):
        return any(step[0] != "r" for step in invoke.value)
    return invoke.f not in _READING


def is_change(invoke: Op, completion: Op) -> bool:
    """Return whether the operation may have stored or taken something."""
    return completion.value is not None if invoke.f == "dequeue" else is_write(invoke)


def identify_value(key: object, value: object) -> Hashable:
    """Return a token for a value under a key."""
    return key, _freeze(value)


def list_stored_values(invoke: Op) -> list[Hashable]:
    """Return the tokens of the values that an operation stores."""
    if invoke.f == "txn" and _is_transaction(invoke.value):
        return [identify_value(_freeze(key), value) for f, key, value in invoke.value if f != "r"]
    if invoke.f not in STORING:
        return []
    is_swap = invoke.f == "cas" and _has_length(invoke.value, 2)
    return [identify_value(invoke.key, invoke.value[1] if is_swap else invoke.value)]


def list_shown_values(completion: Op) -> Iterator[Hashable]:
    """Yield the tokens of the values, or of the elements, that a successful operation has read."""
    steps = [("r", completion.key, completion.value)] if completion.f == "read" else []
    for f, key, value in completion.value if completion.f == "txn" else steps:
        if f == "r" and value is not None:
            frozen = _freeze(key)
            yield from (
                identify_value(frozen, one) for one in (value if isinstance(value, list) else [value])
            )


def _has_usual_shape(invoke: Op, completion: Op | None) -> bool:
    results = [completion.value] if completion is not None and completion.type == "ok" else []
    if invoke.f == "txn":
        return all(map(_is_transaction, [invoke.value, *results]))
    if invoke.f in PUBLISHING:
        has_receipts = all(
            isinstance(one, dict) and isinstance(one.get("acknowledged"), list) for one in results
        )
        return has_receipts and isinstance(invoke.value, list | None)
    return True


def _is_transaction(value: object) -> bool:
    return isinstance(value, list | tuple) and all(_has_length(step, 3) for step in value)


def _has_length(value: object, length: int) -> bool:
    return isinstance(value, list | tuple) and len(value) == length


def _freeze(value: Any) -> Any:
    if not isinstance(value, (list, tuple, dict, set)):
        return value
    if isinstance(value, dict):
        return frozenset((key, _freeze(one)) for key, one in value.items())
    return frozenset(value) if isinstance(value, set) else tuple(map(_freeze, value))
