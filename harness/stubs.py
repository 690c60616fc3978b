"""Builds a stand-in for a stored run's adapter, so that judging the run imports no user's code."""

from __future__ import annotations

from typing import TYPE_CHECKING

from splitbrain.harness.records.spec import IDLE
from splitbrain.harness.store import (
    TestRecord,
)

if TYPE_CHECKING:
    from splitbrain.harness.systems import System
    from splitbrain.harness.test import Workload


def require_stub_support(record: TestRecord) -> None:
    """Raise `registry.UnknownName` if the run cannot be judged without importing users' code."""
    from splitbrain import workloads
    from splitbrain.harness import registry

    if record.said is None:
        raise registry.UnknownName(
            f"this run's record is too old to list the promises of {record.system}: judging it needs the "
            "adapter"
        )
    if record.workload not in (*workloads.get_workload_class_paths(), IDLE):
        raise registry.UnknownName(
            f"the workload {record.workload} is not built in, and a report's code is not imported: judge the "
            "history with --model, or if you trust this file, add --trust"
        )


def build_stub_adapter(record: TestRecord, workload: Workload) -> System:
    """Return a stand-in for the system's adapter, built from the record alone.

    The stand-in reports the stored time bounds, and the stored promise for `workload`.
    """
    from splitbrain.harness.systems.recorded import RecordedReplicatedSystem, RecordedSystem

    said = record.said
    assert said is not None
    kind = RecordedReplicatedSystem if said.replicated else RecordedSystem
    return kind(record.system, workload.name, said)
