"""A service that only answers reads cannot pass a workload, so each message names a test that it can pass."""

import sys

import pytest

from tests.support.commands import PYTEST, get_only_run, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

START = f"""
command = "{sys.executable} -IS -m http.server 8080 -d {{here}}"
nodes = 1
port = 8080
"""
READ = 'operations.look = { request = "GET /empty" }\n'
REMEDY = "with the `cluster` fixture"
TEST = """
import pytest


@pytest.mark.splitbrain(system="s.toml")
def test_it_answers_after_a_kill(cluster):
    with cluster.fault("kill:n1"):
        pass
    cluster.wait_for_recovery()
    assert cluster.request("n1", "GET", "/empty").status == 200
"""


def write_project(directory, keys):
    (directory / "empty").write_text("[]")
    (directory / "s.toml").write_text(START + keys)


@pytest.mark.parametrize("keys", [READ, 'promises = ["register"]\nhttp.read = { request = "GET /{key}" }'])
def test_a_refusal_names_the_remedy(tmp_path, keys):
    write_project(tmp_path, keys)
    assert REMEDY in run_test(tmp_path, "--system=s.toml")["text"]


def test_a_run_without_effects_names_the_remedy(tmp_path):
    write_project(tmp_path, READ + 'checks.within = "1s"\nchecks.nothing = { request = "GET /empty" }')
    found = get_only_run(run_test(tmp_path, "--system=s.toml", "--nemesis=none", "--time-limit=2"))
    assert found["outcome"] == "unknown"
    assert REMEDY in found["summary"]


def test_the_remedy_works(tmp_path):
    write_project(tmp_path, "")
    (tmp_path / "test_service.py").write_text(TEST)
    done = run([*PYTEST, "test_service.py"], tmp_path)
    assert done.returncode == 0, done.stdout
