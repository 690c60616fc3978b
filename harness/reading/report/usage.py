"""Turns the samples of the nodes' processes into columns for the report's charts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.store import StoreError, samples
from splitbrain.harness.store.samples import Sample

Usage = Mapping[str, Mapping[str, NDArray[np.float64]]]
"""For each node, the column "end" and those of `USAGE_LABELS`. NaN separates two processes."""

USAGE_LABELS = {"cores": "cores", "threads": "threads", "descriptors": "file descriptors"}

_COLOURS = (
    *("#4477aa", "#ccbb44", "#228833", "#aa3377", "#66ccee", "#ee8866"),
    *("#999999", "#44bb99", "#dd3333", "#9977ee", "#996633", "#ffaabb"),
)
_POINTS_MAX = 4000
"""About how many points a chart has. A longer run shows the highest of several samples."""


def read_usage(directory: Path, warnings: list[str]) -> Usage:
    """Return the run's usage, which may be empty. Add a warning if its file cannot be read."""
    try:
        record = samples.read(directory) or samples.SampleRecord()
    except (OSError, StoreError) as error:
        warnings.append(f"The nodes' processes are not shown: {error}.")
        return {}
    step = sum(map(len, record.nodes.values())) // _POINTS_MAX + 1
    return {node: _build_columns(series, step) for node, series in record.nodes.items() if series}


def assign_usage_colours(usage: Usage) -> dict[str, str]:
    return {node: _COLOURS[number % len(_COLOURS)] for number, node in enumerate(usage)}


def _build_columns(series: Sequence[Sample], step: int) -> dict[str, NDArray[np.float64]]:
    fields = ("end", *USAGE_LABELS)
    parts = []
    for _, life in groupby(series, key=lambda sample: sample.process):
        rows = np.array([[getattr(sample, field) for field in fields] for sample in life], np.float64)
        parts.append(np.maximum.reduceat(rows, np.arange(0, len(rows), step)))
        parts.append(np.full((1, len(fields)), np.nan))
    return dict(zip(fields, np.concatenate(parts[:-1]).T.copy(), strict=True))
