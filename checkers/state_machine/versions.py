"""Placeholders for the numbers that a system gives to its writes, and what responses have shown of them."""

from __future__ import annotations

from typing import Any, NamedTuple


class Version(NamedTuple):
    """A placeholder for the number that a system gave to one write, such as a Raft index or a revision.

    The fields are the positions of the write's invocation and completion in the history.
    """

    invoked: int
    completed: float


class VersionFacts(NamedTuple):
    """An immutable copy of `VersionNumbers`."""

    known: frozenset[tuple[Version, int]] = frozenset()
    excluded: frozenset[tuple[Version, int]] = frozenset()


NO_FACTS = VersionFacts()


class VersionNumbers:
    """The numbers that responses have shown or ruled out for versions.

    A version keeps its number, and shares it with no other. A write that began after another had completed
    has a greater number. Concurrent writes may be numbered in either order.
    """

    def __init__(self, facts: VersionFacts = NO_FACTS) -> None:
        self.known = dict(facts.known)
        self._excluded = facts.excluded

    def freeze(self) -> VersionFacts:
        excluded = frozenset(pair for pair in self._excluded if pair[0] not in self.known)
        return VersionFacts(frozenset(self.known.items()), excluded)

    def is_possible(self, version: Version, number: Any) -> bool:
        """Return whether the version can have the number."""
        if version in self.known:
            return bool(self.known[version] == number)
        if not isinstance(number, int) or (version, number) in self._excluded:
            return False
        return not any(
            number == taken
            or (other.completed < version.invoked and number < taken)
            or (version.completed < other.invoked and number > taken)
            for other, taken in self.known.items()
        )

    def assign(self, version: Version, number: Any) -> bool:
        """Record the version's number, or return False if it cannot have it."""
        if not self.is_possible(version, number):
            return False
        self.known[version] = number
        return True

    def exclude(self, version: Version, number: int) -> None:
        """Record that the version does not have the number."""
        self._excluded |= {(version, number)}
