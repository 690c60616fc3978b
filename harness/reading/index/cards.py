"""Arranges a night's failures under their headings, in the words that the page and summary.md share."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.reading.index import kept_notes, words
from splitbrain.harness.reading.index.bugs import Bug
from splitbrain.harness.reading.index.digests import RunSummary
from splitbrain.harness.reading.index.ended_waits import EndedWait, list_ended_waits
from splitbrain.harness.reading.index.hunt_doubts import HuntDoubt
from splitbrain.harness.reading.index.listing import HEADINGS, ListedFailure, Sighting
from splitbrain.harness.reading.index.suggestions import SuggestedCommand, suggest, suggest_reruns
from splitbrain.harness.reading.index.view import NightView
from splitbrain.harness.reading.report.formatting import OUTCOME_NAMES
from splitbrain.harness.reading.report.trust_advice import TRUST_ADVICE
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.store.commands import shorten_path
from splitbrain.harness.store.kept_tally import KeptTally
from splitbrain.harness.store.run_directory import UNCONFIRMED_IMAGE
from splitbrain.harness.support.terminal import pluralize

FIXED, NO_VERDICT, NOT_SEEN = "Fixed", "No verdict", "Not seen this time"
SEEN_BEFORE, EARLIER = "Seen before", "Failed earlier"
_ORDER = (HEADINGS["new"], HEADINGS["back again"], SEEN_BEFORE, EARLIER, HEADINGS["open"], NO_VERDICT)
_TITLE_LENGTH_MAX = 100
_RECENT_NIGHTS = 10
"""For how many nights a fix has a card."""


class Link(NamedTuple):
    label: str
    path: str
    """A file that exists, relative to the store."""


@dataclass(frozen=True, slots=True)
class Card:
    """One failure as it is shown. Its texts may have code in backticks."""

    title: str
    badge: str
    story: Sequence[str] = ()
    paragraphs: Sequence[str] = ()
    """Empty ones are not shown."""
    links: Sequence[Link] = ()
    variants: Sequence[tuple[str, Sequence[Link]]] = ()
    keys: Sequence[str] = ()
    commands: Sequence[SuggestedCommand] = ()
    runs: Sequence[RunSummary] = ()
    origin: str = ""
    """Which run showed the failure. Only the cards of the first screen have it."""
    key_fault: str = ""
    """The one fault that the first screen shows."""


def build_sections(view: NightView) -> dict[str, list[Card]]:
    """Return the cards under each heading that has any."""
    sections: dict[str, list[Card]] = {name: [] for name in (*_ORDER, NOT_SEEN, FIXED)}
    for failure in view.failures:
        heading = SEEN_BEFORE if failure.is_unresolved else HEADINGS[failure.status]
        sections[heading].append(_build_failure_card(view, failure))
    for tally in view.kept:
        if tally.kept.stale:
            sections[NO_VERDICT].append(_build_kept_card(tally))
        elif not tally.failed:
            heading = FIXED if tally.kept.status == "fixed" else HEADINGS["open"]
            sections[heading].append(_build_kept_card(tally))
    waits = {wait.folder: wait for wait in list_ended_waits(*view.records)}
    doubts = [bug for bug in view.doubts if not all(run.run in waits for run in bug.runs)]
    sections[NO_VERDICT] += [_build_hunt_card(view, doubt) for hunt in view.hunts for doubt in hunt.undecided]
    sections[NO_VERDICT] += [_build_wait_card(view, wait) for wait in waits.values()]
    sections[NO_VERDICT] += [_build_doubt_card(view, bug) for bug in doubts]
    recent = view.recent_failures
    for bug in view.absent_failures:
        if bug in recent and not view.has_passed_since(bug):
            badge = f"stands since {words.format_day(bug.first.night)}"
            sections[EARLIER].append(_build_absent_card(view, bug, badge, is_recent=True))
        elif bug.status != "fixed":
            sections[NOT_SEEN].append(_build_absent_card(view, bug, "not seen", is_recent=bug in recent))
        elif bug.fixed_in >= view.nights[-_RECENT_NIGHTS:][0].name:
            sections[FIXED].append(_build_absent_card(view, bug, "fixed", is_recent=False))
    sections["Portability"] = [_build_portability_card(view, found) for found in view.portability_findings]
    return {heading: cards for heading, cards in sections.items() if cards}


def _build_failure_card(view: NightView, failure: ListedFailure) -> Card:
    root, group, history = view.store.root, failure.group, failure.history
    # A hunt's trials all differ, so a failure that is new in one has no earlier runs to compare with.
    is_new_in_plan = history and history.status == "new" and group is None
    if not (is_new_in_plan or failure.is_unresolved or (history and history.status == "back")):
        history = None
    paragraphs = [failure.describe_standing([tally.kept for tally in view.kept]), failure.describe_runs()]
    cells = _list_cells(view, failure)
    if cells[1:]:  # one key may cover different bugs
        paragraphs.append(
            f"It shows in {len(cells)} tests of the table: {'; '.join(cells)}. The explanation is that of "
            "one run, and the others may have other causes. The table links the report of each."
        )
    if _is_told_by_rerun(failure):
        paragraphs.append(
            "The account above is of its smallest rerun, whose numbers differ from the trial's."
        )
    if failure.status == "open":
        paragraphs += _describe_blind_spots(view, failure)
    elif history:
        # A history also counts the runs in which the key was a consequence, unlike the card's list.
        is_counted = history.status == "new" and history.seen == history.tried
        paragraphs.append(words.describe_bug_history(history, with_count=not is_counted))
    if failure.consequences:
        paragraphs.append(f"Also in its runs: {'; '.join(failure.consequences)}.")
    links = _list_links(view, failure.main, "Start with this report")
    if group and group.fails_without_faults and group.control and group.control.folder != failure.main.run:
        links += _link_report(view, str(group.control.folder), "The run without faults")
    told_first = sorted(failure.runs, key=lambda run: run.run != failure.main.run)
    commands = [*suggest_reruns(root, told_first, group)] if failure.status != "open" else []
    if keep := failure.format_keep_command(root, kept=[tally.kept for tally in view.kept]):
        commands.append(
            suggest(
                "Accept it as a known failure, which does not fail later runs", keep, root / failure.main.run
            )
        )
    origin = _describe_origin(view, failure, len(cells))
    if _is_told_by_rerun(failure):
        origin += ", told from its smallest rerun"
    since = f"failing since {words.format_day(history.first.night)}" if history else ""
    return Card(
        _add_system(view, failure.main.title, failure.system),
        since if failure.is_unresolved else failure.status,
        failure.main.read_story_lines(root, may_be_slow=view.has_ended),
        paragraphs,
        links,
        [(variant.title, _list_links(view, variant, "Report")) for variant in failure.variants],
        failure.keys,
        commands,
        failure.runs,
        origin if failure.status != "open" else "",
        failure.main.read_key_fault(root, may_be_slow=view.has_ended),
    )


def _is_told_by_rerun(failure: ListedFailure) -> bool:
    return failure.group is not None and failure.main.run != failure.group.example_run_directory


def _describe_origin(view: NightView, failure: ListedFailure, cell_count: int) -> str:
    if not failure.group:
        return _name_runs(failure.runs)
    if cell_count:
        return f"in {pluralize(cell_count, 'test')} of the table"
    if (trial := failure.group.example).failed_image:
        entries = (pair for record in view.records for pair in enumerate(record.entries, 1))
        return f"in a crash image of trial {next(at for at, entry in entries if entry.seed == trial.seed)}"
    return "in another attempt at a test of the table" if trial.cell else "in a random trial"


def _name_runs(runs: Sequence[RunSummary]) -> str:
    if len(runs) == 1:
        return f"in {words.name_run(runs[0])}"
    return f"in {len(runs):,} runs of {join_words([*dict.fromkeys(run.workload for run in runs)])}"


def _list_cells(view: NightView, failure: ListedFailure) -> list[str]:
    runs = {run.folder for run in failure.group.list_runs() if run.folder} if failure.group else set()
    cells = (cell for _, table in view.checklists for cell in table.cells if cell.run in runs)
    return [f"{cell.column} on {cell.row}" for cell in cells]


def _describe_blind_spots(view: NightView, failure: ListedFailure) -> Iterator[str]:
    standing = failure.standing
    for tally in view.kept:
        if (tally.kept.system, tally.kept.name) == (failure.system, standing.name):
            yield kept_notes.describe_blind_spot(tally)
            standing = next(iter(tally.unchecked), standing)
    yield standing.describe_cross_check()


def _build_kept_card(tally: KeptTally) -> Card:
    kept = tally.kept
    badge = (
        "may have stopped failing" if kept_notes.has_stopped_failing(tally) else f"marked as {kept.status}"
    )
    return Card(
        format_title(next(iter(kept.keys), kept.name)),
        "outdated" if kept.stale else badge,
        paragraphs=[
            f"Kept as {kept.name}: {kept.reason}",
            kept_notes.describe_results(tally),
            kept_notes.describe_blind_spot(tally),
        ],
        keys=kept.keys,
    )


def _build_hunt_card(view: NightView, doubt: HuntDoubt) -> Card:
    commands = []
    if doubt.has_image:
        image = shorten_path(view.store.root / doubt.run / UNCONFIRMED_IMAGE)
        command = shlex.join(["splitbrain", "replay", image])
        commands.append(SuggestedCommand(f"Check the image again{TRUST_ADVICE}", command))
    links = _link_report(view, doubt.run, "Report")
    return Card(
        doubt.title, OUTCOME_NAMES["unknown"], paragraphs=[doubt.evidence], links=links, commands=commands
    )


def _build_wait_card(view: NightView, wait: EndedWait) -> Card:
    paragraphs = [wait.advice, f"The nodes' files are kept in `{wait.folder}/nodes`."]
    links = _link_report(view, wait.folder, "Report")
    return Card(wait.title, OUTCOME_NAMES["unknown"], [wait.missing], paragraphs, links)


def _build_doubt_card(view: NightView, bug: Bug) -> Card:
    others = "; ".join(reason.removesuffix(".") for reason in words.list_other_symptoms(bug))
    title = words.format_bug_title(bug)
    if title in bug.evidence and len(title) > _TITLE_LENGTH_MAX:
        title = f"{title[:_TITLE_LENGTH_MAX].rstrip()}…"
    return Card(
        _add_system(view, title, bug.system),
        OUTCOME_NAMES[bug.last.outcome],
        [bug.evidence] if bug.evidence and bug.evidence != title else [],
        [others and f"Other reasons for the missing verdict: {others}."],
        commands=[*suggest_reruns(view.store.root, bug.runs)],
        runs=bug.runs,
    )


def _build_absent_card(view: NightView, bug: Bug, badge: str, *, is_recent: bool) -> Card:
    root = view.store.root
    latest_first = bug.last_runs[::-1]
    runs = sorted(latest_first, key=lambda run: not (root / run.run / "report.html").exists())
    last = Sighting(bug.symptom, words.format_bug_title(bug), runs[0].run, runs[0].get_evidence(bug.symptom))
    last = last.fit_title(root)
    return Card(
        _add_system(view, last.title, bug.system),
        badge,
        last.read_story_lines(root, may_be_slow=False) if is_recent or bug.status == "fixed" else (),
        [words.describe_bug_history(bug)],
        _list_links(view, last, "Its last report"),
        commands=[*suggest_reruns(root, runs)] if bug.status != "fixed" else (),
        runs=runs,
        origin=_name_runs(runs) if is_recent else "",
        key_fault=last.read_key_fault(root, may_be_slow=False) if is_recent else "",
    )


def _build_portability_card(view: NightView, finding: Sighting) -> Card:
    return Card(
        finding.title,
        "not red",
        finding.read_story_lines(view.store.root, may_be_slow=view.has_ended),
        ["It needs a state of the disk that POSIX permits, but neither ext4 nor XFS produces."],
        _list_links(view, finding, "Start with this report"),
    )


def _add_system(view: NightView, title: str, system: str) -> str:
    return title if {run.system for run in view.runs} == {system} else f"{title} in {system}"


def _link_report(view: NightView, run: str, label: str) -> list[Link]:
    path = f"{run}/report.html"
    return [Link(label, path)] if (view.store.root / path).exists() else []


def _list_links(view: NightView, sighting: Sighting, report_label: str) -> list[Link]:
    links = _link_report(view, sighting.run, report_label)
    if issue := sighting.find_issue(view.store.root):
        links.append(Link("Text for an issue", issue.relative_to(view.store.root).as_posix()))
    return links
