"""Brings what clients have written in their layer (`file_copy`) to the machine, when the run ends.

Rules
-----
1. New files and directories are created, and what was appended to a file is appended.
2. A file that was rewritten replaces the machine's only if it is bytecode, or directly in a temporary
   directory. Any other may be the user's data, so the new version is saved in the run's directory instead.
3. Nothing is deleted, and no symbolic link of the machine is followed.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.worlds.netns.temporary import PUBLISHED, is_worth_keeping, list_temporary_directories

REWRITTEN = "client-files"
"""The directory of rule 2, beside the nodes' homes."""

_CHUNK_BYTES = 1 << 20


def export(changes: Mapping[str, str], rewritten: Path) -> None:
    """Apply the rules to the upper directory of each path in `changes`."""
    for path, upper in changes.items():
        _export_directory(Path(upper), Path(path), rewritten)


def _export_directory(upper: Path, directory: Path, rewritten: Path) -> None:
    for own in upper.iterdir():
        original = directory / own.name
        with suppress(OSError):  # the user may not write there
            if own.is_symlink():
                original.symlink_to(own.readlink())
            elif not is_worth_keeping(str(own)) or original.is_symlink():
                continue
            elif own.is_dir():
                original.mkdir(own.stat().st_mode & 0o7777, exist_ok=True)
                _export_directory(own, original, rewritten)
            elif not original.exists():
                _replace(own, original)
            elif original.is_file() and not _append_new_bytes(own, original):
                if own.suffix != ".pyc" and str(directory) not in list_temporary_directories():
                    original = rewritten / original.relative_to("/")
                    original.parent.mkdir(parents=True, exist_ok=True)
                _replace(own, original)


def _replace(own: Path, original: Path) -> None:
    """Copy a file so that no other run sees a part of it."""
    with tempfile.TemporaryDirectory(prefix=PUBLISHED, dir=original.parent) as staging:
        os.rename(shutil.copy2(own, staging), original)


def _append_new_bytes(own: Path, original: Path) -> bool:
    """Return False, and change nothing, unless `own` begins with the contents of `original`."""
    with own.open("rb") as new, original.open("rb") as old:
        while chunk := old.read(_CHUNK_BYTES):
            if new.read(len(chunk)) != chunk:
                return False
        if new.peek(1):
            with original.open("ab") as end:
                shutil.copyfileobj(new, end)
    return True
