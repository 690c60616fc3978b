"""Builds the report's charts as Bokeh models. The browser fills in the points of the large charts.

Bokeh is well maintained, and its Python wheel contains its script. So a page needs no network, and this
repository needs no copy of the script.

A chart of 100,000 operations can show at most one mark per pixel. On each change of the view, `page.js`
therefore reduces the visible operations to pixels, and keeps their outcomes apart. This is exact at every
zoom level, and fast without a GPU. It also applies the filter of nodes to each source with a column "node".

All charts share one time range, so they zoom together. A glyph's first tag is its CSS colour, such as
`var(--ok)`, which `page.js` resolves for the light or dark theme.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING, Any

import numpy as np

from splitbrain.harness.reading.report import series
from splitbrain.harness.reading.report.figures import (
    BokehDataSource,
    BokehModel,
    Figure,
    make_fixed_ticker,
    map_glyph_attributes_to_columns,
)
from splitbrain.harness.reading.report.figures import serialize_document as bokeh_document
from splitbrain.harness.reading.report.formatting import format_duration
from splitbrain.harness.reading.report.member_views import PoolViews
from splitbrain.harness.reading.report.usage import USAGE_LABELS, Usage, assign_usage_colours

if TYPE_CHECKING:
    from numpy.typing import NDArray

    from splitbrain.harness.reading.report.fault_table import FaultRow

FAULT_ROWS_MAX = 10
DATACENTERS = ("#4477aa", "#ccbb44", "#228833", "#aa3377", "#66ccee", "#ee8866")
"""Paul Tol's colour-blind-safe colours. They are distinct on light and dark backgrounds."""
_TEXT, _OFFENCE, _SELECTED = "var(--text)", "var(--offence)", "var(--focus)"
_LAYERS = {name: one.colour for name, one in series.OUTCOMES.items()} | {"offence": _OFFENCE}
_POINT = map_glyph_attributes_to_columns("x", "y")
_SIDES = map_glyph_attributes_to_columns("left", "right", "top", "bottom")
_TIP = (
    '<div style="max-width:26rem;font:13px/1.45 system-ui,sans-serif"><b>@what</b><br>@when<br>'
    '<span style="opacity:.8">@who<br>@hint</span></div>'
)
_SHORT_TIP = "<b>@what</b><br>@when"


def build_bokeh_document(
    seconds: float,
    latencies: NDArray[np.float64],
    rows: Sequence[str],
    faults: Sequence[FaultRow],
    answers: Sequence[series.ObservedStatusInterval],
    offsets: series.Offsets,
    nodes: Sequence[str],
    *,
    pools: Sequence[PoolViews] = (),
    label: Callable[[str], str] = str,
    usage: Usage | None = None,
) -> dict[str, Any]:
    """Draw all charts of a run, and return them as a Bokeh document of JSON values.

    Each chart is named after the HTML element that shows it. `seconds` is the run's length, and `rows` has
    the node of each row of the timeline. `answers` has the datacenters that served queries, `offsets` the
    nodes' clock offsets, and `usage` the samples of their processes. `label` names a node on an axis.
    """
    whole = max(seconds, 1e-6)
    span = BokehModel(
        "Range1d", name="span", start=0, end=whole, bounds=(-0.02 * whole, 1.02 * whole), min_interval=2e-6
    )
    charts = _ChartFactory(span, assign_fault_rows(faults), whole, label)
    roots = [charts.draw_faults()] if faults else []
    if rows:
        roots += [charts.draw_timeline(rows), charts.draw_latency(latencies)]
        roots += [charts.draw_latency_quantiles(latencies), charts.draw_throughput()]
    if usage:
        roots += [charts.draw_usage(usage, field) for field in USAGE_LABELS]
    if offsets:
        roots.append(charts.draw_clock_offsets(offsets))
    roots += map(charts.draw_membership, pools)
    if answers:
        roots.append(charts.draw_serving_datacenters(answers, nodes))
    return bokeh_document(roots)


def assign_fault_rows(faults: Sequence[FaultRow]) -> list[list[FaultRow]]:
    """Divide the faults, which are sorted by start, into the rows of a chart.

    Each kind has a row, and further ones for faults that overlap, up to `FAULT_ROWS_MAX`.
    """
    by_kind: dict[str, list[list[FaultRow]]] = {}
    for fault in faults:
        rows = by_kind.setdefault(fault.kind, [])
        free = next((row for row in rows if row[-1].end <= fault.start), None)
        if free is None and len(rows) < FAULT_ROWS_MAX:
            rows.append([fault])
        else:
            (free or rows[-1]).append(fault)
    return [row for rows in by_kind.values() for row in rows]


def categorize_datacenters(bands: Sequence[series.ObservedStatusInterval]) -> dict[str, series.Category]:
    """Return the legend's entry for each datacenter that served a query."""
    colours = assign_colours({band.status for band in bands} - {series.NOWHERE})
    categories = {name: series.Category(f"found in {name}", colour) for name, colour in colours.items()}
    if any(band.status == series.NOWHERE for band in bands):
        categories[series.NOWHERE] = series.Category("found nowhere", "#8a8a8a")
    return categories


class _ChartFactory:
    """A factory of charts that share one time range, and shade the same faults and selection."""

    def __init__(
        self, span: BokehModel, faults: list[list[FaultRow]], seconds: float, label: Callable[[str], str]
    ) -> None:
        self.label = label
        self.span = span
        self.faults = [(row[0], _tabulate_faults(row, lane, seconds)) for lane, row in enumerate(faults)]
        """The first fault of each row, and the row's data."""

    def draw_faults(self) -> Figure:
        """Draw a timeline of the faults. The browser shortens labels that do not fit."""
        count = len(self.faults)
        plot = Figure("faults", 24 * count + 54, self.span, _make_axis_range(count - 0.5, -0.5))
        drawn = []
        for first, source in self.faults:
            drawn.append(plot.add_glyph("Quad", source, _SIDES, tag=first.colour, fill_alpha=0.32))
            words = map_glyph_attributes_to_columns("x", "y", "text")
            plot.add_glyph(
                "Text", source, words, tag=_TEXT, x_offset=5, text_font_size="12px", text_baseline="middle"
            )
        plot.add_tooltips(drawn, _SHORT_TIP)
        plot.set_ticks(range(count), {lane: first.kind for lane, (first, _) in enumerate(self.faults)})
        plot.grid.attributes["visible"] = False
        return plot

    def draw_latency(self, latencies: NDArray[np.float64]) -> Figure:
        """Draw each operation's latency against the time of its completion."""
        plot = self._new_figure("latency", 300, _make_latency_range(latencies), label="latency", log=True)
        image = map_glyph_attributes_to_columns("image", "x", "y", "dw", "dh")
        plot.add_glyph("ImageRGBA", _make_empty_data_source("latency-density", *image), image)
        points = [
            plot.add_glyph(
                "Scatter",
                _make_empty_data_source(f"latency-{layer}", "x", "y", "marker"),
                map_glyph_attributes_to_columns("x", "y", "marker"),
                tag=colour,
                size={"ok": 5, "offence": 11}.get(layer, 7),
                fill_alpha=0.55 if layer == "ok" else 0.9,
                line_width=0.5,
            )
            for layer, colour in _LAYERS.items()
        ]
        plot.add_tooltips(points, _TIP)
        ring = _make_empty_data_source("latency-selected", *_POINT)
        plot.add_glyph("Scatter", ring, _POINT, tag=_TEXT, size=20, fill_alpha=0, line_width=2)
        return plot

    def draw_latency_quantiles(self, latencies: NDArray[np.float64]) -> Figure:
        plot = self._new_figure("quantiles", 190, _make_latency_range(latencies), label="latency", log=True)
        for name, dash in {"p50": [], "p95": [], "p99": [6, 3], "max": [2, 2]}.items():
            source = _make_empty_data_source(f"quantiles-{name}", *_POINT)
            plot.add_glyph("Line", source, _POINT, tag=f"var(--{name})", line_width=2, line_dash=dash)
            # A bin between two empty bins has no line segment, so also draw points.
            plot.add_glyph("Scatter", source, _POINT, tag=f"var(--{name})", size=3)
        return plot

    def draw_throughput(self) -> Figure:
        plot = self._new_figure("rate", 190, _make_axis_range(0, 1), label="operations per second")
        for outcome, category in series.OUTCOMES.items():
            source = _make_empty_data_source(f"rate-{outcome}", *_POINT)
            plot.add_glyph("Line", source, _POINT, tag=category.colour, line_width=1.75)
        return plot

    def draw_timeline(self, rows: Sequence[str]) -> Figure:
        """Draw a bar for each operation, from invocation to completion."""
        count = len(rows)
        height = min(max(count * 18, 160), max(320, count * 14)) + 44
        plot = self._new_figure("timeline", height, _make_axis_range(count - 0.5, -0.5))

        def add_layer(glyph: str, name: str, columns: Mapping[str, str], **values: Any) -> BokehModel:
            source = _make_empty_data_source(f"timeline-{name}", *columns.values())
            return plot.add_glyph(glyph, source, columns, **values)

        sides = map_glyph_attributes_to_columns(*_SIDES, "fill_alpha")
        bars = [
            add_layer("Quad", name, sides, tag=colour, line_width=0.5) for name, colour in _LAYERS.items()
        ]
        bars.append(add_layer("Scatter", "flag", _POINT, tag=_OFFENCE, marker="inverted_triangle", size=11))
        plot.add_tooltips(bars, _TIP)
        add_layer("Quad", "selected", _SIDES, tag=_TEXT, fill_alpha=0, line_width=2.5)
        words = map_glyph_attributes_to_columns("x", "y", "text", "text_align", "text_color")
        add_layer("Text", "words", words, text_baseline="middle", text_font_size="11px")
        first: dict[str, int] = {}
        for row, node in enumerate(rows):
            first.setdefault(node, row)
        starts = [*first.values(), count]
        centres = [(a + b - 1) / 2 for a, b in pairwise(starts)]
        every = len(centres) // 40 + 1
        plot.set_ticks(centres[::every], dict(zip(centres, map(self.label, first), strict=True)))
        plot.grid.attributes["ticker"] = make_fixed_ticker(row - 0.5 for row in starts[1:-1])
        return plot

    def draw_clock_offsets(self, offsets: series.Offsets) -> Figure:
        """Draw each node's wall clock offset, on a scale that shows both small and large offsets."""
        ticks = {_clock_offset_to_y_coordinate(seconds): words for seconds, words in _OFFSETS.items()}
        heights = [
            _clock_offset_to_y_coordinate(one)
            for _, values in offsets.values()
            for one in values
            if np.isfinite(one)
        ]
        low, high = min([*heights, -1.0]), max([*heights, 1.0])
        plot = self._new_figure("clocks", 240, _make_axis_range(low * 1.08, high * 1.08), label="offset")
        plot.set_ticks(ticks, ticks)
        drawn = []
        for node, colour in assign_colours(offsets).items():
            times, values = offsets[node]
            source = BokehDataSource(
                {
                    "x": np.array(times),
                    "y": np.array([_clock_offset_to_y_coordinate(one) for one in values]),
                    "what": [f"{node}: {one:+.6f} s" for one in values],
                    "when": [f"{at:.3f} s" for at in times],
                    "node": [node] * len(times),
                }
            )
            plot.add_glyph("Line", source, _POINT, tag=colour, line_width=1.5)
            drawn.append(plot.add_glyph("Scatter", source, _POINT, tag=colour, size=5))
        plot.add_tooltips(drawn, _SHORT_TIP)
        return plot

    def draw_usage(self, usage: Usage, field: str) -> Figure:
        """Draw one field of the samples, with a line for each node."""
        label = USAGE_LABELS[field]
        high = max(0.1, *(float(np.nanmax(columns[field])) for columns in usage.values()))
        plot = self._new_figure(field, 170, _make_axis_range(0, high * 1.08), label=label)
        drawn = []
        for node, colour in assign_usage_colours(usage).items():
            x, y = usage[node]["end"], usage[node][field]
            ends = {"x0": x[:-1], "y0": y[:-1], "x1": x[1:], "y1": y[1:]}
            is_sample, is_joined = np.isfinite(x), np.isfinite(np.diff(x))
            lines = {name: values[is_joined] for name, values in ends.items()}
            source = BokehDataSource({**lines, "node": [node] * int(is_joined.sum())})
            plot.add_glyph(
                "Segment", source, map_glyph_attributes_to_columns(*ends), tag=colour, line_width=1.5
            )
            points = {"x": x[is_sample], "y": y[is_sample], "node": [node] * int(is_sample.sum())}
            drawn.append(plot.add_glyph("Scatter", BokehDataSource(points), _POINT, tag=colour, size=3))
        plot.add_tooltips(drawn, f"<b>@node: @y{{0,0.[00]}} {label}</b><br>@x{{0.0}} s")
        return plot

    def draw_membership(self, pool: PoolViews) -> Figure:
        """Draw a timeline of each member's status, with one line for each node that observes it.

        In a large cluster, the observers are merged into one line per member.
        """
        nodes, bands = pool.members, series.condense_views(pool.intervals, pool.members)
        single = len(nodes) > series.OBSERVERS_MAX
        pairs = {(band.target, band.observer) for band in bands}
        order = {node: place for place, node in enumerate(nodes)}
        ordered = sorted(pairs, key=lambda pair: [(order.get(name, len(order)), name) for name in pair])
        factors: list[Any] = [target for target, _ in ordered] if single else ordered
        rows = BokehModel("FactorRange", factors=factors[::-1], range_padding=0.02, group_padding=0.7)
        height = max(120, len(factors) * (14 if single else 17) + (0 if single else 8 * len(nodes))) + 44
        plot = self._new_figure(f"membership{pool.name}", height, rows)

        def locate(band: series.ObservedStatusInterval) -> Any:
            return band.target if single else (band.target, band.observer)

        def tabulate(chosen: Sequence[series.ObservedStatusInterval], name: str) -> BokehDataSource:
            return _tabulate_intervals(
                chosen,
                y=[*map(locate, chosen)],
                node=[band.target if single else band.observer for band in chosen],
                what=[f"{band.target} at {band.observer}: {name}" for band in chosen],
            )

        drawn = []
        for status in sorted({band.status for band in bands}):
            category = series.STATUSES.get(status, series.OTHER_STATUS._replace(name=status))
            source = tabulate([band for band in bands if band.status == status], category.name)
            pattern = {"suspect": "/", "failed": "x"}.get(status, " ")
            hatch = {"hatch_pattern": pattern, "hatch_scale": 7, "hatch_alpha": 0.2, "hatch_color": "black"}
            drawn.append(_add_bands(plot, source, category.colour, **hatch))
        cited = [one for one in pool.offending if locate(one) in factors]
        flags = tabulate(cited, "offending response")
        point = map_glyph_attributes_to_columns("y", x="left")
        drawn.append(plot.add_glyph("Scatter", flags, point, tag=_TEXT, marker="inverted_triangle", size=13))
        plot.add_tooltips(drawn, _SHORT_TIP)
        if not single:
            plot.axis.attributes |= {
                "group_text_font_size": "12px",
                "group_text_font_style": "bold",
                "separator_line_alpha": 0,
                "group_label_orientation": "horizontal",
                "major_label_text_font_size": "10px",
            }
        return plot

    def draw_serving_datacenters(
        self, bands: Sequence[series.ObservedStatusInterval], nodes: Sequence[str]
    ) -> Figure:
        """Draw one line per node that shows which datacenter served its clients."""
        asked = {band.observer for band in bands}
        lanes = [self.label(node) for node in nodes if node in asked]
        rows = BokehModel("FactorRange", factors=lanes[::-1], range_padding=0.02)
        plot = self._new_figure("answers", max(120, 19 * len(lanes)) + 44, rows)
        drawn = []
        for datacenter, category in categorize_datacenters(bands).items():
            chosen = [band for band in bands if band.status == datacenter]
            source = _tabulate_intervals(
                chosen,
                y=[self.label(band.observer) for band in chosen],
                node=[band.observer for band in chosen],
                what=[f"{band.target} via {band.observer}: {category.name}" for band in chosen],
            )
            drawn.append(_add_bands(plot, source, category.colour))
        plot.add_tooltips(drawn, _SHORT_TIP)
        return plot

    def _new_figure(
        self, name: str, height: int, y_range: BokehModel, *, label: str = "", log: bool = False
    ) -> Figure:
        """Return an empty figure with the faults and the selected operation shaded in its background."""
        plot = Figure(name, height, self.span, y_range, label=label, log=log)
        if log:
            is_narrow = y_range.attributes["end"] < 200 * y_range.attributes["start"]
            ticks = [
                step * 10.0**power for power in range(-9, 5) for step in ((1, 2, 5) if is_narrow else (1,))
            ]
            plot.set_ticks(ticks, {tick: _format_duration_tick(tick) for tick in ticks})
        strip = map_glyph_attributes_to_columns(x0="left", x1="right")
        shades = [(first.colour, source) for first, source in self.faults]
        for colour, source in (*shades, (_SELECTED, _make_empty_data_source("selected", "left", "right"))):
            plot.add_glyph(
                "VStrip", source, strip, tag=colour, level="underlay", fill_alpha=0.1, line_alpha=0.35
            )
        return plot


def _tabulate_intervals(
    intervals: Sequence[series.ObservedStatusInterval], **columns: Sequence[Any]
) -> BokehDataSource:
    left, right = [one.start for one in intervals], [one.end for one in intervals]
    return BokehDataSource(
        {"left": left, "right": right, "when": [*map(_format_interval, left, right)], **columns}
    )


def _tabulate_faults(faults: Sequence[FaultRow], lane: int, seconds: float) -> BokehDataSource:
    left, right = [one.start for one in faults], [min(one.end, seconds) for one in faults]
    names = [f"{one.number}. {one.label}{' (no effect)' * one.has_missed}" for one in faults]
    same = {"y": lane, "top": lane - 0.4, "bottom": lane + 0.4, "text": ""}
    columns = {
        "left": left,
        "right": right,
        "x": left,
        "until": [one.counted_until for one in faults],
        "what": names,
        "when": [*map(_format_interval, left, right)],
    }
    return BokehDataSource(columns | {name: [value] * len(faults) for name, value in same.items()}, "faults")


def _add_bands(plot: Figure, source: BokehDataSource, colour: str, **values: Any) -> BokehModel:
    plot.grid.attributes["visible"] = False
    sides = map_glyph_attributes_to_columns("y", "left", "right")
    return plot.add_glyph("HBar", source, sides, tag=colour, height=0.82, line_width=0.5, **values)


def assign_colours(names: Iterable[str]) -> dict[str, str]:
    """Return a colour for each of some nodes or datacenters."""
    return {name: DATACENTERS[number % len(DATACENTERS)] for number, name in enumerate(sorted(names))}


_OFFSETS = {
    sign * seconds: f"{'+' if sign > 0 else '−'}{words}"
    for seconds, words in (
        (0.01, "10 ms"),
        (1.0, "1 s"),
        (60.0, "1 min"),
        (3600.0, "1 h"),
        (86400.0, "1 day"),
    )
    for sign in (1, -1)
} | {0.0: "0"}


def _clock_offset_to_y_coordinate(offset: float) -> float:
    """Map a clock offset to its y coordinate: logarithmic, but linear within a few milliseconds of zero."""
    return math.copysign(math.log10(1 + abs(offset) / 0.003), offset)


def _make_axis_range(start: float, end: float) -> BokehModel:
    return BokehModel("Range1d", start=start, end=end)


def _make_latency_range(values: NDArray[np.float64]) -> BokehModel:
    """Return an axis range that covers all the latencies, and is wide enough for two labels."""
    values = values[values > 0]
    low, high = (float(values.min()), float(values.max())) if len(values) else (1e-3, 1.0)
    return _make_axis_range(low / 1.5, max(high * 1.5, low * 4))


def _make_empty_data_source(name: str, *names: str) -> BokehDataSource:
    """Return a data source with empty columns, which the browser fills."""
    return BokehDataSource({column: [] for column in (*names, "what", "when", "who", "hint")}, name)


def _format_duration_tick(seconds: float) -> str:
    unit, size = next(
        one for one in (("s", 1.0), ("ms", 1e-3), ("µs", 1e-6), ("ns", 1e-9)) if seconds >= one[1] * 0.99
    )
    return f"{seconds / size:.0f} {unit}"


def _format_interval(start: float, end: float) -> str:
    return f"{start:.3f} s to {end:.3f} s ({format_duration(end - start)})"
