"""The conformance checks as parameters of the tests of real worlds."""

import pytest

TIMED = "added_latency_is_accurate_and_spares_other_links"
"""It measures fractions of a millisecond. On busy cores, a packet waits longer for a processor."""


def mark_conformance_checks(checks, is_nightly=lambda check: False):
    """Return the checks as parameters, with the marks `alone` and `nightly`."""
    cases = []
    for check in checks:
        marks = []
        if check.name == TIMED:
            marks.append(pytest.mark.alone)
        if is_nightly(check):
            marks.append(pytest.mark.nightly)
        cases.append(pytest.param(check, id=check.name, marks=marks))
    return cases


def is_not_about_links(check):
    return not check.body.__module__.endswith(".links")
