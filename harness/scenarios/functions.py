"""The functions that the operations of a scenario may have."""

from __future__ import annotations

from splitbrain.harness.assembly import find_workload, list_workload_names
from splitbrain.harness.workload_profile import get_profile


def list_functions(workload: str) -> tuple[str, ...] | None:
    """Return the functions that a workload declares, or None if any may occur.

    A scenario is validated before it is trusted, so a user's workload is not imported.
    """
    if workload not in list_workload_names():
        return None
    found = find_workload(workload)
    if hasattr(found, "list_functions"):  # a `ModelWorkload` has the rules of its model
        return tuple(found.list_functions())
    return tuple(get_profile(found).functions) or None
