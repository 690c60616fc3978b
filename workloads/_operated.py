"""The common part of the workloads that act as the operator of a proconsul cluster."""

from __future__ import annotations

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._consul_api import ConsulApi


class OperatorClient(ConsulApi):
    """The base class of a client that needs the adapter's keys and files, besides one agent's API."""

    def __init__(self, test: Test, cluster: Cluster, node: str) -> None:
        if not isinstance(test.system, Proconsul) or test.options.adopted:
            raise SetupError(
                f"the workload {test.workload.name} needs proconsul agents that the harness starts"
            )
        super().__init__(test, cluster, node)
        self.system, self.options = test.system, test.options
        self.cluster, self.node = cluster, node
        self.is_server = node in test.nodes[: test.options.servers]


def perform_in_order(*operations: Operation) -> Source:
    """Return a generator that performs the operations on the first server, trying each a few times."""
    tries = (gen.until_ok(gen.repeat(one, 8)) for one in operations)
    return gen.phases(*(gen.on_threads(lambda thread: thread == 0, one) for one in tries))
