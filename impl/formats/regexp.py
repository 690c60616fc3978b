"""Matching of untrusted regular expressions. As in Go, RE2 guarantees time linear in the input's length."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any


@lru_cache(256)
def _compile(expression: str) -> Any:
    """Compile an RE2 expression. Raises ValueError if it is invalid."""
    import re2  # most agents never need it

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(expression, options)
    except re2.error as error:
        why = error.args[0]
        raise ValueError(why.decode() if isinstance(why, bytes) else str(why)) from None


def make_matcher(expression: str) -> Callable[[str], bool]:
    """Return a predicate that tests whether `expression` matches anywhere in a text. Raises ValueError."""
    compiled = _compile(expression)
    return lambda text: compiled.search(text) is not None


def search_groups(expression: str, text: str) -> tuple[str, ...]:
    """Search `text` for the regular `expression`, and return (whole match, group 1, group 2, ...).

    Only the first match counts. Return () if there is no match. Raises ValueError for an invalid expression.
    """
    found = _compile(expression).search(text)
    return () if found is None else (found[0], *(part or "" for part in found.groups()))
