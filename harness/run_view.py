"""`RunView`, which is all that the choice of a run's checkers may depend on.

A `Test` is the view of a live run, and asks its adapter and its nemesis. A `StoredRun` reads the same answers
from test.json. The harness and the built-in workloads build their checkers from a view, so a stored run gets
the checkers that it had.
"""

from __future__ import annotations

from abc import abstractmethod
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, cast

import msgspec

from splitbrain.harness.faults.operations import parse_fault_name
from splitbrain.harness.faults.plan_text import has_turns
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.records.options import Options
from splitbrain.harness.records.promises import Promise
from splitbrain.harness.records.run import TestRecord, VerdictSettingsRecord
from splitbrain.harness.systems.declared import read_declarations
from splitbrain.harness.test import Test, Workload

if TYPE_CHECKING:
    from splitbrain.harness.systems import System


class RunView(Protocol):
    """The read-only facts of a run that its checkers need. `Test` documents each of them."""

    @property
    def workload(self) -> Workload: ...

    @property
    def options(self) -> Options: ...

    @property
    def nodes(self) -> tuple[str, ...]: ...

    @property
    def promise(self) -> Promise | None: ...

    @property
    def requires_fresh_reads(self) -> bool: ...

    @property
    def declared(self) -> Declarations: ...

    @property
    def judging(self) -> VerdictSettingsRecord: ...

    @property
    def plan_text(self) -> str: ...

    @property
    def fault_kinds(self) -> frozenset[str]: ...

    @property
    def concurrency(self) -> int: ...

    @property
    def time_limit(self) -> float: ...

    @property
    def min_main_seconds(self) -> float: ...

    @property
    def operation_timeout(self) -> float: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredRun:
    """The view of a stored run. It has no adapter, nemesis or world."""

    workload: Workload
    options: Options
    promise: Promise | None
    declared: Declarations
    judging: VerdictSettingsRecord
    plan_text: str
    concurrency: int
    time_limit: float
    operation_timeout: float
    fault_kinds: frozenset[str]

    @property
    def nodes(self) -> tuple[str, ...]:
        return self.options.nodes

    @property
    def requires_fresh_reads(self) -> bool:
        return self.promise is None or self.promise.forbids_stale_reads

    @property
    def min_main_seconds(self) -> float:
        return 0.0 if has_turns(self.plan_text) else self.time_limit


def build_stored_run(record: TestRecord, workload: Workload) -> StoredRun:
    """Return the view of the run that has this record, which must have `said` and `judging`."""
    said = record.said
    judging = record.judging
    assert said is not None and judging is not None
    requires_evidence = judging.evidence and judging.collects_evidence and judging.final
    return StoredRun(
        workload=workload,
        options=record.build_system_options(record.nodes, adopted=record.adopted),
        promise=said.promise or (Promise(workload.claim) if workload.claim else None),
        declared=Declarations(
            system_name=record.system,
            recovery_seconds=said.recovery_bound,
            fault_seconds=said.fault_seconds,
            membership=said.membership,
            origins=said.origins,
            recovery_limit_seconds=said.recovery_limit,
            is_replicated=said.replicated,
            works_without_messages=said.works_without_messages,
        ),
        judging=msgspec.structs.replace(judging, evidence=requires_evidence),
        plan_text=record.nemesis,
        concurrency=record.concurrency,
        time_limit=record.time_limit,
        operation_timeout=record.operation_timeout,
        fault_kinds=frozenset(parse_fault_name(f) for mark in record.marks for f in mark.start),
    )


def as_workload_argument(run: RunView) -> Test:
    """Return the view as the `test` of `Workload.checkers` and `Workload.list_requirements`.

    A built-in workload uses only the view there. A user's workload may use more, so its view is always a
    `Test` (`harness.stored_test`).
    """
    return cast(Test, run)


class WorkloadWithLongFaults(Workload):
    """A built-in workload that needs long faults. It derives their length without the adapter."""

    @abstractmethod
    def compute_long_fault_seconds(self, declared: Declarations, options: Options) -> float: ...

    def long_fault_seconds(self, system: System, options: Options) -> float:
        return self.compute_long_fault_seconds(read_declarations(system, options), options)


def find_long_fault_seconds(run: RunView) -> float:
    """Return how long a fault must last for the run's workload, or 0 if any length will do."""
    if isinstance(run, Test):
        return run.workload.long_fault_seconds(run.system, run.options)
    if isinstance(run.workload, WorkloadWithLongFaults):
        return run.workload.compute_long_fault_seconds(run.declared, run.options)
    return 0.0
