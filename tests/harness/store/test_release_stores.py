"""The stores, scenarios and kept failures of releases give the results that they gave then.

They name their project's modules, so each command runs in a process of its own.
"""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.reading.index import digests
from tests.support.releases import copy_release

MISSING, DELETED = "missing-ids:listed", "deleted-ids:listed"
UNAVAILABLE = "not-recovered:unavailable"


@pytest.fixture
def project(release, tmp_path, monkeypatch):
    monkeypatch.chdir(copy_release(release, tmp_path))
    return Path.cwd()


def run(command, *words, code=0):
    """Run a command of the installed project, check its exit code, and return its output."""
    program, *arguments = shlex.split(command)
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run(
        [Path(sys.executable).with_name(program), *arguments, *words],
        env=inherited | {"COLUMNS": "200"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=900,
        check=False,
    )
    assert done.returncode == code, done.stdout
    return done.stdout


def check_store(store, code=1):
    """Assert that `index` and `check` repeat the stored outcomes. Return them, and the output of `check`."""
    stored = {
        file.parent: json.loads(file.read_text())["outcome"] for file in store.glob("*/*/verdicts.json")
    }
    assert main(["index", str(store)]) == 0
    assert {store / name: one.outcome for name, one in digests.read(store).items()} == stored
    # A hunt drops the history of a run that has passed.
    runs = {path: outcome for path, outcome in stored.items() if (path / "history.jsonl").exists()}
    output = run("splitbrain check --trust --json", *runs, code=code)
    assert {Path(one["path"]).resolve(): one["outcome"] for one in list_checked(output)} == runs
    return sorted(stored.values()), output


def list_checked(output):
    return json.loads(output[output.index('{\n  "') :])["runs"]


def list_keys(output):
    return sorted(key for one in list_checked(output) for key in one["keys"])


@pytest.mark.parametrize("release", ["3d3b6103"])
@pytest.mark.parametrize(
    ("name", "outcomes", "evidence"),
    [
        ("programs", "allowed crashed crashed invalid valid valid valid valid", "“kept” lacks 7 "),
        ("hunt", "invalid invalid valid", "“kept” lacks 4 "),
        ("calls", "invalid", "“booked” lists 2 IDs more than once"),
    ],
)
def test_a_store_keeps_its_verdicts_and_its_evidence(name, outcomes, evidence, project):
    found, output = check_store(project.parent / "stores" / name)
    assert found == outcomes.split()
    assert evidence in output


@pytest.mark.parametrize(
    ("release", "name", "code", "outcomes", "keys"),
    [
        (
            "ca1da9bf",
            "programs",
            1,
            ["allowed", "crashed", "invalid", "invalid", "valid"],
            ["crash:exit status 1, shelf.json is damaged", DELETED, MISSING],
        ),
        ("ca1da9bf", "hunt", 1, ["invalid"] * 3 + ["valid"], [MISSING] * 3),
        (
            "cd88f789",
            "programs",
            1,
            ["allowed", "invalid", "invalid", "no liveness"],
            ["harm:busy-loop", MISSING, UNAVAILABLE],
        ),
        ("cd88f789", "hunt", 3, ["no liveness"] * 2 + ["valid"] * 6, ["not-recovered"] * 2),
        ("0edbbeb3", "programs", 1, ["invalid"] * 4 + ["valid"] * 4, [MISSING] * 2 + ["stale-read"] * 2),
        ("0edbbeb3", "hunt", 1, ["invalid"] * 3 + ["valid"], [MISSING] * 3),
        ("2e1fb4ce", "programs", 1, ["invalid"] * 3 + ["valid"] * 4, ["diverged", MISSING, "stale-read"]),
        ("2e1fb4ce", "night", 1, ["invalid"] * 2 + ["valid"], [MISSING] * 2),
    ],
)
def test_a_store_keeps_its_verdicts_and_its_keys(name, code, outcomes, keys, project):
    found, output = check_store(project.parent / "stores" / name, code)
    assert (found, list_keys(output)) == (outcomes, keys)


@pytest.mark.parametrize("release", ["ca1da9bf"])
def test_a_check_keeps_the_secrets_of_a_store_hidden(project):
    check_store(store := project.parent / "stores/programs")
    secret = re.compile(rb"made-up-4711|sample-[0-9a-f]{8}")
    files = [file for file in store.rglob("*") if file.is_file() and secret.search(file.read_bytes())]
    assert [file.name for file in files if "nodes" not in file.relative_to(store).parts] == ["scenario.json"]


@pytest.mark.parametrize("release", ["cd88f789"])
def test_a_hunt_keeps_its_checklist(project):
    assert main(["index", "../stores/hunt"]) == 0
    assert "new address" in Path("../stores/hunt/summary.md").read_text()


@pytest.mark.parametrize("release", ["3d3b6103", "ca1da9bf", "cd88f789", "0edbbeb3"])
def test_a_finished_hunt_is_not_resumed(project):
    assert "finished" in run("splitbrain hunt --resume --trust --store=../stores/hunt", code=64)


@pytest.mark.parametrize("release", ["2e1fb4ce"])
def test_a_finished_night_is_not_resumed(project):
    assert "finished" in run("splitbrain night --resume --trust --store=../stores/night", code=64)


@pytest.mark.parametrize(
    ("release", "arguments", "code", "expected"),
    [
        ("3d3b6103", "../scenarios/overlap.json", 0, "\nvalid: "),
        ("3d3b6103", "../scenarios/overlap-never-syncs.json", 1, "Leader Completeness"),
        ("ca1da9bf", "--trust ../scenarios/own-faults.json", 0, "\nvalid: "),
        ("cd88f789", "--trust ../scenarios/unavailable.json", 3, "no liveness"),
        (
            "0edbbeb3",
            "../stores/programs/register-partition-leader/20270105T184335/scenario.json",
            1,
            "returned",
        ),
        ("2e1fb4ce", "--trust ../stores/night/register-clock/20270109T151351/scenario.json", 0, "\nvalid: "),
    ],
)
def test_a_simulated_scenario_keeps_its_outcome(arguments, code, expected, project):
    assert expected in run(f"splitbrain replay {arguments}", code=code)


@pytest.mark.nightly(keep=3)
@pytest.mark.parametrize(
    ("release", "name", "code", "expected"),
    [
        ("3d3b6103", "scenarios/crash.image", 4, "notes.json is damaged"),
        ("ca1da9bf", "scenarios/crash.image", 4, "shelf.json is damaged"),
        ("cd88f789", "scenarios/crash.image", 1, "“listed” failed: missing IDs"),
        ("3d3b6103", "scenarios/notes-script.json", 1, "The check “kept” failed: missing IDs"),
        ("ca1da9bf", "scenarios/shelf-script.json", 1, "The check “listed” failed: missing IDs"),
        ("cd88f789", "scenarios/errors-script.json", 1, "“listed” failed: missing IDs"),
        ("0edbbeb3", "stores/programs/invariant-crash-images/20270105T184209/crash.image", 1, "missing IDs"),
        ("0edbbeb3", "stores/hunt/invariant-scenario/20270105T184324/script.json", 1, "missing IDs"),
        ("2e1fb4ce", "stores/programs/invariant-crash-images/20270109T151121/crash.image", 1, "missing IDs"),
        (
            "2e1fb4ce",
            "stores/night/invariant-silent-kill/20270109T151244/scenario.json",
            1,
            "invalid: invariant",
        ),
    ],
)
def test_a_failure_of_real_processes_returns(name, code, expected, real_processes, project):
    output = run(f"splitbrain replay --trust ../{name}", code=code)
    assert any("returned" in line and expected in line for line in output.splitlines()), output


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("release", "command", "code"),
    [
        ("ca1da9bf", "pytest -q kept-failures/deleted-return", 0),
        ("ca1da9bf", "splitbrain replay --trust kept-failures/never-saved", 0),
        ("ca1da9bf", "splitbrain replay --trust --bisect kept-failures/never-saved --setting=SAVE=never", 1),
        ("cd88f789", "pytest -q kept-failures/ignored-errors", 0),
        ("2e1fb4ce", "splitbrain replay --trust kept-failures/lost-orders", 1),
    ],
    ids=["open", "fixed", "back-again", "open-of-format-2", "needs-silent-kill"],
)
def test_a_kept_failure_keeps_its_exit_code(command, code, real_processes, project):
    run(command, code=code)


@pytest.mark.nightly
@pytest.mark.parametrize("release", ["2e1fb4ce"])
def test_the_programs_of_the_last_release_work(real_processes, project, tmp_path):
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    environment = os.environ | {"PATH": path, "TMPDIR": str(tmp_path)}
    output = subprocess.check_output(["bash", "run.sh"], env=environment, text=True)
    codes = re.findall(r"^want (\d+) got (\d+)", output, re.M)
    assert len(codes) == 10 and all(want == got for want, got in codes), output
