"""Groups a hunt's failed trials by cause, and the errors in its nodes' logs by name.

Failures with one key share a group, unless crash images tell them apart. With a system file, each workload
has its own groups.
"""

from __future__ import annotations

import math
import shlex
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import get_args

import msgspec

from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading.confirmation import count_repeats, judge_control
from splitbrain.harness.reading.judge.losses import is_far_larger
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.records.world_traits import get_built_in_traits
from splitbrain.harness.store import FAILED, KEPT
from splitbrain.harness.store.commands import format_short_command, shorten_path
from splitbrain.harness.store.night import OUT_OF_TIME, STOPPED, EntryRecord, RunRecord, read_plan
from splitbrain.harness.store.night_files import FAULT_SCRIPT
from splitbrain.harness.store.redaction import HIDDEN
from splitbrain.harness.store.repeats import SEED, ControlResult, Repeats
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.store.signatures import choose_title
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.support.terminal import pluralize

_EXPECTED_FAILURES = 3
"""A suggested replay has time for so many failures at the measured rate, so that its pass is evidence."""


@dataclass(frozen=True, slots=True)
class FailureGroup:
    """A group of a hunt's trials that failed, or were inconclusive, for the same reason."""

    name: str
    """The failure's key."""
    trials: Sequence[EntryRecord]
    example: EntryRecord
    """The trial whose reruns repeated the failure most often, or else the first trial."""
    others: Mapping[str, Sequence[str]]
    """The symptoms of these trials and their reruns that have no group and are no known consequence, each
    with the directories of its runs."""
    causes: Collection[str] = ()
    """The names of all groups of the hunt."""
    workload: str = ""
    """The trials' workload, if another workload has a group with the same name."""
    sign: str = ""
    """The sign of the trials' crash images, if an earlier group has the same name."""
    variants: Sequence[FailureGroup] = ()
    """The other groups that are the same problem (`harness.reading.index.problems`)."""

    @property
    def standing(self) -> Standing:
        """What the kept failures said about the failure in the example trial."""
        standings = (standing for run in self.example.trial_runs[:1] for standing in run.standings)
        return next((found for found in standings if found.key == self.name), Standing(key=self.name))

    @property
    def keys(self) -> list[str]:
        """All keys under which the problem has shown, beginning with `name`."""
        groups = self, *self.variants
        further = [key for group in groups for key in (*group.consequences, *group.others)]
        return [*dict.fromkeys([group.name for group in groups] + further)]

    @property
    def all_trials(self) -> list[EntryRecord]:
        """The trials of this group and of its variants."""
        return [*{id(trial): trial for group in (self, *self.variants) for trial in group.trials}.values()]

    def list_runs(self) -> list[RunRecord]:
        """Return the trials' first runs, reruns and controls that show any of the `keys`."""
        keys = {*self.keys}
        runs = (run for trial in self.all_trials for run in trial.runs if run.role in ("trial", "control"))
        return [run for run in runs if run.trial and not keys.isdisjoint(run.trial.symptoms)]

    @property
    def title(self) -> str:
        return choose_title(self.name, self.evidence) + f" ({self.distinction})" * bool(self.distinction)

    @property
    def distinction(self) -> str:
        """What tells the group from others with its name, or ""."""
        parts = [f"workload {self.workload}"] * bool(self.workload)
        return ", ".join(parts + [f"after a log line like “{self.sign.partition(':')[2]}”"] * bool(self.sign))

    @property
    def trial_count(self) -> int:
        """The number of `all_trials`, where all crash images of one trial count once."""
        return len({trial.seed if trial.failed_image else id(trial) for trial in self.all_trials})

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

    @property
    def example_run_directory(self) -> str | None:
        """The directory of the example trial's first run, or None if there is none."""
        return next((run.folder for run in self.example.trial_runs), None)

    @property
    def fault_sets(self) -> Repeats:
        """The sets of faults with which the example trial was rerun, and their results."""
        return count_repeats(self.example, self.name)[0]

    @property
    def smallest_run_directory(self) -> str | None:
        """The directory of the run that showed the failure with the fewest faults."""
        run = count_repeats(self.example, self.name)[1]
        return run.folder if run else self.example_run_directory

    def find_best_run(self, root: Path) -> Path:
        """Return the smallest run's directory, or the trial's if a killed hunt left it without a report."""
        smallest = root / str(self.smallest_run_directory)
        return smallest if (smallest / "report.html").exists() else root / str(self.example_run_directory)

    @property
    def control(self) -> RunRecord | None:
        """The most telling run without faults: the control of a trial, or a trial that had none itself."""
        runs = [run for entry in self.trials for run in _list_runs_without_faults(entry)]
        return min(
            runs, key=lambda run: get_args(ControlResult).index(judge_control(run, self.name)), default=None
        )

    @property
    def without_faults(self) -> ControlResult:
        return judge_control(control, self.name) if (control := self.control) else "not run"

    @property
    def fails_without_faults(self) -> bool:
        return self.without_faults in ("same failure", "other failure")

    def describe_control(self) -> str:
        """Say whether the trial fails without faults too, and what the user should check if it does."""
        control, system = self.control, self.example.system
        if control is None or control.trial is None:
            if self.example.failed_image:
                return "It needs the crash: the run from which the crash image was made did not show it."
            return "It was not repeated without faults."
        source = (
            f"Check {system} and its client first: a mistake there"
            if is_system_file(system)
            else "Check the adapter and its promises first: a mistake there"
        )
        advice = f"{source} looks like a bug of the system."
        return {
            "same failure": f"It also fails without faults. {advice}",
            "other failure": f"Without faults, the trial fails too: {control.trial.first_symptom}. {advice}",
            "passed": "Without faults, the trial passed.",
            "no verdict": f"Without faults, the trial had no verdict: {control.trial.first_symptom}.",
        }[self.without_faults]

    def describe_largest_loss(self) -> str:
        """Name the run that has lost the most writes, or return "" if the example's loss is similar."""
        losses = [(trial.losses.get(self.name, 0), run, trial) for run, trial in _iter_runs(self.trials)]
        shown = next((lost for lost, run, _ in losses if run.folder == self.smallest_run_directory), 0)
        if not losses or not is_far_larger(max(lost for lost, *_ in losses), shown):
            return ""
        lost, run, trial = max(losses, key=lambda loss: loss[0])
        place = f", in a crash image at “{trial.images.place}”" if trial.images and trial.images.place else ""
        return f"The largest loss is {pluralize(lost, 'write')}{place} (run {run.folder})."

    @property
    def reruns(self) -> int:
        image = self.example.failed_image
        judged = sum(run.outcome in KEPT | FAILED for run in self.example.trial_runs[1:])
        return image.reruns if image and image.symptom == self.name else judged

    @property
    def repeats(self) -> int:
        """How many of the `reruns` have shown the failure."""
        return _count_repeats(self.example, self.name)

    @property
    def command(self) -> str:
        """The command that runs the example trial from its seed."""
        return shlex.join(self.example.command)

    def format_replay_command(self, root: Path, flags: Sequence[str] = ()) -> str | None:
        """Return the command for the smallest script that repeated the failure, or None."""
        if (image := root / str(self.example_run_directory) / CRASH_IMAGE).exists():
            return shlex.join(["splitbrain", "replay", *flags, shorten_path(image)])
        repeats = _list_repeats(self.example, self.name)
        hits = Counter(run.script for run in repeats)
        tries = Counter(run.script for run in self.example.trial_runs[1:])
        best = max(repeats, key=lambda run: hits[run.script] / (tries[run.script] + 1), default=None)
        best = count_repeats(self.example, self.name)[1] or best
        best = best or next(iter(self.example.trial_runs), None)  # a cross-check is a script itself
        is_simulated = get_built_in_traits(self.example.world).is_simulated
        name = "scenario.json" if is_simulated else FAULT_SCRIPT
        if best is None or not best.script or not (file := root / str(best.folder) / name).exists():
            return None
        if is_simulated:
            return shlex.join(["splitbrain", "replay", *flags, shorten_path(file)])
        if any(trial.causes[1:] for _, trial in [*_iter_runs([self.example])][:1]):
            flags = [*flags, f"--symptom={self.name}"]  # the script may name another cause of its trial
        runs_per_failure = tries.total() / len(repeats) if repeats else tries.total() + 1
        minutes = math.ceil(_EXPECTED_FAILURES * runs_per_failure * (best.seconds or 1) / 60)
        return shlex.join(["splitbrain", "replay", *flags, f"--budget={minutes}min", shorten_path(file)])

    def format_best_command(self, root: Path, flags: Sequence[str] = ()) -> str:
        """Return the command that is most likely to repeat the failure."""
        directory = root / str(self.example_run_directory)
        if (control := self.control) and control.role == "control" and self.without_faults == "same failure":
            secrets = [one for one in self.example.command if one.startswith("--setting=") and HIDDEN in one]
            again = f"--again={shorten_path(root / str(control.folder))}"
            return shlex.join(["splitbrain", "test", again, *flags, *secrets])
        if self.example.failed_image:
            flags = [*dict.fromkeys([*flags, "--trust"])]
        return self.format_replay_command(root, flags) or format_short_command(
            self.example.command, directory, flags
        )

    @property
    def description(self) -> str:
        """Sentences on how many trials failed, when the first did, and with which faults it repeated."""
        first = min(one.judged_seconds for one in self.all_trials)
        found = f"In {pluralize(self.trial_count, 'trial')}, first after {format_duration(first)}."
        if self.standing.status == "open":
            return found
        sets, entry = self.fault_sets, self.example
        if entry.state == "interrupted" and entry.reason_code not in (OUT_OF_TIME, STOPPED):
            found += f" Its reruns broke off: {entry.reason}."
            sets = msgspec.structs.replace(sets, is_out_of_time=False)
        found += " A crash image shows it." * bool(self.example.failed_image)
        if sets.smallest_set is not None and any(one.key != SEED for one in sets.sets):
            return f"{found} {sets.describe_smallest()} {sets.describe_others()}".rstrip()
        trials = [trial for _, trial in _iter_runs([self.example])]
        # The return of another cause says nothing about this one.
        signs = {name for trial in trials[:1] if not trial.failures for name in trial.symptoms}
        signs.update(name for name in self.consequences if name not in self.causes)
        partial = sum(self.name not in one.symptoms and not signs.isdisjoint(one.symptoms) for one in trials)
        repeats = (
            f"It repeated in {self.repeats + partial} of {pluralize(self.reruns, 'rerun')}."
            if self.reruns
            else "It was not rerun."
        )
        if partial:
            repeats += f" In {partial} of them, only its other keys showed."
        if unjudged := sum(run.outcome not in KEPT | FAILED for run in self.example.trial_runs[1:]):
            lost = f"{pluralize(unjudged, 'rerun')} had no verdict"
            repeats = f"{repeats} A further {lost}." if self.reruns else f"Its rate was not measured: {lost}."
        if sets.is_out_of_time:
            repeats += " The time for reruns ran out; `splitbrain shrink` goes on."
        return f"{found} {repeats}"


@dataclass(frozen=True, slots=True)
class FailedStarts:
    """The set-ups that failed and were tried again. They are no trials, but may show a race in the system."""

    runs: Sequence[RunRecord]

    @property
    def title(self) -> str:
        verb = "were" if self.runs[1:] else "was"
        return f"{pluralize(len(self.runs), 'set-up')} failed, and {verb} tried again"

    @property
    def evidence(self) -> str:
        """Why the first of them failed, in one line."""
        return describe_run_without_verdict(self.runs[0])


def describe_run_without_verdict(run: RunRecord) -> str:
    """Return in one line why a hunt's run has no verdict."""
    assert run.trial is not None
    return next((one.evidence for one in run.trial.failures), run.trial.first_symptom)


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
    parts = (
        (name, workload, sign, some)
        for name in trials
        for workload, own in _split_by_workload(name, trials[name]).items()
        for sign, some in _split_by_sign(name, own).items()
    )
    for name, workload, sign, some in parts:
        others: defaultdict[str, list[str]] = defaultdict(list)
        is_open = any(name in run.open_keys for run in some[0].trial_runs[:1])
        for run, trial in _iter_runs(some):
            for symptom in trial.symptoms if run.outcome in FAILED else ():
                if symptom not in listed and (symptom in run.open_keys) == is_open:
                    others[symptom].append(str(run.folder))
        example = max(
            some,
            key=lambda one: (
                _count_repeats(one, name),
                len(one.trial_runs),
                one.fault_count > 0,
                -one.judged_seconds,
            ),
        )
        groups.append(FailureGroup(name, some, example, dict(others), {*trials}, workload, sign))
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


def _split_by_workload(symptom: str, entries: Sequence[EntryRecord]) -> Mapping[str, Sequence[EntryRecord]]:
    """Map each workload in which a symptom is a cause of its own to its trials, and "" to the rest."""
    parts: defaultdict[str, list[EntryRecord]] = defaultdict(list)
    for entry in entries:
        is_own = any(symptom in trial.workload_symptoms for _, trial in _iter_runs([entry]))
        parts[entry.workload if is_own else ""].append(entry)
    return parts if len(parts) > 1 else {"": entries}


def _split_by_sign(symptom: str, entries: Sequence[EntryRecord]) -> Mapping[str, Sequence[EntryRecord]]:
    """Map "" to the first trial and all that may have its bug, and each other sign to its crash images."""

    def get_sign(entry: EntryRecord) -> str:
        image = entry.failed_image
        return image.sign if image and image.symptom == symptom else ""

    first = get_sign(min(entries, key=lambda one: one.judged_seconds))
    parts: dict[str, list[EntryRecord]] = {"": []}
    for entry in entries:
        parts.setdefault("" if get_sign(entry) == first else get_sign(entry), []).append(entry)
    return parts


def _iter_runs(entries: Sequence[EntryRecord]) -> Iterator[tuple[RunRecord, TrialRecord]]:
    """Yield the trials' first runs in the order of their verdicts, and then their reruns."""
    ordered = sorted(entries, key=lambda one: one.judged_seconds)
    for part in (slice(1), slice(1, None)):
        yield from ((run, run.trial) for entry in ordered for run in entry.trial_runs[part] if run.trial)


def _list_runs_without_faults(entry: EntryRecord) -> list[RunRecord]:
    return (
        entry.trial_runs[:1]
        if read_plan(entry).is_empty and not entry.failed_image
        else entry.list_checked_runs("control")
    )


def _count_repeats(entry: EntryRecord, symptom: str) -> int:
    image = entry.failed_image
    return image.repeats if image and image.symptom == symptom else len(_list_repeats(entry, symptom))


def _list_repeats(entry: EntryRecord, symptom: str) -> list[RunRecord]:
    return [run for run in entry.trial_runs[1:] if run.trial and symptom in run.trial.symptoms]
