"""Reads and updates a value from before the faults, at the start of the final phase.

A workload that keeps overwriting its keys, or moves on to new ones, would not notice that old data is gone,
unreadable or frozen. It may also have moved on from keys that it could no longer write, so those are written
too. Each write goes to one node after another, because only the primary may accept it, until the deadline of
the recovery. The reads are limited to a few rounds.
"""

from __future__ import annotations

import itertools
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Protocol, runtime_checkable

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.evidence import find_deadline_ns, list_abandoned_keys, list_acknowledged_keys
from splitbrain.harness.test import Test

_AGE_SECONDS = 1.1
"""The age from which a value must give way to an update, even if timestamps decide."""
_ROUNDS = 8
_PAUSE_SECONDS = 0.25
"""The pause after the first round without a success. It grows by as much with each of the first rounds."""
_UNUSED_VALUE = 1_000_000_000
"""Above the numbers that a workload writes, and within 32 bits."""
_ABANDONED_KEYS_MAX = 3
_CONFIRMATIONS = 150
"""So many successes end any shortfall. Without them, a key's errors would seem to go on as the run ends."""


@runtime_checkable
class KeepsOldData(Protocol):
    """A workload that leaves one of its first writes, of an integer, alone until the final phase."""

    def find_kept_write(self, test: Test, baseline: Sequence[Op]) -> Op | None: ...


@runtime_checkable
class RetiresKeys(Protocol):
    """A workload that writes integers to a key for some time, and then moves on to a new one."""

    def build_write(self, key: int | str | None, value: int) -> Operation: ...


def accepts_some_writes(test: Test, driver: PhaseDriver) -> bool:
    """Return whether a system that has not recovered still writes. A control may excuse its errors."""
    if test.nemesis.safety_only or driver.problems.has_kind("recovery"):
        return False
    return isinstance(test.workload, RetiresKeys) and bool(list_acknowledged_keys(driver.latest))


async def revisit_old_data(test: Test, driver: PhaseDriver) -> None:
    """Read and update the kept value, and then write the keys that have had only errors since the heal."""
    workload = test.workload
    if not isinstance(workload, RetiresKeys):
        return
    kept = workload.find_kept_write(test, driver.baseline) if isinstance(workload, KeepsOldData) else None
    if kept is not None and not await _revisit_kept_value(test, driver, kept):
        return
    # A write would hide that eventual replicas differ. The simulator inspects the servers' data itself.
    if test.is_simulated or (test.promise is not None and test.promise.is_eventual):
        return
    keys = list_abandoned_keys(driver)[:_ABANDONED_KEYS_MAX]
    if not keys and kept is None:
        # A long outage retires all old keys. The final reads may still expect the run's first write.
        keys = list_acknowledged_keys(driver.baseline)[1:][-1:]
    values = itertools.count(_UNUSED_VALUE)
    for key in keys:
        write = partial(_write, test, driver, key, values)
        if await write():
            continue
        if not await _retry(test, driver, write, is_owed=True):
            return
        for _ in range(_CONFIRMATIONS):
            if not await write():
                break


async def _revisit_kept_value(test: Test, driver: PhaseDriver, kept: Op) -> bool:
    """Read the kept value on each node. If it is intact, update it and read it again.

    Under eventual consistency, only that update shows whether updates have an effect. If the value may have
    been lost, a new key therefore takes its place. Return False if the update has failed.
    """
    key, value, values = kept.key, kept.value, itertools.count(kept.value + 1)

    async def read() -> list[Op]:
        reads = gen.each_thread(Operation("read", key=key))
        return await _collect_successes(driver, gen.on_threads(_list_threads(test).__contains__, reads))

    async def update() -> list[Op]:
        return await _write(test, driver, key, values)

    reads = await _retry(test, driver, read)
    needs_substitute = test.promise is not None and test.promise.is_eventual and bool(test.promise.unless)
    if needs_substitute and reads and all(one.value is None for one in reads):
        key = f"{key}-again"
        value = next((one.value for one in await _retry(test, driver, update)), value)
        await driver.idle_until(driver.now() + gen.nanoseconds(_AGE_SECONDS))
        reads = await _retry(test, driver, read)
    if not (reads and all(one.value == value for one in reads)):
        return True
    if is_updated := bool(await _retry(test, driver, update, is_owed=True)):
        await _retry(test, driver, read)
    return is_updated


def _list_threads(test: Test) -> range:
    """Return one thread for each node that has a client."""
    return range(min(test.concurrency, len(test.options.client_nodes)))


async def _write(test: Test, driver: PhaseDriver, key: int | str | None, values: Iterator[int]) -> list[Op]:
    """Write the next value through each node in turn, until one accepts it."""
    assert isinstance(test.workload, RetiresKeys)
    for thread in _list_threads(test):
        write = gen.on_threads({thread}.__contains__, test.workload.build_write(key, next(values)))
        if successes := await _collect_successes(driver, write):
            return successes
    return []


async def _retry(
    test: Test, driver: PhaseDriver, attempt: Callable[[], Awaitable[list[Op]]], *, is_owed: bool = False
) -> list[Op]:
    """Repeat an attempt until it succeeds. If it `is_owed`, go on until its failure is a missed deadline."""
    deadline_ns = driver.now() + gen.nanoseconds(test.system.get_max_recovery_seconds(test.options))
    is_owed = is_owed and not test.nemesis.safety_only
    for number in itertools.count() if is_owed else range(_ROUNDS):
        await driver.idle_until(driver.now() + gen.nanoseconds(min(number, _ROUNDS) * _PAUSE_SECONDS))
        if driver.problems.must_stop():
            break
        began_ns = driver.now()
        if successes := await attempt():
            return successes
        if is_owed and not number:
            deadline_ns = find_deadline_ns(test, driver)
        if (began_ns if is_owed else driver.now()) >= deadline_ns and (number >= _ROUNDS or not is_owed):
            break
    return []


async def _collect_successes(driver: PhaseDriver, source: Source) -> list[Op]:
    successes: list[Op] = []

    def record(completion: Op) -> bool:
        if completion.type == "ok":
            successes.append(completion)
        return False

    await driver.run_generator(gen.clients(source), stop_when=record, patient=True)
    return successes
