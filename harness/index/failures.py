"""Groups a hunt's failed trials by cause, and the errors in its nodes' logs by name."""

from __future__ import annotations

import math
import shlex
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.options import SIMULATED_WORLD
from splitbrain.harness.report.formatting import pluralize
from splitbrain.harness.store import FAILED
from splitbrain.harness.store.commands import format_short_command, shorten_path
from splitbrain.harness.store.night import FAULT_SCRIPT, RERUNS, EntryRecord, RunRecord, TrialRecord
from splitbrain.harness.store.signatures import choose_title

_EXPECTED_FAILURES = 3
"""A suggested replay has time for so many failures at the measured rate, so that its pass is evidence."""


@dataclass(frozen=True, slots=True)
class FailureGroup:
    """A group of a hunt's trials that failed, or were inconclusive, for the same reason."""

    name: str
    trials: Sequence[EntryRecord]
    example: EntryRecord
    """The trial whose reruns repeated the failure most often, or else the first trial."""
    others: Mapping[str, Sequence[str]]
    """The symptoms of these trials and their reruns that have no group and are no known consequence, each
    with the directories of its runs."""
    causes: Collection[str] = ()
    """The names of all groups of the hunt."""

    @property
    def title(self) -> str:
        return choose_title(self.name, self.evidence)

    @property
    def evidence(self) -> str:
        """What the example trial has shown of this failure, in one line."""
        own = [
            one.evidence
            for _, trial in _iter_runs([self.example])
            for one in trial.failures
            if one.symptom == self.name
        ]
        return [*own, self.example.summary][0].strip().partition("\n")[0]

    @property
    def consequences(self) -> list[str]:
        """The symptoms that have followed this one in any run, the most frequent first."""
        failures = (one for _, trial in _iter_runs(self.trials) for one in trial.failures)
        counts = Counter(one.symptom for one in failures if one.follows == self.name)
        return [name for name, _ in counts.most_common()]

    def describe_consequences(self) -> str:
        names = self.consequences
        count = pluralize(len(names), "likely consequence") + ", such as" * (len(names) > 1)
        return f"{count}: {names[0]}" if names else ""

    @property
    def example_run_directory(self) -> str | None:
        """The directory of the example trial's first run, or None if there is none."""
        return next((run.folder for run in self.example.trial_runs), None)

    @property
    def reruns(self) -> int:
        return len(self.example.trial_runs[1:])

    @property
    def repeats(self) -> int:
        """How many of the `reruns` have shown the failure."""
        return len(_list_repeats(self.example, self.name))

    @property
    def command(self) -> str:
        """The command that runs the example trial from its seed."""
        return shlex.join(self.example.command)

    def format_replay_command(self, root: Path, flags: Sequence[str] = ()) -> str | None:
        """Return the command for the script that repeated the failure best, or None if there is none."""
        repeats = _list_repeats(self.example, self.name)
        hits = Counter(run.script for run in repeats)
        tries = Counter(run.script for run in self.example.trial_runs[1:])
        best = max(repeats, key=lambda run: hits[run.script] / (tries[run.script] + 1), default=None)
        if best is None or not best.script or not (file := root / str(best.folder) / FAULT_SCRIPT).exists():
            return None
        if any(trial.causes[1:] for _, trial in [*_iter_runs([self.example])][:1]):
            flags = [*flags, f"--symptom={self.name}"]  # the script may name another cause of its trial
        minutes = math.ceil(_EXPECTED_FAILURES * self.reruns / len(repeats) * (best.seconds or 1) / 60)
        return shlex.join(["splitbrain", "replay", *flags, f"--budget={minutes}min", shorten_path(file)])

    def format_best_command(self, root: Path, flags: Sequence[str] = ()) -> str:
        """Return the command that is most likely to repeat the failure."""
        directory = root / str(self.example_run_directory)
        return self.format_replay_command(root, flags) or format_short_command(
            self.example.command, directory, flags
        )

    @property
    def description(self) -> str:
        """Two sentences on how many trials failed, when the first did, and how often its reruns did."""
        first = min(one.judged_seconds for one in self.trials)
        trials = [trial for _, trial in _iter_runs([self.example])]
        # The return of another cause says nothing about this one.
        signs = {name for trial in trials[:1] if not trial.failures for name in trial.symptoms}
        signs.update(name for name in self.consequences if name not in self.causes)
        partial = sum(self.name not in one.symptoms and not signs.isdisjoint(one.symptoms) for one in trials)
        repeats = (
            f"It repeated in {self.repeats + partial} of {pluralize(self.reruns, 'rerun')}."
            if self.reruns
            else "It was not rerun: its `again` command does that."
        )
        if partial:
            repeats += f" In {partial} of them, only its other symptoms showed."
        if 0 < self.reruns < RERUNS and self.example.world != SIMULATED_WORLD:
            repeats += " The hunt ended before further reruns."
        return f"In {pluralize(len(self.trials), 'trial')}, first after {format_duration(first)}. {repeats}"


@dataclass(frozen=True, slots=True)
class LogFindingGroup:
    """An error that nodes have logged and survived."""

    error: LoggedError
    """Its first occurrence."""
    run: str
    """The directory of the run with that occurrence, which has kept its logs."""
    trial_count: int

    @property
    def log(self) -> str:
        """The log's path in the store."""
        return f"{self.run}/nodes/{self.error.node}/log"

    @property
    def description(self) -> str:
        return f"In {pluralize(self.trial_count, 'trial')}. It ended no node, and changes no verdict."


def build_failure_groups(trials: Mapping[str, Sequence[EntryRecord]]) -> list[FailureGroup]:
    """Turn a mapping from causes to trials into `FailureGroup`s, the largest group first."""
    listed = {*trials}
    for name, some in trials.items():
        listed.update(
            one.symptom for _, trial in _iter_runs(some) for one in trial.failures if one.follows == name
        )
    groups = []
    for name, some in trials.items():
        others: defaultdict[str, list[str]] = defaultdict(list)
        for run, trial in _iter_runs(some):
            for symptom in trial.symptoms if run.outcome in FAILED else ():
                if symptom not in listed:
                    others[symptom].append(str(run.folder))
        example = max(
            some, key=lambda one: (len(_list_repeats(one, name)), len(one.trial_runs), -one.judged_seconds)
        )
        groups.append(FailureGroup(name, some, example, dict(others), {*trials}))
    return sorted(groups, key=lambda group: -len(group.trials))


def group_log_findings(entries: Sequence[EntryRecord]) -> list[LogFindingGroup]:
    """Group the errors that the nodes of these trials survived. Rare ones come first: noise is frequent."""
    runs = [*_iter_runs(entries)]
    first = {one.name: (one, str(run.folder)) for run, trial in reversed(runs) for one in trial.log_findings}
    counts: Counter[str] = Counter()
    for entry in entries:
        counts.update({one.name for _, trial in _iter_runs([entry]) for one in trial.log_findings})
    return [
        LogFindingGroup(*first[name], counts[name]) for name in sorted(sorted(first), key=counts.__getitem__)
    ]


def format_duration(seconds: float) -> str:
    """Format a duration as "9:05" or "1:09:05"."""
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes // 60}:{minutes % 60:02}:{rest:02}" if minutes >= 60 else f"{minutes}:{rest:02}"


def _iter_runs(entries: Sequence[EntryRecord]) -> Iterator[tuple[RunRecord, TrialRecord]]:
    """Yield the trials' first runs in the order of their verdicts, and then their reruns."""
    ordered = sorted(entries, key=lambda one: one.judged_seconds)
    for part in (slice(1), slice(1, None)):
        yield from ((run, run.trial) for entry in ordered for run in entry.trial_runs[part] if run.trial)


def _list_repeats(entry: EntryRecord, symptom: str) -> list[RunRecord]:
    return [run for run in entry.trial_runs[1:] if run.trial and symptom in run.trial.symptoms]
