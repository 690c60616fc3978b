"""Chooses the default store, and tells the user where foreign files are in the way.

The default is `splitbrain-store` if `store` has source files and no results, and then stays so. A foreign
index.html, summary.md, junit.xml or `latest` is not replaced: the command says so, and the pages are still in
the night's own directory. Beside a foreign runs.jsonl, the index uses splitbrain-runs.jsonl.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from splitbrain.harness.store import ownership

USUAL, ALTERNATIVE = "store", "splitbrain-store"

_OUTPUT_SUFFIXES = {
    *("", ".log", ".out", ".err", ".stdout", ".stderr", ".txt", ".pid"),
    *(".json", ".jsonl", ".ndjson", ".edn", ".xml", ".html", ".md", ".csv", ".tsv", ".tap", ".png", ".svg"),
    *(".gz", ".tgz", ".xz", ".zst", ".tar", ".zip"),
}
_LOG_OR_README = re.compile(r".*\.log[-._][-\d].*|readme\b.*")
_SOURCE_NAMES = {"makefile", "dockerfile", "package.json", "pom.xml", "index.html", "test.json"}
"""A project's files that have the suffix of a result. The last two would also be in the store's way."""

_default_store: Path | None = None


def set_default_store(root: Path) -> None:
    """Make `root` the default store of this process, whatever its working directory."""
    global _default_store
    _default_store = root


def find_default_store(project: Path = Path()) -> Path:
    """Return the store of a command that runs in `project` without `--store`. Nothing is written.

    Only a project's sources move the store. A job that keeps its log there expects the results beside it,
    unless they have moved already. The choice stays the same once it has results, even if `--store=store` is
    used in between.
    """
    if _default_store is not None:
        return _default_store
    usual = project / USUAL
    other, number = project / ALTERNATIVE, 1
    if _is_available(usual):
        return usual
    if not os.path.exists(other) and (ownership.has_results(usual) or _has_only_output(usual)):
        return usual
    while not (_is_available(other) or ownership.has_results(other)):
        number += 1
        other = project / f"{ALTERNATIVE}-{number}"
    return usual if not os.path.exists(other) and ownership.has_results(usual) else other


def _is_available(root: Path) -> bool:
    if not os.path.isdir(root):
        return not os.path.lexists(root)
    return ownership.is_marked(root) or not ownership.is_shared(root)


def _has_only_output(directory: Path) -> bool:
    """Return whether the foreign files in a directory are all hidden files, logs, results or a README."""
    return os.path.isdir(directory) and all(map(_is_output, ownership.iter_foreign_files(directory)))


def _is_output(path: Path) -> bool:
    name = path.name.lower()
    has_output_suffix = path.suffix.lower() in _OUTPUT_SUFFIXES and name not in _SOURCE_NAMES
    return has_output_suffix or _LOG_OR_README.fullmatch(name) is not None


def is_unused_alternative(root: Path) -> bool:
    """Return whether `root` stands in for a project's own store/, and no run has created it yet."""
    return root.name != USUAL and not os.path.lexists(root) and root == find_default_store()


def explain_default_store(default: Path) -> list[str]:
    """Return a notice if the result of `find_default_store` is not the usual directory."""
    if default.name == USUAL or default == _default_store:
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
