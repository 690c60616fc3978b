"""Chooses the tests of `--tier=quick`, which is the README's command. tests/quick.txt lists them.

That tier has no time to compile kernels, so it interprets them. CI also runs its tests with compiled code.
"""

import re
from collections import Counter
from functools import cache
from pathlib import Path

LIST = Path(__file__).parents[1] / "quick.txt"
BUDGET_SECONDS = 75

_SLOW_TEST = re.compile(r"\s+(?:except|first (\d+) of) (\w+)")


@cache
def read_quick_tier():
    """Return the files, relative to tests/. Each maps its slow tests to the number of their quick cases."""
    files, slow_tests = {}, None
    for number, line in enumerate(LIST.read_text().splitlines(), 1):
        if not line or line.startswith("#"):
            continue
        if line.endswith(".py"):
            slow_tests = files.setdefault(line, {})
        elif slow_tests is not None and (match := _SLOW_TEST.fullmatch(line)):
            slow_tests[match[2]] = int(match[1] or 0)
        else:
            raise ValueError(f"{LIST}:{number}: expected a file, `except TEST` or `first N of TEST`")
    return files


def has_test(name, test, case=0):
    """Return whether the tier has a test. `case` is the position of its parameters, from 0."""
    slow_tests = read_quick_tier().get(name)
    return slow_tests is not None and (test not in slow_tests or case < slow_tests[test])


def select(items):
    """Return the items that the tier has."""
    cases, selected = Counter(), []
    for item in items:
        name, test = re.match(r"(?:tests/)?(.*?)::(\w+)", item.nodeid).groups()
        if has_test(name, test, cases[name, test]):
            selected.append(item)
        cases[name, test] += 1
    return selected


def describe_overrun(seconds, reports):
    """Return a note that names the slowest tests if the quick tier has exceeded its budget, or None."""
    if seconds <= BUDGET_SECONDS:
        return None
    durations = Counter()
    for report in reports:
        durations[re.match(r"[^\[@]*", report.nodeid)[0]] += report.duration
    return "\n".join(
        [
            f"The quick tier took {seconds:.0f} s. On two idle cores it should take under {BUDGET_SECONDS} s;"
            f" {LIST.name} can leave out tests. The slowest:",
            *(f"{duration:6.1f} s  {test}" for test, duration in durations.most_common(5)),
        ]
    )
