"""Fixtures for the tests of reports."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from splitbrain.harness.store import ProblemRecord
from tests.support.synthetic_runs import SyntheticRun


@pytest.fixture(scope="session")
def synthetic() -> Callable[..., SyntheticRun]:
    """Makes a synthetic run: `synthetic(operations, nodes, members=, faults=)`."""
    return SyntheticRun


@pytest.fixture(scope="session")
def problem() -> Callable[[str, str], ProblemRecord]:
    return lambda kind, message: ProblemRecord(kind=kind, message=message)
