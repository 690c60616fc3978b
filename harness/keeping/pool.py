"""Runs experiments in parallel, and reports what each run has shown."""

from __future__ import annotations

import math
import textwrap
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness import assembly, registry, store
from splitbrain.harness.crash_images.recording import NoImages
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.execution import MissingDependency
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.history import History
from splitbrain.harness.keeping.experiments import Experiment, ScriptExperiment
from splitbrain.harness.keeping.images import ImageExperiment
from splitbrain.harness.kept.needs import find_failure_seconds, list_fault_labels, list_labels_before
from splitbrain.harness.night.trial import delete_node_data
from splitbrain.harness.scenarios.running import has_only_missed_faults
from splitbrain.harness.secrecy import hide_recent_secrets
from splitbrain.harness.shrinking.idle_faults import list_idle_faults
from splitbrain.harness.store import Results, paths
from splitbrain.harness.store.records import Outcome
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import Job, JobGroup

Labels = frozenset[str]

_JOBS_PER_PROCESS = 100
_DESCRIPTION_MAX = 60


@dataclass(frozen=True)
class Observation:
    """What one run has shown."""

    outcome: Outcome
    summary: str
    labels: Mapping[str, Labels] = field(default_factory=dict)
    """For the key of each red failure, the faults that came before it."""
    directory: Path | None = None
    is_complete: bool = False
    """Whether all its faults fired and all checkers decided, so that it rules out the keys that it lacks."""
    faults: Labels = frozenset()
    """The labels of all faults that took effect, if it has a verdict."""
    missed: frozenset[str] = frozenset()
    """The names of the script's faults that never fired."""
    idle: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """For the key of each red failure, the names of the script's faults that had not fired before it."""

    @staticmethod
    def of_run(directory: Path, results: Results) -> Observation:
        """Raises StoreError, BrokenHistory and OSError."""
        if results.outcome not in store.KEPT | store.FAILED:
            return Observation(results.outcome, results.summary, {}, directory)
        history = History.read(paths.require_safe_path(directory / "history.jsonl"))
        roles = store.read_test_record(directory).roles
        labels = {key: list_fault_labels(history, results, key, roles) for key in list_keys(results)}
        is_complete = results.outcome in store.KEPT or (
            not results.problems and all(verdict.valid != "unknown" for verdict in results.verdicts)
        )
        faults = list_labels_before(history, roles)
        return Observation(results.outcome, results.summary, labels, directory, is_complete, faults)

    @property
    def has_verdict(self) -> bool:
        return self.outcome in store.KEPT | store.FAILED

    def describe(self) -> str:
        if self.outcome in store.KEPT:
            return self.outcome
        reason = "a fault never fired" if self.missed else self.summary.strip().partition("\n")[0]
        text = f"{self.outcome}: {', '.join(self.labels) or reason}"
        return textwrap.shorten(text, _DESCRIPTION_MAX, placeholder="…")


def observe(experiment: Experiment, directory: Path, results: Results) -> Observation:
    """Like `Observation.of_run`, with what became of a script's faults."""
    seen, file = Observation.of_run(directory, results), directory / "history.jsonl"
    if not isinstance(experiment, ScriptExperiment) or not (seen.labels or has_only_missed_faults(results)):
        return seen
    history = History.read(paths.require_safe_path(file))
    idle = {
        key: list_idle_faults(experiment.spec, history, find_failure_seconds(history, results, key))
        for key in seen.labels
    }
    return replace(seen, missed=list_idle_faults(experiment.spec, history), idle=idle)


def has_untried_images(experiment: Experiment, seen: Observation) -> bool:
    """Return whether a failure has ended an experiment before the rest of its images."""
    return bool(seen.labels) and isinstance(experiment, ImageExperiment)


class Ended(NamedTuple):
    number: int
    """What `ExperimentPool.start` has returned."""
    seen: Observation
    seconds: float


class ExperimentPool:
    """Worker processes that run experiments into the store `root`."""

    def __init__(self, root: Path, jobs: int, *, is_known: bool, budget: float = math.inf) -> None:
        """After `budget` seconds, a recording gets only one image. So a proof must have no budget here."""
        self._deadline = time.monotonic() + budget
        self._root, self._is_known, self._started = root.resolve(), is_known, 0
        self.slots = jobs
        self._group = JobGroup[_ExperimentJob](LocalPool(jobs, jobs_per_process=_JOBS_PER_PROCESS))

    @property
    def running(self) -> int:
        return len(self._group.running)

    @property
    def has_room(self) -> bool:
        return self.running < self.slots

    def start(self, experiment: Experiment) -> int:
        """Start a run, and return its number. Raises `registry.UnknownName`."""
        registry.create_system(experiment.spec.system)  # these two find the directories of the user's modules
        assembly.find_workload(experiment.spec.workload)
        self._started += 1
        modules = registry.list_used_search_directories()
        self._group.start(
            _ExperimentJob(self._started, experiment, self._root, self._is_known, self._deadline, modules)
        )
        return self._started

    def wait(self, seconds: float | None = None) -> list[Ended]:
        ended = []
        for result in self._group.wait(seconds):
            seen = result.updates[0] if result.updates else Observation("unknown", str(result.death))
            if seen.outcome == "setup failed":  # the machine may be too small for so many clusters
                self.slots = max(1, self.slots - 1)
            ended.append(Ended(result.job.number, seen, time.monotonic() - result.began))
        return ended

    def close(self) -> None:
        """Abandon the runs, and wait until their clusters are shut down."""
        self._group.close()


class _ExperimentJob(Job[Observation]):
    number: int
    experiment: Experiment
    root: Path
    is_known: bool
    deadline: float
    module_directories: Sequence[Path]

    def run(self, send_update: Callable[[Observation], None]) -> None:
        try:
            with registry.extend_module_search_path(self.module_directories):
                directory, results = self.experiment.run(
                    self.root, is_known=self.is_known, deadline=self.deadline
                )
            delete_node_data(directory)
            seen = observe(self.experiment, directory, results)
        except NoImages as error:
            seen = Observation("unknown", str(error))
        except (MissingDependency, NemesisError, store.StoreError) as error:
            seen = Observation("setup failed", hide_recent_secrets(str(error)))
        except Exception as error:
            seen = Observation("setup failed", hide_recent_secrets(describe_exception(error)))
        send_update(seen)
