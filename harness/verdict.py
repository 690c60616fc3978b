"""What a checker says, and how verdicts combine.

A checker judges the promise that was made. It says `invalid` of a promise that was broken, and of nothing
else; `allowed` if the promise was kept, and the evidence shows what a stronger one would forbid. A checker
that timed out, crashed or had nothing to look at says `unknown`, never `valid`. Composed verdicts take the
worst: invalid over unknown over allowed over valid.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Literal

import msgspec

Validity = Literal["valid", "allowed", "unknown", "invalid"]

_RANK: dict[Validity, int] = {"valid": 0, "allowed": 1, "unknown": 2, "invalid": 3}


def worst(validities: Iterable[Validity]) -> Validity:
    """The worst of them; `valid` of nothing."""
    return max(validities, key=_RANK.__getitem__, default="valid")


class Evidence(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One violation (or one cause of doubt), small enough for a person to check by hand."""

    summary: str
    """One or two sentences in plain words: which operations, and why they cannot all be true."""
    kind: str | None = None
    """The type of anomaly, for programs: lower-case words joined by hyphens, such as "stale-read". It stays
    the same when `summary` is reworded. Every built-in checker sets it; verdicts of version 0.1 have none."""
    operations: list[int] = []
    """Indices of the history's events that show it: the smallest such part that is known."""
    accused: int | None = None
    """The event that began the operation which the summary accuses: without it, the others can all be
    true."""
    key: int | str | None = None
    """The key concerned, if there is one."""
    details: dict[str, Any] = {}
    """Anything else a machine may want (JSON values only)."""


class Models(msgspec.Struct, kw_only=True, omit_defaults=True):
    """Consistency models, by their names in docs/checkers.md."""

    promised: list[str]
    """What was judged."""
    held: list[str] = []
    """Stronger ones that were kept, too."""
    broken: list[str] = []
    """Stronger ones that were not: nobody promised them."""


class Verdict(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What one checker says of one history."""

    checker: str
    """Name, as in the report: `linearizable`, `set-full`, ..."""
    valid: Validity
    summary: str
    """One sentence with the figures that matter."""
    evidence: list[Evidence] = []
    """At most a handful; `details` says how many more there were."""
    details: dict[str, Any] = {}
    """Figures for the report and for machines (JSON values only)."""
    hoped: bool = False
    """Whether what it allows breaks something that users rely on, and that nobody promised."""
    recovery_exempt: bool = False
    """Whether the history has a fault after which the system does not promise to recover."""
    models: Models | None = None
    """What was promised and, where that was kept, what became of more."""
    outcome: Literal["safety", "liveness", "test"] = "safety"
    """What it is about: a promise, whether the system comes back, or the test itself, which showed nothing
    (the faults hit nobody, the checker failed). The last is never excused, whatever the system may be."""


class Violation(msgspec.Struct, kw_only=True, frozen=True):
    """What a follower (`checkers.linearizability.online`) says at the first event that breaks the promise."""

    event: int
    """Index of that event."""
    kind: str
    """As people call it: "stale read", "lost update", ..."""
    summary: str
    """One sentence. The whole evidence comes from a checker, which has the history."""
    key: int | str | None = None
