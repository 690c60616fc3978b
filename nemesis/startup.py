"""Faults that hit while the cluster forms: after its processes have started, and before it serves.

There is no leader or history yet, so each fault names its nodes or links in advance. A scenario stores the
schedule as `startup`. The run heals these faults, and then waits for the system as usual.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random
from typing import Any

from splitbrain.harness.faults.kinds import CRASH_POINT, STARTUP_KINDS, FaultKind
from splitbrain.harness.faults.operations import parse_fault_name
from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.harness.test import Package
from splitbrain.nemesis import crash_point, grudges
from splitbrain.nemesis.catalogue import list_nemesis_factories
from splitbrain.nemesis.composition import compose
from splitbrain.nemesis.offers import NemesisOptions

CAPABILITIES = frozenset({"cut", "delay", "pause", "crash point", "power", "kill"})
"""What a world needs for these faults. Only the simulator has all of it."""

_RECORDS = ("any", "founding", "founding", "vote", "entries")
_SECONDS_MAX = 2.0
_SECONDS_RANGE = 1000
"""The longest time between two steps, divided by the shortest. A round of messages takes milliseconds, and an
election takes seconds."""


def build_startup_package(schedule: Sequence[Operation]) -> Package:
    """Return the package that performs and heals the faults of `schedule`."""
    names = {parse_fault_name(operation.f) for operation in schedule}
    kinds, factories = [kind for kind in STARTUP_KINDS if kind.name in names], list_nemesis_factories()
    # Only their nemeses are used, so the cluster's size does not matter.
    options = NemesisOptions(3, CAPABILITIES)
    packages = [factories[kind.name](options, Random(0)).package for kind in kinds]
    return replace(
        compose(packages, name="startup", skipped={}),
        generator=sorted(schedule, key=lambda operation: operation.time or 0),
    )


def draw_startup_schedule(nodes: Sequence[str], random: Random) -> list[Operation]:
    """Return the starts and stops of a few overlapping faults, timed from the start of the processes."""
    kinds = [kind for kind in STARTUP_KINDS if len(nodes) > 1 or not kind.affects_only_links]
    schedule = []
    for kind in random.sample(kinds, random.randint(1, 3)):
        at = _draw_seconds(random) if kind.kills or random.random() < 0.3 else 0.0
        for _ in range(random.randint(1, 2)):
            value = _draw_value(kind, nodes, random)
            schedule.append(Operation(kind.start_operation_name, value, time=nanoseconds(at)))
            at += _draw_seconds(random) if kind.kills else round(random.uniform(0.1, _SECONDS_MAX), 3)
            schedule.append(Operation(kind.stop_operation_name, time=nanoseconds(at)))
            at += _draw_seconds(random)
    return schedule


def _draw_seconds(random: Random) -> float:
    return round(float(_SECONDS_MAX / _SECONDS_RANGE ** random.random()), 4)


def _draw_value(kind: FaultKind, nodes: Sequence[str], random: Random) -> dict[str, Any]:
    hit = sorted(random.sample(nodes, random.randint(1, len(nodes) - kind.affects_only_links)))
    if kind.affects_only_links:
        sides = [hit, [node for node in nodes if node not in hit]]
        links = [list(link) for link in sorted(grudges.complete_grudge(sides))]
        # Late messages make several servers try to form the cluster at once.
        return {"cut": links} if kind.cuts else {"links": links, "late": 0.5, "delay_ms_max": 400.0}
    if kind is not CRASH_POINT:
        return {"nodes": hit}
    return {
        "nodes": hit,
        "step": random.choice(crash_point.STEPS),
        "record": random.choice(_RECORDS),
        "boot": round(random.uniform(*crash_point.BOOT_SECONDS), 3),
        "again": random.random() < 0.5,
    }
