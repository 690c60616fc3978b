"""Scripted tests, run by pytest in a directory of their own. The plugin loads itself for them."""

import re
import shutil

import pytest

from splitbrain.harness.faults.timeline import list_cluster_fault_states
from splitbrain.harness.history import History
from splitbrain.harness.store import read_results
from tests.support.commands import PYTEST, ROOT, require_programs, run, write_example

FAULTS = """
import time
import pytest
from splitbrain import Indeterminate, Refused

pytestmark = pytest.mark.splitbrain(system="store.toml", op_timeout=1.5)

def test_faults(cluster):
    def read(node):  # a backup forwards a read to the primary, n1
        return cluster.request(node, "GET", "/keys/x").status

    assert cluster.leader() == "n1"
    cluster.client("n2").write("x", 1)
    cluster.isolate("n2")
    cluster.partition("n1", ["n3"])
    assert [read(node) for node in cluster.nodes] == [200, 504, 504]
    cluster.heal()
    cluster.slow("n2", seconds=0.4)
    assert read("n2") == 504
    cluster.heal()
    cluster.wait_until(lambda: read("n2") == 200)

    cluster.pause("n2")
    cluster.pause("n3")
    cluster.resume("n2")
    assert cluster.wait_until(lambda: read("n2") == 200)
    with pytest.raises(Indeterminate):
        cluster.client("n3").read("x")
    cluster.resume("n3")
    cluster.wait_for_recovery()

    cluster.kill("n1")
    cluster.kill("n2")
    cluster.restart("n1")
    assert cluster.wait_until(lambda: cluster.client("n3").read("x")) == 1
    with pytest.raises(Refused):
        read("n2")
    assert not cluster.is_running("n2")
    assert cluster.log("n1").count("serves") == 2
    assert cluster.run("n1", "cat", "log").stdout.endswith(b"x 1\\n")
    with pytest.raises(ValueError, match="no node 'n4', only n1, n2, n3"):
        cluster.kill("n4")
    with pytest.raises(AssertionError, match="within 0.1 s; it returned None"):
        cluster.wait_until(lambda: cluster.client("n1").read("y"), timeout=0.1)
    cluster.pause("n3")

def test_values(cluster):
    cluster.client("n1").write("x", 41)
    assert cluster.client("n2").read("x") == 42

@pytest.fixture
def healing(cluster):
    yield
    cluster.heal()

def test_waits(cluster, healing):
    cluster.isolate("n1")
    cluster.leader(other_than="n1", timeout=0.1)

@pytest.mark.splitbrain(nodez=3)
def test_misspelled(cluster):
    pass
"""


def test_each_fault_shows_from_outside_and_each_test_leaves_a_report(tmp_path):
    write_example("command", tmp_path)
    (tmp_path / "test_it.py").write_text(FAULTS)
    done = run([*PYTEST, "-Werror", "--nemesis=kill"], tmp_path)
    assert re.search("2 failed, 1 passed, 1 error", done.stdout), done.stdout
    assert "assert 41 == 42" in done.stdout
    assert "the marker has no keyword 'nodez'" in done.stdout
    assert "a scripted test ignores --nemesis=kill" in done.stdout
    assert read_results(tmp_path / "store/test_waits/latest").outcome == "no liveness"
    failed, passed = tmp_path / "store/test_values/latest", tmp_path / "store/test_faults/latest"
    assert (read_results(failed).outcome, read_results(passed).outcome) == ("invalid", "valid")
    assert "assert 41 == 42" in (failed / "report.html").read_text()
    assert "write(&#39;x&#39;, 41)" in (failed / "report.html").read_text()
    states = list_cluster_fault_states(History.read(passed / "history.jsonl"))
    dead = [sorted(state.dead) for state in states if state.dead]
    assert dead[:3] == [["n1"], ["n1", "n2"], ["n2"]]
    assert states[-1].is_fault_free


def test_another_plugins_fixture_of_the_same_name_is_kept(tmp_path):
    (tmp_path / "theirs.py").write_text("import pytest\n@pytest.fixture\ndef cluster():\n    return 'theirs'")
    (tmp_path / "test_it.py").write_text("def test_it(cluster):\n    assert cluster == 'theirs'")
    assert "1 passed" in run([*PYTEST, "-ptheirs", "-psplitbrain.harness.plugin"], tmp_path).stdout


@pytest.mark.nightly
def test_the_example_passes_and_its_load_finds_the_bug(tmp_path):
    write_example("pytest", tmp_path)
    assert "2 passed" in run(PYTEST, tmp_path).stdout
    (tmp_path / "test_load.py").write_text(
        "import time, pytest\n"
        "@pytest.mark.splitbrain(system='store.toml', workload='register', setting={'READS': 'local'})\n"
        "def test_load(cluster):\n    cluster.isolate('n2')\n    time.sleep(3)\n"
    )
    done = run([*PYTEST, "test_load.py"], tmp_path)
    assert "1 failed" in done.stdout
    assert "linearizable: invalid" in done.stdout
    assert "assert 1 == 2" in run([*PYTEST, "test_store.py", "-x", "--setting=READS=local"], tmp_path).stdout


@pytest.mark.nightly
def test_redis_loses_a_write_in_the_manuals_example(tmp_path):
    require_programs("redis-server")
    example = shutil.copy(ROOT / "docs/examples/redis/test_failover.py", tmp_path)
    done = run([*PYTEST, example], tmp_path)
    assert "assert 1 == 2" in done.stdout, done.stdout
