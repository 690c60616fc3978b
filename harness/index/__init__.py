"""The index of a store: one page a night, written after each run, and what CI systems read beside it.

    store/index.html            the last night (`harness.index.page`)
    store/junit.xml             the same for CI systems, and
    store/summary.md            for a pull request
    store/nights/<night>/       the same three for each night, as it was known then
    store/runs.jsonl            what all of it is made of (`harness.index.digests`)

Rules
-----
1. Everything is made of the store alone, and can be deleted: `splitbrain index` makes it again.
2. Several runs may end at once: each waits for its turn, so that the last one that writes has seen them all.
   Each file is replaced as a whole.
3. A page is files and links that are relative: wherever the store is put, it can be read.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from splitbrain.harness import store
from splitbrain.harness.index import digests, nights
from splitbrain.harness.store import StoreError, formats, paths
from splitbrain.harness.store.errors import describe_in_place

if TYPE_CHECKING:
    from splitbrain.harness.index.nights import Store
    from splitbrain.harness.index.view import View

__all__ = ["exists", "refresh", "update"]

JUNIT = "junit.xml"
SUMMARY = "summary.md"

_SIDE_BY_SIDE = 3
"""So many nights may have been going on when the last one began."""
_PAGES_KEPT_UP = 30
"""The last nights, which get a page if they have none, as in a store that was put together of several."""


def update(root: Path, *, again: bool = False) -> Path:
    """Read what was judged since, and write the pages that it changes. Returns that of the last night.

    `again`: those of all late nights, as after reports were deleted. Raises StoreError.
    """
    with digests.opened(root) as kept:
        seen = nights.look(root, kept)
        try:
            _write(seen, _stale(seen, again))
        except OSError as error:
            raise store.unwritable(root, error) from error
    return root / nights.PAGE


def exists(root: Path) -> bool:
    """Whether this is a store that has an index."""
    return (root / digests.FILE).is_file()


def refresh(root: Path, terminal: TextIO, *, again: bool = False) -> None:
    """`update` after a run: whatever is wrong with the store is told, and changes nothing of the run."""
    try:
        update(root, again=again)
    except StoreError as error:
        terminal.write(f"splitbrain: no index: {describe_in_place(error)}\n")
    except Exception as error:  # whatever it is, the run is over, and its outcome must be told
        terminal.write(f"splitbrain: no index of {root}: {type(error).__name__}: {error}\n")


def _stale(seen: Store, again: bool) -> Sequence[str]:
    """The nights whose pages do not say all: those with new runs, the last one, which may go on, and those
    whose record was written since."""
    late = [night.name for night in seen.nights[-_PAGES_KEPT_UP:]]
    # A night that was killed has written nothing since: the first run of the next one tells.
    before = late[-_SIDE_BY_SIDE:] if late and late[-1] not in seen.pages else late[-1:]
    return [
        name
        for name in late
        if again or name in seen.new or name not in seen.pages or name in before or _is_old(seen.root, name)
    ]


def _is_old(root: Path, night: str) -> bool:
    folder = root / nights.FOLDER / night
    try:
        return (folder / "night.json").stat().st_mtime_ns > (folder / nights.PAGE).stat().st_mtime_ns
    except FileNotFoundError:
        return False


def _write(seen: Store, names: Sequence[str]) -> None:
    from splitbrain.harness.index.view import view

    folders = [seen.root / nights.FOLDER / name for name in names]
    for folder in folders:
        formats.check_directory(paths.check(folder))
    for folder in folders:
        folder.mkdir(parents=True, exist_ok=True)
    seen = seen.with_pages(names)
    for name, folder in zip(names[:-1], folders, strict=False):
        _write_into(folder, view(seen, name), within=True)
    last = view(seen)
    for folder in folders[-1:]:
        _write_into(folder, last, within=True)
    _write_into(seen.root, last, within=False)


def _write_into(folder: Path, shown: View, *, within: bool) -> None:
    # Imported here: templates take longer than a command line should take to start.
    from splitbrain.harness.index import junit, summary
    from splitbrain.harness.index.page import page
    from splitbrain.harness.report import pages

    pages.write(folder / JUNIT, junit.text(shown))
    pages.write(folder / SUMMARY, summary.text(shown))
    pages.write(folder / nights.PAGE, page(shown, within=within))
