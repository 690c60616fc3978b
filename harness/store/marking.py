"""Creates a store, marks it, and hides what splitbrain writes there from git and pytest.

Rules
-----
1. The marker says that a directory began as a store. It is no hidden file, because CI artifacts drop those.
2. The .gitignore lists splitbrain's names, so foreign files stay visible. It is never rewritten.
3. A store of an earlier release gets neither file, because its user may commit it on purpose.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from splitbrain.harness.store import file_locks, ownership, paths
from splitbrain.harness.store.errors import make_unwritable_error
from splitbrain.harness.store.ownership import MARKER, SIGNATURE

GITIGNORE = ".gitignore"

_DIGIT = "[0-9]"
_STAMP = f"{_DIGIT * 8}T{_DIGIT * 6}*"
_TEMPORARY = f".*{paths.TEMPORARY_SUFFIX}"
_IGNORED_IN_SUBDIRECTORY = (_STAMP, ownership.LATEST, _TEMPORARY)
_IGNORED_IN_PLACES = ("lock", "*-????????.json")
_IGNORED = (
    *(MARKER, ownership.LATEST, _TEMPORARY, "survey.json", "survey.md", "kept/keep-*/lock"),
    *ownership.PAGES,
    *ownership.RUN_SUMMARIES,
    *(f"*/{pattern}" for pattern in _IGNORED_IN_SUBDIRECTORY),
    *(f"{ownership.PLACES}/{pattern}" for pattern in _IGNORED_IN_PLACES),
)


def prepare_store(root: Path) -> None:
    """Create the store if it is new. Call this before writing into it. Raises OSError."""
    root.mkdir(parents=True, exist_ok=True)
    if not ownership.is_marked(root):
        if ownership.has_results(root):
            return
        if not ownership.is_shared(root):
            _create_signed(root / MARKER, ["This directory holds results. `splitbrain clean` deletes them."])
    if not _has_foreign_ignore_rules(root):
        _hide_from_git(root, _IGNORED)


def prepare_subdirectory(directory: Path) -> None:
    """Create the directory of a test, of nights or of places, and its store. Raises OSError."""
    root = directory.parent
    prepare_store(root)
    if directory.is_dir():
        return
    directory.mkdir(exist_ok=True)
    if _has_foreign_ignore_rules(root) and (ownership.is_marked(root) or ownership.is_shared(root)):
        is_places = directory.name == ownership.PLACES
        _hide_from_git(directory, _IGNORED_IN_PLACES if is_places else _IGNORED_IN_SUBDIRECTORY)


def hide_from_pytest(directory: Path) -> None:
    """Make pytest skip a run's directory unless it is named, even without our plugin. Raises OSError.

    pytest skips what looks like a virtual environment, which it tells by bin/activate before version 8.3.
    A conftest.py would shadow the project's own.
    """
    if ownership.is_run(directory.resolve()):
        for file in (directory / "pyvenv.cfg", directory / ownership.ACTIVATE):
            with suppress(FileExistsError):  # a foreign file has the name of the directory
                file.parent.mkdir(exist_ok=True)
                _create_signed(file, ["# This file makes a plain `pytest` skip the directory."])


@contextmanager
def open_scratch_directory(root: Path) -> Iterator[str]:
    """Yield a temporary directory in the store, which `clean` deletes after a kill. Raises StoreError."""
    with ExitStack() as stack:
        try:
            prepare_store(root)
            scratch = stack.enter_context(TemporaryDirectory(paths.TEMPORARY_SUFFIX, ".", root))
            file_locks.acquire(stack.enter_context(Path(scratch, "lock").open("wb")), seconds=1.0)
        except OSError as error:
            raise make_unwritable_error(root, error) from error
        yield scratch


def _has_foreign_ignore_rules(root: Path) -> bool:
    """Return whether the .gitignore is the project's. That of a repository's top directory always is."""
    file = root / GITIGNORE
    return os.path.lexists(root / ".git") or (os.path.lexists(file) and not ownership.is_own_file(file))


def _hide_from_git(directory: Path, patterns: Sequence[str]) -> None:
    if os.path.lexists(directory / GITIGNORE):
        return
    for parent in (directory, *ownership.list_directories(directory)):
        ownership.remove_copied_link(parent)
    lines = [f"/{pattern}" for pattern in (GITIGNORE, *patterns)]
    for path in (path for pattern in patterns for path in sorted(directory.glob(pattern))):
        if not (ownership.may_write(path) or ownership.is_run(path) or ownership.is_night(path)):
            literal = re.sub(r"[\\*?\[ ]", r"\\\g<0>", path.relative_to(directory).as_posix())
            lines.append("!/" + literal.replace("\n", "?"))
    _create_signed(directory / GITIGNORE, lines)


def _create_signed(path: Path, lines: Sequence[str]) -> None:
    """Write a file unless it exists. Parallel runs never see half of it."""
    if not os.path.lexists(path):
        paths.write_atomically(path, os.fsencode("\n".join([f"# {SIGNATURE}", *lines, ""])))
