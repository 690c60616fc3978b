"""`responds_within` and `no_errors_for`: their keys, and an application on real Redis."""

import json
import shutil
import sys
from pathlib import Path

import pytest

from splitbrain.harness import assembly
from splitbrain.harness.campaigns.hunt.absences import list_absence_plans
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.night.trial import map_promised_entries
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.run.absences import AbsencePlanner
from splitbrain.harness.store import Results
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.roles import assign_roles
from splitbrain.harness.worlds import SetupError
from tests.support.absences import build_history, lose
from tests.support.commands import SPLITBRAIN, get_only_run, run, run_test

SYSTEM = f"""
requests_to = ["api"]
port = 8080
rate = 10
settings = {{ RETRY = [0], TIMEOUT = [0.5] }}
operations.order = {{ request = "POST /orders/{{id}}" }}
checks = {{ within = "1s", stored = {{ request = "GET /orders", exactly_once = "order" }} }}

[service.redis]
command = "redis-server --protected-mode no --dir {{data}} --appendonly yes --appendfsync always"
port = 6379

[service.api]
command = "{sys.executable} -SE {Path(__file__).with_name("outage_app.py")}"
env = {{ RETRY = "{{RETRY}}", TIMEOUT = "{{TIMEOUT}}" }}

[available]
"""
FAST, PATIENT = 'without = ["redis"]\nresponds_within = "2s"', 'no_errors_for = "3s"'
NIGHTLY = pytest.mark.nightly


def write_file(directory, table):
    (directory / "shop.toml").write_text(SYSTEM + table)
    return str(directory / "shop.toml")


def build_test(directory, table, *arguments):
    options = parse_run_options([f"--system={write_file(directory, table)}", "--world=netns", *arguments])
    options, _ = resolve.fill_in_world(options)
    return assembly.build_test(resolve.build_test_record(options, "invariant", options.nemesis))


@pytest.mark.parametrize(
    ("table", "parts"),
    [
        (FAST, ["redis (responds_within)"]),
        (PATIENT, ["one (no_errors_for)"]),
        ('without = "api"\nwithin = 5\nresponds_within = { redis = 2 }', ["api", "redis (responds_within)"]),
    ],
)
def test_a_bound_has_the_entries_of_without_or_its_own(tmp_path, table, parts):
    promise = read_description(write_file(tmp_path, table)).available
    results = Results(
        outcome="valid", summary="", verdicts=[], problems=[], operations=0, counts={}, seconds=0
    )
    assert map_promised_entries(promise, results) == dict.fromkeys(parts, False)


@pytest.mark.parametrize(
    ("table", "error"),
    [
        ('responds_within = "0s"', "available.responds_within: must be a time .* above 0"),
        ("no_errors_for = { rdis = 2 }", "available.no_errors_for: no target, service or node 'rdis'"),
        ('without = ["api"]\nno_errors_for = { redis = 2 }', "it needs the time until the rest serves"),
        ("within = 2\nno_errors_for = 2", "it needs the targets"),
        ("respond_within = 2", "did you mean responds_within"),
    ],
)
def test_a_mistake_names_its_key(tmp_path, table, error):
    with pytest.raises((InvalidSystemFile, SetupError), match=error):
        assign_roles(read_description(write_file(tmp_path, table)), ("redis", "api"), None, None)


@pytest.mark.usefixtures("real_processes")
def test_runs_and_hunts_get_the_faults_and_the_timeout_that_a_bound_needs(tmp_path):
    test = build_test(tmp_path, PATIENT, "--nemesis=kill")
    planner, history = AbsencePlanner(test), build_history(lose("kill", "api", 1, 2), hosts=["api"])
    added = [(*one.nodes, one.seconds) for one in iter(lambda: planner.choose_fault(history), None)]
    assert (added, test.operation_timeout) == ([("redis", 6), ("redis", 1)], 9)
    assert build_test(tmp_path, PATIENT, "--op-timeout=2").operation_timeout == 2
    space = build_trial_space([f"--system={write_file(tmp_path, FAST)}", "--world=netns"], is_local=False)
    assert "pause" in [kind for plan in list_absence_plans(space) for kind in plan.kinds]


@pytest.mark.usefixtures("real_processes")
@pytest.mark.skipif(not shutil.which("redis-server"), reason="Redis is not installed")
@pytest.mark.parametrize(
    ("table", "kind", "setting", "key"),
    [
        pytest.param(PATIENT, "kill", "RETRY=0", "failed-request", id="no retry"),
        pytest.param(PATIENT, "kill", "RETRY=6", None, marks=NIGHTLY, id="retries"),
        pytest.param(FAST, "pause", "TIMEOUT=0", "late-response", marks=NIGHTLY, id="no timeout"),
        pytest.param(FAST, "pause", "TIMEOUT=0.5", None, marks=NIGHTLY, id="fails fast"),
    ],
)
def test_a_run_tells_the_applications_apart(tmp_path, table, kind, setting, key):
    options = (f"--nemesis={kind}:redis", f"--setting={setting}", "--time-limit=3", "--seed=1")
    found = get_only_run(run_test(tmp_path, f"--system={write_file(tmp_path, table)}", *options))
    assert found["outcome"] == ("no liveness" if key else "valid"), found["summary"]
    stored = (Path(tmp_path, found["path"]) / "verdicts.json").read_text()
    assert found["keys"] == ([f"not-recovered:{key}"] if key else [])
    assert key or "That held in outages" in stored
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["path"]], tmp_path).stdout)["runs"][0]
    assert again["outcome"] == found["outcome"]
