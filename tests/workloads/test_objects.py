"""Banks, queues, counters, identifiers and long forks: a store that keeps its word passes under faults, and
one
that loses writes does not."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from itertools import islice, pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.generator import Operation
from splitbrain.harness.run.final_phase import FINAL_TIMEOUT
from splitbrain.harness.store import read_results
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.workloads._atomic import Open
from splitbrain.workloads.bank import ACCOUNTS, BEGINNING, BankClient
from splitbrain.workloads.data_types import Log
from splitbrain.workloads.queue import Queue


def run(workload: str, store: Path, *more: str) -> Any:
    main(
        [
            "test",
            "--system=memory",
            "--world=memory",
            f"--workload={workload}",
            "--time-limit=2",
            "--interval=1",
            "--nodes=3",
            f"--store={store}",
            "-p",
            "no:cacheprovider",
            *more,
        ]
    )
    return read_results((store / "latest").resolve())


@pytest.mark.parametrize("workload", ["bank", "queue", "counter", "ids", "long-fork"])
def test_a_store_that_keeps_its_word_passes(workload: str, tmp_path: Path) -> None:
    results = run(workload, tmp_path, "--nemesis=partition,kill")
    assert results.outcome == "valid", results.summary


@pytest.mark.parametrize(
    ("workload", "found"),
    [("bank", "Wrong total"), ("queue", "Lost"), ("counter", "counter"), ("ids", "Duplicate")],
)
def test_a_store_that_loses_writes_does_not(workload: str, found: str, tmp_path: Path) -> None:
    results = run(workload, tmp_path, "--setting=fault=lose-writes")
    assert results.outcome == "invalid"
    assert any(found in f"{one.checker}: {one.summary}" for one in results.verdicts if one.valid == "invalid")


def test_the_queue_of_a_long_run_can_be_drained_in_the_final_phase() -> None:
    test: Any = SimpleNamespace(rate=10.0)
    operations: Any = Queue().generator(test)
    an_hour = Counter(operation.f for operation in islice(operations, 36_000))
    assert 0 < (an_hour["enqueue"] - an_hour["dequeue"]) / test.rate < FINAL_TIMEOUT


def test_most_appends_to_a_log_can_race_with_the_next_one() -> None:
    test: Any = None
    functions = [operation.f for operation in islice(Log().generator(test), 300)]
    assert list(pairwise(functions)).count(("append", "append")) > functions.count("append") / 2


class Database:
    """An `InteractiveTransactions` client that notes what it is asked."""

    def __init__(self, held: Mapping[str, Any], broken: Mapping[str, Exception]) -> None:
        self.values = dict(held)
        self._broken = broken
        self.said: list[str] = []

    def _note(self, what: str) -> None:
        self.said.append(what)
        if what in self._broken:
            raise self._broken[what]

    async def begin(self) -> None:
        self._note("begin")

    async def read(self, key: str) -> Any:
        self._note("read")
        return self.values.get(key)

    async def write(self, key: str, value: Any) -> None:
        self._note("write")
        self.values[key] = value

    async def append(self, key: str, element: Any) -> None:
        self._note("append")

    async def commit(self) -> None:
        self._note("commit")

    async def rollback(self) -> None:
        self._note("rollback")

    async def close(self) -> None: ...


TRANSFER = Operation("transfer", {"from": ACCOUNTS[0], "to": ACCOUNTS[1], "amount": 5})


def transfer(database: Database) -> None:
    asyncio.run(BankClient(Open(database)).invoke(TRANSFER))


def test_a_transfer_is_one_transaction() -> None:
    database = Database({}, {})
    transfer(database)
    assert database.said == ["begin", "read", "read", "write", "write", "commit"]
    assert database.values == {ACCOUNTS[0]: BEGINNING - 5, ACCOUNTS[1]: BEGINNING + 5}


def test_an_account_is_not_overdrawn_and_the_transaction_is_given_up() -> None:
    database = Database({ACCOUNTS[0]: 4}, {})
    with pytest.raises(Refused, match="has but 4"):
        transfer(database)
    assert database.said == ["begin", "read", "read", "rollback"]


def test_a_transaction_that_broke_before_its_commit_has_not_happened() -> None:
    with pytest.raises(Disconnected, match="nothing was committed yet: lost"):
        transfer(Database({}, {"write": Indeterminate("lost")}))


def test_nobody_knows_what_became_of_a_transaction_that_broke_at_its_commit() -> None:
    with pytest.raises(Indeterminate, match="lost"):
        transfer(Database({}, {"commit": Indeterminate("lost")}))
