"""What the project's kept failures said about a run's failures, as the store records it.

A run keeps its outcome. Its *standings* say whether that outcome is news. A run has one for each of its red
keys, or none at all if its system has no kept failures.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal, TypeVar

import msgspec

Status = Literal["new", "open", "back again"]
CrossCheck = Literal["not needed", "not run", "no verdict", "passed", "failed"]
"""The result of a *cross-check*: the rerun of an open failure without the faults that it is known to need."""

Needs = tuple[tuple[str, ...], ...]
"""Alternatives, each with the labels of faults that are all needed. `((),)` needs no fault."""

_Outcome = TypeVar("_Outcome")


class Standing(msgspec.Struct, frozen=True, kw_only=True):
    """The decision on one red key of a run."""

    key: str
    status: Status = "new"
    name: str = ""
    """The kept failure that matches, unless the key is new."""
    reason: str = ""
    faults: tuple[str, ...] = ()
    """The labels of the faults that took effect before the failure was seen, also implied ones."""
    other_faults: tuple[str, ...] = ()
    """The labels of the run's faults that no matching entry needs. The cross-check has only these."""
    cross_check: CrossCheck = "not needed"
    cross_check_run: str = ""
    """The cross-check's directory, relative to the store."""
    obstacle: str = ""
    """Why the cross-check was not run, or had no verdict."""
    doubt: str = ""
    """What would have cost the run its verdict even without this failure, such as an error in a checker."""
    mismatch: str = ""
    """A sentence on why an entry that resembles the failure does not accept it."""

    @property
    def is_unchecked(self) -> bool:
        """Whether the failure may also occur without the entry's faults."""
        return self.cross_check in ("not run", "no verdict")

    def describe_cross_check(self) -> str:
        """Return a sentence on the cross-check, or "" if none was needed."""
        others = ", ".join(self.other_faults)
        rerun = f"A rerun with only the other faults ({others})" if others else "A rerun without faults"
        return {
            "not needed": "",
            "not run": f"{rerun} did not take place, so a new failure may be hidden: {self.obstacle}",
            "no verdict": f"{rerun} had no verdict, so a new failure may be hidden: {self.obstacle}",
            "passed": f"{rerun} showed nothing new.",
            "failed": f"{rerun} failed too.",
        }[self.cross_check]


class Extent(msgspec.Struct, frozen=True):
    """How far from its faults one route of a kept failure has lost writes (`harness.reading.kept.extent`)."""

    needs: Needs
    before: float | None = None
    """The greatest age of a lost write in seconds, or None if it has no bound."""
    after: float | None = None
    """The same for the writes that followed the fault."""
    keys: tuple[str, ...] = ()
    while_down: bool = False
    """Whether writes may be lost that were acknowledged while the fault's victims were dead."""

    @property
    def is_bounded(self) -> bool:
        return self.before is not None or self.after is not None


class KeptRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A kept failure as a night or a hunt has read it."""

    name: str
    system: str
    """The `--system` of the runs to which it applies, as they spell it."""
    status: Literal["open", "fixed"]
    reason: str = ""
    keys: tuple[str, ...]
    needs: Needs
    """The alternative sets of faults. An empty set means that the failure needs no fault."""
    repeats: tuple[int, int] | None = None
    """The recorded failures and runs."""
    workload: str = ""
    """The workload under which it was kept, if that is known."""
    is_image: bool = False
    """Whether it was kept as a crash image, about which an ordinary run says nothing."""
    consequences: tuple[str, ...] = ()
    """Those of `keys` that it accepts only beside one of the others."""
    extents: tuple[Extent, ...] = ()
    """The extent of each route, unless none has a bound."""
    stale: str = ""
    """A clause on what it names, but the project lacks."""
    applies: bool = True
    """False if it is so stale that no run can show it."""


def is_open(standings: Sequence[Standing]) -> bool:
    """Return whether a run has failed, and only with open failures."""
    return bool(standings) and all(standing.status == "open" for standing in standings)


def count_outcome(
    outcome: _Outcome, standings: Sequence[Standing]
) -> _Outcome | Literal["allowed", "unknown"]:
    """Return the outcome with which a run counts in exit codes and test results."""
    if not is_open(standings):
        return outcome
    return "unknown" if any(standing.doubt for standing in standings) else "allowed"
