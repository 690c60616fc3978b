"""The local pool, with real processes."""

import os
import signal
import subprocess
import sys
from contextlib import closing

import psutil
import pytest

from splitbrain.harness.support.import_path import build_worker_environment
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import JobGroup
from tests.harness.workers.jobs import CleanUp, Print, ReportPid, preload_nothing


@pytest.fixture(params=[None, preload_nothing], ids=["spawned", "forked"])
def group(request):
    with closing(JobGroup(LocalPool(2, jobs_per_process=2, preload=request.param))) as group:
        yield group


def run(group, job, output=None):
    group.start(job, output)
    while not (ended := group.wait()):
        pass
    return ended[0]


def test_a_process_is_reused_then_replaced_and_ends_with_the_pool(group):
    first, second, third = (run(group, ReportPid()).updates[0] for _ in range(3))
    assert first == second != third
    group.close()
    assert not psutil.pid_exists(first) and not psutil.pid_exists(third)


@pytest.mark.parametrize(
    ("how", "death"),
    [("kill", "SIGKILL"), ("raise", "planted"), ("exit", "exit code"), ("garble", "unreadable")],
)
def test_a_death_is_the_result_of_its_job_alone(group, how, death, tmp_path):
    group.start(ReportPid("hang"))
    ended = run(group, ReportPid(how), tmp_path / "output")
    assert len(ended.updates) == 1 and death in ended.death
    assert run(group, ReportPid()).death is None
    assert len(group.running) == 1


def test_each_job_of_a_process_has_its_own_output(group, tmp_path):
    first = run(group, Print("earlier"), tmp_path / "first")
    second = run(group, ReportPid("raise"), tmp_path / "second")
    assert first.updates == second.updates and "planted" in second.death
    assert not (tmp_path / "first").exists() and "earlier" not in (tmp_path / "second").read_text()


def test_a_job_can_retire_its_process(group):
    ended = run(group, Print("", is_last=True))
    (pid,) = ended.updates
    assert ended.death is None and not psutil.pid_exists(pid)


def test_a_process_that_died_while_idle_gets_no_job():
    with closing(JobGroup(LocalPool(1, jobs_per_process=2))) as group:
        (pid,) = run(group, ReportPid()).updates
        os.kill(pid, signal.SIGKILL)
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        assert run(group, ReportPid()).death is None


def test_closing_lets_a_job_clean_up_and_ends_one_that_is_starting(group, tmp_path):
    group.start(CleanUp(tmp_path / "clean"))
    group.wait()
    group.start(ReportPid("hang"))
    pids = [worker.process.pid for worker in group.running]
    group.close()
    assert (tmp_path / "clean").exists() and not any(map(psutil.pid_exists, pids))


def test_ctrl_c_during_the_start_of_a_job_leaves_no_worker_behind(tmp_path):
    class InterruptedPool(LocalPool):
        def start_worker(self, job, output=None):
            worker = super().start_worker(job, output)
            self.pid = worker.receive_update()
            signal.raise_signal(signal.SIGINT)
            return worker

    with pytest.raises(KeyboardInterrupt), closing(JobGroup(pool := InterruptedPool(1))) as group:
        group.start(CleanUp(tmp_path / "clean"))
    assert (tmp_path / "clean").exists() and not psutil.pid_exists(pool.pid)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks")
def test_the_death_of_a_worker_or_of_its_server_costs_no_other_job():
    with closing(LocalPool(preload=preload_nothing)) as pool:
        for has_server in (True, False, True):
            worker = pool.start_worker(ReportPid("hang"))
            process = psutil.Process(worker.receive_update())
            assert (process.ppid() != os.getpid()) == has_server
            if has_server:
                server = process.parent().parent()
                server.kill()
                os.waitid(os.P_PID, server.pid, os.WEXITED | os.WNOWAIT)
            worker.process.send_signal(signal.SIGTERM)
            assert worker.receive_update() is None
            assert worker.wait_for_exit() == "its process was killed by SIGTERM"


SCRIPT = """
import os, signal
from splitbrain.harness.workers.local import LocalPool
from tests.harness.workers.jobs import ReportPid, preload_nothing

class OwnJob(ReportPid):
    pass

if {guard}:
    pool = LocalPool(2, jobs_per_process=9, imports_main=True, preload={preload})
    for then in ("hang", "return"):
        worker = pool.start_worker(OwnJob(then))
        print(worker.receive_update(), flush=True)
        worker.confirm_update_saved()
    worker.receive_update()
    os.kill(os.getpid(), signal.SIGKILL)
"""


def run_script(directory, guard, preload):
    """Return only when the workers have ended too, because they share the script's output."""
    (directory / "script.py").write_text(SCRIPT.format(guard=guard, preload=preload))
    command = [sys.executable, directory / "script.py"]
    return subprocess.run(command, env=build_worker_environment(), capture_output=True, check=False)


@pytest.mark.parametrize("preload", [None, "preload_nothing"])
def test_busy_and_idle_workers_end_when_their_owner_is_killed(preload, tmp_path):
    done = run_script(tmp_path, "__name__ == '__main__'", preload)
    assert len({int(pid) for pid in done.stdout.split()}) == 2, done.stderr


def test_a_script_without_a_main_guard_gets_an_error(tmp_path):
    assert b"if __name__ == '__main__'" in run_script(tmp_path, True, None).stderr
