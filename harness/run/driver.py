"""Drives the generator of one phase at a time through a run's interpreter."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from typing import Protocol

from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Generator, GeneratorError, Source
from splitbrain.harness.history import Op
from splitbrain.harness.run.interpreter import Interpreter
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.run.recorder import Recorder, UnwritableHistory

_LATEST_MAX = 1000


class StoppedAtViolation(Exception):
    """An exception that stops the run at a violation, and leaves the cluster untouched for inspection."""


class ReactionWatch(Protocol):
    """What a passive workload has seen of the system's reaction. It ends waits before their bounds."""

    has_seen_detection: bool
    """Whether `has_noticed` has ever been true."""

    def record(self, event: Op) -> None: ...

    def has_noticed(self, cut: Collection[tuple[str, str]]) -> bool: ...

    def has_settled(self, healed_ns: int, lasting_ns: int = ...) -> bool: ...


class PhaseDriver:
    """The state that all phases of a run share: the interpreter, the history recorder and the list of
    problems."""

    def __init__(
        self,
        interpreter: Interpreter,
        recorder: Recorder,
        problems: Problems,
        on_phase: Callable[[str], None],
    ) -> None:
        self.interpreter = interpreter
        self.recorder = recorder
        self.problems = problems
        self.phase = "setup"
        self.first_success_ns = 0
        """When a client's operation first succeeded, or 0 if none has."""
        self.last_success_ns = 0
        """When a client's operation last succeeded."""
        self.baseline: list[Op] = []
        """The first successful completions, up to the first fault."""
        self.earliest: list[Op] = []
        """The first completions of any type, up to the first fault."""
        self.latest: deque[Op] = deque(maxlen=_LATEST_MAX)
        """The last completions."""
        self.latest_began_ns: deque[int] = deque(maxlen=_LATEST_MAX)
        """When the operation of each of those began."""
        self.reaction: ReactionWatch | None = None
        self.has_failed = False
        """Whether a failure is certain, so that no wait can change the outcome."""
        self._on_phase = on_phase
        self._is_abandoned = False

    def abandon(self) -> None:
        """Make `run_generator` raise StoppedAtViolation from now on. A heal may end first."""
        self._is_abandoned = True
        if self.phase != "heal":
            self.interpreter.abort_with_error(StoppedAtViolation())

    def now(self) -> int:
        """Return the nanoseconds since the first operation."""
        return self.recorder.now()

    def begin_phase(self, phase: str) -> None:
        self.phase = phase
        self._on_phase(phase)

    async def run_generator(
        self,
        source: Source,
        *,
        deadline: int | None = None,
        stop_when: Callable[[Op], bool] | None = None,
        await_clients: bool = True,
        patient: bool = False,
    ) -> Generator | None:
        """Perform a generator's operations, and return the generator of those that were not started.

        If the generator raises an exception, add it to the run's problems and return None. `Interpreter.run`
        describes the other parameters.
        """
        if self._is_abandoned:
            raise StoppedAtViolation
        try:
            return await self.interpreter.run(
                source,
                purpose=self.phase,
                deadline=deadline,
                stop_when=stop_when,
                await_clients=await_clients,
                patient=patient,
            )
        except (UnwritableHistory, StoppedAtViolation):
            raise
        except Exception as error:
            what = str(error) if isinstance(error, GeneratorError) else f"{type(error).__name__}: {error}"
            self.problems.add("harness", f"a generator, or a value that cannot be recorded: {what}")
            return None

    async def idle_until(self, time_ns: int) -> None:
        """Wait until `time_ns` without starting operations. A replay uses this to reproduce the original
        run's pauses.
        """
        if (left_ns := time_ns - self.now()) > 0 and not self.problems.has_kind("interrupted"):
            await self.run_generator(gen.nemesis(gen.sleep(left_ns / 1e9)), await_clients=False)
