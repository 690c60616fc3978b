"""Reruns an open failure without the faults that it is known to need, to see whether it hides a new one.

Rules
-----
1. A cross-check has the run's options, seed and load, and the rest of its plan. So it works in any world, and
   has the faults that a run which was cut short never reached. If no other fault can run, it has none.
2. Keys with different needs get a cross-check each. One that shows only open failures is cross-checked too.
3. A cross-check passes only if the other faults took effect in it.
4. One without a verdict gets a second attempt, with the next seed. If that has no faults and no verdict,
   the failure is in doubt.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from msgspec.structs import replace

from splitbrain.harness import assembly, store
from splitbrain.harness.campaigns.night.fault_removal import remove_needed_faults
from splitbrain.harness.campaigns.night.gate import Gate
from splitbrain.harness.faults.plan import NemesisError, PlannedFault
from splitbrain.harness.faults.plan_text import format_plan, measure_time_limit
from splitbrain.harness.faults.timeline import find_last_heal_time_ns, list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.options.rerun import build_rerun_command
from splitbrain.harness.reading.confirmation import judge_rerun
from splitbrain.harness.reading.kept.needs import list_labels_before, split_label
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.records.standings import CrossCheck
from splitbrain.harness.run.control import remove_faults
from splitbrain.harness.store import Results, TestRecord, ownership
from splitbrain.harness.store.chosen_load import adopt_chosen_load


class NoRerun(Exception):
    """A cross-check cannot take place. The message says why."""


@dataclass(frozen=True)
class JudgedRun:
    """A run whose results have their standings."""

    record: TestRecord
    """The options that repeat it, with their secrets."""
    history: History
    results: Results
    directory: Path | None = None
    """None for a seed of a sweep, which is not stored."""

    @classmethod
    def read(cls, record: TestRecord, directory: Path, results: Results) -> Self:
        """Return the stored run that was begun with `record`."""
        record = adopt_chosen_load(record, directory)
        return cls(record, History.read(directory / "history.jsonl"), results, directory)


Rerun = Callable[[TestRecord], JudgedRun]
"""Performs a cross-check. Raises NoRerun."""


def cross_check(run: JudgedRun, gate: Gate, rerun: Rerun) -> JudgedRun | None:
    """Perform the cross-checks that a run needs, and store their results in its standings.

    Return the rerun that is red, if there is one. Raises StoreError.
    """
    results, red = run.results, None
    due = {
        gate.list_known_needs(found): found.other_faults for found in results.standings if found.is_unchecked
    }
    for needs, others in due.items():
        result: CrossCheck
        folder, doubt = "", ""
        try:
            if red or results.is_red:
                raise NoRerun("another failure is red already")
            again = _rerun_for_verdict(rerun, _build_record(run, needs, others))
        except NoRerun as error:
            result, obstacle = "not run", str(error)
        else:
            red = again if again.results.is_red else cross_check(again, gate, rerun)
            obstacle = "" if red else _find_obstacle(again, others)
            result = judge_rerun(
                (red or again).results.outcome, has_key=red is not None, is_complete=not obstacle
            )
            if obstacle and again.record.plan.is_empty and again.results.counted_outcome not in store.KEPT:
                doubt = "" if _find_interruption(again.results) else f"Without faults: {obstacle}"
            if directory := (red or again).directory:
                folder = _name_in_store(directory)
        results.standings = [
            replace(
                standing,
                cross_check=result,
                cross_check_run=folder,
                obstacle=obstacle,
                doubt=standing.doubt or doubt,
            )
            if gate.list_known_needs(standing) == needs
            else standing
            for standing in results.standings
        ]
        if run.directory is not None:
            store.write_results(run.directory, results)
    if due and red is None and run.directory is not None:
        with suppress(OSError):  # `latest` names the run that decides, and is only a convenience
            ownership.point_latest_link(run.directory.parents[1], _name_in_store(run.directory))
    return red


def _name_in_store(directory: Path) -> str:
    return f"{directory.parent.name}/{directory.name}"


def _rerun_for_verdict(rerun: Rerun, record: TestRecord) -> JudgedRun:
    again = rerun(record)
    if judge_rerun(again.results.outcome, has_key=again.results.is_red) == "no verdict":
        with suppress(NoRerun):
            return rerun(renew_record(replace(record, seed=record.seed + 1)))
    return again


def _find_obstacle(again: JudgedRun, others: Collection[str]) -> str:
    """Return why a cross-check that is not red proves nothing, or ""."""
    results = again.results
    for standing in results.standings:
        if standing.doubt or standing.is_unchecked:
            return standing.doubt or standing.obstacle
    if interruption := _find_interruption(results):
        return interruption
    if results.counted_outcome not in store.KEPT:
        return results.summary.partition("\n")[0]
    if others and again.record.plan.is_empty:
        return "they cannot run without the known faults, so it had none"
    effects = {split_label(label)[0] for label in list_labels_before(again.history, again.record.roles)}
    missed = [label for label in others if split_label(label)[0] not in effects]
    return f"{', '.join(missed)} did not take effect" if missed else ""


def _find_interruption(results: Results) -> str:
    return next((problem.message for problem in results.problems if problem.kind == "interrupted"), "")


def _build_record(run: JudgedRun, needs: Collection[str], others: Collection[str]) -> TestRecord:
    """Describe the run without the faults that meet `needs`."""
    record, plan = run.record, replace(run.record.plan, images=None)
    if plan.mixture:
        kinds = dict.fromkeys(fault.kind for fault in list_effective_faults(run.history))
        plan = replace(plan, mixture="", faults=tuple(PlannedFault(kind, is_optional=True) for kind in kinds))
    rest = remove_needed_faults(plan, needs, record, others)
    if others and not rest.is_empty and rest != record.plan:
        with suppress(NemesisError):
            moment = record.moment if rest.moment else ""
            alone = renew_record(replace(record, nemesis=format_plan(rest), moment=moment, plan_file=None))
            assembly.build_test(alone)
            return alone
    seconds = measure_time_limit(record.nemesis, record.time_limit, find_last_heal_time_ns(run.history))
    return renew_record(remove_faults(record, seconds))


def renew_record(record: TestRecord, command_prefix: Sequence[str] | None = None) -> TestRecord:
    """Return the record of a run that starts now, after some of its options were changed."""
    spec = Spec(**{name: getattr(record, name) for name in Spec.__struct_fields__})
    return replace(
        record,
        name=assembly.new_test_record(spec).name,
        started=store.format_current_time(),
        command=build_rerun_command(spec, command_prefix),
    )
