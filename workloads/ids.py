"""Unique IDs: the system never returns the same ID twice.

Source: Jepsen's unique-ids workload.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.unique_ids import UniqueIds
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems import clients
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers

KEY = "ids"


class UniqueIdsWorkload(Workload):
    """A workload that requests IDs from the system, and checks that they are unique."""

    name = "ids"
    detects = ("lost write",)
    profile = WorkloadProfile(
        functions=("generate",),
        activity="ask for unique IDs",
        guarantee="No ID is handed out twice",
        requests=("generate_unique_id",),
        stores_data=False,
    )

    def generator(self, test: Test) -> Source:
        return gen.repeat(self.make_probe_operation())

    def make_probe_operation(self) -> Operation:
        return Operation("generate", None, KEY)

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Long enough to see duplicates of the IDs that were generated during the last fault.
        return 2.0 if test.has_aftermath else 0.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return IdClient(await test.open_system_client(cluster, node, "generate_unique_id"))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [OperationsRecover(["generate"])]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return UniqueIds(), *build_common_checkers(test)


class IdClient:
    """The client of the `ids` workload. It executes each operation by calling the system's client."""

    def __init__(self, client: Any) -> None:
        self._client: clients.UniqueIds = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        if operation.f != "generate":
            raise ValueError(f"no such operation on identifiers: {operation.f}")
        return await self._client.generate_unique_id(str(operation.key))
