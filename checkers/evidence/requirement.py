"""`Requirement`, which says what a run must have observed in order to pass, and its simplest form."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from dataclasses import dataclass
from functools import cached_property
from itertools import islice, pairwise, takewhile
from typing import Literal, Protocol

import numpy as np

from splitbrain.checkers.evidence._shortfalls import Bounds
from splitbrain.checkers.evidence.control import WithoutFaults, read_control
from splitbrain.checkers.service_account import get_service_account
from splitbrain.harness.faults.timeline import find_last_heal_time_ns, list_cluster_fault_states
from splitbrain.harness.history import History, Op
from splitbrain.harness.support.terminal import start_sentence

DRAWS_MAX = 100
"""For how many operations the recovery waits for one that the workload may no longer generate."""

BASELINE_MAX = 1000
"""How many successes from before the faults show what a healthy cluster does."""

_CHUNK_ROWS = 4096

RUN_LONGER = "If the run was too small for that, raise --time-limit, --rate or --concurrency."


@dataclass(frozen=True, slots=True)
class Finding:
    """One statement on what a run has tested."""

    status: Literal["tested", "untested", "missing", "unrecovered"]
    """"untested" is only reported. "missing" makes the run `unknown`, and "unrecovered" `no liveness`."""
    kind: str
    """The subject, for programs: lower-case words joined by hyphens."""
    sentence: str
    needs_recovery: bool = False
    """Whether only a system that has recovered can give this evidence."""
    example: Op | None = None
    """A completion that shows the lack."""
    outage: Sequence[float] = ()
    """For an operation that has not recovered, the result of `ObservedRun.measure_outage`."""
    unseen: Sequence[int] = ()
    """The indices of the acknowledgements whose loss would explain the lack."""
    control_seconds: int = 0
    """The length of a run without faults that could change the finding."""


@dataclass(frozen=True)
class ObservedRun:
    """The history of a finished run, and the system's time to recover."""

    history: History
    recovery_seconds: float
    time_limit_min: float = 0.0
    """The shortest main phase that has room for the workload's long faults."""
    recovery_origin: str = ""
    """Where `recovery_seconds` comes from, such as "the default of `recovery`"."""
    recovery_limit_seconds: float = 0.0
    """If `recovery_seconds` is only a default, the time within which a later recovery still counts."""

    def measure_outage(self, since_ns: int, until_ns: int, grace_seconds: float) -> list[float]:
        """Return an outage's start, its end, and the time to recover, in seconds."""
        return [round(since_ns / 1e9, 3), round(until_ns / 1e9, 3), self.recovery_seconds + grace_seconds]

    def describe_bound(self, grace_seconds: float = 0.0) -> str:
        """Return a phrase such as "bound 20 s, the default of `recovery`"."""
        origin = f", {self.recovery_origin}" + f" plus {grace_seconds:g} s" * bool(grace_seconds)
        return f"bound {self.recovery_seconds + grace_seconds:g} s" + origin * bool(self.recovery_origin)

    def compute_bounds(self, heal_ns: int, grace_seconds: float) -> Bounds:
        seconds = self.recovery_seconds, self.recovery_limit_seconds
        return Bounds(heal_ns, *(round((one + grace_seconds) * 1e9) for one in seconds))

    @cached_property
    def heal_ns(self) -> int | None:
        """When the last fault ended: 0 without faults, and None if a fault may have lasted."""
        return find_last_heal_time_ns(self.history)

    @cached_property
    def without_faults(self) -> WithoutFaults:
        """What the run shows about the same system without faults."""
        return WithoutFaults(self.history, read_control(self.history))

    @property
    def after_heal(self) -> str:
        """The words " after the last heal", unless the run had no fault."""
        return " after the last heal" if self.heal_ns else ""

    def iter_completed(self, since_ns: int = 0) -> Iterator[tuple[int, Op]]:
        """Yield the start time and completion of each operation begun since `since_ns`, as they completed."""
        operations = self.history.operations
        began = self.history.time[operations.invoke]
        rows = np.flatnonzero((operations.complete >= 0) & (began >= since_ns))
        rows, ops = rows[np.argsort(operations.complete[rows])], self.history.ops
        for first in range(0, len(rows), _CHUNK_ROWS):  # most callers stop early
            chunk = rows[first : first + _CHUNK_ROWS]
            completions = map(ops.__getitem__, operations.complete[chunk].tolist())
            yield from zip(began[chunk].tolist(), completions, strict=True)

    def list_earliest(self) -> list[Op]:
        """Return the first completions of any type, up to the first fault."""
        return list(islice(self._iter_before_faults(), BASELINE_MAX))

    def _iter_before_faults(self) -> Iterator[Op]:
        end_ns = get_service_account(self.history).periods[0].end_ns
        return takewhile(lambda op: op.time <= end_ns, (op for _, op in self.iter_completed()))

    def list_fault_changes_ns(self) -> list[int]:
        """Return the times at which the start or the stop of a fault began or ended."""
        changes = pairwise(list_cluster_fault_states(self.history))
        return [time_ns for old, new in changes for time_ns in (old.end_ns, new.begin_ns)]

    def was_undisturbed(self, begin_ns: int, end_ns: int) -> bool:
        """Return whether the interval had no fault, and began after the time to recover from the last."""
        return any(
            state.is_fault_free
            and end_ns <= state.end_ns
            and (not state.begin_ns or begin_ns >= state.begin_ns + self.recovery_seconds * 1e9)
            for state in list_cluster_fault_states(self.history)
        )


@dataclass(frozen=True, slots=True)
class Progress:
    """What a run has done by the start of its recovery."""

    nodes: Set[str]
    """The nodes that have clients."""
    functions: Set[str]
    """The functions that have succeeded."""
    baseline: Sequence[Op]
    """The first successful completions, up to the first fault."""
    earliest: Sequence[Op] = ()
    """The first completions of any type, up to the first fault."""
    latest: Sequence[Op] = ()
    """The last completions, back to the end of the last fault."""
    read_run: Callable[[], ObservedRun] | None = None
    """Reads the whole history so far, which is slow."""
    has_had_faults: bool = False
    """Whether the recovery should look for errors that are too rare for its first few operations."""
    earlier_recoveries: Sequence[Sequence[Op]] = ()
    """The last completions before `latest`, in one list for each period without a fault."""


class Collector(Protocol):
    """A requirement's view of the recovery phase, which keeps the clients running until it is complete."""

    def record(self, completion: Op) -> None:
        """Take the completion of an operation that began after the last heal."""
        ...

    def is_complete(self) -> bool: ...


class Requirement(ABC):
    """An observation without which a run does not pass. `Workload.list_requirements` returns these."""

    grace_seconds: float = 0.0
    """How long after the system's recovery a correct system may still withhold the evidence."""

    @abstractmethod
    def check(self, run: ObservedRun) -> Iterable[Finding]:
        """Return what the run has and has not tested."""

    def create_collector(self, progress: Progress) -> Collector | None:
        """Return a collector if the recovery should wait for the evidence."""
        return None


@dataclass(frozen=True)
class Observed(Requirement):
    """The requirement that some successful operation satisfies a predicate.

    For example:

        Observed("a read returned an order", lambda op: op.f == "read" and bool(op.value))
    """

    description: str
    """The observation, as a clause in the past tense."""
    predicate: Callable[[Op], bool]
    """A test of an `ok` completion."""

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        if any(op.type == "ok" and self.predicate(op) for _, op in run.iter_completed()):
            yield Finding("tested", "observation", f"{start_sentence(self.description)}.")
        else:
            yield Finding(
                "missing", "observation", f"It never happened that {self.description}. {RUN_LONGER}"
            )


@dataclass(frozen=True)
class NothingDeclared(Requirement):
    """The note on a workload that has no requirements of its own."""

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        sentence = "The workload has no `list_requirements`, so nothing shows that a read saw a write."
        yield Finding("untested", "undeclared", sentence)
