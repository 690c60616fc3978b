"""Every kind of run goes through `run_and_check`, and differs only in what its caller writes."""

import ast
import asyncio
import io

import pytest

from splitbrain.harness import assembly, runner
from splitbrain.harness.execution import (
    Destination,
    TerminalSupervisor,
    TestSupervisor,
    has_not_passed,
    run_in_store,
)
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.run.recorder import UnwritableHistory
from splitbrain.harness.runner import Run, run_and_check
from splitbrain.harness.scenarios import scenario
from tests.support.imports import sources


def prepare_run():
    options = parse_run_options(["--world=sim", "--nodes=3", "--time-limit=1", "--rate=30", "--seed=1"])
    record = resolve.build_test_record(options, "register", "none")
    return Run(record, assembly.build_test(record), resolve.build_world(options))


def list_files(directory):
    return {path.name for path in directory.iterdir()}


def test_only_the_runner_starts_the_run_loop():
    callers = {
        module
        for module, file in sources().items()
        if "run_synchronously" in (text := file.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("run_synchronously")
    }
    assert callers == {"harness.runner"}


def test_a_test_a_trial_and_a_swept_seed_have_the_same_history(tmp_path):
    quiet = io.StringIO()
    test, results = run_in_store(prepare_run(), Destination(tmp_path), TestSupervisor(quiet))
    trial, _ = run_in_store(
        prepare_run(), Destination(tmp_path, review=has_not_passed), TerminalSupervisor(quiet)
    )
    swept = scenario.simulate_seed(prepare_run().record)
    assert results.outcome == swept.results.outcome == "valid"
    assert results.counts == swept.results.counts
    assert (test / "history.jsonl").read_bytes() == (trial / "history.jsonl").read_bytes()
    assert scenario.read(test / "scenario.json").operations == swept.scenario.operations
    assert {"report.html", "scenario.json"} <= list_files(test) - list_files(trial)
    assert "verdicts.json" in list_files(trial)
    assert "index.html" not in list_files(tmp_path)


def test_the_runner_writes_no_results(tmp_path):
    assert run_and_check(prepare_run(), tmp_path).results.outcome == "valid"
    assert "history.jsonl" in list_files(tmp_path)
    assert not {"verdicts.json", "report.html", "scenario.json"} & list_files(tmp_path)


@pytest.mark.parametrize(
    ("kind", "error"), [("interrupted", KeyboardInterrupt), ("store", UnwritableHistory)]
)
def test_a_partial_run_is_checked_only_if_it_is_stored(kind, error, tmp_path, monkeypatch):
    def end_early(*arguments, real=runner.run_synchronously, **options):
        real(*arguments, **options)
        if kind == "store":
            raise UnwritableHistory("the disk is full")
        return [Problem(kind, "stopped by Ctrl-C")]

    monkeypatch.setattr(runner, "run_synchronously", end_early)
    results = run_and_check(prepare_run(), tmp_path).results
    assert [problem.kind for problem in results.problems] == [kind]
    assert results.operations > 0
    with pytest.raises(error):
        run_and_check(prepare_run(), None)


def test_a_run_that_a_second_ctrl_c_ended_says_how_to_check_it(tmp_path, monkeypatch):
    def cancel(*arguments, **options):
        raise asyncio.CancelledError

    monkeypatch.setattr(runner, "run_synchronously", cancel)
    (tmp_path / "history.jsonl").write_text("{}\n")
    supervisor = TerminalSupervisor(io.StringIO())
    with pytest.raises(KeyboardInterrupt):
        run_and_check(prepare_run(), tmp_path, supervisor)
    assert f"so far, run: splitbrain check {tmp_path}\n" in supervisor.terminal.getvalue()
