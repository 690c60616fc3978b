"""Collects what a run stores of its adapter, workload and world, for its checks and its report."""

from __future__ import annotations

import inspect
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from splitbrain.harness.assembly import list_adapter_capabilities
from splitbrain.harness.records.world_traits import BUILT_IN_TRAITS
from splitbrain.harness.store import (
    ADAPTER,
    WORKLOAD,
    AdapterAndWorldPropertiesRecord,
    TestRecord,
)
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds.catalogue import get_world_traits

if TYPE_CHECKING:
    from splitbrain.harness.test import Test
    from splitbrain.harness.worlds import World


def add_metadata_to_record(record: TestRecord, test: Test, world: World) -> TestRecord:
    """Return a copy of the record with everything that is needed to check the run and render its report
    later.

    This adds the system's promise, the faults' chart marks and the software versions, among other fields.
    """
    from splitbrain.harness.store import FaultChartStyleRecord, collect_versions
    from splitbrain.harness.systems.described.outline import outline_requests

    profile = get_profile(test.workload)
    return msgspec.structs.replace(
        record,
        roles=test.options.roles,
        cluster_started=None,
        promise=str(test.promise or "nothing is promised"),
        marks=[
            FaultChartStyleRecord(
                name=mark.name, start=sorted(mark.start), stop=sorted(mark.stop), colour=mark.colour
            )
            for mark in test.nemesis.marks
        ],
        skipped={**record.skipped, **test.nemesis.skipped},
        versions=collect_versions(),
        said=collect_adapter_and_world_properties(test, world),
        judging=test.judging,
        requests={} if record.client else outline_requests(test.system, profile),
        activity=profile.activity,
        drives_application=profile.drives_application,
        client_functions=list(profile.requests),
        leadership=test.system.leadership.to_record(test.system.log_patterns),
        own_world=None if record.world in BUILT_IN_TRAITS else get_world_traits(record.world),
    )


def collect_adapter_and_world_properties(test: Test, world: World) -> AdapterAndWorldPropertiesRecord:
    """Collect the adapter's and the world's properties that affect the verdict, for storing in test.json."""
    declared = test.declared
    return AdapterAndWorldPropertiesRecord(
        promise=test.promise,
        recovery_bound=declared.recovery_seconds,
        fault_seconds=declared.fault_seconds,
        membership=declared.membership,
        replicated=declared.is_replicated,
        capabilities=sorted(world.capabilities | list_adapter_capabilities(test.system, test.options)),
        works_without_messages=declared.works_without_messages,
        origins=dict(declared.origins),
        recovery_limit=declared.recovery_limit_seconds,
    )


def copy_adapter_and_workload_sources(directory: Path, test: Test) -> None:
    """Copy the source of the adapter, and of a custom workload, into the run's directory."""
    from splitbrain import workloads
    from splitbrain.harness.systems.described.system import DescribedSystem

    # setup.json has a system file without its secrets, and its adapter's source says nothing of the system.
    parts: dict[str, object] = {} if isinstance(test.system, DescribedSystem) else {ADAPTER: test.system}
    if not type(test.workload).__module__.startswith(f"{workloads.__name__}."):
        parts[WORKLOAD] = test.workload
    for name, part in parts.items():
        # A class may have no source file. The history's writer reports a full disk.
        with suppress(OSError, TypeError):
            shutil.copyfile(inspect.getfile(type(part)), directory / name)
