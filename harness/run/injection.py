"""Performs the nemesis's operations for a run, and adds what the run observed to their completions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds import KINDS, TERMINATE, get_fault_kind
from splitbrain.harness.faults.timeline import (
    DROPPED,
    PLANNED,
    SPARED_SERVICES,
    collect_fault_names,
    faults,
    find_last_heal_time_ns,
    is_fault_operation,
    is_fault_start,
    list_effective_faults,
    parse_fault_name,
)
from splitbrain.harness.generator import Operation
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


class FaultInjector:
    """The component that injects a run's faults, verifies them, and tracks which kinds have taken effect."""

    def __init__(
        self,
        package: Package,
        environment: Environment,
        now: Callable[[], int],
        on_bug: Callable[[str], None],
    ) -> None:
        self._package = package
        self._environment = environment
        self._leaders = LeaderPoller(
            environment.system, environment.cluster, environment.options, now, on_bug
        )
        self._audit = FaultVerifier(environment.cluster)
        cluster = environment.cluster
        self._spared = (
            cluster.list_spared_services() if isinstance(cluster, ClusterWithSparedServices) else ()
        )
        self._events: list[Op] = []
        self._began = 0.0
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
        self._environment.plans.clear()
        self._began = asyncio.get_running_loop().time()
        if operation.f == TERMINATE.start_operation_name:
            grace = max(map(self._environment.get_grace_seconds, self._environment.cluster.nodes))
            timeout += convert_real_to_loop_seconds(grace)
        if isinstance(self._environment.cluster, ClusterWithSlowRestarts):
            timeout += self._environment.cluster.restart_seconds
        dropped = await self._audit.count_dropped_packets(operation.f)
        try:
            async with asyncio.timeout(timeout) as limit:
                value = await self._package.nemesis.invoke(self._environment, operation)
                if is_fault_operation(operation.f) and isinstance(value, dict):
                    value = {**value, **await self._verify_injected_fault(operation.f, value)}
                    if dropped is not None:
                        value[DROPPED] = dropped
        except TimeoutError as error:
            if not limit.expired():  # a command on a node has a timeout and a message of its own
                raise InjectionError(str(error) or "one of its steps timed out") from error
            raise InjectionError(f"not done within {timeout:g} s") from None
        if is_fault_start(operation.f):
            self._leaders.on_fault_start(parse_fault_name(operation.f))
        elif is_fault_operation(operation.f):
            self._leaders.on_fault_stop(parse_fault_name(operation.f))
            if isinstance(value, dict) and (changes := self._leaders.take_leader_changes()):
                return {**value, "leaders": changes}
        return value

    async def _verify_injected_fault(self, f: str, value: dict[str, Any]) -> dict[str, Any]:
        """Verify that the nemesis operation `f` took effect, and return extra fields for its history event.

        "restarted" lists the nodes that the operation restarted, "lookups" has its queries for the current
        leader, and "unverified" says what could not be verified. Empty fields are left out.
        """
        cluster = self._environment.cluster
        started = {*self._environment.started}
        self._environment.started.clear()
        if not is_fault_start(f) and get_fault_kind(parse_fault_name(f)).stop_starts != "none":
            started -= {*value.get("nodes", ())}
        acted = asyncio.get_running_loop().time()
        try:
            unverified = await self._audit.verify_fault(f, value)
        except InjectionError as error:
            self._environment.plans[:] = [(self._began if "deposed" in value else acted, f, value)]
            raise PartialInjectionError(str(error), self._collect_replay_data()) from error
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

    def get_unfinished_operation(self) -> Operation | None:
        """Return the nemesis operation in progress, or None. Its value describes what it has done so far."""
        if len(self._events) % 2 == 0:
            return None
        return Operation(self._events[-1].f, self._collect_replay_data())

    def _collect_replay_data(self) -> dict[str, Any]:
        """Return what a replay needs in order to repeat the nemesis operation that is in progress.

        The result has the operation's planned steps, and the queries that it has sent to find the leader.
        """
        plans = [[round(at - self._began, 9), f, value] for at, f, value in self._environment.plans]
        return {PLANNED: plans, "lookups": self._environment.lookups.drain_recorded_lookups()}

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
            event.time
            for event in self._events
            if isinstance(event.value, dict) and (event.value.get("restarted") or event.value.get("nodes"))
        )
        return max([heal_ns, *restarts, *(fault.end_ns for fault in faults(history))])

    def list_ineffective_fault_kinds(self) -> list[str]:
        """Return the types of fault, such as "partition", that were requested but never took effect.

        A type is left out if it cannot be injected again, or if a second attempt could not work either. Call
        this method after all faults are healed, when their outcomes are known.
        """
        history = self.build_history()
        effective = collect_fault_names(list_effective_faults(history))
        # A disk that the system does not use stays unused.
        futile = collect_fault_names(
            [one for one in faults(history) if isinstance(one.value, dict) and "unwritten" in one.value]
        )
        candidates = (
            kinds & self._package.spare.keys() - futile
            for kinds in self._package.asked
            if not kinds & effective
        )
        return [min(kinds) for kinds in candidates if kinds]

    def close(self) -> None:
        self._leaders.close()
        if self._repeating is not None:
            self._repeating.cancel()
