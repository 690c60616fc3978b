"""A kernel that is not in the cache is interpreted, and compiled after the process has ended."""

import fcntl
import os
import subprocess
import sys

import pytest

from splitbrain.harness.support.kernels import dispatch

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
INTERPRETED, LOADED, COMPILED = "15.0 False 0", "15.0 True 0", "15.0 True 1"


@pytest.fixture
def run(tmp_path):
    (tmp_path / "my_kernels.py").write_text(KERNELS)
    variables = {"NUMBA_CACHE_DIR": str(tmp_path / "cache"), dispatch.BUDGET_VARIABLE: "0"}

    def run(worthwhile=0, before=""):
        # The idle priority would make the test wait for an idle machine.
        code = PROGRAM.format(worthwhile=worthwhile, before=f"deferred.lower_priority = id\n{before}")
        done = subprocess.run(
            [sys.executable, "-Werror", "-c", code],
            env=os.environ | variables | {"PYTHONPATH": str(tmp_path)},
            capture_output=True,
            text=True,
        )
        assert not done.stderr
        return done.stdout.strip()

    return run


def test_the_next_process_finds_the_code_for_the_same_types(run, tmp_path):
    (gone := tmp_path / "gone").mkdir()
    assert run(before=f"import os; os.chdir('{gone}'); os.rmdir('{gone}')") == INTERPRETED
    (lock,) = tmp_path.glob("cache/kernels/*/deferred.lock")
    with lock.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)  # waits for the compiling process
    assert run() == LOADED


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
        "assert not dispatch.put_off_parser(add, 40 << 20, 1e9, print)",
    ],
)
def test_nothing_is_put_off_without_a_budget_or_after_a_large_file(run, before):
    assert run(before=before) == COMPILED


def test_a_call_that_outlasts_its_time_is_compiled_at_once(run):
    before = "dispatch._UNCACHED_CALL_SECONDS = -1\nimport my_kernels\nadd = my_kernels.add_by_another_kernel"
    assert run(worthwhile=1000, before=before) == "15.0 True 2"
