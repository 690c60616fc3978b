"""Exact arithmetic on decimal numbers.

A user who writes 0.1 and 0.2 expects the sum 0.3, but a correct system that adds doubles returns
0.30000000000000004. So an error that floating-point rounding can explain does not prove a violation.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from fractions import Fraction
from typing import Any

Number = int | Fraction

DIGITS = 15
"""The number of decimal digits that a double preserves."""


def is_number(value: Any) -> bool:
    return type(value) is int or (type(value) is float and math.isfinite(value))


def to_exact_number(value: float | Fraction) -> Number:
    """Return the exact value of a number's decimal representation: 0.1 becomes 1/10."""
    number = Fraction(repr(value)) if isinstance(value, float) else value
    return int(number) if number.denominator == 1 else number


def sum_exactly(values: Collection[float]) -> Number:
    return (
        to_exact_number(sum(map(to_exact_number, values)))
        if float in set(map(type, values))
        else int(sum(values))
    )


def compute_max_rounding_error(values: Collection[float], addition_count: int) -> Number:
    """Return the maximum rounding error after `addition_count` floating-point additions, or 0 if all values
    are integers."""
    if float not in set(map(type, values)):
        return 0
    return addition_count * Fraction(math.ulp(max(map(abs, values))))


def has_excess_digits(value: float) -> bool:
    """Return whether a float has more than `DIGITS` significant digits, a sign of rounding error."""
    return isinstance(value, float) and float(f"{value:.{DIGITS}g}") != value


def to_json_number(number: float | Fraction) -> float:
    """Convert a fraction to a float for JSON. Other numbers are unchanged."""
    return float(number) if isinstance(number, Fraction) else number
