"""How a pytest session ends in the terminal."""

import re
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from splitbrain import ROOT
from splitbrain.harness import store
from splitbrain.harness.reading.report import story
from splitbrain.harness.support.terminal import indent_line
from tests.support import commands, sessions

SUITE = ROOT / "harness" / "test_promises.py"
MEMORY = ("--world=memory", "--system=memory", "--time-limit=1")
SIMULATED = ("--world=sim", "--seed=1", "--rate=20")


def run(directory, *options, code=0):
    done = sessions.run(str(SUITE), *options, cwd=directory, environment={"COLUMNS": "100"})
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def count_rows(lines):
    """Return the rows that the lines fill in a terminal of 100 columns, where indented lines are wrapped."""
    wrapped = (indent_line(line[2:], 100) if line.startswith("  ") else line for line in lines)
    return sum(max(1, -(-len(row) // 100)) for text in wrapped for row in text.split("\n"))


@pytest.mark.parametrize(
    "options", [SIMULATED, pytest.param((), marks=pytest.mark.nightly)], ids=["sim", "real"]
)
def test_the_main_job_prints_at_most_25_lines(options, tmp_path, request):
    if not options:
        request.getfixturevalue("real_processes")
    output = run(tmp_path, "--nemesis=partition", *options).replace(str(tmp_path), "/home/user/splitbrain")
    lines = re.split(r"collected \d items\n", output)[1].splitlines()
    # These lines depend on the machine's load and its cache, and name no result.
    lines = [line for line in lines if not re.search("still setting up|[Cc]ompiling|ops/s", line)]
    assert count_rows(line for line in lines if not line.startswith("  not tested: ")) <= 25, output
    assert lines[-3:-1] == [
        "Index: store/index.html",
        "Outcome: valid. What was tested showed no new failure.",
    ]
    runs = re.findall(r"^(\w+)-partition +valid  (\S+)\n  promise kept: ", output, re.M)
    assert [name for name, _ in runs] == ["register", "set", "append", "session", "gossip"]
    assert all((tmp_path / report).is_file() for _, report in runs)
    assert len(re.findall(r"^  \d+ faults?\b.* operations in \d+ s\.$", output, re.M)) == 5


def test_the_header_of_the_main_job_fits_one_row(tmp_path, real_processes):
    output = run(tmp_path, "--nemesis=partition", f"--seed={2**32 - 1}", "--collect-only")
    assert count_rows(re.findall(r"^splitbrain: proconsul in world netns .*", output, re.M)) == 1


def test_details_need_the_flag_but_a_warning_does_not_and_junit_has_all(tmp_path):
    options = ("--workload=gossip", "--nemesis=none", "--time-limit=3", "--nodes=3", *SIMULATED)
    brief = run(tmp_path, *options, "--junitxml=junit.xml")
    verbose = run(tmp_path, *options, "-v")
    for detail in ("  why: ", "  cluster: ", "  tested: ", " ops in ", " s  main "):
        assert detail in verbose and detail not in brief
    untested = store.read_results(tmp_path / "store" / "latest").untested
    assert untested and all(f"  not tested: {one}\n" in text for one in untested for text in (brief, verbose))
    properties = {
        one.get("name"): one.get("value")
        for one in ElementTree.parse(tmp_path / "junit.xml").iter("property")
    }
    assert [*properties] == ["splitbrain run", "splitbrain"]
    outcome, *lines = properties["splitbrain"].splitlines()
    assert outcome == "gossip-none: valid" and any(line.startswith("cluster: ") for line in lines)


@pytest.mark.parametrize(("seconds", "is_shown"), [(2, False), (12, True)])
def test_only_a_long_outage_is_shown_without_the_flag(seconds, is_shown, tmp_path):
    nemesis = f"--nemesis=pause[target=all start=2 duration={seconds}]"
    output = run(tmp_path, "--workload=set", nemesis, "--nodes=3", "--time-limit=16", *SIMULATED)
    assert ("\n  outage: " in output) == is_shown


def test_the_outcome_and_its_reason_follow_the_failures(tmp_path):
    lines = run(tmp_path, *MEMORY, "--workload=set", "--setting=fault=lose-writes", code=1).splitlines()
    assert lines[-3:-1] == [
        "Index: store/index.html",
        "Outcome: invalid. set-none: Acknowledged writes were lost.",
    ]


@pytest.mark.parametrize("ci", ["", "true"])
def test_a_failed_run_quotes_its_promise_once(ci, tmp_path, monkeypatch):
    monkeypatch.setenv("CI", ci)  # there, pytest's short summary has a failure's whole message
    output = run(tmp_path, *MEMORY, "--workload=set", "--setting=fault=lose-writes", code=1)
    (promise,) = re.findall(r"^Expected: (.+)", output, re.MULTILINE)
    assert output.count(promise[:30]) == 1 and "\n  promise broken\n" in output


def test_an_allowed_anomaly_is_the_outcome_of_its_session(tmp_path):
    output = run(
        tmp_path, *SIMULATED[:2], "--workload=register", "--nemesis=partition:leader", "--reads=stale"
    )
    assert "\nregister-partition-leader  allowed  " in output and "\nOutcome: allowed. " in output


def test_a_session_that_fails_elsewhere_is_no_pass(tmp_path):
    (tmp_path / "test_other.py").write_text("def test_other():\n    assert False\n")
    output = run(tmp_path, "test_other.py", *MEMORY, "--workload=set", code=1)
    assert "\nset-none  valid  " in output and "\nOutcome: unknown. pytest " in output


@pytest.mark.parametrize(("body", "outcome"), [("assert 1 == 2", "valid"), ("pytest.skip()", "unknown")])
def test_an_expected_failure_is_a_pass_but_a_skip_is_not(body, outcome, tmp_path):
    (tmp_path / f"test_{outcome[:2]}.py").write_text(
        "import pytest\n@pytest.mark.xfail\n@pytest.mark.splitbrain(nodes=1, world='sim')\n"
        f"def test_marked(cluster):\n    {body}\n"
    )
    done = sessions.run(cwd=tmp_path)
    assert done.returncode == 0 and f"\nOutcome: {outcome}. " in done.stdout, done.stdout


def test_xdist_shows_a_run_whose_marker_has_loaded_the_plugin_in_a_worker_only(tmp_path):
    (tmp_path / "test_marked.py").write_text(
        "import pytest\n@pytest.mark.splitbrain(nodes=1, world='sim')\n"
        "def test_marked(cluster):\n    assert 1 == 2\n"
    )
    done = commands.run([sys.executable, "-m", "pytest", "-n1", "test_marked.py"], tmp_path)
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout + done.stderr
    [report] = re.findall(r"^test_marked  invalid  (\S+)$", done.stdout, re.M)
    index, outcome, _ = done.stdout.splitlines()[-3:]
    assert Path(tmp_path, report).is_file() and index == "Index: store/index.html"
    assert outcome.startswith("Outcome: invalid. test_marked: ")


SHARED = """
import pytest
from hypothesis import assume, given, settings, strategies
from splitbrain import Model, IMPOSSIBLE, start_cluster

class Nothing(Model):
    functions = frozenset({"read"})
    def step(self, state, call):
        return IMPOSSIBLE

@pytest.fixture(scope="module")
def shared():
    with start_cluster(nodes=1, world="sim") as cluster:
        yield cluster
"""


def run_beside_shared(directory, source, *options, code):
    """Return the lines of the summary of a session that has no conftest.py."""
    (directory / "test_it.py").write_text(SHARED + source)
    done = commands.run([sys.executable, "-m", "pytest", "test_it.py", *options], directory)
    assert done.returncode == code and " error" not in done.stdout.splitlines()[-1], done.stdout + done.stderr
    return done.stdout.partition("= splitbrain =")[2].splitlines()[1:-1]


@pytest.mark.parametrize("options", [(), ("-n1",)], ids=["alone", "xdist"])
def test_a_failed_assertion_on_a_shared_cluster_is_the_outcome(tmp_path, options):
    source = """
def test_wrong(shared):
    assert shared.client("n1").read("x") == 1

@pytest.mark.splitbrain(nodes=1, world="sim")
def test_right(cluster):
    pass
"""
    *runs, index, outcome = run_beside_shared(tmp_path, source, *options, code=1)
    [report] = re.findall(r"^test_it +invalid  (\S+)$", "\n".join(runs), re.M)
    assert (tmp_path / report).is_file() and index == "Index: store/index.html"
    assert outcome.startswith("Outcome: invalid. test_it: ") and "test_wrong" in outcome


def test_a_shared_cluster_is_not_blamed_for_a_test_that_did_not_use_it(tmp_path):
    source = "def test_right(shared):\n    shared.leader()\ndef test_other():\n    assert False\n"
    lines = run_beside_shared(tmp_path, source, code=1)
    assert lines[0].startswith("test_it  valid  store/") and lines[-1].startswith("Outcome: unknown. ")


@pytest.mark.parametrize(("limit", "code", "outcome"), [(9, 0, "valid"), (2, 1, "invalid")])
def test_the_examples_of_hypothesis_are_one_entry(tmp_path, limit, code, outcome):
    source = f"""
@settings(deadline=None, database=None)
@given(strategies.integers(0, 3))
def test_many(number):
    with start_cluster(nodes=1, world="sim"):
        assume(number != 1)
        assert number < {limit}
"""
    lines = run_beside_shared(tmp_path, source, code=code)
    [entry] = [line for line in lines if line.startswith("test_many")]
    assert entry.startswith(f"test_many  {outcome}  {'store/' if code else 'not stored'}")
    assert len(lines) < 9 and lines[-1].startswith(f"Outcome: {outcome}. ")


def test_a_caught_check_passes_in_pytest_but_is_the_outcome(tmp_path):
    source = """
@pytest.mark.splitbrain(nodes=1, world="sim")
def test_caught(cluster):
    cluster.client("n1").read("x")
    with pytest.raises(AssertionError):
        cluster.check(Nothing)
"""
    outcome = run_beside_shared(tmp_path, source, code=0)[-1]
    assert outcome.startswith("Outcome: invalid. test_caught: ") and "a test caught" in outcome


def test_a_wait_that_timed_out_is_not_told_as_the_systems_recovery_bound(tmp_path):
    source = "def test_waits(shared):\n    shared.leader(other_than='n1', timeout=3)\n"
    lines = run_beside_shared(tmp_path, source, code=1)
    assert lines[1] == "  promise broken"
    assert story.read_terminal_lines(tmp_path / "store/latest")[0].startswith(
        "Expected: What the test waits for"
    )
    assert lines[-1].endswith("A wait of the test timed out.")
