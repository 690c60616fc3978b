"""`read_local` shows a follower that never catches up, although it forwards its clients' requests."""

import json
import sys

import pytest

from tests.support.commands import ROOT, SHORT_DEFAULTS, SPLITBRAIN, get_only_run, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

PROGRAM = f"{sys.executable} -SE {ROOT}/tests/support/forwarding_store.py"
HTTP = """
[http]
read = { request = "GET /key/{key}", missing = 404 }
write = { request = "PUT /key/{key}", body = "{value}" }
"""
ROW = HTTP + 'read_local = { request = "GET /local/{key}", missing = 404 }'
CLIENT = f'client = "{PROGRAM} client"'
CALL = CLIENT + HTTP + 'read_local = { call = "read_local" }'
BOUND = 'recovery = "3s"\n'
READERS = pytest.mark.parametrize(
    "keys", [ROW, CLIENT, pytest.param(CALL, marks=pytest.mark.nightly)], ids=["row", "program", "call"]
)


def run_store(directory, mode, keys, prefix=()):
    (directory / "store.toml").write_text(
        f'command = "{PROGRAM} {{data}} {{port}} {{address}} {{first}} {mode}"\n'
        f'port = 8080\npromises = ["register"]\n{keys}'
    )
    options = "--nemesis=kill:n3[start=1.5 duration=0.5]", "--time-limit=3s", "--rate=50", "--op-timeout=1s"
    return get_only_run(run_test(directory, "--system=store.toml", *options, prefix=prefix))


def has_note(found):
    return any("`read_local`" in sentence for sentence in found["untested"])


@READERS
def test_a_follower_that_skips_what_it_missed_fails(tmp_path, keys):
    found = run_store(tmp_path, "skips", BOUND + keys)
    assert (found["outcome"], found["symptoms"]) == ("invalid", ["Replicas have diverged"]), found["summary"]
    assert "missing on n3" in json.dumps(found)
    (tmp_path / "store.toml").unlink()
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["path"]], tmp_path).stdout)["runs"][0]
    assert (again["outcome"], again["summary"]) == (found["outcome"], found["summary"])


@READERS
def test_a_follower_that_catches_up_passes(tmp_path, keys):
    found = run_store(tmp_path, "sound", BOUND + keys)
    assert found["outcome"] == "valid" and not has_note(found), found["summary"]
    assert "All 3 nodes ended with equal copies" in (tmp_path / "store/latest/verdicts.json").read_text()


def test_only_the_replicas_of_the_named_service_are_compared(tmp_path):
    (tmp_path / "store.toml").write_text(
        f'port = 8080\npromises = ["register"]\nrequests_to = ["primary"]\n{BOUND}'
        f'[service.primary]\ncommand = "{PROGRAM} {{data}} {{port}} {{address}} {{address}} sound"\n'
        f'[service.copy]\ncommand = "{PROGRAM} {{data}} 8080 {{address}} {{primary}} skips"\nreplicas = 2\n'
        + ROW.replace('/local/{key}"', '/local/{key}", service = "copy"')
    )
    options = "--nemesis=kill:copy-2[start=1.5 duration=0.5]", "--time-limit=3s", "--rate=50"
    found = get_only_run(run_test(tmp_path, "--system=store.toml", *options))
    assert found["outcome"] == "invalid", found["summary"]
    assert "12 on copy-1, and missing on copy-2" in json.dumps(found)


def test_a_slow_follower_gets_the_longest_wait_if_the_file_sets_no_bound(tmp_path):
    found = run_store(tmp_path, "slow", ROW, prefix=(sys.executable, "-c", SHORT_DEFAULTS))
    assert found["outcome"] == "valid", found["summary"]


def test_without_local_reads_a_pass_says_that_it_did_not_see_the_copies(tmp_path):
    found = run_store(tmp_path, "skips", BOUND + HTTP)
    assert found["outcome"] == "valid" and has_note(found), found["summary"]
    assert "equal copies" not in (tmp_path / "store/latest/report.html").read_text()


def test_a_local_read_that_finds_nothing_fails_the_set_up(tmp_path):
    keys = ROW.replace("/local/{key}", "/local/other-{key}")
    found = run_store(tmp_path, "skips", keys, prefix=("env", "SPLITBRAIN_LIMITS=setup=5"))
    assert found["outcome"] == "setup failed" and "`read_local` does not find" in found["summary"]
