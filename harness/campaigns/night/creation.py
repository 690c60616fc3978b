"""Creates the record of a new night from the options and a plan file, for `splitbrain night` and pytest."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import order, plan
from splitbrain.harness.options import Options, RunOptions, read_options, resolve
from splitbrain.harness.records.standings import KeptRecord
from splitbrain.harness.store.night import NightRecord, read_recent_nights


def plan_night(options: RunOptions | Options, path: Path | None) -> NightRecord:
    """Read the plan file, and return a new `NightRecord` with the planned runs.

    Raises PlanError if the plan is invalid, or if it has hunts, which pytest cannot run.
    """
    options = read_options(options)
    made = plan.read(path, plan.list_plan_override_arguments(options), resolve.choose_seed(options))
    if made.hunts:
        raise plan.PlanError(f"{path}: pytest does not run [[hunts]]; use `splitbrain night {path}`")
    return create_night_record(made, options)


def create_night_record(made: plan.Plan, options: RunOptions) -> NightRecord:
    """Return the record of the plan's runs, ordered by the results of the store's recent nights."""
    return NightRecord(
        started=store.format_current_time(),
        plan=made.record,
        budget_seconds=made.budget_seconds if options.budget is None else plan.parse_duration(options.budget),
        versions=store.collect_versions(),
        entries=order.order_entries(made.entries, read_recent_nights(Path(options.store))),
        kept=read_kept_failures(entry.system for entry in made.entries),
    )


def read_kept_failures(systems: Iterable[str]) -> list[KeptRecord]:
    """Return the value of `NightRecord.kept`. Raises PlanError if an entry is damaged."""
    from splitbrain.harness.campaigns.night.gate import read_kept_records

    try:
        return read_kept_records(systems)
    except store.StoreError as error:
        raise plan.PlanError(str(error)) from error
