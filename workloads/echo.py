"""Echo: each response must equal its request. It is the simplest test that a node responds at all.

Source: Maelstrom's echo workload.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Any

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import OK, History
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Echoing
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.verdict import Evidence, Verdict
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers

EVIDENCE_MAX = 5


class Echo(Workload):
    """A workload that sends text to the nodes, and checks that they return it unchanged."""

    name = "echo"
    profile = WorkloadProfile(functions=("echo",), stores_data=False)

    def generator(self, test: Test) -> Source:
        return _generate_requests()

    def make_probe_operation(self) -> Operation:
        return Operation("echo", "probe")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return EchoClient(await test.open_system_client(cluster, node, "echo"))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [OperationsRecover(["echo"])]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return EchoChecker(), *build_common_checkers(test)


def _generate_requests() -> Iterator[Operation]:
    return (Operation("echo", f"Please echo {number}") for number in itertools.count(1))


class EchoClient:
    """The client of the `echo` workload. It executes each operation by calling the system's client."""

    def __init__(self, client: Any) -> None:
        self._client: Echoing = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        return await self._client.echo(operation.value)


class EchoChecker:
    """Checks that each response equals its request."""

    name = "echo"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        answered = [row for row in range(len(operations)) if operations.outcome[row] == OK]
        said, heard = history.arguments(operations), history.results(operations)
        wrong = [row for row in answered if said[row] != heard[row]]
        evidence = [
            Evidence(
                kind="wrong-echo",
                summary=f"{said[row]!r} was answered by {heard[row]!r}",
                operations=[int(operations.invoke[row]), int(operations.complete[row])],
            )
            for row in wrong[:EVIDENCE_MAX]
        ]
        if wrong:
            return Verdict(checker=self.name, valid="invalid", summary=evidence[0].summary, evidence=evidence)
        if not answered:
            return Verdict(checker=self.name, valid="unknown", summary="No node responded.")
        summary = f"All {len(answered)} responses equal their requests."
        return Verdict(checker=self.name, valid="valid", summary=summary)
