"""Reads from a checker's evidence which processes held one lock at the same time, and for how long."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.harness.history import Op

KINDS = ("two-holders-at-once", "too-many-holders")


class Overlap(NamedTuple):
    """A time in which too many processes held a lock."""

    acquires: Sequence[Op]
    """The completion of each holder's acquire, the earliest first."""
    end: float
    """When the first of them gave the lock up, in seconds. It is infinite if none did."""


def find_overlap(operations: Sequence[tuple[Op, Op | None]], lease_seconds: object) -> Overlap | None:
    """Return the overlap among the evidence's (invocation, completion) pairs, or None if they show none.

    As in `checkers.locks`, a hold lasts from the completion of its acquire until its lease ends, its release
    is invoked, or it is renewed.
    """
    acquires: dict[object, Op] = {}
    end = math.inf
    for begun, ended in operations:
        if begun.f != "acquire":
            end = min(end, begun.time / 1e9 if begun.process in acquires else end)
        elif ended is None or ended.type != "ok":
            continue
        elif begun.process not in acquires:
            acquires[begun.process] = ended
            if isinstance(lease_seconds, int | float):
                end = min(end, begun.time / 1e9 + lease_seconds)
        elif lease_seconds is not None:
            end = min(end, ended.time / 1e9)
    ordered = sorted(acquires.values(), key=lambda op: op.index)
    return Overlap(ordered, end) if len(ordered) > 1 and ordered[-1].time / 1e9 <= end else None
