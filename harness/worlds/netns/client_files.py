"""Brings what clients have written in their layer (`file_copy`) to the machine, when the run ends.

Rules
-----
1. New files and directories are created.
2. A changed file replaces the machine's only if it is bytecode, or directly in a temporary directory. Any
   other may be the user's data, so the new version is saved in the run's directory instead.
3. So are the new files beside it, because a part of a change could damage a database. In a hidden directory,
   such as .git, that includes the subdirectories. The files of the project and above it are unrelated.
4. Nothing is deleted, and no symbolic link of the machine is followed.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.worlds.netns.temporary import PUBLISHED, is_worth_keeping, list_temporary_directories

REWRITTEN = "client-files"
"""The directory of rule 2, beside the nodes' homes."""


def export(changes: Mapping[str, str], rewritten: Path) -> None:
    """Apply the rules to the upper directory of each path in `changes`."""
    for path, upper in changes.items():
        _export_directory(Path(upper), Path(path), rewritten)


def _export_directory(upper: Path, directory: Path, rewritten: Path, *, is_aside: bool = False) -> None:
    files = [own for own in upper.iterdir() if not own.is_dir() and own.suffix != ".pyc"]
    is_temporary = str(directory) in list_temporary_directories()
    changed = [] if is_temporary else [own for own in files if os.path.lexists(directory / own.name)]
    has_change = bool(changed) and not Path.cwd().is_relative_to(directory)
    is_aside |= has_change and directory.name.startswith(".")
    for own in upper.iterdir():
        target = directory / own.name
        with suppress(OSError):  # the user may not write there
            if own.is_symlink():
                if not is_aside:
                    target.symlink_to(own.readlink())
            elif not is_worth_keeping(str(own)) or target.is_symlink():
                continue
            elif own.is_dir():
                if not is_aside:
                    target.mkdir(own.stat().st_mode & 0o7777, exist_ok=True)
                _export_directory(own, target, rewritten, is_aside=is_aside)
            elif not (target.is_file() and filecmp.cmp(own, target, shallow=False)):
                if is_aside or has_change or own in changed:
                    target = rewritten / target.relative_to("/")
                    target.parent.mkdir(parents=True, exist_ok=True)
                _replace(own, target)


def _replace(own: Path, original: Path) -> None:
    """Copy a file so that no other run sees a part of it."""
    with tempfile.TemporaryDirectory(prefix=PUBLISHED, dir=original.parent) as staging:
        os.rename(shutil.copy2(own, staging), original)
