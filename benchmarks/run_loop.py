"""Measure how many operations per second the harness can drive and record, against an in-process store.

    python benchmarks/run_loop.py [OPERATIONS]

10 clients read, write and compare-and-set 100 keys without a rate limit, and every event is written to a
history.jsonl. Prints one line of JSON.
"""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run.loop import run
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import KV, Refused
from splitbrain.harness.systems.memory.adapter import Memory as MemorySystem
from splitbrain.harness.test import Checker, Client, Environment, Package, Test, Workload
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.memory import Memory as MemoryWorld


class RegisterClient:
    """A client that performs register operations on a `KV`."""

    def __init__(self, kv: KV) -> None:
        self.kv = kv

    async def invoke(self, operation: Operation) -> Any:
        key = str(operation.key)
        if operation.f == "read":
            return await self.kv.read(key)
        if operation.f == "write":
            await self.kv.write(key, operation.value)
        elif not await self.kv.cas(key, *operation.value):
            raise Refused("the value was another")
        return operation.value

    async def close(self) -> None:
        await self.kv.close()


class Registers(Workload):
    """A workload of 100 registers with unique values."""

    name = "registers"
    time_limit = 3600.0
    rate = 1e9  # as fast as it goes

    def __init__(self, operations: int) -> None:
        self.operations = operations

    def generator(self, test: Test) -> Source:
        random = test.make_random_generator("registers")
        values = iter(range(10**12))
        last = dict.fromkeys(range(100), 0)

        def read() -> Operation:
            return Operation("read", key=random.randrange(100))

        def write() -> Operation:
            key = random.randrange(100)
            last[key] = next(values)
            return Operation("write", last[key], key)

        def cas() -> Operation:
            key = random.randrange(100)
            return Operation("cas", [last[key], next(values)], key)

        return gen.limit(self.operations, gen.mix(read, write, cas))

    def make_probe_operation(self) -> Operation:
        return Operation("read", key=0)

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return RegisterClient(await test.system.open_key_value_client(cluster, test.options, node))

    def checkers(self, test: Test) -> Sequence[Checker]:
        return ()


class NoFaults:
    """A nemesis that injects no faults."""

    fs: frozenset[str] = frozenset()

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        raise AssertionError(operation)


class Silent:
    """A progress observer that ignores all phases and events."""

    def on_phase(self, name: str) -> None:
        pass

    def on_event(self, event: Op) -> None:
        pass


def measure(operations: int) -> dict[str, float]:
    """Run `operations` operations, and return their count, duration and rate."""
    test = Test(
        name="run-loop",
        system=MemorySystem(),
        options=Options(nodes=("n1", "n2", "n3", "n4", "n5"), servers=5),
        workload=Registers(operations),
        nemesis=Package("none", frozenset(), NoFaults(), None, None, ()),
        concurrency=10,
        rate=Registers.rate,
        time_limit=Registers.time_limit,
        operation_timeout=5.0,
        seed=1,
    )
    with tempfile.TemporaryDirectory() as directory:
        began = time.perf_counter()
        result = asyncio.run(run(test, MemoryWorld(), Path(directory), Silent()))
        seconds = time.perf_counter() - began
    done = sum(count["invoke"] for count in result.counts.values())
    assert done >= operations and not result.problems, result.problems
    return {"operations": done, "seconds": round(seconds, 3), "operations_per_second": round(done / seconds)}


if __name__ == "__main__":
    print(json.dumps(measure(int(sys.argv[1]) if len(sys.argv) > 1 else 100_000)))
