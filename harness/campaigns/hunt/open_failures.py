"""Keeps most of a hunt's trials away from its open failures.

A *probe* is a trial with the workload and the faults of an open failure. It shows whether that still occurs,
and what else those faults do.

Rules
-----
1. A probe begins only if open failures stay within `TIME_SHARE` of the runs' time, should it fail too. Only a
   failure's first probe is exempt, or a short hunt would never have those faults.
2. At most every third trial is a further probe, and each leaves time for its cross-check.
3. Any other trial loses the faults in question, or is drawn again if it has no others. A failure that needs
   no fault rules out its workload.
4. If the user's options leave nothing else to draw, the trial runs as it is.
"""

from __future__ import annotations

import dataclasses
from contextlib import suppress
from random import Random
from statistics import fmean

from splitbrain.harness import assembly
from splitbrain.harness.campaigns.hunt.space import TrialSpace
from splitbrain.harness.campaigns.night.demands import OVERHEAD_SECONDS
from splitbrain.harness.campaigns.night.fault_removal import may_meet_need, remove_needed_faults
from splitbrain.harness.campaigns.night.plan import PlanError, Trial, build_trial
from splitbrain.harness.faults.plan import FaultPlan, NemesisError, PlannedFault
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.options import WrongOption, resolve
from splitbrain.harness.reading.kept.needs import split_label
from splitbrain.harness.records.standings import KeptRecord
from splitbrain.harness.store import TestRecord
from splitbrain.harness.store.kept_tally import sum_open_seconds, sum_run_seconds
from splitbrain.harness.store.night import EntryRecord, NightRecord, read_plan
from splitbrain.nemesis.offers import CONSTANT

TIME_SHARE = 0.1

_TRIALS_PER_PROBE = 3
_REDRAWS_MAX = 12


class OpenFailureShare:
    """The part of one hunt that goes to open failures."""

    def __init__(self, record: NightRecord) -> None:
        self._record = record
        self._open = [kept for kept in record.kept if kept.status == "open" and kept.applies]
        self._redraws = 0

    def narrow(self, space: TrialSpace) -> TrialSpace:
        """Return the space without the workloads that fail without faults, unless a probe is due."""
        return self._drop_workloads(space, may_probe=True)

    def drop_failing_workloads(self, space: TrialSpace) -> TrialSpace:
        """Return the space without the workloads that fail without faults, if it has others."""
        return self._drop_workloads(space, may_probe=False)

    def _drop_workloads(self, space: TrialSpace, *, may_probe: bool) -> TrialSpace:
        barred = [
            kept for kept in self._open if not (all(kept.needs) or (may_probe and self._may_probe(kept, 0.0)))
        ]
        free = [name for name in space.workloads if not any(self._is_exposed(name, kept) for kept in barred)]
        return dataclasses.replace(space, workloads=free or space.workloads)

    def admit(self, trial: Trial) -> Trial | None:
        """Return the trial, a copy with fewer faults, or None if another should be drawn."""
        if not self._open:
            return trial
        entry = trial.entry
        record = assembly.new_test_record(resolve.build_spec(trial.options, entry.workload, entry.nemesis))
        # A recording must pass, or it has fewer images. The search of its images skips open failures itself.
        is_recording = read_plan(entry).images is not None
        seconds = record.time_limit / record.speed
        provoked = self._list_provoked(entry, record)
        if barred := [
            needs
            for kept, needs in provoked
            if needs and (is_recording or not self._may_probe(kept, seconds))
        ]:
            random = Random(f"{entry.seed}/open")
            rest = _copy_without(trial, record, {random.choice(needs) for needs in barred})
            if rest is None and self._redraws < _REDRAWS_MAX:
                self._redraws += 1
                return None
            trial = rest or trial
        self._redraws = 0
        trial.entry.probes = sorted({kept.name for kept, _ in self._list_provoked(trial.entry, record)})
        return trial

    def _list_provoked(
        self, entry: EntryRecord, record: TestRecord
    ) -> list[tuple[KeptRecord, tuple[str, ...]]]:
        """Return the open failures that a trial may show, each with a set of needs that it may meet."""
        return [
            (kept, needs)
            for kept in self._open
            for needs in kept.needs
            if self._is_exposed(entry.workload, kept)
            and all(may_meet_need(read_plan(entry), need, record.roles) for need in needs)
        ]

    def _is_exposed(self, workload: str, kept: KeptRecord) -> bool:
        """Return whether a workload may show the failure. One that two have shown is taken to be general."""
        seen = {
            entry.workload
            for entry in self._record.entries
            if any(standing.name == kept.name for run in entry.runs for standing in run.standings)
            and not entry.failed_image
        }
        if kept.is_image and not seen:  # an ordinary trial hardly ever hits the image's instant
            return False
        seen |= {kept.workload} - {""}
        return workload in seen or len(seen) != 1

    def _may_probe(self, kept: KeptRecord, main_seconds: float) -> bool:
        record = self._record
        lengths = [run.seconds for entry in record.entries for run in entry.trial_runs[:1] if run.seconds]
        seconds = max(main_seconds, fmean(lengths)) if lengths else main_seconds + OVERHEAD_SECONDS
        if record.entries and record.budget_seconds - record.spent_seconds < 2 * seconds:
            return False
        probes = [entry for entry in record.entries if any(_is_probe(entry, other) for other in self._open)]
        if not any(_is_probe(entry, kept) for entry in probes):
            return True
        at_risk = seconds * (1 + sum(entry.state in ("planned", "running") for entry in probes))
        has_time = sum_open_seconds(record) + at_risk <= TIME_SHARE * (sum_run_seconds(record) + at_risk)
        # Probes that pass have cost nothing, and may yet show what else their faults do.
        is_free = not sum_open_seconds(record) and at_risk == seconds
        return (has_time or is_free) and _TRIALS_PER_PROBE * len(probes) <= len(record.entries)


def _is_probe(entry: EntryRecord, kept: KeptRecord) -> bool:
    """Return whether a trial has had the failure's faults, or is likely to get them.

    Many trials only may get them. For example, a kill of a request's caller never hits a database.
    """
    if kept.name not in entry.probes:
        return False
    if runs := [run for run in entry.trial_runs if run.outcome]:
        return any(kept.name in (*run.withstood, *(seen.name for seen in run.standings)) for run in runs)
    plan = read_plan(entry)
    return bool(plan.mixture) or any(
        all(effect in plan.kinds or not service for effect, _, service in map(split_label, needs))
        for needs in kept.needs
    )


def _copy_without(trial: Trial, record: TestRecord, needs: set[str]) -> Trial | None:
    """Return the trial without the faults that may meet these needs, or None if the rest cannot run."""
    entry, plan = trial.entry, read_plan(trial.entry)
    with suppress(PlanError, WrongOption, NemesisError):
        if plan.mixture:
            kinds = sorted({kind for group in assembly.build_test(record).nemesis.asked for kind in group})
            faults = tuple(PlannedFault(kind, is_optional=True) for kind in kinds)
            plan = FaultPlan(faults, moment=plan.moment, images=plan.images)
        rest = remove_needed_faults(plan, needs, record)
        if all(CONSTANT in fault.words for fault in rest.faults) and rest.images is None:
            return None
        moment = trial.options.moment if rest.moment else ""
        options = dataclasses.replace(trial.options, nemesis=format_plan(rest), moment=moment)
        copy = build_trial(options, entry.workload, entry.seed)
        copy.entry.plan_names = entry.plan_names
        return copy if copy.entry.state == "planned" else None
    return None
