"""Saves the reruns that have failed in a way which no entry covers, and deletes all others."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.campaigns.keeping.problem import Problem
from splitbrain.harness.campaigns.keeping.proving import RUNS_DIRECTORY
from splitbrain.harness.campaigns.shrinking.repeat_records import is_in_store
from splitbrain.harness.execution.pool import Observation
from splitbrain.harness.reading.kept.entries import KeptFailure
from splitbrain.harness.reading.kept.matching import match_run


def find_strays(
    problem: Problem, entries: Sequence[KeptFailure], observations: Iterable[Observation]
) -> dict[str, Observation]:
    """Return, for each key that would stay red, the rerun that showed it after the fewest faults."""
    strays: dict[str, Observation] = {}
    for seen in observations:
        matches = match_run(entries, seen.labels, seen.losses)
        for key, labels in seen.labels.items():
            if key in problem.keys or matches[key].standing == "open":
                continue
            if key not in strays or len(labels) < len(strays[key].labels[key]):
                strays[key] = seen
    return strays


@contextmanager
def open_rerun_store(run: Path, strays: Mapping[str, Observation]) -> Iterator[Path]:
    """Yield a store for the reruns of `run`. Only those that are in `strays` at the end remain.

    The nodes get the file system that they had, and `store/latest` stays the run that is being kept.
    """
    parent = None
    if is_in_store(run) and os.access(run.parents[1], os.W_OK):
        (parent := run.parents[1] / RUNS_DIRECTORY).mkdir(exist_ok=True)
    root = Path(tempfile.mkdtemp(prefix="keep-", dir=parent)).resolve()
    try:
        with store.hold_run_lock(root):
            yield root
    finally:
        for link in [root / "latest", *root.glob("*/latest")]:
            link.unlink(missing_ok=True)
        saved = {seen.directory for seen in strays.values()}
        unneeded = {*root.glob("*/*")}.difference(saved) if saved else {root}
        for directory in unneeded:
            shutil.rmtree(directory, ignore_errors=True)
