"""Transactions over lists: each transaction atomically reads some lists and appends to some.

A read of a list shows the order of all appends to it. From that, `elle-py` infers the dependencies between
transactions and looks for cycles. The elements of a list are unique, and a long list is retired.

Source: Jepsen's list-append workload (jepsen.tests.cycle.append) and Kingsbury and Alvaro, Elle (VLDB 2020).
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.elle import consistency
from splitbrain.checkers.elle.transactions import Workload as Model
from splitbrain.checkers.evidence.old_data import Key, OldDataIsServed
from splitbrain.checkers.evidence.operations import WRITING_TRANSACTION
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.isolation import Isolation
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.run_view import RunView
from splitbrain.harness.test import Anomaly, Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._atomic import open_atomic_client
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._requirements import require_visible_writes
from splitbrain.workloads._transactions import (
    PROBE,
    TransactionClient,
    Write,
    create_transaction_generator,
    get_consistency_models,
    list_transaction_accesses,
)


class Append(Workload):
    """A workload of transactions that read and append to lists. It checks their isolation, by default for
    strict serializability."""

    name = "append"
    detects: Sequence[Anomaly] = ("lost write",)
    models = frozenset({*consistency.MODELS, *consistency.SYNONYMS})
    model: Model = "list-append"
    """The data model by which `elle-py` interprets the transactions."""
    write: Write = "append"
    """The micro-operation that writes."""
    profile = WorkloadProfile(
        functions=("txn",),
        activity="run transactions that read lists (`r KEY`) "
        "and append unique numbers to them (`append KEY N`)",
        guarantee="Transactions are atomic and isolated",
        requests=("execute_one_shot_transaction",),
        transaction_write="append",
        stays_in_first_datacenter=True,
    )

    def generator(self, test: Test) -> Source:
        return create_transaction_generator(self.write)

    def build_write(self, key: Key, value: int) -> Operation:
        return Operation("txn", [[self.write, key, value]])

    def make_probe_operation(self) -> Operation:
        return PROBE

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Long enough to read what was written during the last fault.
        return 2.0 if test.has_aftermath else 0.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return TransactionClient(await open_atomic_client(test, cluster, node))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [
            OldDataIsServed(),
            *require_visible_writes(test, WRITING_TRANSACTION, list_transaction_accesses),
        ]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return Isolation(
            Transactions(self.model, get_consistency_models(test.promise))
        ), *build_common_checkers(test)
