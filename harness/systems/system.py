"""`System`, the interface of every adapter, and the harness's guarded calls of its methods."""

from __future__ import annotations

import inspect
from abc import abstractmethod
from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Protocol

from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.records.options import Options
from splitbrain.harness.records.promises import MembershipBounds, Promise
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.systems.leadership import Leadership
from splitbrain.harness.systems.readiness import await_nodes
from splitbrain.harness.systems.search import SearchSpace
from splitbrain.harness.systems.unsettled import Unsettled
from splitbrain.harness.worlds import DEFAULT_PACKAGES, Cluster, SetupError


class System(Protocol):
    """An adapter for a system under test.

    Subclass it, set `name`, and implement `promises`, `start` and `get_max_recovery_seconds`. Most workloads
    also need `open_key_value_client`. The other members have defaults.

    A run calls `install` and `start` for each node, then `join_nodes_into_cluster` and `await_ready`. After a
    fault has killed a node, it calls `start` again. The methods reach the nodes only through `cluster`, so
    one adapter works in every world.
    """

    name: str
    """The system's name in reports and in the store."""
    datacenters_max: int = 1
    """The most datacenters that the system supports. Each datacenter has its own keys, and every client
    reaches all of them: "dc2/x" belongs to the second datacenter, and a key without such a prefix to the
    first."""
    settings: Sequence[str] | None = ()
    """The names that `--setting` and `--upgrade-to` accept; `start` finds their values in `options.extra`.
    None accepts every name, and leaves validation to `find_setup_problem` or to the system."""
    accepts_other_settings: bool = False
    """Whether names that `settings` does not list are accepted too. The list then holds the harmless ones,
    which a stored scenario may set without `--trust`."""
    choices: Mapping[str, Sequence[str]] = MappingProxyType({})
    """Further harmless values, by the name of their setting."""
    ports: Sequence[int] = ()
    """The ports that `--ports` may change, beginning with the one on which every node serves clients."""
    search_space: SearchSpace = SearchSpace()
    """The settings and cluster sizes that a search for bugs may vary."""
    topologies: Sequence[tuple[int, int, int]] | None = None
    """The shapes that sweeps try, as (datacenters, servers, client agents)."""
    default_nodes: int | None = None
    """The default of `--nodes`, if the system cannot run with the general one."""
    default_workloads: Sequence[str] = ()
    """The workloads that pytest runs by default, if the system promises none of the general ones."""
    log_patterns: LogPatterns | None = None
    """The log lines from which the report draws elections and changes of membership, and the lines that
    fail a run or are ignored."""
    failing_findings: Sequence[str] = ()
    """The kinds of finding that fail a run: "latency", "busy-loop", "leak" or "forced-stop"."""
    ignored_findings: Sequence[str] = ()
    """The kinds of finding that are not reported."""
    leadership: Leadership = Leadership()
    """How the report recognizes the leaders of a system that logs no Raft terms."""
    shrinking_operations: Sequence[str] = ()
    """Those of `Maintainable.operations` that remove a failed server. They are drawn only beside other
    faults, and not if a majority of the nodes has to recover alone."""
    works_without_messages: bool = False
    """Whether correct nodes may never talk to each other, so that a partition need not drop a packet."""
    packages: tuple[str, ...] = DEFAULT_PACKAGES
    """Import names of the Python packages that the system's agent needs on a node. Worlds whose nodes have
    their own file system send these, with their dependencies."""

    @abstractmethod
    def promises(self, options: Options) -> Mapping[str, Promise]:
        """Return the system's promise for each workload that it supports, by the workload's name.

        The harness skips the other workloads, and says so. If the user asks for one of them by name, it
        refuses to run.
        """
        ...

    def find_setup_problem(self, options: Options) -> str | None:
        """Return why the system cannot run on this machine with these options, and the remedy; None if it
        can.

        Check installed programs and settings here. The harness calls it before a run, in worlds whose nodes
        use this machine's programs. The default returns None.
        """
        return None

    def draw_random_settings(self, random: Random) -> Mapping[str, str]:
        """Return the settings of one run of a sweep. The default draws them from `search_space`.

        Override it if settings depend on each other.
        """
        return self.search_space.draw_settings(random)

    def list_deliberate_bugs(self) -> Mapping[str, str]:
        """Return the deliberate bugs that can be enabled in the system, as a one-sentence description for
        each name.

        `start` enables the bug that `options.bug` names. The default returns none.
        """
        return {}

    def get_data_file_patterns(self, record: str) -> Sequence[str]:
        """Return glob patterns for the files in which a node stores one type of data, such as `record="log"`.

        The patterns are relative to the node's `data` directory. Disk faults corrupt a matching file. The
        default matches every file.
        """
        return ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        """Prepare a node once, before any node starts. The default does nothing.

        Create here the files that the system later modifies, such as an empty database or a configuration
        file. `start` runs again after each kill, so it must not overwrite them.
        """
        return

    @abstractmethod
    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        """Start the node's process with `cluster.start`, either for the first time or over its existing
        data."""
        ...

    async def join_nodes_into_cluster(self, cluster: Cluster, options: Options) -> None:
        """Join the started nodes into a cluster. It is called once, and the default does nothing."""
        return

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        """Wait until the cluster is ready. Raises SetupError, with the end of a node's log, after `timeout`
        seconds.

        The default waits for `has_finished_recovering`. If readiness can be tested for each node, override
        this with `await_nodes`. Either way, the harness then also waits until every node has served a client.
        """

        async def explain_not_ready(node: str) -> str | Unsettled:
            result = await has_settled(self, cluster, options)
            if isinstance(result, Unsettled):
                return result
            return "" if result else f"{self.name} has not settled"

        unanswered = "the system's `has_finished_recovering` did not return"
        await await_nodes(cluster, timeout, explain_not_ready, unanswered=unanswered, nodes=options.nodes)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        """Return the version that the running system reports, or "" (the default) if it reports none.

        It is called once, when the cluster is ready. It may raise the same exceptions as `fetch_leader_node`.
        """
        return ""

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the current leader, or None (the default) if there is none. Faults use the result to pick
        their target.

        If the nodes disagree, prefer the leader that a majority of the responding nodes names. This method is
        called even while nodes are cut off, dead or paused. If it raises `Refused`, `Indeterminate` or
        OSError, or takes longer than 2 seconds, the leader counts as unknown.
        """
        return None

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> KV:
        """Open a client that is connected to the node. Raises `Refused` if the node accepts no connection.

        The default raises SetupError, for systems without a key-value interface.
        """
        raise SetupError(f"{self.name} has no key-value interface: it needs a --workload of its own")

    async def read_member_statuses(self, cluster: Cluster, options: Options, node: str) -> dict[str, str]:
        """Return this node's view of each member's status: "alive", "suspect", "failed" or "left".

        The default raises SetupError, for systems without gossip membership.
        """
        raise SetupError(f"{self.name} has no gossip membership")

    def membership_bounds(self, options: Options) -> MembershipBounds | None:
        """Return the time bounds of the system's gossip membership, or None (the default) if it has none."""
        return None

    def get_fault_duration_seconds(self, options: Options) -> float:
        """Return how many seconds a fault should last, so that the system can fail over and serve some
        requests.

        Each fault lasts at least this long if the time limit allows it. The default, 4, suits an election
        that takes 1 to 2 seconds.
        """
        return 4.0

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether the system has finished recovering: for example, every deposed leader has stepped
        down.

        The harness polls it before the first operation, and between the last heal and the final reads. The
        default returns True, which is right if a node serves clients only after it has recovered.

        Instead of False, return an `Unsettled`, so that a run that does not recover names the node and the
        condition. `Refused`, `Indeterminate` and OSError also count as "not yet".

        After faults, a call gets the remaining recovery time, and the run is `unknown` if it never returns.
        Give each request a timeout, and report a node that does not respond as `Unsettled`.
        """
        return True

    @abstractmethod
    def get_max_recovery_seconds(self, options: Options) -> float:
        """Return how many seconds the system may take to recover once the last fault is healed. After that
        time, operations must succeed on every node."""
        ...


async def has_settled(system: System, cluster: Cluster, options: Options) -> bool | Unsettled:
    """Return the result of `system.has_finished_recovering`. Raises SetupError if that method is not
    `async def`."""
    result = system.has_finished_recovering(cluster, options)
    if not inspect.isawaitable(result):
        raise SetupError("the system's `has_finished_recovering` is not `async def`")
    return await result


LEADER_SECONDS = 2.0
"""The timeout of `System.fetch_leader_node`. It is short because faults are short, and a retry may
succeed."""


async def try_fetch_leader(system: System, cluster: Cluster, options: Options) -> str | None:
    """Ask the system for its current leader. Return None if there is none, or if the request fails or times
    out.

    Any other exception indicates a bug in the adapter, and propagates.
    """
    import asyncio  # slow to import, and `splitbrain check` needs only this module's types

    try:
        async with asyncio.timeout(LEADER_SECONDS):
            return await system.fetch_leader_node(cluster, options)
    except (Refused, Indeterminate, OSError):  # TimeoutError is an OSError
        return None
