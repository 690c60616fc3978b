"""Reads the stories of listed failures. The index is rewritten after each run, so that must be cheap."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.store import StoreError, read_results, repeats
from splitbrain.harness.store.secret_index import load_secrets
from splitbrain.harness.store.signatures import find_own_title
from splitbrain.harness.support.terminal import make_printable

_LINES_MAX = 7
_QUICK_HISTORY_BYTES = 32 << 20
"""The size of history that a run of the main job stays below."""


class ShortStory(NamedTuple):
    lines: list[str]
    """The promise, the faults and the proof as the terminal has them. Empty if they were not read."""
    has_two_leaders: bool = False
    key_fault: str = ""
    """The line of the most relevant fault, which need not be the earliest."""


def read_short_story(directory: Path, key: str, *, may_be_slow: bool) -> ShortStory:
    with suppress(OSError):  # the run may have been deleted
        if (directory / "history.jsonl").stat().st_size <= _QUICK_HISTORY_BYTES or may_be_slow:
            return _read_story(directory.absolute(), key, _find_change_ns(directory))
    return ShortStory([])


def read_own_title(directory: Path, key: str) -> str:
    """Return the title of a run's failure if the key's own would mislead, and otherwise ""."""
    with suppress(OSError, StoreError):
        return _read_title(directory.absolute(), key, _find_change_ns(directory))
    return ""


def _find_change_ns(directory: Path) -> int:
    files = (directory / name for name in ("verdicts.json", repeats.FILE))
    return max((file.stat().st_mtime_ns for file in files if file.exists()), default=0)


@lru_cache(maxsize=256)
def _read_title(directory: Path, key: str, changed_ns: int) -> str:
    return load_secrets(directory).hide(find_own_title(read_results(directory), key))


@lru_cache(maxsize=256)
def _read_story(directory: Path, key: str, changed_ns: int) -> ShortStory:
    from splitbrain.harness.reading.report.story import read_story  # slow to import

    if (story := read_story(directory, key)) is None:
        return ShortStory([])
    lines = [line.strip() for line in story.format_lines_and_remedies(_LINES_MAX)]
    key_faults = (make_printable(f"Fault: {step}") for step in story.steps if step.rank == 0)
    return ShortStory(lines, bool(story.two_leaders), next(key_faults, ""))
