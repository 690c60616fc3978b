"""Sends operations for the time in which an application's checks would only wait.

A lease, a token or a circuit breaker can end the service half a minute after a recovery that looked complete.

Rules
-----
1. The watch begins once every check holds, so that its operations neither repair nor delay earlier work.
2. Its load is light, because each operation lengthens the listings. An error starts a recovery phase, which
   sends the full load until the errors have ended or can be judged.
3. After an outage the watch begins anew, to see whether that returns.
4. The deciding reads follow the watch, and are about its operations too.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol, runtime_checkable

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Generator, Source
from splitbrain.harness.generator.timing import stagger_bursts
from splitbrain.harness.history import History, Op
from splitbrain.harness.run.client_restarts import HEALTHY_CODES
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.test import Test

_RATE_MAX = 5.0
_OPERATIONS_MAX = 100
_LENGTHS_MAX = 3
"""How many times its length a watch may last if it begins anew."""

Recover = Callable[[Generator], Awaitable[int | None]]
"""Runs a recovery phase with these clients. Returns when its last outage ended, or None if it failed."""


@runtime_checkable
class WaitsForQuiet(Protocol):
    """A workload whose final reads must stay the same for some time."""

    def get_burst_size(self, test: Test) -> int: ...

    def get_watch_seconds(self, test: Test) -> float:
        """Return that time, or 0 if no operations can be sent in it."""
        ...

    def has_settled(self, test: Test, completion: Op, read_history: Callable[[], History]) -> bool:
        """Return whether this completion ends a round of final reads in which nothing is amiss."""
        ...

    def build_further_operations(self, test: Test, history: History) -> Source: ...

    def build_deciding_reads(self, test: Test, history: History) -> Source:
        """Return final reads that need no further wait if they confirm the settled ones."""
        ...


async def watch_service(test: Test, workload: WaitsForQuiet, driver: PhaseDriver, recover: Recover) -> bool:
    """Send operations until the watch is over. Return whether the system still serves as before."""
    seconds = workload.get_watch_seconds(test)
    length_ns, light_rate = gen.nanoseconds(seconds), min(test.rate, _RATE_MAX, _OPERATIONS_MAX / seconds)
    end_ns, latest_ns = driver.now() + length_ns, driver.now() + _LENGTHS_MAX * length_ns

    def build_clients(rate: float) -> Generator:
        source = workload.build_further_operations(test, driver.recorder.read_history())
        return gen.clients(stagger_bursts(1 / rate, workload.get_burst_size(test), source))

    while driver.now() < end_ns:
        began_ns = driver.now()
        await driver.run_generator(build_clients(light_rate), deadline=end_ns, stop_when=_is_error)
        if driver.problems.must_stop() or not any(
            op.time >= began_ns and _is_error(op) for op in driver.latest
        ):
            break
        if (served_ns := await recover(build_clients(test.rate))) is None or driver.problems.must_stop():
            return False
        end_ns = min(max(end_ns, served_ns + length_ns), latest_ns)
    return not driver.problems.must_stop()


def _is_error(completion: Op) -> bool:
    return completion.type != "ok" and completion.code not in HEALTHY_CODES
