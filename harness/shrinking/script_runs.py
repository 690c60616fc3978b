"""Runs fault scripts on real processes: repeatedly for a replay, and in parallel for shrinking."""

from __future__ import annotations

import io
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import msgspec

from splitbrain.harness import registry, store
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.execution import Destination, TrialSupervisor, has_not_passed, run_once_in_store
from splitbrain.harness.run.checking import needs_rerun_at_normal_speed
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.runner import Run
from splitbrain.harness.scenarios.running import has_only_missed_faults
from splitbrain.harness.scenarios.scenario import Scenario, write
from splitbrain.harness.second_try import SecondTry, adopt_share
from splitbrain.harness.shrinking.candidates import get_script, sum_step_delay_seconds
from splitbrain.harness.shrinking.script_injection import build_script_test
from splitbrain.harness.shrinking.search import REPLAY_SECONDS, TrialResult
from splitbrain.harness.store import Results, portable
from splitbrain.harness.store.failure_kinds import format_title
from splitbrain.harness.store.former_names import add_former_names, translate_name
from splitbrain.harness.store.night import FAULT_SCRIPT
from splitbrain.harness.store.signatures import list_keys, shows_symptom
from splitbrain.harness.workers import capacity
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import Job, JobGroup
from splitbrain.nemesis import NemesisError

_TRIALS_PER_CORE = 2
"""A trial mostly waits. Many more would saturate the machine, and change how often a script fails."""
_TRIALS_PER_PROCESS = 100
_ELAPSED_FACTOR_MAX = 3

ReplayCommand = Sequence[str] | Callable[[Path], Sequence[str]]
"""The command that repeats a run, or a function that builds it from the path of the run's script."""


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


def run_script(
    scenario: Scenario, root: Path, command: ReplayCommand = (), *, is_known: bool = False
) -> ScriptRun:
    """Run the scenario's fault script once on a new cluster, and save the run in the store at `root`.

    As with a hunt's trial, a passing run gets no report. The run keeps a copy of the scenario, because the
    user may edit the original, and records `command`. If the failure `is_known`, no long wait confirms it.

    Raises the exceptions of `run_once_in_store`, and KeyboardInterrupt after Ctrl-C.
    """
    record = msgspec.structs.replace(
        scenario.build_test_record(scenario.world), started=store.format_current_time(), command=[]
    )
    known = add_former_names([translate_name(get_script(scenario).symptom)] if is_known else [])
    test = replace(build_script_test(scenario), known_symptoms=known)
    directory, results = run_once_in_store(
        Run(record, test, scenario.create_world(scenario.world)),
        Destination(
            root,
            build_command=partial(save_script, scenario, command),
            review=has_not_passed,
            second_try=SecondTry(lambda record: build_script_test(scenario)),
        ),
        TrialSupervisor(io.StringIO(), create_load_monitor=CpuLoadMonitor),
    )
    if any(problem.kind == "interrupted" for problem in results.problems):
        raise KeyboardInterrupt
    if (share := adopt_share(record, directory).share) != record.share:
        save_script(scenario := scenario.with_share(share), command, directory)
    if needs_rerun_at_normal_speed(results) and all(problem.kind != "store" for problem in results.problems):
        return run_script(msgspec.structs.replace(scenario, speed=1), root, command, is_known=is_known)
    symptom = get_script(scenario).symptom
    return ScriptRun(directory, results, shows_symptom(results, symptom))


def save_script(scenario: Scenario, command: ReplayCommand, directory: Path) -> list[str]:
    """Write the scenario into its run's directory, and return the run's command. Raises StoreError."""
    file = directory / FAULT_SCRIPT
    try:
        write(scenario, file)
    except OSError as error:
        raise store.StoreError(f"cannot write {file}: {error.strerror}") from error
    return list(command(file) if callable(command) else command)


def repeat_script(
    scenario: Scenario, root: Path, seconds: float = REPLAY_SECONDS, command: ReplayCommand = ()
) -> Iterator[ScriptRun]:
    """Yield runs of the scenario's script, each on a new cluster, until one has the script's symptom.

    `seconds` is the budget for the runs' main phases, so that a cluster that starts slowly gets as many
    chances to fail. After the first, a run starts only if its main phase fits into that budget, and into
    three times as much elapsed time. The last run may be cut by up to half to fit. A failed set-up also ends
    the runs. `root` and `command` are as in `run_script`.

    A run in which a fault never fired says nothing. If all runs are such, the last is yielded, as `unknown`.
    """
    scenario = portable.resolve(scenario, Path.cwd())  # a test of an earlier release does not locate it
    deadline = time.monotonic() + _ELAPSED_FACTOR_MAX * seconds
    one_round = sum_step_delay_seconds(get_script(scenario).all_steps)
    shortest = min(scenario.time_limit, max(scenario.time_limit / 2, one_round))
    has_yielded = False
    while True:
        run = run_script(scenario, root, command)
        seconds -= scenario.wall_clock_seconds
        left = min(seconds, deadline - time.monotonic()) * scenario.speed
        is_over = left < shortest
        if run.has_symptom or not has_only_missed_faults(run.results) or (is_over and not has_yielded):
            has_yielded = True
            yield run
        else:
            for data in run.directory.glob("nodes/*/data"):
                shutil.rmtree(data, ignore_errors=True)
        if run.has_symptom or run.results.outcome == "setup failed" or is_over:
            return
        scenario = scenario.with_share(store.read_test_record(run.directory).share)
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
    return capacity.count_parallel_runs(_TRIALS_PER_CORE)


class ParallelTrialRunner:
    """A `search.TrialRunner` that runs fault scripts in a process pool, and then deletes their files."""

    def __init__(self, jobs: int, directory: Path, *, follows_load: bool = False) -> None:
        """Prepare `jobs` workers. The nodes' disks are kept below `directory`. Raises OSError.

        With `follows_load`, trials beyond one for each core start only while the machine has room for them.
        Once a cluster has failed to start, that holds for all trials but one.
        """
        self._follows_load = follows_load
        self._kept: list[Scenario] = []
        self.slots = min(jobs, capacity.count_usable_cores()) if follows_load else jobs
        self._pool = LocalPool(self.slots, most=jobs, jobs_per_process=_TRIALS_PER_PROCESS, imports_main=True)
        self._group: JobGroup[_TrialJob] = JobGroup(self._pool)
        self._scratch = Path(tempfile.mkdtemp(prefix="shrinking-", dir=directory.resolve()))

    def now(self) -> float:
        return time.monotonic()

    def start(self, scenario: Scenario) -> None:
        self._group.start(_TrialJob(scenario, self._scratch, registry.list_used_search_directories()))

    def wait(self, seconds: float) -> list[TrialResult]:
        trials: list[TrialResult] = []
        for ended in self._group.wait(seconds):
            trials += ended.updates or [ended.job.make_error_result(str(ended.death))]
        for trial in trials:
            self._keep_if_smallest(trial)
        if self._follows_load and not all(trial.has_started for trial in trials):
            self._pool.least = 1
        self.slots = self._pool.get_concurrency_limit()
        return trials

    def _keep_if_smallest(self, trial: TrialResult) -> None:
        """Keep one failed run of each script that had the fewest faults so far, and delete any other."""
        if trial.directory is None:
            return
        size = len(get_script(trial.scenario).faults)
        if any(one == trial.scenario or len(get_script(one).faults) < size for one in self._kept):
            shutil.rmtree(trial.directory, ignore_errors=True)
        else:
            self._kept.append(trial.scenario)

    def close(self) -> None:
        """Abandon the running trials, and wait until their clusters are shut down."""
        try:
            self._group.close()
        finally:
            shutil.rmtree(self._scratch, ignore_errors=True)


class _TrialJob(Job[TrialResult]):
    scenario: Scenario
    scratch: Path
    module_directories: Sequence[Path]

    def run(self, send_update: Callable[[TrialResult], None]) -> None:
        try:
            with registry.extend_module_search_path(self.module_directories):
                result = _run_trial(self.scenario, self.scratch)
        except Exception as error:
            result = self.make_error_result(describe_exception(error))
        send_update(result)

    def make_error_result(self, reason: str) -> TrialResult:
        return TrialResult(self.scenario, False, 0.0, reason, has_started=False)


def _run_trial(scenario: Scenario, scratch: Path) -> TrialResult:
    began, root = time.monotonic(), Path(tempfile.mkdtemp(dir=scratch))
    try:
        run = run_script(scenario, root, is_known=True)
    except BaseException:
        shutil.rmtree(root, ignore_errors=True)
        raise
    for unneeded in [*run.directory.glob("nodes/*/data")] if run.has_symptom else [root]:
        shutil.rmtree(unneeded, ignore_errors=True)
    outcome, seconds = run.results.outcome, time.monotonic() - began
    if run.has_symptom or outcome in store.KEPT:
        return TrialResult(
            scenario, run.has_symptom, seconds, directory=run.directory if run.has_symptom else None
        )
    if outcome == "setup failed":
        return TrialResult(scenario, False, seconds, run.results.summary, has_started=False)
    return TrialResult(
        scenario, False, seconds, format_title(list_keys(run.results)[0]), has_verdict=outcome in store.FAILED
    )
