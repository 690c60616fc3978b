"""One run: a test on a cluster, to a history.

Rules
-----
1. A client never guesses. A timeout or a lost connection is `info`; only `Refused` is `fail`.
2. After an `info`, and where an answer stays away for longer than `interpreter.PATIENCE`, a thread goes on
   with a new client as process + concurrency: while a fault lasts, some client is always trying.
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
then, as it is, so that the user can inspect it (`inspect`), and nothing but the close follows.

Whatever ends the main phase early (Ctrl-C, a fault that was not injected, a bug in a generator), the heal
follows; only a second Ctrl-C skips it, and the world is taken down even then.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from splitbrain.harness import store
from splitbrain.harness.errors import raised
from splitbrain.harness.history import UNSUPPORTED, Op
from splitbrain.harness.run.crowding import Crowding
from splitbrain.harness.run.driver import Frozen
from splitbrain.harness.run.exits import Exits
from splitbrain.harness.run.phases import Phases
from splitbrain.harness.run.problems import Problem as Problem
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.run.recorder import Recorder, Unwritable
from splitbrain.harness.run.startup import bring_up
from splitbrain.harness.store import StoreError
from splitbrain.harness.store import protocol_trace as protocol
from splitbrain.harness.systems import LEADER_SECONDS
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Follower, Test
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


Inspect = Callable[[str, Cluster], Coroutine[Any, Any, None]]
"""Looks at a cluster that broke a promise just now, given the violation's message; Ctrl-C cancels it."""


async def run(
    test: Test,
    world: World,
    directory: Path,
    observer: Observer,
    *,
    followers: Sequence[Follower] = (),
    inspect: Inspect | None = None,
    crowding: Crowding | None = None,
) -> Result:
    """Run the test. `directory` exists; gets `history.jsonl` and `nodes/`.

    Trouble with the run is in `Result.problems`. Raises `harness.run.recorder.Unwritable` if the history
    cannot be written, and asyncio.CancelledError if cancelled (as by Ctrl-C during the set-up, or a second
    one later); the world is taken down then too.
    """
    return await _Run(test, world, directory, observer, followers, inspect, crowding).run()


def run_in(
    test: Test,
    world: World,
    directory: Path,
    observer: Observer,
    *,
    followers: Sequence[Follower] = (),
    inspect: Inspect | None = None,
    crowding: Crowding | None = None,
) -> Sequence[Problem]:
    """`run` on the world's own event loop; returns the problems. That the world gave up is one, too."""
    running = run(test, world, directory, observer, followers=followers, inspect=inspect, crowding=crowding)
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
        crowding: Crowding | None,
    ) -> None:
        self.crowding = crowding
        self.test = test
        self.world = world
        self.directory = directory
        self.observer = observer
        self.followers = followers
        self.inspect = inspect
        self.inspection: asyncio.Task[None] | None = None
        self.problems = Problems()
        self.exits = Exits()
        self.phase = ""
        self.errors: dict[str, str] = {}
        """The last error of each function's operations."""
        self.starting: asyncio.Task[None] | None = None
        self.phases: Phases | None = None

    async def run(self) -> Result:
        recorder = Recorder(self.directory / "history.jsonl", on_event=self._event, on_error=self._unwritable)
        try:
            with self._interruptible():
                await self._on_cluster(recorder)
        finally:
            recorder.close()
        self.problems.add_unsuccessful(recorder.counts, self.errors)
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
                self.phases = Phases(self.test, cluster, recorder, self.problems, self._begin, self.crowding)
                await self.phases.run()
            except Frozen:
                pass  # it is among the problems
            await self._inspect(cluster)
        except (SetupError, InjectionError) as error:  # after the set-up, the interpreter has the latter
            self.problems.add("setup", str(error))
        finally:
            self._begin("close")
            if cluster is not None:
                self.exits.report(cluster, self.problems)
                self._keep_steps(cluster, recorder)
                try:
                    await cluster.close()
                except SetupError as error:  # something is left, and who ran this has to know
                    self.problems.add("setup", str(error))

    def _keep_steps(self, cluster: Cluster, recorder: Recorder) -> None:
        """What the nodes did, for the picture of the run, if the world or the adapter knows it."""
        witnesses = [one for one in (cluster, self.test.system) if isinstance(one, protocol.Transparent)]
        if steps := [step for witness in witnesses for step in witness.steps()]:
            began = asyncio.get_running_loop().time() - recorder.now() / 1e9
            try:
                protocol.write(self.directory, steps, began)
            except OSError as error:  # the cluster has to be taken down all the same
                self.problems.add("store", f"{protocol.FILE}: {error.strerror}")

    def _begin(self, phase: str) -> None:
        self.phase = phase
        self.observer.phase(phase)

    async def _inspect(self, cluster: Cluster) -> None:
        """Leave everything as it is while the user inspects it, if a promise was broken."""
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
            if self.problems.has("violation"):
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
            self.problems.add_bug(f"asking {system.name} for its version: {raised(bug)}")
            return
        if version:
            with suppress(StoreError):  # of a full disk the history tells
                store.note_version(self.directory, version)

    # --- What goes wrong -------------------------------------------------------------------------------

    def _event(self, event: Op) -> None:
        self.observer.event(event)
        if self.phases is not None:
            self.phases.note(event)
        if event.error is not None and self.errors.get(event.f) != UNSUPPORTED:
            self.errors[event.f] = event.error
        for follower in self.followers:
            violation = follower.event(event)
            if violation is not None:
                self.followers = ()
                self._violated(f"event {violation.event}: {violation.summary}")
                return

    def _violated(self, what: str) -> None:
        self.problems.add("violation", what)
        if self.phases is not None:
            self.phases.driver.interpreter.fail(Frozen())
        elif self.starting is not None:
            self.starting.cancel()

    def _unwritable(self, error: Unwritable) -> None:
        if self.phases is not None:
            self.phases.driver.interpreter.fail(error)

    def _note_exit(self, cluster: Cluster, exit_: Exit, recorder: Recorder) -> None:
        self.exits.note(cluster, exit_, 0.0 if self.phase == "setup" else recorder.now() / 1e9)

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
            if self.phases is None or self.problems.has("interrupted"):
                task.cancel()
                return
            self.observer.phase("stopping")
            self.problems.add("interrupted", "stopped by Ctrl-C before its time was over")
            self.phases.stop()

        try:
            loop.add_signal_handler(signal.SIGINT, interrupt)
        except (ValueError, RuntimeError, NotImplementedError):
            yield  # not the main thread, or a loop without signals: the caller handles Ctrl-C
            return
        try:
            yield
        finally:
            loop.remove_signal_handler(signal.SIGINT)
