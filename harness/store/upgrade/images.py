"""Completes the nodes' files in an unpacked crash image of an earlier release."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from splitbrain.harness.records.run import TestRecord
from splitbrain.harness.records.system_files import is_system_file


def fill_working_directories(image: Path, version: int, test: TestRecord) -> None:
    """Copy the files beside each node's `data` into it. Raises OSError.

    Up to format 4, the commands of a system file ran in the home, and had their configuration there.
    """
    if version > 4 or not is_system_file(test.system):
        return
    for path in [*image.glob("nodes/*/*")]:
        copy = path.parent / "data" / path.name
        if path.name == "data" or os.path.lexists(copy):
            continue
        if path.is_symlink() or path.is_file():
            shutil.copy2(path, copy, follow_symlinks=False)
        elif path.is_dir():
            shutil.copytree(path, copy, symlinks=True)
