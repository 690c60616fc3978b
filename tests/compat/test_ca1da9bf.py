"""The programs, kept failures, stores and scenarios of release 0.5.0 give the results that they gave then."""

import re
import shutil
from functools import partial
from pathlib import Path

import pytest

from splitbrain import ROOT
from splitbrain.harness.store import read_results
from splitbrain.harness.store.signatures import list_keys
from tests.compat.conftest import check_store, unpack_programs

SAMPLES = ROOT / "tests/harness/store/releases/ca1da9bf"
REAL = "splitbrain test -q --seed=1 --time-limit=4"
KILL = "'--nemesis=kill:all[start=3 duration=0.5]'"
BOUNCE = "'--nemesis=own_faults:BOUNCE:all[start=3 duration=0.5]'"
MIRROR = "--setting=MIRROR=http://sample:made-up-4711@mirror.invalid"
SECRET = re.compile(rb"made-up-4711|sample-[0-9a-f]{8}")
MISSING, DELETED = "missing-ids:listed", "deleted-ids:listed"


@pytest.fixture
def run(run, tmp_path, monkeypatch):
    """Runs a command in `programs`, which the samples beside it name as their project."""
    shutil.copytree(SAMPLES, tmp_path, dirs_exist_ok=True)
    unpack_programs("ca1da9bf.txt", tmp_path / "programs")
    monkeypatch.chdir(tmp_path / "programs")
    return partial(run, cwd=tmp_path / "programs")


@pytest.mark.nightly(keep=1)
@pytest.mark.parametrize(
    ("options", "code", "outcome", "keys"),
    [
        (f"--system=shelf.toml {KILL}", 0, "invalid", [DELETED]),
        (f"--system=stock.toml --workload=stock:Stock {BOUNCE}", 0, "allowed", []),
        (f"--system=lossy.toml {BOUNCE} --setting=SAVE=never {MIRROR}", 1, "invalid", [MISSING]),
    ],
    ids=["open-failure", "permitted-loss", "greater-loss"],
)
def test_a_system_file_keeps_its_outcome(options, code, outcome, keys, real_processes, run):
    run(f"{REAL} {options}", code=code)
    results = read_results(Path("store/latest"))
    assert (results.outcome, list_keys(results)) == (outcome, keys)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("pytest -q kept-failures/deleted-return", 0),
        ("splitbrain replay --trust kept-failures/never-saved", 0),
        ("splitbrain replay --trust --bisect kept-failures/never-saved --setting=SAVE=never", 1),
    ],
    ids=["open", "fixed", "back-again"],
)
def test_a_kept_failure_keeps_its_exit_code(command, code, real_processes, run):
    run(command, code=code)


@pytest.mark.nightly
def test_a_users_faults_are_simulated(run):
    run(
        "splitbrain test -q --world=sim --nodes=3 --seed=1 --rate=10 --time-limit=8 --workload=register",
        "--nemesis=own_faults:MUTE:leader[start=1 duration=2],own_faults:Freeze:one[start=4 duration=1]",
    )
    assert read_results(Path("store/latest")).outcome == "valid"


def test_the_runs_of_the_programs_keep_their_verdicts_and_hide_their_secrets(run, tmp_path):
    store = tmp_path / "stores/programs"
    keys = check_store(store, ["allowed", "crashed", "invalid", "invalid", "valid"], run)
    assert keys == ["crash:exit status 1, shelf.json is damaged", DELETED, MISSING]
    files = [file for file in store.rglob("*") if file.is_file() and SECRET.search(file.read_bytes())]
    assert [file.name for file in files if "nodes" not in file.relative_to(store).parts] == ["scenario.json"]


def test_a_hunt_keeps_its_verdicts_and_is_not_resumed(run, tmp_path):
    assert check_store(tmp_path / "stores/hunt", ["invalid"] * 3 + ["valid"], run).count(MISSING) == 3
    assert "finished" in run("splitbrain hunt --resume --trust --store=../stores/hunt", code=64)


def test_a_scenario_replays_a_users_faults(run):
    assert "\nvalid: " in run("splitbrain replay --trust ../scenarios/own-faults.json")


@pytest.mark.nightly(keep=1)
@pytest.mark.parametrize(
    ("name", "code", "expected"),
    [
        ("crash.image", 4, "shelf.json is damaged"),
        ("shelf-script.json", 1, "The check “listed” failed: missing IDs"),
    ],
)
def test_a_failure_of_real_processes_returns(name, code, expected, real_processes, run):
    output = run(f"splitbrain replay --trust ../scenarios/{name}", code=code)
    assert any("returned" in line and expected in line for line in output.splitlines()), output
