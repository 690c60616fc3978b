"""The runner of the blind measure. These tests use made-up rows, and reveal none of the real ones."""

import re
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from benchmarks.known_bugs import rows as known
from benchmarks.known_bugs.hunts import Hunt, HuntError
from benchmarks.known_bugs.releases import Release
from benchmarks.known_bugs.results import Failure
from benchmarks.unseen_bugs import __main__ as command
from benchmarks.unseen_bugs import report
from benchmarks.unseen_bugs.rows import ROWS
from splitbrain.harness import store
from splitbrain.harness.log_errors.record import LoggedError

TREE = Path(__file__).parents[1]
ROW = known.build_row(1, "Secret", "https://example.org", "etcd 1 2", "logged/panic: boom")


def test_the_rows_are_new_and_have_valid_patterns():
    for row in ROWS:
        is_known = any(row.source == one.source or row.affected == one.affected for one in known.ROWS)
        matches_everything = bool(re.match(row.symptom, ""))
        assert not is_known and not matches_everything
        for pattern in (row.trigger, row.unless, row.logged):
            re.compile(pattern)


@pytest.mark.parametrize(
    ("outcomes", "verdicts"),
    [
        ("valid valid valid", [True]),
        ("unknown invalid valid valid", [True]),
        ("valid boom valid valid valid", [False, True]),
        ("boom boom boom", [False] * 3),
        ("invalid " * 9, [False] * 3),
        ("valid " + "unknown " * 17, [False] * 3),
    ],
)
def test_a_find_must_pass_on_the_fixed_release(outcomes, verdicts, monkeypatch, tmp_path):
    left = outcomes.split()

    def read_results(run):
        name = left.pop(0)
        findings = [LoggedError(kind="panic", name=name, message=name)]
        return SimpleNamespace(
            outcome=name.replace("boom", "valid"), verdicts=[], problems=[], log_findings=findings
        )

    monkeypatch.setattr(Release, "install", lambda self: None)
    monkeypatch.setattr(Hunt, "run_once", lambda self, failure: tmp_path)
    monkeypatch.setattr(store, "read_results", read_results)
    failures = [Failure(seconds=1, options=[seed], evidence="", run="a/b") for seed in "11234"]
    controls = report.run_controls(ROW, SimpleNamespace(list_failures=lambda row: failures), tmp_path, TREE)
    assert ([one.is_confirmed for one in controls], left) == (verdicts, [])
    for blind in (False, True):
        table = "\n".join(report.format_bugs({ROW: controls}, blind=blind))
        assert ("Secret" in table) != blind and table.endswith(f"Found: {sum(verdicts)} of 1.")


def test_a_pass_has_one_source_tree_and_is_reported_only_when_finished(tmp_path):
    with pytest.raises(HuntError, match="not a source tree"):
        command.run_pass([], tmp_path, tmp_path)
    with pytest.raises(HuntError, match="has no pass"):
        command.print_report([ROW], tmp_path, blind=True)
    (tmp_path / "checkout.txt").write_text("/another")
    with pytest.raises(HuntError, match="has a pass of /another"):
        command.run_pass([], tmp_path, TREE)
    with pytest.raises(HuntError, match="not finished"):
        command.print_report([ROW], tmp_path, blind=True)


@pytest.mark.nightly
def test_a_pass_prints_no_result_and_its_report_confirms_a_planted_bug(tmp_path, monkeypatch, capfd):
    options = ["--world=sim", "--workload=set", "--nemesis=none", "--time-limit=2"]
    monkeypatch.setattr(Release, "options", property(lambda self: [*options, f"--bug={self.version}"]))
    monkeypatch.setattr(Release, "install", lambda self: None)
    run = Hunt.run
    monkeypatch.setattr(
        Hunt, "run", lambda self, *given, output: run(self, *given, "--trials=1", output=output)
    )
    broken = Release("proconsul", "AppliesNondeterministically")
    real = replace(ROW, affected=broken, fixed=Release("proconsul", ""), symptom="problem/violation")
    rows = [real, replace(real, number=2, fixed=broken)]
    for _ in range(2):
        command.run_pass(rows, tmp_path, TREE)
    assert capfd.readouterr().out.replace(f"{broken}: ", "") == "hunting\nfinished\nfinished\n"
    command.print_report(rows, tmp_path, blind=False)
    table = capfd.readouterr().out
    assert "Found: 1 of 2." in table and table.endswith("three reruns: 1 of 1.\n")
