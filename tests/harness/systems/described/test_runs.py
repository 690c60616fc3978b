"""The examples of `splitbrain init`, on real processes."""

import json

import pytest

from tests.support.commands import SPLITBRAIN, get_only_run, replace_in, run, run_test, write_example

FAULTS = ("--system=store.toml", "--nemesis=partition:n2", "--time-limit=4s", "--rate=60")


@pytest.mark.parametrize("route", ["command", pytest.param("client", marks=pytest.mark.nightly)])
def test_the_planted_bug_is_found_and_the_stored_run_checks_alike(tmp_path, route):
    write_example(route, tmp_path)
    found = get_only_run(run_test(tmp_path, *FAULTS, "--setting=READS=local"))
    assert found["outcome"] == "invalid"
    assert "Stale reads" in found["symptoms"]
    events = map(json.loads, (tmp_path / found["path"] / "history.jsonl").read_text().splitlines())
    cuts = [one["value"]["cut"] for one in events if one["f"] == "start-partition" and one["value"] != "n2"]
    assert cuts
    assert all("n2" in link for cut in cuts for link in cut)
    (tmp_path / "store.toml").unlink()
    again = json.loads(run([*SPLITBRAIN, "check", "--json", found["report"]], tmp_path).stdout)
    assert (again["exit_code"], again["runs"][0]["symptoms"]) == (1, found["symptoms"])


@pytest.mark.nightly
@pytest.mark.parametrize("route", ["command", "client"])
def test_the_example_is_valid_under_faults(tmp_path, route):
    write_example(route, tmp_path)
    document = run_test(tmp_path, "--system=store.toml", "--nemesis=partition,kill,pause", "--time-limit=30s")
    assert get_only_run(document)["outcome"] == "valid", document["text"]


@pytest.mark.nightly
def test_a_hunt_draws_the_setting_and_its_failure_shrinks(tmp_path):
    write_example("command", tmp_path)
    hunt = run(
        [
            *SPLITBRAIN,
            "hunt",
            "--json",
            "--system=store.toml",
            "--nemesis=partition",
            "--interval=3",
            "--fault-duration=2",
            "--trials=2",
        ],
        tmp_path,
    )
    failed = [one for one in json.loads(hunt.stdout)["runs"] if one["outcome"] == "invalid"]
    assert failed, hunt.stderr
    shrunk = run(
        [*SPLITBRAIN, "shrink", "--trust", "--budget=45s", "--out=small.json", failed[0]["path"]], tmp_path
    )
    assert shrunk.returncode == 0, shrunk.stderr
    assert json.loads((tmp_path / "small.json").read_text())["extra"] == {"READS": "local"}


@pytest.mark.nightly
def test_a_leader_request_that_names_no_node_is_reported(tmp_path):
    write_example("command", tmp_path)
    replace_in(tmp_path / "store.toml", 'value = "primary"', 'value = "primary"\nequals = "boss"')
    replace_in(tmp_path / "store.toml", "nodes = 3", 'nodes = 3\nrecovery = "1s"')
    found = get_only_run(run_test(tmp_path, "--system=store.toml"))
    assert found["outcome"] == "setup failed"
    assert "store.toml: leader finds no leader" in found["summary"]
