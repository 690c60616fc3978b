"""The interface between the harness and a system under test.

An adapter is a class that implements `System`: it starts the nodes, opens clients, and declares the system's
promises. The built-in adapters are in this package; any other is named as `--system=module:Class`. An adapter
gains further faults and checks by also having the methods of `Reconfigurable`, `Renamable`, `Maintainable` or
`Replicated`.
"""

from __future__ import annotations

import inspect
import re
import shlex
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from itertools import permutations
from random import Random
from typing import TYPE_CHECKING, Literal, Protocol, runtime_checkable

from splitbrain._compat.renamed import KeepsOldNames, accept_old_names
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.systems.unsettled import Unsettled
from splitbrain.harness.worlds import DEFAULT_PACKAGES, Cluster, Link, SetupError, Shape
from splitbrain.harness.worlds.errors import SLOW_START

if TYPE_CHECKING:  # clients import this module on hosts that have only the standard library
    from splitbrain.harness.history import VersionedValue

Reads = Literal["consistent", "default", "stale"]

ABILITIES: Mapping[str, str] = {
    "membership": "replace its servers while it runs (splitbrain.Reconfigurable)",
    "identity": "rename and move its servers (splitbrain.Renamable)",
    "operations": "perform maintenance operations (splitbrain.Maintainable)",
}
"""The optional abilities of an adapter that a nemesis can require, each with a description for error
messages."""


@dataclass(frozen=True, slots=True)
class Options:
    """The options of a run that concern the system under test. The harness passes them to the adapter's
    methods."""

    nodes: tuple[str, ...]
    """The names of all nodes: "n1", "n2", and so on, or those of Compose services."""
    servers: int
    """The number of servers in each datacenter. They are its first nodes; the other nodes are client
    agents."""
    reads: Reads = "consistent"
    """The read mode that clients should use (`--reads`)."""
    agent: Sequence[str] | None = None
    """The command that replaces the system's default program (`--agent`), for example to run another
    version."""
    bug: str = ""
    """The name of the bug to plant, from `System.list_deliberate_bugs`; empty for none."""
    extra: Mapping[str, str] | None = None
    """The system's own settings (`--setting=NAME=VALUE`). `System.settings` lists the valid names."""
    upgrade_to: Sequence[str] = ()
    """The changes that an upgrade makes to a node (`--upgrade-to`): a command that replaces `agent`, and
    "name=value" settings that override `extra`."""
    adopted: bool = False
    """Whether the system was already running before the run. If so, the harness does not call `install`,
    `start` or `join_nodes_into_cluster`, and the promises must not depend on a setting that those methods
    would make."""
    datacenters: int = 1
    """The number of datacenters. They have equal sizes, and `nodes` lists them one after another."""
    wan_latency: float = 0.0
    """The extra one-way latency between datacenters, in milliseconds."""
    speed: int = 1
    """How many times as fast the cluster's time passes (`--speed`). During the operations, so does the event
    loop's."""
    client: Sequence[str] | None = None
    """The program that performs the operations in place of the adapter's client (`--client`)."""
    assertions: bool = False
    """Whether the harness collects the assertions that the nodes make (`--assertions`)."""

    def __post_init__(self) -> None:
        fifth: object = self.bug
        if fifth is None or isinstance(fifth, Mapping):  # In ba1630d, the fifth argument was `extra`.
            object.__setattr__(self, "extra", self.extra if fifth is None else fifth)
            object.__setattr__(self, "bug", "")

    def get_datacenter_of(self, node: str) -> str:
        """Return the name of the node's datacenter: "dc1", "dc2", and so on."""
        return f"dc{self.nodes.index(node) * self.datacenters // len(self.nodes) + 1}"

    def restrict_to_datacenter_of(self, node: str) -> Options:
        """Return a copy of these options that has only the nodes of the datacenter to which `node`
        belongs."""
        return next(one for one in self.split_by_datacenter() if node in one.nodes)

    def split_by_datacenter(self) -> Sequence[Options]:
        """Return one `Options` for each datacenter, with only that datacenter's nodes."""
        size = len(self.nodes) // self.datacenters
        parts = [self.nodes[start : start + size] for start in range(0, len(self.nodes), size)]
        return [replace(self, nodes=part, datacenters=1) for part in parts]

    def apply_upgrade(self) -> Options:
        """Return the options with which a node runs after an upgrade: those of the run, with the command and
        the settings of `--upgrade-to` applied."""
        settings = [one for one in self.upgrade_to if is_setting(one)]
        programs = [shlex.split(one) for one in self.upgrade_to if not is_setting(one)]
        extra = {**(self.extra or {}), **dict(one.split("=", 1) for one in settings)}
        return replace(self, agent=programs[-1] if programs else self.agent, extra=extra)

    def compute_wan_latencies(self) -> dict[Link, Shape]:
        """Return the latency to add to each (sender, receiver) pair of nodes that are in different
        datacenters.

        The result is empty if `wan_latency` is 0.
        """
        if not self.wan_latency:
            return {}
        shape = Shape(latency_ms=self.wan_latency)
        return {
            (sender, receiver): shape
            for sender, receiver in permutations(self.nodes, 2)
            if self.get_datacenter_of(sender) != self.get_datacenter_of(receiver)
        }

    # The names of earlier releases.
    home = restrict_to_datacenter_of
    apart = split_by_datacenter
    upgraded = apply_upgrade
    distances = compute_wan_latencies
    datacenter = get_datacenter_of


def is_setting(text: str) -> bool:
    """Return whether `text` has the form "name=value". `--upgrade-to` takes either such a setting or a
    command."""
    return re.match(r"[\w.-]+=", text) is not None


def get_unknown_setting_error(system: System, setting: str) -> str | None:
    """Return an error message if the system does not accept the name in "name=value", and otherwise None."""
    name = setting.partition("=")[0]
    if system.settings is None or name in system.settings or getattr(system, "accepts_other_settings", False):
        return None
    known = (
        f"there are {', '.join(system.settings)}" if system.settings else "its adapter lists no `settings`"
    )
    return f"{system.name} has no setting {name!r}; {known}"


def get_unknown_bug_error(system: System, bug: str) -> str | None:
    """Return an error message if `bug` is not one of the deliberate bugs in `system.list_deliberate_bugs()`,
    and otherwise None."""
    accept_old_names(system, System)
    known = system.list_deliberate_bugs()
    if bug in known or getattr(system, "_new_bug_names", {}).get(bug) in known:
        return None
    if not known:
        return f"there are none to be put into {system.name}"
    near = get_close_matches(bug, known, 1, 0.5)
    return f"no such bug{f'; is it {near[0]}?' if near else ''} `splitbrain bugs` lists them"


@dataclass(frozen=True, slots=True)
class MembershipBounds:
    """The time bounds of a gossip membership protocol, in seconds, derived from its parameters."""

    detect: float
    """The longest time from a node's death until every live node that could reach it sees it as failed."""
    converge: float
    """The longest time from the last heal until every live node sees every live node as alive."""
    formula: str
    """The derivation of the bounds, as text, for the report."""
    spread: float = 0.0
    """The longest time that an event needs to reach every node while there is no fault."""
    discover: float = 0.0
    """The longest time from the last change until clients discover exactly the running service instances."""


@dataclass(frozen=True, slots=True)
class Exemption:
    """An exception to a `Promise`: a fault after which the system's documentation permits the loss of
    acknowledged writes.

    Pass it to the `Promise` as `unless`:

        Promise("Writes are durable", unless=(Exemption("power cut", "Manual: fsync=off"),))
    """

    after: Literal["crash", "power cut"]
    """A crash ends a node's processes. A power cut is a crash that also discards unsynced writes."""
    source: str = ""
    """The documentation that permits the loss."""
    count: int = 1
    """How many nodes must be down at the same time."""
    nodes: tuple[str, ...] = ()
    """The nodes whose failure counts; empty for all nodes."""
    recovers: bool = True
    """Whether the system still promises to recover. If not, a crash or an outage does not fail the run."""

    def __post_init__(self) -> None:
        if self.after not in ("crash", "power cut"):
            raise ValueError(f'an Exemption is after a "crash" or a "power cut", not {self.after!r}')

    def __str__(self) -> str:
        victims = " or ".join(self.nodes) or "a node"
        if self.count > 1:
            victims = f"{self.count} {'of ' + ', '.join(self.nodes) if self.nodes else 'nodes'} at once"
        return f"a {self.after} of {victims}" + (f" ({self.source})" if self.source else "")


@dataclass(frozen=True, slots=True)
class Promise:
    """The guarantee that a system gives for one workload. It selects the checks, and the report quotes it.

    For example:

        Promise("Single keys are linearizable", source="Manual: Consistency", model="linearizable")
    """

    sentence: str
    """The guarantee in one sentence, for the report."""
    source: str = ""
    """The document that gives the guarantee, such as a page of the system's manual."""
    model: str | None = None
    """The consistency model to check; None for the workload's strictest. Registers and sets accept
    "linearizable" and "consistent-prefix" (reads may be stale). Transactions accept the models of
    docs/reference/transactions.md, such as "snapshot-isolation"."""
    staleness: float | None = None
    """The greatest age of a stale read, in seconds; None for no limit. Sets and counters apply the limit only
    after the last write."""
    given: bool = True
    """Whether the system really gives this guarantee. False marks one that users only assume: it is still
    checked, but a violation is `allowed`, not `invalid`."""
    totally_available: bool = False
    """Whether every node must keep serving while it is cut off from the others."""
    unless: tuple[Exemption, ...] = ()
    """Faults that end the promise. A violation is `allowed` if it follows such a fault in the history."""
    durable_reads: bool = True
    """Whether a write is durable once a read has shown it. If not, a set or register may lose a write that
    was read but never acknowledged."""

    @property
    def is_unconditional(self) -> bool:
        """Whether the system guarantees this promise in all cases.

        A violation of such a promise never gets the lenient verdict `allowed`.
        """
        return self.given and self.durable_reads and not self.unless

    @property
    def forbids_stale_reads(self) -> bool:
        """Whether the promised consistency model forbids stale reads of registers and sets."""
        return self.model is None or self.model.partition(",")[0] == "linearizable"

    def __str__(self) -> str:
        text = f"{self.sentence.removesuffix('.')} ({self.source})." if self.source else self.sentence
        if self.unless:
            text += f" Not promised after {' or '.join(map(str, self.unless))}."
        return text if self.given else f"Not promised, though many rely on it: {text}"

    # The names of earlier releases.
    fresh = forbids_stale_reads


class System(Protocol, metaclass=KeepsOldNames):
    """An adapter for a system under test.

    Subclass it, set `name`, and implement `promises`, `start` and `get_max_recovery_seconds`. Most workloads
    also need `open_key_value_client`. The other members have defaults.

    A run calls `install` and `start` for each node, then `join_nodes_into_cluster` and `await_ready`. After a
    fault has killed a node, it calls `start` again. The methods reach the nodes only through `cluster`, so
    one adapter works in every world. An optional attribute `search_space` (a `SearchSpace`) configures
    `splitbrain hunt`. An optional attribute `ports` lists the ports that `--ports` may change, beginning with
    the one on which every node serves clients.
    """

    name: str
    """The system's name in reports and in the store."""
    datacenters_max: int = 1
    """The most datacenters that the system supports. Each datacenter has its own keys, and every client
    reaches all of them: "dc2/x" belongs to the second datacenter, and a key without such a prefix to the
    first."""
    settings: Sequence[str] | None = ()
    """The names that `--setting` and `--upgrade-to` accept; `start` finds their values in `options.extra`.
    None accepts every name, and leaves validation to `find_setup_problem` or to the system.

    An adapter that lists names and also sets `accepts_other_settings = True` accepts every name too. The list
    then holds the harmless ones, which a stored scenario may set without `--trust`."""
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
        """Return randomly chosen settings for the system, so that simulated runs differ. The default has no
        settings.

        A sweep over many seeds calls this method for each run. Use it to make rare work frequent, for example
        with a small snapshot threshold.
        """
        return {}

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
        await await_nodes(cluster, timeout, explain_not_ready, unanswered=unanswered)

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
    accept_old_names(system, System)
    result = system.has_finished_recovering(cluster, options)
    if not inspect.isawaitable(result):
        raise SetupError("the system's `has_finished_recovering` is not `async def`")
    return await result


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
class Reconfigurable(Protocol, metaclass=KeepsOldNames):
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
class Maintainable(Protocol, metaclass=KeepsOldNames):
    """An optional interface of a `System` on which operators perform maintenance while it serves.

    It enables the `maintenance` nemesis. An optional method `is_operation_available(options, operation)`
    excludes the operations that a run's settings do not allow.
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


Operated = Maintainable
"""Another name for `Maintainable`."""


@runtime_checkable
class Replicated(Protocol, metaclass=KeepsOldNames):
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


LEADER_SECONDS = 2.0
"""The timeout of `System.fetch_leader_node`. It is short because faults are short, and a retry may
succeed."""


async def try_fetch_leader(system: System, cluster: Cluster, options: Options) -> str | None:
    """Ask the system for its current leader. Return None if there is none, or if the request fails or times
    out.

    Any other exception indicates a bug in the adapter, and propagates.
    """
    import asyncio  # slow to import, and `splitbrain check` needs only this module's types

    accept_old_names(system, System)
    try:
        async with asyncio.timeout(LEADER_SECONDS):
            return await system.fetch_leader_node(cluster, options)
    except (Refused, Indeterminate, OSError):  # TimeoutError is an OSError
        return None


async def await_nodes(
    cluster: Cluster,
    timeout: float,
    not_ready: Callable[[str], Awaitable[str | Unsettled]],
    *,
    poll: float = 0.05,
    unanswered: str = "it does not answer",
) -> None:
    """Wait until every node is ready, polling `not_ready(node)` every `poll` seconds.

    `not_ready` returns the reason why the node is not ready, or "" if it is. An `Unsettled` may name another
    node as the cause. The node is also not ready if the call raises `Refused`, `Indeterminate` or OSError.
    A call that takes 2 seconds is cancelled, with `unanswered` as the reason, and each such cancellation
    doubles the time of the next call.

    Raises SetupError, with the end of its log, if a node exits or is not ready after `timeout` seconds.
    """
    import asyncio

    accept_old_names(cluster, Cluster)
    waiting: dict[str, str | Unsettled] = dict.fromkeys(cluster.nodes, unanswered)

    async def await_node(node: str) -> None:
        seconds = 2.0  # a request that reached a starting node may hang, although a new one would succeed
        while True:
            if not cluster.is_process_running(node):
                how = next((record.status for record in reversed(cluster.exits) if record.node == node), "")
                raise SetupError(f"{node} ended by itself: {how}\n{format_log_tail(cluster, node)}")
            try:
                async with asyncio.timeout(seconds) as limit:
                    waiting[node] = await not_ready(node)
            except (Refused, Indeterminate, OSError) as error:  # TimeoutError is an OSError
                waiting[node] = str(error) or "it does not answer"
                if limit.expired():
                    waiting[node], seconds = unanswered, 2 * seconds
            if not waiting[node] and not isinstance(waiting[node], Unsettled):
                del waiting[node]
                return
            await asyncio.sleep(poll)

    tasks = [asyncio.create_task(await_node(node)) for node in cluster.nodes]
    try:
        async with asyncio.timeout(timeout):
            await asyncio.gather(*tasks)
    except TimeoutError:
        if not waiting:  # the last node became ready just at the deadline
            return
        node, why = next(iter(waiting.items()))
        if isinstance(why, Unsettled) and why.node is not None and why.node in cluster.nodes:
            node = why.node
        raise SetupError(
            f"{node} did not become ready within {timeout:.0f} s: {why}\n{format_log_tail(cluster, node)}",
            code=SLOW_START,
        ) from None
    finally:
        for task in tasks:  # after one node has failed, stop polling the others
            task.cancel()


_LOG_LINE_MAX = 400
"""The characters shown of each log line. One line of a structured log can fill a terminal."""


def format_log_tail(cluster: Cluster, node: str, lines: int = 15) -> str:
    """Return the last lines of a node's log, formatted for an error message."""
    accept_old_names(cluster, Cluster)
    try:
        text = cluster.get_log_path(node).read_text(errors="replace")
    except OSError as error:
        return f"(no log: {error})"
    return "".join(
        f"  {node}| {line[:_LOG_LINE_MAX]}{'…' * (len(line) > _LOG_LINE_MAX)}\n"
        for line in text.splitlines()[-lines:]
    )


# The names in earlier releases.
unknown_bug = get_unknown_bug_error
unknown_setting = get_unknown_setting_error
who_leads = try_fetch_leader
tail_of_log = format_log_tail
