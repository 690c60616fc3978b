"""Names a run's issues: `issue.md` for its main failure, and `issues/NAME/issue.md` for each other one."""

from __future__ import annotations

import re
import zlib
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.store import Results, StoreError, read_results, repeats
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.store.upgrade.failure_names import list_matching_keys

FILE = "issue.md"
DIRECTORY = "issues"
_NAME_MAX = 50


def map_issue_paths(results: Results, reruns: repeats.Repeats | None) -> dict[str, Path]:
    """Return the path within the run for each key. The main one is the key that was rerun, or the first."""
    repeated = list_matching_keys(results, reruns.symptom)[0] if reruns else None
    keys = sorted(list_keys(results), key=lambda key: key != repeated)
    return {key: Path(FILE) if key == keys[0] else Path(DIRECTORY, _name_key(key), FILE) for key in keys}


def find_issue(directory: Path, key: str) -> Path | None:
    """Return the issue about one failure of the run in `directory`, or None if it has not been written."""
    with suppress(OSError, StoreError):
        results = read_results(directory)
        path = map_issue_paths(results, repeats.read(directory)).get(list_matching_keys(results, key)[0])
        if path is not None and (directory / path).is_file():
            return directory / path
    return None


def _name_key(key: str) -> str:
    name = re.sub(r"[^a-z0-9]+", "-", key.lower())[:_NAME_MAX].strip("-")
    return name if name == key else f"{name}-{zlib.crc32(ascii(key).encode()):08x}"
