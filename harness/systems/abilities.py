"""The optional interfaces of an adapter. Each enables further faults or checks."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.records.options import Options
from splitbrain.harness.worlds import Cluster

if TYPE_CHECKING:  # clients import this module on hosts that have only the standard library
    from splitbrain.harness.history import VersionedValue

ABILITIES: Mapping[str, str] = {
    "membership": "replace its servers while it runs (splitbrain.Reconfigurable)",
    "identity": "rename and move its servers (splitbrain.Renamable)",
    "operations": "perform maintenance operations (splitbrain.Maintainable)",
}
"""The optional abilities of an adapter that a nemesis can require, each with a description for error
messages."""


@runtime_checkable
class MayRejectReadinessProbes(Protocol):
    """An optional interface of a `System` whose healthy nodes may return an error to the harness's probe.

    The probe is the operation, usually a read, with which the harness tests whether a node serves clients.
    """

    def is_serving_despite(self, error: str, *, starting_for: float = 0.0) -> bool:
        """Return whether a node counts as serving although it answered the harness's readiness probe with
        `error`.

        During start-up, `starting_for` is the number of seconds that the harness has waited for the node so
        far. In probes after faults, it is 0.
        """
        ...


@runtime_checkable
class Reconfigurable(Protocol):
    """An optional interface of a `System` whose servers can be replaced while it runs.

    It enables the `membership` nemesis. Every method may raise `Refused` or `Indeterminate`.
    """

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        """Remove a stopped node from the cluster, and wipe its data. The next `start` must add it as a new
        member."""
        ...

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        """Return whether every server is a full member of the cluster, so that no replacement is still under
        way.

        The nemesis replaces a server only while this is true, so that the cluster lacks at most one server's
        data at a time.
        """
        ...

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        """Try to transfer leadership to the node, and return whether it became the leader."""
        ...


@runtime_checkable
class Renamable(Reconfigurable, Protocol):
    """A `Reconfigurable` system whose servers have names and identities that are independent of their
    addresses.

    It enables the `rename`, `move` and `clone` changes of the `membership` nemesis. Each change takes effect
    at the node's next start.
    """

    def assign_generated_name(self, node: str) -> None:
        """Generate a name that the node has not had before, and assign it to the node."""
        ...

    def record_disk_swap(self, node: str, other: str) -> None:
        """Record that the two nodes have swapped their disks. Each node takes the other's name, because a
        server's name goes with its data."""
        ...

    async def impersonate(self, cluster: Cluster, options: Options, node: str, other: str) -> None:
        """Give `node` the identity of `other`, until `remove_and_wipe_node` is called for `node`."""
        ...


@runtime_checkable
class Resizable(Reconfigurable, Protocol):
    """A `Reconfigurable` system whose cluster can grow and shrink.

    It enables the `add` and `remove` changes of the `membership` nemesis. The spare nodes are among
    `cluster.nodes`, so pass `nodes=options.nodes` to `await_nodes`.

    In each method, `options.nodes` has the members and `node`. A method is one attempt, and should take at
    most 10 seconds. It raises `Refused`, `Indeterminate` or OSError unless its step is certainly done, and is
    then called again. Other faults may be active.

    If a new member exits when it cannot reach its peers, set the attribute `needs_peers_to_join = True`. Such
    an exit during or soon after another fault is then no crash.
    """

    async def announce_node(self, cluster: Cluster, options: Options, node: str) -> None:
        """Wipe a stopped node, and do all that must precede its start as a new member.

        `install` is not called for it.
        """
        ...

    async def admit_node(self, cluster: Cluster, options: Options, node: str) -> None:
        """Make the announced node a full member. The harness has started it, but a fault may have hit it."""
        ...

    async def remove_node(self, cluster: Cluster, options: Options, node: str) -> None:
        """Remove a member, which may be running, and may be the leader. It may exit from now on."""
        ...


@runtime_checkable
class Maintainable(Protocol):
    """An optional interface of a `System` on which operators perform maintenance while it serves.

    It enables the `maintenance` nemesis. `RestrictsMaintenance` excludes operations from some runs.
    """

    operations: Sequence[str]
    """The names of the operations, such as "compaction", "snapshot" or "reload"."""

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        """Perform the maintenance operation `operation`, one of `self.operations`, on a running node.

        Other faults may hit the cluster meanwhile. If the method raises `Refused`, `Indeterminate` or
        OSError, the history records that the node refused the operation, and the run does not fail.
        """
        ...


@runtime_checkable
class RoutesMaintenance(Protocol):
    """A system with maintenance operations that only some of its nodes perform."""

    def list_maintenance_nodes(self, cluster: Cluster, operation: str, drawn: Sequence[str]) -> list[str]:
        """Return the nodes that perform the operation in place of those that the nemesis has drawn."""
        ...


@runtime_checkable
class RestrictsMaintenance(Protocol):
    """An optional interface of a `Maintainable` system whose operations depend on its settings."""

    def is_operation_available(self, options: Options, operation: str) -> bool:
        """Return whether the run's settings allow the maintenance operation."""
        ...


@runtime_checkable
class AddsRequiredSettings(Protocol):
    """An optional interface of a `System` that needs certain settings for some workloads and operations."""

    def add_required_settings(
        self, settings: Mapping[str, str], features: Collection[str], operations: Collection[str]
    ) -> Mapping[str, str]:
        """Return the settings of a run whose workload has `features`, and whose plan names `operations`."""
        ...


@runtime_checkable
class VariesJoining(Protocol):
    """An optional interface of a `System` whose cluster can form in several ways."""

    def draw_join_settings(self, options: Options, workload: str, seed: int) -> Mapping[str, str]:
        """Return the settings that choose the way, for a new run in which nodes restart."""
        ...


@runtime_checkable
class SurvivesSomeFaults(Protocol):
    """An optional interface of a `System` that is built for some kinds of fault only.

    Hunts and mixtures do not hit a node with any other fault. If a user asks for one, a failure after it is
    `allowed`.
    """

    def list_survived_faults(self, options: Options, node: str) -> Collection[str] | None:
        """Return the kinds that the node survives, such as "partition" and "kill", or None for all."""
        ...


@runtime_checkable
class HasThirdPartyNodes(Protocol):
    """An optional interface of a `System` in which some nodes run another project's program.

    Those nodes get faults like any other, but crash images and aimed crashes only if the user names them.
    """

    def list_third_party_nodes(self, options: Options) -> Collection[str]:
        """Return the nodes that run another project's program, such as an application's database."""
        ...


@runtime_checkable
class StaysAvailable(Protocol):
    """An optional interface of a `System` that promises to serve while some of its nodes are away.

    A run that breaks the promise has `no liveness`. A subclass of a built-in adapter promises nothing,
    unless it overrides this method.
    """

    def get_availability_promise(self, options: Options, workload: str) -> AvailabilityPromise | None:
        """Return the promise for the operations of the workload with this name, or None."""
        ...


@runtime_checkable
class Replicated(Protocol):
    """An optional interface of a `System` whose nodes can each return their local copy of the data.

    At the end of a run, the copies must become equal within `get_max_recovery_seconds`, or the run fails.
    """

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        """Return the nodes that hold a copy."""
        ...

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        """Return all of the node's keys with their values and versions, read without consulting another node.

        Use version 0 if the system has no versions. Raises `Refused` or `Indeterminate`. A call that takes 10
        seconds is repeated with twice the time, and the run is `unknown` if no call returns.
        """
        ...
