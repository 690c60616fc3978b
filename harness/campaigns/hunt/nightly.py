"""The hunts of a night's plan. They run one after the other, before the night's runs.

Each has a record of its own inside the night's directory, and its time counts against the night's budget.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from splitbrain.harness import store
from splitbrain.harness.campaigns.hunt import session
from splitbrain.harness.campaigns.hunt.obstacles import HuntAborted
from splitbrain.harness.campaigns.hunt.space import build_placeholder_trials, build_trial_space
from splitbrain.harness.campaigns.night.creation import read_kept_failures
from splitbrain.harness.campaigns.night.plan import Plan, PlanError
from splitbrain.harness.campaigns.night.scheduler import is_resumable
from splitbrain.harness.campaigns.night.work import classify_missing_dependency
from splitbrain.harness.options import WrongOption, parse_run_options
from splitbrain.harness.registry import UnknownName
from splitbrain.harness.store import night, night_files
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.store.night_files import NightRecordWriter
from splitbrain.harness.workers.pool import WorkerPool
from splitbrain.harness.worlds import SetupError


def create_hunt_records(plan: Plan, seed: int) -> list[NightRecord]:
    """Return a new record for each hunt in a night's plan. Raises PlanError if a hunt is invalid."""
    records = []
    for hunt in plan.hunts:
        try:
            space = build_trial_space(hunt.options, is_local=False)
            records.append(
                session.create_hunt_record(
                    space, hunt.budget_seconds, seed, hunt.trials_max, checklist=hunt.checklist
                )
            )
        except (PlanError, WrongOption, UnknownName, SetupError) as error:
            raise PlanError(f"{plan.record.path}: [[hunts]] number {hunt.number}: {error}") from error
    return records


def iter_remaining_hunt_trials(writer: NightRecordWriter) -> Iterator[EntryRecord]:
    """Yield the entries to check for untrusted options before a night's unfinished hunts are resumed.

    The entries are the unfinished trials, plus placeholders for the trials that have not been drawn yet.
    """
    for record in map(night_files.read, night_files.list_hunts(writer.folder)):
        if record.finished is None and record.hunt is not None:
            yield from build_placeholder_trials(record.hunt.options)
            yield from filter(is_resumable, record.entries)


def run_unfinished_hunts(
    writer: NightRecordWriter,
    root: Path,
    machines: WorkerPool,
    print_line: Callable[[str], None],
    *,
    is_local: bool,
) -> None:
    """Run the night's unfinished hunts. Raises StoreError and KeyboardInterrupt.

    A hunt that had to give up stays unfinished, so that a resumed night tries it again.
    """
    if writer.is_resumed:
        _read_kept_failures_again(writer)
    for directory in night_files.list_hunts(writer.folder):
        with closing(NightRecordWriter(directory)) as hunt:
            record, spent_before = hunt.record, hunt.record.spent_seconds
            if record.finished is None:
                left = writer.record.budget_seconds - writer.record.spent_seconds
                record.budget_seconds = min(record.budget_seconds, spent_before + max(left, 0.0))
                try:
                    _run_hunt(hunt, root, machines, print_line, is_local=is_local)
                finally:
                    writer.record.spent_seconds += record.spent_seconds - spent_before
                    writer.save()


def _read_kept_failures_again(writer: NightRecordWriter) -> None:
    """Give the unfinished hunts today's kept failures. Raises PlanError."""
    for directory in night_files.list_hunts(writer.folder):
        with closing(NightRecordWriter(directory)) as hunt:
            if hunt.record.finished is None and hunt.record.hunt is not None:
                trials = build_placeholder_trials(hunt.record.hunt.options)
                hunt.record.kept = read_kept_failures(trial.system for trial in trials)
                hunt.save()


def _run_hunt(
    writer: NightRecordWriter,
    root: Path,
    machines: WorkerPool,
    print_line: Callable[[str], None],
    *,
    is_local: bool,
) -> None:
    record, hunt = writer.record, writer.record.hunt
    if hunt is None:
        raise store.StoreError(f"{writer.folder}: this is not the record of a hunt")
    space = None
    try:
        space = build_trial_space(hunt.options, is_local=is_local)
        session.run_hunt(writer, space, root, machines, print_line)
    except (HuntAborted, PlanError, WrongOption, UnknownName, SetupError) as error:
        print_line(f"The hunt of {format_hunt_options(record)} cannot go on: {error}")
        if not record.entries:
            given = parse_run_options(hunt.options, "hunt")
            names: dict[str, Any] = {
                "system": given.system,
                "world": given.world or "all",
                "workload": given.workload or "all",
                "nemesis": given.nemesis if "nemesis" in given.given else "all",
            }
            entry = EntryRecord(**names, seed=hunt.seed, state="skipped", reason=str(error))
            absence = "" if space else classify_missing_dependency(given)
            entry.reason_code = absence or night.CANNOT_START
            record.entries.append(entry)
        if all(entry.state == "skipped" for entry in record.entries):
            record.finished = store.format_current_time()
        writer.save()


def format_hunt_limits(record: NightRecord) -> str:
    """Return the options that say how much a hunt tries."""
    hunt = record.hunt
    assert hunt is not None
    mode = "off" if hunt.checklist is None else "only" if hunt.checklist.is_alone else "first"
    trials = f" --trials={hunt.trials_max}" if hunt.trials_max else ""
    return f"--budget={record.budget_seconds:g}s{trials} --checklist={mode}"


def format_hunt_options(record: NightRecord) -> str:
    """Return a hunt's command-line options as one string, with secrets redacted."""
    assert record.hunt is not None
    return " ".join(record.hunt.redacted_options)
