"""Finds the files of Python packages on this machine, for nodes that have a file system of their own."""

from __future__ import annotations

import functools
import importlib.metadata
import importlib.util
import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from importlib.metadata import Distribution
from pathlib import Path

from splitbrain.harness.worlds import SetupError

File = tuple[str, str]
"""A file's path on this machine, and its path relative to an entry of `sys.path`."""


@dataclass(frozen=True)
class Package:
    """An importable top-level package or module."""

    name: str
    distribution: Distribution | None
    """The distribution that installed the files. None for an editable install or a plain directory."""
    files: Sequence[File]


def find_package(name: str) -> Package | None:
    """Return the package with this import name; None if it is missing or in the standard library."""
    spec = importlib.util.find_spec(name)
    if spec is None or name in sys.stdlib_module_names:
        return None
    # A namespace package may be in several directories.
    places = [Path(place) for place in spec.submodule_search_locations or [spec.origin or name]]
    for provider in _map_import_names_to_distributions().get(name, ()):
        distribution = importlib.metadata.distribution(provider)
        files = list(list_installed_files(distribution))
        # An editable install lists only a pointer to its sources.
        if any(Path(path).is_relative_to(place) for place in places for path, _ in files):
            return Package(name, distribution, files)
    files = [
        (str(path), str(path.relative_to(place.parent)))
        for place in places
        for path in ([place] if place.is_file() else sorted(place.rglob("*")))
        if path.is_file() and path.parent.name != "__pycache__"
    ]
    return Package(name, None, files)


def find_required_packages(names: Iterable[str]) -> list[Package]:
    """Look up installed packages by import name, skipping those of the standard library.

    Raises SetupError if a package is not installed.
    """
    found = []
    for name in dict.fromkeys(one.partition(".")[0] for one in names):
        if package := find_package(name):
            found.append(package)
        elif name not in sys.stdlib_module_names:
            raise SetupError(
                f"the system's `packages` lists {name!r}, which {sys.executable} cannot import: install it "
                "there, or correct the import name"
            )
    return found


def list_files_with_dependencies(packages: Sequence[Package]) -> list[File]:
    """Return the files of the packages, and of the installed distributions that they require."""
    files = {file for package in packages for file in package.files}
    pending = [package.distribution for package in packages if package.distribution is not None]
    seen = {distribution.name for distribution in pending}
    while pending:
        for needed in _list_dependencies(pending.pop()):
            if needed.name not in seen:
                seen.add(needed.name)
                pending.append(needed)
                files.update(list_installed_files(needed))
    return sorted(files)


def _list_dependencies(distribution: Distribution) -> Iterator[Distribution]:
    for requirement in distribution.requires or ():
        if not re.search(r"\bextra *==", requirement):
            try:
                yield importlib.metadata.distribution(re.split(r"[^\w.-]", requirement, maxsplit=1)[0])
            except importlib.metadata.PackageNotFoundError:
                continue  # it is for another platform


def list_installed_files(distribution: Distribution) -> Iterator[File]:
    """Yield an (absolute path, relative path) pair for each file of an installed Python distribution.

    Files outside its site-packages directory, such as command-line scripts, are skipped.
    """
    for file in distribution.files or ():
        path = str(distribution.locate_file(file))
        if ".." not in file.parts and os.path.isfile(path):
            yield path, str(file)


@functools.cache
def _map_import_names_to_distributions() -> Mapping[str, list[str]]:
    """Return the names of the distributions that provide each import name."""
    return importlib.metadata.packages_distributions()
