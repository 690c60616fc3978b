"""Decides whether a module that a file names is one of the user's own adapters, without importing it.

Rules
-----
1. The module did not arrive with the file. It is not in a package or a stored run that contains the file.
   The current directory is not searched if the file, its run or its store's runs lie directly in it.
2. The module is an adapter: it imports splitbrain, directly or through other modules. Importing any other
   module could do harm, as `antigravity` and a user's `deploy.py` show.
"""

from __future__ import annotations

import ast
import importlib.util
import os
import re
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path

_MODULES_MAX = 100
"""How many modules are read in the search for an import of splitbrain."""
_STAMP = re.compile(r"\d{8}T\d{6}(-\d+)?")

_is_predicting = False


@dataclass(frozen=True, slots=True)
class ModuleLocation:
    """The location of a module and of its parent packages, found without importing them."""

    name: str
    specs: tuple[ModuleSpec, ...]
    """The module's packages, outermost first, and then the module. It ends at the first missing one."""
    needs_current_directory: bool = False

    @property
    def is_fully_resolved(self) -> bool:
        return len(self.specs) == self.name.count(".") + 1

    @property
    def files(self) -> list[Path]:
        return [Path(spec.origin) for spec in self.specs if spec.has_location and spec.origin]


def locate_module(name: str) -> ModuleLocation | None:
    """Locate the module `name` without importing it, searching where `registry.import_class` would.

    Return None if even its outermost package is missing.
    """
    found = ModuleLocation(name, tuple(_find_module_and_package_specs(name)))
    if not found.is_fully_resolved:
        sys.path.append(os.getcwd())
        try:
            here = ModuleLocation(
                name, tuple(_find_module_and_package_specs(name)), needs_current_directory=True
            )
        finally:
            sys.path.pop()
        found = here if len(here.specs) > len(found.specs) else found
    return found if found.specs or name in sys.modules else None


@contextmanager
def assume_fresh_import_state() -> Iterator[None]:
    """Within the block, make the trust checks decide as they would in a newly started process.

    They then ignore which modules are already imported, and which directories were added to `sys.path`.
    """
    global _is_predicting
    before, _is_predicting = _is_predicting, True
    try:
        yield
    finally:
        _is_predicting = before


def explain_import_refusal(found: ModuleLocation, file: Path) -> str | None:
    """Return the reason why the untrusted `file` may not import the module, or None if it may."""
    parts = found.name.split(".")
    if parts[0] in sys.stdlib_module_names or "__main__" in parts:
        return "is not an adapter"
    is_loaded = found.name in sys.modules and not _is_predicting
    if is_loaded or parts[0] == "splitbrain":
        return None
    for source in found.files:
        if _may_come_from_same_archive(file, source, found):
            return f"would import {source}, which may have arrived with the file"
    if not found.is_fully_resolved:
        return "names a module that does not exist"
    if not _imports_splitbrain_transitively(found):
        return "is not an adapter, because its module does not import splitbrain"
    return None


def _find_module_and_package_specs(name: str) -> Iterator[ModuleSpec]:
    top, *rest = parts = name.split(".")
    if not all(parts):
        return
    try:
        spec = importlib.util.find_spec(top)  # for a dotted name, this would import the packages
        for part in rest:
            if spec is None:
                return
            yield spec
            spec = PathFinder.find_spec(part, list(spec.submodule_search_locations or ()))
    except (ImportError, ValueError, OSError):
        return
    if spec is not None:
        yield spec


# --- Rule 1 -------------------------------------------------------------------------------------------------


def _may_come_from_same_archive(file: Path, source: Path, found: ModuleLocation) -> bool:
    source = Path(os.path.abspath(source))
    depth = len(found.specs) if found.specs[-1].submodule_search_locations else len(found.specs) - 1
    root = Path(os.path.abspath(found.files[-1])).parents[min(depth, len(found.files[-1].parents) - 1)]
    package = root / found.name.partition(".")[0]
    here = Path.cwd()
    # Python puts the current directory first for `-m` and `-c`. Anywhere else, the user has put it there.
    chosen = (
        filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep)) if _is_predicting else sys.path[1:]
    )
    is_implicit = root == here and here not in (Path(entry).resolve() for entry in chosen)
    if (source.parent / "test.json").exists() and (source.parent / "history.jsonl").exists():
        return True
    for directory in {Path(os.path.abspath(file)).parent, file.parent.resolve(), file.resolve().parent}:
        if is_implicit and here in guess_archive_roots(directory):
            return True
        if directory.is_relative_to(package) and (root == here or source.is_relative_to(directory)):
            return True
    return False


def guess_archive_roots(directory: Path) -> list[Path]:
    """Guess the root directories of the archive from which the files in `directory` may have been unpacked.

    The first candidate is `directory` itself. If it holds a stored run or night, its parent is a candidate
    too. If its name is also a timestamp, as in a store, so is its grandparent.
    """
    if not any((directory / name).exists() for name in ("test.json", "night.json")):
        return [directory]
    is_in_store = _STAMP.fullmatch(directory.name) is not None
    return [directory, *directory.parents[: 2 if is_in_store else 1]]


# --- Rule 2 -------------------------------------------------------------------------------------------------


def _imports_splitbrain_transitively(start: ModuleLocation) -> bool:
    waiting, seen = deque([start]), {start.name}
    for _ in range(_MODULES_MAX):
        if not waiting:
            break
        for name in _list_imported_names(waiting.popleft()):
            top = name.partition(".")[0]
            if top == "splitbrain":
                return True
            if name not in seen and top not in sys.stdlib_module_names:
                seen.add(name)
                if (found := locate_module(name)) is not None and found.is_fully_resolved:
                    waiting.append(found)
    return False


def _list_imported_names(found: ModuleLocation) -> Iterator[str]:
    """Yield the absolute names of everything that the module's source imports.

    `from a import b` yields both "a" and "a.b", although `b` may not be a module.
    """
    spec = found.specs[-1]
    try:
        tree = ast.parse(Path(spec.origin or "").read_bytes())
    except (OSError, SyntaxError, ValueError, RecursionError):
        return
    package = found.name.split(".")[: None if spec.submodule_search_locations else -1]
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) - node.level + 1] if node.level else []
            module = ".".join([*base, *filter(None, [node.module])])
            yield module
            yield from (f"{module}.{alias.name}" for alias in node.names)
