"""Determines which workloads, faults, cluster sizes and settings a hunt can draw from.

It starts from the adapter's search space. It removes what the user's options fix, and what the system or the
world cannot do.

Faults on files are left out if no node writes to its data directory. Settings with `optional=True` are not
varied with `--on`, on hosts or in containers. With `--workload=a,b`, each trial gets one of the two.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from splitbrain import workloads
from splitbrain.harness import assembly, registry, spares
from splitbrain.harness.campaigns.hunt import speed
from splitbrain.harness.campaigns.hunt.callers import map_callers
from splitbrain.harness.campaigns.hunt.experience import FUTILE_TRIALS, TrialStatistics
from splitbrain.harness.campaigns.night.plan import PlanError
from splitbrain.harness.execution import find_missing_run_dependency
from splitbrain.harness.faults.kinds import (
    KILL,
    KINDS,
    MAINTENANCE,
    MEMBERSHIP,
    POWER,
    get_fault_kind,
)
from splitbrain.harness.faults.plan import PlannedFault
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.faults.survival import AIMED_KINDS, Survival
from splitbrain.harness.options import (
    SIMULATED_WORLD,
    RunOptions,
    parse_run_options,
    resolve,
    validate,
)
from splitbrain.harness.records.options import map_services
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.store.redaction import redact_setting
from splitbrain.harness.systems import (
    Exemption,
    Maintainable,
    Options,
    Promise,
    Reconfigurable,
    StaysAvailable,
    System,
    get_unknown_setting_error,
)
from splitbrain.harness.systems.abilities import AddsRequiredSettings
from splitbrain.harness.systems.declared import (
    list_maintenance_operations,
    list_third_party_nodes,
)
from splitbrain.harness.systems.search import SearchSpace
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import SetupError, World
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.nemesis import NemesisError, list_unsurvivable_fault_factories
from splitbrain.nemesis.membership import can_transfer_leadership
from splitbrain.nemesis.named_plans import (
    EQUAL_NODES,
    FREE_TIMING,
    ONE_VERSION,
    SPARE_NODES,
    VIRTUAL_TIME,
    list_impossible_plans,
)
from splitbrain.nemesis.request import list_request_ends
from splitbrain.nemesis.sampler import FaultSpace

LEADER_FAULTS = "faults on the leader"
_FAILOVER_FACTOR_MAX = 5
"""A system that does not serve within so many of its declared failovers may need all of its nodes."""
_NO_REQUESTS = "it needs a second node that gets faults, a client program or a `load`"


@dataclass(frozen=True, slots=True)
class TrialSpace:
    """The workloads, faults, cluster sizes and settings from which a hunt draws its trials."""

    fixed: Sequence[str]
    """The user's options, which hold for every trial, as the hunt's record stores them."""
    given: RunOptions
    """The same options, with their types."""
    workloads: Sequence[str]
    shares: Mapping[str, float]
    """The weight of each workload. Those that test the same promise share one weight."""
    kinds: Mapping[int | None, Sequence[str]]
    """The kinds of fault for each node count that may be drawn. The key is None if the count is fixed."""
    nodes: Sequence[int | None]
    settings: Mapping[str, Sequence[str]]
    operations: Sequence[str]
    moments: Mapping[str, str]
    events: Mapping[str, str]
    fault_seconds: float
    """How long the system needs to go on without a node. It scales the trials' times."""
    capabilities: frozenset[str]
    """What the world, the system and the user's options offer to `NamedPlan.needs`."""
    has_leader: bool
    """Whether the adapter can name a leader at which to aim."""
    left_out: Mapping[str, str]
    """The faults and settings that no trial can have, each with the reason."""
    highest_speed: int = 1
    """The highest `--speed` that may be drawn."""
    allows_constant_skew: bool = True
    crash_settings: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The `Setting.crash_values` of those `settings` that have any."""
    read_modes: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """For each workload, the other values of `--reads` that may be drawn."""
    rates: Sequence[float] = ()
    is_application: bool = False
    request_ends: Collection[str] = ()
    """The services and nodes that the place of a request may name."""
    client_timeout_seconds: float | None = None
    shrinking_operations: Collection[str] = ()
    is_described: bool = False
    """Whether a system file describes the system. Only trials can then show which faults work on it."""
    unkillable: Collection[str] = ()
    """The nodes that do not survive a kill or are third parties, and the services that have one."""
    third_party: Collection[str] = ()
    may_kill_callers: bool = True
    has_slow_failovers: bool = False
    """Whether trials have shown that a failover takes longer than declared, and raised `fault_seconds`."""
    can_transfer_leadership: bool = True
    unavailable_operations: Collection[tuple[str, int | None]] = ()
    """The operations that the adapter refuses, each with the node count."""
    services: Mapping[str, str] = field(default_factory=dict)
    """The `map_services` of the largest cluster."""
    survival: Survival = field(default_factory=Survival)
    bounded_losses: Sequence[tuple[str, Exemption]] = ()
    """The exemptions that limit the age of a lost write, each with its workload."""
    available_workloads: Collection[str] = ()
    """The workloads that the user's system promises to serve while nodes are away."""
    callers: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The services that others may call, each with those callers. The likeliest dependency comes first."""

    @property
    def has_own_faults(self) -> bool:
        """Whether the user has chosen the faults."""
        return "nemesis" in self.given.given

    @property
    def largest(self) -> int | None:
        """The largest node count."""
        return max(self.nodes, key=lambda count: count or 0)

    @property
    def size_before_growth(self) -> int | None:
        """The node count of a trial that adds nodes: the smallest of three or more, or else the largest."""
        return min((count for count in self.nodes if count and count >= 3), default=self.largest)

    def list_untimed_faults(self, kind: str) -> tuple[PlannedFault, ...]:
        """Return the faults of a kind whose time the hunt may choose: the user's, or else a bare one."""
        plan = parse_plan(self.given.nemesis if self.has_own_faults else kind)
        is_untimed = plan.has_only_options and not self.given.given & {"moment", "interval", "fault_duration"}
        is_possible = is_untimed and (
            self.has_own_faults or all(kind in some for some in self.kinds.values())
        )
        return tuple(fault for fault in plan.faults if is_possible and fault.kind == kind)

    def estimate_failover_seconds(self, experience: TrialStatistics) -> float:
        """Return `fault_seconds`, or more if a system file's majority served nothing during such faults."""
        is_guess = self.is_described and not self.has_own_faults
        waited, most = experience.longest_unserved_seconds, _FAILOVER_FACTOR_MAX * self.fault_seconds
        may_help = is_guess and waited < 2 * most  # no longer fault helps if a longer wait was in vain
        return max(self.fault_seconds, min(2 * waited, most)) if may_help else self.fault_seconds

    def explain_futile_kinds(self, experience: TrialStatistics) -> dict[str, str]:
        """Return the kinds of fault that trials have shown to be useless, each with the reason."""
        where = "`{data}`" if self.is_described else "`cluster.get_home_directory(node)/data`"
        has_bad_clock = self.is_described and experience.has_clock_cost_a_verdict
        return {
            kind: why
            for kind in sorted({kind for some in self.kinds.values() for kind in some})
            for why, holds in {
                f"it had no effect in {FUTILE_TRIALS} trials": experience.is_futile(kind),
                f"no node wrote a file in {where}; keep the system's data there to test its disk": (
                    experience.has_files is False and get_fault_kind(kind).needs_files
                ),
                "a trial had no verdict after a clock was set back; --nemesis selects it": (
                    has_bad_clock and get_fault_kind(kind).skews_clocks
                ),
            }.items()
            if holds and not self.has_own_faults
        }

    def narrow(self, experience: TrialStatistics) -> TrialSpace:
        """Return the space without the futile kinds, and with faults as long as a failover has taken."""
        futile = self.explain_futile_kinds(experience)
        kinds = {
            count: [one for one in names if one not in futile] or names for count, names in self.kinds.items()
        }
        seconds = self.estimate_failover_seconds(experience)
        return replace(
            self, kinds=kinds, fault_seconds=seconds, has_slow_failovers=seconds > self.fault_seconds
        )

    def list_faults(self, nodes: int | None) -> list[str]:
        """Return the kinds of fault for a node count, with each operation as in "maintenance:backup"."""
        operations = [f"{MAINTENANCE.name}:{name}" for name in self.list_operations(nodes)]
        return sorted({*self.kinds[nodes]} - {MAINTENANCE.name}) + operations

    def list_operations(self, nodes: int | None) -> list[str]:
        has_any = MAINTENANCE.name in self.kinds[nodes]
        return [one for one in self.operations if has_any and (one, nodes) not in self.unavailable_operations]

    def build_fault_space(
        self, nodes: int | None, given: RunOptions, experience: TrialStatistics
    ) -> FaultSpace:
        """Return what a trial on `nodes` nodes can draw."""
        kinds = [one for one in self.kinds[nodes] if not experience.is_futile(one)] or self.kinds[nodes]
        available = self.capabilities - (frozenset() if POWER.name in self.kinds[nodes] else POWER.needs)
        return FaultSpace(
            kinds={kind: experience.compute_fault_weight(kind) for kind in kinds},
            failover_seconds=self.fault_seconds,
            nodes=nodes or given.nodes or 5,
            has_leader=self.has_leader,
            can_transfer_leadership=self.can_transfer_leadership,
            excluded=list_impossible_plans(available),
            operations=self.operations,
            shrinking_operations=self.shrinking_operations,
            moments={one: x for one, x in self.moments.items() if not experience.is_log_trigger_unseen(x)},
            interruptions=experience.interruptions,
            uses={one: experience.count_trials(f"{MAINTENANCE.name}:{one}") for one in self.operations},
            lacks_events=experience.has_missing_events(self.events),
            unreliable=[
                kind
                for kind in kinds
                if experience.is_unreliable(kind)
                or (self.is_described and not (is_basic(kind) or experience.has_taken_effect(kind)))
            ],
            outlasts_failovers=self.has_slow_failovers,
        )

    @property
    def choices_by_category(self) -> dict[str, list[str]]:
        """The names of all workloads, faults, settings and read modes that can be drawn, for the summary."""
        kinds = {name for nodes in self.kinds for name in self.list_faults(nodes) if not self.has_own_faults}
        pairs = ((name, one) for name, values in self.settings.items() for one in values)
        settings = [f"{name}={redact_setting(name, one)}" for name, one in pairs]
        choices = {"workloads": list(self.workloads), "faults": sorted(kinds), "settings": settings}
        modes = sorted({f"reads={mode}" for some in self.read_modes.values() for mode in some})
        return choices | ({"read modes": modes} if modes else {})

    def copy_without_power_cuts(self) -> TrialSpace:
        """Return a space that lacks the kinds of fault which lose unsynced writes."""
        kinds = {
            count: [one for one in names if not get_fault_kind(one).loses_unsynced]
            for count, names in self.kinds.items()
        }
        return replace(self, kinds=kinds)


def is_basic(name: str) -> bool:
    """Return whether a kind of fault takes nodes out and does nothing else, as partitions and kills do."""
    kind = get_fault_kind(name)
    return kind.isolates_nodes and not kind.loses_unsynced


def build_trial_space(fixed: Sequence[str], *, is_local: bool = True) -> TrialSpace:
    """Build a hunt's search space: the workloads, faults, cluster sizes and settings that its trials may use.

    `fixed` has the user's command-line options, which apply to every trial and must name the world.
    `is_local` says that the trials run on this machine, so that the installed system can be examined. Raises
    PlanError, WrongOption and UnknownName.
    """
    given = parse_run_options(fixed, "hunt")
    system = registry.create_system(given.system)
    declared = _get_search_space(system)
    nodes = _list_node_counts(given, declared, system)
    widest = {count: fill_in_options(given, nemesis="all", nodes=count) for count in dict.fromkeys(nodes)}
    largest = widest[max(widest, key=lambda count: count or 0)]
    validate.validate_options(largest)
    names = workloads.parse_workload_names(given.workload or "all")
    promises = _find_promises_by_workload(largest, names, is_named=given.workload not in (None, "all"))
    promised, guarantees = [*promises], [*promises.values()]
    test, world = _build_test(largest, promised[0]), resolve.build_world(largest)
    tests = {}
    for count, options in widest.items():
        with suppress(PlanError):  # the user's faults may need more nodes, as a partition does
            tests[count] = _build_test(options, promised[0])
    if is_local and (missing := find_missing_run_dependency(test, world)) is not None:
        raise PlanError(missing)
    # A system file's settings are variables of its Compose file, which starts anew for each trial.
    is_set_up = test.options.adopted and not (largest.compose and resolve.read_system_file(largest))
    settings, left_out = _select_settings_to_vary(
        test, declared, can_ask=is_local and not world.foreign, is_set_up=is_set_up
    )
    is_application, is_described = not test.options.roles.has_majority, is_system_file(given.system)
    kinds = {count: sorted(frozenset().union(*one.nemesis.asked)) for count, one in tests.items()}
    left_out = {**test.nemesis.skipped, **left_out}
    if "nemesis" not in given.given:
        added, reasons = _select_further_kinds(given, test, declared, promised[0])
        left_out |= reasons | _explain_missing_abilities(system, is_described=is_described)
        for count, one in tests.items():
            useless = _explain_unsurvived_kinds(one, [*kinds[count], *added])
            if not _may_have_requests(given, one):
                useless |= {kind: _NO_REQUESTS for kind in added if get_fault_kind(kind).hits_requests}
            kinds[count] = sorted({*kinds[count], *added} - useless.keys())
            left_out |= useless
    survival, services = Survival(test.options.roles.survives), test.options.roles.services
    fragile = {node for node in test.nodes if not survival.is_survived(node, KILL.name)}
    third_party = list_third_party_nodes(system, test.options)
    unaimed = fragile.union(third_party)
    may_kill = not fragile and KILL.name not in left_out
    capabilities = _list_capabilities(largest, world, is_application=is_application)
    if any(_can_resize(given.world, one, promised) for one in tests.values()):
        capabilities |= {SPARE_NODES}
    highest_speed = 1
    # Only in `netns` is this machine known to be the one that has to afford the speed.
    if (
        is_local
        and declared.faster_time
        and get_world_traits(world.name).is_local
        and "speed" not in given.given
        and DISK_JOURNAL not in test.nemesis.capabilities
        and not (test.options.client or is_application)
    ):
        highest_speed = speed.compute_max_speed_factor(system.get_fault_duration_seconds(test.options))
    if highest_speed > 1 and (why := speed.explain_unsupported_speedup(world)) is not None:
        highest_speed, left_out["speed"] = 1, why
    return TrialSpace(
        fixed=fixed,
        given=given,
        workloads=promised,
        shares={name: _get_hunt_weight(name) / guarantees.count(one) for name, one in promises.items()},
        kinds=kinds,
        nodes=[count for count in nodes if count in tests],
        settings=settings,
        operations=_list_operations(system),
        shrinking_operations=system.shrinking_operations,
        moments=declared.moments,
        events={} if is_set_up else declared.events,
        fault_seconds=system.get_fault_duration_seconds(test.options),
        capabilities=capabilities if may_kill else capabilities - {KILL.name},
        has_leader=_has_leader(system),
        can_transfer_leadership=can_transfer_leadership(system),
        left_out=left_out,
        highest_speed=highest_speed,
        allows_constant_skew=declared.constant_skew,
        crash_settings={
            name: [str(value) for value in setting.crash_values]
            for setting in declared.settings
            for name in (setting.name, *setting.aliases)
            if setting.crash_values and name in settings
        },
        read_modes=_find_read_modes(given, declared.reads, promises),
        rates=declared.rates,
        client_timeout_seconds=declared.client_timeout_seconds,
        is_application=is_application,
        request_ends=list_request_ends(test.nodes, test.options.roles),
        is_described=is_described,
        unkillable=unaimed | {name for name, hosts in services.items() if unaimed.intersection(hosts)},
        third_party=third_party,
        may_kill_callers=not unaimed.issuperset(test.nodes),
        unavailable_operations={
            (name, count)
            for count, sized in tests.items()
            for name in _list_unavailable_operations(system, sized.options)
        },
        services=map_services(test.nodes, test.options.roles),
        callers=map_callers(largest, test),
        survival=survival,
        available_workloads=[name for name in promises if _needs_long_absences(system, test.options, name)],
        bounded_losses=[
            (name, exemption)
            for name, promise in promises.items()
            for exemption in promise.unless
            if exemption.only_loses_writes and exemption.window_seconds is not None
        ],
    )


def _select_further_kinds(
    given: RunOptions, test: Test, declared: SearchSpace, workload: str
) -> tuple[list[str], dict[str, str]]:
    """Return the kinds that a hunt draws beyond `--nemesis=all`, and the reason for each that it does not."""
    traits, is_application = get_world_traits(given.world), not test.options.roles.has_majority
    added, reasons = [], dict.fromkeys(list_unsurvivable_fault_factories(), "only --nemesis selects these")
    if traits.is_simulated:
        del reasons["broken-disk"]  # `swarm` has it
    for name, kind in KINDS.items():
        suits_store = (is_system_file(given.system) and is_basic(name)) or (
            kind.hits_requests and declared.client_timeout_seconds
        )
        if kind.is_graceful and not (traits.keeps_data_on_terminate or is_application):
            reasons[name] = "only --nemesis selects it, because a new pod has empty `emptyDir` volumes"
        elif kind.drawn == "for applications" and (is_application or suits_store):
            try:
                _build_test(fill_in_options(given, nemesis=name), workload)
                added.append(name)
            except PlanError as error:
                reasons[name] = str(error)
    return added, reasons


def _can_resize(world: str, test: Test, workload_names: Sequence[str]) -> bool:
    """Return whether the test's cluster can grow and shrink under one of these workloads."""
    named = map(assembly.find_workload, workload_names)
    return not all(spares.explain_fixed_size(world, test.system, test.options, one) for one in named)


def _may_have_requests(given: RunOptions, test: Test) -> bool:
    """Return whether a fault may find a request to hit. It cannot hit those that splitbrain sends itself."""
    if len(test.nodes) > 1 or test.options.client:
        return True
    file = resolve.read_system_file(given)  # an adapter may use a client library
    return file is None or bool(file.invariant and file.invariant.load)


def _needs_long_absences(system: System, options: Options, workload: str) -> bool:
    promise = isinstance(system, StaysAvailable) and system.get_availability_promise(options, workload)
    return bool(promise and promise.parts and promise.adds_faults)


def _list_unavailable_operations(system: System, options: Options) -> set[str]:
    """Return the operations that a run cannot have, even with the settings that the adapter adds for them."""
    declared = _list_operations(system)
    if isinstance(system, AddsRequiredSettings):
        options = replace(options, extra=system.add_required_settings(options.extra or {}, (), declared))
    return {*declared}.difference(list_maintenance_operations(system, options))


def fill_in_options(given: RunOptions, **drawn: Any) -> RunOptions:
    """Return the user's options with the `drawn` values, except those that the user has set or that are None.

    Drawn settings join the user's.
    """
    setting = (*drawn.pop("setting", ()), *given.setting)
    values = {name: value for name, value in drawn.items() if value is not None and name not in given.given}
    return replace(given, **values, setting=setting, given=given.given.union(values))


def _list_capabilities(options: RunOptions, world: World, *, is_application: bool) -> frozenset[str]:
    """Return the capabilities of the world and its hosts, and the needs of named plans that the run meets."""
    of_hosts = assembly.probe_world_capabilities(world, options.nemesis).get("besides", ())
    facts = {
        EQUAL_NODES: not is_application,
        VIRTUAL_TIME: get_world_traits(world.name).is_simulated,
        FREE_TIMING: not (options.interval or options.fault_duration),
        ONE_VERSION: not options.upgrade_to,
    }
    return world.capabilities.union(of_hosts, (name for name, holds in facts.items() if holds))


def _has_leader(system: System) -> bool:
    return type(system).fetch_leader_node is not System.fetch_leader_node


def _explain_missing_abilities(system: System, *, is_described: bool) -> dict[str, str]:
    """Return what the description would need for faults on the leader, and for operators' actions."""
    if not is_described:
        return {} if _has_leader(system) else {LEADER_FAULTS: "the adapter has no `fetch_leader_node`"}
    tables = (
        (LEADER_FAULTS, "[leader]", _has_leader(system)),
        (MAINTENANCE.name, "[maintenance]", isinstance(system, Maintainable)),
        (MEMBERSHIP.name, "[membership] with `join` and `remove`", isinstance(system, Reconfigurable)),
    )
    return {name: f"the system file has no {table}" for name, table, is_there in tables if not is_there}


def _explain_unsurvived_kinds(test: Test, kinds: Sequence[str]) -> dict[str, str]:
    """Return those of `kinds` that too few of the nodes are built to survive, each with the reason."""
    survival, reasons = Survival(test.options.roles.survives), {}
    own = {*test.nodes}.difference(list_third_party_nodes(test.system, test.options))
    for kind in kinds:
        if why := survival.explain_unsurvived(test.nodes, kind):
            reasons[kind] = why
        elif kind in AIMED_KINDS and not survival.list_survivors(own, kind):
            reasons[kind] = "only --nemesis aims it at a third-party service"
        elif get_fault_kind(kind).affects_only_links and not survival.list_survivors(test.nodes, kind)[1:]:
            reasons[kind] = f"`survives` covers {kind} on only one node, and a link has two"
    return reasons


def build_placeholder_trials(fixed: Sequence[str]) -> list[EntryRecord]:
    """Return a dummy trial for each workload that the user's options `fixed` select.

    The dummy trials never run. The `--trust` checks inspect them to learn what the hunt's real trials could
    import or execute.
    """
    return [
        EntryRecord(
            system="proconsul",
            world=SIMULATED_WORLD,
            workload=name,
            nemesis="none",
            options=[*fixed, f"--workload={name}"],
            seed=0,
        )
        for name in workloads.parse_workload_names(parse_run_options(fixed, "hunt").workload or "register")
    ]


def _get_hunt_weight(workload: str) -> float:
    """Return a workload's `hunt_weight`. Raises PlanError if it is not positive."""
    if not (weight := assembly.find_workload(workload).hunt_weight) > 0:
        raise PlanError(f"`hunt_weight` of {workload} must be a number above 0, not {weight!r}")
    return weight


def _get_search_space(system: System) -> SearchSpace:
    """Return the `SearchSpace` that the adapter declares for hunts, or else the default one.

    Raises PlanError if the declaration is invalid.
    """
    declared = system.search_space
    if mistake := next(filter(None, _iter_search_space_errors(system, declared)), None):
        raise PlanError(f"the search space of {system.name}: {mistake}")
    return declared


def _iter_search_space_errors(system: System, declared: SearchSpace) -> Iterator[str | None]:
    yield declared.find_mistake()
    yield from (get_unknown_setting_error(system, one.name) for one in declared.settings if not one.optional)
    for operation in sorted({*declared.moments}.difference(_list_operations(system))):
        yield f"`moments` names {operation!r}, which is not among the adapter's `operations`"


def _list_operations(system: System) -> Sequence[str]:
    return system.operations if isinstance(system, Maintainable) else ()


def _list_node_counts(options: RunOptions, declared: SearchSpace, system: System) -> Sequence[int | None]:
    if options.nodes is not None or resolve.list_user_specified_hosts(options) is not None:
        return [None]
    if declared.nodes is SearchSpace().nodes and (system.default_nodes or resolve.read_system_file(options)):
        try:  # the size of a plain run
            return [len(resolve.list_node_names(options)) // options.datacenters]
        except SetupError as error:
            raise PlanError(str(error)) from error
    servers = options.servers or 1
    return [count for count in declared.nodes if count >= servers] or [servers]


def _build_test(options: RunOptions, workload: str) -> Test:
    try:
        return assembly.build_test(resolve.build_test_record(options, workload, options.nemesis))
    except NemesisError as error:
        raise PlanError(str(error)) from error


def _find_promises_by_workload(
    options: RunOptions, names: Sequence[str], *, is_named: bool
) -> dict[str, Promise]:
    """Return the system's promise for each workload in `names` that the hunt can usefully test.

    `is_named` says that the user chose the workloads. Raises PlanError if the system has no promise for a
    workload that the user chose, or none for any workload.
    """
    tests = {name: assembly.build_test(resolve.build_test_record(options, name, "none")) for name in names}
    refusals = [*filter(None, map(assembly.explain_missing_promise, tests.values()))]
    if refusals and (is_named or len(refusals) == len(tests)):
        raise PlanError(refusals[0])
    promises = {name: test.promise for name, test in tests.items() if test.promise is not None}
    # A workload whose violations are all `allowed` can find no bug.
    return {name: promise for name, promise in promises.items() if promise.given or is_named} or promises


def _find_read_modes(
    given: RunOptions, modes: Sequence[str], promises: Mapping[str, Promise]
) -> dict[str, list[str]]:
    """Return for each workload the `modes` under which the system promises something else than `promises`."""
    found: dict[str, list[str]] = {}
    for mode in modes:
        options = fill_in_options(given, reads=mode)
        for name, usual in promises.items():
            promise = assembly.build_test(resolve.build_test_record(options, name, "none")).promise
            if promise is not None and promise.given and _strip_wording(promise) != _strip_wording(usual):
                found.setdefault(name, []).append(mode)
    return found


def _strip_wording(promise: Promise) -> Promise:
    return replace(promise, sentence="", source="")


def _select_settings_to_vary(
    test: Test, declared: SearchSpace, *, can_ask: bool, is_set_up: bool
) -> tuple[dict[str, Sequence[str]], dict[str, str]]:
    """Decide which of the system's declared settings a hunt can vary.

    Return two mappings by setting name: the possible values of each usable setting, and the reason why each
    other one is left out. Settings that the user has fixed are in neither.
    """
    drawn: dict[str, Sequence[str]] = {}
    left_out: dict[str, str] = {}
    taken = {name.lstrip("-") for name in test.options.apply_upgrade().extra or {}}
    for setting in declared.settings:
        names, values = [setting.name, *setting.aliases], [str(one) for one in setting.values]
        if taken.intersection(names):
            continue
        if is_set_up:
            left_out[setting.name] = "the nodes run a system that is set up already"
        elif not setting.optional:
            drawn[setting.name] = values
        elif not can_ask:
            left_out[setting.name] = "some versions lack it, and the agent is not on this machine"
        elif name := next((name for name in names if _is_setting_accepted(test, name, values[0])), None):
            drawn[name] = values
        else:
            left_out[setting.name] = "this version does not have it"
    return drawn, left_out


def _is_setting_accepted(test: Test, name: str, setting: str) -> bool:
    options = replace(test.options, extra={**(test.options.extra or {}), name: setting})
    try:
        return (
            get_unknown_setting_error(test.system, name) is None
            and test.system.find_setup_problem(options) is None
        )
    except OSError:  # the agent cannot be run, which the first trial reports
        return False
