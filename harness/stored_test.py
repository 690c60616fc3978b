"""Builds the `Test` with which a stored run of a user's workload is checked again.

The checkers of such a workload may use any member of the test, and call any method of the user's adapter.
"""

from __future__ import annotations

from dataclasses import replace

from splitbrain import nemesis
from splitbrain.harness import registry
from splitbrain.harness.records.run import TestRecord
from splitbrain.harness.systems import System
from splitbrain.harness.systems.recorded import RecordedReplicatedSystem, RecordedSystem
from splitbrain.harness.test import Script, Test, Workload


def build_stored_test(record: TestRecord, workload: Workload) -> Test:
    """Return a test that cannot be run, with the stored settings. The record needs `said` and `judging`.

    This imports the adapter that the record names.
    """
    judging = record.judging
    assert judging is not None
    is_replay = not judging.final or (judging.collects_evidence and not judging.evidence)
    return Test(
        name=record.name,
        system=_load_adapter(record, workload),
        options=record.build_system_options(record.nodes, adopted=record.adopted),
        workload=workload,
        nemesis=replace(
            nemesis.NONE,
            name=record.nemesis,
            asked=tuple(map(frozenset, judging.asked)),
            safety_only=judging.safety_only,
        ),
        concurrency=record.concurrency,
        rate=record.rate,
        time_limit=record.time_limit,
        operation_timeout=record.operation_timeout,
        seed=record.seed,
        script=Script(None, None, final=judging.final) if is_replay else None,
        collects_evidence=judging.collects_evidence,
        judges_convergence=judging.judges_convergence,
        judges_mismatches=judging.judges_mismatches,
    )


def _load_adapter(record: TestRecord, workload: Workload) -> System:
    """Return the run's adapter, or if that is absent, a stand-in with its stored promise and bounds."""
    try:
        return registry.create_system(record.system)
    except registry.UnknownName:
        assert record.said is not None
        kind = RecordedReplicatedSystem if record.said.replicated else RecordedSystem
        return kind(record.system, workload.name, record.said)
