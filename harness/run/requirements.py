"""Lists what a run must have observed for a pass. `evidence` collects it, and the checkers judge it."""

from __future__ import annotations

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import NothingDeclared, Requirement
from splitbrain.harness.run_view import RunView, as_workload_argument


def list_requirements(run: RunView) -> list[Requirement]:
    """Return the workload's requirements, and the one that all workloads share."""
    declared = [*run.workload.list_requirements(as_workload_argument(run))]
    if any(isinstance(requirement, OperationsRecover) for requirement in declared):
        return declared
    return [OperationsRecover(may_be_sold_out=not declared), *(declared or [NothingDeclared()])]
