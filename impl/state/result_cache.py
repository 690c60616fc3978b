"""A cache for large, frequently requested query results."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

Answer = TypeVar("Answer")


class ResultCache:
    """A least-recently-used cache of query results. Each result is stored with the version of the state
    that it came from, and is reused only for that version."""

    def __init__(self, size: int) -> None:
        """Create a cache that holds up to `size` results."""
        self._size = size
        self._entries: dict[object, tuple[object, Any]] = {}
        """The (version, result) pair of each query, least recently used first."""

    def get_or_compute(self, query: object, version: object, make: Callable[[], Answer]) -> Answer:
        """Return the result cached for this query and version. If there is none, compute it with `make`
        and cache it. Do not modify the result."""
        entry = self._entries.pop(query, None)
        if entry is None or entry[0] != version:
            entry = version, make()
        self._entries[query] = entry
        if len(self._entries) > self._size:
            del self._entries[next(iter(self._entries))]
        answer: Answer = entry[1]
        return answer

    def clear(self) -> None:
        self._entries.clear()
