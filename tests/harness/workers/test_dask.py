"""Sweeps, nights and hunts on a Dask cluster: a scheduler and two workers on this machine."""

from __future__ import annotations

import json
import os
import pickle
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import psutil
import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.simulation.seeds import SeedResult
from splitbrain.harness.simulation.sweep import SweepPlan, SweepTotals, sweep
from splitbrain.harness.store import list_runs, night_files
from splitbrain.harness.workers import dask
from splitbrain.harness.workers.pool import JobGroup, Stall
from tests.harness.crash_images.builders import COMPACTION, open_shared_agenda, take_places
from tests.harness.crash_images.builders import record as record_changes
from tests.harness.workers.jobs import ReportPid
from tests.support.night_command import begin, last, plan

NIGHT = """
[[runs]]
system = "memory"
world = "memory"
workload = "set,register"
time-limit = [2, 3]
"""


def start(directory: Path, *words: str) -> subprocess.Popen[bytes]:
    """A part of the cluster. It listens on loopback alone."""
    path = os.pathsep.join([str(Path(__file__).parents[3]), os.environ.get("PYTHONPATH", "")])
    with (directory / f"{words[-1] if words[0] == 'worker' else words[0]}.log").open("wb") as log:
        return subprocess.Popen(
            [sys.executable, "-m", "dask", *words, "--scheduler-file", "file", "--no-dashboard"],
            cwd=directory,
            env=os.environ | {"PYTHONPATH": path},
            stderr=log,
        )


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.fixture
def short_overrun(monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_LIMITS", "overrun=15")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[tuple[str, list[subprocess.Popen[bytes]]]]:
    """The scheduler's address, and two workers."""
    with ExitStack() as stack:

        def started(*words: str) -> subprocess.Popen[bytes]:
            process = start(tmp_path, *words)
            stack.callback(process.wait)
            stack.callback(process.kill)
            return process

        started("scheduler", "--host", "127.0.0.1", "--port", "0", "--dashboard-address", "127.0.0.1:0")
        wait_for((tmp_path / "file").exists)
        workers = [
            started("worker", "--host", "127.0.0.1", "--no-nanny", "--nthreads", "1", "--name", name)
            for name in ("one", "other")
        ]
        yield json.loads((tmp_path / "file").read_text())["address"], workers


@pytest.mark.nightly
def test_a_worker_that_is_killed_costs_nothing_but_time(
    tmp_path: Path, cluster: tuple[str, list[subprocess.Popen[bytes]]]
) -> None:
    address, workers = cluster
    with begin(tmp_path, plan(tmp_path, NIGHT), f"--on={address}") as night:
        wait_for(lambda: night_files.list_nights(tmp_path / "store"))
        wait_for(lambda: any(entry.state == "done" for entry in last(tmp_path).entries))
        workers[0].send_signal(signal.SIGKILL)
        out, err = night.communicate(timeout=6000)
    assert night.returncode == 0, out + err
    entries = last(tmp_path).entries
    assert [(entry.state, entry.outcome, len(entry.runs)) for entry in entries] == [("done", "valid", 1)] * 4
    there = {path.relative_to(tmp_path / "store").as_posix() for path in list_runs(tmp_path / "store")}
    assert there == {entry.runs[0].folder for entry in entries}, "each run is there, and once"
    assert all((tmp_path / "store" / folder / "report.html").exists() for folder in there)


@pytest.mark.nightly
def test_every_seed_of_a_sweep_is_run_once_though_a_worker_is_killed(
    tmp_path: Path, cluster: tuple[str, list[subprocess.Popen[bytes]]]
) -> None:
    address, workers = cluster
    seen: list[int] = []

    def on_seed(seed: SeedResult, tally: SweepTotals) -> None:
        if not seen:
            workers[0].send_signal(signal.SIGKILL)
        seen.append(seed.seed)

    tally = sweep(
        SweepPlan(workloads=("register",), nemesis="none", time_limit=1.0),
        range(48),
        on=address,
        on_seed=on_seed,
    )
    assert sorted(seen) == [*range(48)]
    assert tally.outcomes == {"valid": 48}


@pytest.mark.nightly
@pytest.mark.parametrize("stops_dask", [False, True], ids=["job", "dask-worker"])
def test_a_stopped_process_costs_a_night_one_run(tmp_path, short_overrun, cluster, stops_dask):
    address, worker = cluster[0], psutil.Process(cluster[1][0].pid)
    with dask.connect(address) as client:
        client.wait_for_workers(2)
    with begin(tmp_path, plan(tmp_path, NIGHT), f"--on={address}") as night:
        while not (jobs := [one for one in worker.children() if "workers.child" in " ".join(one.cmdline())]):
            assert night.poll() is None
            time.sleep(0.05)
        (worker if stops_dask else jobs[0]).suspend()
        out, err = night.communicate()
    assert night.returncode == 2, out + err
    assert sorted(entry.outcome for entry in last(tmp_path).entries) == ["unknown", "valid", "valid", "valid"]
    assert ("has not responded" if stops_dask else "a signal had stopped it") in out


@pytest.mark.nightly
def test_a_stopped_scheduler_ends_its_jobs_and_takes_no_more(short_overrun, cluster):
    pool = dask.DaskWorkerPool(cluster[0])
    with closing(JobGroup(pool)) as group:
        group.start(ReportPid("hang"))
        next(one for one in psutil.Process().children() if "scheduler" in one.cmdline()).suspend()
        (ended,) = group.wait()
        assert isinstance(ended.death, Stall) and "scheduler has not responded" in ended.death
        with pytest.raises(dask.DaskClusterUnavailable, match="scheduler has not responded"):
            group.start(ReportPid())


def test_a_sweep_and_a_hunt_use_both_workers_and_give_a_failure_one_name(
    cluster, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    monkeypatch.setattr("splitbrain.harness.simulation.sweep._REMOTE_BATCH_SIZE", 2)
    options = [f"--on={cluster[0]}", "--workload=register", "--nodes=3", "--time-limit=2", "--rate=20"]
    options += ["--nemesis=none", "--bug=AppliesNondeterministically"]
    with dask.connect(cluster[0]) as client:

        def count_jobs():
            return [*client.run(lambda dask_worker: dask_worker.state.executed_count).values()]

        client.wait_for_workers(2)
        assert main(["sweep", "--seeds=0:4", *options]) == 1
        assert count_jobs() == [1, 1]
        swept = capsys.readouterr().out
        assert main(["hunt", "--world=sim", "--trials=2", "--budget=1h", "--seed=1", *options]) == 1
        assert count_jobs() == [2, 2]
        assert main(["night", "--resume", options[0], "--store=missing"]) != 0
        # A client that stays open would keep reconnecting, and disturb later tests.
        wait_for(
            lambda: client.run_on_scheduler(lambda dask_scheduler: len(dask_scheduler.client_comms)) == 1
        )
    runs = [entry.trial_runs[0] for entry in last(tmp_path).entries]
    for run in runs:
        assert f"\n{run.outcome}: {run.trial.first_symptom}: 4 of 4" in swept
        assert (tmp_path / "store" / run.folder / "history.jsonl").exists()
    # A trial gets no report if the other one has already told the hunt of the same failure.
    assert any((tmp_path / "store" / run.folder / "report.html").exists() for run in runs)


@pytest.mark.nightly
def test_the_cells_of_a_checklist_come_back_with_their_reports(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    options = [f"--on={cluster[0]}", "--world=sim", "--workload=set", "--budget=1h", "--seed=1"]
    assert main(["hunt", "--checklist=only", "--trials=2", *options]) == 0
    runs = {entry.cell.column: entry.trial_runs[0] for entry in last(tmp_path).entries}
    assert [*runs] == ["cut off", "crash"]
    for run in runs.values():
        assert run.trial.impact.has_returned and (tmp_path / "store" / run.folder / "report.html").exists()


def test_a_cluster_that_is_not_there_is_one_clear_error(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(dask, "_CONNECT_SECONDS", 0.5)
    with socket.socket() as unused:  # reserves a port, and does not listen
        unused.bind(("127.0.0.1", 0))
        option = f"--on=tcp://127.0.0.1:{unused.getsockname()[1]}"
        assert main(["night", plan(tmp_path, NIGHT), option]) == 64
    assert capsys.readouterr().err.startswith(f"splitbrain night: {option}: there is no scheduler: ")
    assert not (tmp_path / "store").exists()


def test_trials_on_different_machines_check_different_places(tmp_path, cluster):
    recording, warnings = record_changes(tmp_path / "run", COMPACTION), []
    with ExitStack() as stack:
        pool = stack.enter_context(closing(dask.DaskWorkerPool(cluster[0])))
        agendas = []
        for machine in ("one", "other"):
            counts = stack.enter_context(closing(pickle.loads(pickle.dumps(pool.shared_counts))))
            agendas.append(open_shared_agenda(recording, tmp_path / machine, warnings, counts))
        with ThreadPoolExecutor() as threads:
            taken = [*threads.map(partial(take_places, count=4), agendas)]
    assert (len({*taken[0], *taken[1]}), warnings) == (8, [])
