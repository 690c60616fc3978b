"""A pytest plugin that fails a test if it skips for a reason that tests/skips.txt does not list.

CI installs what the tests need. A test that skips there all the same would never run anywhere.
"""

from fnmatch import fnmatchcase
from pathlib import Path

import pytest

LIST = Path(__file__).parents[1] / "skips.txt"


class FailUnlistedSkips:
    def __init__(self, path=LIST):
        lines = path.read_text().splitlines()
        self._patterns = [line for line in lines if line and not line.startswith("#")]

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self):
        return self._review((yield))

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_make_collect_report(self):
        return self._review((yield))

    def _review(self, report):
        if not (report.skipped and isinstance(report.longrepr, tuple)):  # an expected failure has no tuple
            return report
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not any(fnmatchcase(reason, pattern) for pattern in self._patterns):
            report.outcome = "failed"
            report.longrepr = f"The test skipped for a reason that tests/{LIST.name} lacks: {reason}"
        return report
