"""Reads what the store already knows about one problem of a failed run."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.faults.timeline import SCRIPT
from splitbrain.harness.history import BrokenHistory, History
from splitbrain.harness.index.problems import find_problem, list_problems
from splitbrain.harness.keeping.pool import Labels, Observation
from splitbrain.harness.kept.entries import KeptFailure
from splitbrain.harness.kept.needs import are_needs_met
from splitbrain.harness.night import causes
from splitbrain.harness.options import WrongOption
from splitbrain.harness.shrinking.repeat_records import RepeatedFailure, is_in_store
from splitbrain.harness.store import Results, TestRecord, night, run_directory
from splitbrain.harness.store.failure_kinds import format_title, is_same_family
from splitbrain.harness.store.repeats import ControlResult

_UNREADABLE = (store.StoreError, BrokenHistory, OSError)


@dataclass
class Problem:
    """One problem of a failed run, with all that other runs have shown of it."""

    directory: Path
    """The run that failed with the fewest faults."""
    record: TestRecord
    keys: list[str]
    """The first is the one that reruns look for."""
    labels: Labels
    """The faults that came before it in `directory`."""
    foreign_keys: set[str] = field(default_factory=set)
    """The keys of other problems, which this one must not excuse."""
    sightings: list[Labels] = field(default_factory=list)
    """The faults that came before it in each other run."""
    without_faults: ControlResult = "not run"
    symptoms: list[str] = field(default_factory=list)
    """Those of `keys` that are known to have the same cause as the first."""
    shown: Mapping[str, Labels] = field(default_factory=dict)
    """All failures of the run that the user has named, each with the faults before it."""

    @property
    def key(self) -> str:
        return self.keys[0]

    def add_keys(self, keys: Iterable[str]) -> None:
        self.keys += [key for key in dict.fromkeys(keys) if key not in (*self.keys, *self.foreign_keys)]

    def exclude_kept(self, entries: Iterable[KeptFailure]) -> None:
        """Leave their keys to the entries that the reruns may provoke too."""
        for entry in entries:
            if any(are_needs_met(needs, self.labels) for needs in entry.needs):
                self.foreign_keys.update(entry.keys)

    def find_labels(self, seen: Observation) -> Labels | None:
        """Return the faults that came before the problem in a run, or None if the run does not show it."""
        for key, shown in product((self.key, *self.symptoms), seen.labels):
            if key == shown or is_same_family(key, shown):
                return seen.labels[shown]
        return None

    def list_needs(self) -> tuple[tuple[str, ...], ...]:
        """Return the sets of faults after which it has shown, without those that contain another."""
        sets = [*dict.fromkeys([self.labels, *self.sightings])]
        least = [labels for labels in sets if not any(is_fewer(other, labels) for other in sets)]
        return tuple(tuple(sorted(labels)) for labels in sorted(least, key=len))


def is_fewer(labels: Labels, other: Labels) -> bool:
    return are_needs_met(labels, other) and not are_needs_met(other, labels)


def read_problem(path: Path, chosen_keys: Sequence[str] = ()) -> Problem:
    """Read a run's directory. Without `chosen_keys`, all its red failures are one problem.

    Raises WrongOption if the run cannot be kept, and StoreError, BrokenHistory or OSError if it is damaged.
    """
    directory = (path.parent if path.is_file() else path).resolve()
    record, results = _read_failed_run(path, directory)
    shown = Observation.of_run(directory, results).labels
    repeated = RepeatedFailure.read(directory)
    keys = [_find_key(text, [*shown], path) for text in chosen_keys]
    history = History.read(directory / "history.jsonl")
    failures = results.failures or causes.list_failures(history, results, record.nodes)
    if keys:
        keys += [failure.symptom for failure in failures if failure.follows in keys]
    else:
        red = [standing.key for standing in results.standings if standing.status != "open"]
        keys = [key for key in shown if key in red] or [*shown]
        keys.sort(key=lambda key: repeated is None or key != repeated.record.symptom)
    problem = Problem(directory, record, [*dict.fromkeys(keys)], shown[keys[0]], shown=shown)
    problem.symptoms = [failure.symptom for failure in failures if failure.follows == problem.key]
    _add_hunt(problem, [directory, repeated.original] if repeated else [directory])
    problem.foreign_keys |= shown.keys() - {*problem.keys}
    if repeated is not None and repeated.record.symptom == problem.key:
        _add_reruns(problem, repeated)
    return problem


def _read_failed_run(path: Path, directory: Path) -> tuple[TestRecord, Results]:
    if not (directory / "test.json").exists():
        remedy = "`splitbrain replay` a scenario first, and " if path.is_file() else ""
        raise WrongOption(
            f"{path}: it is no run; {remedy}name the directory of one run, such as store/latest"
        )
    store.formats.check_directory_formats(directory)
    try:
        results = store.read_results(directory)
    except FileNotFoundError:
        raise WrongOption(f"{path}: the run has no verdict; let it end, or use `splitbrain check`") from None
    if results.outcome not in store.FAILED:
        raise WrongOption(f"{path}: the run's outcome is {results.outcome}, so it has no failure to keep")
    record = run_directory.read_runnable_record(directory)
    if record.nemesis == SCRIPT:
        raise WrongOption(f"{path}: a scripted test is its own regression test; mark it with pytest's xfail")
    return record, results


def _find_key(text: str, keys: Sequence[str], path: Path) -> str:
    if text in keys:
        return text
    found = [key for key in keys if text.lower() in f"{key}\n{format_title(key)}".lower()]
    if len(found) != 1:
        raise WrongOption(f"--key={text}: name one of the failures of {path}: {'; '.join(found or keys)}")
    return found[0]


def _add_reruns(problem: Problem, repeated: RepeatedFailure) -> None:
    problem.without_faults = repeated.record.without_faults
    if repeated.smallest not in (None, problem.directory) and (seen := _read_observation(repeated.smallest)):
        labels = seen.labels.get(problem.key)
        if seen.directory is not None and labels is not None:
            problem.add_keys(seen.labels)
            problem.sightings.append(problem.labels)
            problem.directory, problem.labels = seen.directory, labels
            problem.record = run_directory.read_runnable_record(seen.directory)
    if problem.without_faults == "same failure":
        problem.sightings.append(frozenset())


def _add_hunt(problem: Problem, directories: Sequence[Path]) -> None:
    """Add the keys and the faults of the trials that a hunt has listed as the same problem."""
    if not is_in_store(problem.directory):
        return
    root = problem.directory.parents[1]
    for hunt in _read_hunts(root):
        groups = (find_problem(hunt, str(run.relative_to(root)), problem.key) for run in directories)
        if (group := next(filter(None, groups), None)) is None:
            continue
        problem.add_keys(group.keys)
        problem.symptoms += group.keys
        problem.foreign_keys |= {key for other in list_problems(hunt) for key in other.keys} - {*problem.keys}
        for run in group.list_runs():
            seen = (
                _read_observation(root / run.folder) if run.folder and run.outcome in store.FAILED else None
            )
            # One trial is too little to accept a failure without any fault, which would hide all others.
            if seen and (labels := problem.find_labels(seen)):
                problem.add_keys(seen.labels)
                problem.sightings.append(labels)
        return


def _read_hunts(root: Path) -> Iterator[night.NightRecord]:
    for folder in night.list_nights(root):
        with suppress(*_UNREADABLE):
            yield from [night.read(folder)] if night.is_hunt(folder) else night.read_hunts(folder)


def _read_observation(directory: Path | None) -> Observation | None:
    """Return None for a run that was deleted or is damaged. It would only have added to what is known."""
    with suppress(*_UNREADABLE):
        return directory and Observation.of_run(directory, store.read_results(directory))
    return None
