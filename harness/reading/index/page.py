"""Renders the page of a night, and the index, which adds the earlier failures and the list of nights.

A night's own page has that night's verdict, like its exit code. The index also stays red for a recent failure
whose test has not passed since.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.reading.index import cards, junit, run_tables, words
from splitbrain.harness.reading.index.claim_results import format_claim_counts
from splitbrain.harness.reading.index.digests import FIGURES
from splitbrain.harness.reading.index.figures import SHOWN, Key, MetricSeries
from splitbrain.harness.reading.index.nights import PAGE, NightRuns
from splitbrain.harness.reading.index.view import RECENT_DAYS, NightView
from splitbrain.harness.reading.report import pages
from splitbrain.harness.reading.report.formatting import Tone
from splitbrain.harness.store import night_files
from splitbrain.harness.support.terminal import pluralize

REPORT = "report.html"

_HERE = Path(__file__).parent
_RUNS_SHOWN = 8
"""How many runs are listed for each bug. The others are folded."""
_LATE = 10
"""How many nights the index describes. The others are folded."""


def render_night_page(view: NightView, *, within: bool, live: bool = False) -> str:
    """Render a night's overview page as HTML.

    It is the index in the store's root or, if `within` is true, the page in the night's own directory. With
    `live`, the page polls its server for updates.
    """
    word, tone, why = words.build_headline(view)
    root, up = view.store.root, "../../" if within else ""
    sections = cards.build_sections(view)
    earlier = () if within else sections.get(cards.EARLIER, ())
    if earlier and tone == "bad":
        word += f", {len(earlier)} earlier"
    elif earlier:
        why = f"The latest {_name_kind(view, view.nights[-1]).lower()}: {word}. {why}"
        word, tone = words.count_standing_failures(len(earlier)), "bad"

    def find_report_url(run: str | None) -> str | None:
        return f"{up}{run}/{REPORT}" if run is not None and (root / run / REPORT).exists() else None

    trends = list(_draw_metric_sparklines(view.lines))
    return pages.render(
        _HERE / "page.html",
        {"page": (_HERE / "page.js").read_text(encoding="utf-8")},
        _HERE / "page.css",
        live=live,
        view=view,
        word=word,
        tone=tone,
        why=why,
        up=up,
        noun=_name_kind(view, view.nights[-1]) if view.nights else "",
        sections=sections,
        has_earlier=bool(earlier),
        first=[
            (heading, number, card)
            for heading, some in sections.items()
            for number, card in enumerate(some, 1)
            if card.origin and not (within and heading in (cards.EARLIER, cards.NOT_SEEN))
        ],
        claims_heading=format_claim_counts(view.claims),
        tables=[*run_tables.build_tables(view)],
        promises=run_tables.list_hunt_promises(view) if view.hunt and tone == "good" else (),
        not_run=run_tables.list_tests_not_run(view),
        trends=trends,
        has_lines=any(line.segments for _, drawn in trends for line in drawn.values()),
        changes=[
            (key, line) for key, mine in view.lines.items() for line in mine if line.has_regressed is not None
        ],
        figures={name: said for name, said in FIGURES.items() if any(name in drawn for _, drawn in trends)},
        history=[] if within else [_build_night_row(view, *pair) for pair in enumerate(view.nights[::-1])],
        late=_LATE,
        recent_days=RECENT_DAYS,
        find_report_url=find_report_url,
        nights_shown=SHOWN,
        runs_shown=_RUNS_SHOWN,
        words=words,
    )


@dataclass(frozen=True, slots=True)
class NightRow:
    """One line of the index's list of nights."""

    title: str
    tone: Tone
    href: str | None
    runs: Sequence[str]
    """The directories of the night's runs, whose reports the index forwards to `href`."""
    notes: Sequence[str]


def _build_night_row(view: NightView, age: int, night: NightRuns) -> NightRow:
    snapshot = view.store
    tones = {words.TONES[run.counted_outcome] for run in night.runs}
    tone: Tone = "bad" if "bad" in tones else "doubt" if "doubt" in tones or not tones else "good"
    if not age:
        tone = words.TONES[view.judgement.outcome]
    elif tone != "bad":  # judging every night again would be slow
        tone = junit.read_tone(snapshot.root / night_files.FOLDER / night.name) or tone
    title, notes = words.format_date_and_time(night.name), []
    if age < _LATE:
        kind = _name_kind(view, night)
        title, notes = f"{kind} of {title}", [words.format_tested_versions(night.runs)]
        if kind != "Hunt":  # its page counts trials, and not their reruns
            notes.append(words.format_outcome_counts(night.runs))
        if simulated := sum(bool(run.fallback) for run in night.runs):
            notes.append(f"{pluralize(simulated, 'run')} fell back to the simulator.")
    href = f"{night_files.FOLDER}/{night.name}/{PAGE}" if night.name in snapshot.pages else None
    return NightRow(title, tone, href, [run.run for run in night.runs if run.run in snapshot.there], notes)


def _name_kind(view: NightView, night: NightRuns) -> str:
    folder = view.store.root / night_files.FOLDER / night.name
    return "Hunt" if night_files.is_hunt(folder) else "Night" if any(folder.glob("night*.json")) else "Runs"


@dataclass(frozen=True, slots=True)
class Sparkline:
    """The sparkline of one metric."""

    line: MetricSeries
    segments: Sequence[str]
    """The points of each polyline. A night without a measurement breaks the line."""
    end: tuple[float, float]
    """The coordinates of the last night's point."""
    said: str


WIDTH, HEIGHT = 96, 26


def _draw_metric_sparklines(
    lines: Mapping[Key, Sequence[MetricSeries]],
) -> Iterator[tuple[Key, Mapping[str, Sparkline]]]:
    for key, mine in sorted(lines.items()):
        drawn = {line.figure: _draw_sparkline(line) for line in mine if line.last_value is not None}
        if drawn:
            yield key, drawn


def _draw_sparkline(line: MetricSeries) -> Sparkline:
    """Return the sparkline of a metric, scaled from 0 to its maximum, with the nights evenly spaced."""
    assert line.last_value is not None
    high = max(value for value in line.values if value is not None) or 1.0
    step = WIDTH / max(1, len(line.values) - 1)

    def to_coordinates(place: int, value: float) -> tuple[float, float]:
        at = place * step if len(line.values) > 1 else WIDTH
        return round(at, 1), round(HEIGHT - 2 - value / high * (HEIGHT - 4), 1)

    segments: list[list[tuple[float, float]]] = [[]]
    for place, value in enumerate(line.values):
        if value is None:
            segments.append([])
        else:
            segments[-1].append(to_coordinates(place, value))
    return Sparkline(
        line,
        [" ".join(f"{x},{y}" for x, y in some) for some in segments if len(some) > 1],
        to_coordinates(len(line.values) - 1, line.last_value),
        words.describe_trend(line),
    )
