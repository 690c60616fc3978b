"""Lets the seed of a new run choose how its cluster forms.

The choice is stored among the run's settings. Replays use those, and never choose again.
"""

from __future__ import annotations

import msgspec

from splitbrain.harness import registry
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.plan import FaultPlan, NemesisError
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.systems.abilities import VariesJoining


def add_join_settings(spec: Spec) -> Spec:
    """Return `spec` with the settings that a `VariesJoining` adapter draws, if the run restarts nodes."""
    try:
        if is_system_file(spec.system) or not _has_restarts(spec.plan):
            return spec
        system = registry.create_system(spec.system)
    except (NemesisError, registry.UnknownName):  # building the test reports it
        return spec
    if not isinstance(system, VariesJoining):
        return spec
    options = spec.build_system_options(
        spec.nodes, adopted=bool(spec.containers or spec.pods or spec.project)
    )
    drawn = system.draw_join_settings(options, spec.workload, spec.seed)
    return msgspec.structs.replace(spec, extra={**drawn, **spec.extra})


def _has_restarts(plan: FaultPlan) -> bool:
    if plan.images:  # an image's run has a new set-up, which would join the nodes again
        return False
    kinds = [KINDS[name] for name in plan.kinds if name in KINDS]
    return bool(plan.mixture) or any(kind.kills or kind.restarts != "never" for kind in kinds)
