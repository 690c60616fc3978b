"""A copy-on-write dictionary, with which the agents of one process share their unchanged member records.

Rules
-----
1. Shared values are never modified. To change a value, call `get_mutable` to get a private copy.
2. A deletion copies all shared values. Deletions are rare, and this avoids tombstones.

A single agent shares nothing, and pays one failed lookup. Without sharing, a simulation of ten thousand
agents would need a hundred million records.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping
from typing import Generic, TypeVar

T = TypeVar("T")


class CopyOnWriteDict(Generic[T]):
    """A dictionary with string keys that is layered over a shared, read-only mapping. Changes go to a private
    layer, so the shared mapping is never modified."""

    def __init__(self, shared: Mapping[str, T]) -> None:
        self._shared = shared
        self._own: dict[str, T] = {}
        self._added = 0

    def __len__(self) -> int:
        return len(self._shared) + self._added

    def __contains__(self, name: str) -> bool:
        return name in self._own or name in self._shared

    def __iter__(self) -> Iterator[str]:
        yield from self._shared
        yield from (name for name in self._own if name not in self._shared)

    def get(self, name: str) -> T | None:
        """Return the value for `name`, or None. The value may be shared, so do not modify it."""
        own = self._own.get(name)
        return own if own is not None else self._shared.get(name)

    def __getitem__(self, name: str) -> T:
        value = self.get(name)
        if value is None:
            raise KeyError(name)
        return value

    def get_mutable(self, name: str) -> T:
        """Return the value for `name` for modification, copying it first if it is shared."""
        own = self._own.get(name)
        if own is None:
            own = self._own[name] = copy.copy(self._shared[name])
        return own

    def values(self) -> list[T]:
        """Return all values: first those whose keys are in the shared mapping, then the rest in insertion
        order."""
        return list({**self._shared, **self._own}.values())

    def __setitem__(self, name: str, value: T) -> None:
        self._added += name not in self
        self._own[name] = value

    def __delitem__(self, name: str) -> None:
        if self._shared:
            self._own = {each: self.get_mutable(each) for each in self}
            self._shared, self._added = {}, len(self._own)
        del self._own[name]
        self._added -= 1
