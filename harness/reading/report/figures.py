"""Minimal Bokeh models that serialize to the JSON which BokehJS reads.

Bokeh's own Python models produce the same JSON, and `tests/harness/reading/report/test_figures.py` uses them
to validate ours. They are not used here, because importing and building them takes longer than many runs.
"""

from __future__ import annotations

import importlib.metadata
import importlib.util
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

_BORDER_LEFT = 84
_FONT = "system-ui, sans-serif"


class BokehModel:
    """A Bokeh model. Attributes that are not given take BokehJS's defaults."""

    def __init__(self, kind: str, /, **attributes: Any) -> None:
        self.kind = kind
        self.attributes = attributes


class BokehDataSource(BokehModel):
    """A Bokeh `ColumnDataSource`: the table that glyphs are drawn from."""

    def __init__(self, columns: Mapping[str, Any], name: str | None = None) -> None:
        self.columns = dict(columns)
        super().__init__("ColumnDataSource", data=self.columns, name=name)

    def __len__(self) -> int:
        return max(map(len, self.columns.values()))


def map_glyph_attributes_to_columns(*same: str, **others: str) -> Mapping[str, str]:
    """Build the `fields` argument of `Figure.add_glyph`, which maps a glyph's attributes to column names.

    For example, `map_glyph_attributes_to_columns("x", y="middle")` gives `{"x": "x", "y": "middle"}`.
    """
    return {name: name for name in same} | others


class Figure(BokehModel):
    """A chart whose horizontal axis is the time of the run."""

    def __init__(
        self,
        name: str,
        height: int,
        times: BokehModel,
        y_range: BokehModel,
        *,
        label: str = "",
        log: bool = False,
    ) -> None:
        categories = y_range.kind == "FactorRange"
        kind = "Log" if log else "Categorical" if categories else "Linear"
        below = _make_axis("Linear", "time since the run began (s)")
        below.attributes["formatter"] = BokehModel("BasicTickFormatter", use_scientific=False)
        self.axis = _make_axis(kind, label)
        """The vertical axis."""
        self.axis.attributes |= {"axis_line_color": None, "major_tick_line_color": None}
        self.grid = BokehModel("Grid", dimension=1, axis=self.axis)
        """The grid lines of the vertical axis."""
        self._renderers: list[BokehModel] = []
        self._tools = [
            BokehModel("BoxZoomTool", dimensions="width"),
            BokehModel("WheelZoomTool", dimensions="width", modifiers={"ctrl": True}),
        ]
        super().__init__(
            "Figure",
            name=name,
            height=height,
            sizing_mode="stretch_width",
            x_range=times,
            y_range=y_range,
            x_scale=BokehModel("LinearScale"),
            y_scale=BokehModel(f"{kind}Scale"),
            renderers=self._renderers,
            toolbar=BokehModel("Toolbar", tools=self._tools),
            toolbar_location=None,
            left=[self.axis],
            below=[below],
            center=[self.grid],
            min_border_left=_BORDER_LEFT,
            min_border_right=14,
            min_border_top=6,
            min_border_bottom=4,
            background_fill_alpha=0,
            border_fill_alpha=0,
            outline_line_color=None,
        )

    def add_glyph(
        self,
        glyph: str,
        source: BokehDataSource,
        fields: Mapping[str, str],
        *,
        tag: str | None = None,
        level: str = "glyph",
        **values: Any,
    ) -> BokehModel:
        """Draw a Bokeh glyph, such as a "Line" or "Quad", for the rows of `source`, and return its renderer.

        `fields` maps the glyph's attributes to columns. Other keyword arguments set attributes that all rows
        share. `tag` is the CSS colour that `page.js` applies, and `level` is Bokeh's drawing layer.
        """
        given = {name: {"type": "field", "field": column} for name, column in fields.items()}
        one_for_all = glyph == "Line"
        same = {
            name: value if one_for_all else {"type": "value", "value": value}
            for name, value in values.items()
        }
        tags = [] if tag is None else [tag]
        drawn = BokehModel(glyph, tags=tags, **{name: RawJson(spec) for name, spec in (given | same).items()})
        self._renderers.append(BokehModel("GlyphRenderer", data_source=source, glyph=drawn, level=level))
        return self._renderers[-1]

    def add_tooltips(self, renderers: Sequence[BokehModel], tooltips: str) -> None:
        """Show `tooltips` when the pointer is over one of the renderers' glyphs."""
        tool = BokehModel("HoverTool", renderers=renderers, tooltips=tooltips, point_policy="follow_mouse")
        self._tools.append(tool)

    def set_ticks(self, ticks: Iterable[float], labels: Mapping[Any, str]) -> None:
        """Set the ticks of the vertical axis, and their labels."""
        self.axis.attributes |= {"ticker": make_fixed_ticker(ticks), "major_label_overrides": labels}


def make_fixed_ticker(ticks: Iterable[float]) -> BokehModel:
    return BokehModel("FixedTicker", ticks=list(ticks), minor_ticks=[])


def _make_axis(kind: str, label: str) -> BokehModel:
    return BokehModel(
        f"{kind}Axis",
        axis_label=label or None,
        axis_label_text_font=_FONT,
        axis_label_text_font_size="12px",
        axis_label_text_font_style="normal",
        major_label_text_font=_FONT,
        major_label_text_font_size="12px",
        minor_tick_line_color=None,
    )


# --- As JSON


class RawJson:
    """A wrapper for a JSON value that goes into a Bokeh document as it is, without Bokeh's type encoding."""

    def __init__(self, value: Any) -> None:
        self.value = value


def serialize_document(roots: Sequence[BokehModel]) -> dict[str, Any]:
    """Serialize the roots and all models that they refer to as JSON values. A shared model is written
    once."""
    written: dict[int, str] = {}

    def encode(value: Any) -> Any:
        match value:
            case RawJson():
                return value.value
            case BokehModel():
                if id(value) in written:
                    return {"id": written[id(value)]}
                name = written[id(value)] = f"p{len(written) + 1}"
                attributes = {key: encode(one) for key, one in value.attributes.items()}
                return {"type": "object", "name": value.kind, "id": name, "attributes": attributes}
            case dict():
                return {"type": "map", "entries": [[encode(key), encode(one)] for key, one in value.items()]}
            case list() | tuple():
                return [encode(one) for one in value]
            case np.ndarray():
                return value.tolist()
        return value

    version = importlib.metadata.version("bokeh")
    has_config = tuple(map(int, version.split(".")[:2])) >= (3, 8)  # older versions lack the model
    config = {"config": encode(BokehModel("DocumentConfig"))} if has_config else {}
    return {"version": version, "title": "splitbrain", **config, "roots": encode(list(roots))}


def read_bokeh_script() -> str:
    """Return the source of BokehJS from the installed Bokeh package."""
    found = importlib.util.find_spec("bokeh")
    assert found is not None
    assert found.origin is not None
    return Path(found.origin).with_name("server").joinpath("static/js/bokeh.min.js").read_text("utf-8")
