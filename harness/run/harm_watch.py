"""Waits while a latency or a node's processor use is still high after the recovery.

A default run leaves only a few seconds after each fault, in which a cache that warms up looks like lasting
harm. A run that would report no such harm does not wait.
"""

from __future__ import annotations

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Generator
from splitbrain.harness.reading.harms.findings import iter_sampled_harms
from splitbrain.harness.records.finding_rules import LATENCY
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.run.harm_context import build_harm_context
from splitbrain.harness.run.sampling import Sampler
from splitbrain.harness.test import Test

_WAITS_SECONDS = (3.0, 4.0, 8.0)
"""The waits are few, because the history is read after each."""
_LAST_REQUESTS_NS = 500_000_000
"""An idle wait ends with requests, because only the samples up to the history's last event count."""


class HarmWatch:
    """The wait of one run for a rise to pass."""

    def __init__(self, test: Test, driver: PhaseDriver, sampler: Sampler) -> None:
        self._test, self._driver, self._sampler = test, driver, sampler

    def find_ongoing_kinds(self) -> set[str]:
        """Return the kinds of harm for which the run should wait."""
        problems, script = self._driver.problems, self._test.script
        has_fixed_times = self._test.resumption is not None or (script is not None and script.healed_ns)
        if has_fixed_times or problems.has_kind("interrupted", "crash") or problems.is_fatal():
            return set()
        record = self._sampler.build_record()
        harms = iter_sampled_harms(
            self._driver.recorder.read_history(), build_harm_context(self._test), record
        )
        return {harm.kind for harm in harms if harm.is_ongoing}.difference(record.ignore)

    async def run(self, clients: Generator, kinds: set[str]) -> Generator | None:
        """Wait for the end of these kinds of harm. Return the clients' remaining operations."""
        for seconds in _WAITS_SECONDS:
            deadline = self._driver.now() + gen.nanoseconds(seconds * self._test.options.speed)
            if LATENCY not in kinds:  # a busy node may be working off a backlog, to which requests would add
                await self._driver.idle_until(deadline - _LAST_REQUESTS_NS)
            left = await self._driver.run_generator(clients, deadline=deadline, await_clients=False)
            if left is None or not (kinds := self.find_ongoing_kinds()):
                return left
            clients = left
        return clients
