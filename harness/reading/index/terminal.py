"""Formats the end of a hunt or a night for a terminal: one screen, each red failure and each checklist."""

from __future__ import annotations

import textwrap
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import zip_longest
from pathlib import Path
from typing import Literal

from splitbrain.harness.reading.index import kept_notes
from splitbrain.harness.reading.index.listing import ListedFailure, Sighting
from splitbrain.harness.store import StoreError, read_results
from splitbrain.harness.store.coverage import format_hint
from splitbrain.harness.store.kept_tally import KeptTally
from splitbrain.harness.support.terminal import pluralize

WIDTH = 100
FAILURE_LINES = 10
_SCREEN_LINES = 18
"""What a screen of 24 lines leaves beside the command's own: the page, the outcome, and a fallback."""
_PASSING_LINES = 31
"""If the head, the notes and the tables need more, a table has only one line for a service's passes."""

Detail = Literal["all", "usual", "least"]
"""How much a table shows. Only "all" has a legend for ordinary cells, and "least" also folds the passes."""

Note = list[str]
"""Lines that are shown together or not at all."""


class Caveat(Note):
    """A note on something that was not tested. It is shown even if the screen is full."""


def wrap(text: str, lines_max: int | None = 1, indent: str = "") -> list[str]:
    """Fit a text into a few lines, or with None into as many as it needs. The page has all of it."""
    return textwrap.wrap(
        text,
        WIDTH,
        initial_indent=indent,
        subsequent_indent="  ",
        max_lines=lines_max,
        placeholder=" …",
        break_on_hyphens=False,
    )


def format_screen(
    head: Note,
    blocks: Sequence[Note],
    topics: Sequence[Sequence[Note]],
    tables: Sequence[Callable[[Detail], Iterable[str]]] = (),
    *,
    is_verbose: bool = False,
    are_blocks_first: bool = False,
) -> Iterator[str]:
    """Yield the head, the notes that fit, and all blocks and tables. The topics take turns for the room."""
    beside_tables = _PASSING_LINES - sum(len([*format_table("least")]) + 1 for format_table in tables)
    room = min(_SCREEN_LINES, max(beside_tables, _SCREEN_LINES * 2 // 3))
    room -= len(head) + 2  # a blank line, and the one that counts the omitted notes
    shown: list[Note] = [[] for _ in topics]
    omitted = 0
    for notes in zip_longest(*topics, fillvalue=Note()):
        for lines, note in zip(shown, notes, strict=True):
            if is_verbose or isinstance(note, Caveat) or len(note) <= max(room, 0):
                lines.extend(note)
                room -= len(note)
            else:
                omitted += 1
    top = [*head, *[""] * any(shown), *(line for lines in shown for line in lines)]
    top += [f"The page has {pluralize(omitted, 'more note')}."] * bool(omitted)
    body: list[str] = []
    for block in blocks:
        if len(blocks) <= room or is_verbose or (block is blocks[0] and any(shown)):
            body.append("")
        body += block
    yield from [*head, *body, *top[len(head) :]] if are_blocks_first else [*top, *body]
    for format_table in tables:
        table = [*format_table("all" if is_verbose else "usual")]
        if not is_verbose and len(top) + len(tables) * (len(table) + 1) > _PASSING_LINES:
            table = [*format_table("least")]
        yield from ["", *table]


def format_failure(
    failure: ListedFailure, root: Path, again: str, flags: Sequence[str], kept: Sequence[KeptTally]
) -> Note:
    """Return a red failure's story, counts, files and commands, in at most `FAILURE_LINES` lines."""
    from splitbrain.harness.reading.report.story import read_terminal_lines  # slow to import

    main, directory = failure.main, root / failure.main.run
    remarks = [failure.describe_standing([tally.kept for tally in kept])]
    if failure.variants:
        remarks.append(f"Also seen as: {_join_first([variant.title for variant in failure.variants])}.")
    if failure.consequences:
        remarks.append(f"Also in its runs: {_join_first(failure.consequences)}.")
    with suppress(StoreError, OSError):
        remarks += format_hint(read_results(directory))
    links = {
        "report:": directory / "report.html",
        "issue:": main.find_issue(root),
        "again:": again,
        "keep:": failure.format_keep_command(root, flags, [tally.kept for tally in kept]),
    }
    rest = [*filter(None, [failure.describe_runs(), " ".join(remarks).strip()])]
    rest += [f"{label:7} {target}" for label, target in links.items() if target]
    story = read_terminal_lines(directory, FAILURE_LINES - 1 - len(rest), main.key) or [main.evidence]
    return [
        f"FAILED: {main.title}",
        *(f"  {line}" for line in (*story, *rest) if line not in ("", main.title)),
    ]


def list_kept_notes(tallies: Sequence[KeptTally]) -> list[Note]:
    """Return a note for each open or stale failure. Those that call for action come first."""
    ordered = sorted(
        (tally for tally in tallies if tally.kept.status == "open" or tally.kept.stale),
        key=lambda tally: (
            not tally.kept.stale,
            not kept_notes.has_stopped_failing(tally),
            not tally.unchecked,
            not tally.failed,
        ),
    )
    return [
        wrap(
            f"{'OUTDATED' if tally.kept.stale else 'OPEN'}: {tally.kept.name}. "
            f"{kept_notes.describe_results(tally)} "
            f"{kept_notes.describe_blind_spot(tally)}",
            3,
        )
        for tally in ordered
    ]


def list_portability_notes(root: Path, findings: Sequence[Sighting]) -> list[Note]:
    return [
        [*wrap(f"PORTABILITY: {finding.title}"), f"  issue:  {root / finding.run / 'issue.md'}"]
        for finding in findings
    ]


def _join_first(titles: Sequence[str]) -> str:
    return "; ".join(titles) if len(titles) <= 3 else f"{titles[0]}; {titles[1]}; and {len(titles) - 2} more"
