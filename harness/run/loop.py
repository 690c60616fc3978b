"""One run: a test on a cluster, to a history.

Rules
-----
1. A client never guesses. A timeout or a lost connection is `info`; only `Refused` is `fail`.
2. After an `info`, and where an answer stays away for longer than `interpreter.PATIENCE`, a thread goes on
   with a new client as process + concurrency: while a fault lasts, there is always somebody who tries.
   Threads do not move: thread t talks to nodes[t mod n], always. A node without a thread gets one for the
   final operations.
3. A client that cannot be opened gives `fail`: nothing was sent.
4. Everything that was damaged is healed before the final reads, however the main phase ended.
5. Trouble of the harness itself (a fault not injected, a bug in a client) is never silent and never green:
   it is a `Problem` of the result.

Theory of operation
-------------------
    setup      the world is opened, the system started and awaited
    main       clients and nemesis, for the test's time limit
    heal       the nemesis package's final generator: cuts healed, processes resumed and started again
    redraw     if a kind of fault has not taken effect: clients and spare faults of that kind; another heal
    core       of some packages: a few nodes are taken out again, and the rest has to recover without them
    recovery   the clients go on where they were, until every node has answered again and the system says that
               it has settled (or its bound is over); and then as long as the workload wants. In half of the
               runs they only read until every node has answered: a system must not need a write to come back
    final      the workload's final generator; then every node is asked for its own copy of everything, where
               the system has such, until all are equal (or its bound is over)
    close      clients are closed, the world is taken down; logs are in its folder

A world that looks inside, or a follower of what clients see, may find a promise broken: everything stops
then, as it is, for whoever wants to look at it (`inspect`), and nothing but the close follows.

Whatever ends the main phase early (Ctrl-C, a fault that was not injected, a bug in a generator), the heal
follows; only a second Ctrl-C skips it, and the world is taken down even then.
"""

from __future__ import annotations

import asyncio
import re
import signal
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, Protocol

from splitbrain.harness import generator as gen
from splitbrain.harness import store
from splitbrain.harness.errors import raised
from splitbrain.harness.generator import Generator, GeneratorError, Operation, Source, Thread
from splitbrain.harness.history import COMPARE, NEMESIS, UNSUPPORTED, Op
from splitbrain.harness.run import final_phase, replicas
from splitbrain.harness.run.injection import Injector
from splitbrain.harness.run.interpreter import Interpreter
from splitbrain.harness.run.recorder import Recorder, Unwritable
from splitbrain.harness.run.startup import bring_up
from splitbrain.harness.store import StoreError
from splitbrain.harness.store import protocol_trace as protocol
from splitbrain.harness.systems import LEADER_SECONDS, RejectsProbes, Replicated, has_settled, tail_of_log
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.lookups import Lookups
from splitbrain.harness.test import Environment, Follower, Script, Test
from splitbrain.harness.worlds import (
    DEFAULT_PACKAGES,
    Cluster,
    Delivering,
    Exit,
    InjectionError,
    OnDemand,
    SetupError,
    World,
    WorldError,
)

ProblemKind = Literal[
    "violation", "setup", "injection", "crash", "harness", "store", "no-success", "recovery", "interrupted"
]


@dataclass(frozen=True, slots=True)
class Problem:
    """Something about the run itself that keeps it from being green (but for "interrupted")."""

    kind: ProblemKind
    """violation: the world or a follower saw a promise broken · setup: the system did not come up ·
    injection: a fault was not injected or not healed · crash: an agent ended on its own ·
    harness: a bug in a client, generator or nemesis · store: there was no room to record the rest ·
    no-success: a function was tried and never succeeded, or the final operations of a node did not ·
    recovery: it did not serve again after the heal ·
    interrupted: somebody pressed Ctrl-C (what was recorded is judged as it is)."""
    message: str
    at: float | None = None
    """When an agent first crashed in this way, in seconds since the first operation."""


@dataclass(frozen=True, slots=True)
class Result:
    """What a run left besides its history."""

    counts: Mapping[str, Mapping[str, int]]
    """Of clients' operations, per function: how many were begun ("invoke") and ended "ok", "fail", "info"."""
    problems: tuple[Problem, ...]
    seconds: float
    """From the first operation to the last."""


class Observer(Protocol):
    """Who watches a run while it goes on. Called on the event loop: must be quick."""

    def phase(self, name: str) -> None:
        """A phase of the run begins, or `stopping` (after Ctrl-C) or `inspect`."""
        ...

    def event(self, event: Op) -> None: ...


class Frozen(Exception):
    """A promise was seen broken: there is nothing more to be done."""


_SETTLE_POLL = 0.1
QUIET = 0.5
"""How often a system has to recover without any write."""

NEMESIS_TIMEOUT = 60.0
"""Seconds after which a fault counts as not injected."""

REDRAWS = 3
"""How often spare faults are drawn for a kind that has not taken effect."""

FINAL_TIMEOUT = 30.0
"""Seconds that the final operations may take together."""


Inspect = Callable[[str, Cluster], Coroutine[Any, Any, None]]
"""Looks at a cluster that broke a promise just now, told in words; Ctrl-C cancels it."""


async def run(
    test: Test,
    world: World,
    directory: Path,
    observer: Observer,
    *,
    followers: Sequence[Follower] = (),
    inspect: Inspect | None = None,
) -> Result:
    """Run the test. `directory` exists; gets `history.jsonl` and `nodes/`.

    Trouble with the run is in `Result.problems`. Raises `harness.run.recorder.Unwritable` if the history
    cannot be written, and asyncio.CancelledError if cancelled (as by Ctrl-C during the set-up, or a second
    one later); the world is taken down then too.
    """
    return await _Run(test, world, directory, observer, followers, inspect).run()


def run_in(
    test: Test,
    world: World,
    directory: Path,
    observer: Observer,
    *,
    followers: Sequence[Follower] = (),
    inspect: Inspect | None = None,
) -> Sequence[Problem]:
    """`run` on the world's own event loop; returns the problems. That the world gave up is one, too."""
    running = run(test, world, directory, observer, followers=followers, inspect=inspect)
    try:
        return world.run(running).problems
    except WorldError as error:
        return (Problem("harness", f"{type(error).__name__}: {error}"),)


class _Run:
    """The state of one run."""

    def __init__(
        self,
        test: Test,
        world: World,
        directory: Path,
        observer: Observer,
        followers: Sequence[Follower],
        inspect: Inspect | None,
    ) -> None:
        self.test = test
        self.world = world
        self.directory = directory
        self.observer = observer
        self.followers = followers
        self.inspect = inspect
        self.inspection: asyncio.Task[None] | None = None
        self.problems: list[Problem] = []
        self.interrupted = False
        self.phase = ""
        self.healing = False
        self.reducing = False
        self.interpreter: Interpreter | None = None
        self.seen_bugs: set[str] = set()
        self._last_words: dict[tuple[str, str], str] = {}
        self._crashed_at: dict[tuple[str, str], float] = {}
        self.errors: dict[str, str] = {}
        """Of each function's operations, why the last one that failed did."""
        self.served = 0
        """When the last client's operation succeeded, in nanoseconds of the run."""
        self.left_out: frozenset[str] = frozenset()
        """Nodes that the core has to do without."""
        self.starting: asyncio.Task[None] | None = None
        self.injector: Injector | None = None

    async def run(self) -> Result:
        recorder = Recorder(self.directory / "history.jsonl", on_event=self._event, on_error=self._unwritable)
        try:
            with self._interruptible():
                await self._on_cluster(recorder)
        finally:
            recorder.close()
        self._judge_success(recorder.counts)
        return Result(recorder.counts, tuple(self.problems), recorder.now() / 1e9)

    async def _on_cluster(self, recorder: Recorder) -> None:
        self._begin("setup")
        cluster: Cluster | None = None
        try:
            if isinstance(self.world, OnDemand):
                self.world.needed = self.test.nemesis.capabilities
            if isinstance(self.world, Delivering):
                self.world.packages = getattr(self.test.system, "packages", DEFAULT_PACKAGES)
            cluster = await self.world.open(self.test.nodes, self._nodes_directory(), self.test.seed)
            cluster.on_exit(lambda exit_: self._note_exit(cluster, exit_, recorder))
            cluster.on_violation(self._violated)
            try:
                await self._start_system(cluster)
                await self._operate(cluster, recorder)
            except Frozen:
                pass  # it is among the problems
            await self._inspect(cluster)
        except (SetupError, InjectionError) as error:  # after the set-up, the interpreter has the latter
            self._problem("setup", str(error))
        finally:
            self._begin("close")
            if cluster is not None:
                self._judge_exits(cluster)
                self._keep_steps(cluster, recorder)
                try:
                    await cluster.close()
                except SetupError as error:  # something is left, and who ran this has to know
                    self._problem("setup", str(error))

    def _keep_steps(self, cluster: Cluster, recorder: Recorder) -> None:
        """What the nodes did, for the picture of the run, if the world or the adapter knows it."""
        witnesses = [one for one in (cluster, self.test.system) if isinstance(one, protocol.Transparent)]
        if steps := [step for witness in witnesses for step in witness.steps()]:
            began = asyncio.get_running_loop().time() - recorder.now() / 1e9
            try:
                protocol.write(self.directory, steps, began)
            except OSError as error:  # the cluster has to be taken down all the same
                self._problem("store", f"{protocol.FILE}: {error.strerror}")

    def _begin(self, phase: str) -> None:
        self.phase = phase
        self.observer.phase(phase)

    async def _inspect(self, cluster: Cluster) -> None:
        """Leave everything as it is while somebody looks at it, if a promise was broken."""
        broken = next((problem for problem in self.problems if problem.kind == "violation"), None)
        if broken is None or self.inspect is None:
            return
        self._begin("inspect")
        self.inspection = asyncio.create_task(self.inspect(broken.message, cluster))
        try:
            await asyncio.wait([self.inspection])
            if not self.inspection.cancelled():
                self.inspection.result()
        finally:
            self.inspection.cancel()
            self.inspection = None

    def _nodes_directory(self) -> Path:
        directory = self.directory / "nodes"
        try:
            directory.mkdir()
        except OSError as error:
            raise Unwritable(f"{directory}: {error.strerror}") from error
        return directory

    async def _start_system(self, cluster: Cluster) -> None:
        self.starting = asyncio.create_task(bring_up(self.test, cluster))
        try:
            await self.starting
        except asyncio.CancelledError:
            if self._is_frozen():
                raise Frozen from None
            self.starting.cancel()
            raise
        await self._note_version(cluster)

    async def _note_version(self, cluster: Cluster) -> None:
        """What the system says of its version belongs to the record of the run."""
        system = self.test.system
        try:
            async with asyncio.timeout(LEADER_SECONDS):
                version = await system.version(cluster, self.test.options)
        except (Refused, Indeterminate, OSError):  # TimeoutError is one
            return
        except Exception as bug:  # the adapter's
            self._bug(f"asking {system.name} for its version: {raised(bug)}")
            return
        if version:
            with suppress(StoreError):  # of a full disk the history tells
                store.note_version(self.directory, version)

    async def _operate(self, cluster: Cluster, recorder: Recorder) -> None:
        """Everything from the first operation to the last."""
        test = self.test
        environment = Environment(
            cluster, test.system, test.options, test.random("nemesis"), lookups=Lookups(recorder.now)
        )
        interpreter = self.interpreter = Interpreter(
            concurrency=test.concurrency,
            seed=test.seed,
            operation_timeout=test.operation_timeout,
            waits=test.workload.waits,
            recorder=recorder,
            node=test.node,
            open_client=lambda node: test.workload.open(test, cluster, node),
            nemesis=lambda operation: self._inject(interpreter, environment, operation),
            on_bug=self._bug,
            on_injection_failure=self._not_injected,
        )
        clients: Generator | None = None
        injector = self.injector = Injector(test.nemesis, environment, recorder.now, self._bug)
        await injector.prepare()
        recorder.begin()
        injector.repeat(() if test.script is None else test.script.lookups)
        try:
            try:
                clients = await self._main(interpreter, recorder)
            finally:
                await self._heal(interpreter)
            for attempt in range(REDRAWS):
                for kind in injector.lacking():
                    if clients is not None and not (self.interrupted or self._given_up()):
                        clients = await self._redraw(interpreter, recorder, clients, kind, attempt)
            # Of fewer than three servers none can be left out.
            has_core = test.nemesis.core is not None and (
                test.script is not None or test.options.servers >= 3
            )
            if clients is not None and has_core and not self._given_up():
                clients = await self._recover_without(environment, interpreter, recorder, clients)
            if clients is not None and not self._given_up():
                await self._recover(environment, interpreter, recorder, clients)
            if test.script is not None and test.script.healed_ns and not self._given_up():
                await self._idle_until(interpreter, recorder, test.script.recovered_ns)
            if not self._given_up() and (test.script is None or test.script.final):
                await self._finish(interpreter, cluster, recorder)
                if isinstance(test.system, Replicated) and not self._given_up():
                    await self._phase(interpreter, gen.nemesis(Operation(COMPARE)))
        finally:
            begun = injector.unfinished()
            injector.close()
            await interpreter.close()
            if self._is_frozen() and begun is not None:
                recorder.record("info", NEMESIS, begun.f, None, begun.value, "ended by a violation", None)

    async def _inject(self, interpreter: Interpreter, environment: Environment, operation: Operation) -> Any:
        if operation.f == COMPARE:
            return await self._compare(environment)
        assert self.injector is not None
        value = await self.injector.inject(operation, NEMESIS_TIMEOUT)
        if self.reducing:
            self.left_out |= frozenset(value["nodes"])
        if self.test.script is None and isinstance(value, dict) and "moment" in value:
            interpreter.extend(gen.nanoseconds(value["waited"]))
        return value

    async def _compare(self, environment: Environment) -> Any:
        """No damage: what the nodes have, now that there is none. They have as long as the system promises to
        recover within, however long that is."""
        system, options = environment.system, environment.options
        assert isinstance(system, Replicated)
        bound = system.recovery_bound(options)
        return await replicas.compare(system, environment.cluster, options, bound, self._bug)

    async def _main(self, interpreter: Interpreter, recorder: Recorder) -> Generator | None:
        """Clients and nemesis together. Returns what is left of the clients' generator."""
        test = self.test
        self._begin("main")
        script = test.script
        if script is None:
            paced = gen.keyed("clients", gen.stagger(1 / test.rate, test.workload.generator(test)))
            script = Script(paced, test.nemesis.generator, final=True)
        clients, nemesis = gen.clients(script.operations), gen.nemesis(script.faults)
        left = await self._phase(
            interpreter,
            gen.any_of(clients, nemesis),
            deadline=gen.nanoseconds(test.time_limit),
            await_clients=test.script is None,
        )
        stopped = self.interrupted or self._given_up()
        if left is not None and test.script is not None and not stopped:
            # A fault that was begun in time was perhaps done later: a leader had to be awaited.
            await self._phase(interpreter, gen.nemesis(left), await_clients=not test.script.healed_ns)
            await self._idle_until(interpreter, recorder, test.script.healed_ns)
        return None if left is None else gen.clients(left)

    async def _idle_until(self, interpreter: Interpreter, recorder: Recorder, time_ns: int) -> None:
        """Keep the cluster as it is until then: the run that a script repeats waited for something else."""
        if (left_ns := time_ns - recorder.now()) > 0 and not self.interrupted:
            await self._phase(interpreter, gen.nemesis(gen.sleep(left_ns / 1e9)), await_clients=False)

    async def _redraw(
        self, interpreter: Interpreter, recorder: Recorder, clients: Generator, kind: str, attempt: int
    ) -> Generator | None:
        """Run the clients with spare faults of one kind, and heal. Returns what is left of the clients."""
        self._begin("redraw")
        spare, now = self.test.nemesis.spare[kind], recorder.now()
        try:
            left = await self._phase(
                interpreter,
                gen.any_of(clients, gen.nemesis(spare.draw(attempt, now))),
                deadline=now + gen.nanoseconds(spare.seconds),
                await_clients=False,
            )
        finally:
            await self._heal(interpreter)
        return None if left is None else gen.clients(left)

    async def _heal(self, interpreter: Interpreter) -> None:
        """Undo all damage. Nothing stops this but cancellation: not Ctrl-C, not a part of it that fails."""
        if self._is_frozen():
            return
        self._begin("heal")
        self.healing = True
        try:
            # Where clients still wait for answers, it may be the heal that brings them.
            undo = gen.nemesis(self.test.nemesis.final_generator)
            await self._phase(interpreter, undo, await_clients=False)
        finally:
            self.healing = False

    async def _recover_without(
        self, environment: Environment, interpreter: Interpreter, recorder: Recorder, clients: Generator
    ) -> Generator | None:
        """Take some nodes out, have the others recover, and bring them back."""
        self._begin("core")
        self.reducing = True
        try:
            await self._phase(interpreter, gen.nemesis(self.test.nemesis.core), await_clients=False)
        finally:
            self.reducing = False
        left = None if self._given_up() else await self._recover(environment, interpreter, recorder, clients)
        if self.test.script is not None and not self._given_up():
            await self._idle_until(interpreter, recorder, self.test.script.rejoined_ns)
        self.left_out = frozenset()
        await self._heal(interpreter)
        return left

    async def _recover(
        self, environment: Environment, interpreter: Interpreter, recorder: Recorder, clients: Generator
    ) -> Generator | None:
        """Let the clients go on until the system has recovered. Returns what is left."""
        self._begin("recovery")
        settling = asyncio.create_task(self._settle(environment, recorder))
        try:
            return await self._await_recovery(settling, interpreter, recorder, clients)
        finally:
            settling.cancel()

    async def _await_recovery(
        self, settling: asyncio.Task[int], interpreter: Interpreter, recorder: Recorder, clients: Generator
    ) -> Generator | None:
        """Until every node that has any client has answered one, the system has settled, and the workload has
        seen enough of it."""
        test = self.test
        healed = recorder.now()
        lasting = 0 if self.interrupted else gen.nanoseconds(test.workload.recovery_seconds(test))
        silent = {test.node(thread) for thread in range(test.concurrency)} - self.left_out

        free = healed
        """Since when the clients do what they like."""
        script = test.script
        earliest = 0 if script is None else script.rejoined_ns if self.left_out else script.recovered_ns

        answered: dict[str | None, int] = {}
        """When an operation on each node last ended, with whatever outcome."""

        def recovered(event: Op) -> bool:
            answered[event.node] = event.time
            if event.type == "ok" and event.node is not None:
                silent.discard(event.node)
            if silent or not settling.done():
                return False
            return event.time >= max(earliest, max(free, settling.result()) + lasting)

        # The operation that shows the recovery may itself take as long as an operation may.
        bound = test.system.recovery_bound(test.options) + test.operation_timeout
        deadline = max(earliest, healed + max(lasting, gen.nanoseconds(bound)))

        def probed(event: Op) -> bool:
            system = test.system
            if (
                event.node
                and event.error
                and isinstance(system, RejectsProbes)
                and system.is_serving_despite(event.error)
            ):
                silent.discard(event.node)
            return recovered(event)

        async def probe() -> None:
            """Have every silent node answer something that changes nothing."""
            one = gen.each_thread(gen.until_ok(gen.repeat(test.workload.probe())))
            paced = gen.stagger(1 / test.rate, gen.on_threads(self._talks_to(silent), one))
            await self._phase(interpreter, paced, deadline=deadline, stop_when=probed)

        quiet = test.script is None and bool(recorder.counts) and test.random("quiet").random() < QUIET
        if quiet and silent:
            await probe()
            # Not at the very moment of the last answer: whoever repeats the run by its times could not tell
            # which came first.
            await asyncio.sleep(0.001)
            free = recorder.now()
            if not silent:
                deadline = max(deadline, free + lasting)
        left = await self._phase(interpreter, clients, deadline=deadline, stop_when=recovered)
        promised = healed + gen.nanoseconds(test.system.recovery_bound(test.options))
        unasked = any(answered.get(node, 0) < promised for node in silent)
        if script is not None and silent and not self._given_up() and recorder.now() < deadline:
            if unasked or not script.healed_ns:
                await probe()  # the script has ended, and what it leaves open is to be found out
            else:
                await self._idle_until(interpreter, recorder, deadline)
        if left is None or self._given_up():
            return None
        if unasked and script is None and not self.interrupted and recorder.now() >= deadline:
            # The workload may have spent all its operations on other nodes, which is no fault of this one.
            expired, deadline = deadline, recorder.now() + gen.nanoseconds(test.operation_timeout)
            await probe()
            deadline = expired
        if not settling.done():  # clients had no more to do
            await asyncio.wait([settling], timeout=max(0.0, (deadline - recorder.now()) / 1e9))
        if not self.interrupted and recorder.now() >= deadline:
            if silent:
                what = f"no operation succeeded on {', '.join(sorted(silent))}"
                if self.served < healed:
                    what = f"all nodes stopped serving at {self.served / 1e9:.0f} s: {what}"
                self._not_recovered(what, healed, recorder)
            elif not settling.done():
                self._not_recovered(f"{test.system.name} did not settle", healed, recorder)
        return gen.clients(left)

    def _not_recovered(self, what: str, healed: int, recorder: Recorder) -> None:
        seconds = (recorder.now() - healed) / 1e9
        without = f", without {', '.join(sorted(self.left_out))}" if self.left_out else ""
        system, bound = self.test.system.name, self.test.system.recovery_bound(self.test.options)
        self._problem(
            "recovery",
            f"{what} in the {seconds:.1f} s after the last heal{without}; {system} promises {bound:g} s",
        )

    async def _settle(self, environment: Environment, recorder: Recorder) -> int:
        """Return once the system says that it has settled, with the time."""
        while not self.left_out:  # without some of its nodes it cannot
            try:
                async with asyncio.timeout(2):
                    if await has_settled(environment.system, environment.cluster, environment.options):
                        break
            except (Refused, Indeterminate, OSError):  # TimeoutError is one
                pass
            except Exception as bug:  # the adapter's
                self._bug(f"asking whether {environment.system.name} has settled: {raised(bug)}")
                break
            await asyncio.sleep(_SETTLE_POLL)
        return recorder.now()

    def _talks_to(self, nodes: Set[str]) -> Callable[[Thread], bool]:
        return lambda thread: isinstance(thread, int) and self.test.node(thread) in nodes

    async def _finish(self, interpreter: Interpreter, cluster: Cluster, recorder: Recorder) -> None:
        """Do the final operations on every node that runs."""
        test = self.test
        self._begin("final")
        running = {node for node in test.nodes if cluster.running(node)}
        await self._final_round(interpreter, recorder, final_phase.final_operations(test, running))
        if (others := final_phase.nodes_without_clients(test)) and not self._given_up():
            interpreter.add_threads(others)
            await self._final_round(
                interpreter, recorder, final_phase.final_operations_of_others(test, running)
            )

    async def _final_round(self, interpreter: Interpreter, recorder: Recorder, source: Source) -> None:
        unserved = any(problem.kind == "recovery" for problem in self.problems)
        # A node that has not recovered in time is asked once more, and not for long.
        seconds = min(FINAL_TIMEOUT, 2 * self.test.operation_timeout) if unserved else FINAL_TIMEOUT
        deadline = recorder.now() + gen.nanoseconds(seconds)
        outcomes = final_phase.LastOutcomes()
        # The reads may be of everything there is: begun anew each second, none might ever end.
        await self._phase(interpreter, source, deadline=deadline, stop_when=outcomes.note, patient=True)
        failures = outcomes.describe_failures(seconds)
        if failures is not None and not unserved and recorder.now() >= deadline:
            # Checkers judge the nodes that answered, and would call the whole cluster valid.
            self._problem("no-success", failures)

    async def _phase(
        self,
        interpreter: Interpreter,
        source: Source,
        *,
        deadline: int | None = None,
        stop_when: Callable[[Op], bool] | None = None,
        await_clients: bool = True,
        patient: bool = False,
    ) -> Generator | None:
        """Drive a source; a bug in it is a problem, and gives None."""
        try:
            return await interpreter.run(
                source,
                purpose=self.phase,
                deadline=deadline,
                stop_when=stop_when,
                await_clients=await_clients,
                patient=patient,
            )
        except (Unwritable, Frozen):
            raise
        except Exception as error:
            what = str(error) if isinstance(error, GeneratorError) else f"{type(error).__name__}: {error}"
            self._problem("harness", f"a generator, or a value that cannot be recorded: {what}")
            return None

    # --- What goes wrong -------------------------------------------------------------------------------

    def _problem(self, kind: ProblemKind, message: str) -> None:
        self.problems.append(Problem(kind, message))

    def _given_up(self) -> bool:
        """Whether what the cluster would still say is worth nothing: what was injected is not known."""
        return any(problem.kind in ("injection", "harness", "violation") for problem in self.problems)

    def _is_frozen(self) -> bool:
        return any(problem.kind == "violation" for problem in self.problems)

    def _event(self, event: Op) -> None:
        self.observer.event(event)
        if event.process == NEMESIS and self.injector is not None:
            self.injector.note(event)
        if event.error is not None and self.errors.get(event.f) != UNSUPPORTED:
            self.errors[event.f] = event.error
        if event.type == "ok":  # of a nemesis all is `info`
            self.served = event.time
        for follower in self.followers:
            violation = follower.event(event)
            if violation is not None:
                self.followers = ()
                self._violated(f"event {violation.event}: {violation.summary}")
                return

    def _violated(self, what: str) -> None:
        self._problem("violation", what)
        if self.interpreter is not None:
            self.interpreter.fail(Frozen())
        elif self.starting is not None:
            self.starting.cancel()

    def _bug(self, message: str) -> None:
        alike = re.sub(r"'[^']*'|\b\d+\b(?!\))", "", message)  # but for keys and values, not for the line
        if alike not in self.seen_bugs:  # once each: a client may run into its bug a thousand times
            self.seen_bugs.add(alike)
            self._problem("harness", message)

    def _not_injected(self, message: str) -> None:
        self._problem("injection", message)
        self._stop()

    def _stop(self) -> None:
        """Begin no more operations in this phase, unless it heals."""
        if self.interpreter is not None and not self.healing:
            self.interpreter.stop()

    def _unwritable(self, error: Unwritable) -> None:
        if self.interpreter is not None:
            self.interpreter.fail(error)

    def _note_exit(self, cluster: Cluster, exit_: Exit, recorder: Recorder) -> None:
        if not exit_.expected:
            seconds = 0.0 if self.phase == "setup" else recorder.now() / 1e9
            self._crashed_at.setdefault((exit_.node, exit_.status), seconds)
            self._last_words[exit_.node, exit_.status] = tail_of_log(cluster, exit_.node, 1).strip()

    def _judge_exits(self, cluster: Cluster) -> None:
        for exit_ in cluster.exits:
            if exit_.lost:
                self._problem("injection", f"{exit_.node} was {exit_.status}")
        # Who is started again, and refuses again, has not crashed in another way.
        crashes = Counter((one.node, one.status) for one in cluster.exits if not (one.lost or one.expected))
        for (node, status), count in crashes.items():
            times = f" {count} times" if count > 1 else ""
            said = tail_of_log(cluster, node, 1).strip()
            if cluster.running(node) or sum(one.node == node for one in cluster.exits) > count:
                said = self._last_words.get((node, status), said)  # a later process has written since
            message = f"{node} ended on its own{times}: {status} (log: {cluster.log(node)}) {said}"
            self.problems.append(Problem("crash", message, self._crashed_at.get((node, status))))

    def _judge_success(self, counts: Mapping[str, Mapping[str, int]]) -> None:
        if not counts and not any(problem.kind == "setup" for problem in self.problems):
            self._problem("no-success", "no operation was attempted")
        for f, count in counts.items():
            if not count["ok"] and self.errors.get(f) != UNSUPPORTED:
                last = f"; the last: {self.errors[f]}" if f in self.errors else ""
                self._problem("no-success", f"none of {count['invoke']} {f} operations succeeded{last}")

    @contextmanager
    def _interruptible(self) -> Iterator[None]:
        """Let the first Ctrl-C end the operations in order, and the second one everything."""
        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        assert task is not None

        def interrupt() -> None:
            if self.inspection is not None:
                self.inspection.cancel()
                return
            if self.interpreter is None or self.interrupted:
                task.cancel()
                return
            self.interrupted = True
            self.observer.phase("stopping")
            self._problem("interrupted", "stopped by Ctrl-C before its time was over")
            self._stop()

        try:
            loop.add_signal_handler(signal.SIGINT, interrupt)
        except (ValueError, RuntimeError, NotImplementedError):
            yield  # not the main thread, or a loop without signals: whoever made it deals with Ctrl-C
            return
        try:
            yield
        finally:
            loop.remove_signal_handler(signal.SIGINT)
