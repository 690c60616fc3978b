"""Systems under test: how to start, reach and understand each, and what it promises.

A system is one file here, or any class named on the command line as `--system=module:Class`.
Nothing else in the harness knows a system by name.
"""

from __future__ import annotations

import asyncio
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

from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.worlds import DEFAULT_PACKAGES, Cluster, Link, SetupError, Shape

if TYPE_CHECKING:  # a client may live on a host that has nothing but Python: histories need more
    from splitbrain.harness.history import Versioned

Reads = Literal["consistent", "default", "stale"]

ABILITIES: Mapping[str, str] = {
    "membership": "replace its servers while it runs (splitbrain.Reconfigurable)",
    "identity": "rename and move its servers (splitbrain.Renamable)",
    "operations": "perform maintenance operations (splitbrain.Operated)",
}
"""What an adapter may know how to do, for a nemesis to ask of it."""


@dataclass(frozen=True, slots=True)
class Options:
    """What the command line says about a run."""

    nodes: tuple[str, ...]
    servers: int
    """How many of the nodes are servers: the first ones. The rest are client agents, if there are such."""
    reads: Reads = "consistent"
    agent: Sequence[str] | None = None
    """The program to run instead of the system's own (another version)."""
    bug: str = ""
    """What the system is to have wrong, of its `System.bugs`."""
    extra: Mapping[str, str] | None = None
    """Settings of the system's own (`--setting=NAME=VALUE`), of those that `System.settings` allows."""
    upgrade_to: Sequence[str] = ()
    """What nodes go over to while the run goes on, and back: a command in place of `agent`, and settings like
    "name=value" on top of `extra`."""
    adopted: bool = False
    """Whether somebody else has set the system up: of the adapter neither `install` nor `start` nor `form` is
    used, and what it promises may depend on no setting that it would have made."""
    datacenters: int = 1
    """They come one after the other in `nodes`, and each has as many nodes, and as many servers."""
    wan_latency: float = 0.0
    """Milliseconds that a packet takes from one to another, beyond what it takes anyway."""

    def datacenter(self, node: str) -> str:
        """dc1, dc2, ..."""
        return f"dc{self.nodes.index(node) * self.datacenters // len(self.nodes) + 1}"

    def home(self, node: str) -> Options:
        """Those of the node's datacenter, as if there were no other."""
        return next(one for one in self.apart() if node in one.nodes)

    def apart(self) -> Sequence[Options]:
        """The same for each datacenter alone."""
        size = len(self.nodes) // self.datacenters
        parts = [self.nodes[start : start + size] for start in range(0, len(self.nodes), size)]
        return [replace(self, nodes=part, datacenters=1) for part in parts]

    def upgraded(self) -> Options:
        """Those of a node that has gone over."""
        settings = [one for one in self.upgrade_to if is_setting(one)]
        programs = [shlex.split(one) for one in self.upgrade_to if not is_setting(one)]
        extra = {**(self.extra or {}), **dict(one.split("=", 1) for one in settings)}
        return replace(self, agent=programs[-1] if programs else self.agent, extra=extra)

    def distances(self) -> dict[Link, Shape]:
        """How links are while nothing is done to them, where they are not ordinary."""
        if not self.wan_latency:
            return {}
        shape = Shape(latency_ms=self.wan_latency)
        return {
            (sender, receiver): shape
            for sender, receiver in permutations(self.nodes, 2)
            if self.datacenter(sender) != self.datacenter(receiver)
        }


def is_setting(text: str) -> bool:
    """Whether it is one of the system's, like "name=value", and no command."""
    return re.match(r"[\w.-]+=", text) is not None


def unknown_setting(system: System, setting: str) -> str | None:
    """Why the system cannot have this one, like "name=value"; None if it can."""
    name = setting.partition("=")[0]
    if system.settings is None or name in system.settings:
        return None
    known = (
        f"there are {', '.join(system.settings)}" if system.settings else "its adapter lists no `settings`"
    )
    return f"{system.name} has no setting {name!r}; {known}"


def unknown_bug(system: System, bug: str) -> str | None:
    """Why the system cannot have this one; None if it can."""
    known = system.bugs()
    if bug in known:
        return None
    if not known:
        return f"there are none to be put into {system.name}"
    near = get_close_matches(bug, known, 1, 0.5)
    return f"no such bug{f'; is it {near[0]}?' if near else ''} `splitbrain bugs` lists them"


@dataclass(frozen=True, slots=True)
class MembershipBounds:
    """What a system's membership protocol promises, in seconds, from its own parameters.

    `formula` says in words how each was derived."""

    detect: float
    """After a node dies, every live node in its connected component sees it failed within this."""
    converge: float
    """After the last fault heals, every live node sees every live node alive within this."""
    formula: str
    spread: float = 0.0
    """An event reaches every node within this, unless something breaks."""
    discover: float = 0.0
    """Once nothing changes any more, clients find the instances of services that run, and no others, within
    this."""


@dataclass(frozen=True, slots=True)
class Exemption:
    """A fault after which a system's documentation permits the loss of acknowledged writes."""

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
    """What a system promises of one workload."""

    sentence: str
    """In words, as the report shows it."""
    source: str = ""
    """Who says so: the system's documentation, a paper."""
    model: str | None = None
    """The consistency model that is promised and judged; None for the workload's own, the strictest. Of
    registers and sets "linearizable" or "consistent-prefix" (reads may be stale); of transactions a name in
    docs/transactions.md, as "snapshot-isolation"."""
    staleness: float | None = None
    """Seconds that a read may be behind, at most, where reads may be stale; None: any number. Sets and
    counters apply it only after the last write."""
    given: bool = True
    """Whether the system itself gives it. If not, users rely on it all the same, and it is judged for them:
    what breaks it is `allowed`."""
    totally_available: bool = False
    """Whether every node also promises to serve while it is cut off."""
    unless: tuple[Exemption, ...] = ()
    """Faults that end the promise. A violation is `allowed` if it follows such a fault in the history."""
    durable_reads: bool = True
    """Whether a write is durable once a read has shown it. If not, a set or register may lose a write that
    was read but never acknowledged."""

    @property
    def is_unconditional(self) -> bool:
        """Whether every violation is `invalid`, whatever else the history holds."""
        return self.given and self.durable_reads and not self.unless

    @property
    def fresh(self) -> bool:
        """Whether no read of a register or a set may be stale."""
        return self.model in (None, "linearizable")

    def __str__(self) -> str:
        said = f"{self.sentence.removesuffix('.')} ({self.source})." if self.source else self.sentence
        if self.unless:
            said += f" Not promised after {' or '.join(map(str, self.unless))}."
        return said if self.given else f"Not promised, though many rely on it: {said}"


class System(Protocol):
    """A system under test. A class that inherits from this one has the defaults of what it leaves out."""

    name: str
    datacenters_max: int = 1
    """Where it can have several, each has keys of its own, and clients of every node reach them all: a key
    like "dc2/x" is at home in the second, and every other one in the first."""
    settings: Sequence[str] | None = ()
    """The names that `--setting` and `--upgrade-to` may set, and `start` finds in `options.extra`; None: the
    system itself says what it knows."""
    packages: tuple[str, ...] = DEFAULT_PACKAGES
    """Import names of the Python packages that the system's agent needs on a node. Worlds whose nodes have
    their own file system send these, with their dependencies."""

    @abstractmethod
    def promises(self, options: Options) -> Mapping[str, Promise]:
        """What it promises under these options, by the workload's name.

        A workload that is not listed is skipped aloud, or refused if the command line names it.
        """
        ...

    def missing(self, options: Options) -> str | None:
        """What is not installed on this machine and how to get it, or None, as by default. Asked where nodes
        have this machine's programs."""
        return None

    def knobs(self, random: Random) -> Mapping[str, str]:
        """Settings of its own that a sweep varies, so that what is rare comes often; {}, as by default, if
        there are none."""
        return {}

    def bugs(self) -> Mapping[str, str]:
        """Known bugs that `start` can put into it (`options.bug`): each in a sentence, by its name. None by
        default."""
        return {}

    def files(self, record: str) -> Sequence[str]:
        """Which files have such records ("log"), as patterns under a node's `data`: a nemesis lets one of
        them rot. By default any file."""
        return ("**",)

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        """Prepare the node, once, before anything is started: configuration that the system itself changes
        later, an empty database. Nothing by default."""
        return

    @abstractmethod
    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        """Start the node's agent, for the first time or again over its data."""
        ...

    async def form(self, cluster: Cluster, options: Options) -> None:
        """Make a cluster of the nodes, once, after all have been started. Nothing by default."""
        return

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        """Return once the whole cluster is ready; SetupError, with the end of a log, if it is not.

        By default once it has settled. (After that every node has to answer a client, whatever is said here.)
        `await_nodes` is for adapters that know when a single node is ready.
        """

        async def not_ready(node: str) -> str:
            return "" if await has_settled(self, cluster, options) else f"{self.name} has not settled"

        await await_nodes(cluster, timeout, not_ready)

    async def version(self, cluster: Cluster, options: Options) -> str:
        """The version that runs, as the system itself tells it; "", as by default, if it tells none.

        Asked once, when the cluster is ready; it may raise what `leader` may.
        """
        return ""

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        """The node that a majority of those that answer call leader, if any; none by default.

        Asked while nodes are cut off, dead or paused. Nobody is known to lead where it raises `Refused`,
        `Indeterminate` or OSError, or takes longer than `LEADER_SECONDS`. The harness asks by `who_leads`.
        """
        return None

    async def kv(self, cluster: Cluster, options: Options, node: str) -> KV:
        """Open a client. Raises Refused if the node does not take connections.

        By default there are none: SetupError.
        """
        raise SetupError(f"{self.name} has no key-value interface: it needs a --workload of its own")

    async def members(self, cluster: Cluster, options: Options, node: str) -> dict[str, str]:
        """Each member's status as this node sees it: "alive", "suspect", "failed" or "left".

        By default there is no membership: SetupError.
        """
        raise SetupError(f"{self.name} has no gossip membership")

    def membership_bounds(self, options: Options) -> MembershipBounds | None:
        """None, as by default, if it has no gossip membership."""
        return None

    def fault_seconds(self, options: Options) -> float:
        """How long each fault should last at least, if the time limit allows it, for those it spares to go on
        without those it hit, and to be tested. By default long enough for an election of 1 to 2 s."""
        return 4.0

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether nothing is left of the faults that the system gets rid of by itself: there is one master,
        and whoever else took itself for it knows better. Asked again and again until it is so.

        True, as by default, where every node serves again only once that is done.
        """
        return True

    @abstractmethod
    def recovery_bound(self, options: Options) -> float:
        """Seconds after the last heal within which operations must succeed on every node again."""
        ...


async def has_settled(system: System, cluster: Cluster, options: Options) -> bool:
    """What `settled` says. Raises SetupError if it is no coroutine, and whatever it raises."""
    answer = system.settled(cluster, options)
    if not inspect.isawaitable(answer):
        raise SetupError("the system's `settled` is not `async def`")
    return await answer


@runtime_checkable
class RejectsProbes(Protocol):
    """A system whose healthy nodes may answer the workload's probe with an error."""

    def is_serving_despite(self, error: str, *, starting_for: float = 0.0) -> bool:
        """Whether a node that answers the probe with this error counts as serving.

        `starting_for`: the seconds that the start of the run has waited for the node; 0 after faults.
        """
        ...


@runtime_checkable
class Reconfigurable(Protocol):
    """A `System` whose servers may be replaced while it runs: the nemesis `membership` does it.

    Each may raise `Refused` or `Indeterminate`.
    """

    async def forget(self, cluster: Cluster, options: Options, node: str) -> None:
        """The node does not run, and will not come back: empty its disk, and have the others forget it if
        they do not by themselves. `start` begins a new one in its place."""
        ...

    async def is_whole(self, cluster: Cluster, options: Options) -> bool:
        """Whether every server is a full member now, whoever was replaced last among them."""
        ...

    async def hand_over(self, cluster: Cluster, options: Options, node: str) -> bool:
        """Make it the leader; whether it is."""
        ...


@runtime_checkable
class Renamable(Reconfigurable, Protocol):
    """A `Reconfigurable` system whose servers have names and identities, which may get into other hands.
    What changes them counts from the node's next start on."""

    def rename(self, node: str) -> None:
        """It has another name."""
        ...

    def exchange(self, node: str, other: str) -> None:
        """They have each other's disks, and so names."""
        ...

    async def impersonate(self, cluster: Cluster, options: Options, node: str, other: str) -> None:
        """The node takes itself for the other one, until it is replaced (`forget`)."""
        ...


@runtime_checkable
class Operated(Protocol):
    """A `System` with work that its operators do while it serves: the nemesis `maintenance` does it."""

    operations: Sequence[str]
    """Their names: "compaction", "snapshot", "key rotation", "reload", ..."""

    async def operate(self, cluster: Cluster, options: Options, node: str, operation: str) -> None:
        """Do it to the node, which runs. `Refused`, `Indeterminate` and OSError are told by the history."""
        ...


@runtime_checkable
class Replicated(Protocol):
    """A `System` whose nodes can each be asked for their own copy of everything, to compare them."""

    def replicas(self, options: Options) -> Sequence[str]:
        """The nodes that have one."""
        ...

    async def copy(self, cluster: Cluster, options: Options, node: str) -> Mapping[str, Versioned]:
        """All keys that this node has, with values and versions, asked of nobody else. The version is 0 where
        the system tells none. Raises `Refused` or `Indeterminate`."""
        ...


LEADER_SECONDS = 2.0
"""That a system may take to say who leads: faults are short, and who is asked again may know."""


async def who_leads(system: System, cluster: Cluster, options: Options) -> str | None:
    """The leader, if the system says in time that there is one. Raises nothing but bugs of the adapter."""
    try:
        async with asyncio.timeout(LEADER_SECONDS):
            return await system.leader(cluster, options)
    except (Refused, Indeterminate, OSError):  # TimeoutError is one
        return None


async def await_nodes(
    cluster: Cluster, timeout: float, not_ready: Callable[[str], Awaitable[str]], *, poll: float = 0.05
) -> None:
    """Return once every node is ready. Raises SetupError, with the end of its log, for one that is not.

    `not_ready(node)`: why it is not, or ""; what it raises of `Refused`, `Indeterminate`, OSError and
    TimeoutError (or takes longer than 2 s) is a reason, too. Asked again every `poll` seconds.
    """
    waiting = dict.fromkeys(cluster.nodes, "it does not answer")

    async def await_node(node: str) -> None:
        while True:
            if not cluster.running(node):
                how = next((record.status for record in reversed(cluster.exits) if record.node == node), "")
                raise SetupError(f"{node} ended by itself: {how}\n{tail_of_log(cluster, node)}")
            try:
                async with asyncio.timeout(2):
                    waiting[node] = await not_ready(node)
            except (Refused, Indeterminate, OSError) as error:  # TimeoutError is one
                waiting[node] = str(error) or "it does not answer"
            if not waiting[node]:
                del waiting[node]
                return
            await asyncio.sleep(poll)

    tasks = [asyncio.create_task(await_node(node)) for node in cluster.nodes]
    try:
        async with asyncio.timeout(timeout):
            await asyncio.gather(*tasks)
    except TimeoutError:
        if not waiting:  # the last became ready as the time ended
            return
        node, why = next(iter(waiting.items()))
        raise SetupError(
            f"{node} did not become ready within {timeout:.0f} s: {why}\n{tail_of_log(cluster, node)}"
        ) from None
    finally:
        for task in tasks:  # where one node is given up, nobody asks the others any more
            task.cancel()


_LOG_LINE_MAX = 400
"""Characters. A line of a structured log can fill a terminal."""


def tail_of_log(cluster: Cluster, node: str, lines: int = 15) -> str:
    """The end of a node's log, for an error message."""
    try:
        text = cluster.log(node).read_text(errors="replace")
    except OSError as error:
        return f"(no log: {error})"
    return "".join(
        f"  {node}| {line[:_LOG_LINE_MAX]}{'…' * (len(line) > _LOG_LINE_MAX)}\n"
        for line in text.splitlines()[-lines:]
    )
