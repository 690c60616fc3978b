"""What a night plans, and what it publishes if it cannot start or is killed."""

import errno
import json
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path
from xml.etree import ElementTree

import pytest

from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.cli import main
from splitbrain.harness.cli.night import format_entry_outcome
from splitbrain.harness.reading.index import unstarted
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import paths
from splitbrain.harness.store.night import EntryRecord, RunRecord
from splitbrain.harness.store.ownership import PAGES
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from tests.support import tally
from tests.support.commands import PYTEST, SPLITBRAIN, build_environment, run

NIGHT = '[[runs]]\nsystem = "memory"\nworld = "memory"\nworkload = "set"\ntime-limit = 1\n'


@pytest.fixture(scope="module")
def green_night(tmp_path_factory):
    directory = tmp_path_factory.mktemp("green")
    (directory / "night.toml").write_text(NIGHT)
    (directory / "wrong.toml").write_text(f'{NIGHT}"<b>" = 1')
    (directory / "test_own.py").write_text("def test_own(splitbrain_promise): splitbrain_promise.run()")
    assert run([*SPLITBRAIN, "night", "night.toml"], directory).returncode == 0
    return directory


@pytest.fixture
def yesterday(green_night, tmp_path, monkeypatch):
    shutil.copytree(green_night, tmp_path, symlinks=True, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    assert is_green()
    return read_pages()


def read_pages():
    return [Path("store", name).read_text() for name in PAGES]


def is_green():
    """Return the colour on which the summary and the JUnit file agree."""
    summary = Path("store/summary.md").read_text()
    assert re.search(r"Night of \d{4}-\d\d-\d\d \d\d:\d\d", summary)
    has_passed = ElementTree.parse("store/junit.xml").find("testsuite").get("errors") == "0"
    assert summary.startswith("### ✅") == has_passed
    return has_passed


def call(command):
    try:
        return main(command.split())
    except SystemExit as error:
        return error.code


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ("wrong.toml", "no key"),
        ("missing.toml", "No such file"),
        ("--resume", "was finished"),
        ("night.toml --nodes=many --store store", "See the output"),
        ("night.toml --limit=nothing=1", "See the output"),
    ],
)
def test_a_night_that_cannot_start_replaces_the_pages_and_clean_keeps_that(yesterday, arguments, reason):
    assert call(f"night {arguments}") == 64
    assert call("clean --keep=3 store") == 0
    assert not is_green()
    assert all(unstarted.HEADLINE in text and reason in text and "'<b>'" not in text for text in read_pages())
    assert Path("store/nights/latest/summary.md").read_text().startswith("### ✅")


@pytest.mark.parametrize(
    "arguments", ["night.toml --list", "wrong.toml --list", "--help", "wrong.toml --store=other"]
)
def test_a_listing_or_another_store_changes_nothing(yesterday, arguments):
    call(f"night {arguments}")
    assert read_pages() == yesterday and not Path("other").exists()


def test_a_full_disk_leaves_no_page_and_a_foreign_file_stays(yesterday, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    Path("store/index.html").write_text("Our shop")
    monkeypatch.setattr(paths, "write_atomically", fail)
    assert call("night night.toml --store=store") == 64
    assert [Path("store", name).read_text() for name in PAGES if Path("store", name).exists()] == ["Our shop"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("arguments", "is_replaced"),
    [("--plan=wrong.toml", True), ("--nodes=many", True), ("--plan=wrong.toml --collect-only", False)],
)
def test_the_same_holds_for_pytest(yesterday, arguments, is_replaced):
    assert run([*PYTEST, "--nightly", *arguments.split()], Path()).returncode == 4
    assert is_green() != is_replaced
    assert run([*PYTEST, "--nightly", "--plan=night.toml"], Path()).returncode == 0
    assert is_green()


@pytest.mark.nightly
@pytest.mark.parametrize("state", ["Nothing was checked", "No failure so far"])
def test_a_killed_night_is_not_green_until_it_is_resumed(yesterday, state):
    Path("night.toml").write_text(NIGHT.replace("= 1", "= [2, 3]"))
    with subprocess.Popen([*SPLITBRAIN, "night", "night.toml", "--jobs=1"], env=build_environment()) as night:
        while night.poll() is None and state not in run(["cat", "store/summary.md"], Path()).stdout:
            time.sleep(0.05)
        night.kill()
    assert night.returncode == -signal.SIGKILL and not is_green()
    assert run([*SPLITBRAIN, "night", "--resume"], Path()).returncode == 0
    assert "The plan is done" in Path("store/summary.md").read_text()


def test_a_table_without_a_workload_plans_only_promises(tmp_path):
    def read(table):
        (tmp_path / "night.toml").write_text(f"[[runs]]\n{table}")
        return {entry.workload: entry.state for entry in plan.read(tmp_path / "night.toml", [], 0).entries}

    (system := tmp_path / "tally.toml").write_text(tally.SYSTEM_FILE)
    assert [*read(f'system = "{system}"\nworld = "netns"')] == ["counter"]
    assert read(f'system = "{system}"\nworld = "netns"\nworkload = "set"') == {"set": "skipped"}
    memory = 'system = "memory"\nworld = "memory"\n'
    every = read(f'{memory}workload = "all"')
    promised = [name for name, state in every.items() if state == "planned"]
    assert [*read(memory)] == promised != [*every]
    assert read(f'{memory}nemesis = "power"') == dict.fromkeys(promised, "skipped")


def test_an_open_run_is_not_counted_as_unknown():
    kept = Standing(key="lost-write", status="open", name="lost")
    runs = [RunRecord(outcome="unknown"), RunRecord(outcome="invalid", standings=[kept])]
    runs.append(RunRecord(outcome="valid", role="cross-check"))
    names = {"system": "a", "world": "sim", "workload": "set", "nemesis": "kill"}
    entry = EntryRecord(**names, seed=1, state="done", outcome="unknown", runs=runs)
    assert format_entry_outcome(entry).startswith("unknown in 1 of 2 runs, invalid in 1 (open: lost): ")


UNBUILT = """command = "{here}/build/server"
nodes = 3
port = 80
promises = ["register"]
http.read = { request = "GET /{key}", missing = 404 }
http.write = { request = "PUT /{key}", body = "{value}" }
"""
MEMORY = 'system = "memory"\nworld = "memory"\nworkload = "set"\n'


@pytest.mark.parametrize(
    ("table", "code"),
    [
        ('[[hunts]]\nsystem = "unbuilt.toml"\nworld = "netns"', "cannot-start"),
        ('[[runs]]\nsystem = "unbuilt.toml"\nworld = "netns"', "cannot-start"),
        (f'[[hunts]]\n{MEMORY}budget = "2s"', "empty-hunt"),
    ],
)
def test_a_passing_run_does_not_make_up_for_what_tested_nothing(yesterday, table, code):
    Path("unbuilt.toml").write_text(UNBUILT)
    Path("night.toml").write_text(NIGHT + table)
    done = run([*SPLITBRAIN, "night", "night.toml", "--json"], Path())
    document = json.loads(done.stdout)
    assert (done.returncode, document["outcome"], document["reasons"][0]["code"]) == (2, "unknown", code)
    assert done.stderr.splitlines()[-1].startswith("Outcome: unknown (exit code 2). ")
    assert not is_green()


@pytest.mark.usefixtures("real_processes")
@pytest.mark.parametrize("is_installed", [True, False])
def test_not_even_an_absent_system_excuses_a_hunt_without_trials(yesterday, monkeypatch, is_installed):
    if not is_installed:
        monkeypatch.setattr(Proconsul, "find_setup_problem", lambda *_: "it is not installed")
    Path("night.toml").write_text(f'{NIGHT}[[hunts]]\nworld = "netns"\nsetting = "config_style=typo"')
    assert call("night night.toml") == 2
    assert not is_green()


@pytest.mark.nightly
@pytest.mark.parametrize(("table", "code"), [("", 1), (NIGHT, 0)])
def test_pytest_fails_a_night_that_skipped_everything(yesterday, table, code):
    Path("night.toml").write_text(f'{NIGHT}nemesis = "power"\n{table}')
    assert run([*PYTEST, "--nightly", "--plan=night.toml"], Path()).returncode == code
    assert is_green() == (not code)


def test_a_hunt_that_cannot_start_retires_the_last_result(yesterday):
    Path("unbuilt.toml").write_text(UNBUILT)
    assert call("hunt --system=unbuilt.toml") == 64
    assert not is_green()


@pytest.mark.nightly(keep=1)
@pytest.mark.parametrize(
    ("command", "number", "said"),
    [
        ("night", signal.SIGTERM, "stopped by SIGTERM"),
        ("night", signal.SIGINT, "stopped by Ctrl-C"),
        ("hunt", signal.SIGTERM, "stopped by SIGTERM"),
        ("hunt", signal.SIGKILL, ""),
    ],
)
def test_a_cancelled_night_says_so(yesterday, command, number, said):
    Path("night.toml").write_text(NIGHT.replace("= 1", "= 200"))
    hunt = ["--system=memory", "--world=memory", "--nemesis=none", "--workload=set", "--time-limit=200"]
    words = [*SPLITBRAIN, command, *(hunt if command == "hunt" else ["night.toml"])]
    earlier = {*Path("store").glob("*/2*/history.jsonl")}
    with subprocess.Popen(words, env=build_environment(), stderr=subprocess.PIPE, text=True) as process:
        while process.poll() is None and earlier.issuperset(Path("store").glob("*/2*/history.jsonl")):
            time.sleep(0.05)
        process.send_signal(number)
        errors = process.communicate()[1]
    summary = Path("store/summary.md").read_text()
    assert said in errors and "✅" not in summary.partition("\n")[0]
    assert ElementTree.parse("store/junit.xml").find(".//error") is not None
    if said:
        assert process.returncode == 130 and summary.startswith(f"### ❔ The {command} was stopped")
        assert "Ctrl-C" in said or "Ctrl-C" not in errors + summary
        for file in Path("store").glob("*/2*/verdicts.json"):
            assert "Ctrl-C" in said or "Ctrl-C" not in file.read_text()
