"""Numbers with a point, as they were written.

Who writes 0.1 and 0.2 means 0.3. A machine that adds them as doubles has 0.30000000000000004, and may be as
honest: so a sum that is off by no more than doubles round proves nothing.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from fractions import Fraction
from typing import Any

Number = int | Fraction

DIGITS = 15
"""So many digits of a decimal survive in a double."""


def is_number(value: Any) -> bool:
    return type(value) is int or (type(value) is float and math.isfinite(value))


def exact(value: float | Fraction) -> Number:
    """The decimal that was written."""
    number = Fraction(repr(value)) if isinstance(value, float) else value
    return int(number) if number.denominator == 1 else number


def exact_sum(values: Collection[float]) -> Number:
    return exact(sum(map(exact, values))) if float in set(map(type, values)) else int(sum(values))


def rounding(values: Collection[float], steps: int) -> Number:
    """How far a sum can be off after so many additions of doubles; 0 of integers."""
    if float not in set(map(type, values)):
        return 0
    return steps * Fraction(math.ulp(max(map(abs, values))))


def is_rounded(value: float) -> bool:
    """Whether it has more digits than anybody's decimal keeps: a machine has added fractions."""
    return isinstance(value, float) and float(f"{value:.{DIGITS}g}") != value


def plain(number: float | Fraction) -> float:
    """The number as JSON has it."""
    return float(number) if isinstance(number, Fraction) else number
