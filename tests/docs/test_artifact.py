"""Runs a red night's printed commands in another checkout, beside only what the CI examples upload."""

import html
import os
import re
import shlex
import shutil
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.keeping.problem import read_problem
from splitbrain.harness.reading.kept.entries import read_entries
from splitbrain.harness.reading.report.embedded_run import unpack_run_files
from splitbrain.harness.suite.run import explain_failure
from tests.docs.ci_examples import EXAMPLES, STORE, upload
from tests.support import privileges, tally
from tests.support.commands import SPLITBRAIN, replace_in, run

SECRET = "zq7madeupsecret"
REAL = 'system = "tally.toml"\ntime-limit = 3\nrate = 50\nconcurrency = 2\n'
SHORTER = {"keep": ["--runs=1", "--jobs=1"], "shrink": ["--runs=2", "--jobs=1"]}


def download_red_night(tmp_path, night, bug="FORGETS_AT_RESTART", service="github"):
    """Return a checkout with the artifact. The runner's own has moved."""
    runner, checkout = tmp_path / "runner", tmp_path / "home" / "my checkout"
    runner.mkdir()
    (runner / "tally.toml").write_text(tally.SYSTEM_FILE.replace("{data}", "{data} {env:TALLY_KEY}"))
    program = re.sub(rf"(?m)^{bug} = .*", f"{bug} = 1", Path(tally.__file__).read_text())
    (runner / "tally.py").write_text(
        program.replace("    FILE = ", "    print(sys.argv, flush=True)\n    FILE = ")
    )
    (runner / "night.toml").write_text(night)
    shutil.copytree(runner, checkout)
    done = run([*SPLITBRAIN, "night", "night.toml", f"--store={STORE}", "--jobs=2", "--seed=1"], runner)
    print(done.stdout)
    assert done.returncode in (1, 4), done.stderr
    upload(EXAMPLES / f"{service}.yml", runner)
    (runner / "artifact").rename(checkout / STORE)
    runner.rename(tmp_path / "moved")
    for page in checkout.rglob("report.html"):
        unpack_run_files(page, tmp_path)
        assert not any(SECRET in file.read_text() for file in (page, *tmp_path.glob("*.*")))
    return checkout


@pytest.fixture(autouse=True)
def secret_variable(monkeypatch):
    monkeypatch.setenv("TALLY_KEY", SECRET)


def list_commands(checkout):
    """Return the commands of the summary, the main page and the reports that it names, with `keep` last."""
    summary = (checkout / STORE / "summary.md").read_text()
    commands = re.findall(r"(?m)^    (\S.*)", summary)
    for page in ["index.html", *re.findall(r"\S+/report.html", summary)]:
        text = (checkout / STORE / page).read_text()
        commands += map(html.unescape, re.findall(r"<pre [^>]*><code>(\S*splitbrain .*?)</code>", text))
    assert not any(str(checkout.parents[1]) in command for command in commands)
    return sorted(map(shlex.split, dict.fromkeys(commands)), key=lambda words: words[1] == "keep")


def run_commands(checkout, code=1):
    """Run each command, with `--trust` if it asks for that. Return the subcommands, and those that asked."""
    published = {file: file.read_bytes() for file in (checkout / STORE).rglob("*.*")}
    names, refused = set(), set()
    for program, name, *words in list_commands(checkout):
        command = [*SPLITBRAIN, name, *words, *SHORTER.get(name, [])]
        if "add --trust" in (done := run(command, checkout)).stderr:
            refused.add(name)
            done = run([*command, "--trust"], checkout)
        print(command, done.stdout, done.stderr)
        assert (program, done.returncode) == ("splitbrain", 0 if name in SHORTER else code)
        names.add(name)
    assert all(file.read_bytes() == data for file, data in published.items())
    return names, refused


def read_kept(checkout):
    (entry,) = read_entries(checkout / "kept-failures")
    assert entry.repeats[0] > 0
    return entry


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_plain_run(tmp_path):
    checkout = download_red_night(
        tmp_path, f'[[runs]]\n{REAL}nemesis = "kill[start=1.5 duration=0.2 times=1]"'
    )
    names, refused = run_commands(checkout)
    assert names == refused == {"shrink", "test", "keep"}
    assert os.path.samefile(read_kept(checkout).system, checkout / "tally.toml")
    assert run([*SPLITBRAIN, "night", "night.toml"], checkout).returncode == 0


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_hunt(tmp_path):
    night = f'[[hunts]]\n{REAL}nemesis = "kill,terminate"\nbudget = "4min"\ntrials = 4'
    checkout = download_red_night(tmp_path, night, service="gitlab")
    assert [*checkout.glob(f"{STORE}/*/*/script.json")] == []
    names, refused = run_commands(checkout)
    assert names == {"replay", "keep"} and "keep" in refused
    (named,) = (words[2] for words in list_commands(checkout) if words[1] == "keep")
    original, restored = (read_problem(project / named) for project in (tmp_path / "moved", checkout))
    assert restored.sightings == original.sightings and len(restored.sightings) > 1
    assert restored.build_route((1, 1)) == original.build_route((1, 1))
    assert {*read_kept(checkout).keys} >= {*original.keys}


@pytest.mark.nightly
def test_a_simulated_run(tmp_path):
    options = (
        'bug = "NeverSyncs"\nworkload = "set"\nnemesis = "power:all"\nnodes = 3\ntime-limit = 6\nseeds = 2'
    )
    checkout = download_red_night(tmp_path, f'[[runs]]\nworld = "sim"\n{options}')
    assert run_commands(checkout) == ({"replay", "test", "keep"}, set())
    assert read_kept(checkout).system == "proconsul"


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_crash_image(tmp_path):
    privileges.require_fuse()
    checkout = download_red_night(
        tmp_path, f'[[runs]]\n{REAL}nemesis = "crash-images:kill"', "WRITES_IN_PLACE"
    )
    assert run_commands(checkout, code=4)[0] == {"replay", "keep"}
    original = (tmp_path / "moved" / STORE / "latest").resolve()
    message = explain_failure(store.read_test_record(original), original, store.read_results(original))
    assert re.search(r"keep: .* --trust", message)
    entry = read_kept(checkout)
    replace_in(checkout / "tally.py", "WRITES_IN_PLACE = 1", "WRITES_IN_PLACE = 0")
    done = run([*SPLITBRAIN, "replay", "--trust", "--budget=1s", str(entry.routes[0].file)], checkout)
    assert done.returncode == 0 and "did not return" in done.stdout
