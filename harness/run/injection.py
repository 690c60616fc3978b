"""Performs the nemesis's operations for a run, and adds what the run observed to their completions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds import KINDS, decode_record, get_fault_kind
from splitbrain.harness.faults.kinds.links import DROPPED
from splitbrain.harness.faults.kinds.record import SPARED_SERVICES
from splitbrain.harness.faults.operations import (
    AWAIT_MOMENT,
    SCRIPT_CALL,
    is_fault_operation,
    is_fault_start,
    list_fault_operations,
    parse_fault_name,
)
from splitbrain.harness.faults.timeline import (
    PLANNED,
    find_last_heal_time_ns,
    list_injected_faults,
)
from splitbrain.harness.generator import Operation, nanoseconds
from splitbrain.harness.generator.core import identify_fault
from splitbrain.harness.history import History, Op
from splitbrain.harness.run.audit import FaultVerifier
from splitbrain.harness.run.interpreter import PartialInjectionError
from splitbrain.harness.run.leaders import LeaderPoller
from splitbrain.harness.systems.lookups import LeaderLookup
from splitbrain.harness.test import Environment, Package
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.cluster import ClusterWithSlowRestarts, ClusterWithSparedServices
from splitbrain.harness.worlds.fast_loop import convert_real_to_loop_seconds
from splitbrain.harness.worlds.instants import VirtualTimeLoop


@dataclass(eq=False)
class _Step:
    """A nemesis operation that is under way."""

    began: float
    """The event loop's time."""
    plans: list[tuple[float, str, Any]] = field(default_factory=list)
    """The operation's own `Environment.plans`."""
    is_overlapped: bool = False
    """Whether another fault has started or stopped meanwhile."""


class FaultInjector:
    """The component that injects a run's faults, verifies them, and tracks which kinds have taken effect."""

    def __init__(
        self,
        package: Package,
        environment: Environment,
        now: Callable[[], int],
        on_bug: Callable[[str], None],
    ) -> None:
        self.extend_deadline: Callable[[int, Hashable], None] = lambda nanoseconds, cause: None
        """Gets the time that a fault has waited for its moment, and that fault's key."""
        self._package = package
        self._environment = environment
        self._leaders = LeaderPoller(
            environment.system, environment.cluster, environment.options, now, on_bug, environment.roster
        )
        self._audit = FaultVerifier(environment.cluster, environment.active)
        cluster = environment.cluster
        self._spared = (
            cluster.list_spared_services() if isinstance(cluster, ClusterWithSparedServices) else ()
        )
        self._events: list[Op] = []
        self._steps: dict[tuple[str, Hashable], _Step] = {}
        """The starts and stops that are under way, by function and key."""
        self._repeating: asyncio.Task[None] | None = None

    async def prepare_link_verification(self) -> None:
        """Find out which links deliver test packets, so that network faults can be verified later.

        Call it before the first operation. It does nothing if no fault of the run can affect links.
        """
        kinds = [KINDS[name] for name in self._package.kinds & KINDS.keys()]
        can_hold = "message order" in self._environment.cluster.capabilities
        if any(kind.affects_only_links or (kind.pauses and can_hold) for kind in kinds):
            await self._audit.record_working_links()

    async def inject(self, operation: Operation, timeout: float) -> Any:
        """Perform a nemesis operation, verify its effect, and return the value for its completion event.

        Raises InjectionError if the operation fails, has no effect, or takes more than `timeout` seconds.
        """
        if operation.f == AWAIT_MOMENT:
            return await self._await_moment(operation)
        if operation.f == SCRIPT_CALL:  # the test decides how long its request may take
            return await self._package.nemesis.invoke(self._environment, operation)
        step = _Step(asyncio.get_running_loop().time())
        if not is_fault_operation(operation.f):
            return await self._perform(operation, step, timeout)
        for other in self._steps.values():
            other.is_overlapped = step.is_overlapped = True
        self._steps[operation.f, operation.key] = step
        try:
            value = await self._perform(operation, step, timeout)
        finally:
            del self._steps[operation.f, operation.key]
        kind = parse_fault_name(operation.f)
        if is_fault_start(operation.f):
            self._leaders.on_fault_start(kind, operation.key)
            if (record := decode_record(kind, value)).moment:
                self.extend_deadline(nanoseconds(record.waited or 0), operation.key)
            return value
        self._leaders.on_fault_stop(kind, operation.key)
        if isinstance(value, dict) and (changes := self._leaders.take_leader_changes()):
            return {**value, "leaders": changes}
        return value

    async def _await_moment(self, watch: Operation) -> Any:
        """Perform an `await-moment`, which has its own timeout, and may lengthen the run."""
        loop = asyncio.get_running_loop()
        if not (longest := watch.value.get("lengthens run by")):
            return await self._package.nemesis.invoke(self._environment, watch)
        end = loop.time() + longest
        self.extend_deadline(nanoseconds(longest), watch.key)  # the run must not end meanwhile
        seen = await self._package.nemesis.invoke(self._environment, watch)
        self.extend_deadline(nanoseconds(loop.time() - end), watch.key)
        return seen

    async def _perform(self, operation: Operation, step: _Step, timeout: float) -> Any:
        environment = replace(self._environment.follow_members(), plans=step.plans)
        if is_fault_start(operation.f) and get_fault_kind(parse_fault_name(operation.f)).is_graceful:
            grace = max(map(environment.get_grace_seconds, environment.cluster.nodes))
            timeout += convert_real_to_loop_seconds(grace)
        if isinstance(environment.cluster, ClusterWithSlowRestarts):
            timeout += environment.cluster.restart_seconds
        dropped = await self._audit.count_dropped_packets(operation.f)
        try:
            async with asyncio.timeout(timeout) as limit:
                value = await self._package.nemesis.invoke(environment, operation)
                if is_fault_operation(operation.f) and isinstance(value, dict):
                    value = {**value, **await self._verify_injected_fault(operation, step, value)}
                    if dropped is not None:
                        value[DROPPED] = dropped
        except TimeoutError as error:
            if not limit.expired():  # a command on a node has a timeout and a message of its own
                raise InjectionError(str(error) or "one of its steps timed out") from error
            raise InjectionError(f"not done within {timeout:g} s") from None
        return value

    async def _verify_injected_fault(
        self, operation: Operation, step: _Step, value: dict[str, Any]
    ) -> dict[str, Any]:
        """Verify that the nemesis operation took effect, and return extra fields for its history event.

        "restarted" lists the nodes that the operation restarted, "lookups" has its queries for the current
        leader, and "unverified" says what could not be verified. Empty fields are left out.
        """
        cluster, f = self._environment.cluster, operation.f
        started = {*self._environment.started}
        self._environment.started.clear()
        if not is_fault_start(f) and get_fault_kind(parse_fault_name(f)).stop_starts != "none":
            started -= {*value.get("nodes", ())}
        acted = asyncio.get_running_loop().time()
        try:
            unverified = await self._audit.verify_fault(f, value, operation.key)
        except InjectionError as error:
            if not step.is_overlapped:
                step.plans[:] = [(step.began if "deposed" in value else acted, f, value)]
                raise PartialInjectionError(str(error), self._collect_replay_data(step)) from error
            unverified = f"another fault changed the cluster meanwhile, and {error}"
        observed = {
            "restarted": [
                node for node in cluster.nodes if node in started and cluster.is_process_running(node)
            ],
            "lookups": self._environment.lookups.drain_recorded_lookups(),
            "unverified": unverified,
            SPARED_SERVICES: self._spared if is_fault_start(f) else (),
        }
        return {name: found for name, found in observed.items() if found}

    def record_event(self, event: Op) -> None:
        """Remember a nemesis event, so that the injector can tell which faults are unfinished or had no
        effect."""
        self._events.append(msgspec.structs.replace(event, index=len(self._events)))

    def build_history(self) -> History:
        """Return the nemesis's events so far."""
        return History(list(self._events))

    def list_unfinished_operations(self) -> list[Operation]:
        """Return the nemesis's operations in progress. Their values describe what they have done so far."""
        unfinished: list[Operation] = []
        for begun, completed in self.build_history().nemesis:
            if completed is None:
                step = self._steps.get((begun.f, begun.fault_id), _Step(0.0))
                value = self._collect_replay_data(step, with_open_lookups=not unfinished)
                order = begun.value if begun.f == AWAIT_MOMENT and isinstance(begun.value, dict) else {}
                unfinished.append(
                    identify_fault(Operation(begun.f, order | value), begun.fault_id, begun.key)
                )
        return unfinished

    def _collect_replay_data(self, step: _Step, *, with_open_lookups: bool = False) -> dict[str, Any]:
        """Return what a replay needs in order to repeat a nemesis operation that is in progress.

        The result has the operation's planned steps, and the queries that were sent to find the leader.
        """
        plans = [[round(at - step.began, 9), f, value] for at, f, value in step.plans]
        lookups = self._environment.lookups.drain_recorded_lookups(with_open=with_open_lookups)
        return {PLANNED: plans, "lookups": lookups}

    def replay_leader_lookups(self, lookups: Sequence[LeaderLookup]) -> None:
        """Replay, in the background, the queries with which the recorded run asked the nodes who the leader
        is.

        Outside the simulator this does nothing, because only a simulated replay depends on them.
        """
        environment = self._environment
        if lookups and isinstance(asyncio.get_running_loop(), VirtualTimeLoop):
            self._repeating = asyncio.create_task(
                environment.lookups.replay_lookups(
                    lookups, environment.system, environment.cluster, environment.options
                )
            )

    def find_fault_free_time_ns(self) -> int | None:
        """Return the time since which no fault has been active, or None if one may still be active."""
        history = self.build_history()
        heal_ns = find_last_heal_time_ns(history)
        if heal_ns is None:
            return None
        # A stop may restart a node that has crashed, although no fault was active.
        restarts = (
            one.completed.time
            for one in list_fault_operations(history)
            if one.completed and (one.record.restarted or one.record.nodes)
        )
        return max([heal_ns, *restarts, *(fault.end_ns for fault in list_injected_faults(history))])

    def get_polled_leader(self) -> str | None:
        """Return the leader that the system has last named since the latest fault began."""
        return self._leaders.get_leader()

    def close(self) -> None:
        self._leaders.close()
        if self._repeating is not None:
            self._repeating.cancel()
