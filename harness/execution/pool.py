"""Performs reruns in parallel, for `keep`, proofs and the shrinker, and reports what each has shown."""

from __future__ import annotations

import errno
import math
import shutil
import textwrap
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple, Protocol

from splitbrain.harness import assembly, registry, store
from splitbrain.harness.crash_images.recording import NoImages
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.execution.run import MissingDependency
from splitbrain.harness.execution.stored import delete_node_data as delete_node_data
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.history import History
from splitbrain.harness.reading.confirmation import RerunResult, RerunsCannotStart, judge_rerun
from splitbrain.harness.reading.kept.extent import Loss
from splitbrain.harness.reading.kept.needs import (
    are_needs_met,
    list_fault_labels,
    list_labels_before,
)
from splitbrain.harness.reading.kept.sightings import find_doubt, locate_losses
from splitbrain.harness.records.run import Outcome
from splitbrain.harness.run.recorder import UnwritableHistory
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.store import Results, paths
from splitbrain.harness.store.errors import format_error_without_store_hint
from splitbrain.harness.store.signatures import list_keys, list_red_failures
from splitbrain.harness.store.upgrade.failure_names import list_renamed_keys
from splitbrain.harness.support.secrecy import hide_recent_secrets
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import Job, JobGroup

Labels = frozenset[str]

JOBS_PER_PROCESS = 100
_DESCRIPTION_MAX = 60
_FREE_BYTES_MIN = 1 << 20
"""With less space in the store, a node may have failed for lack of it."""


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
    has_symptom: bool = False
    """Whether it shows the symptom that its script names, which may be an allowed anomaly."""
    has_untried_images: bool = False
    losses: Mapping[str, Loss] = field(default_factory=dict)
    """For the key of each red failure that has lost writes, their times."""
    doubt: str = ""
    """What would have cost a failed run its verdict even without its failures."""
    renamed: Sequence[tuple[str, str]] = ()
    """Pairs of the key that an earlier release had for one of its failures, and today's."""

    @staticmethod
    def of_run(directory: Path, results: Results) -> Observation:
        """Raises StoreError, BrokenHistory and OSError."""
        if results.outcome not in store.KEPT | store.FAILED:
            return Observation(results.outcome, results.summary, {}, directory)
        history = History.read(paths.require_safe_path(directory / "history.jsonl"))
        roles = store.read_test_record(directory).roles
        labels = {key: list_fault_labels(history, results, key, roles) for key in list_keys(results)}
        is_decided = all(verdict.valid != "unknown" and not verdict.doubts for verdict in results.verdicts)
        return Observation(
            results.outcome,
            results.summary,
            labels,
            directory,
            is_complete=results.outcome in store.KEPT or (is_decided and not results.problems),
            faults=list_labels_before(history, roles),
            losses=locate_losses(history, list_red_failures(results), roles),
            doubt=find_doubt(results) if labels else "",
            renamed=list_renamed_keys(results),
        )

    def use_keys(self, keys: Collection[str]) -> Observation:
        """Return the observation with a kept failure's `keys` for the failures that had them in the past."""
        old = {new: key for key, new in self.renamed if key in keys and new not in keys}
        return replace(self, labels={old.get(key, key): labels for key, labels in self.labels.items()})

    @property
    def has_verdict(self) -> bool:
        return self.outcome in store.KEPT | store.FAILED

    def judge(self, *, has_key: bool, needs: Sequence[Collection[str]] | None = None) -> RerunResult:
        """Return what the run says about a failure. For a proof, it must be complete and meet the `needs`."""
        counts = not self.has_untried_images
        if needs is not None:
            counts &= self.is_complete and any(are_needs_met(needed, self.faults) for needed in needs)
        return judge_rerun(self.outcome, has_key=has_key, is_complete=counts)

    def describe(self) -> str:
        if self.outcome in store.KEPT:
            return self.outcome
        reason = "a fault never fired" if self.missed else self.summary.strip().partition("\n")[0]
        text = f"{self.outcome}: {', '.join(self.labels) or reason}"
        return textwrap.shorten(text, _DESCRIPTION_MAX, placeholder="…")


class Rerunnable(Protocol):
    """An experiment, as a worker process runs it."""

    @property
    def spec(self) -> Scenario | store.TestRecord: ...

    def run(self, root: Path, *, is_known: bool, deadline: float) -> tuple[Path, Results]: ...

    def observe(self, directory: Path, results: Results) -> Observation: ...


class Ended(NamedTuple):
    number: int
    """What `ExperimentPool.start` has returned."""
    seen: Observation
    seconds: float


class ExperimentPool:
    """Worker processes that run experiments into the store `root`."""

    def __init__(
        self,
        root: Path,
        jobs: int,
        *,
        is_known: bool,
        budget: float = math.inf,
        workers: LocalPool | None = None,
    ) -> None:
        """After `budget` seconds, a recording gets only one image. So a proof must have no budget here."""
        self._deadline = time.monotonic() + budget
        self._root, self._is_known, self._started = root.resolve(), is_known, 0
        self.slots = jobs
        self._workers = workers or LocalPool(jobs, most=jobs, jobs_per_process=JOBS_PER_PROCESS)
        self._group = JobGroup[_ExperimentJob](self._workers)

    @property
    def running(self) -> int:
        return len(self._group.running)

    @property
    def has_room(self) -> bool:
        return self.running < min(self.slots, self._workers.get_concurrency_limit())

    def describe_running(self) -> str:
        counts = Counter(self._workers.list_activities())
        return ", ".join(f"{count} running {activity}" for activity, count in counts.items())

    def start(self, experiment: Rerunnable) -> int:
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
        """Return the runs that have ended. Raises RerunsCannotStart if one could not be stored."""
        ended = []
        for result in self._group.wait(seconds):
            seen = result.updates[0] if result.updates else Observation("unknown", str(result.death))
            if isinstance(seen, RerunsCannotStart):
                raise seen
            if seen.outcome == "setup failed":  # the machine may be too small for so many clusters
                self._workers.least = max(1, self._workers.least // 2)
            ended.append(Ended(result.job.number, seen, time.monotonic() - result.began))
        return ended

    def close(self) -> None:
        """Abandon the runs, and wait until their clusters are shut down."""
        self._group.close()


class _ExperimentJob(Job[Observation | RerunsCannotStart]):
    number: int
    experiment: Rerunnable
    root: Path
    is_known: bool
    deadline: float
    module_directories: Sequence[Path]

    def run(self, send_update: Callable[[Observation | RerunsCannotStart], None]) -> None:
        try:
            with registry.extend_module_search_path(self.module_directories):
                directory, results = self.experiment.run(
                    self.root, is_known=self.is_known, deadline=self.deadline
                )
            is_cut_short = any(problem.kind == "store" for problem in results.problems)
            if is_cut_short or shutil.disk_usage(directory).free < _FREE_BYTES_MIN:
                raise OSError(errno.ENOSPC, "the disk is full")
            delete_node_data(directory)
            update: Observation | RerunsCannotStart = self.experiment.observe(directory, results)
        except Exception as error:
            update = self._explain(error)
        send_update(update)

    def _explain(self, error: Exception) -> Observation | RerunsCannotStart:
        if is_disk_full(error) or isinstance(error, UnwritableHistory):
            return RerunsCannotStart(f"cannot store the reruns in {self.root.parent}; free some space there")
        if isinstance(error, NoImages):
            return Observation("unknown", str(error))
        is_expected = isinstance(error, MissingDependency | NemesisError | store.StoreError)
        message = format_error_without_store_hint(error) if is_expected else describe_exception(error)
        return Observation("setup failed", hide_recent_secrets(message))


def is_disk_full(error: Exception) -> bool:
    causes = (cause for cause in (error, error.__cause__, error.__context__) if isinstance(cause, OSError))
    return any(cause.errno in (errno.ENOSPC, errno.EDQUOT) for cause in causes)
