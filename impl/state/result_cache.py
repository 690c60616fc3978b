"""Long answers that many ask for: made once, and remembered until they change."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

Answer = TypeVar("Answer")


class Remembered:
    """The answers that were asked for last."""

    def __init__(self, size: int) -> None:
        """So many of them."""
        self._size = size
        self._known: dict[object, tuple[object, Any]] = {}
        """By their questions, each with its version; the last one asked for is the last."""

    def get(self, question: object, version: object, make: Callable[[], Answer]) -> Answer:
        """What `make` gives, which is asked again only for another version. Nobody may change it."""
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
