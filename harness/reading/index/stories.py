"""Reads the stories of listed failures. The index is rewritten after each run, so that must be cheap."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from splitbrain.harness.reading.index.listing import Sighting
from splitbrain.harness.store import repeats

_LINES_MAX = 7
_QUICK_HISTORY_BYTES = 4 << 20


def read_story_lines(root: Path, sighting: Sighting, *, may_be_slow: bool) -> list[str]:
    """Return the promise, the faults and the proof as the terminal has them, or else the evidence alone."""
    directory = (root / sighting.run).absolute()
    with suppress(OSError):  # the run may have been deleted
        if (directory / "history.jsonl").stat().st_size <= _QUICK_HISTORY_BYTES or may_be_slow:
            files = (directory / name for name in ("verdicts.json", repeats.FILE))
            changed_ns = max((file.stat().st_mtime_ns for file in files if file.exists()), default=0)
            if lines := _read_cached(directory, sighting.key, changed_ns):
                return lines
    return [sighting.evidence] if sighting.evidence else []


@lru_cache(maxsize=256)
def _read_cached(directory: Path, key: str, changed_ns: int) -> list[str]:
    from splitbrain.harness.reading.report.story import read_terminal_lines  # slow to import

    return [line.strip() for line in read_terminal_lines(directory, _LINES_MAX, key)]
