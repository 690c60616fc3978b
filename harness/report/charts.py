"""Builds the report's charts as Bokeh models. The browser fills in the points of the large charts.

Bokeh is well maintained, and its Python wheel contains its script. So a page needs no network, and this
repository needs no copy of the script.

A chart of 100,000 operations can show at most one mark per pixel. On each zoom, `page.js` therefore reduces
the visible operations to pixels. It keeps outcomes apart, and never merges offending operations. This is
exact at every zoom level, and fast without a GPU.

All charts share one time range, so they zoom together. Theme colours are not set here: a glyph's first tag
names a CSS variable (`ok`, `fail`, ...), which `page.js` reads for the light or dark theme.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING, Any

import numpy as np

from splitbrain.harness.report import series
from splitbrain.harness.report.figures import (
    BokehDataSource,
    BokehModel,
    Figure,
    make_fixed_ticker,
    map_glyph_attributes_to_columns,
)
from splitbrain.harness.report.figures import serialize_document as bokeh_document
from splitbrain.harness.report.formatting import format_duration
from splitbrain.harness.report.member_views import PoolViews
from splitbrain.harness.report.usage import USAGE_LABELS, Usage, assign_usage_colours

if TYPE_CHECKING:
    from numpy.typing import NDArray

    from splitbrain.harness.store import FaultChartStyleRecord

MARKERS = ("circle", "square", "triangle", "diamond")
"""The scatter marker of each operation function, in order. Further functions share the last marker."""
DATACENTERS = ("#4477aa", "#ccbb44", "#228833", "#aa3377", "#66ccee", "#ee8866")
"""Paul Tol's colour-blind-safe colours. They are distinct on light and dark backgrounds."""
_SIDES = map_glyph_attributes_to_columns("left", "right", "top", "bottom")
_TIP = (
    '<div style="max-width:26rem;font:13px/1.45 system-ui,sans-serif"><b>@what</b><br>@when<br>'
    '<span style="opacity:.8">@who @hint</span></div>'
)


def build_bokeh_document(
    seconds: float,
    operations: series.OperationColumns,
    faults: Sequence[series.FaultInterval],
    marks: Sequence[FaultChartStyleRecord],
    rates: series.RateAndLatencySeries,
    bands: Sequence[series.ObservedStatusInterval],
    answers: Sequence[series.ObservedStatusInterval],
    offsets: series.Offsets,
    nodes: Sequence[str],
    *,
    pools: Sequence[PoolViews] = (),
    label: Callable[[str], str] = str,
    usage: Usage | None = None,
) -> dict[str, Any]:
    """Draw all charts of a run, and return them as a Bokeh document of JSON values.

    Each chart is named after the HTML element that shows it. `seconds` is the run's length, and `marks` gives
    the style of each kind of fault. Three arguments describe the cluster over time: `bands` the status of
    each member, `answers` the datacenters that served queries, and `offsets` the nodes' clock offsets.
    `pools` replaces `bands` with a chart for each gossip pool. `label` names a node on an axis. `usage` has
    the samples of the nodes' processes.
    """
    whole = max(seconds, 1e-6)
    span = BokehModel(
        "Range1d", name="span", start=0, end=whole, bounds=(-0.02 * whole, 1.02 * whole), min_interval=2e-6
    )
    rows = series.assign_fault_rows(faults)
    fault_sources = [
        BokehDataSource(
            {
                "left": [fault.start for fault in row],
                "right": [fault.end for fault in row],
                "what": [f"{marks[fault.mark].name}: {fault.text}" for fault in row],
                "when": [_format_interval(fault.start, fault.end) for fault in row],
                "text": [fault.text for fault in row],
            }
        )
        for row in rows
    ]
    charts = _ChartFactory(span, [marks[row[0].mark] for row in rows], fault_sources, label)
    roots = []
    if any(faults):
        roots.append(charts.draw_faults())
    if len(operations.start):
        roots.append(charts.draw_latency(operations))
        if rates.ok.any():
            roots.append(charts.draw_latency_quantiles(rates))
        roots += [charts.draw_throughput(rates), charts.draw_timeline(operations)]
    if usage:
        roots += [charts.draw_usage(usage, field) for field in USAGE_LABELS]
    if offsets:
        roots.append(charts.draw_clock_offsets(offsets))
    if bands:
        roots.append(charts.draw_membership(bands, nodes))
    for pool in pools:
        views = series.condense_views(pool.intervals, pool.members)
        roots.append(charts.draw_membership(views, pool.members, f"membership{pool.name}"))
    if answers:
        roots.append(charts.draw_serving_datacenters(answers, nodes))
    return bokeh_document(roots)


def assign_datacenter_colours(bands: Sequence[series.ObservedStatusInterval]) -> dict[str, str]:
    """Choose a chart colour for each datacenter that served a query, and return the colours by name."""
    names = sorted({band.status for band in bands} - {series.NOWHERE})
    colours = {name: DATACENTERS[number % len(DATACENTERS)] for number, name in enumerate(names)}
    if any(band.status == series.NOWHERE for band in bands):
        colours[series.NOWHERE] = "#8a8a8a"
    return colours


class _ChartFactory:
    """A factory of charts that share one time range and shade the same faults."""

    def __init__(
        self,
        span: BokehModel,
        marks: Sequence[FaultChartStyleRecord],
        fault_sources: list[BokehDataSource],
        label: Callable[[str], str],
    ) -> None:
        self.label = label
        self.span = span
        self.marks = marks
        self.fault_sources = fault_sources

    def draw_faults(self) -> Figure:
        """Draw a timeline of the faults, a row per source. The browser hides labels that do not fit."""
        lanes = [number for number, source in enumerate(self.fault_sources) if len(source)]
        plot = Figure("faults", 24 * len(lanes) + 54, self.span, _make_axis_range(-0.5, len(lanes) - 0.5))
        drawn = []
        for lane, number in enumerate(reversed(lanes)):
            source = self.fault_sources[number]
            rows = len(source)
            source.columns.update(
                top=[lane + 0.4] * rows, bottom=[lane - 0.4] * rows, middle=[lane] * rows, shown=[""] * rows
            )
            source.attributes["name"] = "fault-words"
            colour = self.marks[number].colour
            drawn.append(
                plot.add_glyph("Quad", source, _SIDES, fill_color=colour, fill_alpha=0.32, line_color=colour)
            )
            words = map_glyph_attributes_to_columns(x="left", y="middle", text="shown")
            plot.add_glyph(
                "Text", source, words, tag="text", x_offset=5, text_font_size="12px", text_baseline="middle"
            )
        plot.add_tooltips(drawn, "<b>@what</b><br>@when")
        names = {lane: self.marks[number].name for lane, number in enumerate(reversed(lanes))}
        plot.set_ticks(range(len(lanes)), names)
        plot.grid.attributes["visible"] = False
        return plot

    def draw_latency(self, operations: series.OperationColumns) -> Figure:
        """Draw each operation's latency against the time of its completion."""
        took = operations.end - operations.start
        plot = self._new_figure(
            "latency", 300, _make_latency_range(took[took > 0]), label="latency", log=True
        )
        density = _make_empty_data_source("latency-density", "image", "x", "y", "dw", "dh")
        plot.add_glyph("ImageRGBA", density, map_glyph_attributes_to_columns("image", "x", "y", "dw", "dh"))
        points = [
            plot.add_glyph(
                "Scatter",
                _make_empty_data_source(f"latency-{outcome}", "x", "y", "marker"),
                map_glyph_attributes_to_columns("x", "y", "marker"),
                tag=outcome,
                size=size,
                fill_alpha=0.55 if outcome == "ok" else 0.9,
                line_width=2 if outcome == "offence" else 0.5,
            )
            for outcome, size in (("ok", 4), ("fail", 6), ("info", 6), ("offence", 12))
        ]
        plot.add_tooltips(points, _TIP)
        return plot

    def draw_latency_quantiles(self, rates: series.RateAndLatencySeries) -> Figure:
        finite = np.concatenate(
            [values[np.isfinite(values) & (values > 0)] for values in rates.quantiles.values()]
        )
        y_range = _make_latency_range(finite)
        plot = self._new_figure("quantiles", 190, y_range, label="latency", log=True)
        middle = (rates.edges[1:] + rates.edges[:-1]) / 2
        for (name, values), dash in zip(rates.quantiles.items(), ([], [], [6, 3], [2, 2]), strict=True):
            source = BokehDataSource({"x": middle, "y": np.maximum(values, y_range.attributes["start"] / 10)})
            plot.add_glyph(
                "Line",
                source,
                map_glyph_attributes_to_columns("x", "y"),
                tag=name,
                line_width=2,
                line_dash=dash,
            )
            # A bin between two empty bins has no line segment, so also draw points.
            plot.add_glyph("Scatter", source, map_glyph_attributes_to_columns("x", "y"), tag=name, size=3)
        return plot

    def draw_throughput(self, rates: series.RateAndLatencySeries) -> Figure:
        high = max(1.0, *(float(values.max()) for values in (rates.ok, rates.fail, rates.info)))
        plot = self._new_figure("rate", 190, _make_axis_range(0, high * 1.08), label="operations per second")
        edges = np.repeat(rates.edges, 2)[1:-1]
        for outcome in ("ok", "fail", "info"):
            if not getattr(rates, outcome).any():
                continue
            source = BokehDataSource({"x": edges, "y": np.repeat(getattr(rates, outcome), 2)})
            width = 2 if outcome == "ok" else 1.5
            plot.add_glyph(
                "Line", source, map_glyph_attributes_to_columns("x", "y"), tag=outcome, line_width=width
            )
        return plot

    def draw_timeline(self, operations: series.OperationColumns) -> Figure:
        """Draw one row per client thread, with a bar for each operation from invocation to completion."""
        count = len(operations.rows)
        height = int(min(max(count * 18, 160), max(480, count * 8))) + 44
        plot = self._new_figure("timeline", height, _make_axis_range(count - 0.5, -0.5))
        bars = [
            plot.add_glyph(
                "Quad",
                _make_empty_data_source(f"timeline-{outcome}", *_SIDES),
                _SIDES,
                tag=outcome,
                line_width=2 if outcome == "offence" else 0.5,
            )
            for outcome in ("ok", "fail", "info", "offence")
        ]
        flags = plot.add_glyph(
            "Scatter",
            _make_empty_data_source("timeline-flag", "x", "y"),
            map_glyph_attributes_to_columns("x", "y"),
            tag="offence",
            marker="inverted_triangle",
            size=11,
        )
        plot.add_glyph(
            "Text",
            _make_empty_data_source("timeline-words", "left", "middle", "text", "ink"),
            map_glyph_attributes_to_columns("text", x="left", y="middle", text_color="ink"),
            x_offset=4,
            text_baseline="middle",
            text_font_size="11px",
        )
        plot.add_tooltips([*bars, flags], _TIP)
        first: dict[str, int] = {}
        for row, node in enumerate(operations.rows):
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
        for node, colour in assign_clock_colours(offsets).items():
            times, values = offsets[node]
            source = BokehDataSource(
                {
                    "x": np.array(times),
                    "y": np.array([_clock_offset_to_y_coordinate(one) for one in values]),
                    "what": [f"{node}: {one:+.6f} s" for one in values],
                    "when": [f"{at:.3f} s" for at in times],
                }
            )
            plot.add_glyph(
                "Line", source, map_glyph_attributes_to_columns("x", "y"), line_color=colour, line_width=1.5
            )
            drawn.append(
                plot.add_glyph(
                    "Scatter",
                    source,
                    map_glyph_attributes_to_columns("x", "y"),
                    size=5,
                    fill_color=colour,
                    line_color=colour,
                )
            )
        plot.add_tooltips(drawn, "<b>@what</b><br>@when")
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
            lines = BokehDataSource({name: values[is_joined] for name, values in ends.items()})
            plot.add_glyph(
                "Segment", lines, map_glyph_attributes_to_columns(*ends), line_color=colour, line_width=1.5
            )
            source = BokehDataSource(
                {"x": x[is_sample], "y": y[is_sample], "who": [node] * int(is_sample.sum())}
            )
            columns = map_glyph_attributes_to_columns("x", "y")
            drawn.append(
                plot.add_glyph("Scatter", source, columns, size=3, fill_color=colour, line_color=colour)
            )
        plot.add_tooltips(drawn, f"<b>@who: @y{{0,0.[00]}} {label}</b><br>@x{{0.0}} s")
        return plot

    def draw_membership(
        self, bands: Sequence[series.ObservedStatusInterval], nodes: Sequence[str], name: str = "membership"
    ) -> Figure:
        """Draw a timeline of each member's status, with one line for each node that observes it.

        In a large cluster, the observers are merged into one line per member.
        """
        single = len(nodes) > series.OBSERVERS_MAX
        pairs = {(band.target, band.observer) for band in bands}
        order = {node: place for place, node in enumerate(nodes)}
        ordered = sorted(pairs, key=lambda pair: [(order.get(name, len(order)), name) for name in pair])
        factors: list[Any] = [target for target, _ in ordered] if single else ordered
        rows = BokehModel("FactorRange", factors=factors[::-1], range_padding=0.02, group_padding=0.7)
        height = max(120, len(factors) * (14 if single else 17) + (0 if single else 8 * len(nodes))) + 44
        plot = self._new_figure(name, height, rows)
        drawn = []
        for status in series.STATUSES:
            chosen = [band for band in bands if _normalize_member_status(band.status) == status]
            source = BokehDataSource(
                {
                    "y": [band.target if single else (band.target, band.observer) for band in chosen],
                    "left": [band.start for band in chosen],
                    "right": [band.end for band in chosen],
                    "what": [f"{band.observer} sees {band.target}: {band.status}" for band in chosen],
                    "when": [_format_interval(band.start, band.end) for band in chosen],
                }
            )
            bars = plot.add_glyph(
                "HBar",
                source,
                map_glyph_attributes_to_columns("y", "left", "right"),
                tag=status,
                height=0.82,
                line_width=0,
                hatch_pattern={"suspect": "/", "failed": "x"}.get(status, " "),
                hatch_scale=7,
                hatch_alpha=0.2,
                hatch_weight=1,
                hatch_color="black",
            )
            drawn.append(bars)
        plot.add_tooltips(drawn, "<b>@what</b><br>@when")
        plot.grid.attributes["visible"] = False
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
        for datacenter, colour in assign_datacenter_colours(bands).items():
            chosen = [band for band in bands if band.status == datacenter]
            source = BokehDataSource(
                {
                    "y": [self.label(band.observer) for band in chosen],
                    "left": [band.start for band in chosen],
                    "right": [band.end for band in chosen],
                    "what": [f"{band.observer} finds {band.target} in {datacenter}" for band in chosen],
                    "when": [_format_interval(band.start, band.end) for band in chosen],
                }
            )
            sides = map_glyph_attributes_to_columns("y", "left", "right")
            drawn.append(
                plot.add_glyph("HBar", source, sides, height=0.8, fill_color=colour, line_color=colour)
            )
        plot.add_tooltips(drawn, "<b>@what</b><br>@when")
        plot.grid.attributes["visible"] = False
        return plot

    def _new_figure(
        self, name: str, height: int, y_range: BokehModel, *, label: str = "", log: bool = False
    ) -> Figure:
        """Return an empty figure with the faults shaded in its background."""
        plot = Figure(name, height, self.span, y_range, label=label, log=log)
        if log:
            is_narrow = y_range.attributes["end"] < 200 * y_range.attributes["start"]
            ticks = [
                step * 10.0**power for power in range(-9, 5) for step in ((1, 2, 5) if is_narrow else (1,))
            ]
            plot.set_ticks(ticks, {tick: _format_duration_tick(tick) for tick in ticks})
        for mark, source in zip(self.marks, self.fault_sources, strict=True):
            if len(source):
                plot.add_glyph(
                    "VStrip",
                    source,
                    map_glyph_attributes_to_columns(x0="left", x1="right"),
                    level="underlay",
                    fill_color=mark.colour,
                    fill_alpha=0.13,
                    line_color=mark.colour,
                    line_alpha=0.35,
                )
        return plot


def assign_clock_colours(offsets: Iterable[str]) -> dict[str, str]:
    """Return a colour for each node whose clock was read."""
    return {node: DATACENTERS[number % len(DATACENTERS)] for number, node in enumerate(sorted(offsets))}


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
    low, high = (float(values.min()), float(values.max())) if len(values) else (1e-3, 1.0)
    return _make_axis_range(low / 1.5, max(high * 1.5, low * 4))


def _make_empty_data_source(name: str, *names: str) -> BokehDataSource:
    """Return a data source with empty columns, which the browser fills."""
    return BokehDataSource({column: [] for column in (*names, "what", "when", "who", "hint")}, name)


def _normalize_member_status(status: str) -> str:
    return status if status in series.STATUSES else "unknown"


def _format_duration_tick(seconds: float) -> str:
    unit, size = next(
        one for one in (("s", 1.0), ("ms", 1e-3), ("µs", 1e-6), ("ns", 1e-9)) if seconds >= one[1] * 0.99
    )
    return f"{seconds / size:.0f} {unit}"


def _format_interval(start: float, end: float) -> str:
    return f"{start:.3f} s to {end:.3f} s ({format_duration(end - start)})"
