"""What the charts are drawn from."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
from msgspec.structs import replace

from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report import charts, operation_list, series
from splitbrain.harness.reading.report.account import build_account
from splitbrain.harness.reading.report.fault_table import FaultRow
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.store import FaultChartStyleRecord
from tests.support.synthetic_runs import SyntheticRun

S = 1_000_000_000
NODES = ("n1", "n2", "n3")
MARKS = [FaultChartStyleRecord(name="jam", start=["jam"], stop=["unjam"], colour="#c44e52")]
"""The faults of a user's nemesis, which only their marks describe."""


def history(*rows: tuple[float, str, int | str, str, Any, str | None]) -> History:
    """Events from (seconds, type, process, f, value, node)."""
    return History(
        [
            Op(index, int(at * S), kind, process, f, None, value, None, node)  # type: ignore[arg-type]
            for index, (at, kind, process, f, value, node) in enumerate(rows)
        ]
    )


def nemesis(*rows: tuple[float, str, Any]) -> History:
    return history(*((at, "info", "nemesis", f, value, None) for at, f, value in rows))


def list_faults(recorded: History) -> list[tuple[float, float, str]]:
    test = replace(SyntheticRun(10, len(NODES)).test, marks=MARKS)
    rows = build_account(StoredRun(Path(), test, recorded, None, (), ()), ()).faults
    return [(row.start, row.end, row.label) for row in rows]


def sample(
    at: float, observer: int, seen: dict[str, str] | None
) -> list[tuple[float, str, int, str, Any, str]]:
    node = f"n{observer}"
    ended = "fail" if seen is None else "ok"
    return [(at, "invoke", observer, "members", None, node), (at, ended, observer, "members", seen, node)]


def test_a_fault_lasts_from_the_completion_of_its_start_to_that_of_its_stop() -> None:
    recorded = nemesis(
        (1.0, "jam", "one"), (1.5, "jam", {"nodes": ["n1"]}),
        (4.0, "unjam", None), (4.5, "unjam", {"nodes": ["n1"]}),
    )  # fmt: skip
    assert list_faults(recorded) == [(1.5, 4.5, "jam (n1)")]


def test_a_fault_that_takes_a_while_is_drawn_from_when_it_had_found_whom_it_hits() -> None:
    recorded = nemesis(
        (1.0, "jam", "one"), (5.0, "jam", {"nodes": ["n1"], "waited": 0.5}),
        (6.0, "unjam", None), (6.5, "unjam", {"nodes": ["n1"]}),
    )  # fmt: skip
    assert list_faults(recorded) == [(1.5, 6.5, "jam (n1)")]


def test_a_second_fault_before_the_stop_begins_a_stretch_of_its_own() -> None:
    recorded = nemesis(
        (1.0, "jam", "one"), (1.0, "jam", {"nodes": ["n1"]}),
        (2.0, "jam", "one"), (2.0, "jam", {"nodes": ["n2"]}),
        (4.0, "unjam", None), (4.0, "unjam", {"nodes": ["n1", "n2"]}),
    )  # fmt: skip
    assert list_faults(recorded) == [(1.0, 2.0, "jam (n1)"), (2.0, 4.0, "jam (n2)")]


def test_overlapping_faults_of_one_kind_get_rows_of_their_own() -> None:
    long, other, brief, later = (
        FaultRow(start, end, kind, "", "")
        for kind, start, end in (("kill", 2, 12), ("pause", 3, 4), ("kill", 5, 7), ("kill", 12, 13))
    )
    assert charts.assign_fault_rows([long, other, brief, later]) == [[long, later], [brief], [other]]


def test_a_fault_that_nobody_ended_lasts_to_the_end() -> None:
    recorded = nemesis((1.0, "jam", "one"), (1.5, "jam", {"nodes": ["n1"]}), (9.0, "other", None))
    assert list_faults(recorded) == [(1.5, 9.0, "jam (n1)"), (9.0, 9.0, "other")]


def test_an_opinion_lasts_until_the_next_sample_that_differs() -> None:
    recorded = history(
        *sample(1, 1, {"n2": "alive"}), *sample(2, 1, {"n2": "alive"}), *sample(3, 1, {"n2": "failed"}),
        *sample(5, 1, {"n2": "failed"}),
    )  # fmt: skip
    assert series.condense_views(series.extract_views(recorded, "members"), NODES) == [
        series.ObservedStatusInterval("n1", "n2", "alive", 1, 3),
        series.ObservedStatusInterval("n1", "n2", "failed", 3, 5),
    ]


def test_nothing_is_known_after_a_sample_that_failed() -> None:
    recorded = history(
        *sample(1, 1, {"n2": "alive"}), *sample(2, 1, None), *sample(4, 1, {"n2": "alive"}), *sample(5, 2, {})
    )
    bands = [
        (band.start, band.end)
        for band in series.condense_views(series.extract_views(recorded, "members"), NODES)
    ]
    assert bands == [(1, 2), (4, 5)]


def test_a_large_cluster_shows_the_worst_that_another_node_held() -> None:
    nodes = tuple(f"n{number}" for number in range(1, series.OBSERVERS_MAX + 2))
    recorded = history(
        *sample(0, 1, {"n1": "failed", "n2": "alive"}), *sample(1, 3, {"n2": "alive"}),
        *sample(2, 3, {"n2": "suspect"}), *sample(3, 3, {"n2": "alive"}), *sample(4, 1, {"n2": "alive"}),
    )  # fmt: skip
    assert [
        (band.target, band.status, band.start, band.end)
        for band in series.condense_views(series.extract_views(recorded, "members"), nodes)
    ] == [
        ("n2", "alive", 0, 2),
        ("n2", "suspect", 2, 3),
        ("n2", "alive", 3, 4),
    ]


def test_a_node_is_answered_from_one_datacenter_until_it_is_from_another() -> None:
    rows: list[tuple[float, str, int | str, str, Any, str | None]] = []
    for at, datacenter in ((1, "dc1"), (2, "dc1"), (3, "dc2"), (5, "")):
        rows += [(at, "invoke", 0, "nearest", None, "n11"), (at, "ok", 0, "nearest", [datacenter, []], "n11")]
    bands = [
        (band.status, band.start, band.end) for band in series.extract_datacenter_intervals(history(*rows))
    ]
    assert bands == [("dc1", 1, 3), ("dc2", 3, 5), (series.NOWHERE, 5, 5)]


def test_a_clock_is_drawn_from_when_it_was_first_read_and_has_a_gap_where_it_was_not() -> None:
    readings: list[dict[str, float]] = [{}, {"n1": 3.0}, {"n2": -1.0}]
    recorded = nemesis(
        *(
            row
            for at, offsets in enumerate(readings)
            for row in ((at, "check-offsets", None), (at + 0.5, "check-offsets", {"offsets": offsets}))
        )
    )
    drawn = series.extract_clock_offsets(recorded)
    assert drawn.keys() == {"n1", "n2"}
    np.testing.assert_equal(drawn["n1"], ([1.5, 2.5], [3.0, np.nan]))
    assert drawn["n2"] == ([2.5], [-1.0])


def test_rows_of_one_node_stand_together() -> None:
    rows: list[tuple[float, str, int | str, str, Any, str | None]] = [
        (0.0, "invoke", process, "read", None, f"n{process % 3 + 1}") for process in range(6)
    ]
    row, nodes = operation_list.assign_rows(history(*rows), 0, NODES)
    assert nodes == ["n1", "n1", "n2", "n2", "n3", "n3"]
    assert row == [0, 2, 4, 1, 3, 5]
    assert operation_list.encode_operations(history(*rows), row)["details"][0] == "no completion was recorded"


def test_overlapping_operations_of_one_thread_get_rows_of_their_own() -> None:
    recorded = history(
        (0, "invoke", 0, "read", None, "n1"), (1, "invoke", 2, "read", None, "n1"),
        (2, "ok", 0, "read", 1, "n1"), (3, "invoke", 4, "read", None, "n1"),
    )  # fmt: skip
    assert operation_list.assign_rows(recorded, 2, NODES) == ([0, 1, 0], ["n1", "n1"])
