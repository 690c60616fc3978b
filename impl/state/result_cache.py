"""A cache for large, frequently requested query results."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

Answer = TypeVar("Answer")


class Remembered:
    """A least-recently-used cache of query results, each valid for one version."""

    def __init__(self, size: int) -> None:
        """Create a cache that holds up to `size` results."""
        self._size = size
        self._known: dict[object, tuple[object, Any]] = {}
        """The (version, result) pair of each query, least recently used first."""

    def get(self, question: object, version: object, make: Callable[[], Answer]) -> Answer:
        """Return the result cached for this query and version, or call `make`. Do not modify the result."""
        known = self._known.pop(question, None)
        if known is None or known[0] != version:
            known = version, make()
        self._known[question] = known
        if len(self._known) > self._size:
            del self._known[next(iter(self._known))]
        answer: Answer = known[1]
        return answer

    def clear(self) -> None:
        self._known.clear()
