"""Records how long the tests take, and keeps the list of the slow ones in tests/durations.tsv.

Each stage of `.ci/run` writes its measurements to build/ci. After `.ci/run --all`, this renews the list:

    python -m tests.support.durations build/ci/*.durations

A test that the list lacks is fast or new, and the gate runs it either way.
"""

import os
import sys
from collections import Counter, defaultdict
from functools import cache
from pathlib import Path
from statistics import mean

import pytest

from splitbrain.harness.support.kernels.timing import COMPILATION

LIST = Path(__file__).parents[1] / "durations.tsv"
SLOW_SECONDS = 0.5


def get_test_id(item):
    """Return the test's ID without the group that pytest-xdist adds to `item.nodeid`."""
    return f"{item.parent.nodeid}::{item.name}"


def get_file(test_id):
    return test_id.partition("::")[0]


@cache
def read_slow_tests():
    """Return the seconds of each slow test."""
    rows = (line.split("\t", 1) for line in LIST.read_text().splitlines())
    return {test_id: float(seconds) for seconds, test_id in rows}


class DurationRecorder:
    """A pytest plugin that appends a line to a file for each test that passes.

    The line has the seconds of the set-up, the other seconds, the processor seconds, and the test's ID. The
    compilation of kernels is left out, because it falls to whichever test comes first.
    """

    def __init__(self, path):
        self._path = path
        self._seconds = {}
        self._compilation_seconds = 0.0
        self._processor_seconds = 0.0
        self._has_passed = True

    def pytest_runtest_logstart(self):
        self._seconds.clear()
        self._compilation_seconds = COMPILATION.get_compilation_seconds()
        self._processor_seconds = _read_processor_seconds()
        self._has_passed = True

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        compiled = COMPILATION.get_compilation_seconds()
        self._seconds[report.when] = max(0.0, report.duration - (compiled - self._compilation_seconds))
        self._compilation_seconds = compiled
        self._has_passed &= report.passed
        if report.when == "teardown" and self._has_passed:
            own_seconds = self._seconds["call"] + self._seconds["teardown"]
            processor_seconds = _read_processor_seconds() - self._processor_seconds
            figures = (f"{one:.3f}" for one in (self._seconds["setup"], own_seconds, processor_seconds))
            with open(self._path, "a") as file:
                file.write("\t".join([*figures, get_test_id(item)]) + "\n")
        return report


def _read_processor_seconds():
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def read_measurements(paths):
    """Return the seconds of each measured test.

    The tests of a file share the time of their set-ups, because any of them may be the first to need a
    cluster or a browser.
    """
    own_seconds, set_ups = {}, defaultdict(list)
    for path in paths:
        for line in Path(path).read_text().splitlines():
            set_up, own, _, test_id = line.split("\t", 3)
            own_seconds[test_id] = float(own)
            set_ups[get_file(test_id)].append(float(set_up))
    shares = {file: mean(seconds) for file, seconds in set_ups.items()}
    return {test_id: own + shares[get_file(test_id)] for test_id, own in own_seconds.items()}


def update_list(paths):
    """Write the slow tests to the list. Those that were not measured keep their time, if they still exist."""
    kept = {test_id: seconds for test_id, seconds in read_slow_tests().items() if _exists(test_id)}
    seconds = kept | read_measurements(paths)
    slow = sorted(test_id for test_id in seconds if seconds[test_id] >= SLOW_SECONDS)
    LIST.write_text("".join(f"{seconds[test_id]:.1f}\t{test_id}\n" for test_id in slow))


def _exists(test_id):
    file = LIST.parents[1] / get_file(test_id)
    function = test_id.partition("[")[0].rpartition("::")[2]
    return file.exists() and function in file.read_text()


def sum_by_file(seconds):
    totals = Counter()
    for test_id, one in seconds.items():
        totals[get_file(test_id)] += one
    return totals


if __name__ == "__main__":
    update_list(sys.argv[1:])
