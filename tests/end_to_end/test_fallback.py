"""On a machine without namespaces, simulated runs say so everywhere, and the others are refused once."""

import json
import subprocess
import sys
from html import unescape
from xml.etree import ElementTree

import pytest

from splitbrain import ROOT
from splitbrain.harness import store

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a seccomp filter forbids the namespaces")

NOTICE = "Simulated, because the machine cannot run real processes"
SMALL = ("--workload=register", "--nodes=3", "--time-limit=3", "--seed=1")
RUNS = '[[runs]]\nworkload = "register"\nnodes = 3\ntime-limit = 3\n'

ADAPTER = """
import sys

from splitbrain.harness.systems.proconsul import Proconsul


class Binary(Proconsul):
    async def start(self, cluster, options, node):
        await cluster.start(node, ["/bin/sleep", "100"], {})


class Threaded(Proconsul):
    async def start(self, cluster, options, node):
        await cluster.start(node, [sys.executable, "threaded.py"], {})


class Blocking(Proconsul):
    async def start(self, cluster, options, node):
        await cluster.start(node, [sys.executable, "blocking.py"], {})
"""
FILES = {
    "mine.py": ADAPTER,
    "threaded.py": "import threading\nthreading.Thread(target=print).start()\n",
    "blocking.py": "print('there is no event loop')\n",
    "store.toml": 'command = "sleep 100"\nnodes = 1\nport = 80\npromises = ["register"]\n'
    '[http.read]\nrequest = "GET /{key}"\n[http.write]\nrequest = "PUT /{key}"\nbody = "{value}"\n',
}


@pytest.fixture
def run_in_container(tmp_path):
    """Return a function that runs `splitbrain` in `tmp_path` without namespaces."""
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)

    def run(*arguments):
        wrapper = [sys.executable, ROOT / "tests/support/restricted.py", "container"]
        command = [*wrapper, sys.executable, "-m", "splitbrain.harness.cli", *arguments]
        # A night's simulated runs have a low priority. Linux shares the processors between sessions first, so
        # in their own they do not starve beside other tests.
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, start_new_session=True)

    return run


def assert_every_file_has_the_cause(root):
    [run, *_] = sorted(path.parent for path in root.glob("*/*T*/test.json"))
    cause = store.read_test_record(run).fallback.rstrip(".")
    assert cause
    for path in [
        root / "index.html",
        root / "summary.md",
        root / "junit.xml",
        *root.glob("*/*T*/report.html"),
    ]:
        text = unescape(path.read_text()).replace("\\", "")
        assert f"{NOTICE}: {cause}" in text, path
    assert "All promises were kept\n" not in (root / "summary.md").read_text()


def test_a_test_says_why_it_was_simulated(run_in_container, tmp_path):
    done = run_in_container("test", *SMALL, "--junitxml=pytest.xml", "--json")
    assert done.returncode == 0, done.stderr
    assert NOTICE in done.stderr.rpartition("= splitbrain =")[2]
    assert NOTICE in (tmp_path / "pytest.xml").read_text()
    assert json.loads(done.stdout)["runs"][0]["fallback"]
    assert_every_file_has_the_cause(tmp_path / "store")
    assert NOTICE in run_in_container("check", "store/latest").stdout
    assert NOTICE in run_in_container("test", "--again=store/latest").stdout


def test_a_run_that_names_the_simulator_has_no_notice(run_in_container, tmp_path):
    done = run_in_container("test", *SMALL, "--world=sim")
    assert done.returncode == 0, done.stdout
    summary = (tmp_path / "store/summary.md").read_text()
    assert summary.startswith("### ✅ All promises were kept\n")
    assert NOTICE not in done.stdout + summary


def test_a_hunt_says_why_it_was_simulated(run_in_container, tmp_path):
    done = run_in_container("hunt", *SMALL, "--trials=1")
    assert NOTICE in done.stdout.partition("1 trial in")[2], done.stdout + done.stderr
    assert_every_file_has_the_cause(tmp_path / "store")


@pytest.mark.parametrize(
    ("command", "table", "code"),
    [
        (("night", "night.toml"), RUNS, 64),
        (("night", "night.toml"), RUNS + 'world = "sim"', 0),
        (("night", "night.toml"), RUNS.replace("runs", "hunts"), 64),
        (("night",), "", 64),
        (("test", "--nightly", "--plan=night.toml"), RUNS, pytest.ExitCode.USAGE_ERROR),
    ],
    ids=["run", "simulated", "hunt", "built-in", "pytest"],
)
@pytest.mark.nightly(keep=2)
def test_a_night_does_not_fall_back(run_in_container, tmp_path, command, table, code):
    (tmp_path / "night.toml").write_text(table)
    done = run_in_container(*command)
    assert done.returncode == code, done.stdout + done.stderr
    assert ('a night without world = "sim" needs real processes' in done.stderr) == bool(code)


@pytest.mark.parametrize(
    "arguments",
    [
        ("test", "--system=mine:Binary"),
        ("test", "--system=mine:Threaded"),
        ("test", "--system=mine:Blocking"),
        ("test", "--system=store.toml"),
        ("test", "--agent=/bin/true"),
        ("test", "--client=/bin/true"),
        ("hunt", "--system=mine:Binary"),
        ("hunt", "--system=store.toml"),
        ("night", "--system=mine:Binary"),
    ],
    ids=" ".join,
)
@pytest.mark.nightly(keep=3)
def test_a_program_that_cannot_be_simulated_gets_one_refusal(run_in_container, tmp_path, arguments):
    done = run_in_container(*arguments)
    assert done.returncode == (pytest.ExitCode.USAGE_ERROR if arguments[0] == "test" else 64), done.stdout
    [line] = done.stderr.strip().splitlines()
    assert "needs real processes, and this machine cannot run them" in line
    assert ". Worlds that remain" in line  # a flag at the end of the remedy does not run into these words
    assert "--world=netns" not in line
    assert not (tmp_path / "store").exists()


def test_a_fault_that_the_simulator_lacks_is_refused_with_the_cause(run_in_container):
    done = run_in_container("test", "--nemesis=request")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert NOTICE in done.stderr


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (("night", "night.toml"), 2),
        (("test", "--nightly", "--plan=night.toml"), 1),
    ],
)
@pytest.mark.nightly(keep=1)
def test_a_night_that_asks_for_real_processes_does_not_pass_on_simulated_ones(
    run_in_container, tmp_path, command, code
):
    (tmp_path / "night.toml").write_text(f'{RUNS}world = "netns"\n{RUNS}world = "sim"\n')
    done = run_in_container(*command)
    assert done.returncode == code, done.stdout + done.stderr
    assert "no real process was tested" in (tmp_path / "store/summary.md").read_text()
    assert ElementTree.parse(tmp_path / "store/junit.xml").find("testsuite").get("errors") == "1"
