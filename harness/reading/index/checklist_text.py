"""Formats a checklist's table for a terminal.

A column of words for each fault does not fit there. So a service has a line for each different result, with
its faults.
"""

from __future__ import annotations

import shutil
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path

from splitbrain.harness.reading.index import terminal
from splitbrain.harness.reading.index.checklist import TITLE, CellResult, ChecklistTable
from splitbrain.harness.store.impact import Impact
from splitbrain.harness.support.terminal import make_printable

WIDTH = 80
"""The least width. On a wider terminal, and in a file, the table is as wide as the rest of the summary."""
_GAP = "  "
_SERVICE_WIDTH_MAX, _FAULT_WIDTH = 12, 24
_TEXT_LINES_MAX = 6
_LINKED = ("failed", "known", "finding", "no verdict")
_ORDER = (*_LINKED, "passed", "not tested", "not tried")


def format_checklist(
    table: ChecklistTable, root: Path, title: str = TITLE, detail: terminal.Detail = "all"
) -> Iterator[str]:
    """Yield the lines of the table and its legend. Only a path may exceed the width."""
    width = min(max(shutil.get_terminal_size((terminal.WIDTH, 0)).columns, WIDTH), terminal.WIDTH)
    yield from textwrap.wrap(f"{title}, one fault at a time: {table.format_counts()}", width)
    if len({(cell.status, cell.text) for cell in table.cells}) == 1 and not table.cells[0].attempts:
        yield from _wrap(table.describe_shortfall() or _format_result(table.cells[0]), width, _GAP)
        return
    names = [make_printable(row) for row in table.rows]
    widths = [max(len(name) for name in ["service", *names] if len(name) <= _SERVICE_WIDTH_MAX)]
    widths.append(max([_FAULT_WIDTH + (width - WIDTH) // 3, *map(len, table.columns)]))
    text_width = width - sum(widths) - len(widths) * len(_GAP)
    yield from _join_columns([["service"], ["fault"], ["result: what the clients saw"]], widths)
    for name, row in zip(names, table.rows.values(), strict=True):
        service = [name]
        if len(name) > widths[0]:
            yield service.pop()
        for cells in _group_alike(_fold_passes([*row.values()]) if detail == "least" else row.values()):
            faults = _wrap_names([cell.column for cell in cells], widths[1])
            if faults[2:] and cells[0].status == "not tried":
                faults = ["all faults" if len(cells) == len(row) else f"the other {len(cells)} faults"]
            result = _wrap(_format_result(cells[0]), text_width, _GAP)
            yield from _join_columns([service, faults, result], widths)
            yield from (" " * widths[0] + _GAP * 2 + str(report) for report in _list_reports(cells, root))
            service = []
    explained = {cell.column for cell in table.cells if detail == "all" or cell.status in _LINKED}
    columns = (pair for pair in table.explain_columns() if pair[0] in explained)
    for term, meaning in [*columns, *table.explain_terms(is_brief=detail != "all")]:
        yield from _wrap(f"{term}: {meaning}", width, _GAP)
    yield from textwrap.wrap(table.describe_shortfall(), width)


def _fold_passes(cells: Sequence[CellResult]) -> Sequence[CellResult]:
    """Replace a service's plain passes by one cell, which describes the longest disruption."""
    passes = [cell for cell in cells if cell.is_plain_pass]
    if len(passes) < 2:
        return cells
    worst = max(passes, key=lambda cell: _measure_disruption(cell.impact or Impact()))
    text = f"at worst {worst.text} ({worst.column})" if len({one.text for one in passes}) > 1 else worst.text
    folded = replace(worst, column=f"{len(passes)} faults", text=text)
    return [folded, *(cell for cell in cells if cell not in passes)]


def _measure_disruption(impact: Impact) -> tuple[bool, float]:
    """Return whether the clients were disturbed, and for how many seconds."""
    during = impact.during.seconds if impact.during else 0.0
    seconds = (impact.fault_seconds if during is None else during) + (impact.back_seconds or 0.0)
    return bool(impact.during or impact.after), seconds


def _format_result(cell: CellResult) -> str:
    status = cell.status.upper() if cell.status in ("failed", "finding") else cell.status
    return f"{status}: {cell.text}" if cell.text else status


def _group_alike(cells: Iterable[CellResult]) -> Iterable[list[CellResult]]:
    groups: dict[str, list[CellResult]] = {}
    for cell in sorted(cells, key=lambda cell: _ORDER.index(cell.status)):
        groups.setdefault(_format_result(cell), []).append(cell)
    return groups.values()


def _list_reports(cells: Sequence[CellResult], root: Path) -> list[Path]:
    reports = (root / cell.run / "report.html" for cell in cells if cell.run and cell.status in _LINKED)
    return [report for report in reports if report.exists()]


def _wrap(text: str, width: int, indent: str) -> list[str]:
    return textwrap.wrap(
        make_printable(" ".join(text.split())),
        width,
        subsequent_indent=indent,
        max_lines=_TEXT_LINES_MAX,
        placeholder=" …",
        break_on_hyphens=False,
    )


def _wrap_names(names: Sequence[str], width: int) -> list[str]:
    """Break a list only between its names."""
    lines = [names[0]]
    for name in names[1:]:
        lines[-1] += ","
        if len(f"{lines[-1]} {name},") <= width:
            lines[-1] += f" {name}"
        else:
            lines.append(name)
    return lines


def _join_columns(columns: Sequence[Sequence[str]], widths: Sequence[int]) -> Iterator[str]:
    for *labels, text in zip_longest(*columns, fillvalue=""):
        padded = (label.ljust(width + len(_GAP)) for label, width in zip(labels, widths, strict=True))
        yield f"{''.join(padded)}{text}".rstrip()
