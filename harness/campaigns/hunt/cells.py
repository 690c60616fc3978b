"""Turns the cells of the checklist into trials.

`--trials` counts cells too. With `--fault-duration`, every cell's fault has that length, unless a failover
must go on to decide `[available]`, and the leader's successor is not hit. `--time-limit` shortens the faults,
and leaves the long ones out if it has no room for 45 s. A cell has one workload: an application's own
operations, or else one that shows lost writes.

Rules
-----
1. A cell is an ordinary trial with one kind of fault and the default settings. Nothing else restarts before
   its recovery is judged. Its load is light, unless it tests a failover (`harness.campaigns.hunt.failovers`).
2. An application has a row for each service. Equal nodes have the rows "leader" and "follower", or else one
   row each. The rows of failovers are called "each leader", "each node" or "each SERVICE".
3. One replica of a store has its long outage under the highest load that the system serves. It thus falls
   behind the others' log, and must catch up.
4. The user's options hold. A cell that they or `survives` rule out is not tested, and has a reason.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness import assembly
from splitbrain.harness.campaigns.hunt import failovers
from splitbrain.harness.campaigns.hunt.callers import map_ports
from splitbrain.harness.campaigns.hunt.columns import (
    COLUMNS,
    CRASH,
    CUT_OFF,
    FAILOVER_COLUMNS,
    LONG_OUTAGE,
    LONG_SECONDS_MIN,
    TWO_STEPS,
    Column,
)
from splitbrain.harness.campaigns.hunt.draw import RATE_MAX, force_plan, has_unsupported_power_cuts
from splitbrain.harness.campaigns.hunt.space import TrialSpace, fill_in_options
from splitbrain.harness.campaigns.night.plan import PlanError, Trial, build_entry, build_trial
from splitbrain.harness.faults.kinds import KILL, KINDS, FaultKind, get_fault_kind
from splitbrain.harness.faults.plan import FaultOption, FaultPlan, Links, NemesisError, PlannedFault, Trigger
from splitbrain.harness.options import WrongOption, resolve
from splitbrain.harness.records.options import map_services
from splitbrain.harness.run.capacity import UTILIZATION
from splitbrain.harness.run.starvation import compute_conclusive_seconds
from splitbrain.harness.store.checklist import FAILOVER_PREFIX, Cell
from splitbrain.harness.store.chosen_load import OPERATIONS_MIN
from splitbrain.harness.store.trial_records import MeasuredLoad
from splitbrain.harness.systems.addresses import explain_fixed_addresses
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds.catalogue import get_world_traits

CHECKLIST = "checklist"
"""The name of a cell's plan."""

_OTHER_PROTOCOLS = {
    2181: "ZooKeeper's protocol",
    3306: "MySQL's protocol",
    5432: "PostgreSQL's protocol",
    5672: "AMQP",
    9092: "Kafka's protocol",
    27017: "MongoDB's protocol",
}
"""The usual ports of the protocols that `request:error` does not speak."""
_NODES = 3
_RATE_PER_NODE = 10.0
_QUEUE_SHARE_MAX = 0.2
"""The part of its timeout for which a request may wait behind those of the other clients."""
_BEFORE_SECONDS, _AFTER_SECONDS = 3.0, 4.0
"""The least time with operations before a fault, and after it. A slow system gets more."""
_TAKEOVER_SECONDS_MIN = 30.0
"""How long a failover is awaited, however short a time the system declares."""
_FAILOVERS = 1.25
"""How many of the system's times for a failover a fault lasts at least."""


class Row(NamedTuple):
    """A service, a node or a role. Its name is the target of its faults, unless it has `turns`."""

    name: str
    nodes: tuple[str, ...] = ()
    """Empty for a role."""
    callers: tuple[str, ...] = ()
    """The nodes of the services that may call it."""
    is_front: bool = False
    """Whether it is the service of an application that gets the clients' requests."""
    turns: tuple[str, ...] = ()
    """The victims of a failover's faults, one after the other."""
    workload: int = 0
    """The position of its workload in `CellBuilder.workloads`."""


class _Timing(NamedTuple):
    start: float
    duration: float
    """That of each turn. A takeover ends a fault sooner."""
    time_limit: float


class CellBuilder:
    """The rows of one hunt's checklist, and the size and load that their trials share."""

    def __init__(self, space: TrialSpace, long_seconds: float) -> None:
        self._space, self._long_seconds = space, long_seconds
        self.workloads = failovers.rank_workloads(space.workloads)[: 2 * failovers.WORKLOADS]
        sizes = sorted(space.nodes, key=lambda count: (0 < (count or 0) < _NODES, abs((count or 0) - _NODES)))
        self._given = fill_in_options(space.given, nodes=sizes[0])
        self._tests = [
            assembly.build_test(resolve.build_test_record(self._given, name, "none"))
            for name in self.workloads
        ]
        self._test, self._roles = self._tests[0], self._tests[0].options.roles
        self._is_application = get_profile(self._test.workload).drives_application
        self._hosts = {*self._test.nodes}.union(*self._roles.services.values())
        self._ports = map_ports(self._given)
        self.loads: dict[str, MeasuredLoad] = {}
        """What trials have measured under each workload. Until then, a system file's cells measure it."""
        options = self._test.options
        self._services = map_services(options.nodes, self._roles)
        self.are_equal = not any(self._services.values())
        self._has_leader = space.has_leader and min(options.servers, len(options.nodes)) > 1
        self.rows = [*self._iter_failover_rows(), *self._iter_rows()]
        self._lagging_row = self._find_lagging_row()

    def _iter_failover_rows(self) -> Iterator[Row]:
        replicas = failovers.map_replicas(self._test, are_equal=self.are_equal)
        leaders = failovers.LEADERS[: 1 if self._given.fault_duration else None]  # a run skips the second
        rows = [Row(FAILOVER_PREFIX + "leader", turns=leaders)] * self._has_leader
        if not (self._has_leader and self.are_equal and len(replicas) == 1):
            for name in sorted(replicas, key=[*self._space.callers, *replicas].index):
                nodes = replicas[name]
                is_front = nodes[0] in self._roles.requests_to and not self.are_equal
                rows.append(Row(FAILOVER_PREFIX + name, nodes, is_front=is_front, turns=nodes))
        for row in rows:
            for position, workload in enumerate(self.workloads):
                suffix = f" ({workload})" * (len(self.workloads) > 1)
                yield row._replace(name=row.name + suffix, workload=position)

    def _iter_rows(self) -> Iterator[Row]:
        options, services, fronts = self._test.options, self._services, self._roles.requests_to
        yield from [Row("leader")] * self._has_leader
        if not self.are_equal:
            for name in dict.fromkeys([*self._space.callers, *services.values()]):
                nodes = tuple(node for node in services if services[node] == name)
                callers = (node for node in services if services[node] in self._space.callers.get(name, ()))
                yield Row(name, nodes, tuple(callers), nodes[0] in fronts)
        elif self._has_leader:
            yield Row("follower")
            agents = options.split_by_datacenter()[0].nodes[options.servers :]
            yield from (Row(node, (node,)) for node in agents[:1])
        else:
            yield from (Row(node, (node,), is_front=node in fronts) for node in options.nodes)

    def _find_lagging_row(self) -> str | None:
        """Return the row of the replica that falls behind. More of them would fill the machine."""
        is_simulated = get_world_traits(self._given.world).is_simulated
        # The load would leave an application's workers a backlog, and takes the simulator minutes.
        if self._is_application or is_simulated or not self._test.workload.writes_steadily:
            return None
        if self._has_leader:
            return "follower" if self.are_equal else "leader"
        replicas = failovers.map_replicas(self._test, are_equal=self.are_equal)
        # A fixed primary is usually the first node.
        return next((nodes[-1] for nodes in replicas.values() if self.are_equal), None)

    def has_highest_load(self, row: Row, column: Column) -> bool:
        """Return whether the cell is the long outage after which a replica must catch up."""
        return column is LONG_OUTAGE and row.name == self._lagging_row and not self._given.rate

    def list_columns(self, row: Row) -> list[Column]:
        """Return the faults that mean something for the row, whether or not they can be tested."""
        if row.turns:
            return [*FAILOVER_COLUMNS[: None if row.workload < failovers.WORKLOADS else 1]]
        return [column for column in (*COLUMNS, TWO_STEPS) if self.is_meaningful(row, column)]

    def is_meaningful(self, row: Row, column: Column) -> bool:
        if column is TWO_STEPS:
            return self._has_leader and 1 < len(row.nodes) < len(self._test.nodes)
        # Equal nodes have their own protocol, in which no peer sends errors or waits for another's start.
        has_spared_callers = len(self._hosts) > len(self._test.nodes) == 1
        may_be_called = has_spared_callers or (column.needs_requests and row.name in self._services.values())
        if column.restarts_callers or column.needs_requests:
            return bool(row.callers) or (may_be_called and not row.is_front)
        kind = get_fault_kind(column.kind)
        if any(one.milder_kind is kind and not self._must_use_milder(one) for one in KINDS.values()):
            return False
        return len(self._hosts) > 1 or not (kind.cuts or kind.changes_addresses)

    def _must_use_milder(self, kind: FaultKind) -> bool:
        """Return whether the world has only the kind's `milder_kind`, which otherwise adds nothing."""
        capabilities, milder = self._space.capabilities, kind.milder_kind
        return milder is not None and milder.needs <= capabilities and not kind.needs <= capabilities

    def explain_exclusion(self, row: Row, column: Column) -> str:
        """Return why the system's declarations or the user's timing rule the cell out, or ""."""
        test, survival, kind = self._test, self._space.survival, get_fault_kind(column.kind)
        given, timing, nodes = self._given, self._choose_timing(row, column), row.nodes or test.nodes
        value = {"action": column.variant} if column.variant else None
        survivors = survival.list_survivors(test.nodes, kind.name, value)
        is_short = column.seconds is None and not row.turns and timing.duration < LONG_SECONDS_MIN
        is_alone = len(test.nodes) == 1 and not test.options.client
        fixed, long = explain_fixed_addresses(test.system, test.options), f"{LONG_SECONDS_MIN:g} s"
        has_no_room = timing.start + timing.duration * _count_turns(row) > timing.time_limit
        needs_others = column.restarts_callers or column.needs_requests or kind.affects_only_links
        has_no_peer = kind.affects_only_links and len(survivors) <= max(1, len(row.nodes) * (not row.turns))
        port = next((self._ports.get(self._services[node], 0) for node in row.nodes), 0)
        needs_port, protocol = column.needs_requests or column.links != "all", _OTHER_PROTOCOLS.get(port or 0)
        has_fragile_callers = column.restarts_callers and not survival.list_survivors(row.callers, KILL.name)
        is_unpromised = has_unsupported_power_cuts(FaultPlan((PlannedFault(kind.name),)), test)
        reasons = (
            (
                timing.time_limit < _BEFORE_SECONDS,
                f"it needs a --time-limit of at least {_BEFORE_SECONDS:g} s",
            ),
            (has_no_room, "--time-limit has no room for --fault-duration"),
            (is_short and not given.fault_duration, f"--time-limit has no room for a fault of {long}"),
            (is_short and column is LONG_OUTAGE, f"--fault-duration is less than {long}"),
            (is_alone and needs_others, "the other services get no faults; add them to `services`"),
            (
                not survivors or {*row.nodes} - {*survivors},
                f"`survives` does not list the fault `{kind.name}`",
            ),
            (has_no_peer, f"`survives` covers {kind.name} on no other node"),
            (has_fragile_callers, "`survives` does not cover a kill of its callers"),
            (is_unpromised, "the system promises nothing after a power cut"),
            (kind.is_graceful, self._space.left_out.get(kind.name)),
            (
                needs_port and port is None and not row.is_front,
                "it has no `port`, so it is taken not to listen",
            ),
            (column.needs_requests and protocol, f"{protocol} gets no error responses"),
            *((kind.changes_addresses, fixed.get(node)) for node in nodes),
        )
        return next((why for holds, why in reasons if holds and why), "")

    def estimate_seconds(self, row: Row, column: Column) -> float:
        """Return the real time of a cell's main phase. A failover's includes the recoveries between turns."""
        timing = self._choose_timing(row, column)
        turn = self._given.fault_duration or min(timing.duration, self._space.fault_seconds)
        first = self._get_first_turn_seconds(row, column)
        expected = timing.start + len(row.turns) * (turn + 2 * _AFTER_SECONDS) + first
        return (expected if row.turns else timing.time_limit) / self._test.options.speed

    def build_trial(self, row: Row, column: Column, seed: int) -> Trial:
        """Return the cell's trial. Raises PlanError if the world or the system cannot have its fault."""
        timing, workload = self._choose_timing(row, column), self.workloads[row.workload]
        load = self.loads.get(workload)
        options = fill_in_options(
            self._given,
            time_limit=timing.time_limit,
            rate=self._choose_rate(row, column),
            op_timeout=load and load.operation_timeout,
        )
        try:
            trial = build_trial(force_plan(options, self._plan(row, column, timing)), workload, seed)
            if (entry := trial.entry).state != "planned":
                # The user wrote no plan, so give the reason that `--nemesis=KIND` would get.
                plain = force_plan(options, FaultPlan((FaultOption(column.kind),)))
                raise PlanError(build_entry(plain, workload, seed).reason or entry.reason)
        except (WrongOption, NemesisError) as error:
            raise PlanError(str(error)) from error
        entry.plan_names, entry.cell = [CHECKLIST], Cell(row.name, column.name)
        return trial

    def _plan(self, row: Row, column: Column, timing: _Timing) -> FaultPlan:
        trigger = Trigger(start=timing.start, is_start_movable=True)
        if row.turns:
            least = self._given.fault_duration
            first, *later = failovers.plan_turns(column, row.turns, timing.duration)
            longer = min(self._get_first_turn_seconds(row, column), timing.duration)
            first = replace(first, trigger=trigger, min_duration=least or longer or None)
            return FaultPlan((first, *(replace(fault, min_duration=least) for fault in later)))
        fault = PlannedFault(
            column.kind,
            row.nodes or (row.name,),
            tuple(column.variant.split()),
            trigger=trigger,
            duration=None if self._given.fault_duration else timing.duration,
        )
        if column is TWO_STEPS:
            half = Trigger(during="cut", start=timing.duration / 2)
            first = replace(fault, victims=(), links=Links(("leader",), (row.name,)), name="cut")
            return FaultPlan((first, PlannedFault(column.kind, ("same",), trigger=half)))
        if not column.restarts_callers:
            return FaultPlan((fault,))
        step = min(1.0, _round(timing.duration / 10))
        callers = tuple(self._space.survival.list_survivors(row.callers, KILL.name))
        restart = PlannedFault(
            KILL.name, callers, trigger=Trigger(during="outage", start=step), duration=step
        )
        return FaultPlan((replace(fault, name="outage"), restart))

    def _get_first_turn_seconds(self, row: Row, column: Column) -> float:
        """Return how long a row's first fault must last, for the workload's bound and for `[available]`."""
        test, promise = self._tests[row.workload], self._roles.available
        tests_promise = promise and promise.without and promise.adds_faults and column is CUT_OFF
        promised = promise.within_seconds + _AFTER_SECONDS if promise and tests_promise else 0.0
        detection = test.workload.long_fault_seconds(test.system, test.options) or 0.0
        return max(promised * (row.workload == 0), math.ceil(_FAILOVERS * detection))

    def _choose_rate(self, row: Row, column: Column) -> float | None:
        """Return None if the run has to measure what the system can take.

        A failover has the load of an ordinary run, so that writes are in flight when its fault hits.
        """
        test = self._tests[row.workload]
        rate, load = max(self._space.rates, default=test.workload.rate), self.loads.get(test.workload.name)
        if self.has_highest_load(row, column) and (load or not self._space.is_described):
            return self._choose_highest_rate(test, load)
        if not row.turns:
            rate = min(rate, *self._space.rates, _RATE_PER_NODE * min(_NODES, len(test.options.client_nodes)))
        if self._given.rate or load is None:
            return self._given.rate or (None if self._space.is_described else rate)
        has_backlog = self._is_application and not row.turns  # its workers must catch up after a long fault
        return _round(min(rate, UTILIZATION * load.capacity / (1 + has_backlog)))

    def _choose_highest_rate(self, test: Test, load: MeasuredLoad | None) -> float:
        """Return a rate that keeps all clients busy, unless their requests would then risk their timeout.

        Each client waits for its response, so the system sets the pace. The measured capacity is often far
        lower, because a hunt's first trials start together.
        """
        highest = max(self._space.rates, default=RATE_MAX / test.options.speed)
        if load and test.concurrency / load.capacity > _QUEUE_SHARE_MAX * load.operation_timeout:
            highest = min(highest, load.capacity)
        return _round(highest)

    def _choose_timing(self, row: Row, column: Column) -> _Timing:
        given, rate, turns = self._given, self._choose_rate(row, column), _count_turns(row)
        needed_seconds = OPERATIONS_MIN / (rate or math.inf)
        start = float(math.ceil(min(max(needed_seconds, _BEFORE_SECONDS), 4 * _BEFORE_SECONDS)))
        duration = given.fault_duration or self._choose_duration(row, column)
        if given.time_limit:
            margin = _round(min(_BEFORE_SECONDS, given.time_limit / 4))
            room = round((given.time_limit - 2 * margin) / turns, 2)
            return _Timing(margin, given.fault_duration or min(duration, room), given.time_limit)
        if self._is_application:  # the workers' time for the fault's backlog must not count against `within`
            load = self.loads.get(self.workloads[row.workload])
            share = min(rate / load.capacity, UTILIZATION) if rate and load else UTILIZATION
            after = max(_AFTER_SECONDS, duration * share / (1 - share) * (len(self._test.nodes) > 1))
        else:  # only the recovery phase probes a silent node, so it must begin well before its time is over
            recovery_seconds = self._test.system.get_max_recovery_seconds(self._test.options)
            after = min(max(_AFTER_SECONDS, needed_seconds), recovery_seconds / 2)
        return _Timing(start, duration, float(math.ceil(start + turns * duration + after)))

    def _choose_duration(self, row: Row, column: Column) -> float:
        failover = max(
            math.ceil(_FAILOVERS * self._space.fault_seconds), self._get_first_turn_seconds(row, column)
        )
        duration = column.seconds or self._long_seconds
        if row.turns:  # a declared time may be a guess, but a system that stalls must not hold the trial
            declared = self._roles.failover_seconds or math.inf
            duration = min(self._long_seconds, max(_TAKEOVER_SECONDS_MIN, 4 * declared))
        if (
            column is CRASH
            and (promise := self._roles.available)
            and {*promise.without} & {row.name, *row.nodes}
        ):
            conclusive = math.ceil(compute_conclusive_seconds(promise.within_seconds))
            duration = max(duration, min(conclusive, self._long_seconds))
        return max(duration, failover * column.outlasts_failover * (1 + (column is TWO_STEPS)))


def _count_turns(row: Row) -> int:
    return len(row.turns) or 1


def _round(number: float) -> float:
    return float(f"{number:.2g}")
