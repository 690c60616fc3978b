"""Replaces the project's directory in the files of an image, such as a configuration that `prepare` wrote.

The files in `data` may have checksums. So only its symbolic links change, and the scripts and configuration
files directly in it, which is the working directory of a system file's commands.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.portable import replace_directory
from splitbrain.harness.run.named_files import SETUP_SUFFIXES

STAND_IN = "/splitbrain-project"
"""The project's directory within an image's file."""

_TEXT_BYTES_MAX = 1 << 20


def relocate_node_files(image: Path, old: str, new: str) -> None:
    """Replace the directory `old` in the nodes' links and text files. Raises OSError."""
    for parent, directories, files in os.walk(image / "nodes"):
        for path in (Path(parent, name) for name in (*directories, *files)):
            if path.is_symlink():
                if (target := replace_directory(os.readlink(path), old, new)) != os.readlink(path):
                    path.unlink()
                    path.symlink_to(target)
            elif (
                not _is_data(path.relative_to(image))
                and path.is_file()
                and path.stat().st_size <= _TEXT_BYTES_MAX
            ):
                _relocate_text(path, old, new)


def _is_data(path: Path) -> bool:
    is_configuration = path.parent.match("nodes/*/data") and path.suffix in SETUP_SUFFIXES
    return path.parts[2:3] == ("data",) and not is_configuration


def _relocate_text(path: Path, old: str, new: str) -> None:
    with suppress(UnicodeError):
        text, mode = path.read_bytes().decode(), path.stat().st_mode
        if "\0" not in text and (changed := replace_directory(text, old, new)) != text:
            path.chmod(0o600)
            path.write_bytes(changed.encode())
            path.chmod(mode)
