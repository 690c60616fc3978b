"""Says when a run has something that its first fault could break.

That is after the first success. An application's replicas share a low rate, so its faults also wait a little
for a baseline of each replica.
"""

from __future__ import annotations

from collections import Counter

from splitbrain.harness.generator import nanoseconds
from splitbrain.harness.run.driver import PhaseDriver
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import get_profile

WAIT_SECONDS_MAX = 60.0
"""The longest wait. A run with a shorter time limit waits only that long."""
_BASELINE_ATTEMPTS = 24
"""With fewer attempts before the faults, a node is allowed more errors after them."""
_BASELINE_WAIT_NS = 4_000_000_000


def compute_longest_wait_ns(test: Test) -> int:
    return nanoseconds(min(test.time_limit, WAIT_SECONDS_MAX))


def is_ready_for_faults(test: Test, driver: PhaseDriver, due_ns: int) -> bool:
    """Return whether the first fault, which was due at that time, has something to break."""
    if not (counts := driver.recorder.counts):  # some workloads send requests only after the faults
        return True
    if not any(count["ok"] for count in counts.values()):
        return False
    nodes = {test.get_node_of_thread(thread) for thread in range(test.concurrency)}
    if len(nodes) == 1 or not get_profile(test.workload).drives_application:
        return True
    attempts = Counter(op.node for op in driver.earliest)
    has_baseline = all(attempts[node] >= _BASELINE_ATTEMPTS for node in nodes)
    return has_baseline or driver.now() >= due_ns + _BASELINE_WAIT_NS
