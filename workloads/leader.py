"""Leader election: clients elect one of themselves, and all clients read the current leader.

A leader that is cut off or slow cannot know whether it still leads. It does know that its session lasts for
a minimum time after each renewal, and within that time there must be no other leader. Each leader has a
greater term than all earlier ones, and a fresh read never shows an earlier leader than one already seen.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.locks import Locks
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import History, Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._contest import LockContentionGenerator

LEASE_SECONDS = 2.0
"""The minimum time for which a leader leads after a renewal."""
FREE_SECONDS = 4 * LEASE_SECONDS
"""The maximum time for which a silent leader leads. A session may last twice its TTL, and a lock delay
follows."""


class Leader(Workload):
    """A workload in which clients elect a leader among themselves. It checks that there is never more than
    one, and that terms increase."""

    name = "leader"
    profile = WorkloadProfile(functions=("acquire", "release", "observe"))

    def generator(self, test: Test) -> Source:
        return LockContentionGenerator("leader", Operation("observe", key="leader"))

    def final_generator(self, test: Test) -> Source:
        """Make each client observe the current leader, and then give up its own leadership.

        A short run might otherwise contain neither operation.
        """
        return gen.each_thread([Operation(f, key="leader") for f in ("observe", "release")])

    def make_probe_operation(self) -> Operation:
        return Operation("observe", key="probe")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Long enough to see a silent leader replaced.
        return FREE_SECONDS + 2.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return LeaderClient(
            await test.open_system_client(cluster, node, "claim_leadership", "resign", "read_leader_term")
        )

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return OperationsRecover(["acquire"], grace_seconds=FREE_SECONDS, on_every_node=False), WritesAreSeen(
            _list_accesses
        )

    def checkers(self, test: RunView) -> Sequence[Checker]:
        locks = Locks(fencing=True, lease_seconds=LEASE_SECONDS, free_seconds=FREE_SECONDS)
        return locks if test.requires_fresh_reads else _LockCheckerAllowingStaleReads(
            locks
        ), *build_common_checkers(test)


@dataclass(frozen=True, slots=True)
class _LockCheckerAllowingStaleReads:
    """A wrapper around the `Locks` checker for runs with stale reads, in which a client may observe an
    earlier leader.

    A violation that only such an observation causes gets the verdict `allowed` instead of `invalid`.
    """

    locks: Locks

    @property
    def name(self) -> str:
        return self.locks.name

    def check(self, history: History) -> Verdict:
        strict = self.locks.check(history)
        if strict.valid != "invalid":
            return strict
        unobserved = (
            msgspec.structs.replace(op, f="read") if op.f == "observe" else op for op in history.ops
        )
        promised = self.locks.check(History(unobserved))
        return msgspec.structs.replace(strict, valid="allowed") if promised.valid == "valid" else promised


class LeaderClient:
    """The client of the `leader` workload. It executes each operation by calling the system's client."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        name = str(operation.key)
        match operation.f:
            case "acquire":
                return await self._kv.claim_leadership(name, LEASE_SECONDS)
            case "observe":
                return await self._kv.read_leader_term(name)
            case "release":
                await self._kv.resign(name)
                return None
        raise ValueError(f"no such operation in an election: {operation.f}")

    async def close(self) -> None:
        await self._kv.close()


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f in ("acquire", "release"):
        yield "w", op.key, [op.value]
    elif op.f == "observe":
        yield "r", op.key, [op.value]
