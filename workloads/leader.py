"""Elections: clients make one of themselves their leader, and all ask who leads.

A leader that is cut off or slow cannot know that it still leads. It can know how long it does so at least:
for as long as its session lasts after it was last renewed. Within that time there must be no other leader.
Each has a greater term than all before it, and a fresh read never shows an earlier leader than one that was
known.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.checkers.locks import Locks
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import History
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import common_checkers
from splitbrain.workloads._contest import Contest

LEASE_SECONDS = 2.0
"""A leader that is not heard of leads for so long at least."""
FREE_SECONDS = 4 * LEASE_SECONDS
"""And for so long at most: a session may last twice as long as it has to, and its key is not free at once."""


class Leader(Workload):
    """Leader election."""

    name = "leader"

    def generator(self, test: Test) -> Source:
        return Contest("leader", Operation("observe", key="leader"))

    def final_generator(self, test: Test) -> Source:
        """All look who leads, and whoever does resigns: in a short run nobody may have."""
        return gen.each_thread([Operation(f, key="leader") for f in ("observe", "release")])

    def probe(self) -> Operation:
        return Operation("observe", key="probe")

    def recovery_seconds(self, test: Test) -> float:
        # Long enough to see a leader that nobody hears any more replaced.
        return FREE_SECONDS + 2.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return LeaderClient(await test.kv(cluster, node, "lead", "resign", "leader"))

    def checkers(self, test: Test) -> Sequence[Checker]:
        locks = Locks(fencing=True, lease_seconds=LEASE_SECONDS, free_seconds=FREE_SECONDS)
        return locks if test.fresh else _StaleObservers(locks), *common_checkers(test)


@dataclass(frozen=True, slots=True)
class _StaleObservers:
    """The checker where reads may be stale: showing an earlier leader is `allowed`."""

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
    """Implements `harness.run.interpreter.Client`."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        name = str(operation.key)
        match operation.f:
            case "acquire":
                return await self._kv.lead(name, LEASE_SECONDS)
            case "observe":
                return await self._kv.leader(name)
            case "release":
                await self._kv.resign(name)
                return None
        raise ValueError(f"no such operation in an election: {operation.f}")

    async def close(self) -> None:
        await self._kv.close()
