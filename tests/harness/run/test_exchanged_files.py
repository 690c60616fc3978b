"""Nodes that keep their data in one directory of the project do not pass as replicas."""

import sys

import pytest

from tests.support import forgetful_store
from tests.support.commands import get_only_run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

STORE = f"{sys.executable} -IS {forgetful_store.__file__}"
CHECKS = """
port = 8080
rate = 20
operations.add = { request = "POST /{id}" }
checks.within = "1s"
checks.stored = { request = "GET /", at_least_once = "add" }
"""
KILL = "--nemesis=kill:n1[start=1 duration=0.2]"


def run_store(project, system, *options):
    (project / "db").mkdir()
    (project / "s.toml").write_text(CHECKS + system)
    return get_only_run(run_test(project, "--system=s.toml", "--time-limit=3", *options))


def test_unreplicated_nodes_with_one_directory_are_unknown(tmp_path):
    found = run_store(tmp_path, f'nodes = 2\ncommand = "{STORE} {{here}}/db"', KILL)
    assert found["outcome"] == "unknown", found["summary"]
    assert "db/ids, which they all share here" in found["summary"]


def test_a_cache_directory_in_the_project_is_an_exchange(tmp_path):
    (tmp_path / ".cache").mkdir()
    found = run_store(tmp_path, f'nodes = 2\ncommand = "{STORE} {{here}}/.cache"', "--nemesis=none")
    assert found["outcome"] == "unknown", found["summary"]
    assert ".cache/ids, which they all share here" in found["summary"]


def run_beside_store(project, step, start="true"):
    """Run two more nodes, which repeat a shell command in the directory `common`."""
    (project / "common").mkdir()
    (project / "idle.sh").write_text(f"""
cd "$(dirname "$0")/common"
while sleep 0.3; do {step}; done
""")
    services = f"""
requests_to = ["keeper"]
service.keeper.command = "sh -c '{start}; exec {STORE} {{data}}'"
service.idle.command = "sh {{here}}/idle.sh"
service.idle.replicas = 2
"""
    return run_store(project, services, "--nemesis=none")


@pytest.mark.parametrize(
    "step",
    [
        pytest.param("touch $(date +%N); ls", id="names are the data"),
        pytest.param("date >>$(hostname).state; cat *.state", id="all read each node's file"),
    ],
)
def test_nodes_that_find_files_in_a_common_directory_are_unknown(tmp_path, step):
    found = run_beside_store(tmp_path, step)
    assert found["outcome"] == "unknown", found["summary"]
    assert "which they all share here" in found["summary"]


def test_a_listing_during_a_slow_setup_hides_no_later_one(tmp_path):
    found = run_beside_store(tmp_path, "date >>$(hostname).state; cat *.state", start="sleep 2")
    assert found["outcome"] == "unknown", found["summary"]
    assert "which they all share here" in found["summary"]


@pytest.mark.parametrize(
    "step",
    [
        pytest.param("touch heartbeat $(date +%N)", id="touched but not listed"),
        pytest.param("date >app.log.$(date +%N); ls", id="rotated logs"),
    ],
)
def test_files_that_no_node_reads_are_no_exchange(tmp_path, step):
    found = run_beside_store(tmp_path, step)
    assert found["outcome"] == "valid", found["summary"]


def test_they_pass_if_the_user_shares_it(tmp_path):
    found = run_store(tmp_path, f'nodes = 2\ncommand = "{STORE} {{here}}/db"', KILL, "--share=./db")
    assert found["outcome"] == "valid", found["summary"]


def test_logs_bytecode_and_the_files_of_single_nodes_are_no_exchange(tmp_path):
    (tmp_path / "module.py").touch()
    (tmp_path / "idle.sh").write_text(f"""
cd "$(dirname "$0")"
while sleep 0.3; do
    date >>common.log
    date >>"$(hostname).state"
    cat "$(hostname).state"
    rm -rf __pycache__
    {sys.executable} -ES -c 'import module'
    {sys.executable} -ES -c 'import module'
done
""")
    services = f"""
requests_to = ["keeper"]
service.keeper.command = "{STORE} {{here}}/db"
service.idle.command = "sh {{here}}/idle.sh"
service.idle.replicas = 2
"""
    found = run_store(tmp_path, services, "--nemesis=none")
    assert found["outcome"] == "valid", found["summary"]
