"""The plan that the seeds of a sweep share, and the simulated run of one seed."""

from __future__ import annotations

import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import nullcontext, suppress
from random import Random
from typing import NamedTuple

import msgspec

from splitbrain.harness import registry
from splitbrain.harness.assembly import build_test, find_default_time_limit, new_test_record
from splitbrain.harness.assembly import find_workload as workload_of
from splitbrain.harness.faults.kinds import decode_record
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_files import load_plan
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.options import (
    SIMULATED_WORLD,
    Options,
    RunOptions,
    list_command_options,
    read_options,
    resolve,
)
from splitbrain.harness.options.fault_plans import read_plan_text
from splitbrain.harness.options.joining import add_join_settings
from splitbrain.harness.records.failure_kinds import join_key
from splitbrain.harness.records.spec import BaseSpec, Spec, generate_node_names
from splitbrain.harness.scenarios.scenario import Scenario, SimulatedRun, simulate_seed
from splitbrain.harness.simulation import quick
from splitbrain.harness.simulation.cores import CORES, CoreBatch, simulate_core
from splitbrain.harness.simulation.topologies import (
    DRAWABLE_FIELDS,
    READ_MODES,
    Topology,
    draw_candidates,
    list_topologies,
)
from splitbrain.harness.store import KEPT, Outcome, TestRecord
from splitbrain.harness.store.violation import ViolationPlace
from splitbrain.harness.systems import System
from splitbrain.harness.systems.declared import (
    list_maintenance_operations,
)
from splitbrain.harness.systems.proconsul.search import draw_quick_settings
from splitbrain.harness.worlds.sim.coverage import LineCoverage, measure_coverage
from splitbrain.nemesis.membership import can_transfer_leadership
from splitbrain.nemesis.named_plans import EQUAL_NODES, ONE_VERSION, VIRTUAL_TIME, list_impossible_plans
from splitbrain.nemesis.sampler import TURNS_MIN, FaultSpace, PlanSampler

RATES = (10.0, 20.0, 20.0, 60.0, 200.0)
"""The rates that a seed chooses from, in operations per second. Low rates are cheap to simulate, and high
rates make operations overlap. A workload or a search space may have its own."""
_LACKS_OF_EVIDENCE = {"faults", "evidence", "stats", "no-success"}
"""The checkers, and the kind of problem, that report a run in which too little has happened."""


class SweepPlan(BaseSpec, frozen=True, kw_only=True):
    """The options that all seeds of a sweep share."""

    workloads: tuple[str, ...]
    nemesis: str = "swarm"
    nodes: int = 5
    """The total number of nodes in all datacenters."""
    rate: float | None = None
    """Operations per second. With None, each seed draws one of `RATES`."""
    rate_max: float | None = None
    """The limit of that draw."""
    peak_rate: float | None = None
    time_limit: float | None = None
    """The length of the main phase in seconds. With None, the workload's default applies."""
    interval: float | None = None
    fault_duration: float | None = None
    coverage: bool = False
    """Whether each run records the statements that it executes."""
    topologies: tuple[Topology, ...] = ()
    """The cluster shapes that each seed draws from."""
    drawn_fields: tuple[str, ...] = DRAWABLE_FIELDS
    """The fields whose values here are replaced by that draw, if there are `topologies`."""
    draws_plans: bool = False
    """Whether some seeds get a named plan in place of `nemesis`, as in a sweep without `--nemesis`."""
    retries_longer: bool = False
    """Whether a seed that tested nothing runs once more, four times as long, and then with rarer faults."""
    is_quick: bool = False
    """Whether the seeds are quick ones (`harness.simulation.quick`), as far as the options leave that
    open."""

    @classmethod
    def from_options(cls, options: RunOptions | Options, workloads: Iterable[str]) -> SweepPlan:
        """Build a sweep's plan from validated command-line options and the names of the workloads to run.

        Seeds draw what the options leave open: the cluster's shape, the read mode and the faults. `sweep`,
        `shrink SEED` and a night's simulated entries all use this plan. Raises NemesisError.
        """
        options = read_options(options)
        given = resolve.build_spec_fields(options)
        swept = {option.field for option in list_command_options("sweep")} - {"workload"}
        fields = {name: value for name, value in given.items() if name in swept}
        fields |= {"nodes": len(given["nodes"]), "nemesis": read_plan_text(given["nemesis"])}
        workloads = tuple(workloads)
        if "concurrency" not in options.given:
            needed = [resolve.count_needed_clients(name, fields["nodes"]) for name in workloads]
            fields["concurrency"] = max([options.concurrency, *needed])
        plan = cls(**fields, workloads=workloads)
        if not options.given & {"nodes", "servers"}:
            drawn = tuple(name for name in DRAWABLE_FIELDS if name not in options.given)
            plan = msgspec.structs.replace(
                plan, topologies=plan._list_suitable_topologies(), drawn_fields=drawn
            )
        return msgspec.structs.replace(
            plan, draws_plans=plan.nemesis == "swarm" and "nemesis" not in options.given
        )

    def _list_suitable_topologies(self) -> tuple[Topology, ...]:
        """Return the system's topologies on which the nemesis can run."""
        record, suitable = self.build_test_record(self.workloads[0], 0), []
        for topology in list_topologies(self.system):
            with suppress(NemesisError):  # if none suits it, the plan's own topology reports the error
                build_test(msgspec.structs.replace(record, **topology.build_spec_fields()))
                suitable.append(topology)
        return tuple(suitable)

    def build_test_record(self, workload: str, seed: int) -> TestRecord:
        """Build the `TestRecord` that describes the run of one workload with one seed.

        If the plan does not specify the request rate or a system setting, a random value is derived from the
        seed. So are `drawn_fields`, among the values for which the system promises the workload.
        """
        if self.is_quick:
            return self._build_quick_record(workload, seed)
        record = self._build_record_with_own_nemesis(workload, seed)
        return self._draw_faults(record) if self.draws_plans else record

    def simulate(self, workload: str, seed: int) -> SimulatedRun:
        """Run one seed. If a drawn plan tested nothing, the seed runs again under `nemesis`."""
        return self._simulate_and_count(workload, seed)[0]

    def _simulate_and_count(self, workload: str, seed: int) -> tuple[SimulatedRun, dict[str, int]]:
        record = self.build_test_record(workload, seed)
        if self.is_quick:  # another seed costs no more than a second try
            return simulate_seed(record), {}
        played, counts = simulate_seed(record), {"named plan": 1} if record.nemesis != self.nemesis else {}
        for replaced, fallback in self._iter_fallbacks(workload, record):
            if not has_tested_nothing(played):
                break
            played, counts = simulate_seed(fallback), {f"{replaced} that tested nothing": 1}
        return played, counts

    def _iter_fallbacks(self, workload: str, record: TestRecord) -> Iterator[tuple[str, TestRecord]]:
        """Yield the runs that may replace a seed's run in turn, each with a name for the one before it."""
        if record.nemesis != self.nemesis:
            record = self._build_record_with_own_nemesis(workload, record.seed)
            yield "named plan", record
        if self.retries_longer:
            longer = msgspec.structs.replace(record, time_limit=4 * record.time_limit)
            yield "short run", longer
            if not (record.interval or record.plan.interval):
                yield "dense run", msgspec.structs.replace(longer, interval=record.time_limit)

    def _build_quick_record(self, workload: str, seed: int) -> TestRecord:
        record = self._draw_quick_faults(seed)._build_record_with_fixed_topology(workload, seed)
        if not self.topologies:
            return record
        chosen = quick.choose_topology(seed).build_spec_fields() | {"reads": quick.choose_reads(seed)}
        fields = {name: value for name, value in chosen.items() if name in self.drawn_fields}
        drawn = msgspec.structs.replace(record, **fields)
        promises = registry.create_system(self.system).promises(drawn.build_system_options(drawn.nodes))
        return drawn if workload in promises else msgspec.structs.replace(drawn, reads=record.reads)

    def _draw_quick_faults(self, seed: int) -> SweepPlan:
        faults = load_plan(self.nemesis)
        if self.interval or self.fault_duration or self.moment or not faults.has_only_options:
            return self
        timing = quick.draw_timing(Random(f"{seed}/quick"))
        return msgspec.structs.replace(
            self,
            nemesis=quick.choose_nemesis(self.nemesis, faults, seed) if self.nodes >= 3 else self.nemesis,
            interval=timing.interval,
            fault_duration=timing.fault_duration,
            time_limit=self.time_limit or timing.time_limit,
        )

    def _draw_faults(self, record: TestRecord) -> TestRecord:
        """Return `record` with a drawn plan, unless the options or the workload need another timing."""
        test = build_test(msgspec.structs.replace(record, nemesis="all"))
        system, options = test.system, test.options
        is_timed = self.moment or self.interval or self.fault_duration
        if is_timed or test.workload.long_fault_seconds(system, options):
            return record
        # Without FREE_TIMING, no seed is drawn without faults.
        available = registry.create_world(record.world).capabilities | {
            EQUAL_NODES,
            ONE_VERSION,
            VIRTUAL_TIME,
        }
        space = FaultSpace(
            kinds={kind: 1 for kinds in test.nemesis.asked for kind in kinds},
            failover_seconds=system.get_fault_duration_seconds(options),
            nodes=min(options.servers, len(test.nodes)),
            has_leader=type(system).fetch_leader_node is not System.fetch_leader_node,
            can_transfer_leadership=can_transfer_leadership(system),
            excluded=list_impossible_plans(available),
            operations=list_maintenance_operations(system, options),
            shrinking_operations=system.shrinking_operations,
            moments=system.search_space.moments,
        )
        drawn = PlanSampler(space, Random(f"{record.seed}/plan")).draw()
        if drawn.plan.mixture or TURNS_MIN * max(drawn.intervals) > record.time_limit:
            return record
        name = "-".join((test.workload.name, *drawn.names))
        return msgspec.structs.replace(record, nemesis=format_plan(drawn.plan), name=name)

    def _build_record_with_own_nemesis(self, workload: str, seed: int) -> TestRecord:
        record = self._build_record_with_fixed_topology(workload, seed)
        if not self.topologies:
            return record
        system, name = registry.create_system(self.system), workload_of(workload).name
        modes = READ_MODES if system.topologies else ("consistent", *system.search_space.reads)
        candidates = draw_candidates(self.topologies, Random(f"{seed}/topology/{workload}"))
        for fields in (one for one in candidates if one["reads"] in modes):
            drawn = msgspec.structs.replace(record, **{field: fields[field] for field in self.drawn_fields})
            if drawn.datacenters == fields["datacenters"] and name in system.promises(
                drawn.build_system_options(drawn.nodes)
            ):
                return self._set_time_limit(drawn)
        return record

    def _build_record_with_fixed_topology(self, workload: str, seed: int) -> TestRecord:
        random = Random(f"{seed}/knobs")
        system = registry.create_system(self.system)
        if self.is_quick:
            knobs: Mapping[str, str] = draw_quick_settings(random, has_tiny_sizes=True, is_simulated=True)
        else:
            knobs = system.draw_random_settings(random)
        rates = [*workload_of(workload).sweep_rates] or system.search_space.rates or RATES
        if self.is_quick:
            rates = [*workload_of(workload).sweep_rates[:1]] or quick.RATES
        fields = msgspec.structs.asdict(self) | {
            "seed": seed,
            "world": SIMULATED_WORLD,
            "workload": workload,
            "nodes": generate_node_names(self.nodes, self.datacenters),
            "rate": self.rate or min(random.choice(rates), self.rate_max or max(rates)),
            "time_limit": self.time_limit or workload_of(workload).time_limit,
            "extra": {**knobs, **self.extra},
        }
        spec = add_join_settings(
            Spec(**{name: fields[name] for name in fields if name in Spec.__struct_fields__})
        )
        drawn = [name for name in spec.extra if name not in self.extra]
        record = new_test_record(spec)
        return self._set_time_limit(msgspec.structs.replace(record, drawn=drawn))

    def _set_time_limit(self, record: TestRecord) -> TestRecord:
        return msgspec.structs.replace(record, time_limit=self.time_limit or find_default_time_limit(record))


def has_tested_nothing(played: SimulatedRun) -> bool:
    """Return whether a run is `unknown` only because its faults missed, or it has too little evidence."""
    results = played.results
    doubts = {one.checker for one in results.verdicts if one.valid == "unknown"}
    doubts |= {one.kind for one in results.problems}
    if any(one.code == "final-operations-failed" for one in results.problems):
        return False  # a node did not answer after the heal, which another run must not hide
    return results.outcome == "unknown" and bool(doubts) and doubts <= _LACKS_OF_EVIDENCE


class SeedResult(msgspec.Struct, frozen=True):
    """The result of simulating one seed with one workload."""

    workload: str
    seed: int
    outcome: Outcome
    shown: str | None
    """The failure signature (`RunResult.shown`), or a description of the simulator's own crash."""
    summary: str
    scenario: Scenario | None
    """The run's scenario, if it showed a failure or an allowed anomaly."""
    operations: int
    reached: dict[str, int]
    """The number of effective faults and departures of each kind."""
    virtual_seconds: float
    seconds: float
    coverage: LineCoverage = {}
    """Empty unless the plan asks for coverage."""
    symptom: str | None = None
    """The English name of `key`."""
    key: str | None = None
    """The key under which a sweep groups the failure (`RunResult.key`)."""
    place: ViolationPlace | None = None
    """Where a core has failed."""

    @property
    def failure(self) -> str | None:
        """A short name for the run's failure, such as "invalid: linearizable".

        It is None if the run was valid, or showed only an allowed anomaly.
        """
        return None if self.outcome in KEPT else self.shown


def run_seed(plan: SweepPlan, workload: str, seed: int) -> SeedResult:
    """Simulate one seed in this process. An exception in the simulator counts as a failure."""
    return run_seed_with_history(plan, workload, seed).result


class SeedResultWithHistory(NamedTuple):
    """A seed's result, together with the run's history and verdicts."""

    result: SeedResult
    played: SimulatedRun | None
    """None if the simulator raised an exception, and for a core."""

    @property
    def record(self) -> TestRecord | None:
        return None if self.played is None else self.played.record


def run_seed_with_history(plan: SweepPlan, workload: str, seed: int) -> SeedResultWithHistory:
    """Simulate one seed like `run_seed`, but also return the history and the verdicts."""
    began = time.monotonic()
    try:
        if workload in CORES:
            size = CORES[workload].batch
            result = run_core(CoreBatch(workload, seed * size, size, plan.bug))
            return SeedResultWithHistory(msgspec.structs.replace(result, seed=seed), None)
        with measure_coverage() if plan.coverage else nullcontext(LineCoverage()) as coverage:
            played, plans = plan._simulate_and_count(workload, seed)
    except Exception as error:
        summary = "".join(traceback.format_exception(error)[-3:])
        failure = f"simulator: {type(error).__name__}"
        return SeedResultWithHistory(
            _make_crash_result(workload, seed, failure, summary, time.monotonic() - began), None
        )
    # Dense faults may leave a short run too little evidence. That is no pass, but no fault of the system.
    shown = None if plan.is_quick and has_tested_nothing(played) else played.shown
    result = SeedResult(
        workload,
        seed,
        played.results.outcome,
        shown,
        played.results.summary,
        played.scenario if shown else None,
        played.results.operations,
        count_faults(played) | plans,
        played.seconds,
        time.monotonic() - began,
        coverage,
        played.symptom,
        played.key,
    )
    return SeedResultWithHistory(result, played)


def run_core(batch: CoreBatch) -> SeedResult:
    """Simulate a batch of a core. The result has the seed that failed, or else the batch's first."""
    began = time.monotonic()
    failure = simulate_core(batch)
    summary = f"{batch.size} seeds of the core's own simulator broke no rule"
    seconds = time.monotonic() - began
    passed = SeedResult(batch.workload, batch.first, "valid", None, summary, None, 0, {}, 0.0, seconds)
    if failure is None:
        return passed
    return msgspec.structs.replace(
        passed,
        seed=failure.seed,
        outcome="invalid",
        shown=f"invalid: {failure.rule}",
        summary=failure.message,
        key=join_key("broken-invariant", failure.rule),
        place=failure.place,
    )


def make_worker_death_result(workload: str, seed: int, summary: str, seconds: float) -> SeedResult:
    """Return a failed `SeedResult` for a seed whose simulator process died before it reported a result."""
    return _make_crash_result(workload, seed, "simulator: its process died", summary, seconds)


def _make_crash_result(workload: str, seed: int, failure: str, summary: str, seconds: float) -> SeedResult:
    return SeedResult(workload, seed, "unknown", failure, summary, None, 0, {}, 0.0, seconds)


def count_faults(run: SimulatedRun) -> dict[str, int]:
    """Count, by type, the run's faults that took effect, including the simulator's packet and disk faults."""
    faults = [fault for fault in run.scenario.faults if is_fault_start(fault.f)]
    counts = Counter(
        fault.kind for fault in faults if decode_record(fault.kind, fault.value).has_taken_effect
    )
    counts.update(departed.kind for departed in run.scenario.departures)
    counts.update({"core": bool(run.scenario.left_out)})
    counts.update({"start-up": bool(run.scenario.startup)})
    counts.update({"trap sprung": run.traps_sprung})
    return {what: count for what, count in counts.items() if count}
