"""The local pool with workers that are stopped, stuck, or only slow."""

import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, closing, suppress

import psutil
import pytest

from splitbrain.harness.support.import_path import build_worker_environment
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import JobGroup, Stall
from tests.harness.workers.jobs import (
    CleanUp,
    CountInterrupts,
    Overrun,
    ReportPid,
    Stick,
    Work,
    preload_nothing,
)

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="stops and descendants are read from /proc")

OVERRUN = 2


@pytest.fixture(autouse=True)
def short_overrun(monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_LIMITS", f"overrun={OVERRUN}")


@pytest.fixture(params=[None, preload_nothing], ids=["spawned", "forked"])
def group(request):
    with closing(JobGroup(LocalPool(2, jobs_per_process=9, preload=request.param))) as group:
        yield group


def start(group, job):
    """Return the job's first update."""
    group.start(job)
    result = [*group.running.values()][-1]
    while not result.updates:
        assert not group.wait()
    return result.updates[0]


def finish(group):
    while not (ended := group.wait()):
        pass
    return ended[0]


def stop(pid):
    os.kill(pid, signal.SIGSTOP)
    while psutil.Process(pid).status() != psutil.STATUS_STOPPED:
        time.sleep(0.01)


def await_death(pid):
    with suppress(psutil.NoSuchProcess):
        while psutil.Process(pid).status() != psutil.STATUS_ZOMBIE:
            time.sleep(0.01)


def test_a_stopped_worker_cleans_up_and_dies_while_a_long_job_goes_on(group, tmp_path):
    start(group, Work(tmp_path / "go", expected=3600))
    stop(pid := start(group, CleanUp(tmp_path / "clean")))
    death = finish(group).death
    assert isinstance(death, Stall) and "a signal had stopped it" in death
    assert (tmp_path / "clean").exists() and not psutil.pid_exists(pid)
    (tmp_path / "go").touch()
    assert finish(group).updates[1:] == ["done"]


@pytest.mark.parametrize("is_spinning", [False, True])
def test_a_stuck_worker_is_killed_with_its_programs(group, is_spinning):
    worker, program = start(group, Stick(is_spinning))
    death = finish(group).death
    assert isinstance(death, Stall) and "no progress in the test" in death and "--limit=overrun" in death
    assert not psutil.pid_exists(worker)
    await_death(program)


def test_a_worker_that_is_stopped_before_it_reads_its_job_does_not_block_the_pool(monkeypatch):
    def start_stopped(*arguments, **options):
        stop((process := popen(*arguments, **options)).pid)
        return process

    popen = subprocess.Popen
    monkeypatch.setattr(subprocess, "Popen", start_stopped)
    with closing(JobGroup(LocalPool(1))) as group:
        group.start(ReportPid("more than the socket holds" * 100_000))
        assert isinstance(finish(group).death, Stall)


def test_after_the_cutoff_only_a_worker_that_cleans_up_is_awaited(tmp_path):
    with closing(JobGroup(LocalPool(2))) as group:
        for is_cleaning_up in (True, False):
            start(group, Overrun(tmp_path / "end", is_cleaning_up))
        first = finish(group)
        assert not first.job.is_cleaning_up and "after the budget" in first.death
        (tmp_path / "end").touch()
        assert finish(group).death is None


def test_a_worker_that_is_stopped_while_idle_costs_no_job(group):
    pid = start(group, ReportPid())
    finish(group)
    stop(pid)
    assert start(group, ReportPid()) != pid and finish(group).death is None
    group.close()
    assert not psutil.pid_exists(pid)


def test_a_stop_of_the_fork_servers_group_costs_only_the_running_job():
    with closing(JobGroup(LocalPool(1, preload=preload_nothing))) as group:
        server = os.getpgid(start(group, ReportPid("hang")))
        os.killpg(server, signal.SIGSTOP)
        assert isinstance(finish(group).death, Stall)
        start(group, ReportPid())
        assert finish(group).death is None


def preload_for_ever(job):
    time.sleep(3600)


def test_a_fork_server_that_is_stuck_costs_no_job():
    with closing(JobGroup(LocalPool(1, preload=preload_for_ever))) as group:
        start(group, ReportPid())
        assert finish(group).death is None


def test_closing_does_not_wait_out_a_stop(group, tmp_path, monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_LIMITS", "overrun=100000")
    monkeypatch.setattr("splitbrain.harness.workers.watchdog._STOPPED_SECONDS", 100_000)
    stop(pid := start(group, CleanUp(tmp_path / "clean")))
    group.close()
    assert (tmp_path / "clean").exists() and not psutil.pid_exists(pid)


def test_interrupts_that_pile_up_during_a_stop_do_not_cut_the_clean_up_short(tmp_path, monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_LIMITS", "overrun=100000")
    with closing(JobGroup(LocalPool(1))) as group:
        stop(start(group, CountInterrupts(tmp_path / "count")))
    assert (tmp_path / "count").read_text() == "1"


def test_a_worker_that_waits_for_its_owner_is_not_late(tmp_path):
    with closing(JobGroup(LocalPool(1))) as group:
        (tmp_path / "go").touch()
        start(group, Work(tmp_path / "go", expected=0))
        time.sleep(2 * OVERRUN)
        assert finish(group).death is None


def test_a_worker_is_not_charged_for_the_processor_time_of_others(tmp_path):
    with closing(JobGroup(LocalPool(1))) as group, ExitStack() as stack:
        hog = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
        stack.callback(hog.kill)
        pid = start(group, Work(tmp_path / "go", expected=0, is_spinning=True))
        for one in (hog.pid, pid):
            os.sched_setaffinity(one, {min(os.sched_getaffinity(0))})
        os.setpriority(os.PRIO_PROCESS, pid, 19)
        assert not group.wait(3 * OVERRUN)
        stack.close()
        (tmp_path / "go").touch()
        assert finish(group).death is None


OWNER = """
import sys
from pathlib import Path
from tests.harness.workers.test_real_stalls import *

group = JobGroup(LocalPool(1))
print(start(group, Work(Path(sys.argv[1]), expected=3)), flush=True)
print(finish(group).death)
"""


@pytest.mark.parametrize("with_worker", [False, True], ids=["ctrl-z", "sleep"])
def test_the_time_for_which_the_owner_is_suspended_does_not_count(tmp_path, with_worker):
    command = [sys.executable, "-c", OWNER, tmp_path / "go"]
    with subprocess.Popen(command, env=build_worker_environment(), stdout=subprocess.PIPE) as owner:
        suspended = [owner.pid, int(owner.stdout.readline())][: 1 + with_worker]
        for pid in suspended:
            stop(pid)
        time.sleep(3 + 2 * OVERRUN)
        for pid in suspended:
            os.kill(pid, signal.SIGCONT)
        time.sleep(1)
        (tmp_path / "go").touch()
        assert owner.stdout.read() == b"None\n"
