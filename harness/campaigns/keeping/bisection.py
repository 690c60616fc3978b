"""Gives every step of `git bisect` the same test, although the older commits lack it.

Rules
-----
1. The kept failures come from the commit at which the bisection began, or else from the working tree.
2. So does a missing system file, with the files that `borrowed_files` permits. They go into a temporary
   mirror of the working tree, because a step that is killed would leave them in the way of git.
3. No file of the commit under test is replaced.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from splitbrain.harness.campaigns.keeping.borrowed_files import list_borrowed_files, uses_containers
from splitbrain.harness.options import WrongOption
from splitbrain.harness.reading.kept import FILE
from splitbrain.harness.reading.kept.entries import parse_entry, read_entry_text
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import ownership
from splitbrain.harness.support.terminal import make_printable


@dataclass(frozen=True)
class _Bisection:
    root: Path
    """The top of the working tree. All names are relative to it."""
    start: str

    def list_files(self, commit: str, *directories: str) -> list[str]:
        names = _run_git(self.root, "ls-tree", "-rz", "--name-only", commit, "--", *directories)
        return names.split("\0")[:-1]

    def export(self, names: Iterable[str], target: Path) -> None:
        """Write files of the starting commit below `target`, without touching the user's index."""
        with TemporaryDirectory() as scratch:
            index = Path(scratch, "index")
            _run_git(self.root, "read-tree", "--no-sparse-checkout", self.start, index=index)
            command = "checkout-index", "--force", "-z", "--stdin", f"--prefix={target}/"
            _run_git(self.root, *command, index=index, text="".join(f"{name}\0" for name in names))

    def list_files_before(self, name: str) -> set[str]:
        """Return the files that existed before the file `name` was added."""
        log = _run_git(self.root, "log", "-1", "--diff-filter=A", "--format=%P", self.start, "--", name)
        return {older for parent in log.split() for older in self.list_files(parent)}

    def list_renamed_files(self) -> set[str]:
        """Return the files that the commit under test has under another name."""
        options = "-r", "-z", "--find-renames", "--diff-filter=R", "--name-only"
        return {*_run_git(self.root, "diff-tree", *options, "HEAD", self.start, "--").split("\0")}


@contextmanager
def open_entry_of_bisection(directory: Path) -> Iterator[Path]:
    """Yield a copy of an entry as it was where the bisection began, with the other entries beside it.

    Yield `directory` itself if no bisection is under way. Raises WrongOption, StoreError and OSError.
    """
    if (bisection := _find_bisection(directory)) is None:
        yield directory
        return
    name = directory.relative_to(bisection.root)
    with TemporaryDirectory(prefix="splitbrain-bisect-") as temporary:
        scratch = Path(temporary).resolve()
        start, mirror = scratch / "start", scratch / "mirror" / bisection.root.name
        bisection.export(bisection.list_files(bisection.start, str(name.parent)), start)
        source = start / name if (start / name / FILE).exists() else directory
        if not (source / FILE).exists():
            yield directory
            return
        system = parse_entry(read_entry_text(source), directory).system
        if is_system_file(system) and not os.path.exists(system):
            _build_mirror(bisection, os.path.relpath(system, bisection.root), start, mirror)
            _open_directories(mirror, name.parent.parent)
            project = mirror / name.parent.parent
        else:
            project = directory.parent.parent
        with _copy_entries(source, project) as copy:
            yield copy


def _find_bisection(directory: Path) -> _Bisection | None:
    existing = next(parent for parent in directory.parents if parent.is_dir())
    try:
        root = Path(_run_git(existing, "rev-parse", "--show-toplevel").removesuffix("\n"))
        marker = _run_git(root, "rev-parse", "--git-path", "BISECT_START").removesuffix("\n")
        start = (root / marker).read_text().strip()
    except (OSError, WrongOption):
        return None
    return _Bisection(root, start) if directory.is_relative_to(root) else None


@contextmanager
def _copy_entries(entry: Path, project: Path) -> Iterator[Path]:
    """Yield a copy that is as deep as the original, so its relative paths lead into the tested commit."""
    missing = [path for path in (project, *project.parents) if not path.exists()]
    project.mkdir(parents=True, exist_ok=True)
    try:
        with TemporaryDirectory(prefix=f".{entry.parent.name}-", dir=project) as copy:
            for file in entry.parent.glob(f"*/{FILE}"):
                shutil.copytree(file.parent, Path(copy, file.parent.name), symlinks=True)
            yield Path(copy, entry.name)
    finally:
        for path in missing:
            path.rmdir()


def _build_mirror(bisection: _Bisection, system: str, start: Path, mirror: Path) -> None:
    """Make `mirror` look like the working tree, with the system file and its clients added."""
    committed = bisection.list_files(bisection.start)
    if system not in committed:
        raise WrongOption(
            f"--bisect: {system} is neither here nor in {bisection.start}, where the bisection began; start "
            f"it from a commit that has this file, or correct `system` in {FILE}"
        )
    bisection.export(committed, start)
    older, renamed = bisection.list_files_before(system), bisection.list_renamed_files()
    borrowed, withheld = list_borrowed_files(system, start, bisection.root, older, renamed)
    _link_children(bisection.root.parent, mirror.parent)  # a command may name a neighbouring checkout
    mirror.unlink(missing_ok=True)
    if uses_containers(start / system):  # links would lead out of their mounts and build contexts
        shutil.copytree(bisection.root, mirror, symlinks=True, ignore=_list_uncopied)
    else:
        _link_children(bisection.root, mirror)
    for name in map(Path, borrowed):
        _open_directories(mirror, name.parent)
        shutil.copy(start / name, mirror / name)
    note = f"note: this commit lacks {', '.join(borrowed)}; taken from {bisection.start}"
    if withheld:
        note += f", but not {', '.join(withheld)}, which may belong to the program"
    sys.stderr.write(make_printable(note) + "\n")


def _list_uncopied(directory: str, names: list[str]) -> list[str]:
    return names if ownership.is_run(Path(directory)) else [".git"]


def _link_children(source: Path, target: Path) -> None:
    target.mkdir()
    for child in source.glob("*"):
        (target / child.name).symlink_to(child)


def _open_directories(mirror: Path, name: Path) -> None:
    """Turn each part of a path into a directory of the mirror's own, so no write reaches the working tree."""
    for part in reversed([name, *name.parents]):
        path = mirror / part
        if path.is_symlink():
            source = path.resolve()
            path.unlink()
            _link_children(source, path)
        path.mkdir(exist_ok=True)


def _run_git(directory: Path, *arguments: str, index: Path | None = None, text: str = "") -> str:
    environment = os.environ | ({"GIT_INDEX_FILE": str(index)} if index else {})
    done = subprocess.run(
        ["git", "--literal-pathspecs", *arguments],
        cwd=directory,
        env=environment,
        input=os.fsencode(text),
        capture_output=True,
        check=False,
    )
    if done.returncode:
        raise WrongOption(f"--bisect: git {arguments[0]} failed: {os.fsdecode(done.stderr).strip()}")
    return os.fsdecode(done.stdout)
