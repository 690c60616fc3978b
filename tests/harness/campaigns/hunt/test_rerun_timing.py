"""When a failure gets its reruns. The real scheduler and workers run here, in virtual time."""

import copy
from contextlib import closing
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from splitbrain.harness.campaigns.hunt.scheduler import HuntScheduler
from splitbrain.harness.campaigns.night import runs, scheduler
from splitbrain.harness.campaigns.night.work import EntryRunner
from splitbrain.harness.store import night_files
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.workers.local import LocalPool
from tests.support.virtual_hunt import VirtualHunt

BUDGET, EARLY = 300, 180


class Span(NamedTuple):
    seed: int
    began: float
    ended: float


class Worker:
    """Performs its whole job at the start, and delivers each update when it would have been sent."""

    def __init__(self, pool, job):
        self.stdout, self.updates, self._pool = self, [], pool
        self._entry, began = job.entry, pool.now
        self._cutoff = began + job.seconds + job.overtime_seconds
        runner = EntryRunner(job, lambda entry: self.updates.append((pool.now, copy.deepcopy(entry))))
        self._runs, runner._runs._run_once = runner._runs, self._run_once
        runner.run()
        self.updates.append((pool.now, None))
        pool.now = began

    def _run_once(self, record, request):
        pool, entry = self._pool, self._entry
        if pool.failing_seed is None and pool.now >= pool.failure_begins:
            pool.failing_seed = entry.seed
        is_chosen = entry.seed == pool.failing_seed
        seconds = pool.failure_seconds if is_chosen else pool.hunt.planner.estimate_seconds(entry)
        run = RunRecord(folder=f"{entry.seed}/{len(entry.runs)}", role=request.role, faults=request.faults)
        run.seconds = min(seconds, self._cutoff - pool.now)
        pool.spans.append(Span(entry.seed, pool.now, pool.now + run.seconds))
        pool.now += run.seconds
        if run.seconds == seconds:
            has_failed = is_chosen and request.role != "control"
            run.outcome = "invalid" if has_failed else "valid"
            run.trial = TrialRecord(symptoms=["lost"] * has_failed, faults={"kill": 1}, aimed=0, events=[])
            entry.outcome = entry.outcome or run.outcome
        history = pool.hunt.root / run.folder / "history.jsonl"
        history.parent.mkdir(parents=True)
        history.touch()
        entry.runs.append(run)
        self._runs.send_update(entry)
        return run

    def receive_update(self):
        return self.updates.pop(0)[1]

    def confirm_update_saved(self):
        pass

    def wait_for_exit(self):
        pass


class VirtualPool(LocalPool):
    """A pool in which only the first trial that begins after `failure_begins` fails."""

    def __init__(self, hunt, slots, failure_begins, failure_seconds):
        super().__init__(slots)
        self.hunt, self.now, self.failing_seed = hunt, 0.0, None
        self.failure_begins, self.failure_seconds = failure_begins, failure_seconds
        self.spans = []

    def start_worker(self, job, output):
        return Worker(self, copy.deepcopy(job))

    def wait(self, workers, timeout):
        worker = min(workers, key=lambda one: one.updates[0][0])
        self.now = worker.updates[0][0]
        return [worker]


@pytest.fixture
def spans():
    """The times of the latest hunt's runs."""
    return []


@pytest.fixture
def run_hunt(tmp_path, monkeypatch, spans):
    """Return a function that runs a hunt on etcd, and returns its record and its failed trial."""

    def run(slots, failure_begins, failure_seconds, load=0.0):
        root = tmp_path / f"{slots}-{failure_begins}-{failure_seconds}"
        hunt = VirtualHunt("--system=etcd", "--speed=1", budget=BUDGET, root=root)
        pool = VirtualPool(hunt, slots, failure_begins, failure_seconds)
        clock = SimpleNamespace(monotonic=lambda: pool.now, process_time=lambda: 0.0)
        for module in ("night.runs", "night.scheduler", "hunt.scheduler"):
            monkeypatch.setattr(f"splitbrain.harness.campaigns.{module}.time", clock)
        monkeypatch.setattr(scheduler, "connection", pool)
        monkeypatch.setattr(HuntScheduler, "_measure_load", lambda _: load)
        monkeypatch.setattr(runs.index, "update_or_print_error", lambda *_: None)
        with closing(night_files.create_night(root, hunt.record)) as writer:
            hunt.record = writer.record
            hunt.resume()
            list(HuntScheduler(writer, root, pool, hunt.planner).run_entries())
        spans[:] = pool.spans
        return hunt.record, next((entry for entry in hunt.record.entries if entry.outcome == "invalid"), None)

    return run


@pytest.mark.parametrize(
    ("begins", "seconds"), [(0, 30), (90, 30), (0, 77), (40, 77), (0, 125), (40, 125), (0, 175)]
)
@pytest.mark.parametrize("slots", [2, *(pytest.param(slots, marks=pytest.mark.nightly) for slots in (1, 4))])
def test_a_failure_of_the_first_three_minutes_is_rerun(run_hunt, slots, begins, seconds):
    record, failed = run_hunt(slots, begins, seconds)
    assert failed.judged_seconds <= EARLY
    assert [run.outcome for run in failed.trial_runs[:2]] == ["invalid", "invalid"]
    assert record.spent_seconds <= max(1.1 * BUDGET, failed.judged_seconds + seconds)


def test_a_short_failure_gets_its_control_too_and_costs_few_trials(run_hunt):
    (record, failed), (passing, _) = run_hunt(4, 0, 45), run_hunt(4, 2 * BUDGET, 0)
    assert [run.role for run in failed.runs] == ["trial", "trial", "control"]
    assert len(record.entries) >= 0.85 * len(passing.entries)


def test_nothing_starts_between_the_first_failure_and_the_end_of_its_rerun(run_hunt, spans):
    _, failed = run_hunt(4, 0, 20)
    trial, rerun, _ = (span for span in spans if span.seed == failed.seed)
    assert rerun.began == trial.ended
    assert [span for span in spans if trial.ended <= span.began < rerun.ended] == [rerun]
    assert any(span.began >= rerun.ended for span in spans if span.seed != failed.seed)


@pytest.mark.parametrize(("load", "most"), [(0.9, 3), (0.3, 6)])
def test_a_control_on_a_busy_machine_runs_with_half_as_many_trials(run_hunt, spans, load, most):
    _, failed = run_hunt(6, 0, 70, load)
    *_, control = (span for span in spans if span.seed == failed.seed)

    def count_running(time):
        return sum(span.began <= time < span.ended for span in spans)

    starts = [span.began for span in spans if control.began <= span.began < control.ended]
    assert max(map(count_running, starts)) == most
    assert count_running(control.ended) == 6


def test_a_late_failure_does_not_prolong_the_hunt(run_hunt):
    record, failed = run_hunt(2, 120, 100)
    assert failed.judged_seconds > EARLY and len(failed.runs) == 1
    assert record.spent_seconds <= BUDGET
