"""Runs fault scripts on real processes: repeatedly for a replay, and in parallel for shrinking."""

from __future__ import annotations

import io
import multiprocessing
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from concurrent.futures.process import BrokenProcessPool
from dataclasses import dataclass
from pathlib import Path

import msgspec

from splitbrain.harness import registry, store
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.execution import execute_run
from splitbrain.harness.night.admission import LoadGate
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.scenarios.scenario import Scenario, encode
from splitbrain.harness.shrinking.candidates import get_script, sum_step_delay_seconds
from splitbrain.harness.shrinking.script_extraction import list_symptoms
from splitbrain.harness.shrinking.script_injection import build_script_test
from splitbrain.harness.shrinking.search import REPLAY_SECONDS, TrialResult
from splitbrain.harness.simulation import pool
from splitbrain.harness.store import Results
from splitbrain.harness.store.signatures import list_failure_signatures
from splitbrain.harness.workers import capacity
from splitbrain.nemesis import NemesisError

_TRIALS_PER_CORE = 2
"""A trial mostly waits. Many more would saturate the machine, and change how often a script fails."""
_TRIAL_MEMORY_BYTES = 1 << 30
_ELAPSED_FACTOR_MAX = 3
_SCRIPT_FILE = "script.json"

ReplayCommand = Sequence[str] | Callable[[Path], Sequence[str]]
"""The command that repeats a run, or a function that builds it from the path of the run's script."""


class _NeedsNormalSpeed(Exception):
    """An exception that aborts `execute_run` when it begins to repeat a sped-up run at normal speed.

    That repetition would have random faults instead of the script's, so `run_script` repeats the run itself.
    """


@dataclass(frozen=True, slots=True)
class ScriptRun:
    """One stored run of a fault script."""

    directory: Path
    results: Results
    has_symptom: bool

    @property
    def failure(self) -> str | None:
        """The run's summary if it reproduced the script's failure or did not pass, or else None."""
        return self.results.summary if self.has_symptom or self.results.outcome not in store.KEPT else None


def run_script(scenario: Scenario, root: Path, command: ReplayCommand = ()) -> ScriptRun:
    """Run the scenario's fault script once on a new cluster, and save the run in the store at `root`.

    As with a hunt's trial, a passing run gets no report. The run keeps a copy of the scenario, because the
    user may edit the original, and records `command`.

    Raises the exceptions of `execute_run`, and KeyboardInterrupt after Ctrl-C.
    """
    record = msgspec.structs.replace(
        scenario.build_test_record(scenario.world), started=store.format_current_time(), command=[]
    )
    test, world = build_script_test(scenario), scenario.create_world(scenario.world)
    directories: list[Path] = []

    def abort_on_normal_speed_rerun(directory: Path) -> None:
        directories.append(directory)
        if len(directories) > 1:
            raise _NeedsNormalSpeed

    def save_script(directory: Path) -> list[str]:
        try:
            (directory / _SCRIPT_FILE).write_bytes(encode(scenario))
        except OSError as error:
            raise store.StoreError(f"cannot write {directory / _SCRIPT_FILE}: {error.strerror}") from error
        return list(command(directory / _SCRIPT_FILE) if callable(command) else command)

    try:
        directory, results = execute_run(
            record,
            test,
            world,
            root,
            io.StringIO(),
            began=abort_on_normal_speed_rerun,
            is_trial=True,
            crowding=CpuLoadMonitor(),
            build_command=save_script,
        )
    except _NeedsNormalSpeed:
        shutil.rmtree(directories[-1], ignore_errors=True)
        return run_script(msgspec.structs.replace(scenario, speed=1), root, command)
    if any(problem.kind == "interrupted" for problem in results.problems):
        raise KeyboardInterrupt
    return ScriptRun(directory, results, get_script(scenario).symptom in list_symptoms(results))


def repeat_script(
    scenario: Scenario, root: Path, seconds: float = REPLAY_SECONDS, command: ReplayCommand = ()
) -> Iterator[ScriptRun]:
    """Yield runs of the scenario's script, each on a new cluster, until one has the script's symptom.

    `seconds` is the budget for the runs' main phases, so that a cluster that starts slowly gets as many
    chances to fail. After the first, a run starts only if its main phase fits into that budget, and into
    three times as much elapsed time. The last run may be cut by up to half to fit. A failed set-up also ends
    the runs. `root` and `command` are as in `run_script`.
    """
    deadline = time.monotonic() + _ELAPSED_FACTOR_MAX * seconds
    one_round = sum_step_delay_seconds(get_script(scenario).all_steps)
    shortest = min(scenario.time_limit, max(scenario.time_limit / 2, one_round))
    while True:
        yield (run := run_script(scenario, root, command))
        seconds -= scenario.wall_clock_seconds
        left = min(seconds, deadline - time.monotonic()) * scenario.speed
        is_over = left < shortest
        if run.has_symptom or run.results.outcome == "setup failed" or is_over:
            return
        scenario = msgspec.structs.replace(scenario, time_limit=min(scenario.time_limit, left))


def can_inject_script_faults(scenario: Scenario) -> bool:
    """Return whether the scenario's world can inject the faults of its script on this machine."""
    try:
        build_script_test(scenario)
    except NemesisError:
        return False
    return True


def compute_default_parallelism() -> int:
    """Return how many trials this machine should run at once."""
    memory = capacity.read_available_memory_bytes() / _TRIAL_MEMORY_BYTES
    return max(1, int(min(_TRIALS_PER_CORE * capacity.count_usable_cores(), memory)))


class ParallelTrialRunner:
    """A `search.TrialRunner` that runs fault scripts in a process pool, and then deletes their files."""

    def __init__(self, jobs: int, directory: Path, *, follows_load: bool = False) -> None:
        """Prepare `jobs` workers. The nodes' disks are kept below `directory`. Raises OSError.

        With `follows_load`, trials beyond one for each core start only while the machine has room for them.
        Once a cluster has failed to start, that holds for all trials but one.
        """
        self._jobs = jobs
        self._gate = LoadGate() if follows_load else None
        self._least = min(jobs, capacity.count_usable_cores())
        self.slots = self._least if follows_load else jobs
        self._scratch = Path(tempfile.mkdtemp(prefix="shrinking-", dir=directory.resolve()))
        self._aborted, self._abort = multiprocessing.Pipe(duplex=False)
        self._pool = pool.start_pool(jobs, self._aborted)
        self._running: dict[Future[TrialResult], Scenario] = {}

    def now(self) -> float:
        return time.monotonic()

    def start(self, scenario: Scenario) -> None:
        arguments = scenario, self._scratch, registry.list_used_search_directories()
        try:
            future = self._pool.submit(_run_trial, *arguments)
        except BrokenProcessPool:
            self._pool.shutdown()
            self._pool = pool.start_pool(self._jobs, self._aborted)
            future = self._pool.submit(_run_trial, *arguments)
        self._running[future] = scenario
        if self._gate is not None:
            self._gate.record_start()

    def wait(self, seconds: float) -> list[TrialResult]:
        trials = []
        for future in wait(self._running, seconds, FIRST_COMPLETED).done:
            scenario = self._running.pop(future)
            if (error := future.exception()) is None:
                trials.append(future.result())
            else:
                trials.append(TrialResult(scenario, False, 0.0, describe_exception(error), has_started=False))
        if self._gate is not None:
            if not all(trial.has_started for trial in trials):
                self._least = 1
            admitted = len(self._running) + self._gate.has_spare_capacity()
            self.slots = max(self._least, min(admitted, self._jobs))
        return trials

    def close(self) -> None:
        """Abandon the running trials, and wait until their clusters are shut down."""
        self._abort.close()
        try:
            self._pool.shutdown(cancel_futures=True)
        finally:
            self._aborted.close()
            shutil.rmtree(self._scratch, ignore_errors=True)


def _run_trial(scenario: Scenario, scratch: Path, module_directories: Sequence[Path]) -> TrialResult:
    began, root = time.monotonic(), Path(tempfile.mkdtemp(dir=scratch))
    try:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        if pool.is_aborted.is_set():
            raise KeyboardInterrupt
        with registry.extend_module_search_path(module_directories):
            run = run_script(scenario, root)
    finally:
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        shutil.rmtree(root, ignore_errors=True)
    outcome, seconds = run.results.outcome, time.monotonic() - began
    if run.has_symptom or outcome in store.KEPT:
        return TrialResult(scenario, run.has_symptom, seconds)
    if outcome == "setup failed":
        return TrialResult(scenario, False, seconds, run.results.summary, has_started=False)
    return TrialResult(
        scenario, False, seconds, list_failure_signatures(run.results)[0], has_verdict=outcome in store.FAILED
    )
