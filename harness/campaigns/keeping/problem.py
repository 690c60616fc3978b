"""Reads what the store already knows about one problem of a failed run."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.campaigns.keeping.sightings import Sightings, collect_sightings, read_sightings
from splitbrain.harness.campaigns.night import causes
from splitbrain.harness.campaigns.shrinking.repeat_records import RepeatedFailure, is_in_store
from splitbrain.harness.execution.pool import Labels, Observation
from splitbrain.harness.faults.kinds import FaultRecord, get_fault_kind
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import BrokenHistory, History
from splitbrain.harness.options import WrongOption
from splitbrain.harness.portable import read_runnable_record
from splitbrain.harness.reading.index.problems import find_problem
from splitbrain.harness.reading.kept.entries import KeptFailure, Route
from splitbrain.harness.reading.kept.extent import Loss, measure_extent
from splitbrain.harness.reading.kept.matching import is_anomaly, match_run
from splitbrain.harness.reading.kept.needs import are_needs_met, drop_wider_needs, label_step, name_effect
from splitbrain.harness.reading.report.embedded_run import is_restored
from splitbrain.harness.records.failure_kinds import (
    CRASH,
    NOT_RECOVERED,
    format_title,
    get_kind,
    get_row,
    is_same_family,
    join_key,
)
from splitbrain.harness.store import Results, TestRecord, night, night_files, run_directory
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
    image_need: Labels | None = None
    """All that it needs, if its crash image tells that without a rerun."""
    passed_alone: frozenset[str] = frozenset()
    """The effects, such as "pause", with which alone earlier reruns have only passed."""
    observations: list[Observation] = field(default_factory=list)
    """The runs that have shown any of `keys`, beginning with the one that the user has named."""
    followers: set[str] = field(default_factory=set)
    """The keys that are consequences, unless a run shows them without a cause."""
    open_crash: str = ""
    """The key of an open crash, if the problem is only that the system did not recover from it."""
    milder: Sequence[KeptFailure] = ()
    """The open entries, if the problem is worse than one of them. What they accept is not this problem."""

    @property
    def key(self) -> str:
        return self.keys[0]

    def add_keys(self, keys: Iterable[str]) -> None:
        self.keys += [key for key in dict.fromkeys(keys) if key not in (*self.keys, *self.foreign_keys)]

    def add_related_keys(self, seen: Observation) -> None:
        """Add those keys of another run that are plausibly the same problem."""
        related = [key for key in seen.labels if key not in self.keys and self._is_related(key, seen)]
        self.add_keys(related)
        self.followers.update(related)
        if not seen.labels.keys().isdisjoint(self.keys) and seen not in self.observations:
            self.observations.append(seen)

    def _is_related(self, key: str, seen: Observation) -> bool:
        if any(is_same_family(own, key) for own in (self.key, *self.symptoms)):
            return True
        is_beside = self.find_labels(seen) is not None
        if get_kind(key) == NOT_RECOVERED:
            return is_beside and all(other in self.keys for other in seen.labels if get_kind(other) == CRASH)
        if not (is_anomaly(key) and is_anomaly(self.key)):
            return False
        # Damaged data explains wrong responses, even if a later write has hidden the damage.
        is_milder = get_row(self.key).is_lasting and not get_row(key).is_lasting
        return is_beside or (is_milder and self.is_provoked_by(seen.labels[key]))

    def is_provoked_by(self, labels: Labels) -> bool:
        return any(are_needs_met(needs, labels) for needs in self.list_needs())

    def exclude_kept(self, entries: Iterable[KeptFailure]) -> None:
        """Leave their keys to the entries that the reruns may provoke too."""
        entries = [*entries]
        for named in self.observations[:1]:
            if match_run(entries, named.labels, named.losses)[self.key].mismatch:
                self.milder = [entry for entry in entries if entry.is_open]
        for entry in entries:
            if any(are_needs_met(needs, self.labels) for needs in entry.needs):
                self.foreign_keys.update(entry.keys)

    def find_labels(self, seen: Observation) -> Labels | None:
        """Return the faults that came before the problem in a run, or None if the run does not show it."""
        key = self.find_key(seen)
        return None if key is None else seen.labels[key]

    def find_key(self, seen: Observation) -> str | None:
        """Return the key under which a run shows the problem."""
        matches = match_run(self.milder, seen.labels, seen.losses)
        unexplained = [key for key, match in matches.items() if match.standing != "open"]
        symptoms = [key for key in self.symptoms if get_kind(key) != NOT_RECOVERED]
        for key, shown in product((self.key, *symptoms), unexplained):
            if key == shown or (is_same_family(key, shown) and shown not in self.foreign_keys):
                return shown
        return None

    def list_needs(self) -> tuple[tuple[str, ...], ...]:
        """Return the sets of faults after which it has shown, without those that contain another."""
        sets = sorted([self.labels, *self.sightings], key=len)
        return drop_wider_needs(tuple(sorted(labels)) for labels in sets)

    def list_losses(self) -> list[Loss]:
        return [loss for seen in self.observations for key, loss in seen.losses.items() if key in self.keys]

    def build_route(self, repeats: tuple[int, int]) -> Route:
        """Describe the problem as narrowly as its runs permit."""
        needs, keys, causes = self.list_needs(), self.keys, self._list_causes()
        if self.open_crash:
            keys, causes = [self.open_crash, *keys], [self.open_crash]
        extent = measure_extent(self.list_losses(), needs)
        after, while_down, record = extent.after, extent.while_down, self.record
        if after is not None and record.said and len(record.nodes) > 1 and record.roles.has_majority:
            after = max(after, record.said.fault_seconds)  # a deposed primary may go on after the heal
            while_down = True  # only a long fault shows what a failover loses
        consequences = tuple(key for key in keys if key not in causes)
        return Route(tuple(keys), needs, repeats, None, consequences, extent.before, after, while_down)

    def _list_causes(self) -> list[str]:
        causes = [key for key in self.keys if key == self.key or key not in self.followers]
        for key in [key for key in self.keys if key not in causes]:
            runs = (seen.labels.keys() for seen in self.observations if key in seen.labels)
            stands_alone = get_kind(key) != NOT_RECOVERED and any(shown.isdisjoint(causes) for shown in runs)
            if stands_alone or any(is_same_family(cause, key) for cause in causes):
                causes.append(key)
        return causes


def read_problem(path: Path, chosen_keys: Sequence[str] = ()) -> Problem:
    """Read a run's directory. Without `chosen_keys`, all its red failures are one problem.

    Raises WrongOption if the run cannot be kept, and StoreError, BrokenHistory or OSError if it is damaged.
    """
    directory = (path.parent if path.is_file() else path).resolve()
    record, results = _read_failed_run(path, directory)
    named = Observation.of_run(directory, results)
    shown = named.labels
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
    problem.observations.append(named)
    problem.followers = {failure.symptom for failure in failures if failure.follows in keys}
    if all(get_kind(key) == NOT_RECOVERED for key in keys):
        accepted = (standing.key for standing in results.standings if standing.status == "open")
        problem.open_crash = next((key for key in accepted if get_kind(key) == CRASH), "")
    _add_hunt(problem, [directory, repeated.original] if repeated else [directory])
    problem.foreign_keys |= shown.keys() - {*problem.keys}
    if repeated is not None and repeated.record.symptom == problem.key:
        _add_reruns(problem, repeated)
    crashes = [one.record for one in list_injected_faults(history) if get_fault_kind(one.kind).follows_run]
    if crashes and (need := find_image_need(problem, results, crashes[-1])):
        problem.image_need = need
        problem.sightings.append(need)
    return problem


def find_image_need(problem: Problem, results: Results, crash: FaultRecord) -> Labels | None:
    """Return the label of an image's crash on the failed node, if that node has named its defect.

    The recording has passed, so its faults only led to the place. A general key such as a lost write has
    many causes, and would hide them all. It keeps each fault until a rerun fails without it.
    """
    if any(map(is_anomaly, problem.keys)):
        return None
    for found in results.problems:
        if found.error is not None and found.error.line and problem.key == join_key(CRASH, found.error.name):
            nodes = [found.node] if found.node else crash.nodes
            return label_step(CRASH_IMAGES.name, {**crash.raw, "nodes": nodes}, problem.record.roles)
    return None


def _read_failed_run(path: Path, directory: Path) -> tuple[TestRecord, Results]:
    if not (directory / "test.json").exists():
        remedy = "`splitbrain replay` a scenario first, and " if path.is_file() else ""
        raise WrongOption(
            f"{path}: it is no run; {remedy}name the directory of one run, such as store/latest"
        )
    store.check_directory_formats(directory)
    try:
        results = store.read_results(directory)
    except FileNotFoundError:
        raise WrongOption(f"{path}: the run has no verdict; let it end, or use `splitbrain check`") from None
    if results.outcome not in store.FAILED:
        raise WrongOption(f"{path}: the run's outcome is {results.outcome}, so it has no failure to keep")
    record = read_runnable_record(directory)
    if why := run_directory.explain_absent_history(record):
        raise WrongOption(f"{path}: it cannot be kept. {why}")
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
    alone = [faults for faults in repeated.record.sets if len(faults.kinds) == 1]
    passed = {faults.kinds[0] for faults in alone} - {faults.kinds[0] for faults in alone if faults.failures}
    problem.passed_alone = frozenset(name_effect(get_fault_kind(kind)) for kind in passed)
    if repeated.smallest not in (None, problem.directory) and (seen := _read_observation(repeated.smallest)):
        labels = seen.labels.get(problem.key)
        if seen.directory is not None and labels is not None:
            problem.add_related_keys(seen)
            problem.sightings.append(problem.labels)
            problem.directory, problem.labels = seen.directory, labels
            problem.record = read_runnable_record(seen.directory)
    if problem.without_faults == "same failure":
        problem.sightings.append(frozenset())


def _add_hunt(problem: Problem, directories: Sequence[Path]) -> None:
    """Add the keys and the faults of the trials that a hunt has listed as the same problem."""
    found = _find_in_hunts(problem, directories) or read_sightings(problem.directory, problem.key)
    if found is None:
        return
    problem.followers |= {*found.keys} - {*problem.keys, *found.causes}
    problem.add_keys(found.keys)
    problem.symptoms += found.keys
    problem.foreign_keys |= {*found.keys_of_hunt} - {*problem.keys}
    for seen in (run.to_observation() for run in found.runs):
        # One trial is too little to accept a failure without any fault, which would hide all others.
        if labels := problem.find_labels(seen):
            problem.add_related_keys(seen)
            problem.sightings.append(labels)


def _find_in_hunts(problem: Problem, directories: Sequence[Path]) -> Sightings | None:
    if not is_in_store(problem.directory) or is_restored(problem.directory):  # its other runs are not
        return None
    root = problem.directory.parents[1]
    for hunt in _read_hunts(root):
        for run in directories:
            if group := find_problem(hunt, str(run.relative_to(root)), problem.key):
                return collect_sightings(hunt, group, root)
    return None


def _read_hunts(root: Path) -> Iterator[night.NightRecord]:
    for folder in night_files.list_nights(root):
        with suppress(*_UNREADABLE):
            yield from (
                [night_files.read(folder)] if night_files.is_hunt(folder) else night_files.read_hunts(folder)
            )


def _read_observation(directory: Path | None) -> Observation | None:
    """Return None for a run that was deleted or is damaged. It would only have added to what is known."""
    with suppress(*_UNREADABLE):
        return Observation.of_run(directory, store.read_results(directory)) if directory else None
    return None
