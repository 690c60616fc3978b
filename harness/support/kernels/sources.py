"""Digests of the source files from which kernels are compiled.

Python does not record which version of a file it loaded. So this module stats the files before the first of
them is imported, which is why the `harness` package imports it, and again when a module's kernels are loaded.
If no file changed in between, the loaded modules match the files.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path

SOURCES = (
    "checkers",
    "harness/errors.py",
    "harness/faults/kinds",
    "harness/faults/members.py",
    "harness/faults/operations.py",
    "harness/faults/replayed.py",
    "harness/faults/timeline.py",
    "harness/history",
    "harness/limits.py",
    "harness/records/availability.py",
    "harness/records/checker.py",
    "harness/records/losable_nodes.py",
    "harness/records/options.py",
    "harness/support/import_path.py",
    "harness/support/kernels",
    "harness/support/terminal.py",
    "harness/verdict.py",
)
"""The files and directories that a kernel may depend on."""

_ROOT = Path(__file__).parents[3]


def _list_source_files() -> list[Path]:
    """Return the Python files under `SOURCES`, without the hidden lock and backup files of editors."""
    paths = (_ROOT / source for source in SOURCES)
    found = (path.rglob("*.py") if path.is_dir() else [path] for path in paths)
    return sorted(file for files in found for file in files if not file.name.startswith("."))


def _read_file_metadata(file: Path) -> tuple[int, int, int] | None:
    """Return a file's modification time, size and inode, or None if it is missing."""
    try:
        status = file.stat()
    except OSError:
        return None  # deleted since it was listed
    return status.st_mtime_ns, status.st_size, status.st_ino


def _read_metadata_of_sources() -> dict[Path, tuple[int, int, int] | None]:
    return {file: _read_file_metadata(file) for file in _list_source_files()}


_STAMPS_AT_IMPORT = _read_metadata_of_sources()


def are_sources_unchanged() -> bool:
    """Return whether no source file has changed since this module was imported."""
    return _read_metadata_of_sources() == _STAMPS_AT_IMPORT


_KERNEL = re.compile(r"^ *@njit", re.MULTILINE)
_IMPORT = re.compile(r"^ *from splitbrain\.([\w.]+) import (\((?:[^()#]|#.*\n)*\)|.*)", re.MULTILINE)


@cache
def hash_kernel_sources(module: str | None = None) -> str:
    """Return a hash of the source files that define Numba functions, and of the files that they import.

    If `module` is given, such as "splitbrain.checkers.linearizability.online", only that file and its imports
    count. The hash describes the loaded code as long as `are_sources_unchanged()` is true.
    """
    texts = _read_sources()
    path = "" if module is None else module.removeprefix("splitbrain.").replace(".", "/")
    found = find_transitive_imports(
        texts, [name for name in (f"{path}.py", f"{path}/__init__.py") if name in texts]
    )
    return hashlib.sha256(repr(sorted((name, texts[name]) for name in found)).encode()).hexdigest()


@cache
def _read_sources() -> Mapping[str, str]:
    return {
        file.relative_to(_ROOT).as_posix(): file.read_text(errors="replace")
        for file in _STAMPS_AT_IMPORT
        if file.exists()
    }


def find_transitive_imports(source_by_path: Mapping[str, str], roots: Sequence[str] = ()) -> set[str]:
    """Return the source files in `roots`, and all files that they import directly or indirectly.

    `source_by_path` maps each file's relative path to its source code. If `roots` is empty, start from all
    files that define Numba functions.
    """
    found: set[str] = set()
    left = [*roots] or [name for name, text in source_by_path.items() if _KERNEL.search(text)]
    while left:
        name = left.pop()
        if name not in found:
            found.add(name)
            for module, names in _IMPORT.findall(source_by_path[name]):
                for imported in (module, *(f"{module}.{one}" for one in re.findall(r"\w+", names))):
                    path = imported.replace(".", "/")
                    left += {f"{path}.py", f"{path}/__init__.py"} & source_by_path.keys()
    return found
