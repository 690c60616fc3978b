"""Skips a session's further workloads if the system does not start, which would only repeat the wait."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from splitbrain.harness.worlds.errors import BEFORE_WORKLOAD

if TYPE_CHECKING:
    from splitbrain.harness.store import Results
    from splitbrain.harness.test import Test

_FAILED_START: pytest.StashKey[Test | None] = pytest.StashKey()
"""The test whose system did not start. It is None once a run has shown that the system can start."""


def record_start(config: pytest.Config, test: Test, results: Results) -> None:
    if not any(problem.kind == "setup" and problem.status == BEFORE_WORKLOAD for problem in results.problems):
        config.stash[_FAILED_START] = None
    elif results.outcome in ("setup failed", "crashed") and not results.is_open:
        config.stash.setdefault(_FAILED_START, test)


def skip_if_start_has_failed(config: pytest.Config, test: Test) -> None:
    """Skip the test unless it is a rerun of the failed one, because a skip would then hide that failure."""
    failed = config.stash.get(_FAILED_START, None)
    if failed is not None and failed.name != test.name and failed.options == test.options:
        pytest.skip(f"skipped: its set-up is that of {failed.name}, which failed")
