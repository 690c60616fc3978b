"""Makes a run produce the evidence that its workload requires. `checkers.evidence` judges the result."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

import msgspec

from splitbrain.checkers.deadlines import allow_for_backoff, compute_skew_seconds
from splitbrain.checkers.evidence.detection import FailureOutlastsBound
from splitbrain.checkers.evidence.old_data import find_unwritable_keys, list_written_keys
from splitbrain.checkers.evidence.operations import ServiceCollector, classify_operation
from splitbrain.checkers.evidence.requirement import (
    BASELINE_MAX,
    ObservedRun,
    Progress,
)
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds import FaultRecord
from splitbrain.harness.faults.operations import FaultOperation, is_fault_start
from splitbrain.harness.faults.timeline import ClusterFaultState, find_last_heal_time_ns
from splitbrain.harness.generator import Context, Generator, Operation, Source
from splitbrain.harness.history import History, Op
from splitbrain.harness.run.client_restarts import HEALTHY_CODES
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.requirements import list_requirements
from splitbrain.harness.systems.declared import get_recovery_limit_seconds
from splitbrain.harness.test import Test

_ELEMENTS_MAX = 100


def extend_baseline(baseline: list[Op], event: Op) -> bool:
    """Add a success to `Progress.baseline`. Return whether later events may belong to it too."""
    if event.type == "ok":
        baseline.append(event)
    return len(baseline) < BASELINE_MAX and (not is_fault_start(event.f) or _starts_constant_skew(event))


def _starts_constant_skew(event: Op) -> bool:
    is_constant = event.value.get("constant") if isinstance(event.value, dict) else event.value == "constant"
    return bool(is_constant) and FaultOperation.decode(event, event).kind.skews_clocks


def keep_completion(driver: PhaseDriver, completion: Op, *, is_before_faults: bool) -> None:
    """Keep a client's completion for `Progress.earliest` and `Progress.latest`."""
    if is_before_faults and len(driver.earliest) < BASELINE_MAX:
        driver.earliest.append(completion)
    if completion.f == "read" and isinstance(completion.value, list):  # it may hold all of the data
        completion = msgspec.structs.replace(completion, value=completion.value[:_ELEMENTS_MAX])
    driver.latest.append(completion)
    driver.latest_began_ns.append(driver.recorder.invoked_ns.pop(completion.process, 0))


def may_be_unserved(completions: Sequence[Op]) -> bool:
    """Return whether an operation got an error, or one kind got only conflicts, as from a stale lock."""
    if any(op.type != "ok" and op.code not in HEALTHY_CODES for op in completions):
        return True
    declined = {classify_operation(op) for op in completions if op.code == ErrorCode.CONFLICT}
    return bool(declined - {classify_operation(op) for op in completions if op.type == "ok"})


def _list_completions_since(driver: PhaseDriver, heal_ns: int, end_ns: float = math.inf) -> list[Op]:
    """Return the completions after a heal, without the errors of operations that began before it."""
    return [
        op
        for op, began_ns in zip(driver.latest, driver.latest_began_ns, strict=True)
        if heal_ns < op.time <= end_ns and (op.type == "ok" or began_ns >= heal_ns)
    ]


def extend_default_deadline(driver: PhaseDriver, seconds: float) -> float:
    """Return the longest wait for a recovery, with the time for backoff. This reads the whole history."""
    return allow_for_backoff(driver.recorder.read_history(), seconds)


def find_deadline_ns(test: Test, driver: PhaseDriver) -> int:
    """Return when errors that begin now have outlasted the time to recover. This reads the whole history."""
    history, limit = driver.recorder.read_history(), get_recovery_limit_seconds(test.system) or 0.0
    bound = test.system.get_max_recovery_seconds(test.options)
    limit_ns = gen.nanoseconds(limit and allow_for_backoff(history, limit))
    return max(driver.now() + gen.nanoseconds(bound), (find_last_heal_time_ns(history) or 0) + limit_ns)


def list_abandoned_keys(driver: PhaseDriver) -> list[int | str | None]:
    """Return the keys whose writes have all failed since the last heal, those with the most writes first."""
    writes = find_unwritable_keys(ObservedRun(driver.recorder.read_history(), 0.0))
    return sorted(writes, key=lambda key: -len(writes[key]))


def list_acknowledged_keys(completions: Iterable[Op]) -> list[int | str | None]:
    """Return the key of each successful write, in their order."""
    return [key for op in completions if op.type == "ok" for key in list_written_keys(op)]


def measure_skew_seconds(test: Test, history: History, at_ns: int) -> float:
    """Return by how much the nodes' clocks can delay the work that is under way at this time."""
    return round(compute_skew_seconds(history, len(test.nodes), at_ns), 1)


class EvidenceCollection:
    """The requirements' collectors during a recovery. A replay has none, because its operations are fixed."""

    def __init__(
        self,
        test: Test,
        driver: PhaseDriver,
        *,
        is_last_recovery: bool,
        fault_free_since_ns: int | None = None,
        states: Sequence[ClusterFaultState] = (),
    ) -> None:
        requirements = list_requirements(test) if is_last_recovery and test.script is None else ()
        functions = {f for f, count in driver.recorder.counts.items() if count["ok"]}
        nodes = {test.get_node_of_thread(thread) for thread in range(test.concurrency)}
        since_ns = driver.now() if fault_free_since_ns is None else fault_free_since_ns
        latest = _list_completions_since(driver, since_ns)
        earlier = [
            _list_completions_since(driver, one.begin_ns, one.end_ns)
            for one in states[1:]
            if one.is_fault_free and driver.latest and driver.latest[0].time < one.end_ns < since_ns
        ]

        def read_run() -> ObservedRun:
            bound_seconds = test.system.get_max_recovery_seconds(test.options)
            return ObservedRun(driver.recorder.read_history(), bound_seconds)

        # A crash image has its own moment of the workload.
        has_had_faults = since_ns > 0 and test.resumption is None
        progress = Progress(
            nodes, functions, driver.baseline, driver.earliest, latest, read_run, has_had_faults, earlier
        )
        collectors = (requirement.create_collector(progress) for requirement in requirements)
        self._collectors = [collector for collector in collectors if collector is not None]
        self._services = [one for one in self._collectors if isinstance(one, ServiceCollector)]
        self._processes: set[int | str] = set()
        """The processes that have begun an operation. Another one may complete what it began in a fault."""
        self.grace_ns = gen.nanoseconds(max((one.grace_seconds for one in requirements), default=0))

    def watch(self, clients: Source) -> Source:
        """Return the clients' generator, wrapped so that the collectors see its operations."""
        return gen.on_update(self._record, clients) if self._collectors else clients

    def is_complete(self) -> bool:
        return all(collector.is_complete() for collector in self._collectors)

    def has_shortfall(self) -> bool:
        """Return whether some operation still gets fewer answers than before the faults."""
        return any(one.has_shortfall() for one in self._services)

    def awaits_relapse(self) -> bool:
        """Return whether the next outage of a series may still come."""
        return any(one.shortfalls.awaits_relapse() for one in self._services)

    def has_undecided_shortfall(self, bound_ns: int, deadline_ns: int) -> bool:
        bounds = bound_ns + self.grace_ns, deadline_ns + self.grace_ns
        return any(one.shortfalls.is_undecided(*bounds) for one in self._services)

    def find_end_of_shortfalls_ns(self) -> int:
        return max((one.served_ns for one in self._services), default=0)

    def _record(self, source: Generator, context: Context, event: Op) -> Source:
        if event.type == "invoke":
            self._processes.add(event.process)
        elif event.process in self._processes:
            for collector in self._collectors:
                collector.record(event)
        return source.update(context, event)


def choose_long_fault(test: Test, faults: History) -> tuple[Operation, float] | None:
    """Return the start of a fault to repeat for longer, and its seconds, if the workload still needs one.

    Overlapping faults of several kinds often leave no failure that is long enough to test its detection.
    """
    is_untimed = all(series.has_alternatives or series.timing == "open" for series in test.nemesis.series)
    for requirement in list_requirements(test) if test.long_fault_seconds and is_untimed else ():
        if isinstance(requirement, FailureOutlastsBound) and (
            start := requirement.find_fault_to_prolong(faults)
        ):
            record = FaultRecord.decode(start.value)
            victims = {"cut": record.cut, "nodes": record.nodes}
            value = {name: [*some] for name, some in victims.items() if some is not None}
            seconds = test.long_fault_seconds - requirement.compute_spare_seconds(faults)
            return Operation(start.f, value), seconds
    return None
