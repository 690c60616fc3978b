"""Transactions over registers: each transaction atomically reads some keys and sets some.

A register shows only its last value, so `elle-py` must infer the order of versions, and finds less than with
lists (`append`). But only registers have blind writes, which overwrite a key that the transaction has not
read. These are sent without a condition, so they commit despite concurrent transactions.

Source: Jepsen's rw-register workload (jepsen.tests.cycle.wr).
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.evidence.final_reads import LastReadsAreComplete
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import History, Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.workloads._settled import read_until_nodes_agree
from splitbrain.workloads.append import Append

_FIRST_WRITE = [["w", "kept", 1]]
"""The only write of its key. Weak models allow a read of the initial state, and the other keys are soon
overwritten, so the loss of all data would look like a few stale reads."""


class WriteReadRegisterWorkload(Append):
    """A workload of transactions that read and write registers. It checks their isolation, by default for
    strict serializability."""

    name = "wr"
    detects = ()
    model = "rw-register"
    write = "w"
    profile = WorkloadProfile(
        functions=("txn",),
        activity="run transactions that read keys (`r KEY`) and write unique numbers (`w KEY N`)",
        guarantee="Transactions are atomic and isolated",
        requests=("execute_one_shot_transaction",),
        transaction_write="w",
        stays_in_first_datacenter=True,
    )

    def generator(self, test: Test) -> Source:
        operations = super().generator(test)
        return (
            gen.concat(Operation("txn", _FIRST_WRITE), operations) if _can_lag_hide_loss(test) else operations
        )

    def final_generator(self, test: Test) -> Source:
        read = Operation("txn", [["r", "kept", None]])
        return read_until_nodes_agree(test, read) if _can_lag_hide_loss(test) else None

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        kept = LastReadsAreComplete("showed the run's first write", _shows_first_write, "txn")
        return [*super().list_requirements(test), *([kept] if _can_lag_hide_loss(test) else [])]


def _can_lag_hide_loss(test: RunView) -> bool:
    promise = test.promise
    return (
        promise is not None
        and promise.is_unconditional
        and promise.model not in (None, "strict-serializable")
    )


def _shows_first_write(history: History, read: Op) -> bool:
    return read.value[0][2] is not None or not any(
        op.type == "ok" and op.value == _FIRST_WRITE for op in history.ops
    )
