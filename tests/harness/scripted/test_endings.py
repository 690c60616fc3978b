"""A run's verdict and pytest's agree, however a test fails and whether or not it closes its cluster."""

import json
import os
import pty
import subprocess
import sys
from xml.etree import ElementTree

import pytest

from splitbrain.harness.store import read_results, read_test_record
from tests.support.commands import PYTEST, build_environment, run

HEAD = """
import threading, unittest
from concurrent.futures import ThreadPoolExecutor
import pytest
from splitbrain import start_cluster

OPTIONS = dict(world="WORLD", nodes=1)
pytestmark = pytest.mark.splitbrain(**OPTIONS)

def lose(cluster):
    with cluster.record("n1", "write", "x", 1):
        pass
    with cluster.record("n1", "read", "x") as call:
        call.result = None
"""

ENDINGS = """
def test_subtest(cluster, subtests):
    with subtests.test():
        assert cluster.client("n1").read("x") == 2

def test_subtest_in_a_block(subtests):
    with start_cluster(**OPTIONS) as cluster, subtests.test():
        assert cluster.client("n1").read("x") == 2

def test_a_message_like_a_timeout(cluster):
    pytest.fail("Timeouts were expected to end")

def test_dropped():
    lose(start_cluster(**OPTIONS))

@pytest.fixture
def returned():
    return start_cluster(**OPTIONS)

def test_returned(returned):
    lose(returned)

class Store(unittest.TestCase):
    def test_clean_up(self):
        cluster = start_cluster(**OPTIONS)
        self.addCleanup(cluster.close)
        self.assertEqual(cluster.client("n1").read("x"), 2)

    @pytest.mark.usefixtures("splitbrain_cluster")
    def test_marked(self):
        self.assertEqual(1, 2)

def test_good_capture(capsys, cluster):
    with cluster.pause("n1"):
        print("mine")
    assert capsys.readouterr().out == "mine\\n"

KEPT = []

def test_good_start():
    KEPT.append(start_cluster(**OPTIONS))

def test_last():
    lose(KEPT[0])
"""


def write_tests(directory, source, world="sim"):
    (directory / "test_it.py").write_text(HEAD.replace("WORLD", world) + source)


def read_outcomes(directory):
    """Return the tests that pytest has failed, and the outcomes of the stored runs."""
    cases = ElementTree.parse(directory / "junit.xml").iter("testcase")
    failed = {one.get("name") for one in cases if one.find("failure") is not None or one.findall("error")}
    runs = directory.glob("store/*/2*/verdicts.json")
    return failed, sorted(json.loads(path.read_text())["outcome"] for path in runs)


def test_each_way_to_fail_is_red_in_pytest_and_in_the_store(tmp_path):
    write_tests(tmp_path, ENDINGS)
    done = run([*PYTEST, "--junitxml=junit.xml"], tmp_path)
    failed, outcomes = read_outcomes(tmp_path)
    assert len(failed) == 8 and not any("good" in name for name in failed), done.stdout
    assert outcomes == ["invalid"] * 8 + ["valid"], done.stdout
    assert "FAILED test_it.py::test_dropped" in done.stdout


SHARED = """
@pytest.fixture(scope="module")
def shared():
    with start_cluster(**OPTIONS) as cluster:
        yield cluster

def test_loss(shared):
    lose(shared)

@pytest.mark.xfail
def test_unrelated():
    assert False
"""
AT_IMPORT = "CLUSTER = start_cluster(**OPTIONS)\ndef test_loss():\n    lose(CLUSTER)\n"


@pytest.mark.parametrize(("source", "options"), [(SHARED, []), (AT_IMPORT, ["-n1"])], ids=["xfail", "xdist"])
def test_a_shared_cluster_fails_the_session_at_its_close(tmp_path, source, options):
    write_tests(tmp_path, source)
    done = run([*PYTEST, *options], tmp_path)
    assert done.returncode == 1 and "1 error" in done.stdout, done.stdout


def test_a_test_case_alone_loads_the_plugin(tmp_path):
    source = "@pytest.mark.usefixtures('splitbrain_cluster')\nclass A(unittest.TestCase):\n"
    write_tests(tmp_path, f"{source}    def test_nothing(self): pass\n")
    assert "1 passed" in run(PYTEST, tmp_path).stdout


def test_a_failure_under_plain_unittest_is_stored(tmp_path):
    write_tests(tmp_path, ENDINGS)
    assert run([sys.executable, "-m", "unittest", "test_it.Store.test_clean_up"], tmp_path).returncode == 1
    results = read_results(tmp_path / "store/latest")
    assert (results.outcome, "None != 2" in results.summary) == ("invalid", True)


@pytest.mark.parametrize(("step", "status", "outcome"), [("lose", 1, "invalid"), ("repr", 0, "valid")])
def test_a_script_that_never_closes_its_cluster_exits_with_its_verdict(tmp_path, step, status, outcome):
    write_tests(tmp_path, f"{step}(start_cluster(**OPTIONS))")
    done = run([sys.executable, "test_it.py"], tmp_path)
    assert (done.returncode, read_results(tmp_path / "store/latest").outcome) == (status, outcome)
    assert "report.html" in done.stdout + done.stderr


THREADS = """
def lose_in_a_pool(cluster):
    with ThreadPoolExecutor() as pool:
        pool.submit(lambda: (lose(cluster), cluster.check()))

def test_fixture(cluster):
    lose_in_a_pool(cluster)

def test_block():
    with start_cluster(**OPTIONS) as cluster:
        lose_in_a_pool(cluster)
"""


@pytest.mark.usefixtures("real_processes")
def test_a_check_that_fails_in_another_thread_fails_the_test(tmp_path):
    write_tests(tmp_path, THREADS, "netns")
    done = run([*PYTEST, "--junitxml=junit.xml"], tmp_path)
    assert read_outcomes(tmp_path) == ({"test_fixture", "test_block"}, ["invalid"] * 2), done.stdout


EXAMINED = """
def test_assertion(cluster):
    cluster.kill("n1")
    assert False

def test_promise(cluster):
    lose(cluster)
    cluster.kill("n1")

def test_block():
    with start_cluster(**OPTIONS) as cluster, cluster.pause("n1"):
        lose(cluster)
        cluster.kill("n1")

def test_in_a_fault(cluster):
    with cluster.kill("n1"):
        assert False
"""


def test_the_debugger_gets_the_cluster_with_its_faults(tmp_path):
    write_tests(tmp_path, EXAMINED)
    done = subprocess.run(
        [*PYTEST, "--pdb", "--junitxml=junit.xml"],
        input="p ('runs', cluster.is_running('n1'), 'agent' in cluster.log('n1'))\nc\n" * 4,
        cwd=tmp_path,
        env=build_environment(),
        capture_output=True,
        text=True,
    )
    assert done.stdout.count("('runs', False, True)") == 4, done.stdout
    failed, outcomes = read_outcomes(tmp_path)
    assert (len(failed), outcomes) == (4, ["invalid"] * 4) and "error" not in done.stdout.splitlines()[-1]


def test_the_debugger_has_the_variables_of_a_test_whose_closing_check_has_failed(tmp_path):
    write_tests(tmp_path, "def test_it(cluster):\n    old = 41\n    lose(cluster)\n")
    done = subprocess.run(
        [*PYTEST, "--pdb"],
        input="p ('seen', old + 1, lose.__name__)\nc\n",
        cwd=tmp_path,
        env=build_environment(),
        capture_output=True,
        text=True,
    )
    assert "('seen', 42, 'lose')" in done.stdout and done.returncode == 1, done.stdout


@pytest.mark.usefixtures("real_processes")
def test_stop_on_violation_keeps_the_cluster_and_its_fault_until_enter(tmp_path):
    write_tests(tmp_path, EXAMINED, "netns")
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(
        [*PYTEST, "--stop-on-violation", "-k", "test_in_a_fault"],
        cwd=tmp_path,
        env=build_environment(),
        stdin=terminal,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        shown = ""
        while "press Enter" not in shown and (line := process.stdout.readline()):
            shown += line
        has_verdict = (tmp_path / "store/latest/verdicts.json").exists()
        os.write(keyboard, b"\n")
        rest = process.stdout.read()
    os.close(keyboard)
    os.close(terminal)
    assert "not running" in shown and "a shell on n1" in shown and not has_verdict, shown
    assert "1 failed" in rest, rest


EXPECTED_FAILURE = """
class Store(unittest.TestCase):
    @unittest.expectedFailure
    def test_expected(self):
        cluster = self.enterContext(start_cluster(**OPTIONS))
        self.assertEqual(cluster.client("n1").read("x"), 2)
"""


def test_an_expected_failure_is_not_stored_as_a_pass(tmp_path):
    (tmp_path / "test_it.py").write_text(HEAD.replace("WORLD", "sim") + EXPECTED_FAILURE)
    assert "1 xfailed" in run([*PYTEST, "test_it.py"], tmp_path).stdout
    assert read_results(tmp_path / "store/latest").outcome == "invalid"


MARKED = """
@pytest.mark.splitbrain(seed=3, op_timeout=2, nodes=2, reads="stale", time_limit=50)
def test_marked(cluster):
    pass
"""


@pytest.mark.parametrize(("options", "seed"), [([], 3), (["--seed=4"], 4)])
def test_the_markers_options_apply_unless_the_command_line_has_them(tmp_path, options, seed):
    (tmp_path / "test_it.py").write_text(HEAD.replace("WORLD", "sim") + MARKED)
    assert "1 passed" in run([*PYTEST, "test_it.py", *options], tmp_path).stdout
    record = read_test_record(tmp_path / "store/latest")
    assert (record.seed, record.operation_timeout, len(record.nodes)) == (seed, 2, 2)
    assert (record.reads, record.time_limit) == ("stale", 50)
