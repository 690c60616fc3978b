"""A bank: clients transfer money between accounts and read all balances. The total must not change.

A lost update changes the total, because two transfers read the same balance and both write it. A read that
sees half of a transfer shows a wrong total, too. The final balances show whether transfers were lost.

Source: Jepsen's bank workload (jepsen.tests.bank).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.bank import Bank as Balances
from splitbrain.checkers.bank_balances import FinalBalances
from splitbrain.checkers.evidence.final_reads import LastReadsAreComplete
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Observed, Requirement
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import Context, Operation, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._atomic import AtomicClient, open_atomic_client
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._settled import read_until_nodes_agree

ACCOUNTS = tuple(f"account{number}" for number in range(8))
BEGINNING = 100
"""The balance of an account that has not been written yet."""
AMOUNT_MAX = 5
CONSTANT_TOTAL = "constant-total"
"""The model of a system that keeps the total, but may lose whole transfers."""


class Bank(Workload):
    """A workload that transfers money between accounts, and checks that every read shows the same total."""

    name = "bank"
    profile = WorkloadProfile(
        functions=("read", "transfer"),
        activity="transfer money between accounts in transactions, and read all balances",
        guarantee="Transfers neither create nor destroy money",
        stays_in_first_datacenter=True,
    )

    def generator(self, test: Test) -> Source:
        return gen.mix(_draw_transfer, gen.repeat(Operation("read")))

    def final_generator(self, test: Test) -> Source:
        return read_until_nodes_agree(test, Operation("read"))

    def make_probe_operation(self) -> Operation:
        return Operation("read")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return BankClient(await open_atomic_client(test, cluster, node))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        requirements: list[Requirement] = [
            OperationsRecover(["transfer"]),
            Observed("a read showed a transfer", _shows_transfer),
        ]
        # Where a loss is allowed, the final balances cannot tell it from a node that is behind.
        if _are_transfers_durable(test) and (test.promise is None or test.promise.is_unconditional):
            is_up_to_date = FinalBalances(BEGINNING).is_up_to_date
            requirements.append(LastReadsAreComplete("showed the acknowledged transfers", is_up_to_date))
        return requirements

    def checkers(self, test: RunView) -> Sequence[Checker]:
        # A run of an earlier release was judged by its total alone, and keeps that verdict.
        has_final_check = _are_transfers_durable(test) and test.judging.collects_evidence
        final = [FinalBalances(BEGINNING)] if has_final_check else []
        return Balances(BEGINNING * len(ACCOUNTS)), *final, *build_common_checkers(test)


def _draw_transfer(context: Context) -> Operation:
    source, target = context.random.sample(range(len(ACCOUNTS)), 2)
    amount = context.random.randint(1, AMOUNT_MAX)
    return Operation("transfer", {"from": ACCOUNTS[source], "to": ACCOUNTS[target], "amount": amount})


class BankClient:
    """The client of the `bank` workload. It runs each transfer, and each read of all balances, as one
    transaction."""

    def __init__(self, client: AtomicClient) -> None:
        self._client = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        match operation.f:
            case "read":
                return _fill_in_initial_balances(await self._client.read(ACCOUNTS))
            case "transfer":
                await self._transfer(operation.value)
                return operation.value
        raise ValueError(f"no such operation on a bank: {operation.f}")

    async def _transfer(self, value: Mapping[str, Any]) -> None:
        source, target, amount = value["from"], value["to"], value["amount"]

        def compute_new_balances(found: Mapping[str, Any]) -> Mapping[str, Any]:
            balances = _fill_in_initial_balances(found)
            if balances[source] < amount:
                raise Refused(f"{source} has but {balances[source]}", code=ErrorCode.CONFLICT)
            return {source: balances[source] - amount, target: balances[target] + amount}

        await self._client.read_modify_write((source, target), compute_new_balances)


def _fill_in_initial_balances(found: Mapping[str, Any]) -> dict[str, int]:
    return {account: BEGINNING if balance is None else balance for account, balance in found.items()}


def _shows_transfer(op: Op) -> bool:
    return op.f == "read" and any(balance != BEGINNING for balance in op.value.values())


def _are_transfers_durable(test: RunView) -> bool:
    return test.promise is None or test.promise.model != CONSTANT_TOTAL
