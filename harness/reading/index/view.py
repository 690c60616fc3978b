"""Collects the data from which a night's page, summary and JUnit file are rendered."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.reading.index import figures, grid, hunt, nights
from splitbrain.harness.reading.index.bugs import Bug, collect_bugs_with_status
from splitbrain.harness.reading.index.checklist import TITLE, ChecklistTable
from splitbrain.harness.reading.index.claim_results import ClaimResult, list_claim_results
from splitbrain.harness.reading.index.digests import RunSummary
from splitbrain.harness.reading.index.failures import LogFindingGroup
from splitbrain.harness.reading.index.figures import Key, MetricSeries
from splitbrain.harness.reading.index.grid import OutcomeGrid
from splitbrain.harness.reading.index.hunt import HuntSummary
from splitbrain.harness.reading.index.listing import (
    ListedFailure,
    Sighting,
    list_night_failures,
    list_portability_findings,
)
from splitbrain.harness.reading.index.nights import NightRuns, StoreSnapshot, UncheckedRun
from splitbrain.harness.reading.index.remarks import Remark, list_remarks
from splitbrain.harness.reading.judge.nights import NightJudgement, judge_night, list_uncounted_runs
from splitbrain.harness.store import night_files
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.store.kept_tally import KeptTally, tally_kept_failures
from splitbrain.harness.store.night import NightRecord, RunRecord

RECENT_DAYS = 7
"""For how many days the index's first screen lists a failure. Only days with runs count."""
_RECENT_RUNS = 50
"""How many runs are searched for remarks while each new run rewrites the page."""


@dataclass(frozen=True, slots=True)
class NightView:
    """Everything that a night's overview page shows: its runs, its bugs, and trends from earlier nights."""

    store: StoreSnapshot
    nights: Sequence[NightRuns]
    """The nights up to and including this one. Empty if the store has no verdict."""
    planned: NightRecord | None
    is_running: bool
    """Whether a process is running the night's plan."""
    bugs: Sequence[Bug]
    grids: Sequence[OutcomeGrid]
    lines: Mapping[Key, Sequence[MetricSeries]]
    unjudged: Sequence[UncheckedRun]
    """The night's runs without a verdict, the newest first."""
    judgement: NightJudgement
    hunt: hunt.HuntSummary | None = None
    """The result, if the night is a hunt."""
    planned_hunts: Sequence[NightRecord] = ()
    """The hunts of the night's plan."""
    hunts: Sequence[HuntSummary] = ()
    """The results of `hunt` or of the `planned_hunts`."""
    failures: Sequence[ListedFailure] = ()
    """The problems that the night's runs have shown."""
    kept: Sequence[KeptTally] = ()
    claims: Sequence[ClaimResult] = ()
    remarks: Sequence[Remark] = ()

    @property
    def has_ended(self) -> bool:
        """Whether the night had a plan or was a hunt, and no further run will be added."""
        return self.planned is not None and not self.is_running

    @property
    def portability_findings(self) -> list[Sighting]:
        return list_portability_findings(self.store.root, (run.run for run in self.runs))

    @property
    def doubts(self) -> list[Bug]:
        """The reasons why runs of this night have no verdict."""
        inconclusive = (bug for bug in self.bugs if bug.is_inconclusive)
        return [bug for bug in inconclusive if any(run.counted_outcome not in store.KEPT for run in bug.runs)]

    @property
    def absent_failures(self) -> list[Bug]:
        """The failures of earlier nights that this one lacks, unless a kept failure stands for them."""
        kept = {(tally.kept.system, key) for tally in self.kept for key in tally.kept.keys}
        absent = (bug for bug in self.bugs if bug.status in ("fixed", "not seen", "not looked for"))
        return [bug for bug in absent if (bug.system, bug.symptom) not in kept]

    @property
    def recent_failures(self) -> list[Bug]:
        """Those `absent_failures` that were red within `RECENT_DAYS`, and are not known to be fixed."""
        days = sorted({night.name[:8] for night in self.nights})[-RECENT_DAYS:]
        return [
            bug
            for bug in self.absent_failures
            if bug.status != "fixed" and bug.last.night >= days[0]
            if not (bug.is_inconclusive or bug.last.is_open(bug.symptom))
        ]

    def has_passed_since(self, bug: Bug) -> bool:
        """Return whether a later night has passed a failure's test. Otherwise the index stays red.

        No two hunts have the same trials, so any pass of the workload in a later hunt counts for a trial.
        """
        last, directory = bug.last, self.store.root / night_files.FOLDER
        return bool(bug.quiet) or any(
            night_files.list_hunts(directory / night.name) or night_files.is_hunt(directory / night.name)
            for night in self.nights
            if last.causes and night.name > last.night
            if any(
                run.comparison_key[:3] == last.comparison_key[:3] and run.outcome in store.KEPT
                for run in night.runs
            )
        )

    @property
    def checklists(self) -> list[tuple[str, ChecklistTable]]:
        """Each hunt's checklist with its title, which tells it from those of the night's other hunts."""
        hunts = [night.hunt for night in self.records if night.hunt]
        titles = [f"{TITLE} for {' '.join(settings.redacted_options)}" for settings in hunts]
        return [
            (title if hunts[1:] else TITLE, summary.checklist)
            for title, summary in zip(titles, self.hunts, strict=True)
            if summary.checklist
        ]

    @property
    def log_findings(self) -> list[LogFindingGroup]:
        return [finding for one in self.hunts for finding in one.log_findings]

    @property
    def records(self) -> list[NightRecord]:
        """The records of the night's plan or hunt, and of the plan's hunts."""
        return [one for one in (self.planned, *self.planned_hunts) if one is not None]

    @property
    def fallback_notices(self) -> list[str]:
        planned = (cause for one in self.records for cause in one.list_fallbacks())
        return format_fallback_notices([*planned, *(run.fallback for run in self.runs)])

    @property
    def runs(self) -> Sequence[RunSummary]:
        return self.nights[-1].runs if self.nights else ()


def build_night_view(snapshot: StoreSnapshot, name: str | None = None) -> NightView:
    """Collect the data for the overview page of the night `name`, or by default of the last night.

    Raises KeyError for an unknown name.
    """
    shown = list(snapshot.nights)
    if name is not None:
        shown = [night for night in shown if night.name <= name]
        if not shown or shown[-1].name != name:
            raise KeyError(name)
    begins = shown[-1].name if shown else ""
    ends = snapshot.nights[len(shown)].name if len(shown) < len(snapshot.nights) else "~"
    planned = nights.read_night_record(snapshot.root, shown[-1]) if shown else None
    is_hunt = planned is not None and planned.hunt is not None
    # Each trial has options of its own, so grids and figures have nothing to compare it with.
    late = [] if is_hunt else shown[-max(figures.SHOWN, grid.LOOKED_BACK) :]
    directory = snapshot.root / night_files.FOLDER
    comparable = [
        _exclude_hunt_trials(one, directory / one.name)
        for one in late
        if not night_files.is_hunt(directory / one.name)
    ]
    planned_hunts = (
        [one.hide_secrets() for one in night_files.read_hunts(directory / begins)] if shown else []
    )
    hunts = [planned] if planned is not None and is_hunt else planned_hunts
    trials = frozenset[str]().union(*(one.list_runs() for one in hunts))
    runs = shown[-1].runs if shown else ()
    records = [*filter(None, [planned]), *planned_hunts]
    uncounted = list_uncounted_runs(records) | _list_vain_cross_checks(runs)
    unjudged = [one for one in snapshot.unjudged if begins <= one.start_timestamp < ends][::-1]
    has_runs_in_progress = not records and any(one.state == "in progress" for one in unjudged)
    bugs = collect_bugs_with_status(shown)
    summaries = [*map(hunt.summarize, hunts)]
    groups = [group for summary in summaries for group in summary.failures]
    kept = tally_kept_failures(records)
    # A history follows a key, so it says nothing about a new failure that shares its key with an open one.
    shared = {
        (tally.kept.system, key) for tally in kept for key in tally.kept.keys if tally.kept.status == "open"
    }
    histories = [bug for bug in bugs if (bug.system, bug.symptom) not in shared]
    is_running = planned is not None and night_files.is_running(directory / begins)
    remarked = runs if planned is not None and not is_running else runs[-_RECENT_RUNS:]
    return NightView(
        store=snapshot,
        nights=shown,
        planned=planned,
        is_running=is_running,
        bugs=[bug for bug in bugs if not (bug.runs and uncounted.issuperset(run.run for run in bug.runs))],
        grids=grid.build_grids(comparable, planned),
        lines=figures.collect_metric_series(comparable[-figures.SHOWN :]) if comparable else {},
        unjudged=unjudged,
        hunt=summaries[0] if is_hunt else None,
        hunts=summaries,
        planned_hunts=planned_hunts,
        judgement=judge_night(
            records,
            list_unrecorded_runs(records, runs, unjudged),
            is_running=is_running or has_runs_in_progress,
        ),
        failures=list_night_failures(snapshot.root, runs, groups, histories),
        kept=kept,
        remarks=list_remarks(snapshot.root, (run.run for run in remarked), trials),
        claims=list_claim_results(planned),
    )


def list_unrecorded_runs(
    records: Sequence[NightRecord], runs: Sequence[RunSummary], unjudged: Sequence[UncheckedRun] = ()
) -> list[RunRecord]:
    """Return what only the index knows: all runs without a plan, or a failure that a kill left unrecorded."""
    if records:
        recorded = {
            run.folder for one in records for entry in one.entries for run in entry.runs if run.outcome
        }
        runs, unjudged = [run for run in runs if run.outcome in store.FAILED and run.run not in recorded], ()
    vain = _list_vain_cross_checks(runs)
    return [
        *(RunRecord(folder=one.run, outcome=one.counted_outcome) for one in runs if one.run not in vain),
        *(RunRecord(folder=one.run) for one in unjudged),
    ]


def _list_vain_cross_checks(runs: Sequence[RunSummary]) -> set[str]:
    return {one.cross_check_run for run in runs for one in run.standings if one.cross_check == "no verdict"}


def _exclude_hunt_trials(night: NightRuns, directory: Path) -> NightRuns:
    trials = frozenset[str]().union(*(hunt.list_runs() for hunt in night_files.read_hunts(directory)))
    return NightRuns(night.name, [run for run in night.runs if run.run not in trials]) if trials else night
