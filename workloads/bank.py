"""A bank: clients move money between accounts, and read all balances at one moment. No money comes or goes.

A client that reads both accounts and then writes both loses money to another one that did the same meanwhile,
if the system lets them (lost update). A client that reads during a transfer sees money twice, or not at all,
if the system shows half a transfer.

Source: Jepsen's bank workload (jepsen.tests.bank).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.bank import Bank as Balances
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Context, Operation, Source
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._atomic import Atomic, atomic
from splitbrain.workloads._checkers import common_checkers

ACCOUNTS = tuple(f"account{number}" for number in range(8))
BEGINNING = 100
"""What an account has that nobody has written yet."""
AMOUNT_MAX = 5


class Bank(Workload):
    """Transfers that are seen whole or not at all."""

    name = "bank"

    def generator(self, test: Test) -> Source:
        return gen.mix(_transfer, gen.repeat(Operation("read")))

    def final_generator(self, test: Test) -> Source:
        return gen.each_thread(gen.until_ok(gen.repeat(Operation("read"))))

    def probe(self) -> Operation:
        return Operation("read")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return BankClient(await atomic(test, cluster, node))

    def checkers(self, test: Test) -> Sequence[Checker]:
        return Balances(BEGINNING * len(ACCOUNTS)), *common_checkers(test)


def _transfer(context: Context) -> Operation:
    source, target = context.random.sample(range(len(ACCOUNTS)), 2)
    amount = context.random.randint(1, AMOUNT_MAX)
    return Operation("transfer", {"from": ACCOUNTS[source], "to": ACCOUNTS[target], "amount": amount})


class BankClient:
    """Implements `harness.run.interpreter.Client`."""

    def __init__(self, client: Atomic) -> None:
        self._client = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        match operation.f:
            case "read":
                return _balances(await self._client.read(ACCOUNTS))
            case "transfer":
                await self._transfer(operation.value)
                return operation.value
        raise ValueError(f"no such operation on a bank: {operation.f}")

    async def _transfer(self, value: Mapping[str, Any]) -> None:
        source, target, amount = value["from"], value["to"], value["amount"]

        def move(found: Mapping[str, Any]) -> Mapping[str, Any]:
            balances = _balances(found)
            if balances[source] < amount:
                raise Refused(f"{source} has but {balances[source]}")
            return {source: balances[source] - amount, target: balances[target] + amount}

        await self._client.change((source, target), move)


def _balances(found: Mapping[str, Any]) -> dict[str, int]:
    return {account: BEGINNING if balance is None else balance for account, balance in found.items()}
