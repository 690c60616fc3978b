"""The files that kernels are compiled from, as they were when this process loaded them.

Python does not tell which text of a file it has loaded. So the files are looked at before the first of them
is loaded, which is why the package `harness` imports this, and again whenever a module defines kernels. If
nothing was written in between, the module and all that it imports are as the files say.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path

SOURCES = (
    *("checkers", "harness/history", "harness/kernels/cache.py", "harness/verdict.py"),
    *("harness/faults/timeline.py", "harness/faults/kinds.py", "harness/limits.py", "harness/terminal.py"),
)
"""Files, and folders of files, that a kernel may get anything from."""

_ROOT = Path(__file__).parents[2]


def _files() -> list[Path]:
    """Those that can be imported: editors put locks and copies beside them."""
    paths = (_ROOT / source for source in SOURCES)
    found = (path.rglob("*.py") if path.is_dir() else [path] for path in paths)
    return sorted(file for files in found for file in files if not file.name.startswith("."))


def _stamp(file: Path) -> tuple[int, int, int] | None:
    """Another one whenever the file is written or replaced."""
    try:
        status = file.stat()
    except OSError:
        return None  # deleted a moment ago
    return status.st_mtime_ns, status.st_size, status.st_ino


def _stamps() -> dict[Path, tuple[int, int, int] | None]:
    return {file: _stamp(file) for file in _files()}


_AT_FIRST = _stamps()


def unchanged() -> bool:
    """Whether nothing was written since this process began to load the files."""
    return _stamps() == _AT_FIRST


_KERNEL = re.compile(r"^ *@njit", re.MULTILINE)
_IMPORT = re.compile(r"^ *from splitbrain\.([\w.]+) import (\((?:[^()#]|#.*\n)*\)|.*)", re.MULTILINE)


@cache
def digest(module: str | None = None) -> str:
    """Of what the files say that define kernels, and whatever these import, directly or not. That is what is
    loaded, as long as all files are `unchanged`.

    `module`: of this one alone, "splitbrain.checkers.online", and what it imports, if it is among the files.
    """
    texts = _texts()
    path = "" if module is None else module.removeprefix("splitbrain.").replace(".", "/")
    found = needed(texts, [name for name in (f"{path}.py", f"{path}/__init__.py") if name in texts])
    return hashlib.sha256(repr(sorted((name, texts[name]) for name in found)).encode()).hexdigest()


@cache
def _texts() -> Mapping[str, str]:
    return {
        file.relative_to(_ROOT).as_posix(): file.read_text(errors="replace")
        for file in _AT_FIRST
        if file.exists()
    }


def needed(texts: Mapping[str, str], first: Sequence[str] = ()) -> set[str]:
    """Which of these files are the first ones, or else have kernels, and whatever they import."""
    found: set[str] = set()
    left = [*first] or [name for name, text in texts.items() if _KERNEL.search(text)]
    while left:
        name = left.pop()
        if name not in found:
            found.add(name)
            for module, names in _IMPORT.findall(texts[name]):
                for imported in (module, *(f"{module}.{one}" for one in re.findall(r"\w+", names))):
                    path = imported.replace(".", "/")
                    left += {f"{path}.py", f"{path}/__init__.py"} & texts.keys()
    return found
