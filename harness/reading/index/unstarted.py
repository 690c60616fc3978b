"""Replaces a store's main page, summary and JUnit file, so that no earlier night passes for today's.

Rules
-----
1. The notice is written before the night's options are parsed, so that it outlasts any error or kill.
2. It stays until the night begins or the store gets a later run, even if the index is rebuilt.
3. The earlier night keeps the three files in its own directory.
4. No store is created, and the pages of a night that is running are left alone.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from splitbrain.harness.store import night_files, ownership
from splitbrain.harness.support.terminal import make_lines_printable

HEADLINE = "The night did not start"

_HERE = Path(__file__).parent
_PAGE = "index.html"
_LAST_RESULT = re.compile(rb'<meta name="last-result" content="([0-9T-]*)">')


def write_notice(root: Path, reason: str = "") -> None:
    """Say that the night did not start. A file that cannot be written, as on a full disk, is deleted."""
    files = [root / name for name in ownership.PAGES]
    if not any(map(ownership.is_own_file, files)) and not ownership.has_results(root):
        return
    with suppress(OSError):
        if any(map(night_files.is_running, ownership.list_nights(root)[-1:])):
            return
    for file in files:
        with suppress(OSError):
            ownership.remove_file(file)
    texts = _format_files(root, make_lines_printable(reason) or "See the output of its command.")
    for file in files:
        with suppress(OSError):
            ownership.write_page(file, texts[file.name])


def withdraw_notice(root: Path) -> None:
    """Let the next update of the index replace the notice."""
    if _read_last_result(root) is not None:
        with suppress(OSError):
            ownership.remove_file(root / _PAGE)


def has_notice(root: Path) -> bool:
    """Return whether the store shows a notice, and no run or night has followed it."""
    noted = _read_last_result(root)
    return noted is not None and _find_last_result(root) <= noted


def _read_last_result(root: Path) -> str | None:
    with suppress(OSError):
        if ownership.is_own_file(root / _PAGE) and (
            found := _LAST_RESULT.search((root / _PAGE).read_bytes())
        ):
            return found[1].decode()
    return None


def _find_last_result(root: Path) -> str:
    return max((path.name for path in (*ownership.iter_runs(root), *ownership.list_nights(root))), default="")


def _format_files(root: Path, reason: str) -> dict[str, str]:
    # Imported here: templates take longer than a command line should take to start.
    from splitbrain.harness.reading.index import junit, summary
    from splitbrain.harness.reading.report import pages

    now = datetime.now().astimezone()
    date = f"Night of {now:%Y-%m-%d %H:%M}"
    earlier = [folder / _PAGE for folder in ownership.list_nights(root) if (folder / _PAGE).exists()]
    page = pages.render(
        _HERE / "unstarted.html",
        {},
        _HERE / "page.css",
        word=HEADLINE,
        date=date,
        reason=reason,
        last_result=_find_last_result(root),
        earlier=earlier[-1].relative_to(root).as_posix() if earlier else "",
    )
    return {
        _PAGE: page,
        "summary.md": f"### ❌ {HEADLINE}\n\n{summary.escape_markdown(reason)}\n\n{date}.\n",
        "junit.xml": junit.format_error(f"{HEADLINE}. {reason}", now),
    }
