"""Chooses the default store, and tells the user where foreign files are in the way."""

from __future__ import annotations

import os
from pathlib import Path

from splitbrain.harness.store import ownership

USUAL, ALTERNATIVE = "store", "splitbrain-store"


def find_default_store(project: Path = Path()) -> Path:
    """Return the store of a command that runs in `project` without `--store`. Nothing is written.

    The choice stays the same once it has results, even if `--store=store` is used in between.
    """
    usual = project / USUAL
    other, number = project / ALTERNATIVE, 1
    if (not os.path.exists(other) and ownership.has_results(usual)) or _is_available(usual):
        return usual
    while not (_is_available(other) or ownership.has_results(other)):
        number += 1
        other = project / f"{ALTERNATIVE}-{number}"
    return usual if not os.path.exists(other) and ownership.has_results(usual) else other


def _is_available(root: Path) -> bool:
    if not os.path.isdir(root):
        return not os.path.lexists(root)
    return ownership.is_marked(root) or not ownership.is_shared(root)


def is_unused_alternative(root: Path) -> bool:
    """Return whether `root` stands in for a project's own store/, and no run has created it yet."""
    return root.name != USUAL and not os.path.lexists(root) and root == find_default_store()


def explain_default_store(default: Path) -> list[str]:
    """Return a notice if the result of `find_default_store` is not the usual directory."""
    if default.name == USUAL:
        return []
    return [f"{USUAL}/ has files that splitbrain did not make, so the results are in {default}/"]


def explain_blocked_files(root: Path) -> list[str]:
    """Return a notice for each page or link of the store whose name a foreign file has."""
    if not ownership.has_results(root) and not os.path.exists(ownership.find_run_summaries(root)):
        return []
    pages = [
        folder / name for folder in (root, *ownership.list_nights(root)[-1:]) for name in ownership.PAGES
    ]
    return [
        f"{path} was not written, because splitbrain did not make the file that is there; move it, or use "
        "another store"
        for path in (*pages, root / ownership.LATEST)
        if not ownership.may_write(path)
    ]
