"""Regular expressions that others send. RE2, as in Go: the time that a search takes grows with the length of
text and pattern, and never faster."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any


@lru_cache(256)
def _compiled(expression: str) -> Any:
    """Raises ValueError."""
    import re2  # most agents never need it

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(expression, options)
    except re2.error as error:
        why = error.args[0]
        raise ValueError(why.decode() if isinstance(why, bytes) else str(why)) from None


def pattern(expression: str) -> Callable[[str], bool]:
    """Whether a text has it anywhere. Raises ValueError."""
    compiled = _compiled(expression)
    return lambda text: compiled.search(text) is not None


def groups(expression: str, text: str) -> tuple[str, ...]:
    """What it finds first in the text: the whole, and the part of each group; nothing if it finds nothing.
    Raises ValueError."""
    found = _compiled(expression).search(text)
    return () if found is None else (found[0], *(part or "" for part in found.groups()))
