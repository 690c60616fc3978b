"""Turns the cells of the checklist into trials.

Rules
-----
1. A cell is an ordinary trial with one fault, the default settings and a light load. Nothing else restarts
   before its recovery is judged.
2. An application has a row for each service. Equal nodes have the rows "leader" and "follower", or else one
   row each.
3. The user's options hold. A cell that they or `survives` rule out is not tested, and has a reason.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import NamedTuple

from splitbrain.harness import assembly
from splitbrain.harness.faults.kinds import KILL, REQUEST, get_fault_kind
from splitbrain.harness.faults.plan import FaultOption, FaultPlan, NemesisError, PlannedFault, Trigger
from splitbrain.harness.hunt.columns import CRASH, LONG_OUTAGE, LONG_SECONDS_MIN, Column
from splitbrain.harness.hunt.draw import force_plan, has_unsupported_power_cuts
from splitbrain.harness.hunt.space import TrialSpace, fill_in_options
from splitbrain.harness.night.plan import PlanError, Trial, build_entry, build_trial
from splitbrain.harness.options import WrongOption, resolve
from splitbrain.harness.run.capacity import UTILIZATION
from splitbrain.harness.run.starvation import compute_conclusive_seconds
from splitbrain.harness.store.checklist import Cell
from splitbrain.harness.store.chosen_load import OPERATIONS_MIN
from splitbrain.harness.store.night import MeasuredLoad
from splitbrain.harness.systems.addresses import explain_fixed_addresses, is_fault_named
from splitbrain.harness.systems.options import map_services
from splitbrain.harness.test import Workload, get_traits
from splitbrain.harness.workload_profile import get_profile

CHECKLIST = "checklist"
"""The name of a cell's plan."""

_NODES = 3
_RATE_PER_NODE, _RATE_MAX = 10.0, 30.0
_UTILIZATION = 0.2
"""The share of a measured capacity that a cell uses."""
_STORE_RATE_MIN = 2.0
"""To reach this rate, a cell of a store may use as much of the capacity as any other run."""
_BASELINE_OPERATIONS = 30
_BASELINE_SECONDS_MIN, _BASELINE_SECONDS_MAX = 3.0, 12.0
_AFTER_SECONDS = 4.0
_TIME_LIMIT_MIN = 3.0
_FAILOVERS = 1.25
"""How many of the system's times for a failover a fault lasts at least."""


class Row(NamedTuple):
    """A service, a node or a role. Its name is the target of its faults."""

    name: str
    nodes: tuple[str, ...] = ()
    """Empty for a role."""
    callers: tuple[str, ...] = ()
    """The nodes of the services that may call it."""
    is_front: bool = False
    """Whether it is the service of an application that gets the clients' requests."""


class _Timing(NamedTuple):
    start: float
    duration: float
    time_limit: float


class CellBuilder:
    """The rows of one hunt's checklist, and the workload, size and load that their trials share."""

    def __init__(self, space: TrialSpace, long_seconds: float) -> None:
        self._space, self._long_seconds = space, long_seconds
        self.workload = min(space.workloads, key=_rank_workload)
        sizes = sorted(space.nodes, key=lambda count: count or 0)
        nodes = next((count for count in sizes if count and count >= _NODES), sizes[-1])
        self._given = fill_in_options(space.given, nodes=nodes)
        self._test = assembly.build_test(resolve.build_test_record(self._given, self.workload, "none"))
        self._is_application = get_profile(self._test.workload).drives_application
        self.load: MeasuredLoad | None = None
        """What a trial has measured. Until then, each cell of a system file measures for itself."""
        self.rows = [*self._iter_rows()]

    def _iter_rows(self) -> Iterator[Row]:
        options = self._test.options
        services = map_services(options.nodes, options.roles)
        has_leader = self._space.has_leader and min(options.servers, len(options.nodes)) > 1
        if has_leader:
            yield Row("leader")
        if any(services.values()):
            for name in dict.fromkeys([*self._space.callers, *services.values()]):
                nodes = tuple(node for node in services if services[node] == name)
                callers = (node for node in services if services[node] in self._space.callers.get(name, ()))
                yield Row(name, nodes, tuple(callers), nodes[0] in options.roles.requests_to)
        elif has_leader:
            yield Row("follower")
            agents = options.split_by_datacenter()[0].nodes[options.servers :]
            yield from (Row(node, (node,)) for node in agents[:1])
        else:
            yield from (Row(node, (node,)) for node in options.nodes)

    def is_meaningful(self, row: Row, column: Column) -> bool:
        if column.restarts_callers:
            return bool(row.callers)
        if column.needs_requests:
            # Equal nodes have their own protocol, in which no peer sends these errors.
            is_service = row.name in self._space.services.values()
            return bool(row.callers) or (is_service and not row.is_front)
        kind = get_fault_kind(column.kind)
        return len(self._test.nodes) > 1 or not (kind.cuts or kind.changes_addresses)

    def explain_exclusion(self, row: Row, column: Column) -> str:
        """Return why the system's declarations or the user's timing rule the cell out, or ""."""
        test, survival, kind = self._test, self._space.survival, get_fault_kind(column.kind)
        if why := self._explain_timing(column):
            return why
        nodes = row.nodes or test.nodes
        value = {"action": column.variant} if kind is REQUEST else None
        survivors = survival.list_survivors(test.nodes, kind.name, value)
        if not {*nodes} <= {*survivors} and (row.nodes or not survivors):
            return f"`survives` does not cover {kind.name}"
        if kind.affects_only_links and len(survivors) <= max(1, len(row.nodes)):
            return f"`survives` covers {kind.name} on no other node"
        if column.restarts_callers and not survival.list_survivors(row.callers, KILL.name):
            return "`survives` does not cover a kill of its callers"
        if kind.is_graceful and kind.name in self._space.left_out:
            return self._space.left_out[kind.name]
        if has_unsupported_power_cuts(FaultPlan((PlannedFault(kind.name),)), test):
            return "the system promises nothing after a power cut"
        fixed = explain_fixed_addresses(test.system, test.options) if kind.changes_addresses else {}
        return next((fixed[node] for node in nodes if node in fixed), "")

    def _explain_timing(self, column: Column) -> str:
        given, timing = self._given, self._choose_timing(column)
        if given.time_limit and given.time_limit < _TIME_LIMIT_MIN:
            return f"it needs a --time-limit of at least {_TIME_LIMIT_MIN:g} s"
        if timing.start + timing.duration > timing.time_limit:
            return "--time-limit has no room for --fault-duration"
        if column.seconds is not None or timing.duration >= LONG_SECONDS_MIN:
            return ""
        if not given.fault_duration:
            return f"--time-limit has no room for a fault of {LONG_SECONDS_MIN:g} s"
        return f"--fault-duration is less than {LONG_SECONDS_MIN:g} s" if column is LONG_OUTAGE else ""

    def estimate_seconds(self, column: Column) -> float:
        """Return the real time of a cell's main phase."""
        if self._test.is_simulated:
            return 0.0
        return self._choose_timing(column).time_limit / self._test.options.speed

    def build_trial(self, row: Row, column: Column, seed: int) -> Trial:
        """Return the cell's trial. Raises PlanError if the world or the system cannot have its fault."""
        test, timing = self._test, self._choose_timing(column)
        options = fill_in_options(
            self._given,
            time_limit=timing.time_limit,
            rate=self._choose_rate(),
            op_timeout=self.load.operation_timeout if self.load else None,
        )
        try:
            trial = build_trial(force_plan(options, self._plan(row, column, timing)), self.workload, seed)
            if (entry := trial.entry).state != "planned":
                # The user wrote no plan, so give the reason that `--nemesis=KIND` would get.
                plain = force_plan(options, FaultPlan((FaultOption(column.kind),)))
                raise PlanError(build_entry(plain, self.workload, seed).reason or entry.reason)
        except (WrongOption, NemesisError) as error:
            raise PlanError(str(error)) from error
        entry.plan_names, entry.cell = [CHECKLIST], Cell(row.name, column.name)
        entry.is_advisory = get_fault_kind(column.kind).changes_addresses and not any(
            is_fault_named(test.system, test.options, column.kind, node) for node in row.nodes or test.nodes
        )
        return trial

    def _plan(self, row: Row, column: Column, timing: _Timing) -> FaultPlan:
        fault = PlannedFault(
            column.kind,
            row.nodes or (row.name,),
            (column.variant,) if column.variant else (),
            name="outage" if column.restarts_callers else "",
            trigger=Trigger(start=timing.start, is_start_movable=True),
            duration=None if self._given.fault_duration else timing.duration,
        )
        if not column.restarts_callers:
            return FaultPlan((fault,))
        step = min(1.0, _round(timing.duration / 10))
        callers = tuple(self._space.survival.list_survivors(row.callers, KILL.name))
        trigger = Trigger(during=fault.name, start=step)
        return FaultPlan((fault, PlannedFault(KILL.name, callers, trigger=trigger, duration=step)))

    def _choose_rate(self) -> float | None:
        """Return None if the run has to measure what the system can take."""
        if self._given.rate:
            return self._given.rate
        usual = min(self._space.rates, default=self._test.workload.rate)
        rate = min(usual, _RATE_PER_NODE * len(self._test.options.client_nodes), _RATE_MAX)
        if self.load is not None:
            least = 0.0 if self._is_application else min(_STORE_RATE_MIN, UTILIZATION * self.load.capacity)
            return _round(min(rate, max(least, _UTILIZATION * self.load.capacity)))
        return None if self._space.is_described else rate

    def _choose_timing(self, column: Column) -> _Timing:
        given, rate = self._given, self._choose_rate()
        start = float(math.ceil(_BASELINE_OPERATIONS / (rate or _RATE_MAX)))
        start = min(max(start, _BASELINE_SECONDS_MIN), _BASELINE_SECONDS_MAX)
        duration = column.seconds or self._long_seconds
        if column.outlasts_failover:
            detection = self._test.workload.long_fault_seconds(self._test.system, self._test.options)
            duration = max(duration, math.ceil(_FAILOVERS * max(self._space.fault_seconds, detection or 0)))
        if column is CRASH and (promise := self._test.options.roles.available) and promise.without:
            conclusive = math.ceil(compute_conclusive_seconds(promise.within_seconds))
            duration = max(duration, min(conclusive, self._long_seconds))
        duration = given.fault_duration or duration
        if not given.time_limit:
            after = max(self._choose_seconds_after_heal(rate), self._estimate_catch_up_seconds(duration))
            return _Timing(start, duration, float(math.ceil(start + duration + after)))
        margin = _round(min(_BASELINE_SECONDS_MIN, given.time_limit / 4))
        if given.fault_duration:
            return _Timing(margin, duration, given.time_limit)
        return _Timing(margin, min(duration, round(given.time_limit - 2 * margin, 2)), given.time_limit)

    def _choose_seconds_after_heal(self, rate: float | None) -> float:
        """Give a slow store time for enough operations. Only the recovery phase probes a silent node, so
        that must begin well before the time to recover is over."""
        if self._is_application or not rate or rate * _AFTER_SECONDS >= OPERATIONS_MIN:
            return _AFTER_SECONDS
        return min(OPERATIONS_MIN / rate, self._test.system.get_max_recovery_seconds(self._test.options) / 2)

    def _estimate_catch_up_seconds(self, duration: float) -> float:
        """Return how long workers may need for a fault's backlog. That must not count against `within`."""
        if not (self._test.nodes[1:] and self._is_application):
            return 0.0
        rate = self._choose_rate()
        share = min(rate / self.load.capacity, UTILIZATION) if rate and self.load else UTILIZATION
        return duration * share / (1 - share)


def _rank_workload(name: str) -> tuple[bool, ...]:
    """Prefer an application's own operations, and then a quick workload that shows any lost write."""
    workload = assembly.find_workload(name)
    traits = get_traits(workload)
    return (
        not get_profile(workload).drives_application,
        workload.time_limit > Workload.time_limit,
        "lost write" not in traits.detects,
        not traits.detects,
        not traits.writes_steadily,
    )


def _round(number: float) -> float:
    return float(f"{number:.2g}")
