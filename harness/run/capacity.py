"""Measures in the set-up how many operations a system serves, and chooses a load well below that.

Rules
-----
1. A few clients send operations back to back, and then more, until the throughput stops growing.
2. They write, because writes are usually slower than reads. `measured_writes` accounts for each write.
3. An application's operation has ended when the checks show its effect.
4. The rate is only ever lowered, so a fast system gets the workload's full rate.
5. A low rate raises the default time limit, because a few operations seldom meet a fault.
6. While a store's single client gets faster, its step is repeated, and after that no client's first
   operation counts. So connecting and warming up are no limit. That step has enough operations to show a
   gradual trend, such as that of a JVM.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import statistics
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from msgspec import structs

from splitbrain.harness.records.run import CapacityRecord
from splitbrain.harness.run.measured_writes import MeasuredWrites, ScratchWriter, choose_read_request
from splitbrain.harness.store.chosen_load import OPERATIONS_MIN
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described import backlog, rehearsal
from splitbrain.harness.systems.described.invariant import Invariant
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import Cluster

UTILIZATION = 0.4
"""The share of the capacity that a run uses. The rest absorbs the backlog of a fault."""

_EXTENDED_SECONDS_MAX = 60.0
_CLIENTS = (1, 3, 9)
_STEP_SECONDS = 0.3
_TREND_OPERATIONS, _TREND_SECONDS = 30, 2.4
"""A store's single client goes on until it has sent so many operations, or for so long."""
_WARM_UP_SECONDS = 40.0
_JITTER_SECONDS, _JITTER_FACTOR = 0.02, 1.1
_TREND_DEVIATIONS = 1.5
"""A speed-up is a trend if it exceeds so many standard errors. A false one only costs another step."""
_OPERATIONS_MAX = 50
"""How many operations each client sends in one step."""
_SUBMISSIONS_MAX = 4
"""The same for an application, whose operations leave work for its workers and use up its stock."""
_BACKLOG_SECONDS = 6.0
"""How long the workers may need for one step, judging by the step before."""
_GROWTH_MIN = 1.25
_ATTEMPT_SECONDS = 15.0
_TIMEOUT_FACTOR = 5
"""An operation may take this many times as long as it did in the set-up."""

_Send = Callable[[], Awaitable[object]]
_OpenSender = Callable[[int], AbstractAsyncContextManager[_Send]]


class _Burst(NamedTuple):
    """The operations of one step. The times are the event loop's."""

    clients: int
    began: float
    ended: float
    latencies: list[float]
    """Those of the operations that succeeded."""

    def has_sped_up(self) -> bool:
        half = len(self.latencies) // 2
        early, late = sum(self.latencies[:half]), sum(self.latencies[::-1][:half])
        if early <= late + _JITTER_SECONDS:
            return False
        trend = statistics.correlation(range(count := len(self.latencies)), self.latencies)
        return early > _JITTER_FACTOR * late or trend < -_TREND_DEVIATIONS / math.sqrt(count)

    def to_record(self, finished: int, time: float, *, has_backlog: bool = False) -> CapacityRecord:
        return CapacityRecord(
            rate=_round(finished / max(1e-6, time - self.began)),
            clients=self.clients,
            latency=_round(sum(self.latencies) / len(self.latencies)),
            has_backlog=has_backlog,
        )


def should_measure(test: Test) -> bool:
    """Return whether the run has an open rate. A replay and a `load` script set their own pace."""
    invariant = _get_invariant(test)
    has_operations = test.has_load and (invariant is None or bool(invariant.operations))
    return test.measures_capacity and has_operations and test.script is None


async def measure_capacity(
    test: Test, cluster: Cluster, writes: MeasuredWrites | None = None
) -> CapacityRecord | None:
    """Return the highest throughput, or None if no operation succeeded. `writes` gets what was written."""
    writes = writes or MeasuredWrites()
    best: CapacityRecord | None = None
    for count in _CLIENTS:
        if _get_invariant(test) is not None:
            found = await _measure_application(test, cluster, count, best, writes)
            if best is None and found is not None and found.has_backlog:
                # The workers also had to finish the earlier operations of the set-up.
                found = await _measure_application(test, cluster, count, best, writes) or found
        else:
            found = await _measure_store(test, cluster, count, best, writes)
        if best is not None and (found is None or found.rate < _GROWTH_MIN * best.rate):
            break
        best = found
    if (invariant := _get_invariant(test)) is not None and isinstance(test.system, DescribedSystem):
        async with use_client(
            test.system.open_invariant_client(cluster, test.get_node_of_thread(0))
        ) as client:
            await writes.confirm_submissions(invariant, client)
    else:
        await writes.confirm_writes(test, cluster)
    return best


def describe_untested_overload(rate: float, capacity: CapacityRecord) -> str:
    """Return the note on a run whose rate was lowered."""
    return (
        f"Overload, because the rate was lowered to {rate:g} a second for a capacity of {capacity.rate:g}; "
        "a higher --rate tests it."
    )


def choose_load(test: Test, capacity: CapacityRecord, burst_size: int = 1) -> Test:
    """Return the test with a rate that the system can bear, and a timeout that its operations can meet."""
    latency = max(capacity.latency, capacity.cold_latency)  # the run's own clients have to connect too
    needed_seconds = max(_TIMEOUT_FACTOR * latency, 2 * burst_size / capacity.rate)
    seconds = compute_needed_seconds(capacity.rate)
    if test.build_longer_nemesis is not None and seconds > test.time_limit:
        test = replace(test, time_limit=seconds, nemesis=test.build_longer_nemesis(seconds))
    return replace(
        test,
        rate=min(test.rate, _round(UTILIZATION * capacity.rate)),
        operation_timeout=max(test.operation_timeout, float(math.floor(needed_seconds))),
        measures_capacity=False,
    )


def compute_needed_seconds(capacity: float) -> float:
    """Return how long a main phase must last to have enough operations, if the system has this capacity."""
    return float(math.ceil(min(_EXTENDED_SECONDS_MAX, OPERATIONS_MIN / _round(UTILIZATION * capacity))))


def _get_invariant(test: Test) -> Invariant | None:
    is_used = get_profile(test.workload).drives_application
    return test.system.invariant if is_used and isinstance(test.system, DescribedSystem) else None


def _round(number: float) -> float:
    return float(f"{number:.2g}")


async def _measure_store(
    test: Test, cluster: Cluster, count: int, earlier: CapacityRecord | None, writes: MeasuredWrites
) -> CapacityRecord | None:
    open_sender = partial(_open_store_client, test, cluster, writes)
    found, cold_latency = None, earlier.cold_latency if earlier else 0.0
    loop, least = asyncio.get_running_loop(), _TREND_OPERATIONS if count == 1 else 0
    deadline = loop.time() + _WARM_UP_SECONDS
    while loop.time() < deadline:
        if burst := await _send_burst(open_sender, count, _OPERATIONS_MAX, least, cold_latency > 0):
            found = burst.to_record(len(burst.latencies), burst.ended)
        if count > 1 or not (burst and found and burst.has_sped_up()):
            break
        cold_latency = max(cold_latency, found.latency, _round(statistics.fmean(burst.latencies[:2])))
    return found and structs.replace(found, cold_latency=cold_latency)


async def _measure_application(
    test: Test, cluster: Cluster, count: int, earlier: CapacityRecord | None, writes: MeasuredWrites
) -> CapacityRecord | None:
    system = test.system
    assert isinstance(system, DescribedSystem) and system.invariant is not None
    names, sent = itertools.cycle(system.invariant.operations), dict[int, str]()

    @asynccontextmanager
    async def open_sender(number: int) -> AsyncIterator[_Send]:
        async def send() -> None:
            name, identifier = next(names), rehearsal.draw_probe_id()
            if await client.submit(name, identifier) is None:
                sent[identifier] = writes.submitted[identifier] = name

        async with use_client(
            system.open_invariant_client(cluster, test.get_node_of_thread(number))
        ) as client:
            yield send

    affordable = (
        round(earlier.rate * _BACKLOG_SECONDS / count) if earlier else len(system.invariant.operations)
    )
    limit = max(2 if count == 1 else 1, min(_SUBMISSIONS_MAX, affordable))
    if (burst := await _send_burst(open_sender, count, limit)) is None:
        return None
    async with use_client(system.open_invariant_client(cluster, test.get_node_of_thread(0))) as client:
        progress = await backlog.await_effects(system.invariant, client, sent, writes.stalled.update)
    if progress is None:
        return burst.to_record(len(burst.latencies), burst.ended)
    finished = max(1, len(burst.latencies) - progress.unfinished)
    return burst.to_record(finished, progress.time, has_backlog=True)


async def _send_burst(
    open_sender: _OpenSender, count: int, limit: int, least: int = 0, is_cold: bool = False
) -> _Burst | None:
    """Let `count` clients send up to `limit` operations each. Return None if they hang, or all fail.

    A client that has sent fewer than `least` gets more time.
    """
    loop = asyncio.get_running_loop()
    spans: list[tuple[float, float]] = []
    latencies: list[float] = []

    async def run_client(number: int) -> None:
        with suppress(Refused, Indeterminate, OSError):
            async with open_sender(number) as send:
                if is_cold:
                    with suppress(Refused, Indeterminate):
                        await send()
                began = loop.time()
                for sent in range(limit):
                    seconds = _TREND_SECONDS if sent < least else _STEP_SECONDS
                    # A single client sends two, because the first may have to connect.
                    if (now := loop.time()) - began > seconds and sent + count > 2:
                        break
                    with suppress(Refused, Indeterminate):
                        await send()
                        latencies.append(loop.time() - now)
                spans.append((began, loop.time()))

    with suppress(TimeoutError):
        async with asyncio.timeout(_ATTEMPT_SECONDS * min(count, 2)):
            await asyncio.gather(*map(run_client, range(count)))
    if not latencies or len(spans) < count:
        return None
    return _Burst(count, min(began for began, _ in spans), max(end for _, end in spans), latencies)


@asynccontextmanager
async def _open_store_client(
    test: Test, cluster: Cluster, writes: MeasuredWrites, number: int
) -> AsyncIterator[_Send]:
    """Yield a function that performs one typical operation of the workload."""
    requests, node = get_profile(test.workload).requests, test.get_node_of_thread(number)
    if read_request := choose_read_request(requests):
        async with use_client(await test.open_system_client(cluster, node)) as client:
            writes.writers.append(writer := ScratchWriter(read_request, node))
            yield partial(writer.write, client)
    elif "generate_unique_id" in requests:
        async with use_client(await test.open_system_client(cluster, node)) as client:
            yield partial(client.generate_unique_id, rehearsal.make_scratch_key())
    else:
        async with use_client(await test.workload.open(test, cluster, node)) as client:
            yield partial(client.invoke, test.workload.make_probe_operation())
