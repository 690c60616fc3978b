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
