"""A test, and what it is composed of: a workload, a nemesis package, the system and its options.

All of them are values, or classes without state: a test can be run, stored, and its history judged again.
"""

from __future__ import annotations

import asyncio
import inspect
from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, ClassVar, Protocol, runtime_checkable

from splitbrain.harness.faults.kinds import NETWORK
from splitbrain.harness.faults.timeline import is_start, kind_name
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import History, Op
from splitbrain.harness.systems import Options, Promise, System
from splitbrain.harness.systems.keys import Below
from splitbrain.harness.systems.lookups import Lookup, Lookups
from splitbrain.harness.verdict import Verdict, Violation
from splitbrain.harness.worlds import Adopted, Cluster, SetupError, Shaping, World

SINGLE_KEYS = frozenset({"linearizable", "consistent-prefix"})
"""Consistency models of registers and sets: with fresh reads, and with stale ones."""


class Client(Protocol):
    """One thread's connection to one node, for one workload."""

    async def invoke(self, operation: Operation) -> Any:
        """Do it, and return the value of the `ok` event (of a write: what was written); as a
        `harness.history.Versioned` where the system tells the version as well.

        Raises `harness.systems.clients.Refused` if it has definitely not happened (a cas whose old value was
        another, too: its `fail`), `Indeterminate` if that is not known. Anything else is a bug in the
        client: it becomes `info`, and the run is not green. The run loop bounds the time it takes
        by cancelling it.
        """
        ...

    async def close(self) -> None: ...


class Checker(Protocol):
    """What judges a history: the protocol of `checkers.Checker`."""

    @property
    def name(self) -> str: ...

    def check(self, history: History) -> Verdict: ...


class Follower(Protocol):
    """What judges a run as it goes: the protocol of `checkers.linearizability.online.Follower`."""

    @property
    def name(self) -> str: ...

    @property
    def gave_up(self) -> str | None: ...

    def event(self, op: Op) -> Violation | None: ...


class Workload(Protocol):
    """Client, generator and checkers for one promise. A value: all state is in clients and generators.

    A class that inherits from this one has the defaults of what it leaves out.
    """

    name: str
    time_limit: float = 16.0
    """Seconds that the main phase takes if the command line does not say."""
    rate: float = 100.0
    """Operations per second of all clients together, if the command line does not say."""
    models: frozenset[str] | None = None
    """The consistency models that a system may promise of it (`harness.systems.Promise`); None: any name,
    which is then for its checkers to understand."""
    claim: str | None = None
    """What is claimed of every system that does not itself say what it promises of this workload."""

    @abstractmethod
    def generator(self, test: Test) -> Source:
        """The clients' operations; the run paces it (`rate`) and ends it (`time_limit`)."""
        ...

    def long_fault_seconds(self, system: System, options: Options) -> float:
        """How long one fault in two should last at least, for all its effects to be seen, the others being
        brief. 0, as by default: whatever suits."""
        return 0.0

    def final_generator(self, test: Test) -> Source:
        """What clients do once everything is healed and the system has recovered (final reads), or None, as
        by default."""
        return None

    def waits(self, operation: Operation) -> float:
        """Seconds that the operation asks the system to wait before it answers, as blocking queries do. 0, as
        by default: an answer that takes a second is late."""
        return 0.0

    @abstractmethod
    def probe(self) -> Operation:
        """An operation that changes nothing, to find out whether a node serves."""
        ...

    def recovery_seconds(self, test: Test) -> float:
        """How long `generator` goes on after the last heal at least, for the checkers to see a recovery.

        0, as by default: only until every node has answered again.
        """
        return 0.0

    @abstractmethod
    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        """Open a client of the node. `Refused` or OSError if it does not take connections."""
        ...

    @abstractmethod
    def checkers(self, test: Test) -> Sequence[Checker]:
        """What judges the history. Must need nothing but `test` (a stored run is checked again later)."""
        ...


@runtime_checkable
class Followed(Protocol):
    """A workload whose promise can be judged while the run goes on."""

    def followers(self, test: Test) -> Sequence[Follower]: ...


def followers(test: Test) -> Sequence[Follower]:
    """What follows a run of the test; nothing if its promise can only be judged when the run is over."""
    return test.workload.followers(test) if isinstance(test.workload, Followed) else ()


@dataclass(frozen=True, slots=True)
class Environment:
    """What a nemesis may touch."""

    cluster: Cluster
    system: System
    options: Options
    random: Random
    changed: dict[str, Options] = field(default_factory=dict)
    """Those of nodes that have others now: they were upgraded."""
    one: str | None = None
    """Whom a fault hits that hits one node; None: any."""
    where: Options | None = None
    """The datacenter whose servers a fault hits; None: any one's."""
    taken: set[str] = field(default_factory=set)
    """Nodes that are being changed, and that nobody else may start: their disks may be elsewhere."""
    started: list[str] = field(default_factory=list)
    """Nodes that were started since the last start or stop of a fault. The run records and clears them."""
    plans: list[tuple[float, str, Any]] = field(default_factory=list)
    """The steps of the operation under way that take time, each as the event loop's time, a function and a
    value in full. A run that ends meanwhile records them, so that its scenario can repeat them."""
    lookups: Lookups = field(default_factory=Lookups)
    _starting: dict[str, asyncio.Lock] = field(default_factory=dict)

    async def start(self, node: str) -> None:
        """Start the node's agent again over its data, if it does not run. Raises SetupError.

        The ends of several faults may want it at a time: then it is started once.
        """
        async with self._starting.setdefault(node, asyncio.Lock()):
            if self.cluster.running(node):
                return
            if isinstance(self.cluster, Adopted):
                await self.cluster.start_again(node)
            else:
                await self.system.start(self.cluster, self.runs(node), node)
            self.started.append(node)

    def runs(self, node: str) -> Options:
        """What the node is started with: by an upgrade something else than the others."""
        return self.changed.get(node, self.options)


class Nemesis(Protocol):
    """Does the damage that operations name, and undoes it."""

    fs: frozenset[str]
    """The functions it understands."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        """Do it; returns the value of the completion: what was done, in full. Raises InjectionError."""
        ...


@dataclass(frozen=True, slots=True)
class Mark:
    """How to draw one kind of fault: a shaded stretch from an event of `start` to the next one of `stop`."""

    name: str
    start: frozenset[str]
    stop: frozenset[str]
    colour: str
    """As CSS: "#d62728"."""


@dataclass(frozen=True, slots=True)
class SpareFaults:
    """More faults of one kind, for a run in which that kind has not taken effect."""

    draw: Callable[[int, int], Source]
    """Takes the number of the attempt and the run's time in nanoseconds, and returns a schedule."""
    seconds: float
    """The length of such a schedule."""


@dataclass(frozen=True, slots=True)
class Package:
    """A nemesis with everything that belongs to it. Packages compose: `nemesis.compose`."""

    name: str
    capabilities: frozenset[str]
    """What the world must be able to do."""
    nemesis: Nemesis
    generator: Source
    """When to do what."""
    final_generator: Source
    """Operations that undo everything that may have been done; harmless if nothing was."""
    marks: tuple[Mark, ...]
    core: Source = None
    """What takes some nodes out after the heal (its completion says {"nodes": ...}), if the others should
    first recover without them. `final_generator` has to bring them back."""
    asked: tuple[frozenset[str], ...] = ()
    """Kinds of faults (`harness.faults.timeline`) of which, for each set, one at least must take effect: else
    the run has not tested what it was to test."""
    safety_only: bool = False
    """The faults go beyond what a system can be expected to come back from: nothing but safety is judged."""
    wants: frozenset[str] = frozenset()
    """What a world may be able to do for more of its faults. It does without, and says so if somebody could
    change that."""
    skipped: Mapping[str, str] = field(default_factory=dict)
    """Faults asked for (by `all`) that this world cannot do, and why: said aloud in header and report."""
    spare: Mapping[str, SpareFaults] = field(default_factory=dict)
    """By kind."""

    @property
    def kinds(self) -> frozenset[str]:
        """The kinds of fault that its nemesis can start."""
        return frozenset(kind_name(f) for f in self.nemesis.fs if is_start(f))


@dataclass(frozen=True, slots=True)
class Script:
    """What happens in a run, spelt out, in place of what generators would draw."""

    operations: Source
    """The clients', with their times, up to the end of the recovery."""
    faults: Source
    """The nemesis's in the main phase, with their times."""
    final: bool
    """Whether the workload's final operations follow."""
    recovered_ns: int = 0
    """Before this the recovery is not over."""
    healed_ns: int = 0
    """Before this the heal does not begin, also if no operation is left. If 0, the script does not know the
    times of the run's phases, and each phase ends with its last operation."""
    rejoined_ns: int = 0
    """Before this the nodes that the core has to do without do not come back."""
    lookups: Sequence[Lookup] = ()


@dataclass(frozen=True, slots=True)
class Test:
    """Everything that determines a run."""

    __test__: ClassVar[bool] = False  # pytest takes classes named Test... for its own

    name: str
    """As in the store: "register-partition"."""
    system: System
    options: Options
    workload: Workload
    nemesis: Package
    concurrency: int
    rate: float
    time_limit: float
    operation_timeout: float
    seed: int
    script: Script | None = None

    @property
    def nodes(self) -> tuple[str, ...]:
        return self.options.nodes

    @property
    def final_threads(self) -> int:
        """How many threads do the final operations: at least one for each node."""
        return max(self.concurrency, len(self.nodes))

    async def kv(self, cluster: Cluster, node: str, *methods: str) -> Any:
        """Open one of the system's clients, which has these methods. SetupError if it lacks one."""
        client = await self.system.kv(cluster, self.options, node)
        self.demand(client, *methods)
        return Below(f"splitbrain/{cluster.run_name}/", client) if isinstance(cluster, Adopted) else client

    def demand(self, client: Any, *methods: str) -> None:
        """SetupError if the client lacks one of these methods."""
        client_type = type(client)
        for name in methods:
            method = getattr(client, name, None)
            if method is None:
                raise SetupError(
                    f"the clients of {self.system.name} ({client_type.__name__}) have no `{name}`, which "
                    f"the workload {self.workload.name} needs: help(splitbrain.KV) and its like say what "
                    "it has to do"
                )
            if not inspect.iscoroutinefunction(method):
                raise SetupError(
                    f"`{name}` of {client_type.__name__} is not `async def`: a client that blocks is made "
                    "with `await cluster.client(...)`"
                )

    @property
    def promise(self) -> Promise | None:
        """What is judged: what the system promises of the workload, or else what the workload claims."""
        promised = self.system.promises(self.options).get(self.workload.name)
        return promised or (Promise(self.workload.claim) if self.workload.claim else None)

    @property
    def fresh(self) -> bool:
        """Whether no read of a single key may be stale."""
        return self.promise is None or self.promise.fresh

    def shaped_by(self, world: World) -> str | None:
        """What shapes links in this run; None if nobody does, or the world has no choice. Raises
        SetupError."""
        shaped = (
            self.options.distances()
            or NETWORK.name in self.nemesis.kinds
            or {"loss", "duplication", "delay"} & self.nemesis.capabilities
        )
        return world.shaped_by() if shaped and isinstance(world, Shaping) else None

    def random(self, purpose: str) -> Random:
        """A stream of randomness of its own for each purpose, from the seed."""
        return Random(f"{self.seed}/{purpose}")

    def node(self, thread: int) -> str:
        """The node that a client thread talks to."""
        return self.nodes[thread % len(self.nodes)]
