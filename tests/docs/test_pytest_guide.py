"""The README's test, and each example of the pytest guide and of the scripted clusters' docstrings, run."""

import inspect
import re
import shutil
import textwrap

import pytest

from splitbrain import ScriptedCluster, start_cluster
from splitbrain.harness.simulation import strategies
from splitbrain.harness.store import read_results
from splitbrain.harness.systems.zookeeper import adapter as zookeeper
from tests.support.commands import PYTEST, ROOT, require_programs, run

GUIDE = ROOT / "docs/how-to/pytest.md"
nightly = pytest.mark.nightly


def list_blocks(page, language="python"):
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.M | re.S)


REDIS, RESIZE, KAZOO, MACHINE, PROMISE = list_blocks(GUIDE)
SHARED = """
import pytest

from splitbrain import start_cluster


@pytest.fixture(scope="module")
def shared():
    with start_cluster(nodes=3, world="sim") as cluster:
        yield cluster


@pytest.mark.parametrize("node", ["n1", "n2", "n3"])
def test_the_others_outlive_a_freeze(shared, node):
    with shared.pause(node):
        shared.client(shared.leader(other_than=node)).write(node, 1)
    shared.wait_for_recovery()
    assert shared.client(node).read(node) == 1
"""


def run_example(directory, source, *options):
    (directory / "test_it.py").write_text(source)
    return run([*PYTEST, "test_it.py", *options], directory).stdout


def test_the_cluster_grows_and_shrinks(tmp_path):
    assert "1 passed" in run_example(tmp_path, RESIZE, "--world=sim")


def extract_example(owner):
    block = re.search(r"\n\n((?:    .*\n?|\n)+)", inspect.getdoc(owner) or "")
    return textwrap.dedent(block[1]).strip() if block else ""


@pytest.mark.parametrize(
    "options",
    [
        "--world=sim",
        "--world=sim --bug=ReadsWithoutQuorum",
        pytest.param("", marks=nightly),
        pytest.param("--system=etcd", marks=nightly),
        pytest.param("--bug=ReadsWithoutQuorum", marks=nightly),
    ],
)
def test_the_readmes_test_fails_only_with_the_bug(tmp_path, request, options):
    (source,) = list_blocks(ROOT / "README.md")
    assert "check()" not in source
    if "sim" not in options:
        request.getfixturevalue("real_processes")
    require_programs(*["etcd"] * ("etcd" in options))
    output = run_example(tmp_path, source, *options.split())
    assert re.search("(?s)Stale read.*report.html.*1 failed" if "bug" in options else "1 passed", output), (
        output
    )


@nightly
@pytest.mark.usefixtures("real_processes")
def test_redis_loses_the_write(tmp_path):
    require_programs("redis-server")
    output = run_example(tmp_path, REDIS)
    assert "Lost write" in output and "1 failed" in output, output
    output = run_example(tmp_path, REDIS.replace("cluster.check()", ""))
    assert re.search(
        "(?s)allowed exception: .*Not promised after a failover.*Lost write.*1 passed", output
    ), output


@nightly
@pytest.mark.usefixtures("real_processes")
def test_a_session_of_zookeeper_expires_only_if_its_client_is_cut_off(tmp_path):
    pytest.importorskip("kazoo")
    if shutil.which(zookeeper.SCRIPT) is None or shutil.which("java") is None:
        pytest.skip("zookeeper is not installed")
    assert len(KAZOO.splitlines()) <= 15
    output = run_example(tmp_path, KAZOO)
    assert "1 passed" in output, output
    cut_from_other_server = KAZOO.replace('"client", "n1"', '"client", "n3"').replace("=20", "=8")
    output = run_example(tmp_path, cut_from_other_server)
    assert "LockTimeout" in output and "1 failed" in output, output


def test_the_short_examples_pass_in_the_simulator(tmp_path):
    members = [ScriptedCluster, start_cluster, *vars(ScriptedCluster).values()]
    owners = [one for one in members if callable(one) or isinstance(one, property)]
    examples = [*filter(None, map(extract_example, owners))]
    examples = [one for one in examples if "cluster.address" not in one]  # test_addresses.py runs that one
    assert len(examples) == 7
    output = run_example(tmp_path, "\n\n".join([SHARED, *examples]), "--world=sim", "--seed=1")
    assert "9 passed" in output, output
    assert "Only pytest knows" in read_results(tmp_path / "store/test_it/latest").summary


@nightly
def test_the_generated_workload_passes(tmp_path):
    output = run_example(tmp_path, PROMISE, "--world=sim", "--workload=register", "--time-limit=5")
    assert "1 passed" in output, output


@nightly
def test_generated_scenarios_pass(tmp_path):
    output = run_example(tmp_path, extract_example(strategies), "--hypothesis-seed=1")
    assert "1 passed" in output, output


@pytest.mark.parametrize("examples", [3, pytest.param(50, marks=nightly)])
def test_the_state_machine_passes_and_stores_no_run(tmp_path, examples):
    source = MACHINE.replace("max_examples=50", f"max_examples={examples}")
    output = run_example(tmp_path, source, "--hypothesis-show-statistics")
    assert "1 passed" in output and f"{examples} passing" in output, output
    assert not (tmp_path / "store").exists()


def list_steps(output):
    return re.findall(r"^E +state\.((?:write|read|partition|kill)\(.*)", output, re.M)


@nightly
@pytest.mark.parametrize("bug", ["ReadsWithoutQuorum", "AcknowledgesBeforeReplication"])
def test_the_state_machine_shrinks_a_failure_and_repeats_it(tmp_path, monkeypatch, bug):
    monkeypatch.delenv("CI", raising=False)  # Hypothesis has no database there
    first = run_example(tmp_path, MACHINE, f"--bug={bug}")
    assert "1 failed" in first and 0 < len(list_steps(first)) <= 8, first
    assert len([*tmp_path.glob("store/TestRegister/2*/report.html")]) == 1
    again = run_example(tmp_path, f"{MACHINE}\n{ONLY_FROM_THE_DATABASE}", f"--bug={bug}")
    assert list_steps(again) == list_steps(first), again


ONLY_FROM_THE_DATABASE = 'TestRegister.settings = settings(TestRegister.settings, phases=["reuse"])'
