"""Semaphores: more clients compete than there are slots.

A holder keeps its slot at least until its session can have expired, even if it falls silent. Within that time
the number of holders must not exceed the number of slots.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.locks import Locks
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.run_view import RunView
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._contest import LockContentionGenerator

PLACES = 3
LEASE_SECONDS = 2.0
FREE_SECONDS = 4 * LEASE_SECONDS
"""The maximum time for which a silent client keeps its slot."""


class Semaphore(Workload):
    """A workload in which clients compete for a semaphore. It checks that there are never more holders than
    slots."""

    name = "semaphore"
    profile = WorkloadProfile(functions=("acquire", "release", "read"))

    def generator(self, test: Test) -> Source:
        return LockContentionGenerator("semaphore", self.make_probe_operation())

    def final_generator(self, test: Test) -> Source:
        """Make each client release the semaphore once, because a short run may contain no release."""
        return gen.each_thread(gen.once(Operation("release", key="semaphore")))

    def make_probe_operation(self) -> Operation:
        return Operation("read", key="probe")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Long enough for the last sessions to end, and for others to enter.
        return 3 * LEASE_SECONDS

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return SemaphoreClient(
            await test.open_system_client(
                cluster, node, "acquire_semaphore_slot", "release_semaphore_slot", "read"
            )
        )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [OperationsRecover(["acquire"], grace_seconds=FREE_SECONDS, on_every_node=False)]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return Locks(lease_seconds=LEASE_SECONDS, places=PLACES), *build_common_checkers(test)


class SemaphoreClient:
    """The client of the `semaphore` workload. It executes each operation by calling the system's client."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        name = str(operation.key)
        match operation.f:
            case "acquire":
                await self._kv.acquire_semaphore_slot(name, PLACES, LEASE_SECONDS)
            case "release":
                await self._kv.release_semaphore_slot(name)
            case "read":
                return await self._kv.read(name)
            case _:
                raise ValueError(f"no such operation on a semaphore: {operation.f}")
        return None

    async def close(self) -> None:
        await self._kv.close()
