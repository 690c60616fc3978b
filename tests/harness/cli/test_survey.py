"""The table of what is known of real systems."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from splitbrain.harness import registry
from splitbrain.harness.cli import main
from splitbrain.harness.cli.survey import SurveyRow, SurveyRun, save_row


def row(system: str, expected: str, *outcomes: str) -> SurveyRow:
    known = next(one for _, one in registry.iter_known_results([system]) if one.expected == expected)
    runs = [
        SurveyRun(
            folder="set/1", version="1.0", outcome=one, matches=one == expected, findings=["7 was lost"]
        )
        for one in outcomes
    ]
    return SurveyRow(system=system, known=known, runs=runs)


def test_a_survey_of_one_system_leaves_the_others_and_the_page_around_the_table(tmp_path: Path) -> None:
    table = tmp_path / "page.md"
    before = "Before.\n\n| system | setting |\n|---|---|\n| kept | x |\n\n"
    table.write_text(before + "| system | known result |\n|---|---|\n| gone | x |\n\nAfter.\n")
    for system in ("redis", "etcd"):
        save_row(row(system, "valid", "valid", "invalid"), tmp_path / "store", table)
    text = table.read_text()
    assert text.startswith(before + "| system |") and text.endswith("|\n\nAfter.\n")
    assert "gone" not in text and "**valid, invalid; expected valid**" in text
    assert text.index("| etcd 1.0 |") < text.index("| redis 1.0 |"), "as the registry has them"
    assert "(page-reports.md#2-redis)" in text
    assert "7 was lost" in (tmp_path / "page-reports.md").read_text().partition("## 2. redis")[2]


def test_a_table_in_the_store_links_to_the_full_reports(tmp_path: Path) -> None:
    save_row(row("etcd", "valid", "valid"), tmp_path, tmp_path / "survey.md")
    assert "[1](./set/1/report.html)" in (tmp_path / "survey.md").read_text()


def test_a_later_run_that_shows_the_weakness_hides_no_false_alarm() -> None:
    assert row("etcd", "allowed", "valid", "allowed").is_expected_result_confirmed
    assert not row("etcd", "allowed", "invalid", "allowed").is_expected_result_confirmed


def test_a_survey_of_nothing_is_no_success(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["survey", "memory", f"--store={tmp_path}"]) == 64
    assert "no row is selected" in capsys.readouterr().err


OWN = """
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.systems.memory import Memory

class Mine(Memory):
    name = "mine"

KNOWN = (KnownResult("No element is lost", "--workload=set --time-limit=0.3", "valid", "a manual"),)
"""


def test_the_rows_of_a_users_adapter_are_saved_and_outlive_other_surveys(tmp_path, monkeypatch) -> None:
    (tmp_path / "surveyed.py").write_text(OWN)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr("splitbrain.harness.options.REAL_WORLD", "memory")
    assert main(["survey", "surveyed:Mine", "--runs=1", f"--store={tmp_path}"]) == 0
    (tmp_path / "surveyed.py").unlink()
    monkeypatch.delitem(sys.modules, "surveyed")
    save_row(row("etcd", "valid", "valid"), tmp_path, tmp_path / "survey.md")
    saved = json.loads((tmp_path / "survey.json").read_text())
    assert [(one["system"], one["runs"][0]["outcome"]) for one in saved] == [
        ("etcd", "valid"),
        ("surveyed:Mine", "valid"),
    ]
    assert "| surveyed:Mine | No element is lost" in (tmp_path / "survey.md").read_text()
