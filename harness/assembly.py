"""Builds a run's test, workload and checkers from its record.

The command line, stored runs, scenarios and sweeps all describe a run as a record, and build it here.
Slow imports are deferred until they are needed.
"""

from __future__ import annotations

import inspect
import re
import shutil
from collections.abc import Collection, Sequence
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
from splitbrain.harness.records.spec import IDLE
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.records.world_traits import BUILT_IN_TRAITS
from splitbrain.harness.store import (
    ADAPTER,
    WORKLOAD,
    AdapterAndWorldPropertiesRecord,
    TestRecord,
    VerdictSettingsRecord,
)
from splitbrain.harness.systems import declared
from splitbrain.harness.systems.abilities import AddsRequiredSettings, StaysAvailable, SurvivesSomeFaults
from splitbrain.harness.systems.addresses import check_plan_for_fixed_addresses
from splitbrain.harness.systems.declared import list_third_party_nodes
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds.catalogue import get_world_traits

if TYPE_CHECKING:
    from splitbrain.harness.history import History
    from splitbrain.harness.records.spec import Spec
    from splitbrain.harness.systems import Options, Promise, System
    from splitbrain.harness.test import Checker, Nemesis, Package, Test, Workload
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


def build_test(record: TestRecord, *, from_record: bool = False) -> Test:
    """Build the runnable `Test` that a record describes. Raises `registry.UnknownName` or
    `nemesis.NemesisError`.

    With `from_record`, the adapter and the world are not loaded. The system's promise and time bounds, and
    the world's capabilities, are read from the record instead. No module that the record names is imported
    then, so this is safe for an untrusted record.
    """
    from splitbrain import nemesis
    from splitbrain.harness import registry
    from splitbrain.harness.test import Test
    from splitbrain.nemesis import schedule

    options = record.build_system_options(record.nodes, adopted=record.adopted)
    system, chosen, capabilities = (
        _build_stub_adapter_and_workload(record) if from_record else _load_adapter_and_workload(record)
    )
    if not from_record:
        options = _add_availability_promise(system, add_survived_faults(system, options), chosen.name)
    if record.adopted and record.upgrade_to and not from_record:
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
    timing = replace(
        timing, interval=record.interval or 0.0, duration=record.fault_duration or 0.0, nodes=options.nodes
    )
    plan = record.plan
    if plan.images and record.speed != 1:
        raise NemesisError(
            "--speed: a node would restart on a crash image with its clock set back; leave it out"
        )
    for word in plan.images.words if plan.images and not from_record else ():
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
            from_record=from_record,
            forbidden=record.forbidden,
        )
    except InvalidFault as error:
        if record.plan_file is None or from_record or not is_plan_file(record.plan_file):
            raise
        raise locate_mistake(record.plan_file, error) from None
    if not from_record and (spared := check_plan_for_fixed_addresses(plan, system, options)):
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
    from splitbrain.nemesis.schedule import SEVERAL_DATACENTERS

    controls_nodes = not record.adopted or (record.project and is_system_file(record.system))
    own = _get_adapter_capabilities(system, options) if controls_nodes else frozenset()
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
    for node in options.nodes:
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
    if untrusted or record.workload in workloads.get_workload_class_paths():
        system, chosen, _ = _build_stub_adapter_and_workload(record)
    else:
        chosen = find_workload(record.workload)
        system = _build_stub_adapter(record, chosen)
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


def _get_adapter_capabilities(system: System, options: Options) -> frozenset[str]:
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


def _load_adapter_and_workload(record: TestRecord) -> tuple[System, Workload, frozenset[str]]:
    """Return the record's adapter, workload and world capabilities, looked up in the registry."""
    from splitbrain.harness import registry

    world = registry.create_world(record.world)
    return registry.create_system(record.system), find_workload(record.workload), world.capabilities


def _build_stub_adapter_and_workload(record: TestRecord) -> tuple[System, Workload, frozenset[str]]:
    """Return a stand-in adapter, the workload and the capabilities, without importing users' code."""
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
    chosen = find_workload(record.workload)
    return _build_stub_adapter(record, chosen), chosen, frozenset(record.said.capabilities)


def _build_stub_adapter(record: TestRecord, workload: Workload) -> System:
    """Return a stand-in for the system's adapter, built from the record alone.

    The stand-in reports the stored time bounds, and the stored promise for `workload`.
    """
    from splitbrain.harness.systems.recorded import RecordedReplicatedSystem, RecordedSystem

    said = record.said
    assert said is not None
    kind = RecordedReplicatedSystem if said.replicated else RecordedSystem
    return kind(record.system, workload.name, said)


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
        judging=collect_verdict_settings(test),
        requests={} if record.client else outline_requests(test.system, profile),
        activity=profile.activity,
        drives_application=profile.drives_application,
        client_functions=list(profile.requests),
        leadership=test.system.leadership.to_record(test.system.log_patterns),
        own_world=None if record.world in BUILT_IN_TRAITS else get_world_traits(record.world),
    )


def collect_adapter_and_world_properties(test: Test, world: World) -> AdapterAndWorldPropertiesRecord:
    """Collect the adapter's and the world's properties that affect the verdict, for storing in test.json."""
    from splitbrain.harness.systems import Replicated

    system, options = test.system, test.options
    return AdapterAndWorldPropertiesRecord(
        promise=test.promise,
        recovery_bound=system.get_max_recovery_seconds(options),
        fault_seconds=system.get_fault_duration_seconds(options),
        membership=system.membership_bounds(options),
        replicated=isinstance(system, Replicated),
        capabilities=sorted(world.capabilities | _get_adapter_capabilities(system, options)),
        works_without_messages=system.works_without_messages,
        origins=dict(declared.get_bound_origins(system)),
        recovery_limit=declared.get_recovery_limit_seconds(system),
    )


def collect_verdict_settings(test: Test) -> VerdictSettingsRecord:
    """Collect the test's settings that affect its verdict, for storing in test.json.

    Examples are whether the run ends with final reads, and which kinds of fault must take effect.
    """
    return VerdictSettingsRecord(
        final=test.script is None or test.script.final,
        safety_only=test.nemesis.safety_only,
        asked=[sorted(kinds) for kinds in test.nemesis.asked],
        evidence=test.requires_evidence,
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


def build_checkers(test: Test, history: History | None = None) -> list[Checker]:
    """Return the workload's checkers, plus the checkers that all runs share, such as replica convergence.

    Only the `history` shows whether a client's `read_local` has let the run compare the replicas.
    """
    return _add_common_checkers(test, test.workload.checkers(test), history)


def build_in_process_checkers(test: Test, history: History | None = None) -> list[Checker]:
    """Return the test's checkers, set up to run in this process. Subprocesses are too slow for many short
    runs."""
    from splitbrain.checkers.isolation import Isolation

    return _add_common_checkers(
        test,
        [
            one.as_in_process_checker() if isinstance(one, Isolation) else one
            for one in test.workload.checkers(test)
        ],
        history,
    )


def _add_common_checkers(
    test: Test, workload_checkers: Sequence[Checker], history: History | None = None
) -> list[Checker]:
    """Return `workload_checkers`, plus the checkers that all runs share, such as fault coverage.

    The workload's checkers are wrapped so that only an anomaly that breaks the system's promise fails the
    run.
    """
    from splitbrain import workloads
    from splitbrain.checkers.assertions import Assertions
    from splitbrain.checkers.convergence import advise_on_lag
    from splitbrain.checkers.cutoff import Cutoff
    from splitbrain.checkers.evidence.checker import EvidenceForPass
    from splitbrain.checkers.evidence.foreign_values import NoForeignValues
    from splitbrain.checkers.evidence.writes import SomeWriteSucceeds
    from splitbrain.checkers.faults import FaultEffectiveness
    from splitbrain.checkers.replicas import Replicas, has_comparison
    from splitbrain.checkers.script import ScriptOutcome
    from splitbrain.checkers.total_availability import TotalAvailability
    from splitbrain.harness.errors import ErrorCode
    from splitbrain.harness.faults.operations import SCRIPT
    from splitbrain.harness.reading.judge.doubts import TimingSensitiveChecker
    from splitbrain.harness.reading.judge.exemptions import SurvivedFaults, apply_terms
    from splitbrain.harness.reading.judge.own_functions import apply_terms_to_own_functions
    from splitbrain.harness.reading.judge.windows import Terms
    from splitbrain.harness.run.evidence import list_requirements
    from splitbrain.harness.run.final_phase import Converging
    from splitbrain.harness.systems import Replicated
    from splitbrain.harness.terms import build_terms
    from splitbrain.nemesis.schedule import compute_min_time_limit

    roles = test.options.roles
    survival = Terms(test.nodes, roles)
    own: list[Checker] = [apply_terms(Assertions(), survival)] if test.options.assertions else []
    # The assertions of a scripted test are the user's own, and were written for its faults.
    own += [ScriptOutcome()] if test.nemesis.name == SCRIPT else []
    survived = [SurvivedFaults(survival)] if roles.survives else []
    if not test.has_load:
        return [*own, *survived]
    terms = build_terms(test.promise, test.system, test.options)
    faults = FaultEffectiveness(
        asked=test.nemesis.asked,
        servers=test.nodes[: test.options.servers],
        nodes=test.nodes,
        requests_to=() if roles.has_majority and roles.has_replicas else test.options.client_nodes,
        is_mixture=test.nemesis.name == "all",
        has_via=bool(roles.requests_to),
        expects_failover=roles.available is None or not roles.available.adds_faults,
        has_system_file="recovery" in declared.get_bound_origins(test.system),
        datacenters={
            test.options.get_datacenter_of(one.nodes[0]): one.nodes
            for one in (test.options.split_by_datacenter() if test.options.datacenters > 1 else ())
        },
        without_data=_list_nodes_without_data(test),
        seconds=test.system.get_fault_duration_seconds(test.options),
        origin=declared.get_bound_origins(test.system).get("failover", ""),
        time_limit=test.min_main_seconds,
        services=tuple(roles.services.values()),
        safety_only=test.nemesis.safety_only,
        # A totally available node needs no peer.
        needs_traffic=not test.system.works_without_messages
        and not (test.promise and test.promise.totally_available),
    )
    compared = isinstance(test.system, Replicated) and (test.script is None or test.script.final)
    acts_like = get_profile(test.workload).acts_like
    judges: list[Checker] = [
        apply_terms_to_own_functions(checker, terms, acts_like) for checker in workload_checkers
    ]
    if test.options.speed != 1 and _may_serve_stale_reads(test.promise, test.options):
        judges = [TimingSensitiveChecker(one) for one in judges]
    if compared or (history is not None and has_comparison(history)):
        # Replicas must converge even if the system does not give the workload's promise.
        judges.append(apply_terms(Replicas(), replace(terms, given=True)))
    if test.promise is not None and test.promise.totally_available:
        available = TotalAvailability(excused=(ErrorCode.NOT_SENT, ErrorCode.MISMATCH, ErrorCode.UNSUPPORTED))
        ending = [one for one in terms.unless if not one.only_loses_writes]
        restricted = apply_terms(available, replace(terms, unless=ending))
        judges.append(restricted if test.options.speed == 1 else TimingSensitiveChecker(restricted))
    if test.promise is not None and test.promise.cutoff_seconds is not None:
        judges.append(apply_terms(Cutoff(test.promise.cutoff_seconds, test.nodes), survival))
    judges += [apply_terms(checker, survival) for checker in _list_availability_checkers(test)]
    may_lag = isinstance(test.workload, Converging) and not test.requires_fresh_reads
    service = apply_terms(_build_service_checker(test), survival)
    requirements = list_requirements(test)
    is_built_in = test.workload.name in workloads.get_workload_class_paths()
    evidence = EvidenceForPass(
        [*requirements, NoForeignValues(), SomeWriteSucceeds(requirements, acts_like, is_built_in)],
        test.system.get_max_recovery_seconds(test.options),
        time_limit_min=compute_min_time_limit(test.workload.long_fault_seconds(test.system, test.options)),
        is_advisory=not test.collects_evidence,
        is_required=test.requires_evidence,
        recovery_origin=declared.get_bound_origins(test.system).get("recovery", ""),
        recovery_limit_seconds=declared.get_recovery_limit_seconds(test.system) or 0.0,
        lag_advice=advise_on_lag(test.workload.name) if may_lag else "",
        safety_only=test.nemesis.safety_only,
    )
    return [*judges, *own, faults, apply_terms(evidence, survival), service, *survived]


def _build_service_checker(test: Test) -> Checker:
    from splitbrain.checkers.evidence.operations import OperationsRecover
    from splitbrain.checkers.service import ServiceOverTime
    from splitbrain.harness.run.client_restarts import PATIENCE_SECONDS
    from splitbrain.harness.run.evidence import list_requirements

    return ServiceOverTime(
        test.system.get_max_recovery_seconds(test.options),
        [one for one in list_requirements(test) if isinstance(one, OperationsRecover)],
        recovery_origin=declared.get_bound_origins(test.system).get("recovery", ""),
        recovery_limit_seconds=declared.get_recovery_limit_seconds(test.system) or 0.0,
        time_limit=test.min_main_seconds,
        client_restart_seconds=test.min_main_seconds + PATIENCE_SECONDS if test.options.client else None,
        is_advisory=not test.collects_evidence,
        is_required=test.requires_evidence,
    )


def _list_availability_checkers(test: Test) -> list[Checker]:
    """Return the checkers of the service during faults, if the system declares anything about that."""
    from splitbrain.checkers.majority_service import MajorityService
    from splitbrain.checkers.outage_bounds import BoundedOutages
    from splitbrain.checkers.promised_service import PromisedService

    roles = test.options.roles
    if roles.available is not None:
        recovery_seconds = test.system.get_max_recovery_seconds(test.options)
        promise, options = roles.available, test.options
        empty = _list_nodes_without_data(test)
        service = [PromisedService(promise, options, recovery_seconds, empty)] if promise.without else []
        timeout = test.operation_timeout
        return [
            *service,
            *(BoundedOutages(promise, one, options, recovery_seconds, timeout) for one in promise.bounds),
        ]
    if roles.failover_seconds is not None and roles.has_majority and roles.has_replicas:
        return [MajorityService(roles.failover_seconds, test.nodes)]
    return []


def _list_nodes_without_data(test: Test) -> frozenset[str]:
    """Return the nodes of the datacenters in which the workload keeps nothing."""
    if test.options.datacenters == 1 or not get_profile(test.workload).stays_in_first_datacenter:
        return frozenset()
    return frozenset(test.nodes).difference(test.options.split_by_datacenter()[0].nodes)


def _may_serve_stale_reads(promise: Promise | None, options: Options) -> bool:
    """Return whether the system is allowed to serve stale reads, given its promise and the run's options.

    Checkers need to know, because a write that a stale read misses can look like a lost write.
    """
    if promise is None:
        return False
    return promise.staleness is not None or (
        options.reads != "consistent" and not promise.forbids_stale_reads
    )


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
