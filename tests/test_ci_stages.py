"""CI runs every stage although one fails, and its parts and days together have every test."""

import re
import shlex
import subprocess
import sys
from collections import Counter

import pytest
import yaml

from splitbrain import ROOT
from tests.support import durations, parts
from tests.support.commands import run

STAGES = """
set -euo pipefail
work=$PWD
declare -A budgets=([slow]=-1)
source "$1/.ci/stages.sh"
background() { false; echo "not reached"; }
stage_broken() { start background; false; echo "not reached"; }
stage_patient() { keep_going false; echo "went on"; }
stage_slow() { true; }
stage_waiting() { await background; }
for stage in "${@:2}"; do run_stage "$stage"; done
print_summary
"""


def run_stages(directory, *stages):
    command = ["bash", "-c", STAGES, "stages", ROOT, *stages]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


def test_a_failed_stage_stops_no_other_and_fails_the_run(tmp_path):
    done = run_stages(tmp_path, "broken", "slow", "waiting")
    results = re.findall(r"^(\w+) +(passed|FAILED) +\d+ s", done.stdout, re.M)
    assert results == [("broken", "FAILED"), ("slow", "passed"), ("waiting", "FAILED")]
    assert done.returncode == 1 and "not reached" not in done.stdout


def test_a_stage_may_go_on_after_a_failed_command_and_still_fails(tmp_path):
    done = run_stages(tmp_path, "patient", "slow")
    assert "went on" in done.stdout and done.stdout.endswith("Failed: patient\n")


def test_a_stage_over_its_budget_is_reported_and_passes(tmp_path):
    done = run_stages(tmp_path, "slow")
    assert done.returncode == 0 and "over its budget" in done.stdout


def list_stages(name):
    return re.search(rf"^{name}_stages=\((.*)\)$", (ROOT / ".ci/run").read_text(), re.M)[1].split()


@pytest.mark.parametrize(("job", "lists"), [("all", ["all"]), ("nightly", ["all", "nightly"])])
def test_the_workflows_jobs_have_each_stage_and_each_part_once(job, lists):
    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())
    found = {}
    for arguments in workflow["jobs"][job]["strategy"]["matrix"]["arguments"]:
        words = shlex.split(arguments)
        part = next((word.removeprefix("--part=") for word in words if word.startswith("--part=")), "1/1")
        for stage in (word for word in words if not word.startswith("--")):
            found.setdefault(stage, []).append(parts.parse_part(part))
    assert found.keys() == {stage for name in lists for stage in list_stages(name)}
    for stage, own in found.items():
        assert own == [(number + 1, len(own)) for number in range(len(own))], stage


SLOW = {f"tests/test_{number}.py::test_it": float(number) for number in range(1, 50)}


@pytest.fixture
def slow_tests(monkeypatch):
    monkeypatch.setattr(durations, "read_slow_tests", lambda: SLOW)
    monkeypatch.setattr(parts, "_assign_slow_files", parts._assign_slow_files.__wrapped__)
    monkeypatch.setattr(parts, "read_gate_list", lambda: ("tests/test_49.py",))


def list_days(test_id, *, is_gate):
    return [day for day in range(1, 8) if parts.is_selected(test_id, (day, 7), is_gate=is_gate)]


@pytest.mark.usefixtures("slow_tests")
def test_each_test_is_in_one_part_and_the_parts_are_equally_long():
    seconds = Counter()
    for test_id in [*SLOW, "tests/test_new.py::test_it"]:
        (part,) = list_days(test_id, is_gate=False)
        seconds[part] += SLOW.get(test_id, 0)
    assert max(seconds.values()) < 1.05 * min(seconds.values())


@pytest.mark.usefixtures("slow_tests")
@pytest.mark.parametrize(
    ("test_id", "days"),
    [("tests/test_9.py::test_it", 1), ("tests/test_9.py::test_new", 7), ("tests/test_49.py::test_it", 7)],
    ids=["slow", "fast or new", "listed"],
)
def test_the_gate_runs_a_slow_test_once_a_week_and_any_other_daily(test_id, days):
    assert len(list_days(test_id, is_gate=True)) == days


def test_the_gates_list_names_only_files_that_exist():
    assert [line for line in parts.read_gate_list() if not (ROOT / durations.get_file(line)).is_file()] == []


def test_the_tests_of_a_file_share_its_slow_set_up(tmp_path):
    rows = [(8, 0.5, "a.py::test_first"), (0, 0.25, "a.py::test_second"), (0, 0.25, "b.py::test_it")]
    (tmp_path / "measured").write_text("".join(f"{one}\t{own}\t0\t{name}\n" for one, own, name in rows))
    assert [*durations.read_measurements([tmp_path / "measured"]).values()] == [4.5, 4.25, 0.25]


TESTS = """
import pytest

def test_passes(): ...

def test_needs_root():
    pytest.skip("needs root: starts a daemon")

def test_lacks_a_program():
    pytest.skip("frobnicate is not installed")

def test_fails(tmp_path):
    (tmp_path / "history.jsonl").write_text("evidence")
    assert False
"""


def test_a_session_fails_an_unlisted_skip_keeps_failed_files_and_records_durations(tmp_path):
    (tmp_path / "test_some.py").write_text(TESTS)
    options = ["--listed-skips", "--keep-failed=kept", "--record-durations=measured"]
    command = ["env", "-u", "SPLITBRAIN_ROOT_TESTS", sys.executable, "-m", "pytest", "-p", "tests.conftest"]
    output = run([*command, *options], tmp_path).stdout
    assert "2 failed, 1 passed, 1 skipped" in output
    assert "tests/skips.txt lacks: frobnicate is not installed" in output
    assert [file.read_text() for file in tmp_path.glob("kept/*test_fails/*/history.jsonl")] == ["evidence"]
    assert [*durations.read_measurements([tmp_path / "measured"])] == ["test_some.py::test_passes"]
