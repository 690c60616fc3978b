"""Finds the user's project for a stored file, after either of them was copied or moved.

Rules
-----
1. A file within a checkout of its project belongs to that checkout.
2. Any other file, such as a run in a shared store, belongs to the checkout of the working directory.
3. Only then is the directory used that the file leads to. A choice that may surprise the user is reported.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

from splitbrain.harness.support.terminal import make_printable


def find_root(directory: Path) -> Path:
    """Return the top of the repository that contains `directory`, or else that directory itself."""
    return next((top for top in iter_enclosing(directory) if os.path.lexists(top / ".git")), directory)


def is_common_directory(directory: Path) -> bool:
    """Return whether a directory holds more than a project, as `/`, `/tmp` and the home directory do."""
    if directory in (directory.parent, Path(os.path.expanduser("~"))):
        return True
    return os.path.isdir(directory) and bool(directory.stat().st_mode & stat.S_ISVTX)


def iter_enclosing(directory: Path) -> Iterator[Path]:
    """Yield a directory and its parents, up to the top of its repository. Common directories end that too."""
    for candidate in (directory, *directory.parents):
        if candidate != directory and is_common_directory(candidate):
            return
        yield candidate
        if os.path.lexists(candidate / ".git"):
            return


def find_project(directory: Path, link: str, is_project: Callable[[Path], bool]) -> Path:
    """Return the project of a file in `directory`. `link` was the path to it when the file was written."""
    here, linked = Path.cwd(), Path(os.path.normpath(directory / link))
    names = [name for name in Path(link).parts if name not in (os.pardir, os.sep)]
    if names and not is_project(linked):  # the file is now at another depth
        linked = next(filter(is_project, (top.joinpath(*names) for top in directory.parents)), linked)
    is_link_valid = is_project(linked)

    def search(start: Path) -> Path | None:
        for top in iter_enclosing(start):
            if is_link_valid and linked.is_relative_to(top):
                break
            candidates = (top.joinpath(*names[skipped:]) for skipped in range(len(names) + 1))
            if found := next(filter(is_project, candidates), None):
                return found
        return None

    of_caller = search(here)
    if is_link_valid and directory.is_relative_to(find_root(linked)):
        project = linked
    else:
        project = search(directory) or of_caller or linked
    root = find_root(project)
    is_near = directory.is_relative_to(root) or here.is_relative_to(root) or root.is_relative_to(here)
    if (is_link_valid and (project != linked or not is_near)) or of_caller not in (None, project):
        report_project(project)
    return project


@cache
def report_project(project: Path) -> None:
    """Say once which of several possible directories supplies the files."""
    sys.stderr.write(make_printable(f"note: using the project's files in {project}") + "\n")
