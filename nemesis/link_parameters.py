"""Reads the parameters of a network fault that a user has typed, such as "lost=0.2+links=one"."""

from __future__ import annotations

import math
import re
from typing import Any, get_args, get_type_hints

from splitbrain.harness.faults.kinds import NETWORK
from splitbrain.harness.faults.shape import PROTOCOLS, Shape
from splitbrain.nemesis import values

_CHOICES = {"links": get_args(values.Links), "protocol": (*PROTOCOLS,)}
_TYPES = get_type_hints(Shape) | get_type_hints(values.FlapAndResetIntervals)
_UNITS = {"ms": ("milliseconds", 50), "seconds": ("seconds", 2), "kbit": ("kbit/s", 1000)}


def parse_link_parameters(text: str) -> dict[str, Any]:
    """Return the fields of the fault's value. Raises ValueError with the remedy."""
    if ":" in text:
        raise ValueError("join parameters with `+`, not `:`")
    pairs = ([word.strip() for word in part.partition("=")] for part in text.split("+"))
    fields = {"links": "all"} | {name: _parse_value(name, value) for name, _, value in pairs}
    if why := values.validate_fault_value(NETWORK.start_operation_name, fields, ()):
        raise ValueError(why)
    return fields


def _parse_value(name: str, value: str) -> Any:
    if name in _CHOICES:
        if value in _CHOICES[name] or (name, value) == ("protocol", ""):
            return value
        raise ValueError(f"{name} is one of {', '.join(_CHOICES[name])}, not {value!r}")
    if _TYPES.get(name) is bool:
        if value in ("true", "false"):
            return value == "true"
        raise ValueError(f"{name} is true or false, not {value!r}")
    try:
        number = float(value)
    except ValueError:
        number = math.nan
    if name not in _TYPES or 0 <= number < math.inf:  # the validation lists the known names
        return number
    if unit := next((_UNITS[word] for word in name.split("_") if word in _UNITS), None):
        raise ValueError(f"{name} is a number of {unit[0]}, 0 or more and without a unit: {name}={unit[1]}")
    percent = re.fullmatch(r"(\d{1,2}(?:\.\d+)?|100) ?%", value)
    raise ValueError(
        f"{name} is a probability from 0 to 1; write {name}={float(percent[1]) / 100 if percent else 0.1:g}"
    )
