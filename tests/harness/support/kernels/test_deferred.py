"""A kernel that is not in the cache is interpreted, and compiled in the background."""

import fcntl
import importlib
import os
import subprocess
import sys
from contextlib import contextmanager

import pytest

from splitbrain.harness.support.kernels import dispatch
from splitbrain.harness.workers.local import LocalPool
from splitbrain.harness.workers.pool import JobGroup

KERNELS = """
from typing import NamedTuple
import numpy as np
from splitbrain.harness.support.kernels.dispatch import njit

class Arrays(NamedTuple):
    fixed: np.ndarray
    strided: np.ndarray
    table: np.ndarray

@njit(cache=True, nogil=True)
def add(arrays, number):
    return arrays.fixed[1] + arrays.strided[1] + arrays.table[0, 1] + number

@njit(cache=True, nogil=True)
def add_by_another_kernel(arrays, number):
    return add(arrays, number)
"""

PROGRAM = """
import sys
import numpy as np
from my_kernels import Arrays, add
from splitbrain.harness.support.kernels import deferred, dispatch
from splitbrain.harness.support.kernels.timing import COMPILATION

deferred._WORTHWHILE_SECONDS = {worthwhile}
{before}
fixed = np.arange(9, dtype=np.int8)
fixed.flags.writeable = False
result = add(Arrays(fixed, np.arange(9)[::3], np.ones((2, 2)).T), 10)
print(result, "numba" in sys.modules, COMPILATION.kernels)
"""

WORKER = """
import numpy as np
import psutil
from my_kernels import Arrays, add
from splitbrain.harness.support.kernels import deferred
from splitbrain.harness.support.kernels.timing import COMPILATION
from splitbrain.harness.workers.pool import Job

def preload(job):
    deferred._WORTHWHILE_SECONDS = 1e-9
    deferred._lower_priority = id

class Add(Job):
    def run(self, send_update):
        add(Arrays(np.arange(9), np.arange(9), np.ones((2, 2))), 10)
        mode = "compiled" if COMPILATION.kernels else "loaded" if add._dispatcher else "interpreted"
        send_update(mode)

class CountCompilers(Job):
    def run(self, send_update):
        children = psutil.Process().children()
        send_update(sum(child.status() != psutil.STATUS_ZOMBIE for child in children))
"""
INTERPRETED, LOADED, COMPILED = "15.0 False 0", "15.0 True 0", "15.0 True 1"


@pytest.fixture
def run(tmp_path):
    (tmp_path / "my_kernels.py").write_text(KERNELS)
    variables = {"NUMBA_CACHE_DIR": str(tmp_path / "cache"), dispatch.BUDGET_VARIABLE: "0"}

    def run(worthwhile=0, before=""):
        # The idle priority would make the test wait for an idle machine.
        code = PROGRAM.format(worthwhile=worthwhile, before=f"deferred._lower_priority = id\n{before}")
        done = subprocess.run(
            [sys.executable, "-Werror", "-c", code],
            env=os.environ | variables | {"PYTHONPATH": str(tmp_path)},
            capture_output=True,
            text=True,
        )
        assert not done.stderr
        return done.stdout.strip()

    return run


@pytest.fixture
def run_job(tmp_path, monkeypatch):
    """Return a function that runs a job of `WORKER`, always in the same forked worker."""
    (tmp_path / "my_kernels.py").write_text(KERNELS)
    (tmp_path / "my_jobs.py").write_text(WORKER)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.setenv(dispatch.BUDGET_VARIABLE, "0")
    jobs = importlib.import_module("my_jobs")
    group = JobGroup(LocalPool(1, jobs_per_process=10, preload=jobs.preload))

    def run_job(name):
        group.start(getattr(jobs, name)())
        while not (ended := group.wait()):
            pass
        assert ended[0].death is None
        return ended[0].updates[0]

    yield run_job
    group.close()
    del sys.modules["my_jobs"], sys.modules["my_kernels"]


@contextmanager
def hold_lock(tmp_path):
    """Wait until the compiler has ended, and keep another one from starting."""
    (lock,) = tmp_path.glob("cache/kernels/*/deferred.lock")
    with lock.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def test_the_next_process_finds_the_code_for_the_same_types(run, tmp_path):
    (gone := tmp_path / "gone").mkdir()
    assert run(before=f"import os; os.chdir('{gone}'); os.rmdir('{gone}')") == INTERPRETED
    with hold_lock(tmp_path):
        assert run() == LOADED


def test_a_worker_has_a_kernel_compiled_for_its_later_jobs(run_job, tmp_path):
    assert run_job("Add") == "interpreted"
    with hold_lock(tmp_path):
        assert run_job("Add") == "loaded"


def test_a_worker_starts_no_second_compiler_but_asks_again_after_its_next_job(run_job, tmp_path):
    assert run_job("Add") == "interpreted"
    with hold_lock(tmp_path):  # the test is now the running compiler
        for file in tmp_path.glob("cache/kernels/*/my_kernels.*"):
            file.unlink()
        assert run_job("Add") == "interpreted"
        assert run_job("CountCompilers") == 0
    run_job("CountCompilers")  # it calls no kernel, so the request is the earlier one
    with hold_lock(tmp_path):
        assert run_job("Add") == "loaded"


def test_a_short_interpretation_leaves_nothing_behind(run, tmp_path):
    assert run(worthwhile=1000) == INTERPRETED
    assert not (tmp_path / "cache").exists()


def test_an_unwritable_cache_is_no_error(run, tmp_path):
    (tmp_path / "cache").touch()
    assert run() == INTERPRETED


@pytest.mark.parametrize(
    "before",
    [
        "dispatch.disable_interpreter()",
        "dispatch.UNCACHED_SECONDS = 0",
        "dispatch._LOOP_SECONDS_PER_ELEMENT = 1",  # the 16 elements are then too many for 15 s
    ],
)
def test_nothing_is_put_off_without_a_budget_or_for_a_large_input(run, before):
    assert run(before=before) == COMPILED


def test_a_call_that_outlasts_its_time_is_compiled_at_once(run):
    before = "dispatch._UNCACHED_CALL_SECONDS = -1\nimport my_kernels\nadd = my_kernels.add_by_another_kernel"
    assert run(worthwhile=1000, before=before) == "15.0 True 2"
