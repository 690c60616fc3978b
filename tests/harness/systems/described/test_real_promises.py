"""`survives`, the model `eventual` and the defaults in messages, on real processes."""

import json
import re
import sys

import pytest

from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from tests.support.commands import ROOT, SHORT_DEFAULTS, SPLITBRAIN, get_only_run, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

COMMAND = (
    f"{sys.executable} -SE {ROOT}/tests/support/gossip_store.py {{data}} {{port}} {{address}} {{addresses}}"
)
HTTP = """
[http]
fail = 503
read = { request = "GET /key/{key}", missing = 404 }
write = { request = "PUT /key/{key}", body = "{value}" }
scan = { request = "GET /scan/{prefix}" }
add = { request = "PUT /key/{key}", body = "{amount}" }
read_counter_value = { request = "GET /sum/{key}" }
"""
EVENTUAL = 'promises = { set = "eventual", counter = "eventual", register = "eventual" }'
NIGHTLY = pytest.mark.nightly
KILL_ALL = "--nemesis=kill:all[start=2 duration=1]"
PROBES_FIRST, CLIENTS_FIRST = "--seed=1", "--seed=4"
"""How the recovery begins."""


def run_store(directory, mode, keys, *options, has_short_defaults=False):
    """Return the run's entry, after checking that its stored form gets the same verdict without the file."""
    file = directory / "store.toml"
    file.write_text(f'command = "{COMMAND} {mode}"\nport = 8080\nfailover = "1s"\n{keys}\n{HTTP}')
    usual = (
        "--system=store.toml",
        "--workload=set",
        "--time-limit=3s",
        "--rate=50",
        "--op-timeout=1s",
    )
    prefix = (sys.executable, "-c", SHORT_DEFAULTS) * has_short_defaults
    found = get_only_run(run_test(directory, *usual, *options, prefix=prefix))
    file.unlink()
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["path"]], directory).stdout)["runs"][0]
    assert (again["outcome"], again["summary"]) == (found["outcome"], found["summary"])
    assert again["untested"] == found["untested"]
    return found


@NIGHTLY
@pytest.mark.parametrize("workload", ["set", "counter", "register"])
def test_a_store_that_converges_is_valid(tmp_path, workload):
    found = run_store(tmp_path, "sound", EVENTUAL, f"--workload={workload}", "--nemesis=partition:one")
    assert found["outcome"] == "valid", found["summary"]


@pytest.mark.parametrize("workload", ["set", pytest.param("counter", marks=NIGHTLY)])
def test_replicas_that_stay_different_are_a_finding(tmp_path, workload):
    keys = f'{EVENTUAL}\nrecovery = "2s"'
    found = run_store(tmp_path, "pushes", keys, f"--workload={workload}", "--nemesis=kill:n2")
    assert (found["outcome"], found["symptoms"]) == ("invalid", ["Replicas did not converge"])
    assert all(f"{node} has " in found["summary"] for node in ("n1", "n2", "n3"))
    assert "bound 2 s, the value of `recovery`" in found["summary"]


@NIGHTLY
def test_a_lasting_gap_is_no_consistent_prefix(tmp_path):
    keys = 'promises = { set = "consistent-prefix" }\nrecovery = "3s"'
    found = run_store(tmp_path, "pushes", keys, "--nemesis=kill:n2")
    assert (found["outcome"], found["symptoms"]) == ("invalid", ["Replicas did not converge"])


@NIGHTLY
@pytest.mark.parametrize("workload", ["set", "counter"])
def test_writes_that_no_node_has_are_lost(tmp_path, workload):
    found = run_store(tmp_path, "forgets", f'{EVENTUAL}\nrecovery = "2s"', f"--workload={workload}")
    assert (found["outcome"], found["symptoms"]) == ("invalid", ["Acknowledged writes were lost"])


def test_a_missing_recovery_is_allowed_after_a_fault_that_is_not_survived(tmp_path):
    keys = f'{EVENTUAL}\nrecovery = "1s"\nsurvives = ["partition", "pause"]'
    found = run_store(tmp_path, "fragile", keys, "--nemesis=kill:one")
    assert found["outcome"] == "allowed", found["summary"]
    assert "which `survives` does not cover for n" in found["summary"]


@NIGHTLY
def test_a_missing_recovery_names_the_default_and_the_remedy(tmp_path):
    keys = 'promises = { set = { model = "eventual", unless = "crash" } }'
    found = run_store(tmp_path, "fragile", keys, "--nemesis=kill:one", has_short_defaults=True)
    assert found["outcome"] == "no liveness"
    assert float(re.search(r"in the (\S+) s after the last heal", found["summary"])[1]) >= 10
    assert re.search(r"must recover within \d\d s, the longest wait without `recovery`", found["summary"])
    assert "`survives` lists the faults to recover from" in found["summary"]


def find_slow_seconds(found, verb):
    pattern = rf"took (\S+) s to {verb}, which is more than 1 s, the default of `recovery`"
    return [float(one) for one in re.findall(pattern, " ".join(found["untested"]))]


@pytest.mark.parametrize(
    ("mode", "seed"),
    [
        ("drowsy", PROBES_FIRST),
        pytest.param("drowsy", CLIENTS_FIRST, marks=NIGHTLY),
        pytest.param("read-only", CLIENTS_FIRST, marks=NIGHTLY),
    ],
)
def test_a_system_that_misses_only_the_default_passes_with_a_note(tmp_path, mode, seed):
    found = run_store(tmp_path, mode, EVENTUAL, KILL_ALL, seed, has_short_defaults=True)
    assert found["outcome"] == "valid", found["summary"]
    assert len(find_slow_seconds(found, "recover")) == 1


@NIGHTLY
def test_a_recovery_in_the_file_is_strict(tmp_path):
    found = run_store(tmp_path, "drowsy", f'{EVENTUAL}\nrecovery = "1s"', KILL_ALL)
    assert found["outcome"] == "no liveness", found["summary"]
    assert not find_slow_seconds(found, "recover")


@NIGHTLY
def test_replicas_that_miss_only_the_default_pass_with_a_note(tmp_path):
    found = run_store(tmp_path, "lazy", EVENTUAL, "--nemesis=none", has_short_defaults=True)
    assert found["outcome"] == "valid", found["summary"]
    assert len(find_slow_seconds(found, "converge")) == 1


@NIGHTLY
def test_replicas_that_never_converge_are_blamed_after_the_longest_wait(tmp_path):
    found = run_store(tmp_path, "pushes", EVENTUAL, "--nemesis=kill:n2", has_short_defaults=True)
    assert (found["outcome"], found["symptoms"]) == ("invalid", ["Replicas did not converge"])
    assert "bound 10 s, the longest wait without `recovery`" in found["summary"]


@pytest.mark.parametrize("seed", [CLIENTS_FIRST, pytest.param(PROBES_FIRST, marks=NIGHTLY)])
def test_a_read_of_all_data_that_times_out_gets_more_time(tmp_path, seed):
    found = run_store(tmp_path, "sluggish", EVENTUAL, "--nemesis=none", seed, has_short_defaults=True)
    assert found["outcome"] == "valid", found["summary"]
    assert "no answer within 1 s" in (tmp_path / found["path"] / "history.jsonl").read_text()


@NIGHTLY
def test_a_mixture_leaves_out_what_is_not_survived(tmp_path):
    found = run_store(tmp_path, "fragile", f'{EVENTUAL}\nsurvives = ["pause"]', "--nemesis=all")
    events = map(json.loads, (tmp_path / found["path"] / "history.jsonl").read_text().splitlines())
    assert {one["f"] for one in events if one["f"].startswith("start-")} == {"start-pause"}
    assert found["outcome"] == "valid", found["summary"]


@NIGHTLY
@pytest.mark.parametrize(
    ("nemesis", "is_hit"),
    [
        ("kill:all", False),
        ("kill:rolling", False),
        ("partition,pause,network", False),
        ("all", False),
        ("pause:all[duration=1],partition:store-1[duration=1]", False),
        ("kill:stub", True),
    ],
)
def test_a_stub_is_hit_only_if_the_user_names_it(tmp_path, nemesis, is_hit):
    services = f"""
        port = 8080
        requests_to = "store"
        failover = "0.5s"
        {EVENTUAL}
        {HTTP}
        [service.store]
        command = "{COMMAND} sound"
        replicas = 2
        [service.stub]
        command = "{COMMAND} sound"
        survives = ["request"]
    """
    (tmp_path / "app.toml").write_text(services)
    options = ("--system=app.toml", "--workload=set", "--time-limit=5s", "--rate=30", f"--nemesis={nemesis}")
    found = get_only_run(run_test(tmp_path, *options))
    faults = list_injected_faults(History.read(tmp_path / found["path"] / "history.jsonl"))
    assert faults
    assert any("stub" in str(fault.value) for fault in faults) == is_hit
    assert ("Nothing is promised of stub" in found["summary"]) == is_hit
