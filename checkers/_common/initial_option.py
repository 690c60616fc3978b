"""Which checkers accept `--initial`, and of what type."""

from __future__ import annotations

from typing import Any

REGISTERS = ("rw-register", "sessions", "servers", "staleness", "consistent-prefix")
LISTS = ("list-append", "set-full", "set-final")
_COUNTERS = ("counter-bounds", "counter-final")


def validate_initial_option(name: str, initial: Any) -> Any:
    """Return `initial` if the checker `name` accepts it, and raise ValueError otherwise.

    `initial` is one value for all objects, or a map from keys to values.
    """
    kind = name.partition(":")[0]
    if kind not in (*REGISTERS, *LISTS, *_COUNTERS):
        raise ValueError(f"{kind} takes no initial value")
    type_, what = (int | float, "a number") if kind in _COUNTERS else (list, "a list")
    if kind not in REGISTERS:
        for value in initial.values() if isinstance(initial, dict) else [initial]:
            if not isinstance(value, type_ | None) or isinstance(value, bool):
                raise ValueError(f"{kind}: the initial value must be {what}, not {value!r}"[:200])
    return initial
