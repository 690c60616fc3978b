"""ba1630d's `harness.history_formats`, which both read and wrote histories."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.history import History, formats
from splitbrain.harness.history.json_array import write_json
from splitbrain.harness.history.writers import WRITERS, write_edn

ADVICE = "has moved to splitbrain.harness.history.formats and splitbrain.harness.history.writers"

__all__ = ("WRITERS", "read", "write_edn", "write_json")


def read(path: str | Path, *, keyed: bool = False, nameless: bool = False, keep: bool = False) -> History:
    """Read a history file, with the signature of earlier releases.

    `nameless` is ignored, because the reader now always accepts events that have no process.
    """
    return formats.read(path, keyed=keyed, keep=keep)
