"""Performs the runs of a hunt's trial, and decides which of their files are worth keeping.

Rules
-----
1. Only a run that shows something new gets a report, and only the first with a new cause keeps its nodes'
   disks. A run that passes keeps only its records, unless it is among the first with an error in a log.
   A run that is ended while work is missing or a service is down keeps everything. A cell always has a
   report, and keeps its history and logs.
2. A set-up that fails is tried again, because nodes that start together can race.
3. An open failure is never a new cause, explains no other key, and gets no long wait.
"""

from __future__ import annotations

import dataclasses
import itertools
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import causes, plan, trial
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.campaigns.night.runs import EntryRuns, RunRequest
from splitbrain.harness.execution.supervisors import TerminalSupervisor
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.cells import accept_missing_failover
from splitbrain.harness.reading.judge.losses import count_losses, is_far_larger
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.records.failure_kinds import NOT_SET_UP
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.store import Results, TestRecord, calls
from splitbrain.harness.store.coverage import collect_passing_findings
from splitbrain.harness.store.night import RunRecord, read_plan
from splitbrain.harness.store.signatures import list_keys, list_workload_symptoms
from splitbrain.harness.support.secrecy.process import hide_recent_secrets
from splitbrain.harness.systems.waiting import forward_waiting
from splitbrain.harness.test import Test
from splitbrain.harness.workers import cutoff
from splitbrain.harness.workers.expectation import ORDINARY_SECONDS, expect
from splitbrain.harness.workers.interrupts import defer_ctrl_c

STARTS_MAX = 3
"""How often a trial's set-up is tried. It is once less while no set-up of the hunt has succeeded."""

_RUNS_PER_LOG_FINDING = 3
"""How many passing runs keep their files for one error in the logs."""
_CROSS_CHECK_SHARE = 0.5
"""How much of a cross-check's main phase must fit into the budget. A hidden failure is worse than a delay."""


@dataclasses.dataclass(kw_only=True)
class TrialRuns(EntryRuns):
    """The runs of one trial."""

    context: TrialContext
    wait_seconds: float = 0.0
    """For how long a run may finish its wait after the cut-off, unless the trial has already failed."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self._further_images: dict[Path, Results] = {}
        self._roles = Roles()
        """Those of the latest run, with what the system declares about its failover."""

    def perform_first(self) -> RunRecord:
        """Perform the trial itself, and give later runs the load that it has chosen."""
        try:
            first = self.perform(RunRequest())
        finally:
            self._add_further_images()
        self.adopt_options(first)
        return first

    def adopt_options(self, first: RunRecord) -> None:
        """Give later runs the load and the speed that the trial has had."""
        if first.trial is not None and self.options.speed not in (None, 1):
            self._needs_normal_speed = store.read_test_record(self.root / str(first.folder)).speed == 1
        if first.trial is not None and first.trial.load is not None:
            stored = store.read_test_record(self.root / str(first.folder))
            self.options = dataclasses.replace(
                self.options,
                rate=stored.rate,
                op_timeout=stored.operation_timeout,
                time_limit=stored.time_limit,
            )

    def perform(self, request: RunRequest) -> RunRecord:
        """Do the trial's next run, and repeat it if its set-up fails. Return the last attempt."""
        entry = self.entry
        for attempt in itertools.count(1):
            before = entry.outcome, entry.summary
            has_failed = any(earlier.is_red for earlier in entry.runs)
            wait = None if has_failed else cutoff.Wait(self.wait_seconds, self._decide_on_wait)
            with forward_waiting(self._send_setup_progress), cutoff.allow_wait(wait):
                run = super().perform(request)
            if run.trial is None or run.outcome != "setup failed" or NOT_SET_UP not in run.trial.symptoms:
                break
            attempts_max = STARTS_MAX - (not self.context.read_latest().has_started_system)
            if attempt >= attempts_max or self.seconds_left <= 0:
                break
            run.role, (entry.outcome, entry.summary) = "failed start", before
            self.send_update(entry)
        return run

    def _decide_on_wait(self, delay: str) -> bool:
        """Return whether the current run misses anything, and tell the hunt if it does."""
        run, self._delay = self.entry.runs[-1], delay
        run.missing = self._describe_missing(run)
        if run.missing:
            self.send_update(self.entry)
        return bool(run.missing)

    def _send_setup_progress(self, text: str) -> None:
        """Tell the hunt what a set-up is waiting for, as long as the system may not start at all."""
        if not (self.context.has_started_system or self.entry.outcome):
            self.send_update(msgspec.structs.replace(self.entry, reason=hide_recent_secrets(text)))
            expect(ORDINARY_SECONDS, "in the setup phase", is_setting_up=True)  # an update resets that

    def list_new_causes(self, run: RunRecord) -> list[str]:
        """Return the causes of a failed run that no earlier trial of the hunt had."""
        if not run.is_red or run.trial is None:
            return []
        known = self.context.read_latest(before=run.folder)
        if not run.trial.failures:  # without their times, any symptom may be a cause
            return [
                name for name in run.trial.symptoms if name not in (*known.known_symptoms, *run.open_keys)
            ]
        return [name for name in run.trial.causes if name not in (*known.known_causes, *run.open_keys)]

    def _add_further_images(self) -> None:
        with defer_ctrl_c():
            for directory, results in self._further_images.items() if self.entry.trial_runs else ():
                folder = directory.relative_to(self.root.resolve()).as_posix()
                self.entry.runs.append(run := RunRecord(folder=folder, seed=self.entry.seed, role="image"))
                self.send_update(self.entry)  # the index gives a run its night as soon as it has a verdict
                history = History.read(directory / "history.jsonl")
                self._review(run, store.read_test_record(directory), history, results)
                self._record_outcome(run, directory, write_results_and_report(directory, results))
                trial.delete_node_data(directory)

    def _adopt_faults(self, record: TestRecord) -> None:
        super()._adopt_faults(record)
        self.entry.seed = record.seed
        described = plan.build_entry(self.options, self.entry.workload, self.entry.seed)
        self.entry.nemesis, self.entry.options = described.nemesis, described.options

    def _create_supervisor(self) -> TerminalSupervisor:
        supervisor = TerminalSupervisor(sys.stdout)
        if not self.is_simulated:
            supervisor.create_load_monitor = CpuLoadMonitor
            supervisor.read_known_failures = self.context.read_known_failures
            supervisor.read_known_losses = lambda: self.context.read_latest().known_losses
            supervisor.on_further_failure = (
                None if self.entry.trial_runs else self._further_images.__setitem__
            )
            images = read_plan(self.entry).images
            # A duration is the user's, unless the hunt has drawn the plan.
            if images and (self.entry.plan_names or not images.duration) and not self.entry.trial_runs:
                supervisor.may_prolong_images = lambda: self.context.may_prolong_images(self.entry.seed)
        return supervisor

    def _adapt_test(self, test: Test, record: TestRecord) -> Test:
        self._roles = test.options.roles
        if self.is_simulated:
            return test
        return dataclasses.replace(
            test,
            known_symptoms=frozenset([*self.context.known_symptoms, *self._list_own_symptoms()]),
            list_open_keys=partial(self.gate.list_open_keys, record),
        )

    def _list_own_symptoms(self) -> set[str]:
        return {key for run in self.entry.runs if run.trial for key in {*run.trial.symptoms} - run.open_keys}

    def _has_time_for_cross_check(self, record: TestRecord) -> bool:
        return self.is_simulated or self.seconds_left >= _CROSS_CHECK_SHARE * record.time_limit / record.speed

    def _review(self, done: RunRecord, record: TestRecord, history: History, results: Results) -> bool:
        is_whole_loss = not (self.entry.cell and any(fault.links for fault in read_plan(self.entry).faults))
        if not is_whole_loss or (self._roles.failover_seconds is None and self._roles.available is None):
            accept_missing_failover(results, history)
        super()._review(done, record, history, results)
        return self._add_failures(done, record, history, results) or self._is_cell(done)

    def _is_cell(self, run: RunRecord) -> bool:
        """Return whether the checklist's table links to the run."""
        return self.entry.cell is not None and run.role == "trial" and run.faults is None

    def _add_failures(self, done: RunRecord, record: TestRecord, history: History, results: Results) -> bool:
        """Add a run's failures to its results, and return whether it shows anything new to the hunt."""
        if results.outcome in store.KEPT and not self._count_earlier_findings(results):
            return False
        known = self.context = self.context.read_latest()
        open_keys = {standing.key for standing in results.standings if standing.status == "open"}
        if results.outcome in store.FAILED:
            with suppress(Exception):  # no error may hide the verdict; the report has the same one
                made = calls.read(self.root / str(done.folder)).calls
                results.failures = causes.list_failures(
                    history, results, record.nodes, known.known_causes, made, open_keys
                )
            if (image := trial.find_image_statistics(results)) and image.symptom:
                if image.sign:  # its neighbor has shown that no other symptom explains it
                    results.failures = causes.put_cause_first(
                        results.failures, image.symptom, [*known.known_causes, *open_keys]
                    )
                return True
            if done.faults and self.is_simulated:
                return True  # it may be the smallest, which needs its scenario
        else:
            evidence = causes.describe_missing_verdict(results)
            reasons = list_keys(results)[:1]
            results.failures = [FailureRecord(symptom=reason, evidence=evidence) for reason in reasons]
        own = self._list_own_symptoms() | open_keys
        losses = (item for item in count_losses(results).items() if item[0] not in own)
        if any(is_far_larger(lost, known.known_losses.get(key, 0)) for key, lost in losses):
            return True
        return done.role == "control" or not (
            own.union(known.known_symptoms).issuperset(list_keys(results))
            and open_keys.issubset(known.reported_open_keys)
            and all(one.follows or one.symptom in (*own, *known.known_causes) for one in results.failures)
            and all(self._count_earlier_findings(results))
        )

    def _count_earlier_findings(self, results: Results) -> list[int]:
        """Return, for each of a run's findings, the number of earlier trials that had it."""
        logged = [self.context.log_findings.get(one.name, 0) for one in results.log_findings]
        return logged + [
            self.context.findings.get(title, 0) for title in collect_passing_findings(results.verdicts)
        ]

    def _record_outcome(self, done: RunRecord, directory: Path, results: Results) -> None:
        done.trial = trial.collect_statistics(directory, results, self.context.events)
        done.trial.failures = results.failures
        done.trial.promised_entries = trial.map_promised_entries(self._roles.available, results)
        if self.entry.cell is not None:
            done.trial.impact = trial.read_impact(directory, results)
        # A file describes each workload on its own, so a mistake in one must not hide a bug in another.
        if is_system_file(self.entry.system) and results.outcome in store.FAILED:
            done.trial.workload_symptoms = list_workload_symptoms(results)
        super()._record_outcome(done, directory, results)

    def _publish(self, done: RunRecord, directory: Path, results: Results) -> None:
        """Leave the index to the hunt, which updates it once for many trials."""
        self.send_update(self.entry)
        if done.missing:
            return
        counts = self._count_earlier_findings(results)
        has_no_news = results.outcome in store.KEPT and all(
            count >= _RUNS_PER_LOG_FINDING for count in counts
        )
        if has_no_news and not self._is_cell(done):
            trial.delete_run_files_except_records(directory)
        elif not ([done] == self.entry.trial_runs and self.list_new_causes(done)):
            trial.delete_node_data(directory)
