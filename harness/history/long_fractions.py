"""Keeps fractions distinct that have more digits than a float holds."""

from __future__ import annotations

import math
import re
from decimal import Context, Decimal, InvalidOperation
from typing import Any

_LONG_FRACTION = re.compile(r"-?(?=[0-9.]{17})[0-9]+\.[0-9]+(?:E[+-][0-9]+)?")
_DIGITS_AS_ZEROS = bytes.maketrans(b"123456789", b"0" * 9)


def parse_fraction(text: str) -> float | str:
    """Return a number as a float, unless that would lose digits. It is then an integer or a canonical text.

    "0.10000000000000001" is a float, because that is how 0.1 is printed with 17 digits.
    """
    number = float(text)
    if (len(text) <= 15 and abs(number) > 1e-300) or repr(number) == text or math.isinf(number):
        return number
    try:
        exact = Decimal(text).normalize(Context(prec=len(text)))
    except InvalidOperation:
        return text
    if exact in (Decimal(repr(number)), Decimal(f"{number:.{len(exact.as_tuple().digits) - 1}e}")):
        return number
    return int(exact) if exact == exact.to_integral_value() else str(exact)


def may_have_long_fractions(data: bytes) -> bool:
    """Return whether a file may have a fraction of 16 digits or more."""
    if b"." not in data:
        return False
    zeros = data.translate(_DIGITS_AS_ZEROS)
    return b"00000000.0" in zeros or b"0.00000000" in zeros


def round_long_fractions(value: Any) -> Any:
    """Replace the texts of `parse_fraction` in a value by floats, for checkers that calculate with them."""
    if isinstance(value, dict):
        return {key: round_long_fractions(one) for key, one in value.items()}
    if isinstance(value, list):
        return type(value)(map(round_long_fractions, value))
    return float(value) if isinstance(value, str) and _LONG_FRACTION.fullmatch(value) else value
