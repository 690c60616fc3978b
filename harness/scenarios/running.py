"""Runs a scenario or a seed without the store, and records the run as a scenario."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import msgspec

from splitbrain.harness.assembly import build_test
from splitbrain.harness.faults.plan_text import list_own_kinds
from splitbrain.harness.faults.replayed import MISSED_FAULT, list_missed_faults, require_fault
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.records.failure_kinds import ALLOWED_SUFFIX
from splitbrain.harness.run.checking import is_unknown_due_to_unresponsive_nodes
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.runner import CheckedRun, Run, run_and_check
from splitbrain.harness.scenarios.model import (
    MILLISECOND_NS,
    Fault,
    PacketOrDiskFault,
    Scenario,
    name_faults,
)
from splitbrain.harness.scenarios.recording import PhaseTimes, extract_leader_lookups, record_faults
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.store import KEPT, Results, TestRecord
from splitbrain.harness.store.failures import list_all_failures
from splitbrain.harness.store.signatures import (
    format_label,
    list_allowed_keys,
    list_keys,
    list_red_failures,
)
from splitbrain.harness.store.upgrade.failure_names import get_symptom_name, map_symptom_names
from splitbrain.harness.test import Test
from splitbrain.harness.verdict import Evidence
from splitbrain.harness.worlds import World
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.harness.worlds.sim import Sim
from splitbrain.harness.worlds.sim.departures import IoFault
from splitbrain.harness.worlds.sim.loop import disable_automatic_gc


@dataclass(frozen=True)
class RunResult:
    """The result of running a scenario or a seed."""

    results: Results
    shown: str | None
    """The outcome and what detected it, such as "invalid: linearizable"; None for a valid run."""
    scenario: Scenario
    """The scenario recorded from this run."""
    history: History

    @property
    def failure(self) -> str | None:
        """A short name for the run's failure, such as "invalid: linearizable".

        It is None if the run was valid, or showed only an allowed anomaly.
        """
        return None if self.results.outcome in KEPT else self.shown

    @property
    def key(self) -> str | None:
        """The key by which runs are compared, such as "stale-read"; None if `shown` is."""
        return self.shown and next(iter(_list_recordable_keys(self.results)), None)

    @property
    def symptom(self) -> str | None:
        """The English name of `key`, as in the `symptoms` of `--json`, such as "Stale reads"."""
        if self.key is None:
            return None
        key, names = self.key.removesuffix(ALLOWED_SUFFIX), map_symptom_names(list_all_failures(self.results))
        return get_symptom_name(names, key)

    @property
    def evidence(self) -> Evidence | None:
        """The first piece of evidence for the failure that `key` names, or None."""
        key = (self.key or "").removesuffix(ALLOWED_SUFFIX)
        if self.results.outcome not in ("invalid", "allowed"):
            return None
        failures = list_red_failures(self.results) or list_all_failures(self.results)
        return next((one.evidence for one in failures if one.key == key and one.evidence), None)


@dataclass(frozen=True)
class SimulatedRun(RunResult):
    """The result of a run in the simulator."""

    trace: int
    """A hash of the event loop's execution. Identical runs have the same hash."""
    seconds: float
    """The length of the run in virtual time."""
    traps_sprung: int
    """The number of power cuts that crash points triggered."""
    record: TestRecord | None = field(default=None, compare=False, repr=False)
    """The run's options."""


def run_scenario(scenario: Scenario) -> RunResult:
    """Run the scenario in the world that it names, and check its history. Nothing is saved in the store.

    Raises the same exceptions as `simulate`.
    """
    if get_world_traits(name := scenario.world).is_simulated:
        return simulate(scenario)
    run = Run(scenario.build_test_record(name), scenario.build_test(name), scenario.create_world(name))
    return record_scenario(run_and_check(run, None))


def simulate(scenario: Scenario) -> SimulatedRun:
    """Run the scenario in the simulator, and check its history.

    Raises KeyboardInterrupt after Ctrl-C, because the verdict of a partial run is not reproducible.
    """
    with disable_automatic_gc():
        return _simulate_test(
            scenario.build_test(), scenario.build_test_record("sim"), scenario.index_packet_and_disk_faults()
        )


def simulate_seed(record: TestRecord) -> SimulatedRun:
    """Simulate the run whose operations and faults are generated from the record's seed.

    Raises the same exceptions as `simulate`.
    """
    with disable_automatic_gc():
        return _simulate_test(build_test(record), record, None)


def _simulate_test(
    test: Test, record: TestRecord, departures: dict[tuple[str, int], IoFault] | None
) -> SimulatedRun:
    world = Sim(departures, tells=False)
    played = record_scenario(run_and_check(Run(record, test, world), None))
    assert world.cluster is not None and world.loop is not None
    return SimulatedRun(
        **vars(played),
        trace=world.loop.trace,
        seconds=world.loop.now_ns / 1e9,
        traps_sprung=world.cluster.traps_sprung,
        record=record,
    )


def record_scenario(checked: CheckedRun) -> RunResult:
    """Return the run's results, together with the scenario that repeats it."""
    run, history = checked.run, checked.history
    shown = compute_failure_signature(checked.results, run.test.nemesis.safety_only)
    recorded = build_scenario_from_run(run.record, run.test, history, checked.phases, run.world, shown)
    result = RunResult(checked.results, shown, recorded, history)
    return replace(result, scenario=msgspec.structs.replace(recorded, key=result.key))


def has_recorded_failure(scenario: Scenario, results: Results) -> bool:
    """Return whether a run shows the scenario's failure, even if another failure outweighs it."""
    if scenario.key is not None:
        return scenario.key in _list_recordable_keys(results)
    # Before version 8, a scenario recorded only the outcome and the checker.
    verdicts = (one for one in results.verdicts if one.excuse is None or one.valid != "invalid")
    labels = [f"{one.valid}: {one.checker}" for one in verdicts]
    return scenario.failure in (compute_failure_signature(results, scenario.safety_only), *labels)


def _list_recordable_keys(results: Results) -> list[str]:
    return list_keys(results) + [key + ALLOWED_SUFFIX for key in list_allowed_keys(results)]


def compute_failure_signature(results: Results, safety_only: bool = False) -> str | None:
    """Return a short name for the run's failure, such as "invalid: linearizable", or None if it did not fail.

    Set `safety_only` if the system need not recover from the run's faults. The run then does not fail merely
    because the nodes have stopped responding.
    """
    is_excused = safety_only and is_unknown_due_to_unresponsive_nodes(results)
    return None if is_excused else format_label(results)


def has_only_missed_faults(results: Results) -> bool:
    """Return whether a replay would have passed, but one of its faults never fired."""
    if results.outcome != "unknown":
        return False
    undecided = [verdict for verdict in results.verdicts if verdict.valid == "unknown"]
    return [{one.kind for one in verdict.evidence} for verdict in undecided] == [{MISSED_FAULT}] and all(
        one.excuse is not None and one.excuse.kind == "exemption" for one in results.problems
    )


def build_scenario_from_run(
    record: TestRecord, test: Test, history: History, phases: PhaseRecorder, world: World, shown: str | None
) -> Scenario:
    """Build a scenario that repeats the operations and faults of a finished run.

    `shown` names the run's failure, such as "invalid: linearizable", or is None if it passed. It is stored in
    `Scenario.failure`.
    """
    departures = world.cluster.departures.happened if isinstance(world, Sim) and world.cluster else {}
    course = PhaseTimes.from_run(phases, history)
    faults, left_out = record_faults(history, course.heal_event)
    final = max((event for name, event, _ in phases.began if name == "final"), default=len(history))
    early = test.nemesis.startup.generator if test.nemesis.startup else []
    assert isinstance(early, list)
    return Scenario(
        **record.get_base_fields(),
        failure=shown,
        world=record.world,
        workload=record.workload,
        nodes=len(record.nodes),
        names=record.nodes if record.roles.services else [],
        placement={"share": record.share} if record.share and not record.project else {},
        rate=record.rate,
        time_limit=max(test.min_main_seconds, course.healed),
        entropy=record.seed,
        own_kinds=list_own_kinds(record.nemesis),
        safety_only=test.nemesis.safety_only,
        final=test.script is None or test.script.final,
        recovered=course.recovered,
        healed=course.healed,
        left_out=left_out,
        rejoined=course.rejoined,
        startup=[Fault(one.time / 1e9, one.f, one.value) for one in early],
        operations=[
            Invocation(op.time / 1e9, op.process % record.concurrency, op.f, op.key, op.value)
            for op in history.ops[:final]
            if op.type == "invoke" and isinstance(op.process, int)
        ],
        faults=faults,
        optional=list_missed_faults(map(require_fault, name_faults(faults)), list_injected_faults(history)),
        lookups=[*(test.script.lookups if test.script else ()), *extract_leader_lookups(history)],
        departures=[
            PacketOrDiskFault(place, number, departure.kind, departure.delay_ns / MILLISECOND_NS)
            for (place, number), departure in departures.items()
        ],
    )
