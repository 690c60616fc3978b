"""Finds the modules in and near a trusted file's directory. The user's own import path is searched first."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from splitbrain.harness import limits, portable, registry
from splitbrain.harness.records.spec import BaseSpec
from splitbrain.harness.store import checkouts
from splitbrain.harness.support.text_files import UnsupportedEncoding, read_text
from splitbrain.harness.trust.modules import guess_archive_roots


def list_search_directories(file: Path) -> list[Path]:
    """Return the directories near `file` in which to look for the user's modules, nearest first.

    `file` is a scenario, a report or a stored run, which may name a class as `module:Class`.
    """
    path = file.resolve()
    directory = path if path.is_dir() else path.parent
    around = guess_archive_roots(directory)
    # A project keeps its modules next to its store and to a sweep's failures.
    is_in_project = len(around) > 2 or directory.name == "failures"
    near = [*around, around[-1].parent] if is_in_project else around
    if path.suffix == ".image":  # its header is not read before it is unpacked
        near += checkouts.iter_enclosing(directory)
    return [*dict.fromkeys([*_read_module_directories(path), *near])]


class _NamedClasses(BaseSpec, frozen=True, kw_only=True):
    workload: str = ""
    world: str = "sim"
    nemesis: str = ""
    own_kinds: tuple[str, ...] = ()


def _read_module_directories(path: Path) -> list[Path]:
    """Return the directories in this checkout from which a scenario or a run has imported its classes."""
    file = path / "test.json" if path.is_dir() else path
    if file.suffix == ".json" and os.path.isfile(file):
        # The file's own reader reports what is wrong with it.
        with suppress(
            OSError,
            ValueError,
            RecursionError,
            UnsupportedEncoding,
            limits.LimitExceeded,
            limits.InvalidSetting,
            msgspec.MsgspecError,
        ):
            named = msgspec.json.decode(read_text(file, limits.SCENARIO_SIZE), type=_NamedClasses)
            if named.origin and named.origin.modules:
                return portable.list_module_directories(portable.resolve(named, file.parent))
    return []


def find_module_directory(module: str, file: Path) -> Path | None:
    """Return the directory near `file` that contains the module or its package, or None. Imports nothing."""
    top = module.partition(".")[0]
    names = (f"{top}.py", f"{top}/__init__.py") if top.isidentifier() else ()
    return next(
        (one for one in list_search_directories(file) for name in names if os.path.isfile(one / name)), None
    )


@contextmanager
def allow_imports_near_file(file: Path, *, is_trusted: bool) -> Iterator[None]:
    """Within the block, allow adapters to be imported from the directories near `file`, if it is trusted."""
    with registry.extend_module_search_path(list_search_directories(file) if is_trusted else []):
        yield


def build_pythonpath_prefix(file: Path) -> list[str]:
    """Return the `["env", "PYTHONPATH=..."]` to put before a suggested `splitbrain` command on `file`.

    This process may have imported the user's modules from directories that the suggested command would not
    search. The prefix adds those directories. If there are none, the result is `[]`.
    """
    missed = [
        str(one)
        for one in registry.list_used_search_directories()
        if one not in list_search_directories(file)
    ]
    own = filter(None, [os.environ.get("PYTHONPATH")])
    return ["env", f"PYTHONPATH={os.pathsep.join([*own, *missed])}"] if missed else []
