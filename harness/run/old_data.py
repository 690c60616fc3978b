"""Reads and updates a value from before the faults, at the start of the final phase.

A workload that keeps overwriting its keys, or moves on to new ones, would not notice that old data is gone,
unreadable or frozen. The attempts are limited, because a node that is not the primary may refuse them all.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol, runtime_checkable

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.test import Test

_AGE_SECONDS = 1.1
"""The age from which a value must give way to an update, even if timestamps decide."""
_ROUNDS = 8
_PAUSE_SECONDS = 0.25
"""The pause after the first round without a success. It grows by as much with each round."""


@runtime_checkable
class KeepsOldData(Protocol):
    """A workload that leaves one of its first writes, of an integer, alone until the final phase."""

    def find_kept_write(self, test: Test, baseline: Sequence[Op]) -> Op | None: ...


async def revisit_old_data(test: Test, driver: PhaseDriver) -> None:
    """Read the kept value on each node. If it is intact, update it and read it again.

    Under eventual consistency, only that update shows whether updates have an effect. If the value may have
    been lost, a new key therefore takes its place.
    """
    workload = test.workload
    kept = workload.find_kept_write(test, driver.baseline) if isinstance(workload, KeepsOldData) else None
    if kept is None:
        return
    threads = range(min(test.concurrency, len(test.options.client_nodes)))
    key, value = kept.key, kept.value

    async def read() -> list[Op]:
        reads = gen.each_thread(Operation("read", key=key))
        return await _collect_successes(driver, gen.on_threads(threads.__contains__, reads))

    async def update() -> list[Op]:
        nonlocal value
        for thread in threads:
            value += 1
            write = gen.on_threads({thread}.__contains__, Operation("write", value, key))
            if successes := await _collect_successes(driver, write):
                return successes
        return []

    reads = await _retry(test, driver, read)
    needs_substitute = test.promise is not None and test.promise.is_eventual and bool(test.promise.unless)
    if needs_substitute and reads and all(one.value is None for one in reads):
        key = f"{key}-again"
        await _retry(test, driver, update)
        await driver.idle_until(driver.now() + gen.nanoseconds(_AGE_SECONDS))
        reads = await _retry(test, driver, read)
    if reads and all(one.value == value for one in reads) and await _retry(test, driver, update):
        await _retry(test, driver, read)


async def _retry(test: Test, driver: PhaseDriver, attempt: Callable[[], Awaitable[list[Op]]]) -> list[Op]:
    deadline_ns = driver.now() + gen.nanoseconds(test.system.get_max_recovery_seconds(test.options))
    for number in range(_ROUNDS):
        if number:
            await driver.idle_until(driver.now() + gen.nanoseconds(number * _PAUSE_SECONDS))
        if driver.problems.is_fatal() or driver.problems.has_kind("interrupted"):
            break
        if (successes := await attempt()) or driver.now() >= deadline_ns:
            return successes
    return []


async def _collect_successes(driver: PhaseDriver, source: Source) -> list[Op]:
    successes: list[Op] = []

    def record(completion: Op) -> bool:
        if completion.type == "ok":
            successes.append(completion)
        return False

    await driver.run_generator(gen.clients(source), stop_when=record, patient=True)
    return successes
