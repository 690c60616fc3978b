"""The cases of outages, whose data is always right, and their right outcomes.

A broken service never fails over, stays down until a later fault repairs it, or fails a third or a fifth of
its requests for ever. It has up to five nodes, and mostly gets one or two faults. Its twin is correct but has
a quirk: exponential backoff, a circuit breaker, a cold cache, a backlog, a pool that fills once, or a steady
2% of errors.

Rules
-----
1. A case is a bug, a quirk, a layout, a schedule of faults, their kind, a deadline, a workload, and the way
   in which a request fails. Its twin has the quirk without the bug, and must pass.
2. A service that fails past its `recovery` is red, whatever repairs it later.
3. A service that fails past `available.within`, while only nodes that may be away are away, is red.
4. If the file sets only `failover`, a majority that serves nothing for long is `unknown`, and never red.
5. Bugs outlast their deadline by more than two timeouts, and quirks end before it.

To add a bug, add a row to BUGS, and its behaviour to planted/planted_service.py.
"""

from __future__ import annotations

import itertools
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from random import Random
from typing import NamedTuple, TypeVar

from benchmarks.judgement.cases import Expectation
from benchmarks.judgement.planted.planted_service import FAILING_SHARES, Design

DEFAULT_RECOVERY_SECONDS = 90
LONG_FAULT_SECONDS = 105
"""The backoff's next retry comes 100 s after such a fault."""

_DEFAULT_QUIRK_SECONDS = 40
_EXCESS_SECONDS = 13

_Case = TypeVar("_Case")


class Bug(NamedTuple):
    """The layouts and schedules in which a bug breaks a promise."""

    layouts: str
    schedules: str
    is_during_fault: bool = False


_ANY = "single database three five"
_REPLICAS = "three five"
_LASTING = "once last apart close overlapping default"
_AWAY = "once last after-follower after-majority"

BUGS: Mapping[str, Bug] = {
    "stays-down": Bug(_ANY, f"{_LASTING} long"),
    "third-fails": Bug(_ANY, _LASTING),
    "fifth-fails": Bug(_ANY, _LASTING),
    "recovers-late": Bug(_ANY, "once last apart close overlapping"),
    "down-until-repair": Bug(_ANY, "apart"),
    "read-only-until-repair": Bug(_ANY, "apart"),
    "node-down-until-repair": Bug(_REPLICAS, "apart"),
    "relapses-until-repair": Bug(_ANY, "apart"),
    "third-fails-until-repair": Bug(_ANY, "apart"),
    "never-fails-over": Bug(f"{_REPLICAS} unpromised", f"{_AWAY} default", is_during_fault=True),
    "fails-over-late": Bug(_REPLICAS, _AWAY, is_during_fault=True),
    "fails-over-once": Bug(f"{_REPLICAS} unpromised", "successor", is_during_fault=True),
    "fails-over-read-only": Bug(_REPLICAS, _AWAY, is_during_fault=True),
    "follower-keeps-leader": Bug(_REPLICAS, _AWAY, is_during_fault=True),
    "needs-every-node": Bug(_REPLICAS, "follower default", is_during_fault=True),
    "needs-cache": Bug("cache", "once last default", is_during_fault=True),
}

VICTIMS: Mapping[str, tuple[str, ...]] = {
    "single": ("n1",),
    "database": ("db",),
    "cache": ("cache",),
    "three": ("n1",),
    "five": ("n1", "n2"),
    "unpromised": ("n1",),  # three replicas, whose file sets only `failover`
}
"""For each layout, the nodes that the main fault hits. The first leader is n1."""

QUIRKS = ("none", "backoff", "breaker", "cold-cache", "backlog", "pool", "steady-errors")
FAULTS = ("kill", "pause", "partition", "terminate")
DEADLINES = ("3s", "5s", "10s", "default")
WORKLOADS = ("register", "set", "counter", "invariant")
ERRORS = ("refusal", "error", "timeout")
DIMENSIONS = ("bug", "quirk", "layout", "schedule", "fault", "deadline", "workload", "error")


class PlannedFault(NamedTuple):
    kind: str
    nodes: tuple[str, ...]
    start: float
    seconds: float


@dataclass(frozen=True, slots=True)
class Outage:
    """A broken service, or its twin, which differs only in that it lacks the bug."""

    bug: str
    quirk: str
    layout: str
    schedule: str
    fault: str
    deadline: str
    workload: str
    error: str
    is_twin: bool = False

    @property
    def labels(self) -> dict[str, str]:
        return {dimension: getattr(self, dimension) for dimension in DIMENSIONS}

    @property
    def name(self) -> str:
        return ".".join([*self.labels.values(), *(["twin"] if self.is_twin else [])])

    @property
    def seed(self) -> int:
        return zlib.crc32(".".join(self.labels.values()).encode()) >> 1

    @property
    def twin(self) -> Outage:
        return replace(self, is_twin=True)

    @property
    def is_during_fault(self) -> bool:
        return BUGS[self.bug].is_during_fault

    @property
    def expectation(self) -> Expectation:
        if self.is_twin:
            return "pass"
        if self.layout == "unpromised":
            return "undecided"
        # Timeouts leave few attempts, and errors before the fault make later ones less surprising.
        may_be_chance = self.error == "timeout" or self.quirk == "steady-errors"
        return "no pass" if self.bug in FAILING_SHARES and may_be_chance else "red"

    @property
    def remarks(self) -> frozenset[str]:
        return frozenset()

    @property
    def deadline_seconds(self) -> int:
        """The time for a recovery, and also for a failover."""
        return DEFAULT_RECOVERY_SECONDS if self.deadline == "default" else int(self.deadline[:-1])

    @property
    def late_seconds(self) -> float:
        """The length of an outage that certainly misses the deadline."""
        factor = 3 if self.layout == "unpromised" else 1.2
        return factor * self.deadline_seconds + _EXCESS_SECONDS

    @property
    def design(self) -> Design:
        return Design(
            bug="" if self.is_twin else self.bug,
            quirk=self.quirk,
            error=self.error,
            recovery=min(self.deadline_seconds, _DEFAULT_QUIRK_SECONDS),
            within=self.deadline_seconds if self.is_during_fault else 1,
            late_seconds=self.late_seconds,
            caps_backoff=self.deadline != "default",
            seed=self.seed,
        )

    def plan_faults(self) -> tuple[list[PlannedFault], float]:
        """Return the faults and the time limit. The schedule `default` leaves both to splitbrain."""
        random = Random(self.seed)
        start = random.uniform(8, 12) * (2 if self.deadline == "default" else 1)
        late = self.late_seconds + random.uniform(2, 5)
        seconds = late if self.is_during_fault else random.uniform(1, 4)
        main = PlannedFault(self.fault, VICTIMS[self.layout], start, seconds)
        restart = PlannedFault("kill", ("api",) if self.layout == "database" else ("n1",), 0, 1)
        end, rest = start + seconds, self.deadline_seconds + 2
        majority = ("n3", "n4", "n5") if self.layout == "five" else ("n2", "n3")
        faults = {
            "long": [main._replace(seconds=LONG_FAULT_SECONDS)],
            "apart": [main, restart._replace(start=end + late)],
            "close": [main, restart._replace(start=end + 1.5)],
            "overlapping": [main, restart._replace(start=end - 0.5)],
            "follower": [main._replace(nodes=("n3",))],
            "successor": [
                main._replace(seconds=rest),
                PlannedFault(self.fault, ("leader",), start + 2 * rest, late),
            ],
            "after-follower": [PlannedFault("kill", ("n3",), start - 4, 2), main],
            "after-majority": [
                PlannedFault("kill", majority, 4, rest + 4),
                main._replace(start=8 + 2 * rest),
            ],
        }.get(self.schedule, [main])
        tails = {"last": 0.2, "once": 3 if self.is_during_fault else late}
        return faults, faults[-1].start + faults[-1].seconds + tails.get(self.schedule, 3)


def _can_be_built(case: Outage) -> bool:
    if case.schedule == "long" and (case.deadline, case.quirk) != ("default", "backoff"):
        return False
    return not (
        (case.layout == "single" and case.fault == "partition")
        or (case.is_during_fault and case.deadline == "default")
        or (case.layout == "unpromised" and case.schedule == "default")
    )


@cache
def _list_cases_of(bug: str) -> Sequence[Outage]:
    row = BUGS[bug]
    tables = QUIRKS, row.layouts.split(), row.schedules.split(), FAULTS, DEADLINES, WORKLOADS, ERRORS
    return [*filter(_can_be_built, (Outage(bug, *values) for values in itertools.product(*tables)))]


def draw_outages(seed: int) -> list[Outage]:
    """Return all cases in an order for this seed, in which the bugs, and each bug's schedules, take turns."""
    random, by_bug = Random(seed), []
    for bug in BUGS:
        by_schedule: dict[str, list[Outage]] = {}
        for case in random.sample(_list_cases_of(bug), len(_list_cases_of(bug))):
            by_schedule.setdefault(case.schedule, []).append(case)
        by_bug.append(interleave([*by_schedule.values()]))
    return interleave(by_bug)


def interleave(groups: Sequence[Sequence[_Case]]) -> list[_Case]:
    return [case for some in itertools.zip_longest(*groups) for case in some if case]


def find_outage(name: str) -> Outage | None:
    """Return the case or twin of this name."""
    bug = name.partition(".")[0]
    for case in _list_cases_of(bug) if bug in BUGS else ():
        if case.name == name.removesuffix(".twin"):
            return case if case.name == name else case.twin
    return None
