"""Stand-ins for the absent adapter of a stored run, which a user's workload gets as `test.system`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.store import AdapterAndWorldPropertiesRecord
from splitbrain.harness.systems import MembershipBounds, Options, Promise, System
from splitbrain.harness.worlds import Cluster, SetupError


class RecordedSystem(System):
    """A stand-in for the adapter of a stored run, for checking that run again. It cannot start any node.

    It returns the promise and the time bounds that the run's test.json records.
    """

    def __init__(self, name: str, workload: str, said: AdapterAndWorldPropertiesRecord) -> None:
        self.name = name
        self._workload = workload
        self._said = said
        self.works_without_messages = said.works_without_messages
        self.bound_origins = said.origins
        self.recovery_limit_seconds = said.recovery_limit

    def promises(self, options: Options) -> Mapping[str, Promise]:
        return {} if self._said.promise is None else {self._workload: self._said.promise}

    def membership_bounds(self, options: Options) -> MembershipBounds | None:
        return self._said.membership

    def get_fault_duration_seconds(self, options: Options) -> float:
        return self._said.fault_seconds

    def get_max_recovery_seconds(self, options: Options) -> float:
        return self._said.recovery_bound

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        raise SetupError(f"{self.name} was rebuilt from a stored run, and cannot be started")


class RecordedReplicatedSystem(RecordedSystem):
    """A `RecordedSystem` that also implements `Replicated`, so that a stored comparison of replicas is
    checked again. It has no replicas to read."""

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return ()

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        raise SetupError(f"{self.name} was rebuilt from a stored run, and has no replicas to read")
