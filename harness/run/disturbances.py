"""Records what happened to a service's dependencies before its exit.

`harness.reading.judge.restarts` judges that.

A dependency is disturbed by a fault on it or on a link to it, and by its own crash. A pause cuts a service
off from all its dependencies. A fault that waits for a call disturbs nothing before it fires.
"""

from __future__ import annotations

import math
from array import array
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.faults.kinds import TrapRecord
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import (
    Fault,
    Link,
    list_injected_faults,
)
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.history.table import READS
from splitbrain.harness.reading.judge.restarts import STABLE_SECONDS
from splitbrain.harness.worlds.signals import LinuxSignal

_FATAL_SIGNALS = frozenset(
    LinuxSignal[f"SIG{name}"]
    for name in ("ABRT", "BUS", "FPE", "ILL", "KILL", "PIPE", "SEGV", "SYS", "TRAP", "XCPU", "XFSZ")
)
"""A program may send itself any other signal in order to stop. SIGKILL usually means a lack of memory."""
_FIRING_SECONDS = 0.5
"""The margin for the time at which a fault fired, because a node's clock has measured it."""
_EXIT_SECONDS = 2.0
"""How long a process may take to exit after its dependency has refused it."""
_READS = READS | {"check"}
_SUCCESS_SECONDS = 0.1
"""The resolution of the times at which a node has served."""


def is_fatal_signal(returncode: int) -> bool:
    """Return whether such a signal ended the process, or the child of a shell that exits with 128+N."""
    return -returncode in _FATAL_SIGNALS or returncode - 128 in _FATAL_SIGNALS


class Disturbance(NamedTuple):
    """A fault or a crash. Its times are in seconds since the first operation."""

    name: str
    begin: float
    end: float
    nodes: frozenset[str] | None
    """The nodes that it hit, or None if they are not known."""
    links: frozenset[Link] = frozenset()
    isolates_own_nodes: bool = False
    is_crash: bool = False
    denies_access: bool = False
    """Whether its nodes, or the ends of its links, cannot be reached while it lasts."""

    def list_unreachable(self, node: str) -> frozenset[str]:
        """Return the others that the node could not reach meanwhile."""
        hit = self.nodes if self.nodes and node not in self.nodes else frozenset()
        others = hit | {end for link in self.links if node in link for end in link}
        return others if self.denies_access else frozenset()

    def describe_for(self, node: str, dependencies: frozenset[str]) -> str | None:
        """Return a phrase such as "the kill of db", or None if the node's dependencies were not concerned."""
        if self.nodes is None:
            return f"the {self.name}"
        if hit := self.nodes & ({node, *dependencies} if self.isolates_own_nodes else dependencies):
            return f"the {self.name} of {', '.join(sorted(hit))}"
        for link in sorted(self.links):
            if {*link} <= {node, *dependencies}:
                return f"the {self.name} between {' and '.join(link)}"
        return None


@dataclass(slots=True)
class Restart:
    """What was seen of a node since its last exit. `harness.run.early_starts` keeps it up to date."""

    down: float
    """Since when it has not been ready."""
    started: float
    """When it was last seen without a process."""
    ready: float
    """When it became ready, or is expected to."""
    is_by_harness: bool
    """Whether the harness has caused the exit."""
    is_verified: bool = False
    """Whether it has passed its `ready`."""


class DependencyTimeline:
    """The faults of a run, the times at which each node has served, and those of the acknowledged writes."""

    def __init__(self) -> None:
        self.restarts: dict[str, Restart] = {}
        self._events: list[Op] = []
        self._successes: dict[str | None, list[float]] = {}
        self._writes = array("d")

    def record_event(self, event: Op) -> None:
        if event.process == NEMESIS:
            self._events.append(replace(event, index=len(self._events)))
        elif event.type == "ok":
            self.record_success(event.node, event.time / 1e9, is_write=event.f not in _READS)

    def record_success(self, node: str | None, at: float, *, is_write: bool) -> None:
        times = self._successes.setdefault(node, [])
        if not times or at - times[-1] >= _SUCCESS_SECONDS:
            times.append(at)
        if is_write:
            self._writes.append(at)

    def begin_restart(self, node: str, at: float, *, is_by_harness: bool) -> Restart:
        last = self.restarts.get(node)
        down = last.down if last and last.ready > at else at
        self.restarts[node] = Restart(down, at, at + STABLE_SECONDS, is_by_harness)
        return self.restarts[node]

    def find_missing_at_start(self, node: str, dependencies: frozenset[str], at: float) -> frozenset[str]:
        """Return the dependencies whose absence explains that the node's restarted process ended at `at`."""
        started = self.restarts[node].started
        served = self.find_first_success(node, started)
        # A node that has clients is still starting until it serves one. Of another, only the start is known.
        starting = min(at, served) if self.find_first_success(node, 0.0) < started else started
        missing = {
            other
            for other, restart in self.restarts.items()
            if restart.down <= starting and started < restart.ready
            if at <= min(restart.ready + _EXIT_SECONDS, served)
        }
        for one in self.list_disturbances():
            is_in_time = at <= min(one.end + STABLE_SECONDS, self.find_first_success(node, one.end))
            is_at_start = one.begin < started or one.begin <= at <= starting
            if is_at_start and started < one.end and is_in_time:
                missing |= one.list_unreachable(node)
        return dependencies & missing

    def count_writes(self, begin: float, end: float) -> int:
        return bisect_right(self._writes, end) - bisect_right(self._writes, begin)

    def has_served_before(self, at: float) -> bool:
        return any(times[0] < at for times in self._successes.values())

    def get_last_write_time(self) -> float:
        return self._writes[-1] if self._writes else 0.0

    def find_first_success(self, node: str, begin: float) -> float:
        """Return when the node first served a client after `begin`, or infinity."""
        times = self._successes.get(node, [])
        first = bisect_right(times, begin)
        return times[first] if first < len(times) else math.inf

    def list_disturbances(self) -> list[Disturbance]:
        """Return each fault, from its earliest possible effect to the completion of its stop."""
        history = History(list(self._events))
        found = [
            Disturbance(one.fault.kind, one.begun.time / 1e9, math.inf, None)
            for one in list_fault_operations(history)
            if not one.has_succeeded
        ]
        for fault in list_injected_faults(history):
            if fault.record.has_acted and fault.start is not None:
                ended = fault.stop and fault.stop.completed
                end = ended.time / 1e9 if ended else math.inf
                begin = fault.start.begun.time / 1e9 + max(0.0, fault.record.firing_seconds - _FIRING_SECONDS)
                found.append(_to_disturbance(fault, begin, end))
        return found


def find_last_disturbance(
    disturbances: Sequence[Disturbance], node: str, dependencies: frozenset[str], at: float
) -> Disturbance | None:
    """Return the disturbance of the node's dependencies that was the last to be in effect up to `at`."""
    begun = (one for one in disturbances if one.begin <= at and one.describe_for(node, dependencies))
    return max(begun, key=lambda one: (min(one.end, at), one.begin), default=None)


def _to_disturbance(fault: Fault, begin: float, end: float) -> Disturbance:
    record = fault.record
    links = frozenset(record.cut or record.links or ())
    nodes = frozenset(filter(None, (*record.hit_nodes, *record.restarted, record.killed_leader)))
    # A fault on a request names one end of its link, and a hold may stop a node's heartbeats.
    isolates = fault.kind_definition.pauses or (isinstance(record, TrapRecord) and record.fired is not None)
    hit = nodes if nodes or links else None
    denies = fault.kind_definition.isolates_nodes
    return Disturbance(f"{fault.kind} fault", begin, end, hit, links, isolates, denies_access=denies)
