"""Small inputs are interpreted, with the results of compiled code."""

import subprocess
import sys
import time

import numpy as np
import pytest

from splitbrain.harness.support.kernels import dispatch
from splitbrain.harness.support.kernels.dispatch import njit
from splitbrain.harness.support.kernels.timing import COMPILATION, read_checker_clock
from tests.support.kernels import compare_modes

pytestmark = pytest.mark.xdist_group("compilation")


@pytest.fixture(autouse=True)
def _budget(monkeypatch):
    monkeypatch.setattr(dispatch._Budget, "seconds_left", 60.0)


def make_kernel(function):
    return njit(cache=False, nogil=True)(function)


def count_up_and_square(numbers):
    numbers[0] += 1
    return numbers[1] * numbers[1]


def test_a_small_call_is_interpreted_and_a_large_one_is_compiled(monkeypatch):
    kernel, before = make_kernel(count_up_and_square), COMPILATION.kernels
    result = kernel(np.array([0, 7]))
    assert (result, type(result), COMPILATION.kernels) == (49, int, before)
    monkeypatch.setattr(dispatch._Budget, "seconds_left", 0.1)
    assert (kernel(np.full(100_000, 7)), COMPILATION.kernels) == (49, before + 1)


def test_a_call_that_overflows_is_undone_and_repeated_with_compiled_code():
    numbers = np.array([0, 1 << 20], np.int32)
    assert make_kernel(count_up_and_square)(numbers) == 1 << 40
    assert numbers[0] == 1


def test_a_call_that_exceeds_the_budget_is_undone_and_its_time_does_not_count(monkeypatch):
    @make_kernel
    def count_up(counter):
        counter[0] += 1

    @make_kernel
    def count_far(counter):
        for _ in range(100_000_000):
            count_up(counter)

    monkeypatch.setattr(dispatch._Budget, "seconds_left", 0.2)
    counter = np.zeros(1, np.int64)
    stopped = time.monotonic() - read_checker_clock()
    count_far(counter)
    assert counter[0] == 100_000_000
    assert dispatch.get_interpreter_budget() <= 0
    assert time.monotonic() - read_checker_clock() >= stopped + 0.2


def test_an_extended_budget_ends_with_its_block():
    with dispatch.extend_interpreter_budget(15):
        assert dispatch.get_interpreter_budget() == 75
    assert dispatch.get_interpreter_budget() == 60


def test_the_comparison_notices_a_shift_that_only_compiled_code_widens():
    with pytest.raises(AssertionError), compare_modes():
        make_kernel(lambda codes: codes[0] << 10)(np.ones(1, np.int8))


@pytest.mark.parametrize(
    ("module", "arguments", "invoked", "completed", "verdict"),
    [
        ("harness.cli", ["check"], ":f :read", ":f :read :value 2", "invalid"),
        (
            "checkers.elle.cli",
            ["--model=list-append"],
            ":f :txn :value [[:append 1 1] [:r 1 nil]]",
            ":f :txn :value [[:append 1 1] [:r 1 [2]]]",
            "false",
        ),
    ],
)
def test_a_command_checks_a_small_history_without_numba_or_asyncio(
    tmp_path, monkeypatch, module, arguments, invoked, completed, verdict
):
    events = [f":invoke {invoked}", f":ok {completed}"]
    if module == "harness.cli":
        events = [":invoke :f :write :value 1", ":ok :f :write :value 1", *events]
    file = tmp_path / "history.edn"
    file.write_text("".join(f"{{:process 0 :type {event}}}\n" for event in events))
    monkeypatch.setenv(dispatch.BUDGET_VARIABLE, "60")  # the machine may be busy
    code = f"import sys; from splitbrain.{module} import main; main(); "
    code += "print('numba' in sys.modules or 'asyncio' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", code, *arguments, file], capture_output=True, text=True)
    assert verdict in done.stdout and done.stdout.endswith("\nFalse\n"), done.stdout + done.stderr
