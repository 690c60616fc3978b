"""The cases in which a new user gives only a system file and one or two kinds of fault, and no times.

Each bug shows only if a fault lasts until a takeover, comes after `loses` has passed, reaches a disk, or is
not repaired by the next restart. Its twin is as slow to fail over and to recover, and loses what it may.

Rules
-----
1. No broken system may pass, even if the run never provoked its bug. It may be `unknown`.
2. A twin must pass. It must be `unknown` instead if its data is out of a power cut's reach, or if the faults
   aim at a leader that is not replaced within any bound, and its file does not declare that.
3. Such a cluster may also be `unknown` under faults that do not aim at the leader.
4. A file tells no lie. It never sets `recovery`, because every recovery meets the default deadline.

To add a bug, add a row to FAMILIES, and its behaviour to planted/planted_system.py.
"""

from __future__ import annotations

import itertools
import math
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cache
from random import Random
from typing import NamedTuple

from benchmarks.judgement.cases import Expectation
from benchmarks.judgement.outages import interleave
from benchmarks.judgement.planted.planted_system import Traits

_BOUNDED = "500ms 1s 2s 4s 7s 10s 15s 20s 25s"
_UNBOUNDED = "300s never"
_LOSES = "1s 3s 10s 20s 30s 40s"


class Family(NamedTuple):
    """For each dimension of a case, the values that go together, separated by spaces."""

    bug: str
    layout: str
    faults: str
    """A value such as `pause-leader+kill` stands for `--nemesis=pause:leader,kill`."""
    workload: str = "set counter invariant"
    recovery: str = "0s 1s 5s 15s 30s 60s"
    loses: str = "0s"
    """The promise's `loses`. With `all`, the system keeps nothing, and promises that."""
    disk: str = "data"
    """Where the data is: on the faulty disk (`data`), or `elsewhere`."""
    takeover: str = "none"
    followers: str = "nothing"
    leader: str = "unnamed"
    """Whether the file has `[leader]`."""
    declares: str = "nothing"
    """What else the file says of a failover."""


_SERVES = "register set counter invariant"
_CLUSTER = Family(
    "split-brain",
    "three five",
    "partition-leader pause-leader partition-leader+kill-leader",
    "register set counter",
    takeover=_BOUNDED,
    followers="nothing reads all",
    leader="named unnamed",
    declares="nothing failover available",
)
_LOSSY_CLUSTER = _CLUSTER._replace(
    bug="lossy-takeover",
    faults="kill-leader partition-leader pause-leader",
    workload="set counter",  # a register's next write may hide the loss
)
_WEDGED_CLUSTER = _CLUSTER._replace(bug="wedges", layout="three", faults="pause+kill partition+kill")
_WITHOUT_LEADER = _CLUSTER._replace(faults="partition", leader="unnamed", declares="nothing")
"""A file like the README's, whose faults do not aim at the leader."""

FAMILIES = (
    _CLUSTER,
    _CLUSTER._replace(takeover=f"{_BOUNDED} 300s", declares="nothing"),
    _LOSSY_CLUSTER,
    _LOSSY_CLUSTER._replace(takeover=f"{_BOUNDED} 300s", declares="nothing"),
    _WITHOUT_LEADER._replace(followers="nothing reads"),
    _WITHOUT_LEADER._replace(bug="never-promotes", faults="kill partition pause", followers="nothing reads"),
    _WEDGED_CLUSTER,
    _WEDGED_CLUSTER._replace(
        faults="pause-leader+kill-leader partition-leader+kill-leader pause+kill",
        takeover=_UNBOUNDED,
        declares="nothing no-failover",
    ),
    Family("wedges", "single", "pause+kill kill+pause pause+power", _SERVES, loses="0s all"),
    Family("wedges", "database", "pause+kill partition+kill pause-db+kill-api", _SERVES),
    Family(
        "stuck-worker",
        "worker",
        "kill kill-db+kill-worker pause-db+kill-worker partition-db+kill-worker",
        "invariant",
    ),
    Family("forgets", "single", "kill power pause+kill", loses=_LOSES),
    Family("forgets", "database", "kill-db power-db kill", loses=_LOSES),
    Family("never-syncs", "single database", "power kill+power", disk="data elsewhere"),
)


@dataclass(frozen=True, slots=True)
class DefaultCase:
    """A broken system, or its twin, which differs only in that it lacks the bug. See `Family`."""

    bug: str
    layout: str
    faults: str
    workload: str
    recovery: str
    loses: str
    disk: str
    takeover: str
    followers: str
    leader: str
    declares: str
    is_twin: bool = False

    @property
    def labels(self) -> dict[str, str]:
        return {dimension: getattr(self, dimension) for dimension in Family._fields}

    @property
    def name(self) -> str:
        return ".".join([*self.labels.values(), *(["twin"] if self.is_twin else [])])

    @property
    def seed(self) -> int:
        return zlib.crc32(".".join(self.labels.values()).encode()) >> 1

    @property
    def twin(self) -> DefaultCase:
        return replace(self, is_twin=True)

    @property
    def has_unbounded_takeover(self) -> bool:
        return self.takeover in _UNBOUNDED.split()

    @property
    def expectation(self) -> Expectation:
        if not self.is_twin:
            return "no pass"
        if self.has_unbounded_takeover and self.declares != "no-failover":
            return "unknown" if "leader" in self.faults else "no blame"
        return "unknown" if self.disk == "elsewhere" else "pass"

    @property
    def traits(self) -> Traits:
        return Traits(
            bug="" if self.is_twin else self.bug,
            takeover_seconds=_parse_seconds(self.takeover),
            followers=self.followers,
            recovery_seconds=_parse_seconds(self.recovery),
            loses_seconds=_parse_seconds(self.loses),
            uses_disk=self.disk == "data" and self.loses != "all",
            seed=self.seed,
        )


def _parse_seconds(text: str) -> float:
    if text in ("none", "never", "all"):
        return math.inf
    return int(text[:-2]) / 1000 if text.endswith("ms") else int(text[:-1])


def _can_be_told_apart(case: DefaultCase) -> bool:
    """Return False if nothing shows from outside that the leader is never replaced."""
    return not (case.has_unbounded_takeover and case.followers == "all" and case.leader == "unnamed")


@cache
def _list_cases_of(family: Family) -> Sequence[DefaultCase]:
    rows = itertools.product(*map(str.split, family))
    return [*filter(_can_be_told_apart, itertools.starmap(DefaultCase, rows))]


def draw_default_cases(seed: int) -> list[DefaultCase]:
    """Return all cases in an order for this seed, in which the families take turns."""
    random = Random(seed)
    shuffled = [random.sample(cases, len(cases)) for cases in map(_list_cases_of, FAMILIES)]
    return [*dict.fromkeys(interleave(shuffled))]


def find_default_case(name: str) -> DefaultCase | None:
    """Return the case or twin of this name."""
    values = name.removesuffix(".twin").split(".")
    for family in FAMILIES if len(values) == len(Family._fields) else ():
        for case in _list_cases_of(family) if family.bug == values[0] else ():
            if [*case.labels.values()] == values:
                return case if case.name == name else case.twin
    return None
