"""Extracts periods from a history: those of members' statuses and of serving datacenters.

All times are seconds since the run began.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from splitbrain.harness.faults.operations import CHECK_OFFSETS
from splitbrain.harness.history import History

OBSERVERS_MAX = 12
"""In a cluster larger than this, each node gets one membership row, with the worst status that was
observed."""
UNLISTED = "not listed"
_WORST = ("alive", "left", UNLISTED, "suspect", "failed")


class Category(NamedTuple):
    """The name and colour of a state, which are the same in all charts and legends."""

    name: str
    colour: str
    """A CSS colour. Those of the theme are variables of base.css."""


OUTCOMES = {
    "ok": Category("succeeded", "var(--ok)"),
    "fail": Category("rejected", "var(--fail)"),
    "info": Category("unknown outcome", "var(--info)"),
}
STATUSES = {
    "failed": Category("seen as failed (unreachable)", "var(--failed)"),
    "suspect": Category("suspected", "var(--suspect)"),
    "left": Category("seen as having left", "var(--left)"),
    UNLISTED: Category("missing from the list of members", "var(--unlisted)"),
    "alive": Category("seen as alive", "var(--alive)"),
}
OTHER_STATUS = Category("another status", "var(--other)")


@dataclass(frozen=True, slots=True)
class ObservedStatusInterval:
    """An interval during which the node `observer` kept reporting the same `status` for `target`."""

    observer: str
    target: str
    status: str
    start: float
    end: float


def get_duration_seconds(history: History) -> float:
    """Return the time of the history's last event, in seconds."""
    return float(history.time[-1]) / 1e9 if len(history) else 0.0


Offsets = Mapping[str, tuple[list[float], list[float]]]
"""For each node, the times at which its wall clock was read, and its offsets in seconds (NaN if unknown)."""


def extract_clock_offsets(history: History) -> Offsets:
    found: dict[str, tuple[list[float], list[float]]] = {}
    for _, completed in history.nemesis:
        if completed is not None and completed.f == CHECK_OFFSETS and isinstance(completed.value, dict):
            read = completed.value.get("offsets", {})
            for node in found.keys() | read.keys():
                times, values = found.setdefault(node, ([], []))
                times.append(completed.time / 1e9)
                values.append(float(read.get(node, np.nan)))
    return found


def condense_views(
    views: Sequence[ObservedStatusInterval], members: Sequence[str]
) -> list[ObservedStatusInterval]:
    """Return the views, or each member's worst status if there are more than OBSERVERS_MAX members."""
    return [*views] if len(members) <= OBSERVERS_MAX else _merge_intervals_by_worst_status([*views])


def extract_views(history: History, f: str, *, with_unlisted: bool = False) -> list[ObservedStatusInterval]:
    """Return the statuses that the operations `f`, such as "members", reported for each member.

    Each lasts until the observing node's next such operation, and is unknown after one that failed.
    `with_unlisted` gives the status UNLISTED to a member that an observer has listed before, and now lacks.
    """
    if f not in history.fs:
        return []
    columns = history.operations
    chosen = columns.take(columns.f == history.fs.index(f))
    end = get_duration_seconds(history)
    latest: dict[str, dict[str, str]] = {}
    held: dict[str, dict[str, tuple[str, float]]] = {}
    bands: list[ObservedStatusInterval] = []
    order = np.argsort(np.where(chosen.complete >= 0, chosen.complete, chosen.invoke), kind="stable").tolist()
    for i in order:
        complete = int(chosen.complete[i])
        op = history.ops[complete if complete >= 0 else int(chosen.invoke[i])]
        observer, at = op.node or "?", op.time / 1e9
        seen = op.value if op.type == "ok" and isinstance(op.value, dict) else {}
        if with_unlisted and seen:
            seen = latest[observer] = dict.fromkeys(latest.get(observer, ()), UNLISTED) | seen
        opinions = held.setdefault(observer, {})
        for target, (status, since) in list(opinions.items()):
            if status != seen.get(target):
                bands.append(ObservedStatusInterval(observer, target, status, since, at))
                del opinions[target]
        for target, status in seen.items():
            opinions.setdefault(target, (str(status), at))
    for observer, opinions in held.items():
        bands += [
            ObservedStatusInterval(observer, target, status, since, end)
            for target, (status, since) in opinions.items()
        ]
    return bands


NOWHERE = "nowhere"


def extract_datacenter_intervals(history: History) -> list[ObservedStatusInterval]:
    """Return the intervals during which each node's `nearest` queries were served by one datacenter.

    Only the most queried service counts. The probes of the recovery ask for one that does not exist.
    """
    services = Counter(str(op.key) for op in history.ops if op.f == "nearest")
    if not services:
        return []
    service = max(services, key=services.__getitem__)
    bands: dict[tuple[str, str], ObservedStatusInterval] = {}
    found: list[ObservedStatusInterval] = []
    for asked, answered in history.pairs():
        if asked.f != "nearest" or str(asked.key) != service or answered is None:
            continue
        lane = answered.node or "?", str(asked.key)
        if answered.type != "ok":
            if lane in bands:
                found.append(bands.pop(lane))
            continue
        datacenter, at = answered.value[0] or NOWHERE, answered.time / 1e9
        known = bands.get(lane)
        if known is not None and known.status == datacenter:
            bands[lane] = replace(known, end=at)
            continue
        if known is not None:
            found.append(replace(known, end=at))
        bands[lane] = ObservedStatusInterval(*lane, datacenter, at, at)
    return [*found, *bands.values()]


def _merge_intervals_by_worst_status(bands: list[ObservedStatusInterval]) -> list[ObservedStatusInterval]:
    """Merge the intervals of all observers into one timeline for each member.

    At each moment, the timeline has the worst status that any observer reported for the member. A member's
    reports about itself are ignored.
    """
    changes: dict[str, dict[float, list[tuple[str, int]]]] = {}
    for band in bands:
        if band.observer != band.target and band.status in _WORST:
            at = changes.setdefault(band.target, {})
            at.setdefault(band.start, []).append((band.status, 1))
            at.setdefault(band.end, []).append((band.status, -1))
    merged: list[ObservedStatusInterval] = []
    for target, moments in changes.items():
        held = dict.fromkeys(_WORST, 0)
        worst, since = "", 0.0
        for moment, steps in sorted(moments.items()):
            for status, step in steps:
                held[status] += step
            now = max(
                (status for status, observers in held.items() if observers), key=_WORST.index, default=""
            )
            if now != worst:
                if worst:
                    merged.append(ObservedStatusInterval("any node", target, worst, since, moment))
                worst, since = now, moment
    return merged
