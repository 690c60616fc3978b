"""One run of a pytest session, which the session's own process or a worker performs."""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from splitbrain.harness import assembly, checker_assembly, execution, registry, store
from splitbrain.harness.campaigns.night.gate import Gate, read_kept_records
from splitbrain.harness.history import History
from splitbrain.harness.options import RunOptions, resolve
from splitbrain.harness.reading.report import pages
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.recorder import UnwritableHistory
from splitbrain.harness.runner import Run
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.signatures import DIVERGED
from splitbrain.harness.suite import main_job
from splitbrain.harness.suite.first_failure import SessionSupervisor, is_stopped_by_other_test
from splitbrain.harness.support.import_path import restore_user_pythonpath
from splitbrain.harness.test import Test
from splitbrain.harness.workers.pool import Job
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.harness.worlds.sim import Sim


class RunJob(Job[Path]):
    """A run with its session's options. Its update is the run's directory."""

    record: TestRecord
    options: RunOptions
    is_brief: bool
    debugs_failure: bool = False
    """Whether a debugger starts where a simulated node fails."""
    signals: Path | None = None
    """The directory that the session's workers share."""
    stops_at_first_failure: bool = False

    def run(self, send_update: Callable[[Path], None]) -> None:
        sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
        gate = Gate(read_kept_records([self.record.system]))
        try:
            self.perform(assembly.build_test(self.record), gate, began=send_update, is_overlapping=True)
        except (execution.MissingDependency, store.StoreError, UnwritableHistory) as error:
            sys.stdout.write(f"{error}\n")

    def perform(
        self,
        test: Test,
        gate: Gate,
        *,
        began: Callable[[Path], None] = lambda directory: None,
        is_overlapping: bool = False,
        announces: bool = True,
    ) -> tuple[Path, Results]:
        """Perform the run in this process."""
        record = self.record
        supervisor = SessionSupervisor(sys.stdout, record.stop_on_violation, signals=self.signals)
        supervisor.stops_at_first_failure = self.stops_at_first_failure
        supervisor.is_brief = self.is_brief
        supervisor.notes_overtime = not (self.is_brief and main_job.is_main_job(self.options))
        supervisor.list_standings = gate.list_standings if gate.kept else None
        if (is_overlapping or registry.has_guessed_deadline(record.system)) and not test.is_simulated:
            supervisor.create_load_monitor = CpuLoadMonitor
        # An open failure is no failure of the test, and a run must go on to find the others.
        supervisor.ends_at_failure = main_job.is_main_job(self.options) and not gate.kept
        if supervisor.ends_at_failure and not test.is_simulated:
            # Two values at one version need no long wait to be certain.
            test = replace(test, known_symptoms=frozenset({DIVERGED}))

        def review(history: History, results: Results) -> bool:
            if announces and supervisor.ends_at_failure and results.outcome in store.FAILED:
                supervisor.announce_failure(record.name, results.summary)
            return gate.review(record, history, results) and not is_stopped_by_other_test(results)

        destination = execution.Destination(Path(self.options.store), began, review=review)
        run = Run(record, test, resolve.build_world(self.options))
        if isinstance(run.world, Sim):
            run.world.debugs_failure = self.debugs_failure
        return execution.run_in_store(run, destination, supervisor)


def preload_modules(job: RunJob, first_job: object) -> None:
    """Do once what every worker would do before and after a run like `job`."""
    restore_user_pythonpath()  # the nodes inherit the environment of the hubs' server
    if main_job.has_full_load(job.options):
        from splitbrain.harness.worlds.netns.cluster import start_hub_server

        # Otherwise each request wakes its node at once, which then serves it alone and at twice the cost.
        with suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
        start_hub_server()
    for name in ("run_page", "issue"):
        importlib.import_module(f"splitbrain.harness.reading.report.{name}")
    checker_assembly.build_checkers(assembly.build_test(job.record))
    pages.compile_report_templates()
    if get_world_traits(job.record.world).is_local:
        resolve.build_world(job.options).find_setup_problem()  # the result of the probe is cached
