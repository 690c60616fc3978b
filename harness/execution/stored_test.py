"""Builds the `Test` with which a stored run is checked again."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.harness.assembly import find_workload
from splitbrain.harness.store import (
    TestRecord,
)
from splitbrain.harness.stubs import build_stub_adapter, require_stub_support

if TYPE_CHECKING:
    from splitbrain.harness.test import Test


def build_test_for_recheck(record: TestRecord, *, untrusted: bool = False) -> Test:
    """Build a `Test` for checking a stored run again, with the same settings as its original check.

    The result cannot be run. The record must have the adapter's stored properties (`said`) and the stored
    verdict settings (`judging`). With `untrusted`, no module that the record names is imported. Raises
    `registry.UnknownName`.
    """
    from splitbrain import nemesis, workloads
    from splitbrain.harness import registry
    from splitbrain.harness.test import Script, Test

    judging = record.judging
    assert judging is not None
    is_replay = not judging.final or (judging.collects_evidence and not judging.evidence)
    uses_own_code = not untrusted and record.workload not in workloads.get_workload_class_paths()
    if not uses_own_code:
        require_stub_support(record)
    chosen = find_workload(record.workload)
    system = build_stub_adapter(record, chosen)
    if uses_own_code:
        # The checkers of a user's workload may call any method of the user's adapter.
        with suppress(registry.UnknownName):
            system = registry.create_system(record.system)
    return Test(
        name=record.name,
        system=system,
        options=record.build_system_options(record.nodes, adopted=record.adopted),
        workload=chosen,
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
