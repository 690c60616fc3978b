"""Gives every step of `git bisect` the same kept failures, although the older commits lack them."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from splitbrain.harness.kept import FILE


@contextmanager
def open_entry_of_bisection(directory: Path) -> Iterator[Path]:
    """Yield a copy of an entry as it was where the bisection began, with the other entries beside it.

    Yield `directory` itself if no bisection is under way, or if the entry was not committed.
    """
    kept, project = directory.parent.name, directory.parent.parent
    start, names = "", []
    with suppress(OSError, subprocess.CalledProcessError):
        marker = os.fsdecode(_run_git(project, "rev-parse", "--git-path", "BISECT_START")).strip()
        start = (project / marker).read_text().strip()
        names = os.fsdecode(_run_git(project, "ls-tree", "-rz", "--name-only", start, f"./{kept}")).split(
            "\0"
        )
    if f"{kept}/{directory.name}/{FILE}" not in names:
        yield directory
        return
    # The copy is as deep as the original, so its relative paths lead into the commit under test.
    with TemporaryDirectory(prefix=f".{kept}-", dir=project) as copy:
        for name in names:
            match name.split("/"):
                case [_, entry, file] if entry == directory.name or (file == FILE and entry != ".."):
                    Path(copy, entry).mkdir(exist_ok=True)
                    content = _run_git(project, "cat-file", "--filters", f"{start}:./{name}")
                    Path(copy, entry, file).write_bytes(content)
        yield Path(copy, directory.name)


def _run_git(directory: Path, *arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=directory, capture_output=True, check=True).stdout
