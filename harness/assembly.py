"""Builds a run's record from its options, and its test from that record.

The command line, stored runs, scenarios and sweeps all describe a run as a record, and build it here.
Slow imports are deferred until they are needed.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

import msgspec

from splitbrain.harness.faults.kinds import MAINTENANCE, PAUSE, get_fault_kind
from splitbrain.harness.faults.plan import FaultPlan, InvalidFault, NemesisError
from splitbrain.harness.faults.plan_files import is_plan_file, load_plan, locate_mistake
from splitbrain.harness.faults.plan_rules import IMAGE_VARIANTS
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.faults.survival import find_unknown_kind_error
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.losable_nodes import find_unknown_entry_error
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import (
    TestRecord,
)
from splitbrain.harness.systems import declared
from splitbrain.harness.systems.abilities import AddsRequiredSettings, StaysAvailable, SurvivesSomeFaults
from splitbrain.harness.systems.addresses import check_plan_for_fixed_addresses
from splitbrain.harness.systems.declared import list_third_party_nodes
from splitbrain.harness.worlds.catalogue import get_world_traits

if TYPE_CHECKING:
    from splitbrain.harness.records.spec import Spec
    from splitbrain.harness.systems import Options, System
    from splitbrain.harness.test import Nemesis, Package, Test, Workload
    from splitbrain.harness.worlds import World


def get_plan_name(plan_file: str) -> str:
    """Return the name that a plan file gives its runs. A repeated run has only this name as `plan_file`."""
    return Path(plan_file).stem if is_plan_file(plan_file) else plan_file


def new_test_record(spec: Spec) -> TestRecord:
    """Build the `TestRecord` for a run that has not started yet.

    The record's fields `started`, `command`, `promise` and `marks` are left empty. Raises
    `registry.UnknownName` if the spec's workload is unknown, and NemesisError for a mistake in a plan's file.
    """

    workload = find_workload(spec.workload)
    if is_plan_file(spec.nemesis):
        text = format_plan(load_plan(spec.nemesis))
        spec = msgspec.structs.replace(spec, nemesis=text, plan_file=spec.nemesis)
    plan = _load_plan_if_valid(spec.nemesis)
    faults = (
        get_plan_name(spec.plan_file)
        if spec.plan_file
        else spec.nemesis
        if plan.has_only_options and not plan.images
        else "-".join(filter(None, (plan.mixture, *plan.kinds, plan.images.kind if plan.images else "")))
    )
    name = re.sub(r"[^\w.-]+", "-", f"{workload.name}-{faults}")
    spec = _add_required_settings(spec, frozenset(workload.features), plan.list_words(MAINTENANCE.name))
    # A scenario may come from a faster run, but virtual time has no speed.
    if get_world_traits(spec.world).is_simulated:
        spec = msgspec.structs.replace(spec, speed=1)
    return TestRecord(
        **msgspec.structs.asdict(spec),
        name=name,
        started="",
        command=[],
        promise="",
        marks=[],
        roles=find_roles(spec),
    )


def _add_required_settings(spec: Spec, features: Collection[str], operations: Collection[str]) -> Spec:
    """Let the adapter turn on what the workload and the named maintenance operations need."""
    from splitbrain.harness import registry

    if features or operations:
        with suppress(registry.UnknownName):  # `build_test` reports it
            if isinstance(system := registry.create_system(spec.system), AddsRequiredSettings):
                settings = system.add_required_settings(spec.extra, features, operations)
                return msgspec.structs.replace(spec, extra=dict(settings))
    return spec


def find_roles(spec: Spec) -> Roles:
    """Return the roles in the run's system file and Compose project. Validation reports their mistakes."""
    from splitbrain.harness.worlds import SetupError

    roles = Roles()
    if is_system_file(spec.system):
        from splitbrain.harness.systems.described.file import read_description
        from splitbrain.harness.systems.described.reading import InvalidSystemFile
        from splitbrain.harness.systems.described.roles import assign_roles

        with suppress(InvalidSystemFile, SetupError):
            roles = assign_roles(
                read_description(spec.system), spec.nodes, spec.compose, spec.services, spec.manifests
            )
    if spec.compose:
        from splitbrain.harness.worlds.docker.compose_file import read_project

        with suppress(SetupError):
            project = read_project(spec.compose, {}, spec.services, spec.share)
            roles = replace(roles, fixed_addresses=tuple(project.list_replicas_with_fixed_addresses()))
    return roles


def _load_plan_if_valid(nemesis: str) -> FaultPlan:
    """Return the plan, or an empty one if it has a mistake, which `build_test` reports."""
    try:
        return load_plan(nemesis)
    except NemesisError:
        return FaultPlan()


def build_test(record: TestRecord, *, has_spares: bool = False) -> Test:
    """Build the runnable `Test` that a record describes. Raises `registry.UnknownName` or
    `nemesis.NemesisError`.

    With `has_spares`, it gets spare nodes even if its plan neither adds nor removes a member.
    """
    from splitbrain import nemesis
    from splitbrain.harness import registry, spares
    from splitbrain.harness.test import Test
    from splitbrain.nemesis import schedule

    options = record.build_system_options(record.nodes, adopted=record.adopted)
    capabilities = registry.create_world(record.world).capabilities
    system = registry.create_system(record.system)
    chosen = find_workload(record.workload)
    if has_spares or spares.is_resizing(record.plan):
        options = spares.add_spares(record.world, system, options, chosen)
    options = _add_availability_promise(system, add_survived_faults(system, options), chosen.name)
    if record.adopted and record.upgrade_to:
        raise NemesisError(
            "--upgrade-to: containers and pods of a project, and nodes that were already running, restart "
            "with their old program and settings; let an adapter or a system file's `command` start the nodes"
        )
    timing = nemesis.FaultTiming(
        record.time_limit,
        system.get_fault_duration_seconds(options),
        chosen.long_fault_seconds(system, options),
        roles=options.roles,
    )
    timing = replace(timing, interval=record.interval or 0.0, duration=record.fault_duration or 0.0)
    timing = replace(timing, nodes=options.nodes + options.spares)
    plan = record.plan
    if plan.images and record.speed != 1:
        raise NemesisError(
            "--speed: a node would restart on a crash image with its clock set back; leave it out"
        )
    for word in plan.images.words if plan.images else ():
        replicas = {*options.list_replicas(word)}.intersection(options.nodes)
        if word not in IMAGE_VARIANTS and replicas.isdisjoint(list_third_party_nodes(system, options)):
            raise NemesisError(
                f"crash-images has no {word!r}; its variants are kill, power and posix. It hits all nodes, "
                "so name only a service that has `third_party` and gets faults"
            )
    # Simulated time is cheap, so each seed draws a timing.
    if get_world_traits(record.world).is_simulated and plan.has_only_options:
        timing = schedule.vary_timing(timing, Random(f"{record.seed}/timing"))
    try:
        package = nemesis.build_package(
            plan,
            capabilities=capabilities.union(record.besides, list_run_capabilities(record, system, options)),
            nodes=len(record.nodes),
            timing=timing,
            seed=record.seed,
            forbidden=record.forbidden,
        )
    except InvalidFault as error:
        if record.plan_file is None or not is_plan_file(record.plan_file):
            raise
        raise locate_mistake(record.plan_file, error) from None
    if spared := check_plan_for_fixed_addresses(plan, system, options):
        package = replace(package, skipped={**package.skipped, **spared})
    test = Test(
        name=record.name,
        system=system,
        options=options,
        workload=chosen,
        nemesis=package,
        concurrency=record.concurrency,
        rate=record.rate,
        peak_rate=record.peak_rate,
        time_limit=record.time_limit,
        operation_timeout=record.operation_timeout,
        seed=record.seed,
        long_fault_seconds=0.0 if timing.interval or timing.duration else timing.long_fault_seconds,
        measures_capacity=record.measures_capacity,
        is_simulated=get_world_traits(record.world).is_simulated,
        build_longer_nemesis=partial(_build_longer_nemesis, record) if record.extends_time_limit else None,
    )
    promised = test.promise.model if test.promise is not None else None
    if promised is not None and (models := chosen.models) is not None and promised not in models:
        raise registry.UnknownName(
            f"system {record.system!r} promises {chosen.name}: no consistency model {promised!r}; there are "
            f"{', '.join(sorted(models))}"
        )
    return test


def list_run_capabilities(record: TestRecord, system: System, options: Options) -> frozenset[str]:
    """Return the capabilities that the adapter and the run's options add to those of its world."""
    from splitbrain.nemesis.offers import SEVERAL_DATACENTERS

    controls_nodes = not record.adopted or (record.project and is_system_file(record.system))
    own = list_adapter_capabilities(system, options) if controls_nodes else frozenset()
    return own.union({SEVERAL_DATACENTERS} if record.datacenters > 1 else ())


def _build_longer_nemesis(record: TestRecord, time_limit: float) -> Package:
    return build_test(msgspec.structs.replace(record, time_limit=time_limit)).nemesis


def create_maintenance_nemesis() -> Nemesis:
    """Return a nemesis that performs the maintenance operations that it is given, and waits for each."""
    from splitbrain.nemesis.maintenance import MaintenanceNemesis

    return MaintenanceNemesis()


def add_survived_faults(system: System, options: Options) -> Options:
    """Return the options with the faults that each node survives. Raises NemesisError for an unknown one."""
    # A protocol caches its result for a class, also after a patch of that class has been undone.
    if not (hasattr(system, "list_survived_faults") and isinstance(system, SurvivesSomeFaults)):
        return options
    survives = {}
    for node in options.nodes + options.spares:
        if (kinds := system.list_survived_faults(options, node)) is not None:
            survives[node] = (kinds,) if isinstance(kinds, str) else tuple(sorted(kinds))
            if error := find_unknown_kind_error(survives[node]):
                raise NemesisError(f"{system.name}: list_survived_faults: {error}")
    return replace(options, roles=replace(options.roles, survives=survives))


def _add_availability_promise(system: System, options: Options, workload: str) -> Options:
    """Return the options with the adapter's promise to serve during faults. Raises NemesisError."""
    if not (hasattr(system, "get_availability_promise") and isinstance(system, StaysAvailable)):
        return options
    promise: object = system.get_availability_promise(options, workload)
    place = f"{system.name}: get_availability_promise"
    if not isinstance(promise, AvailabilityPromise | None):
        raise NemesisError(f"{place}: it must return an AvailabilityPromise or None, not {promise!r}")
    if promise and (error := find_unknown_entry_error(promise.without, options)):
        raise NemesisError(f"{place}: {error}")
    return replace(options, roles=replace(options.roles, available=promise))


def compute_default_time_limit(workload: Workload, system: System, options: Options) -> float:
    """Return the workload's time limit, or a longer one if its long faults need that with this system."""
    from splitbrain.nemesis.schedule import compute_min_time_limit

    return max(workload.time_limit, compute_min_time_limit(workload.long_fault_seconds(system, options)))


def find_default_time_limit(spec: Spec) -> float:
    """Return the time limit that the run has without `--time-limit`. Raises `registry.UnknownName`."""
    from splitbrain.harness import registry
    from splitbrain.harness.worlds import SetupError
    from splitbrain.nemesis.planned import USUAL_SECONDS, compute_min_plan_seconds

    workload = find_workload(spec.workload)
    plan = _load_plan_if_valid(spec.nemesis)
    if plan.is_empty:
        return workload.time_limit
    try:
        options = spec.build_system_options(spec.nodes)
        system = registry.create_system(spec.system)
        timed = msgspec.structs.replace(plan, interval=spec.interval, duration=spec.fault_duration)
        planned = compute_min_plan_seconds(timed, system.get_fault_duration_seconds(options))
        return max(compute_default_time_limit(workload, system, options), planned and planned + USUAL_SECONDS)
    except (registry.UnknownName, SetupError):  # building the test reports it
        return workload.time_limit


def create_configured_world(spec: Spec) -> World:
    """Return the world of a run, configured with the run's options. Raises `registry.UnknownName`."""
    from splitbrain.harness import registry
    from splitbrain.harness.worlds import ConfigurableWorld

    world = registry.create_world(spec.world)
    if isinstance(world, ConfigurableWorld):
        world.options.update({name: getattr(spec, name.replace("-", "_"), None) for name in world.options})
    return world


def probe_world_capabilities(world: World, nemesis: str) -> dict[str, Any]:
    """Ask the world's hosts which optional faults they support. Raises SetupError.

    Return a dict that sets two fields of a `TestRecord`. Its key "besides" lists the supported capabilities,
    and its key "forbidden" maps each unsupported one to the reason. Return `{}` if the world's capabilities
    do not depend on its hosts, or if `nemesis` needs no optional capability.
    """
    from splitbrain.harness.worlds import WorldWithHostSpecificCapabilities
    from splitbrain.nemesis.node_faults import find_action
    from splitbrain.nemesis.pause import HELD_TARGETS

    plan = _load_plan_if_valid(nemesis)
    holds_messages = {"held", *HELD_TARGETS}.intersection(plan.list_words(PAUSE.name))
    kinds = map(get_fault_kind, plan.kinds)
    depends_on_host = (
        plan.mixture
        or plan.images
        or holds_messages
        or plan.own_kinds
        or any(fault.names_client for fault in plan.faults)
        or any(
            kind.depends_on_host or (find_action(kind) and kind.needs - world.capabilities) for kind in kinds
        )
    )
    if not isinstance(world, WorldWithHostSpecificCapabilities):
        return {}
    if not depends_on_host and {"kill", "pause"} <= world.capabilities:  # on pods, even these are optional
        return {}
    return {
        "besides": sorted(world.detect_extra_capabilities()),
        "forbidden": dict(world.explain_missing_capabilities()),
    }


def list_adapter_capabilities(system: System, options: Options) -> frozenset[str]:
    """Return the capabilities that the adapter adds to the world's, such as membership changes."""
    from splitbrain.harness.systems import Reconfigurable, Renamable
    from splitbrain.nemesis.maintenance import list_capabilities
    from splitbrain.nemesis.membership import list_membership_limits

    kinds = {"membership": Reconfigurable, "identity": Renamable}
    able = {ability for ability, kind in kinds.items() if isinstance(system, kind)}
    own = list_capabilities(
        declared.list_maintenance_operations(system, options), system.shrinking_operations
    )
    able |= list_membership_limits(system)
    return frozenset(able | own | ({"upgrade"} if options.upgrade_to else set()))


def list_workload_names() -> list[str]:
    """Return the names of the built-in workloads."""
    from splitbrain import workloads

    return list(workloads.get_workload_class_paths())


def find_workload(name: str) -> Workload:
    """Return the workload with this name, which may be `module:Class`. Raises `registry.UnknownName`."""
    from splitbrain import workloads
    from splitbrain.harness import registry
    from splitbrain.harness.test import Workload

    made: Workload = registry.instantiate_class_by_name(
        "workload", name, workloads.get_workload_class_paths(), Workload
    )
    return made


def explain_missing_promise(test: Test) -> str | None:
    """Return a message if the system makes no promise for the test's workload, or else None."""
    from splitbrain.harness.records.spec import generate_node_names

    if test.promise is not None:
        return None
    promised = ", ".join(test.system.promises(test.options)) or "nothing at all"
    many = test.options.datacenters > 1
    if test.system.datacenters_max > 1 and test.workload.name in test.system.promises(
        replace(test.options, datacenters=1)
        if many
        else replace(test.options, datacenters=2, nodes=tuple(generate_node_names(2 * len(test.nodes), 2)))
    ):
        kept = (
            "one datacenter: leave out --datacenters" if many else "several datacenters: add --datacenters=3"
        )
        return f"{test.system.name} promises {test.workload.name} only with {kept}"
    cause, extra = f"--reads={test.options.reads}", test.options.extra or {}
    for name, value in extra.items():
        others = {one: extra[one] for one in extra if one != name}
        with suppress(Exception):  # a user's adapter may depend on the setting
            if test.workload.name in test.system.promises(replace(test.options, extra=others)):
                cause = f"--setting={name}={value}"
    return (
        f"{test.system.name} makes no promise for {test.workload.name} with {cause}; it promises {promised}"
    )
