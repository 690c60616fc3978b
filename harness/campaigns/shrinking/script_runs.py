"""Runs fault scripts on real processes: repeatedly for a replay, and in parallel for shrinking."""

from __future__ import annotations

import io
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec import structs

from splitbrain.harness import portable, store
from splitbrain.harness.campaigns.shrinking.idle_faults import list_idle_faults
from splitbrain.harness.campaigns.shrinking.script_injection import build_script_test
from splitbrain.harness.campaigns.shrinking.steps import copy_with_counts, get_script, sum_step_delay_seconds
from splitbrain.harness.execution import Destination, TerminalSupervisor, has_not_passed, run_once_in_store
from splitbrain.harness.execution.pool import JOBS_PER_PROCESS, ExperimentPool, Observation, delete_node_data
from splitbrain.harness.history import History
from splitbrain.harness.reading.kept.entries import SCRIPT
from splitbrain.harness.reading.kept.needs import find_failure_seconds
from splitbrain.harness.run.checking import needs_rerun_at_normal_speed
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.runner import Run
from splitbrain.harness.scenarios.replay import replay
from splitbrain.harness.scenarios.running import has_only_missed_faults
from splitbrain.harness.scenarios.scenario import Scenario, write
from splitbrain.harness.store import Results, paths
from splitbrain.harness.store.night_files import FAULT_SCRIPT
from splitbrain.harness.store.signatures import shows_symptom
from splitbrain.harness.store.upgrade.failure_names import translate_name
from splitbrain.harness.trust import search_path
from splitbrain.harness.workers import capacity
from splitbrain.harness.workers.local import LocalPool
from splitbrain.nemesis import NemesisError

REPLAY_SECONDS = 60.0

_TRIALS_PER_CORE = 2
"""A trial mostly waits. Many more would saturate the machine, and change how often a script fails."""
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
    record = structs.replace(
        scenario.build_test_record(scenario.world), started=store.format_current_time(), command=[]
    )
    known = frozenset([translate_name(get_script(scenario).symptom)] if is_known else [])
    test = replace(build_script_test(scenario), known_symptoms=known)
    directory, results = run_once_in_store(
        Run(record, test, scenario.create_world(scenario.world)),
        Destination(root, build_command=partial(save_script, scenario, command), review=has_not_passed),
        TerminalSupervisor(io.StringIO(), create_load_monitor=CpuLoadMonitor),
    )
    if any(problem.kind == "interrupted" for problem in results.problems):
        raise KeyboardInterrupt
    if needs_rerun_at_normal_speed(results) and all(problem.kind != "store" for problem in results.problems):
        delete_node_data(directory)
        return run_script(structs.replace(scenario, speed=1), root, command, is_known=is_known)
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
            delete_node_data(run.directory)
        if run.has_symptom or run.results.outcome == "setup failed" or is_over:
            return
        scenario = structs.replace(scenario, time_limit=min(scenario.time_limit, left))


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


@dataclass(frozen=True)
class ScriptExperiment:
    """A fault script on real processes, or a scenario in the simulator."""

    spec: Scenario
    file_name = SCRIPT

    def run(self, root: Path, *, is_known: bool, deadline: float = math.inf) -> tuple[Path, Results]:
        """Run once in the store `root`. If the failure `is_known`, no long wait confirms it."""
        if self.spec.script is None:
            return replay(self.spec, self.spec.world, root, trusted=True)[:2]
        run = run_script(self.spec, root, _build_replay_command, is_known=is_known)
        return run.directory, run.results

    def observe(self, directory: Path, results: Results) -> Observation:
        """Like `Observation.of_run`, with what became of the script's faults."""
        seen = Observation.of_run(directory, results)
        if self.spec.script is not None:
            seen = replace(seen, has_symptom=shows_symptom(results, self.spec.script.symptom))
        if not (seen.labels or has_only_missed_faults(results)):
            return seen
        history = History.read(paths.require_safe_path(directory / "history.jsonl"))
        idle = {
            key: list_idle_faults(self.spec, history, find_failure_seconds(history, results, key))
            for key in seen.labels
        }
        return replace(seen, missed=list_idle_faults(self.spec, history), idle=idle)

    def write(self, file: Path, repeats: tuple[int, int]) -> None:
        write(copy_with_counts(self.spec, *repeats), file)


def _build_replay_command(file: Path) -> list[str]:
    return [*search_path.build_pythonpath_prefix(file), "splitbrain", "replay", "--trust", str(file)]


@contextmanager
def open_scratch_pool(jobs: int, directory: Path, *, follows_load: bool) -> Iterator[ExperimentPool]:
    """Yield a pool of `jobs` workers, whose runs are below `directory` until it is closed. Raises OSError.

    With `follows_load`, runs beyond one for each core start only while the machine has room for them.
    """
    least = min(jobs, capacity.count_usable_cores()) if follows_load else jobs
    workers = LocalPool(least, most=jobs, jobs_per_process=JOBS_PER_PROCESS, imports_main=True)
    with (
        TemporaryDirectory(prefix="shrinking-", dir=directory.resolve(), ignore_cleanup_errors=True) as root,
        store.hold_run_lock(Path(root)),
        closing(ExperimentPool(Path(root), jobs, is_known=True, workers=workers)) as pool,
    ):
        yield pool
