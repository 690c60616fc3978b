"""Finds the pages of a store's index that are out of date, and rewrites them."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from splitbrain.harness import store
from splitbrain.harness.reading.index import digests, nights, unstarted
from splitbrain.harness.store import StoreError, marking, ownership, paths
from splitbrain.harness.store.errors import format_error_without_store_hint
from splitbrain.harness.store.night_files import write_public_records

if TYPE_CHECKING:
    from splitbrain.harness.reading.index.nights import StoreSnapshot
    from splitbrain.harness.reading.index.view import NightView


JUNIT = "junit.xml"
SUMMARY = "summary.md"

_REPORT_LINK = re.compile(r'href="\.\./\.\./([^"]+)/report\.html"')
_CONCURRENT_NIGHTS_MAX = 3
"""How many nights may have been running when the last one began."""
_RECENT_PAGES = 30
"""How many of the latest nights get a page if they lack one, as after stores were merged."""


def update(root: Path, *, again: bool = False) -> Path:
    """Add new runs to the store's index, and rewrite the HTML pages that they affect. Raises StoreError.

    Return the path of the store's main page, which shows the last night. With `again`, rewrite the pages of
    all recent nights, as is needed after reports were deleted. A foreign file is never replaced.
    """
    with suppress(OSError):  # opening the summaries reports it
        if root.is_dir():
            marking.prepare_store(root)
    with digests.open_locked_summary_file(root) as kept:
        seen = nights.read_store(root, kept)
        try:
            _write_pages(seen, _list_nights_with_stale_pages(seen, again))
        except OSError as error:
            raise store.make_unwritable_error(root, error) from error
    if seen.nights and not ownership.may_write(root / nights.PAGE):
        return root / nights.FOLDER / seen.nights[-1].name / nights.PAGE
    return root / nights.PAGE


def exists(root: Path) -> bool:
    """Return whether the store has an index."""
    return ownership.find_run_summaries(root).is_file()


def update_or_print_error(root: Path, terminal: TextIO, *, again: bool = False) -> None:
    """Update the store's index like `update`, but print any error to `terminal` instead of raising it.

    Call it after a run, whose outcome must not be lost to an error in the index.
    """
    try:
        update(root, again=again)
    except StoreError as error:
        terminal.write(f"splitbrain: no index: {format_error_without_store_hint(error)}\n")
    except Exception as error:  # no error may hide the run's outcome
        terminal.write(f"splitbrain: no index of {root}: {type(error).__name__}: {error}\n")


def _list_nights_with_stale_pages(snapshot: StoreSnapshot, again: bool) -> Sequence[str]:
    """Return the names of the recent nights whose HTML pages must be rewritten.

    A page is stale if it is missing, or if its night has new runs or a changed night.json. The last night is
    always included, and with `again` all recent nights are, as is any older page that links to a
    deleted run.
    """
    late = [night.name for night in snapshot.nights[-_RECENT_PAGES:]]
    # A killed night could not update its page, so the first run of the next night does.
    before = late[-_CONCURRENT_NIGHTS_MAX:] if late and late[-1] not in snapshot.pages else late[-1:]
    older = [night.name for night in snapshot.nights[:-_RECENT_PAGES]] if again else []
    return [name for name in older if _has_dead_link(snapshot, name)] + [
        name
        for name in late
        if again
        or name in snapshot.new
        or name not in snapshot.pages
        or name in before
        or _is_page_older_than_record(snapshot.root, name)
    ]


def _has_dead_link(snapshot: StoreSnapshot, night: str) -> bool:
    if night not in snapshot.pages:
        return False
    page = paths.require_safe_path(snapshot.root / nights.FOLDER / night / nights.PAGE)
    runs = _REPORT_LINK.findall(page.read_text(encoding="utf-8", errors="replace"))
    return not snapshot.there.issuperset(runs)


def _is_page_older_than_record(root: Path, night: str) -> bool:
    folder = root / nights.FOLDER / night
    try:
        return (folder / "night.json").stat().st_mtime_ns > (folder / nights.PAGE).stat().st_mtime_ns
    except FileNotFoundError:
        return False


def _write_pages(snapshot: StoreSnapshot, names: Sequence[str]) -> None:
    from splitbrain.harness.reading.index.view import build_night_view

    folders = [snapshot.root / nights.FOLDER / name for name in names]
    for folder in folders:
        store.check_directory_formats(paths.require_safe_path(folder))
    for folder in folders:
        marking.prepare_subdirectory(folder.parent)
        folder.mkdir(exist_ok=True)
        write_public_records(folder)
    snapshot = snapshot.copy_with_night_pages(names)
    for name, folder in zip(names[:-1], folders, strict=False):
        _write_night_files(folder, build_night_view(snapshot, name), is_night_directory=True)
    last = build_night_view(snapshot)
    for folder in folders[-1:]:
        _write_night_files(folder, last, is_night_directory=True)
    if not unstarted.has_notice(snapshot.root):
        _write_night_files(snapshot.root, last, is_night_directory=False)


def _write_night_files(folder: Path, view: NightView, *, is_night_directory: bool) -> None:
    # Imported here: templates take longer than a command line should take to start.
    from splitbrain.harness.reading.index import junit, summary
    from splitbrain.harness.reading.index.page import render_night_page

    ownership.write_page(folder / JUNIT, junit.format_junit(view))
    ownership.write_page(folder / SUMMARY, summary.format_markdown(view, within=is_night_directory))
    ownership.write_page(folder / nights.PAGE, render_night_page(view, within=is_night_directory))
