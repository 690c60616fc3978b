"""A pool of reruns whose results a test chooses."""

from splitbrain.harness.execution.pool import Ended, ExperimentPool
from splitbrain.harness.workers.local import LocalPool


class PlannedPool(ExperimentPool):
    def __init__(self, observe):
        self.slots, self.started, self._observe, self._pending = 3, [], observe, []
        self._workers = LocalPool(3)

    @property
    def running(self):
        return len(self._pending)

    def start(self, experiment):
        self.started.append(experiment)
        self._pending.append(Ended(len(self.started), self._observe(experiment), 1.0))
        return len(self.started)

    def wait(self, seconds=None):
        return [self._pending.pop(0)]
