"""The entries of a night's list of failures, which the terminal, the page, summary.md and `--json` show."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from splitbrain.harness.reading.index.bugs import Bug
from splitbrain.harness.reading.index.digests import RunSummary
from splitbrain.harness.reading.index.failures import FailureGroup
from splitbrain.harness.reading.index.problems import list_cause_standings, rank_problem
from splitbrain.harness.reading.index.stories import read_own_title, read_short_story
from splitbrain.harness.reading.kept.matching import describe_other_needs, find_entry_with_other_needs
from splitbrain.harness.records.failure_kinds import CRASH, format_title, get_kind
from splitbrain.harness.records.standings import KeptRecord, Standing, Status
from splitbrain.harness.store import FAILED, StoreError, repeats
from splitbrain.harness.store.commands import shorten_path
from splitbrain.harness.store.signatures import choose_title
from splitbrain.harness.support.terminal import pluralize

HEADINGS: Mapping[Status, str] = {"new": "New", "back again": "Back again", "open": "Open"}


@dataclass(frozen=True, slots=True)
class Sighting:
    """A failure's key, and the run to read about it."""

    key: str
    title: str
    run: str
    """The run's directory in the store."""
    evidence: str = ""

    def find_issue(self, root: Path) -> Path | None:
        from splitbrain.harness.reading.report.issue_files import find_issue

        return find_issue(root / self.run, self.key)

    def read_story_lines(self, root: Path, *, may_be_slow: bool) -> list[str]:
        """Return the promise, the faults and the proof, or else the evidence alone."""
        lines = read_short_story(root / self.run, self.key, may_be_slow=may_be_slow).lines
        return lines or [*filter(None, [self.evidence])]

    def read_key_fault(self, root: Path, *, may_be_slow: bool) -> str:
        return read_short_story(root / self.run, self.key, may_be_slow=may_be_slow).key_fault

    def fit_title(self, root: Path) -> Sighting:
        """Return the sighting with a title that fits its run's evidence."""
        own = read_own_title(root / self.run, self.key)
        return replace(self, title=self.title.replace(format_title(self.key), own)) if own else self


@dataclass(slots=True)
class ListedFailure:
    """One problem, whether a hunt or another run has found it."""

    system: str
    standing: Standing
    main: Sighting
    keys: list[str]
    shares_run: bool
    """Whether the main run has other failures too, so that a command must name the key."""
    variants: Sequence[Sighting] = ()
    group: FailureGroup | None = None
    history: Bug | None = None
    runs: list[RunSummary] = field(default_factory=list)
    shared_evidence: str = ""
    """Why the failures of runs outside a hunt are listed as one, if they have several keys."""

    @property
    def status(self) -> Status:
        """The standing's status. A failure that is not kept is back again if the index saw it fixed."""
        is_back = self.standing.status == "new" and self.history and self.history.status == "back"
        return "back again" if is_back else self.standing.status

    @property
    def is_unresolved(self) -> bool:
        """Whether an earlier night was red with this failure, and it has been neither fixed nor kept."""
        return self.status == "new" and self.history is not None and self.history.was_red_before

    @property
    def consequences(self) -> list[str]:
        """The titles of the keys that are no variants."""
        shown = {sighting.key for sighting in (self.main, *self.variants)}
        return [format_title(key) for key in self.keys if key not in shown]

    @property
    def _is_of_pytest(self) -> bool:
        return any(run.run == self.main.run and run.is_of_pytest for run in self.runs)

    def describe_runs(self) -> str:
        """Say how often the failure showed, and what its reruns have found."""
        if self.group is None:
            tested = dict.fromkeys(f"{run.system} {run.version}".rstrip() for run in self.runs)
            counted = f"In {pluralize(len(self.runs), 'run')} of {'; '.join(tested)}."
            return f"{counted} {self.shared_evidence}".rstrip()
        if self.status == "open":
            return self.group.description
        group = self.group
        return f"{group.description} {group.describe_control()} {group.describe_largest_loss()}".rstrip()

    def describe_standing(self, kept: Sequence[KeptRecord]) -> str:
        """Say what the kept failures have to do with this one, or return ""."""
        standing = self.standing
        if standing.status == "open":
            if standing.name:
                return f"Kept as {standing.name}: {standing.reason}"
            source = "Expected by its test" if self._is_of_pytest else "A known result of the survey"
            return f"{source}: {standing.reason}"
        if standing.status == "back again":
            return f"It is back again: {standing.name} is marked as fixed."
        if standing.mismatch:
            return standing.mismatch
        if entry := self._find_entry_with_other_needs(kept):
            return describe_other_needs(entry)
        if not self.is_unresolved:
            return ""
        if self._is_of_pytest:
            return "It stays red until it is fixed, or its test is marked with xfail."
        return "It stays red until it is fixed or kept."

    def _find_entry_with_other_needs(self, kept: Sequence[KeptRecord]) -> KeptRecord | None:
        return find_entry_with_other_needs((one for one in kept if one.system == self.system), self.standing)

    def format_keep_command(
        self, root: Path, flags: Sequence[str] = (), kept: Sequence[KeptRecord] = ()
    ) -> str | None:
        """Return the command that keeps the failure, or None if it is kept already or its run is gone."""
        if self.standing.status != "new" or not (root / self.main.run).is_dir():
            return None
        if self._is_of_pytest:  # no scenario repeats a test's steps
            return None
        is_empty = any(run.run == self.main.run and not run.operations for run in self.runs)
        if is_empty and not (root / self.main.run / "history.jsonl").exists():
            return None  # a run of a bare core has no history to keep
        key = [f"--key={self.main.key}"] if self.shares_run else []
        into = [f"--into={entry.name}"] if (entry := self._find_entry_with_other_needs(kept)) else []
        run = shorten_path(root / self.main.run)
        return shlex.join(["splitbrain", "keep", run, *key, *into, *flags, "--reason=..."])


def build_hunt_failure(group: FailureGroup, root: Path) -> ListedFailure:
    """Return the entry for one problem of a hunt."""
    members = group, *group.variants
    main, *variants = (
        Sighting(
            part.name, part.title, part.find_best_run(root).relative_to(root).as_posix(), part.evidence
        ).fit_title(root)
        for part in members
    )
    in_reruns = {key: runs[0] for part in members for key, runs in part.others.items()}
    variants += [Sighting(key, format_title(key), run) for key, run in in_reruns.items()]
    trials = (run.trial for run in group.example.runs if run.folder == main.run and run.trial)
    shares_run = any(trial.symptoms != [main.key] for trial in trials)
    return ListedFailure(group.example.system, group.standing, main, group.keys, shares_run, variants, group)


def list_night_failures(
    root: Path, runs: Sequence[RunSummary], groups: Sequence[FailureGroup], bugs: Sequence[Bug]
) -> list[ListedFailure]:
    """Return the problems of a night's hunts (`groups`) and of its other runs, the most urgent first."""
    listed = [build_hunt_failure(group, root) for group in groups]
    failed = {run.run: run for run in runs if run.outcome in FAILED}
    for failure, group in zip(listed, groups, strict=True):
        failure.runs = [failed[run.folder] for run in group.list_runs() if run.folder in failed]
    hunted = {run.run for failure in listed for run in failure.runs}
    # The first run of a problem tells its story, so deleted runs come last.
    for run in sorted(failed.values(), key=lambda run: not (root / run.run).is_dir()):
        if run.run not in hunted:
            for cause in list_cause_standings(run.list_causes(), run.standings):
                _add_run(listed, root, run, cause)
    histories = {(bug.system, bug.symptom): bug for bug in bugs}
    for failure in listed:
        system = next((run.system for run in failure.runs), failure.system)
        failure.history = histories.get((system, failure.main.key))
    listed.sort(key=lambda failure: rank_problem(failure.status, failure.keys))
    return _merge_by_shared_evidence(root, listed)


def _merge_by_shared_evidence(root: Path, failures: Sequence[ListedFailure]) -> list[ListedFailure]:
    """Make each new failure a variant of an earlier one whose evidence it shares."""
    merged: list[ListedFailure] = []
    for failure in failures:
        for first in merged:
            if evidence := _describe_shared_evidence(root, first, failure):
                first.variants = [*first.variants, failure.main]
                first.keys = [*dict.fromkeys([*first.keys, *failure.keys])]
                first.runs += [run for run in failure.runs if run not in first.runs]
                if evidence not in first.shared_evidence:
                    first.shared_evidence = f"{first.shared_evidence} {evidence}".strip()
                break
        else:
            merged.append(failure)
    return merged


def _describe_shared_evidence(root: Path, first: ListedFailure, second: ListedFailure) -> str:
    """Say why two failures may be one bug, or return "". A hunt has merged its own failures."""
    pair = first, second
    if any(one.group or one.status != "new" for one in pair) or first.is_unresolved != second.is_unresolved:
        return ""
    if len({(run.system, run.version) for one in pair for run in one.runs}) > 1:
        return ""
    stories = (read_short_story(root / one.main.run, one.main.key, may_be_slow=False) for one in pair)
    if all(story.has_two_leaders for story in stories):
        return "Its variants may be one bug: their reports show two leaders at once."
    are_crashes = all(get_kind(one.main.key) == CRASH for one in pair)
    if are_crashes and (first.main.key in second.keys or second.main.key in first.keys):
        return "Its crashes may be one bug: they occurred together in a run."
    return ""


def list_portability_findings(root: Path, runs: Iterable[str]) -> list[Sighting]:
    """Return the first finding with each key that these runs hold. Such a finding is not red."""
    findings: dict[str, Sighting] = {}
    for run in (f"{run}/portability" for run in runs):
        with suppress(StoreError, OSError):
            if (root / run).is_dir() and (record := repeats.read(root / run)):
                findings.setdefault(
                    record.symptom, Sighting(record.symptom, format_title(record.symptom), run)
                )
    return [*findings.values()]


def _add_run(listed: list[ListedFailure], root: Path, run: RunSummary, cause: Standing) -> None:
    """Add a run to the entry of its cause, or to a new one."""
    match = cause.status, cause.name
    for failure in listed:
        has_key = any(sighting.key == cause.key for sighting in (failure.main, *failure.variants))
        is_alike = failure.system == run.system and (failure.standing.status, failure.standing.name) == match
        if is_alike and (has_key or cause.name):
            break
    else:
        evidence = run.get_evidence(cause.key) if cause.key in run.list_causes() else ""
        main = Sighting(cause.key, choose_title(cause.key, evidence), run.run, evidence).fit_title(root)
        listed.append(failure := ListedFailure(run.system, cause, main, [cause.key], len(run.symptoms) > 1))
    foreign = {other.key for other in run.standings if (other.status, other.name) != match}
    failure.keys += [key for key in run.symptoms if key not in foreign and key not in failure.keys]
    if run not in failure.runs[-1:]:
        failure.runs.append(run)
