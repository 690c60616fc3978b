"""2eba0c2's separate reader of large files in splitbrain's own format."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.history import BrokenHistory, History, events, json_text, native
from splitbrain.harness.history.records import ReadOptions


def read_file(path: Path, data: bytes, options: ReadOptions) -> History | None:
    """Return the history in `data`, the content of a file, or None if it is small or not sound JSON."""
    if len(data) < native.LARGE_BYTES:
        return None
    try:
        return events.build_history(json_text.parse(path, data, options), options)
    except BrokenHistory:
        return None
