"""Negative controls: no workload passes a grossly broken system, and each passes a correct one.

`rows` has the workloads, and `defects` the columns. To run one row with its nightly cells:

    SPLITBRAIN_NIGHTLY=1 pytest tests/workloads/controls -k bank/
"""

import pytest

from splitbrain.workloads import get_workload_class_paths
from tests.workloads.controls.defects import CONTROLS, DEFECTS
from tests.workloads.controls.excuses import EXCUSES
from tests.workloads.controls.rows import OWN, ROWS, SLOW_DETECTION, Row
from tests.workloads.controls.runs import run_cell

CELLS = [(row, column) for row in ROWS for column in row.list_columns()]


def for_cells(is_chosen):
    cases = [
        pytest.param(
            row, column, id=f"{row.name}/{column}", marks=() if row.is_daily(column) else pytest.mark.nightly
        )
        for row, column in CELLS
        if is_chosen(row.name, column)
    ]
    return pytest.mark.parametrize(("row", "column"), cases)


def run(row, column):
    results = run_cell(row, column).results
    assert not [one for one in results.problems if one.kind in ("harness", "client")]
    return results


@for_cells(lambda row, column: column in DEFECTS and (row, column) not in EXCUSES)
def test_a_broken_system_does_not_pass(row, column):
    results = run(row, column)
    assert results.outcome in ("invalid", "no liveness", "unknown"), f"{DEFECTS[column]}: {results.summary}"


@for_cells(lambda row, column: column in CONTROLS and (row, column) not in EXCUSES)
def test_a_correct_system_passes(row, column):
    results = run(row, column)
    passes = ("valid", "allowed") if column == "lag" else ("valid",)
    assert results.outcome in passes, f"{CONTROLS[column]}: {results.summary}"


@for_cells(lambda *cell: cell in EXCUSES)
def test_an_excuse_still_applies(row, column):
    results, excuse = run(row, column), EXCUSES[row.name, column]
    assert results.outcome == excuse.outcome, f"{excuse.reason} But: {results.summary}"
    assert excuse.note in " ".join(results.untested)


@pytest.mark.parametrize("seed", [2, *(pytest.param(one, marks=pytest.mark.nightly) for one in range(3, 11))])
@pytest.mark.parametrize("name", ["watch", "watch:consistent-prefix", "long-fork"])
def test_a_wipe_is_found_whenever_the_heal_comes(name, seed):
    (row,) = (one for one in ROWS if one.name == name)
    assert run_cell(row, "wipe", seed).results.outcome == "invalid"


def test_further_faults_leave_a_passive_workload_its_observation_within_the_time_limit():
    results = run(Row("gossip", settings=SLOW_DETECTION, spec={"time_limit": 40.0}), "correct")
    assert results.outcome == "valid" and results.seconds < 41, results.summary


def test_no_declaration_excuses_that_all_writes_fail():
    results = run(Row(f"{OWN}:OnlySeats"), "correct")
    assert results.outcome == "unknown" and "No write succeeded after the last heal" in results.summary


def test_every_workload_has_a_row_with_a_daily_defect():
    covered = {
        row.workload
        for row, column in CELLS
        if column in DEFECTS and row.is_daily(column) and (row.name, column) not in EXCUSES
    }
    assert not get_workload_class_paths().keys() - covered, "add a row to rows.py"


def test_the_tables_agree():
    assert len({row.name for row in ROWS}) == len(ROWS)
    assert {column for _, column in CELLS} == {*DEFECTS, *CONTROLS}
    assert EXCUSES.keys() <= {(row.name, column) for row, column in CELLS}


def test_no_excuse_blames_a_correct_system():
    assert {one.outcome for (_, column), one in EXCUSES.items() if column in CONTROLS} <= {"unknown"}
