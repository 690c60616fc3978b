"""Summarizes a planned night and its hunts for the terminal of the user who has just run it."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain

from splitbrain.harness import store
from splitbrain.harness.reading.index import terminal, words
from splitbrain.harness.reading.index.checklist_text import format_checklist
from splitbrain.harness.reading.index.claim_results import format_claim_counts
from splitbrain.harness.reading.index.ended_waits import format_ended_waits, list_ended_waits
from splitbrain.harness.reading.index.hunt import list_terminal_topics
from splitbrain.harness.reading.index.listing import ListedFailure
from splitbrain.harness.reading.index.remarks import NOT_TESTED
from splitbrain.harness.reading.index.view import NightView
from splitbrain.harness.store.commands import format_short_command
from splitbrain.harness.support.terminal import pluralize

_PASSING_LINES = 21
"""What 25 lines leave beside the command's own: two blank ones, the page and the outcome."""
_OPTION = re.compile(r"(?<![\w-])--[a-z]")


def format_night_summary(
    view: NightView, list_flags: Callable[[ListedFailure], Sequence[str]], *, is_verbose: bool = False
) -> list[str]:
    """Return the lines of the summary. `list_flags` gives the flags of a failure's commands."""
    word, _, why = words.build_headline(view)
    blocks = [
        _format_failure(view, failure, list_flags(failure))
        for failure in view.failures
        if failure.status != "open"
    ]
    blocks += format_ended_waits(list_ended_waits(*view.records), view.store.root)
    undecided = [doubt.format_note(view.store.root) for hunt in view.hunts for doubt in hunt.undecided]
    trials = frozenset[str]().union(*(hunt.list_runs() for hunt in view.planned_hunts))
    doubts = [
        terminal.wrap(f"No verdict in {pluralize(count, 'run')}: {words.format_bug_title(bug)}")
        for bug in view.doubts
        if (count := sum(run.run not in trials for run in bug.runs))
    ]
    untried: list[terminal.Note] = [
        terminal.Caveat(terminal.wrap(f"Not tried in hunt {number}: {names}.", None))
        for number, hunt in enumerate(view.hunts, 1)
        if (names := hunt.describe_untried(with_names=True))
    ]
    progress = [
        terminal.wrap(text, None) for text in words.describe_plan_progress(view, with_hunt_counts=False)
    ]
    of_hunts = zip(*(list_terminal_topics(hunt, view.store.root) for hunt in view.hunts), strict=True)
    topics = [undecided, untried, terminal.list_kept_notes(view.kept), doubts, progress]
    # A gap's advice is meant for a single run. A night chooses most of its runs' options itself.
    gaps = [remark for remark in view.remarks if remark.label == NOT_TESTED]
    # Beside a failure, all gaps are only counted.
    counted = [] if is_verbose else [gap for gap in gaps if blocks or _OPTION.search(gap.sentence)]
    topics.append([remark.format_note(view.store.root) for remark in view.remarks if remark not in counted])
    topics += [[*chain(*notes)] for notes in of_hunts]
    topics.append(terminal.list_portability_notes(view.store.root, view.portability_findings))
    head = terminal.wrap(f"{word}. {why}", 3)
    if view.claims:
        head += terminal.wrap(f"{format_claim_counts(view.claims)}.")
        others = (claim for claim in view.claims if claim.status != "held")
        topics.insert(
            0, [terminal.wrap(f"{claim.status.capitalize()}: {claim.sentence}") for claim in others]
        )
    if counted or gaps[1:]:
        head.append(f"The page lists {pluralize(len(gaps), 'thing')} that single runs did not test.")
    tables = [partial(format_checklist, table, view.store.root, title) for title, table in view.checklists]
    lines = [
        *terminal.format_screen(head, blocks, topics, tables, is_verbose=is_verbose, are_blocks_first=True)
    ]
    if is_verbose or view.judgement.objections or len(lines) <= _PASSING_LINES:
        return lines
    # Even caveats must now compete for the room, and a table shrinks to its counts.
    counts = [terminal.wrap(f"{title}: {table.format_counts()}", 2) for title, table in view.checklists]
    plain = [[terminal.Note(note) for note in notes] for notes in (counts, *topics)]
    return [*terminal.format_screen(head, (), plain)]


def _format_failure(view: NightView, failure: ListedFailure, flags: Sequence[str]) -> terminal.Note:
    root = view.store.root
    directory = root / failure.main.run
    if failure.group is not None:
        again = failure.group.format_best_command(root, flags)
    else:
        try:
            again = format_short_command(store.read_test_record(directory).command, directory, flags)
        except (store.StoreError, FileNotFoundError):
            again = ""
    return terminal.format_failure(failure, root, again, flags, view.kept)
