"""How many trials run at once."""

import os
import sys
from types import SimpleNamespace

import pytest

from splitbrain.harness.night.work import create_trial_pool
from splitbrain.harness.workers import capacity, load
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import Job

only_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has these counters")


class BusyWorker:
    is_busy = True
    stdout = SimpleNamespace(closed=False)

    def __init__(self, *arguments):
        pass

    def is_available(self):
        return False

    def start_job(self, job, main_module):
        pass


@pytest.fixture
def machine(monkeypatch):
    """Two cores. Each trial uses `cost` of them, and never ends."""
    state = SimpleNamespace(seconds=0.0, busy=0.0, trials=0, cost=0.1, memory=1 << 40)

    def start(self, job, output):
        state.trials += 1
        return None, None

    def fill(jobs=None):
        shared = create_trial_pool([], jobs)
        for _ in range(400):
            while state.trials < shared.get_concurrency_limit():
                shared.start_worker(Job())
            state.seconds += 0.25
            state.busy += 25 * min(1.0, state.trials * state.cost)
        return state.trials

    monkeypatch.setattr(
        load, "sample_cpu_counters", lambda: load.CpuSample(state.seconds, state.busy, 100 * state.seconds)
    )
    monkeypatch.setattr(capacity, "count_usable_cores", lambda: 2)
    monkeypatch.setattr(capacity, "read_available_memory_bytes", lambda: state.memory)
    monkeypatch.setattr(LocalPool, "_start_process", start)
    monkeypatch.setattr("splitbrain.harness.workers.local.LocalWorker", BusyWorker)
    state.fill = fill
    return state


@pytest.mark.parametrize(("cost", "least", "most"), [(0.1, 8, 9), (0.5, 2, 2), (0.001, 24, 24)])
def test_trials_are_admitted_until_the_processors_are_busy(machine, cost, least, most):
    machine.cost = cost
    assert least <= machine.fill() <= most


def test_no_trial_is_added_without_memory(machine):
    machine.memory = 3 << 29
    assert machine.fill() == 1


def test_a_given_number_of_jobs_is_kept(machine):
    assert machine.fill(jobs=3) == 3


@only_linux
def test_the_load_is_that_of_the_allowed_cores_or_of_the_quota(tmp_path, monkeypatch):
    monkeypatch.setattr(load, "STAT", tmp_path / "stat")
    monkeypatch.setattr(capacity, "CGROUP", tmp_path)
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: {1})
    (tmp_path / "stat").write_text("cpu0 100 0 0 0 0 0 0 0\ncpu1 20 0 5 70 5 0 0 0\nctxt 7\n")
    now = load.sample_cpu_counters()
    assert now.compute_load_since(load.CpuSample(now.seconds - 1)) == 0.25
    assert now.compute_load_since(now) is None
    (tmp_path / "cpu.max").write_text("50000 100000\n")
    (tmp_path / "cpu.stat").write_text("usage_usec 400000\nuser_usec 1\n")
    now = load.sample_cpu_counters()
    assert now.compute_load_since(load.CpuSample(now.seconds - 1)) == pytest.approx(0.8)
