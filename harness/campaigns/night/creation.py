"""Creates the record of a new night from the options and a plan file, for `splitbrain night` and pytest."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import order, plan
from splitbrain.harness.campaigns.night.demands import Demand
from splitbrain.harness.options import Options, RunOptions, read_options, resolve
from splitbrain.harness.records.standings import KeptRecord
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.store.night_files import read_recent_nights


def plan_night(options: RunOptions | Options, path: Path | None) -> NightRecord:
    """Read the plan file, and return a new `NightRecord` with the planned runs.

    Raises PlanError if the plan is invalid, or if it has hunts or tests, which pytest cannot run.
    """
    options = read_options(options)
    made = plan.read(path, plan.list_plan_override_arguments(options), resolve.choose_seed(options))
    if made.hunts or made.tests:
        tables = "[[hunts]]" if made.hunts else "[[tests]]"
        raise plan.PlanError(f"{path}: pytest does not run {tables}; use `splitbrain night {path}`")
    return create_night_record(made, options)


def create_night_record(made: plan.Plan, options: RunOptions) -> NightRecord:
    """Return the record of the plan's runs, ordered by the results of the store's recent nights.

    Raises PlanError.
    """
    budget_seconds = made.budget_seconds if options.budget is None else plan.parse_duration(options.budget)
    if made.tests:
        made = replace(made, entries=[*_collect_tests(made, Path(options.store)), *made.entries])
    if made.record.path is not None:  # the built-in plan is meant for any budget
        _check_runs_can_fit(made, budget_seconds, Path(options.store))
    return NightRecord(
        started=store.format_current_time(),
        plan=made.record,
        budget_seconds=budget_seconds,
        versions=store.collect_versions(),
        entries=order.order_entries(made.entries, read_recent_nights(Path(options.store))),
        kept=read_kept_failures(entry.system for entry in made.entries if entry.test is None),
    )


def _collect_tests(made: plan.Plan, root: Path) -> list[EntryRecord]:
    from splitbrain.harness.campaigns.night.pytest_collection import collect_entries  # it imports pytest

    try:
        return collect_entries(made.tests, root.resolve())
    except plan.PlanError as error:
        raise plan.PlanError(f"{made.record.path}: {error}") from error


def _check_runs_can_fit(made: plan.Plan, budget_seconds: float, root: Path) -> None:
    """Raise PlanError if a run of the file would not start even as the first after the hunts."""
    # A hunt that stops after some trials, or after its table, may leave its time to the runs.
    hunts_seconds = sum(
        hunt.budget_seconds for hunt in made.hunts if hunt.trials_max is None and hunt.checklist != "only"
    )
    runs = [
        (Demand.from_entry(entry, plan.parse_entry_options(entry, root)).estimate_seconds(), entry)
        for entry in made.entries
        if entry.state == "planned" and entry.known is None
    ]
    if not runs:
        return
    seconds, longest = max(runs, key=lambda run: run[0])
    if hunts_seconds + seconds >= budget_seconds:
        hunts = f" after the hunts' {hunts_seconds:g} s" * bool(hunts_seconds)
        raise plan.PlanError(
            f"{made.record.path}: the run of {longest.workload} on {longest.system} needs {seconds:g} s"
            f"{hunts}, so it can never fit into the budget of {budget_seconds:g} s; raise the budget to more "
            f"than {hunts_seconds + seconds:g} s, or shorten the run"
        )


def read_kept_failures(systems: Iterable[str]) -> list[KeptRecord]:
    """Return the value of `NightRecord.kept`. Raises PlanError if an entry is damaged."""
    from splitbrain.harness.campaigns.night.gate import read_kept_records

    try:
        return read_kept_records(systems)
    except store.StoreError as error:
        raise plan.PlanError(str(error)) from error
