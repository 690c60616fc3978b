"""Finds the reasons that a hunt's trials give for its outcome. `harness.reading.judge.nights` combines them.

Rules
-----
1. The most severe red failure decides. Without one, any doubt below makes the hunt `unknown`.
2. More than half of the trials must have a verdict. A cell's attempt without one does not count if the cell
   was tried again, or if its fault missed.
3. A promise, a fault on a service, or a cell must have passed once, if `REPEATS_MIN` trials have exercised
   it. An open failure is a known result, and serves as well. A trial that was cut off has exercised nothing.
   Where a failure would only be a finding, a doubt does not count either. While a cell still has to test
   the fault alone, it takes `REPEATS_MIN` attempts of cells, or `_MIXED_REPEATS_MIN` trials in all.
   One attempt of a cell is enough if it has not seen the failover that the system declares.
4. No crash image may stay in doubt, and the budget must not have ended a long wait for the system, unless
   a failure of that trial would only be a finding.
5. A *complete* hunt must have tested each of the user's promises that a trial had: the workloads of a
   system file, and each entry of a promise of availability. It has tried all cells, and has a search, no
   limit on its trials, and no option that shortens or narrows its faults.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from splitbrain.harness.reading.judge.cells import judge_cell
from splitbrain.harness.reading.judge.reasons import Reason, combine_reasons
from splitbrain.harness.records.run import UNCONFIRMED
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import FAILED, KEPT, Outcome
from splitbrain.harness.store.checklist import Cell
from splitbrain.harness.store.night import OUT_OF_TIME, STOPPED, EntryRecord, NightRecord, RunRecord
from splitbrain.harness.store.trial_records import AVAILABLE

REPEATS_MIN = 2
_MIXED_REPEATS_MIN = 4
"""A trial of the search mixes faults, settings and loads, any of which may have cost its verdict."""
_HANG_SHARE, _HANG_SECONDS_MIN = 0.25, 15.0
"""A wait for this part of the budget may be a hang that the hunt is too short to prove. A shorter one began
so late that it says little more than a trial that was never started."""
_NARROWING_OPTIONS = ("--time-limit=", "--fault-duration=", "--services=")
"""A hunt with options that choose its faults has no checklist anyway."""


class Subject(NamedTuple):
    """Something that trials exercise. The name is a workload, a kind of fault, or a checklist's column."""

    kind: Literal["promise", "fault", "cell"]
    name: str
    service: str = ""

    def __str__(self) -> str:
        if self.kind == "promise":
            return f"the promise {self.name}"
        name = f"“{self.name}”" if self.kind == "cell" else self.name
        return f"{name} on {self.service}" if self.service else name


class NeverPassed(NamedTuple):
    """A subject that breaks rule 3, and the trials that have exercised it."""

    subject: Subject
    trials: Sequence[EntryRecord]


@dataclass(frozen=True, slots=True)
class HuntJudgement:
    """The failures of a hunt, and its doubts."""

    failures: Sequence[Reason] = ()
    has_verdict: bool = False
    has_majority: bool = False
    never_passed: Sequence[NeverPassed] = ()
    unconfirmed: Sequence[RunRecord] = ()
    """The runs with a failed crash image that stays in doubt."""
    hang_seconds: float = 0.0
    """The longest wait for the system that the cut-off has ended, if it is too long for a pass."""
    has_ended_wait: bool = False
    untested_promises: tuple[str, ...] = ()
    is_complete: bool = False

    @property
    def reasons(self) -> list[Reason]:
        subjects = tuple(str(subject) for subject, _ in self.never_passed)
        untested = Reason("untested-promise", names=self.untested_promises)
        doubts = (
            (subjects, Reason("never-passed", names=subjects)),
            (self.unconfirmed, Reason("unconfirmed-image")),
            (self.hang_seconds, Reason("hang")),
            (self.has_ended_wait, Reason("ended-wait")),
            (not self.has_verdict, Reason("empty-hunt")),
            (self.has_verdict and not self.has_majority, Reason("few-verdicts")),
            (untested.names, untested if self.is_complete else untested._replace(outcome="valid")),
        )
        return [*self.failures, *(reason for applies, reason in doubts if applies)]

    @property
    def outcome(self) -> Outcome:
        return combine_reasons(self.reasons)


def judge_hunt(record: NightRecord) -> HuntJudgement:
    first_runs = record.list_first_runs()
    outcomes = [*filter(None, map(find_trial_outcome, list_counted_trials(record)))]
    verdicts = sum(outcome in KEPT | FAILED for outcome in outcomes)
    return HuntJudgement(
        failures=[reason for entry in record.entries for reason in _list_failures(entry)],
        has_verdict=verdicts > 0,
        has_majority=2 * verdicts > len(outcomes),
        never_passed=_list_never_passed(record),
        unconfirmed=[run for run in first_runs if run.trial and UNCONFIRMED in run.trial.problems],
        hang_seconds=_find_hang_seconds(record),
        has_ended_wait=any(map(list_waiting_runs, record.entries)),
        untested_promises=tuple(name for name, is_tested in map_promises(record).items() if not is_tested),
        is_complete=_is_complete(record),
    )


def map_promises(record: NightRecord) -> dict[str, bool]:
    """Map each of the user's promises that a finished trial had to whether any trial has tested it."""
    promises: defaultdict[str, bool] = defaultdict(bool)
    for entry in record.entries:
        has_verdict = find_trial_outcome(entry) in KEPT | FAILED
        for trial in filter(None, (run.trial for run in entry.trial_runs[:1])):
            if is_system_file(entry.system) and (has_verdict or judge_cell(entry) != "missed"):
                promises[entry.workload] |= has_verdict
            for name, is_tested in trial.promised_entries.items():
                promises[AVAILABLE + name] |= has_verdict and is_tested
    return promises


def _is_complete(record: NightRecord) -> bool:
    hunt, tried = record.hunt, {entry.cell for entry in record.entries if entry.trial_runs}
    assert hunt is not None
    is_narrowed = hunt.trials_max or any(word.startswith(_NARROWING_OPTIONS) for word in hunt.options)
    has_all_cells = hunt.checklist and all(one.reason or one.cell in tried for one in hunt.checklist.cells)
    return bool(record.finished and has_all_cells and hunt.has_search and not is_narrowed)


def find_trial_outcome(entry: EntryRecord) -> Outcome | None:
    """Return the outcome with which a trial counts, or None if it has not run, or was stopped by Ctrl-C."""
    if entry.trial_runs:
        first = entry.trial_runs[0]
        return first.outcome if first.outcome and first.counted_outcome != "unknown" else "unknown"
    has_begun = entry.state == "interrupted" and entry.reason_code != STOPPED
    return "unknown" if has_begun or (entry.state == "skipped" and entry.reason_code != OUT_OF_TIME) else None


def list_counted_trials(record: NightRecord) -> list[EntryRecord]:
    """Return the entries, without the attempts of cells that rule 2 leaves out."""
    last_checked = {entry.cell: at for at, entry in enumerate(record.entries) if entry.trial_runs}

    def is_counted(position: int, entry: EntryRecord) -> bool:
        if entry.cell is None or find_trial_outcome(entry) in KEPT | FAILED:
            return True
        return judge_cell(entry) != "missed" and position >= last_checked.get(entry.cell, 0)

    return [entry for position, entry in enumerate(record.entries) if is_counted(position, entry)]


def list_waiting_runs(entry: EntryRecord) -> list[RunRecord]:
    """Return the runs that were ended while work or a service was missing, unless a later one finished."""
    if entry.state == "running" or not entry.runs or entry.runs[-1].outcome is not None:
        return []
    return [run for run in entry.runs if run.folder and run.missing]


def _list_failures(entry: EntryRecord) -> list[Reason]:
    """Return a reason for a trial's first red run, and for its failed images. Reruns only repeat those."""
    red = [run for run in entry.runs if run.trial and run.is_red]
    own = (run for run in red if run is red[0] or run.role == "image")
    return [Reason("failed", run.outcome or "invalid", entry, run.folder) for run in own]


def find_deciding_cells(record: NightRecord) -> set[Cell]:
    """Return the cells whose next attempt can settle a doubt that the search has raised."""
    doubts = _keep_narrowest(_list_doubts(record))
    return {cell for doubt in doubts for cell in _list_awaited_cells(record, doubt)}


def _keep_narrowest(doubts: Sequence[NeverPassed]) -> list[NeverPassed]:
    narrowed = {Subject(subject.kind, subject.name) for subject, _ in doubts if subject.service}
    return [doubt for doubt in doubts if doubt.subject not in narrowed]


def _list_awaited_cells(record: NightRecord, doubt: NeverPassed) -> list[Cell]:
    """Return the cells of a doubted fault that have an attempt left, unless cells have raised the doubt."""
    subject, checklist = doubt.subject, record.hunt and record.hunt.checklist
    if not checklist or sum(trial.cell is not None for trial in doubt.trials) >= REPEATS_MIN:
        return []
    attempts: defaultdict[Cell, list[str]] = defaultdict(list)
    for entry in record.entries:
        if entry.cell and (status := judge_cell(entry)) != "not tried":
            attempts[entry.cell].append(status)
    return [
        plan.cell
        for plan in checklist.cells
        if subject in (Subject("fault", plan.kind), Subject("fault", plan.kind, plan.row))
        if not plan.reason and attempts[plan.cell] in ([], ["no verdict"])
    ]


def _list_doubts(record: NightRecord) -> list[NeverPassed]:
    """Return the subjects that `REPEATS_MIN` trials have exercised, and none has settled."""
    settled: set[Subject] = set()
    doubted: defaultdict[Subject, list[EntryRecord]] = defaultdict(list)
    for entry in record.entries:
        subjects = dict.fromkeys(_list_subjects(entry))
        if judge_cell(entry) == "no verdict":
            for subject in subjects:
                doubted[subject].append(entry)
        elif find_trial_outcome(entry) in KEPT | FAILED:
            settled.update(subjects)
    return [
        NeverPassed(subject, trials)
        for subject, trials in sorted(doubted.items())
        if subject not in settled
        and (len(trials) >= REPEATS_MIN or (subject.kind == "cell" and _has_lacked_failover(trials[0])))
    ]


def _has_lacked_failover(entry: EntryRecord) -> bool:
    return any(run.trial and run.trial.was_unserved and run.outcome == "unknown" for run in entry.runs)


def _list_never_passed(record: NightRecord) -> list[NeverPassed]:
    """Apply rule 3. A fault on a service stands for its kind, and for its cells."""
    found = [
        doubt
        for doubt in _list_doubts(record)
        if len(doubt.trials) >= _MIXED_REPEATS_MIN or not _list_awaited_cells(record, doubt)
    ]
    found = _keep_narrowest(found)
    named = {id(trial) for subject, trials in found if subject.kind == "fault" for trial in trials}
    return [doubt for doubt in found if doubt.subject.kind != "cell" or id(doubt.trials[0]) not in named]


def _list_subjects(entry: EntryRecord) -> Iterator[Subject]:
    """Yield what a trial has exercised. Release 0.5.0 and earlier ones have recorded no services."""
    trial = entry.trial_runs[0].trial if entry.trial_runs else None
    if trial is None or entry.trial_runs[0].outcome == "setup failed":
        return
    yield Subject("promise", entry.workload)
    if entry.cell is not None and judge_cell(entry) != "missed":
        yield Subject("cell", entry.cell.column, entry.cell.row)
    if trial.exercise is None:
        yield from (Subject("fault", name) for name in trial.faults if name not in trial.idle)
        return
    for name, services in trial.exercise.faults:
        yield from (Subject("fault", name, service) for service in ("", *services))


def _find_hang_seconds(record: NightRecord) -> float:
    cut_off = (entry for entry in record.entries if not entry.trial_runs)
    waits = [run.waited_seconds for entry in cut_off for run in entry.runs]
    trials = (run.trial for run in record.list_first_runs())
    waits += (trial.images.waited_seconds for trial in trials if trial and trial.images)
    least = max(_HANG_SECONDS_MIN, _HANG_SHARE * record.budget_seconds)
    return max((seconds for seconds in waits if seconds >= least), default=0.0)
