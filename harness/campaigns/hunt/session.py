"""Runs one hunt, for `splitbrain hunt` or for a night whose plan has hunts."""

from __future__ import annotations

import math
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.campaigns.hunt import durability
from splitbrain.harness.campaigns.hunt.checklist import Checklist, create_checklist_record, read_last_tried
from splitbrain.harness.campaigns.hunt.draw import draw_in_space
from splitbrain.harness.campaigns.hunt.images import ImageShare
from splitbrain.harness.campaigns.hunt.obstacles import StartFailureDetector
from splitbrain.harness.campaigns.hunt.places import PlaceSearch, drop_places
from splitbrain.harness.campaigns.hunt.planner import Planner
from splitbrain.harness.campaigns.hunt.progress import ProgressPrinter
from splitbrain.harness.campaigns.hunt.scheduler import HuntScheduler
from splitbrain.harness.campaigns.hunt.search import Search, collect_experience
from splitbrain.harness.campaigns.hunt.space import TrialSpace
from splitbrain.harness.campaigns.keeping.sightings import publish_sightings
from splitbrain.harness.campaigns.night.creation import read_kept_failures
from splitbrain.harness.campaigns.night.plan import PlanError
from splitbrain.harness.campaigns.night.work import create_trial_pool
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.options import stored
from splitbrain.harness.reading import index, report
from splitbrain.harness.reading.index import hunt as result
from splitbrain.harness.reading.index.failures import FailureGroup, format_duration
from splitbrain.harness.reading.index.problems import list_problems
from splitbrain.harness.reading.report.issue import write_issue
from splitbrain.harness.reading.report.issue_files import find_issue
from splitbrain.harness.store.checklist import Mode
from splitbrain.harness.store.fallback import format_fallback_notices
from splitbrain.harness.store.night import OUT_OF_TIME, HuntRecord, NightRecord, PlanRecord
from splitbrain.harness.store.night_files import NightRecordWriter
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import WorkerPool

_INDEX_SECONDS = 30.0
"""How old the index page may get while no trial has a new symptom."""


def create_hunt_record(
    space: TrialSpace,
    budget_seconds: float,
    seed: int,
    trials_max: int | None,
    fallback: str = "",
    checklist: Mode | None = None,
) -> NightRecord:
    """Return the record of a hunt that has not begun. Raises PlanError if no trial can be drawn."""
    draw_in_space(space, seed, "some")
    return NightRecord(
        started=store.format_current_time(),
        plan=PlanRecord(path=None, text=""),
        budget_seconds=budget_seconds,
        versions=store.collect_versions(),
        entries=[],
        hunt=HuntRecord(
            options=list(space.fixed),
            seed=seed,
            trials_max=trials_max,
            fallback=fallback,
            checklist=create_checklist_record(space, checklist),
        ),
        kept=read_kept_failures([space.given.system]),
    )


def run_hunt(
    writer: NightRecordWriter,
    space: TrialSpace,
    root: Path,
    machines: WorkerPool,
    print_line: Callable[[str], None],
    began: float | None = None,
) -> None:
    """Run a hunt's trials until its time budget is spent, and pass each line of progress to `print_line`.

    Raises HuntAborted, PlanError, StoreError or KeyboardInterrupt, but only after all trials have ended.
    """
    record, hunt = writer.record, writer.record.hunt
    assert hunt is not None
    hunt.events = dict(space.events)
    images = ImageShare(space, record)
    _record_choices(record, space, images)
    checklist = Checklist(space, record, read_last_tried(root, hunt))
    if hunt.checklist and not hunt.has_search and all(cell.reason for cell in hunt.checklist.cells):
        raise PlanError(f"no test of the table can run: {hunt.checklist.cells[0].reason}")
    with ExitStack() as stack:
        if isinstance(machines, LocalPool):
            pool = create_trial_pool(space.workloads, machines.jobs, has_only_recordings=images.is_everything)
            machines = stack.enter_context(closing(pool))
        places = PlaceSearch(space, record, root, print_line)
        search = Search(space, record, places, images) if hunt.has_search else None
        planner = Planner(space, record, root, checklist=checklist, search=search)
        progress = ProgressPrinter(record, print_line)
        scheduler = HuntScheduler(
            writer,
            root,
            machines,
            planner,
            on_change=progress.print_new_verdicts,
            on_wait=progress.end_silence,
            began=began,
        )
        budget = format_duration(scheduler.compute_remaining_seconds())
        print_line(f"Hunting for {budget} with --seed={hunt.seed}: {writer.folder}")
        for notice in format_fallback_notices([hunt.fallback]):
            print_line(notice)
        if hunt.checklist:
            cells = pluralize(len(hunt.checklist.cells), "test")
            print_line(f"The table has {cells}, each with one kind of fault on one service.")
        missing = [name for name in space.left_out if name in KINDS and not KINDS[name].safety_only]
        if missing and hunt.has_search:
            print_line(
                f"The random search leaves out these faults: {', '.join(missing)}. The result says why."
            )
        obstacles, indexed = StartFailureDetector(record), time.monotonic()
        stack.callback(_write_issues, record, root, print_line)
        for entry in stack.enter_context(closing(scheduler.run_entries())):
            if scheduler.has_ended_before(entry):
                drop_places(entry)
            else:
                places.learn(entry)
                checklist.learn(entry)
            for names, why in _record_choices(record, space, images).items():
                print_line(f"Later trials leave out {names}: {why}")
            if scheduler.compute_remaining_seconds() <= 0 or entry.reason_code == OUT_OF_TIME:
                continue  # the scheduler updates the index once, after the last trial
            obstacles.record_trial_or_abort(entry)
            has_news = entry.trial_runs[1:] or entry.unfinished_causes or entry.failed_image
            if has_news or time.monotonic() - indexed > _INDEX_SECONDS:
                index.update_or_print_error(root, sys.stdout)
                indexed = time.monotonic()
        if not record.entries and (first := planner.choose_trial()):
            needed = format_duration(math.ceil(planner.estimate_seconds(first.entry)))
            print_line(f"The first trial needs a budget of more than {needed}.")


def _list_runs_without_report(group: FailureGroup, root: Path) -> list[Path]:
    """Return the runs that a failure's commands may name, and that an artifact would lack."""
    names = [group.smallest_run_directory, group.example_run_directory]
    if group.control is not None and group.fails_without_faults:
        names.append(group.control.folder)
    runs = (root / name for name in dict.fromkeys(names) if name)
    return [run for run in runs if (run / "history.jsonl").exists() and not (run / "report.html").exists()]


def _write_issues(record: NightRecord, root: Path, print_line: Callable[[str], None]) -> None:
    """Give each problem's best run a report and an issue, even if it looked like a repeat when it ended."""
    has_new_reports = False
    for problem in list_problems(record):
        for group in (*problem.variants, problem):
            directory = group.find_best_run(root)
            if not (directory / "history.jsonl").exists():  # `splitbrain clean` has deleted it
                continue
            try:
                for run in _list_runs_without_report(group, root):
                    report.write(run)
                    has_new_reports = True
                directory = group.find_best_run(root)
                if group.variants or find_issue(directory, group.name) is None:
                    write_issue(directory, group.name, [*group.keys])
                if group is problem and problem.standing.status != "open":
                    publish_sightings(record, problem, root)
            except Exception as error:  # no error may hide the hunt's result
                print_line(f"{directory}: no issue: {describe_exception(error)}")
    if has_new_reports:
        index.update_or_print_error(root, sys.stdout, again=True)


def _record_choices(record: NightRecord, space: TrialSpace, images: ImageShare) -> dict[str, str]:
    """Store what later trials can draw, and what is left out. Return what is newly futile, with reasons."""
    hunt = record.hunt
    assert hunt is not None
    if not hunt.has_search:
        hunt.features, hunt.events = {"workloads": [*space.workloads]}, {}
        return {}
    experience = collect_experience(record)
    futile = space.explain_futile_kinds(experience)
    if (seconds := space.estimate_failover_seconds(experience)) > space.fault_seconds:
        futile[f"long faults of less than {seconds:g} s"] = (
            "a majority served nothing during such faults; set `failover` to the time that it needs"
        )
    futile |= images.explain_absence()
    futile |= durability.explain_absence(space, record.budget_seconds)
    news = {kind: why for kind, why in futile.items() if kind not in hunt.left_out}
    hunt.features, hunt.left_out = space.choices_by_category, {**space.left_out, **futile}
    hunt.features["faults"] = [one for one in hunt.features["faults"] if one not in futile]
    return {", ".join(one for one in news if news[one] == why): why for why in news.values()}


def format_hunt_summary(record: NightRecord, root: Path, *, is_verbose: bool = False) -> Sequence[str]:
    """Return the lines that summarize a hunt, with a blank line before and after them."""
    flags = stored.suggest_trust_flag(root, record.hunt.options if record.hunt else [])
    headline, *rest = result.format_summary(result.summarize(record), root, flags, is_verbose=is_verbose)
    return ["", headline, *format_fallback_notices(record.list_fallbacks()), *rest, ""]
