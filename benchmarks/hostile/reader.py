"""The description of a file reader that `readers` fuzzes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

TESTS = Path(__file__).parents[2] / "tests"

NUMBERS = tuple(
    str(number).encode()
    for number in (-1, 0, 1, 2, 1.5, "1e308", "1e999", 2**63 - 1, 2**63, -(2**63), 10**400, 10**1001)
)


@dataclass(frozen=True)
class Reader:
    exercise: Callable[[bytes], None]
    """Reads one input, in a scratch directory. Any exception is a finding."""
    seeds: Callable[[], Iterable[bytes]]
    words: Sequence[bytes]
    """Replacements for the words and values of an input."""
    prepare: Callable[[], None] = lambda: None
    """Runs once before the first input, while processes may still be started."""
    slow_seconds: float = 1.0
    """The processor time that one input may take."""
