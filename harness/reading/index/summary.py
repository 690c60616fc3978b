"""Formats a night as Markdown, for a pull request, a chat or the summary of a CI job."""

from __future__ import annotations

import re
from collections.abc import Iterator
from html import escape
from pathlib import Path
from urllib.parse import quote

from splitbrain.harness.reading.index import words
from splitbrain.harness.reading.index.cards import Card, Link, build_sections
from splitbrain.harness.reading.index.checklist import CellResult, ChecklistTable
from splitbrain.harness.reading.index.claim_results import format_claim_counts
from splitbrain.harness.reading.index.grid import OutcomeCell, OutcomeGrid
from splitbrain.harness.reading.index.run_tables import build_tables
from splitbrain.harness.reading.index.view import NightView
from splitbrain.harness.reading.report.markdown import CODE_SPAN
from splitbrain.harness.support.terminal import make_lines_printable

_MARKUP = re.compile(r"([\\`*_\[\]<>|#])")
_MARKS = {"good": "✅", "kept": "✅", "bad": "❌", "doubt": "❔"}


def format_markdown(view: NightView, *, within: bool = False) -> str:
    """Return the contents of summary.md, for the store's root or, if `within`, for the night's directory."""
    lines = _format_markdown_lines(view, "../../" if within else "")
    return make_lines_printable("\n".join(lines)) + "\n"  # CI jobs print the file


def _format_markdown_lines(view: NightView, root_url: str) -> Iterator[str]:
    word, tone, why = words.build_headline(view)
    mark = "⏳" if view.is_running and tone != "bad" else _MARKS[tone]
    yield f"### {mark} {word}"
    yield ""
    yield " ".join(map(escape_markdown, [why, *words.describe_plan_progress(view)]))
    if view.nights:
        noun = "Hunt" if view.hunt else "Night" if view.planned else "Runs"
        yield f"\n{noun} of {words.format_date_and_time(view.nights[-1].name)}."
    if view.is_running:
        yield words.NOT_ENDED
    for notice in view.fallback_notices:
        yield f"\n⚠️ {escape_markdown(notice)}"
    if view.claims:
        yield f"\n#### {format_claim_counts(view.claims)}\n"
        yield "| claim | result | cluster and faults |\n|---|---|---|"
        for claim in view.claims:
            result = f"{_MARKS[claim.tone]} {claim.status}"
            yield f"| {claim.sentence} | {result} | {escape_markdown(claim.note)} |"
    for heading, cards in build_sections(view).items():
        yield f"\n#### {heading}"
        for card in cards:
            yield from _format_card(card)
    for title, table in view.checklists:
        yield f"\n#### {escape_markdown(title)}: {table.format_counts()}\n"
        yield from _format_checklist(table, view.store.root, root_url)
    for remark in view.remarks:
        yield f"\n**{remark.heading}:** {_format_prose(remark.sentence)}"
    for finding in view.log_findings:
        place = escape_markdown(f"{finding.log}:{finding.error.line}")
        yield f"\n**Logged: {escape_markdown(finding.error.title)}.** {finding.description} {place}"
    for hunt in view.hunts:
        yield "\n<details><summary>What the hunt tried</summary>\n"
        if starts := hunt.failed_starts:
            yield f"- {starts.title}: {escape_markdown(starts.evidence)}"
        yield from (f"- {heading}: {_format_prose(text)}" for heading, text in hunt.coverage_sections)
        if rows := hunt.left_out_rows:
            yield "\n| Left out | Reason |\n|---|---|"
            yield from (f"| {escape_markdown(names)} | {_format_prose(why)} |" for names, why in rows)
        yield "\n</details>"
    for grid in build_tables(view):
        yield from _format_grid(grid)


def _format_checklist(table: ChecklistTable, root: Path, root_url: str) -> Iterator[str]:
    reasons = table.reasons

    def format_cell(cell: CellResult | None) -> str:
        if cell is None:
            return words.NOT_APPLICABLE
        label: str = cell.status
        if cell.run and (root / cell.run / "report.html").exists():
            label = f"[{label}]({root_url}{quote(cell.run)}/report.html)"
        if cell.tone:
            label = f"{'⚠️' if cell.status in ('finding', 'known') else _MARKS[cell.tone]} {label}"
        if cell.has_verdict:
            return f"{label}: {escape_markdown(cell.text)}"
        return f"{label} (note {reasons.index(cell.text) + 1})" if cell.text else label

    yield f"{words.CHECKLIST_INTRODUCTION} {table.describe_shortfall()}".strip()
    yield f"\n| service | {' | '.join(map(escape_markdown, table.columns))} |"
    yield f"|---{'|---' * len(table.columns)}|"
    for name, row in table.rows.items():
        cells = (format_cell(row.get(column)) for column in table.columns)
        yield f"| {escape_markdown(name)} | {' | '.join(cells)} |"
    yield ""
    yield from (f"- **note {number}:** {_format_prose(reason)}" for number, reason in enumerate(reasons, 1))
    for term, meaning in [*table.explain_columns(), *table.explain_terms()]:
        yield f"- **{escape_markdown(term)}:** {_format_prose(meaning)}"


def _format_card(card: Card) -> Iterator[str]:
    yield f"\n**{_format_prose(card.title)}** ({card.badge})"
    if card.story:
        yield "\n" + "\n>\n".join(f"> {_format_prose(line)}" for line in card.story)
    yield from (f"\n{_format_prose(text)}" for text in card.paragraphs if text)
    if card.links or card.variants:
        yield ""
    yield from (f"- {_format_link(link)}" for link in card.links)
    for title, links in card.variants:
        yield f"- Also seen as: {_format_prose(title)}"
        yield from (f"  - {_format_link(link)}" for link in links)
    for step in card.commands:
        yield f"\n{step.title}:\n"
        yield from (f"    {line}" for line in step.command.splitlines())


def _format_link(link: Link) -> str:
    """Name the file in the store. A CI system shows the summary elsewhere, where no link would work."""
    return f"{link.label}: {escape_markdown(link.path)}"


def _format_prose(text: str) -> str:
    """Escape a text except for its code in backticks. A bar would end a table's cell even there."""
    parts = CODE_SPAN.split(" ".join(text.split()))
    return "".join(
        f"`{part}`" if position % 2 and "|" not in part else _MARKUP.sub(r"\\\1", part)
        for position, part in enumerate(parts)
    )


def _format_grid(grid: OutcomeGrid) -> Iterator[str]:
    yield f"\n<details><summary>{escape(words.format_system_and_world(grid.system, grid.world))}</summary>\n"
    faults = (escape_markdown(words.describe_nemesis(nemesis)) for nemesis in grid.nemeses)
    yield f"| test | {' | '.join(faults)} | promise |"
    yield f"|---{'|---' * len(grid.nemeses)}|---|"
    for row in grid.rows:
        name = escape_markdown(f"{row.workload} {row.options}".strip())
        yield f"| {name} | {' | '.join(map(_format_cell, row.cells))} | {escape_markdown(row.promise)} |"
    yield "\n</details>"


def _format_cell(cell: OutcomeCell | None) -> str:
    if cell is None or cell.outcome is None:
        return cell.entry.state if cell is not None and cell.entry is not None else ""
    more = words.format_cell_note(cell)
    outcome = words.describe_outcome(cell.runs[0])
    return f"{_MARKS[words.TONES[cell.outcome]]} {outcome}{f' ({more})' if more else ''}"


def escape_markdown(text: str) -> str:
    """Escape a text for Markdown, and put it on one line."""
    return _MARKUP.sub(r"\\\1", " ".join(text.split()))
