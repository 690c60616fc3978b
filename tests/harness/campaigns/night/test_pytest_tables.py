"""A night with [[tests]] tables, as a user runs it."""

import json
import signal
import time
from xml.etree import ElementTree

import psutil
import pytest

from splitbrain.harness import store
from splitbrain.harness.store import night
from tests.support.commands import SPLITBRAIN, run
from tests.support.forgetful_store import write_entry
from tests.support.leaks import find_leaks, read_public_files
from tests.support.night_command import begin, last, plan

TABLE = '[[tests]]\npaths = "test_it.py"\n'
PASSING = "def test_passes(): pass\n"
SIMULATED = """
import pytest

pytestmark = pytest.mark.splitbrain(world="sim", nodes=3)
"""
WAITING = """
import os, pathlib, time

def test_waits():
    if not os.path.exists("pid"):
        pathlib.Path("pid").write_text(f"{os.getpid()}\\n")
        time.sleep(600)
"""


def run_night(directory, source, exit_code, *options, text=TABLE):
    """Run a night with `source` as test_it.py, and return what it has printed."""
    (directory / "test_it.py").write_text(source)
    done = run([*SPLITBRAIN, "night", plan(directory, text), *options], directory)
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout + done.stderr


def read_outcomes(directory):
    return {entry.workload.rpartition("::")[2]: entry.outcomes for entry in last(directory).entries}


def list_junit_results(directory):
    cases = ElementTree.parse(directory / "store" / "junit.xml").iter("testcase")
    return [(case.get("name"), *(child.tag for child in case)) for case in cases]


def read_summary(directory):
    return (directory / "store" / "summary.md").read_text().replace("\\", "")


def wait_for_test(directory):
    """Return the process of `WAITING`."""
    file, deadline = directory / "pid", time.monotonic() + 300
    while not (file.exists() and file.read_text().endswith("\n")):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    return psutil.Process(int(file.read_text()))


# --- Planning


def test_the_list_has_the_selected_tests_before_the_runs(tmp_path):
    source = f"{PASSING}def test_slow(): pass\n"
    text = f'[[runs]]\nworld = "sim"\nworkload = "set"\n{TABLE}args = "-k \'not slow\' -n 2"'
    test, simulated = run_night(tmp_path, source, 0, "--list", text=text).splitlines()
    assert test == "pytest test_it.py::test_passes -k 'not slow' -n 2"
    assert simulated.startswith("proconsul sim set")
    assert not (tmp_path / "store").exists()


@pytest.mark.parametrize(
    ("table", "complaint"),
    [
        (f'{TABLE}args = "-k other"', "paths: test_it.py has no test with these args"),
        ('[[tests]]\npaths = ["test_it.py", "empty"]', "paths: empty has no test"),
        (f'{TABLE}args = "--nonsense"', "pytest ended with exit code 4: unrecognized arguments: --nonsense"),
        ('[[tests]]\npaths = "test_it.py::test_other"', "pytest ended with exit code 4: not found: "),
    ],
    ids=["deselected", "empty", "argument", "name"],
)
def test_a_table_that_selects_nothing_is_a_mistake(table, complaint, tmp_path):
    (tmp_path / "empty").mkdir()
    [line] = run_night(tmp_path, PASSING, 64, text=table).splitlines()
    assert f"night.toml: [[tests]] number 1: {complaint}" in line


def test_a_night_under_pytest_refuses_tests(tmp_path):
    (tmp_path / "test_it.py").write_text(PASSING)
    done = run([*SPLITBRAIN, "test", "--nightly", f"--plan={plan(tmp_path, TABLE)}"], tmp_path)
    assert "pytest does not run [[tests]]" in done.stderr


# --- Results


def test_a_failed_assertion_is_red_and_is_rerun(tmp_path):
    source = """
import pathlib

def test_is_flaky():
    is_first = not pathlib.Path("ran").exists()
    pathlib.Path("ran").touch()
    assert not is_first
"""
    printed = run_night(tmp_path, source, 1)
    assert "invalid in 1 of 2 runs: pytest test_it.py::test_is_flaky: At test_it.py:7" in printed
    assert "again:  pytest test_it.py::test_is_flaky" in printed
    assert "The test test_it.py::test_is_flaky failed" in read_summary(tmp_path)
    assert [result[1:] for result in list_junit_results(tmp_path)] == [("failure",), ()]
    [entry] = last(tmp_path).entries
    assert "assert not True" in (tmp_path / "store" / entry.runs[0].folder / "pytest.log").read_text()


def test_a_test_that_passes_again_is_repeated_and_clears_the_index(tmp_path):
    run_night(tmp_path, "def test_passes(): assert False", 1)
    run_night(tmp_path, PASSING, 0)
    assert read_outcomes(tmp_path) == {"test_passes": ["valid"] * 2}
    assert "still stands" not in (tmp_path / "store" / "index.html").read_text()


def test_skips_and_expected_failures_leave_the_night_green(tmp_path):
    source = f"""
import pytest
{PASSING}
def test_skips():
    pytest.skip("it needs a GPU")

@pytest.mark.xfail(reason="ticket 12")
def test_is_known_to_fail():
    assert False
"""
    run_night(tmp_path, source, 0)
    summary = read_summary(tmp_path)
    assert "1 skipped: it needs a GPU" in summary
    assert "Expected by its test: xfail: ticket 12" in summary
    assert list_junit_results(tmp_path) == [
        ("test_it.py-test_passes, none",),
        ("test_it.py-test_is_known_to_fail, none", "skipped"),
        ("test_it.py::test_skips", "skipped"),
    ]


def test_a_table_whose_tests_all_skip_is_no_pass(tmp_path):
    printed = run_night(tmp_path, 'import pytest\npytest.importorskip("absent_library")', 2)
    assert "skipped: pytest test_it.py: could not import 'absent_library'" in printed


def test_a_file_that_cannot_be_imported_stops_no_other_test(tmp_path):
    (tmp_path / "test_broken.py").write_text("import absent_library")
    printed = run_night(tmp_path, PASSING, 5, text='[[tests]]\npaths = ["test_broken.py", "test_it.py"]')
    assert read_outcomes(tmp_path) == {"test_broken.py": ["setup failed"] * 2, "test_passes": ["valid"]}
    assert "No module named 'absent_library'" in printed
    assert "**A test did not start**" in read_summary(tmp_path)
    assert "No module named 'absent_library'" in read_summary(tmp_path)


@pytest.mark.parametrize(
    ("source", "outcome", "words"),
    [
        ("def test_it(): {}['x']", "unknown", "KeyError: 'x' at test_it.py:1"),
        ("import os\ndef test_it(): os._exit(0)", "unknown", "it has no result"),
        ("import atexit, os\ndef test_it(): atexit.register(os._exit, 3)", "unknown", "exit code 3"),
        ("def test_it(absent): pass", "setup failed", "absent"),
        ("import pytest\n@pytest.mark.xfail(strict=True)\ndef test_it(): pass", "invalid", "XPASS"),
    ],
    ids=["exception", "exit", "late-exit", "fixture", "strict"],
)
def test_whatever_fails_pytest_is_no_pass(source, outcome, words, tmp_path):
    run_night(tmp_path, source, store.EXIT_CODES[outcome])
    [entry] = last(tmp_path).entries
    assert entry.outcomes == [outcome] * 2
    assert words in entry.summary


# --- Clusters


def test_the_runs_of_clusters_are_the_nights(tmp_path):
    source = f"""{SIMULATED}
@pytest.mark.splitbrain(seed=3)
def test_passes(cluster):
    cluster.client("n1").write("x", 1)

def test_fails(cluster):
    cluster.client("n1").write("x", 1)
    assert cluster.client("n1").read("x") == 2
"""
    printed = run_night(tmp_path, source, 1, "--seed=7", "--store=store")
    assert read_outcomes(tmp_path) == {"test_passes": ["valid"], "test_fails": ["invalid"] * 2}
    records = map(store.read_test_record, store.list_runs(tmp_path / "store"))
    # The night's seed does not replace the marker's, and the rerun has the same seed.
    assert sorted((record.system, record.seed) for record in records) == [
        ("proconsul", seed) for seed in (3, 7, 7)
    ]
    assert "FAILED: The test test_fails failed" in printed
    assert "keep:" not in printed


def test_a_valid_cluster_does_not_hide_a_later_assertion(tmp_path):
    source = """
from splitbrain import start_cluster

def test_it():
    with start_cluster(world="sim", nodes=1) as cluster:
        cluster.client("n1").write("x", 1)
    assert False
"""
    (tmp_path / "test_it.py").write_text(source)
    done = run([*SPLITBRAIN, "night", plan(tmp_path, TABLE), "--store=other", "--json"], tmp_path)
    assert [one["outcome"] for one in json.loads(done.stdout)["runs"]] == ["valid", "invalid"] * 2
    assert done.returncode == 1
    assert not (tmp_path / "store").exists()
    run_night(tmp_path, source.replace("assert False", ""), 0, "--store=other")
    assert "still stands" not in (tmp_path / "other" / "index.html").read_text()


def test_a_cluster_of_an_xfail_test_has_an_open_failure(tmp_path):
    source = f'{SIMULATED}\n@pytest.mark.xfail(reason="ticket 12")\ndef test_it(cluster): assert False'
    run_night(tmp_path, source, 0)
    assert read_outcomes(tmp_path) == {"test_it": ["invalid"]}
    assert "Expected by its test: xfail: ticket 12" in read_summary(tmp_path)


def test_a_kept_failure_is_red_only_once_it_is_marked_as_fixed(tmp_path):
    source = "def test_it(splitbrain_promise): splitbrain_promise.run()"
    options = "--system=memory --world=memory --workload=set --time-limit=1 --setting=fault=lose-writes"
    text = f'{TABLE}args = "{options} --nemesis=none --rate=200"'
    keys = ["lost-write", "stale-read"]
    write_entry(tmp_path, [], keys=keys, system="memory")
    run_night(tmp_path, source, 0, text=text)
    assert "No new failure, 1 open" in read_summary(tmp_path)
    write_entry(tmp_path, [], keys=keys, system="memory", status="fixed")
    run_night(tmp_path, source, 1, text=text)
    assert "It is back again" in read_summary(tmp_path)


# --- Time


@pytest.mark.parametrize(
    ("body", "words"),
    [
        ("time.sleep(600)", "timeout of 20 s at test_it.py:4"),
        ("signal.signal(signal.SIGINT, signal.SIG_IGN); time.sleep(600)", "timeout of 20 s."),
    ],
    ids=["interrupted", "killed"],
)
def test_a_test_that_hangs_is_unknown_and_the_next_one_runs(body, words, tmp_path):
    source = f"import signal, time\n\ndef test_hangs():\n    {body}\n{PASSING}"
    text = f'{TABLE}args = "-k hangs"\ntimeout = "20s"\n{TABLE}args = "-k passes"'
    printed = run_night(tmp_path, source, 2, "--limit=overrun=10", text=text)
    assert read_outcomes(tmp_path) == {"test_hangs": ["unknown"], "test_passes": ["valid"]}
    assert words in printed


def test_the_tests_that_the_budget_leaves_out_are_no_pass(tmp_path):
    printed = run_night(tmp_path, f"{WAITING}{PASSING}", 2, "--budget=10s")
    states = [(entry.state, entry.reason_code, entry.outcomes) for entry in last(tmp_path).entries]
    assert states == [("interrupted", night.OUT_OF_TIME, []), ("skipped", night.OUT_OF_TIME, [])]
    assert printed.endswith("The budget ended before the tests did. Raise the budget.\n")
    assert ("night: late-test", "error") in list_junit_results(tmp_path)


@pytest.mark.parametrize("stop", [signal.SIGKILL, signal.SIGTERM], ids=["kill", "terminate"])
def test_a_stopped_night_ends_its_test_and_can_be_resumed(stop, tmp_path):
    (tmp_path / "test_it.py").write_text(f"{PASSING}{WAITING}")
    with begin(tmp_path, plan(tmp_path, TABLE)) as process:
        test = wait_for_test(tmp_path)
        process.send_signal(stop)
        process.communicate()
    deadline = time.monotonic() + 30
    while psutil.pid_exists(test.pid) and test.status() != psutil.STATUS_ZOMBIE:
        assert time.monotonic() < deadline
        time.sleep(0.1)
    assert [entry.state for entry in last(tmp_path).entries] == ["done", "interrupted"]
    refused = run([*SPLITBRAIN, "night", "--resume"], tmp_path)
    assert refused.returncode == 64
    assert "add --trust" in refused.stderr
    assert run([*SPLITBRAIN, "night", "--resume", "--trust"], tmp_path).returncode == 0
    assert read_outcomes(tmp_path) == {"test_passes": ["valid"], "test_waits": ["valid"]}


# --- Secrets


def test_no_secret_of_a_test_is_published(tmp_path, monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", "swordfish-inherited")
    monkeypatch.setenv("LONG_PASSWORD", "pytest-would-cut-the-middle-of-this-long-swordfish")
    (tmp_path / ".env").write_text("KEY=swordfish-in-file\n")
    (tmp_path / "conftest.py").write_text(
        'API_TOKEN = "swordfish-quoted"\ndef pytest_addoption(parser): parser.addoption("--token")'
    )
    source = """
import os, pathlib, pytest
from conftest import API_TOKEN

def test_fails(pytestconfig):
    print("swordfish-printed")
    in_file = pathlib.Path(".env").read_text().partition("=")[2]
    pytest.fail(f"{API_TOKEN} {pytestconfig.option.token} {os.environ['DB_PASSWORD']} {in_file}")

def test_compares():
    assert os.environ["LONG_PASSWORD"] == "another"

def test_skips():
    pytest.skip(f"{os.environ['DB_PASSWORD']} was refused")

@pytest.mark.splitbrain(world="sim", nodes=1)
@pytest.mark.parametrize("login", [os.environ["DB_PASSWORD"]])
def test_has_cluster(cluster, login):
    assert login == "another"
"""
    printed = run_night(tmp_path, source, 1, text=f'{TABLE}args = ["--token", "swordfish-argument"]')
    outputs = read_public_files(tmp_path / "store")
    assert not find_leaks({**outputs, "terminal": printed, "names": " ".join(outputs)}, "swordfish")
    assert [*read_outcomes(tmp_path).values()] == [["invalid"] * 2, ["invalid"] * 2, [], ["invalid"] * 2]
    log = tmp_path / "store" / last(tmp_path).entries[0].runs[0].folder / "pytest.log"
    assert "swordfish-printed" in log.read_text()
    assert log.stat().st_mode & 0o077 == 0
