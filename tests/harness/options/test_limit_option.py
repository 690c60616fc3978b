"""`--limit` raises the limits of runs, plans and scenarios, and the manual states every limit."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import limits
from splitbrain.harness.cli import main
from splitbrain.harness.options import parse_options, rerun, resolve
from splitbrain.harness.scenarios import formatting, scenario

RUN = '[[runs]]\nworld = "sim"\nworkload = "register"\n'


def list_plan(tmp_path, text, *options):
    (tmp_path / "night.toml").write_text(RUN + text)
    return main(["night", str(tmp_path / "night.toml"), "--list", f"--store={tmp_path}", *options])


def save_scenario(tmp_path, **fields):
    path = tmp_path / "scenario.json"
    path.write_text(json.dumps({"workload": "register", "time_limit": 1, **fields}))
    return path


@pytest.mark.parametrize(
    ("text", "name", "settings"),
    [
        ("nodes = 101", "simulated-nodes", "simulated-nodes=101"),
        ("nodes = 1001", "nodes", "nodes=2K,simulated-nodes=2K"),
        ("concurrency = 10001", "clients", "clients=20000"),
        ("#" * (1 << 20), "plan", "plan=2M"),
    ],
    ids=["simulated-nodes", "nodes", "clients", "plan"],
)
def test_a_refusal_names_the_option_that_lifts_it(tmp_path, capsys, text, name, settings):
    assert list_plan(tmp_path, text) == 64
    assert f"raise it with --limit={name}=VALUE" in capsys.readouterr().err
    assert list_plan(tmp_path, text, f"--limit={settings}") == 0
    assert limits.VARIABLE not in os.environ


@pytest.mark.parametrize(
    "times", ["time-limit = 9223372036854775807", "interval = 1e-320", "interval = 1e-6"]
)
def test_an_endless_schedule_of_faults_is_refused(tmp_path, capsys, times):
    assert list_plan(tmp_path, f'nemesis = "kill"\n{times}') == 64
    assert "the schedule of faults exceeds the limit" in capsys.readouterr().err


def test_a_single_node_is_told_that_a_workload_needs_several_datacenters(tmp_path, capsys):
    (tmp_path / "night.toml").write_text('[[runs]]\nworld = "sim"\nnodes = 1\nworkload = "coordinates"\n')
    assert main(["night", str(tmp_path / "night.toml"), "--list", f"--store={tmp_path}"]) == 0
    assert "add --datacenters=3" in capsys.readouterr().out


def test_a_run_without_faults_may_be_endless(tmp_path):
    assert list_plan(tmp_path, "time-limit = 1e9") == 0


@pytest.mark.parametrize("command", ["replay", "shrink"])
def test_the_limits_of_a_scenario_are_adjustable(tmp_path, capsys, command):
    path = save_scenario(tmp_path, time_limit=1e9, faults=[[0, "start-kill", {"nodes": ["n1"]}]])
    assert main([command, str(path)]) == 65
    assert "time_limit: the schedule of faults exceeds" in capsys.readouterr().err
    assert main([command, str(path), "--limit=scenario=10"]) == 65
    assert "the scenario exceeds the limit of 10 bytes" in capsys.readouterr().err


def test_an_unknown_limit_is_a_usage_error(capsys):
    assert main(["sweep", "--seeds=1", "--limit=node=5"]) == 64
    assert "the adjustable limits are" in capsys.readouterr().err


def test_pytest_takes_the_option(tmp_path):
    command = [sys.executable, "-m", "splitbrain.harness.cli", "test", "--world=sim", "--limit=nodes=2"]
    done = subprocess.run([*command, "--nodes=3"], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "exceeds the limit of 2 nodes" in done.stderr


def test_the_command_that_repeats_a_run_keeps_its_limits():
    spec = resolve.build_spec(parse_options(["--world=sim"]), "register", "none")
    with limits.override_limits(["clients=20000"]):
        assert rerun.build_rerun_command(spec)[-1] == "--limit=clients=20000"


@pytest.mark.parametrize(
    ("fields", "shown"),
    [
        ({"operations": [[0, 0, "cas", "k", [1]]]}, "cas k [1]"),
        ({"workload": "append", "operations": [[0, 0, "txn", None, [["r", 1], 1]]]}, "txn [['r', 1], 1]"),
        ({"faults": [[0, "start-network", {"links": "all", "reset_seconds": 1}]]}, "on all"),
        ({"faults": [[0, "stop-kill", {"nodes": [1], "cut": 1, "links": [[1]]}]]}, "1; 1; on [[1]]"),
    ],
)
def test_any_value_of_a_scenario_can_be_printed(tmp_path, fields, shown):
    assert shown in formatting.format_timeline(scenario.read(save_scenario(tmp_path, **fields)))


def test_the_manual_states_every_limit():
    manual = (Path(__file__).parents[3] / "docs" / "limits.md").read_text()
    rows = re.findall(r"^\| `([\w-]+)` \|.*\| ([\d,]+ \w+)[^|]*\| (yes|no) \|$", manual, re.MULTILINE)
    defined = [one for one in vars(limits).values() if isinstance(one, limits.Limit)]
    assert set(defined) == set(limits.ALL)
    assert sorted(rows) == sorted(
        (one.name, one.format(), "yes" if one.adjustable else "no") for one in limits.ALL
    )
