"""`Test` and the protocols of its parts: workload, client, checker and nemesis.

A test is immutable and holds no state of a run. Its checkers read it as a `run_view.RunView`.
"""

from __future__ import annotations

import asyncio
import inspect
from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    Literal,
    Protocol,
    runtime_checkable,
)

from splitbrain.harness.active_faults import ActiveFaults
from splitbrain.harness.faults.kinds import KINDS, FaultKind
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.faults.plan import FaultOption, PlannedFault
from splitbrain.harness.faults.plan_text import has_turns
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.history import History, Op
from splitbrain.harness.records.checker import Checker as Checker
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.records.run import VerdictSettingsRecord
from splitbrain.harness.roster import Roster
from splitbrain.harness.systems import Options, Promise, System
from splitbrain.harness.systems.declared import read_declarations
from splitbrain.harness.systems.lookups import LeaderLookup, LeaderLookupRecorder
from splitbrain.harness.systems.support.keys import KeyPrefixClient
from splitbrain.harness.systems.support.local_reads import track_written_keys
from splitbrain.harness.verdict import Violation
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import (
    Cluster,
    ClusterOfExistingNodes,
    SetupError,
    TrafficShapingWorld,
    World,
)

if TYPE_CHECKING:
    from splitbrain.checkers.evidence.requirement import Requirement

SINGLE_KEYS = frozenset({"linearizable", "consistent-prefix"})
"""The consistency models of registers and sets: one for fresh reads, and one for stale reads."""

Anomaly = Literal["lost write", "stale read", "early expiry", "two holders"]


class Client(Protocol):
    """A workload's connection to one node, used by one thread at a time. `Workload.open` creates it.

    A client translates the workload's operations into calls to the system:

        class RegisterClient:
            def __init__(self, kv):
                self.kv = kv

            async def invoke(self, operation):
                if operation.f == "read":
                    return await self.kv.read(operation.key)
                await self.kv.write(operation.key, operation.value)
                return operation.value

            async def close(self):
                await self.kv.close()
    """

    async def invoke(self, operation: Operation) -> Any:
        """Perform the operation, and return the value of its `ok` event. A write returns the written value.

        Return a `VersionedValue` if the system also reports a version. The run loop cancels the call when the
        operation timeout expires.

        Raises `Refused` if the operation definitely had no effect, which includes a compare-and-set that
        found another value. Raises `Indeterminate` if the outcome is unknown. Any other exception is a bug in
        the client: the operation is recorded as `info`, and the run does not pass.
        """
        ...

    async def close(self) -> None:
        """Close the connection. The harness does not use the client afterwards."""
        ...


class OnlineChecker(Protocol):
    """An online checker, which sees each event during the run. See `checkers.linearizability.online`."""

    @property
    def name(self) -> str: ...

    @property
    def gave_up(self) -> str | None: ...

    def check_event(self, op: Op) -> Violation | None: ...


class WorkloadTraits(Protocol):
    """The optional attributes of a `Workload`."""

    detects: Sequence[Anomaly] = ()
    """The anomalies of which it shows a single occurrence. A hunt pairs it with faults that aim at them."""
    writes_steadily: bool = True
    """False if its clients mostly watch or pause, and so build up no backlog at any rate."""
    removes_data: bool = False
    """Whether it deletes data, which gives maintenance operations work to do."""
    needs_true_clocks: bool = False
    """Whether it checks expiry times, which it cannot do while the clocks are apart."""
    needs_all_nodes: bool = False
    """Whether `get_seconds_to_run_after_heal` applies only once every node is back."""
    continues_after_crash: bool = True
    """False if it cannot go on after a crash image, because its clients or the adapter keep state for it."""
    has_rare_functions: bool = False
    """Whether a function may never succeed in a run, because it is seldom drawn."""
    is_passive: bool = False
    """Whether it only observes the system."""
    is_idle: bool = False
    """Whether it has no operations."""
    features: frozenset[str] = frozenset()
    """The features that the adapter must turn on for it, such as "acl" and "dns" for Consul's API."""
    hunt_weight: float = 1.0
    """Its relative share of a hunt, such as the number of promises that it tests at once."""
    sweep_weight: float = 1.0
    """Its relative share of a sweep's time."""
    sweep_rates: Sequence[float] = ()
    """The rates that a sweep draws from, in place of the system's."""
    profile: WorkloadProfile = WorkloadProfile()
    """What its operations mean, for the report and the checks that all workloads share."""


class Workload(WorkloadTraits, Protocol):
    """The operations, clients and checkers that test one promise of a system.

    A subclass sets `name`, and implements `generator`, `make_probe_operation`, `open` and `checkers`. The
    other members have defaults. A workload must be stateless: state belongs in its clients and generators.

        class Reads(Workload):
            name = "reads"
            claim = "a read never returns a negative number"

            def generator(self, test):
                return generator.repeat(Operation("read", key="x"))

            def make_probe_operation(self):
                return Operation("read", key="x")

            async def open(self, test, cluster, node):
                return RegisterClient(await test.open_system_client(cluster, node, "read"))

            def checkers(self, test):
                return [NonNegative()]

    Run it with `--workload=my_module:Reads`. `WorkloadTraits` has further attributes, such as `detects`.
    """

    name: str
    """The name that `System.promises` and the store use for this workload."""
    time_limit: float = 16.0
    """The default of `--time-limit`: the length of the main phase, in seconds. It grows to make room for
    `long_fault_seconds`."""
    rate: float = 100.0
    """The default of `--rate`: operations per second, for all clients together."""
    models: frozenset[str] | None = None
    """The consistency models that a system's `Promise` may name for this workload. None accepts any name, and
    leaves its meaning to the checkers."""
    claim: str | None = None
    """The promise to check if the system declares none for this workload. With None, such a system is not
    tested."""

    @abstractmethod
    def generator(self, test: Test) -> Source:
        """Return the clients' operations for the main phase. The run applies `rate` and `time_limit`."""
        ...

    def long_fault_seconds(self, system: System, options: Options) -> float:
        """Return how many seconds a long fault must last, for workloads that test slow effects such as an
        expiry.

        The nemesis then alternates between long and brief faults. The default, 0, lets the nemesis choose all
        lengths.
        """
        return 0.0

    def final_generator(self, test: Test) -> Source:
        """Return the operations, such as final reads, that follow the recovery. By default there are none."""
        return None

    def get_blocking_seconds(self, operation: Operation) -> float:
        """Return how many seconds the operation is meant to block, such as the wait time of a blocking query.

        The harness allows this time plus one second before it counts the response as late. The default is 0.
        """
        return 0.0

    @abstractmethod
    def make_probe_operation(self) -> Operation:
        """Return an operation that the harness can send to find out whether a node is serving requests.

        The harness repeats the operation at start-up, where it is not recorded in the history, and after
        faults. It must therefore not disturb the data that the checkers examine. Most workloads use a read. A
        workload without reads can use an operation such as `pop` on a key that it uses for nothing else.
        """
        ...

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        """Return the minimum number of seconds for which clients keep running after the last fault is healed.

        This lets checkers observe the recovery. With the default, 0, clients stop once every node has
        responded again. The time counts from the end of the main phase. A workload that only observes the
        system can set the attribute `is_passive = True`, and the time then counts from the last fault's end.
        """
        return 0.0

    @abstractmethod
    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        """Open a client for the node. Raises `Refused` or OSError if the node does not accept connections."""
        ...

    @abstractmethod
    def checkers(self, test: Test) -> Sequence[Checker]:
        """Return the checkers that examine the run's history.

        The result must depend on nothing but `test`, because this method is also called to check a stored run
        again.
        """
        ...

    def list_requirements(self, test: Test) -> Sequence[Requirement]:
        """Return what a run must have observed to be `valid` or `allowed`, such as `WritesAreSeen`.

        The harness adds `OperationsRecover()` unless the result has such a requirement. Like `checkers`, the
        result must depend on nothing but `test`.
        """
        return ()


@runtime_checkable
class HasOnlineCheckers(Protocol):
    """A workload that has online checkers, which can find a violation during the run."""

    def create_online_checkers(self, test: Test) -> Sequence[OnlineChecker]: ...


def get_online_checkers(test: Test) -> Sequence[OnlineChecker]:
    """Return the workload's online checkers; none if it can only be checked after the run."""
    if not isinstance(test.workload, HasOnlineCheckers):
        return ()
    return list(test.workload.create_online_checkers(test))


@dataclass(frozen=True, slots=True)
class Environment:
    """The cluster and the shared state that the nemeses of a run act on."""

    cluster: Cluster
    system: System
    options: Options
    random: Random
    changed: dict[str, Options] = field(default_factory=dict)
    """The new options of each node that has been upgraded."""
    one: str | None = None
    """The target of single-node faults. None allows any node."""
    where: Options | None = None
    """The datacenter whose servers faults target. None allows any datacenter."""
    taken: set[str] = field(default_factory=set)
    """The nodes that a fault is changing. Other faults must not start them, because their disks may be
    detached."""
    started: list[str] = field(default_factory=list)
    """Nodes that were started since the last start or stop of a fault. The run records and clears them."""
    plans: list[tuple[float, str, Any]] = field(default_factory=list)
    """The planned steps of a slow nemesis operation, as (event loop time, function, resolved value). If the
    run ends during the operation, it records them so that its scenario can repeat them."""
    lookups: LeaderLookupRecorder = field(default_factory=LeaderLookupRecorder)
    _starting: dict[str, asyncio.Lock] = field(default_factory=dict)
    victims: Sequence[str] | None = None
    """The nodes that a plan has chosen for this fault, in place of its target."""
    active: ActiveFaults = field(default_factory=ActiveFaults)
    """The faults that have started and are not healed."""
    spared: frozenset[str] = frozenset()
    """The nodes that do not claim to survive this fault. It hits them only if the user names them."""
    data_promise: Promise | None = None
    """The system's promise, if the workload stores data."""
    serving_since: dict[str, float] = field(default_factory=dict)
    """The `time.monotonic` from which each node has had load. One that is restarting has no entry."""
    syncing: set[str] = field(default_factory=set)
    """The nodes that were seen to sync their disks under load."""
    roster: Roster = field(default_factory=Roster)
    """Which nodes are members. `options` has those that were present when the operation began."""

    async def start(self, node: str) -> None:
        """Restart the node on its existing data, unless it runs, is absent, or a fault keeps it down.

        If several faults end at the same time, the node is only started once. Raises SetupError.
        """
        async with self._starting.setdefault(node, asyncio.Lock()):
            if self.cluster.is_process_running(node) or self.active.keeps_down(node):
                return
            if not self.roster.is_present(node):
                return
            self.serving_since.pop(node, None)
            if isinstance(self.cluster, ClusterOfExistingNodes):
                await self.cluster.start_again(node)
            else:
                await self.system.start(self.cluster, self.options_for(node), node)
            self.started.append(node)
            await self.active.apply_to_new_process(self.cluster, node)

    def is_starting(self, node: str) -> bool:
        """Return whether a call of `start` for the node is under way."""
        return node in self._starting and self._starting[node].locked()

    def get_grace_seconds(self, node: str) -> float:
        """Return how long the node may take to exit after its stop signal. The default is Docker's."""
        owners = (one for one in (self.cluster, self.system) if isinstance(one, _WithGracePeriods))
        return next((one.get_grace_seconds(node) for one in owners), 10.0)

    def options_for(self, node: str) -> Options:
        """Return the options to start the node with. An upgrade or other members change them."""
        return self.roster.select_present(self.changed.get(node, self.options))

    def follow_members(self) -> Environment:
        """Return the environment whose options have the nodes that are present now."""
        return replace(self, options=self.roster.select_present(self.options))


@runtime_checkable
class _WithGracePeriods(Protocol):
    def get_grace_seconds(self, node: str) -> float: ...


class Nemesis(Protocol):
    """A fault injector: it performs the operations that start and stop faults."""

    fs: frozenset[str]
    """The operation functions that this nemesis handles."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        """Perform an operation that starts or stops a fault. Raises InjectionError if that fails.

        Return a value that records exactly what was done, such as the nodes that were killed.
        """
        ...


@runtime_checkable
class InteractiveNemesis(Protocol):
    """A nemesis that is controlled from outside the run, as that of a scripted test."""

    def attach(
        self, environment: Environment, end_main_phase: Callable[[], None], now: Callable[[], int]
    ) -> None:
        """Take the run's environment, a function that ends its main phase, and the history's clock. The
        system is ready by then."""
        ...

    def note_load_key(self, key: int | str) -> None:
        """Take the key of an operation that the workload has completed."""
        ...


@dataclass(frozen=True, slots=True)
class FaultChartStyle:
    """How charts draw one kind of fault: a shaded band from a `start` event to the next `stop` event."""

    name: str
    start: frozenset[str]
    stop: frozenset[str]
    colour: str
    """A CSS colour, such as "#d62728"."""


@dataclass(frozen=True, slots=True)
class FaultSeries:
    """The faults that one entry of a plan can inject, for a run that times them (`harness.run.turns`)."""

    name: str
    """The entry's name in `Package.asked`."""
    key: str | None
    """The key of its operations."""
    kind: FaultKind
    fault: PlannedFault
    draw: Callable[[int], Sequence[Operation]]
    """Returns the schedule with this number. The first begins with the leader, if that is a target."""
    timing: Literal["open", "until", "given", "overlapping"] = "overlapping"
    """Whether the user has left its times open, asked for a takeover, given them, or asked for overlaps."""
    may_repeat: bool = True
    """Whether it is tried again if all its faults have missed."""
    may_test_availability: bool = False
    """Whether the run may add faults of its kind, on the nodes that a promise of availability names."""
    find_watch: Callable[[Operation], Operation | None] = lambda start: None
    """Returns the `await-moment` that must precede a start, if there is one."""

    @property
    def aims_at_leader(self) -> bool:
        return "leader" in self.fault.words

    @property
    def has_alternatives(self) -> bool:
        """Whether each of its faults has one of its words, and not all of them."""
        return isinstance(self.fault, FaultOption)


@dataclass(frozen=True, slots=True)
class Package:
    """A nemesis together with its fault schedule. `nemesis.compose` combines several packages into one.

    A package also has the operations that heal its faults, and says how charts draw those faults.
    """

    name: str
    capabilities: frozenset[str]
    """The capabilities that the world must have."""
    nemesis: Nemesis
    generator: Source
    """The schedule of faults."""
    final_generator: Source
    """Operations that heal every possible fault. They are harmless if no fault is active."""
    marks: tuple[FaultChartStyle, ...]
    core: Source = None
    """Operations that take some nodes down after the heal, so that the rest must first recover without them.
    The completion's value is `{"nodes": ...}`. `final_generator` must bring those nodes back."""
    asked: tuple[frozenset[str], ...] = ()
    """Sets of fault kinds (`harness.faults.timeline`). At least one kind of each set must take effect, or the
    run has not tested what the user requested."""
    safety_only: bool = False
    """Whether the faults exceed what a system can be expected to recover from, so that only safety is
    checked."""
    wants: frozenset[str] = frozenset()
    """Optional capabilities that enable more faults. The package runs without them, and reports those that
    the user could enable."""
    skipped: Mapping[str, str] = field(default_factory=dict)
    """The faults that `all` requested but this world cannot inject, with the reasons. The header and the
    report list them."""
    series: Sequence[FaultSeries] = ()
    """The same faults for the cycle, which adds to the schedule or takes its place."""
    has_overlaps: bool = False
    """Whether the schedule has faults of several kinds that can be active together."""
    startup: Package | None = None
    """Faults that hit while the cluster forms. Its generator is a list of operations with explicit values."""
    rotations: frozenset[str] = frozenset()
    """The faults that should hit every server in turn, named as in `asked`."""

    @property
    def kinds(self) -> frozenset[str]:
        """The kinds of fault that the package's nemesis can start."""
        return frozenset(parse_fault_name(f) for f in self.nemesis.fs if is_fault_start(f))


@dataclass(frozen=True, slots=True)
class Script:
    """The fixed operations and faults that a replayed run performs instead of generating new ones."""

    operations: Source
    """The clients' operations with their times, up to the end of the recovery."""
    faults: Source
    """The nemesis operations of the main phase, with their times."""
    final: bool
    """Whether the workload's final operations follow."""
    recovered_ns: int = 0
    """The earliest time at which the recovery may end."""
    healed_ns: int = 0
    """The earliest time at which the heal may begin, even if no operation is left. If 0, the script has no
    phase times, and each phase ends with its last operation."""
    rejoined_ns: int = 0
    """The earliest time at which the nodes that `Package.core` took down may return."""
    lookups: Sequence[LeaderLookup] = ()
    requires_evidence: bool = False
    """Whether the failure to repeat is a lack of evidence."""


@dataclass(frozen=True, slots=True)
class Resumption:
    """The state from which a run continues in place of a set-up. All nodes are down until the heal."""

    events: Sequence[Op]
    """The history so far. No operation is open."""
    create_nodes_directory: Callable[[Path], None]
    writes: Sequence[Operation] = ()
    """If there are any, one of them must succeed after the final operations."""
    start_lines: Mapping[str, Sequence[int]] = field(default_factory=dict, kw_only=True)
    """What each node logged in its healthy start (`harness.log_errors.causes.hash_start_lines`)."""


class ClusterObserver(Protocol):
    """An observer of a run that needs its cluster."""

    async def begin(self, cluster: Cluster) -> None:
        """Use the cluster between the set-up and the first operation."""

    def on_phase(self, phase: str, cluster: Cluster, now: Callable[[], int]) -> None:
        """Handle the start of a phase after the set-up. `now` returns the history's time."""

    async def finish(self, cluster: Cluster) -> None:
        """Use the cluster for the last time. The run has collected its problems by then."""


@dataclass(frozen=True, slots=True)
class Test:
    """The immutable description of one run: system, workload, nemesis and parameters.

    The harness builds it from the command line, and passes it to the workload's methods:

        async def open(self, test, cluster, node):
            return RegisterClient(await test.open_system_client(cluster, node, "read", "write"))
    """

    __test__: ClassVar[bool] = False  # keeps pytest from collecting this class

    name: str
    """The name of the test in the store, such as "register-partition"."""
    system: System
    """The adapter of the system under test."""
    options: Options
    """The nodes and settings that the adapter receives."""
    workload: Workload
    nemesis: Package
    concurrency: int
    """The number of client threads."""
    rate: float
    """Operations per second, for all clients together."""
    time_limit: float
    """The length of the main phase, in seconds."""
    operation_timeout: float
    """Seconds until an operation is cancelled and recorded as `info`."""
    seed: int
    """The seed of the run's random choices."""
    script: Script | None = None
    """The operations and faults to replay. With None, the generators draw them."""
    long_fault_seconds: float = 0.0
    """How long a fault must last for the workload. It is 0 if the user has given the faults' times."""
    collects_evidence: bool = True
    """False for a stored run whose release did not collect the evidence for a pass."""
    known_symptoms: frozenset[str] = frozenset()
    """The failures that a hunt has already reported. The run need not wait long to confirm them."""
    list_open_keys: Callable[[History], frozenset[str]] | None = field(default=None, kw_only=True)
    """Returns the open failures that the faults so far would explain. These need no long wait either."""
    judges_convergence: bool = True
    """False for a stored run whose release did not tell replicas that differ from lost writes."""
    judges_mismatches: bool = field(default=True, kw_only=True)
    """False for a stored run whose release's clients could report a mismatch after a stale read."""
    measures_capacity: bool = False
    """Whether `rate` is only an upper bound, which the set-up lowers to what the system can bear."""
    build_longer_nemesis: Callable[[float], Package] | None = None
    """Returns the same faults for a longer time limit. None if the set-up may not raise `time_limit`."""
    choose_extra_reads: Callable[[Sequence[Op]], Sequence[Operation]] | None = None
    """Gets the history so far, and returns what every node is asked before the final operations."""
    resumption: Resumption | None = None
    """The crash image that the run continues."""
    cluster_observer: ClusterObserver | None = None
    """The recorder of one run for its crash images."""
    peak_rate: float | None = field(default=None, kw_only=True)
    """What replaces `rate` around the starts and ends of faults."""
    expected_symptom: str = field(default="", kw_only=True)
    """The failure that a script or a crash image is to repeat."""
    is_simulated: bool = False
    """Whether the run takes place in the simulator."""

    @property
    def nodes(self) -> tuple[str, ...]:
        """The names of all nodes, without the spare ones."""
        return self.options.nodes

    def with_options(self, options: Options) -> Test:
        """Return the test with other options, such as those of the present members."""
        return self if options is self.options else replace(self, options=options)

    @property
    def declared(self) -> Declarations:
        """The time bounds and the traits that the adapter declares for this run."""
        return read_declarations(self.system, self.options)

    @property
    def judging(self) -> VerdictSettingsRecord:
        """The settings of the faults and the final phase that affect the verdict."""
        return VerdictSettingsRecord(
            final=self.script is None or self.script.final,
            safety_only=self.nemesis.safety_only,
            asked=[sorted(kinds) for kinds in self.nemesis.asked],
            evidence=self.requires_evidence,
            collects_evidence=self.collects_evidence,
            judges_convergence=self.judges_convergence,
            judges_mismatches=self.judges_mismatches,
        )

    @property
    def plan_text(self) -> str:
        """The run's faults, written as for `--nemesis`."""
        return self.nemesis.name

    @property
    def fault_kinds(self) -> frozenset[str]:
        """The kinds of fault that the run can inject."""
        return self.nemesis.kinds

    @property
    def min_main_seconds(self) -> float:
        """The least length of a whole main phase. With `until`, `time_limit` is only a bound."""
        return 0.0 if has_turns(self.nemesis.name) else self.time_limit

    @property
    def has_load(self) -> bool:
        """Whether clients perform a workload. A scripted test may have only its own requests."""
        return not self.workload.is_idle

    @property
    def requires_evidence(self) -> bool:
        """Whether missing evidence costs the pass. A replay only asks whether its failure returns."""
        return self.collects_evidence and (self.script is None or self.script.requires_evidence)

    @property
    def final_thread_count(self) -> int:
        """The number of threads for the final operations: at least one per node."""
        return max(self.concurrency, len(self.options.client_nodes))

    async def open_system_client(self, cluster: Cluster, node: str, *methods: str) -> Any:
        """Open the adapter's client for a node. Raises SetupError if the client lacks one of `methods`.

        On an adopted cluster, the client keeps its keys under a prefix that is unique to the run.
        """
        # A system file may combine the program's functions with its own requests.
        if self.options.client and not hasattr(self.system, "called_functions"):
            from splitbrain.harness.systems.support import client_program  # imported late: few runs need it

            client = await client_program.open_client(self.options.client, cluster, node)
        else:
            client = await self.system.open_key_value_client(cluster, self.options, node)
        self.require_methods(client, *methods)
        if self.options.client or hasattr(self.system, "called_functions"):
            track_written_keys(cluster, client)
        return (
            KeyPrefixClient(self.options.key_separator.join(["splitbrain", cluster.run_name, ""]), client)
            if isinstance(cluster, ClusterOfExistingNodes)
            else client
        )

    def require_methods(self, client: Any, *methods: str) -> None:
        """Raise SetupError unless the client has each of `methods` as a coroutine function."""
        client_type = type(client)
        if lacking := ", ".join(f"`{name}`" for name in methods if getattr(client, name, None) is None):
            raise SetupError(
                f"the workload {self.workload.name} needs {lacking}, which the client's first line does not "
                "list under `functions`"
                if self.options.client
                else f"the clients of {self.system.name} ({client_type.__name__}) have no {lacking}, which "
                f"the workload {self.workload.name} needs: help(splitbrain.KV) and the other client "
                "protocols describe it"
            )
        for name in methods:
            if not inspect.iscoroutinefunction(getattr(client, name)):
                raise SetupError(
                    f"`{name}` of {client_type.__name__} is not `async def`: create a blocking client "
                    "with `await cluster.create_client_in_network(...)`"
                )

    @property
    def promise(self) -> Promise | None:
        """The guarantee that this test checks, or None if there is none.

        It is what the system promises for this workload. If the system promises nothing, the workload's
        default (`Workload.claim`) is used.
        """
        promised = self.system.promises(self.options).get(self.workload.name)
        return promised or (Promise(claim) if (claim := self.workload.claim) else None)

    @property
    def has_aftermath(self) -> bool:
        """Whether clients must go on after the main phase, to see what its faults have done.

        False in a real run without faults. A seed and a scenario always have that time, so that they repeat.
        """
        return self.nemesis.name != "none" or self.is_simulated or self.script is not None

    @property
    def seconds_after_heal(self) -> float:
        """How long clients keep running after the last heal. They must outlast the window of a failover."""
        own = self.workload.get_seconds_to_run_after_heal(self)
        has_window = any(one.after == "failover" for one in (self.promise.unless if self.promise else ()))
        if not (has_window and self.has_aftermath):
            return own
        return self.system.get_fault_duration_seconds(self.options) + max(own, 2.0)

    @property
    def requires_fresh_reads(self) -> bool:
        """Whether a read of a single key must return the latest write. True if the test has no promise."""
        return self.promise is None or self.promise.forbids_stale_reads

    def get_traffic_shaper_name(self, world: World) -> str | None:
        """Return the name of the mechanism that adds network delay and loss in this run. Raises SetupError.

        Returns None if the run has no such faults, or if the world has only one mechanism for them.
        """
        shaped = (
            self.options.compute_wan_latencies()
            or any(name in KINDS and KINDS[name].degrades_links for name in self.nemesis.kinds)
            or {"loss", "duplication", "delay"} & self.nemesis.capabilities
        )
        return world.get_traffic_shaper_name() if shaped and isinstance(world, TrafficShapingWorld) else None

    def make_random_generator(self, purpose: str) -> Random:
        """Return a random number generator derived from the seed. Each `purpose` gets an independent
        stream."""
        return Random(f"{self.seed}/{purpose}")

    def get_node_of_thread(self, thread: int) -> str:
        """Return the node that a client thread connects to."""
        return self.options.client_nodes[thread % len(self.options.client_nodes)]
