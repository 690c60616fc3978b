"""Long forks: clients disagree about which of two writes came first.

Every key is written once, by its own transaction, while other transactions read the key's whole group. If one
read sees only the first key and another only the second, the writes have no total order. A database whose
replicas apply transactions in different orders fails this test without any fault.

A group's last key is written much later than the others, so that groups span the faults. If a fault has lost
the earlier keys, a read then sees only the last one.

Source: Jepsen's long-fork workload (jepsen.tests.long-fork).
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from splitbrain.checkers.evidence.operations import WRITING_TRANSACTION
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.long_fork import LongFork as Forks
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._atomic import open_atomic_client
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._requirements import require_visible_writes
from splitbrain.workloads._transactions import (
    PROBE,
    TransactionClient,
    draw_earlier_number,
    list_transaction_accesses,
)

KEYS = 3
"""The number of a group's keys that are written together."""
WRITES = 0.3
"""The share of operations that write."""
OLD_READS = 0.2
"""The share of operations that read an earlier group. A replica that lags has nothing of the current one."""


class LongFork(Workload):
    """A workload that checks that all clients see writes in the same order. A disagreement is called a long
    fork."""

    name = "long-fork"
    profile = WorkloadProfile(functions=("txn",), stays_in_first_datacenter=True)

    def generator(self, test: Test) -> Source:
        return LongForkGenerator()

    def make_probe_operation(self) -> Operation:
        return PROBE

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return 2.0 if test.has_aftermath else 0.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return TransactionClient(await open_atomic_client(test, cluster, node))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return require_visible_writes(test, WRITING_TRANSACTION, list_transaction_accesses)

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return Forks(), *build_common_checkers(test)


class LongForkGenerator(msgspec.Struct, frozen=True):
    """An endless generator of transactions that write one key of a group, or read all keys of the group.

    When `KEYS` keys have been written, it moves on to a new group. Group n gets its last key at the end of
    group 2n + 1, and is then read.
    """

    group: int = 0
    written: int = 0
    """How many keys of the current group have been written."""
    completed: int | None = None
    """The group whose last key has just been written, until it is read."""

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        draw = context.random.random()
        group = draw_earlier_number(context.random, self.group) if draw >= 1 - OLD_READS else self.group
        if draw >= WRITES:
            group = group if self.completed is None else self.completed
            numbers = context.random.sample(range(KEYS + 1), KEYS + 1)
            reads = [["r", f"f{group}.{number}", None] for number in numbers]
            after = msgspec.structs.replace(self, completed=None)
            return Operation("txn", reads, None, process, context.time), after
        if self.written == KEYS + group % 2:
            return msgspec.structs.replace(self, group=group + 1, written=0).op(context)
        write = [["w", f"f{group if self.written < KEYS else group // 2}.{self.written}", 1]]
        after = msgspec.structs.replace(self, written=self.written + 1)
        return Operation("txn", write, None, process, context.time), after

    def update(self, context: Context, event: Op) -> Generator:
        if (event.type, event.f) != ("ok", "txn"):
            return self
        f, key, _ = event.value[0]
        group, _, number = key.removeprefix("f").partition(".")
        return (
            msgspec.structs.replace(self, completed=int(group)) if (f, number) == ("w", str(KEYS)) else self
        )
