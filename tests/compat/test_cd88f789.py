"""The programs, kept failure, stores and scenarios of release 0.6.0 give the results that they gave then."""

import json
import shutil
from functools import partial
from pathlib import Path

import pytest

from splitbrain import ROOT
from splitbrain.harness.store import read_results
from splitbrain.harness.store.signatures import list_keys
from tests.compat.conftest import check_store, unpack_programs

SAMPLES = ROOT / "tests/harness/store/releases/cd88f789"
APP = "splitbrain test -q --seed=1 --system=depot.toml"
SIM = "splitbrain test -q --seed=1 --world=sim --nodes=3 --rate=10 --time-limit=10 --workload=register"
HUNT = (
    "splitbrain hunt --seed=1 --checklist=only --fault-duration=1 --budget=6min --setting=BUG=resolves-once"
)
LONG = "--time-limit=7 '--nemesis=kill:cache[start=2 duration=4.5]'"
SHORT = "--time-limit=7 '--nemesis=kill:cache[start=2 duration=1]'"
LEDGER = "--time-limit=5 '--nemesis=kill:ledger[start=4 duration=0.5]'"
ERRORS = "--time-limit=5 '--nemesis=request:error:503:ledger[start=2 duration=1]'"
MISSING, UNAVAILABLE = "missing-ids:listed", "not-recovered:unavailable"


@pytest.fixture
def run(run, tmp_path, monkeypatch):
    """Runs a command in `programs`, which the samples beside it name as their project."""
    shutil.copytree(SAMPLES, tmp_path, dirs_exist_ok=True)
    unpack_programs("cd88f789.txt", tmp_path / "programs")
    monkeypatch.chdir(tmp_path / "programs")
    return partial(run, cwd=tmp_path / "programs")


def read_latest():
    results = read_results(Path("store/latest"))
    return results.outcome, list_keys(results)


@pytest.mark.nightly(keep=1)
@pytest.mark.parametrize(
    ("options", "code", "outcome", "keys"),
    [
        (f"{ERRORS} --setting=BUG=ignores-errors", 0, "invalid", [MISSING]),
        (LONG, 0, "valid", []),
        (f"{LONG} --setting=BUG=needs-cache", 1, "no liveness", [UNAVAILABLE]),
        (f"{SHORT} --setting=BUG=spins", 1, "invalid", ["harm:busy-loop"]),
        (f"{LEDGER} --setting=SAVE=late", 0, "allowed", []),
        (f"{LEDGER} --setting=SAVE=never", 1, "invalid", [MISSING]),
        ("--time-limit=4 '--nemesis=readdress:ledger[start=2 duration=1]'", 0, "valid", []),
    ],
    ids=[
        "open-failure",
        "available",
        "unavailable",
        "finding",
        "permitted-loss",
        "greater-loss",
        "readdress",
    ],
)
def test_a_system_file_keeps_its_outcome(options, code, outcome, keys, real_processes, run):
    run(f"{APP} {options}", code=code)
    assert read_latest() == (outcome, keys)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("system", "target", "code", "expected"),
    [
        ("WithoutMinority", "leader", 0, ("valid", [])),
        ("WithoutMajority", "majority", 1, ("no liveness", [UNAVAILABLE])),
    ],
)
def test_an_adapter_keeps_its_promise_of_availability(system, target, code, expected, run):
    run(f"{SIM} --system=promising:{system} '--nemesis=kill:{target}[start=2 duration=7]'", code=code)
    assert read_latest() == expected


@pytest.mark.nightly
def test_an_open_failure_is_accepted(real_processes, run):
    assert "1 failed" not in run("pytest -q kept-failures/ignored-errors")


@pytest.mark.nightly
@pytest.mark.parametrize(("dropped", "code", "status"), [("#", 3, "failed"), ("must_survive", 0, "finding")])
def test_a_checklist_keeps_its_cells(dropped, code, status, real_processes, run):
    lines = Path("moving.toml").read_text().splitlines(keepends=True)
    Path("hunted.toml").write_text("".join(line for line in lines if not line.startswith(dropped)))
    output = run(f"{HUNT} --system=hunted.toml --json", code=code)
    cells = json.loads(output[output.index('{\n  "') :])["hunts"][0]["checklist"]["cells"]
    statuses = {cell["column"]: cell["status"] for cell in cells if cell["row"] == "ledger"}
    assert (statuses["new address"], statuses["crash"]) == (status, "passed")


def test_the_runs_of_the_programs_keep_their_verdicts(run, tmp_path):
    outcomes = ["allowed", "invalid", "invalid", "no liveness"]
    assert check_store(tmp_path / "stores/programs", outcomes, run) == [
        "harm:busy-loop",
        MISSING,
        UNAVAILABLE,
    ]


def test_a_hunt_keeps_its_verdicts_and_its_checklist_and_is_not_resumed(run, tmp_path):
    check_store(store := tmp_path / "stores/hunt", ["no liveness"] * 2 + ["valid"] * 6, run, code=3)
    assert "new address" in (store / "summary.md").read_text()
    assert "finished" in run("splitbrain hunt --resume --trust --store=../stores/hunt", code=64)


def test_a_simulated_outage_returns(run):
    assert "no liveness" in run("splitbrain replay --trust ../scenarios/unavailable.json", code=3)


@pytest.mark.nightly(keep=1)
@pytest.mark.parametrize("name", ["crash.image", "errors-script.json"])
def test_a_failure_of_real_processes_returns(name, real_processes, run):
    lines = run(f"splitbrain replay --trust ../scenarios/{name}", code=1).splitlines()
    assert any("returned" in line and "“listed” failed: missing IDs" in line for line in lines), lines
