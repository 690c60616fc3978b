"""Chooses the files that a bisection may add to a commit that is older than the system file.

A wrong choice would test the newer program, so a doubtful file is withheld, and git skips that commit.

Rules
-----
1. The test's own files are those that the client, the load and the checks name, directly or through other
   missing files. A renamed file that they import is not one: the commit has its own version.
2. What the nodes' commands name is the program, even if a client uses it too.
3. A configuration file is no part of the program if it is not older than the system file. Nor is such a shell
   script if it starts a file that the commit has, and no missing code.
"""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from splitbrain.harness import limits
from splitbrain.harness.options import WrongOption
from splitbrain.harness.run.named_files import SETUP_SUFFIXES, list_named_paths
from splitbrain.harness.support.text_files import UnsupportedEncoding, read_text
from splitbrain.harness.systems.described.traffic import TrafficKeys

_CLIENT_KEYS = (*TrafficKeys.__struct_fields__, "leader", "version")
_CONTAINER_FILE = re.compile(r".*(Dockerfile|Containerfile).*|.*\.ya?ml|\.dockerignore")
_SHELL_SUFFIXES = (".sh", ".bash")


def uses_containers(system: Path) -> bool:
    return not _read_table(system).keys().isdisjoint(("compose", "manifests", "image"))


def list_borrowed_files(
    system: str, start: Path, checkout: Path, older: Collection[str], renamed: Collection[str]
) -> tuple[list[str], list[str]]:
    """Return the files to add to `checkout` from the tree `start`, and the missing ones that are withheld.

    `older` are the files that precede the system file. All names are relative to the trees' tops.
    """
    trees, table = _Trees(start, checkout, (start / system).parent), _read_table(start / system)
    clients = trees.find_named([table.pop(key, None) for key in _CLIENT_KEYS])
    program = trees.add_dependencies(trees.find_named(table), only_missing=False)
    if uses_containers(start / system):
        found = (path for path in start.rglob("*") if _CONTAINER_FILE.fullmatch(path.name))
        program |= {str(path.relative_to(start)) for path in found if path.is_file()}
    of_clients = trees.add_dependencies(clients, only_missing=True)
    permitted = (clients | of_clients.difference(renamed)) - program
    permitted.update(filter(trees.is_setup_file, program.difference(older, renamed)))
    missing = {*filter(trees.is_missing, program | of_clients)} - {system}
    return [system, *sorted(missing & permitted)], sorted(missing - permitted)


class _Trees:
    """The starting commit's files beside those of the commit under test."""

    def __init__(self, start: Path, checkout: Path, project: Path) -> None:
        self._start, self._checkout, self._project = start, checkout, project

    def is_missing(self, name: str) -> bool:
        return not os.path.lexists(self._checkout / name)

    def find_named(self, value: Any) -> set[str]:
        """Return the files that the texts in a part of the system file name."""
        return self._select_files(self._list_paths("\n".join(_iter_texts(value))))

    def add_dependencies(self, names: set[str], *, only_missing: bool) -> set[str]:
        found, waiting = {*names}, [*names]
        while waiting:
            name = waiting.pop()
            if self.is_missing(name) or not only_missing:
                new = self._select_files(self._list_paths(self._start / name)) - found
                found |= new
                waiting += new
        return found

    def is_setup_file(self, name: str) -> bool:
        path = self._start / name
        if path.suffix not in _SHELL_SUFFIXES:
            return path.suffix in SETUP_SUFFIXES or bool(_CONTAINER_FILE.fullmatch(path.name))
        code = [other for other in self._list_paths(path) if Path(other).suffix not in SETUP_SUFFIXES]
        starts_program = any(os.path.isfile(self._checkout / other) for other in code)
        return starts_program and not any(map(self.is_missing, self._select_files(code)))

    def _list_paths(self, source: str | Path) -> list[str]:
        named = (Path(os.path.normpath(path)) for path in list_named_paths(source, self._project))
        return [str(path.relative_to(self._start)) for path in named if path.is_relative_to(self._start)]

    def _select_files(self, names: list[str]) -> set[str]:
        return {name for name in names if os.path.isfile(self._start / name)}


def _read_table(system: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(read_text(system, limits.PLAN_SIZE))
    except (tomllib.TOMLDecodeError, UnsupportedEncoding, limits.LimitExceeded, RecursionError) as error:
        raise WrongOption(f"--bisect: {system.name} is damaged where the bisection began: {error}") from error


def _iter_texts(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _iter_texts(item)
