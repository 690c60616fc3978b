"""Collects the data from which a night's page, summary and JUnit file are rendered."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness import store
from splitbrain.harness.campaigns.index import figures, grid, hunt, nights
from splitbrain.harness.campaigns.index.bugs import Bug, collect_bugs_with_status
from splitbrain.harness.campaigns.index.checklist import TITLE, ChecklistTable
from splitbrain.harness.campaigns.index.claim_results import ClaimResult, list_claim_results
from splitbrain.harness.campaigns.index.digests import RunSummary
from splitbrain.harness.campaigns.index.failures import FailureGroup, LogFindingGroup
from splitbrain.harness.campaigns.index.figures import Key, MetricSeries
from splitbrain.harness.campaigns.index.grid import OutcomeGrid
from splitbrain.harness.campaigns.index.hunt import HuntSummary
from splitbrain.harness.campaigns.index.listing import (
    ListedFailure,
    Sighting,
    list_night_failures,
    list_portability_findings,
)
from splitbrain.harness.campaigns.index.nights import NightRuns, StoreSnapshot, UncheckedRun
from splitbrain.harness.campaigns.index.remarks import Remark, list_remarks
from splitbrain.harness.judge.nights import NightJudgement, judge_night, list_uncounted_runs
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.records.world_traits import get_built_in_traits
from splitbrain.harness.report.trust_advice import TRUST_ADVICE, advise_on_trust, may_need_trust_flag
from splitbrain.harness.store import StoreError
from splitbrain.harness.store import night as record
from splitbrain.harness.store.commands import format_published_command, shorten_path
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.store.kept_tally import KeptTally, tally_kept_failures
from splitbrain.harness.store.night import SMALL, TEST, NightRecord, RunRecord

SCENARIO = "scenario.json"
"""The name of the scenario file in the directory of a simulated run."""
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
    directory = snapshot.root / record.FOLDER
    comparable = [
        _exclude_hunt_trials(one, directory / one.name)
        for one in late
        if not record.is_hunt(directory / one.name)
    ]
    planned_hunts = [one.hide_secrets() for one in record.read_hunts(directory / begins)] if shown else []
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
    is_running = planned is not None and record.is_running(directory / begins)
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
    trials = frozenset[str]().union(*(hunt.list_runs() for hunt in record.read_hunts(directory)))
    return NightRuns(night.name, [run for run in night.runs if run.run not in trials]) if trials else night


class SuggestedCommand(NamedTuple):
    """A command with which the user can investigate a bug."""

    title: str
    command: str


def suggest_command(root: Path, bug: Bug) -> SuggestedCommand | None:
    """Return the most useful command for investigating a bug, or None if all its runs were deleted.

    In order of preference, the command replays the bug's shrunk scenario, shrinks its scenario, or repeats
    its run.
    """
    return _suggest_rerun(root, [*bug.runs, bug.last])


def suggest_commands(
    root: Path, failure: ListedFailure, kept: Sequence[KeptTally] = ()
) -> list[SuggestedCommand]:
    """Return the commands that repeat a failure and that keep it, as far as its runs still exist."""
    commands = [*filter(None, [_suggest_rerun(root, failure.runs, failure.group)])]
    if keep := failure.format_keep_command(root, kept=[tally.kept for tally in kept]):
        advice = TRUST_ADVICE if may_need_trust_flag(root / failure.main.run) else ""
        commands.append(SuggestedCommand(f"Keep it, so that it is no longer red{advice}", keep))
    return commands


def _suggest_rerun(
    root: Path, runs: Sequence[RunSummary], group: FailureGroup | None = None
) -> SuggestedCommand | None:
    """Return the command of `suggest_command` for a failure that these runs show."""
    there = [root / run.run for run in runs if (root / run.run).is_dir()]
    there = [folder for folder in there if (folder / "report.html").exists()] or there  # CI publishes these
    replay = group.format_replay_command(root) if group else None
    if group and get_built_in_traits(group.example.world).is_simulated:  # its operations can be shrunk too
        there, replay = [root / str(group.smallest_run_directory), *there] if replay else there, None
    if group and replay and not any((folder / TEST).exists() for folder in there):
        advice = TRUST_ADVICE * may_need_trust_flag(root / str(group.example_run_directory))
        how = "" if is_system_file(group.example.system) else " with --agent=PROGRAM"
        return SuggestedCommand(f"Repeat it, or check a fix{how}{advice}", replay)
    for name, title, words in (
        (SMALL, "Repeat the smallest run that shows it", ["splitbrain", "replay"]),
        (TEST, "The smallest run that shows it, as a test", ["pytest"]),
        (SCENARIO, "Find the smallest run that shows it", ["splitbrain", "shrink"]),
    ):
        if name == SCENARIO and any(run.outcome == "setup failed" for run in runs[-1:]):
            continue
        for folder in there:
            if (folder / name).exists():
                if name != TEST and may_need_trust_flag(folder):
                    title += TRUST_ADVICE
                return SuggestedCommand(title, shlex.join([*words, shorten_path(folder / name)]))
    for folder in there:
        try:
            command = format_published_command(store.read_test_record(folder), folder)
            return SuggestedCommand(f"Run it again{advise_on_trust(command, folder)}", command)
        except (StoreError, FileNotFoundError):
            continue
    return None
