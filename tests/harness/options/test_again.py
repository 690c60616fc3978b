"""`--again`: the short command gives the run that the complete command gives."""

import json
import shlex
from pathlib import Path

import msgspec
import pytest

from splitbrain import ROOT
from splitbrain.harness import store
from splitbrain.harness.options import (
    WrongOption,
    parse_options,
    parse_run_options,
    read_options,
    resolve,
    stored,
)
from splitbrain.harness.options.parsing import write_options
from splitbrain.harness.store.commands import format_short_command
from tests.harness.options.samples import SAMPLES, spec_of
from tests.support import sessions

LONG = [
    *("--world=sim", "--workload=register", "--seed=123456789", "--setting=raft_snapshot_threshold=64"),
    '--nemesis=partition:leader[name=cut duration=10],kill:successor[during=cut at="log:saved snapshot"]',
]


@pytest.fixture(autouse=True)
def _in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def build_record(options):
    return resolve.build_test_record(options, options.workload, options.nemesis)


def store_run(*words, **fields):
    record = msgspec.structs.replace(build_record(parse_run_options([*LONG, *words])), **fields)
    directory = store.create_run_directory(Path("store"), record.name)
    store.write_test_record(directory, record)
    return record, directory


def repeat(*words):
    options = parse_run_options(["--again=store/latest", *words])
    return spec_of(
        build_record(stored.add_options_of_run(options, stored.find_run(options.again, options.store)))
    )


@pytest.mark.parametrize("name", SAMPLES)
def test_the_short_command_gives_the_same_spec(name):
    record, directory = store_run(*(f"--{key}={value}" for key, value in SAMPLES[name].items()))
    command = ["splitbrain", *record.command[record.command.index("test") :]]
    short = format_short_command(command, directory, stored.suggest_trust_flag(directory, command))
    assert len(short) < 120 and "--again=store/" in short
    assert ("--trust" in short) == (name == "agent")
    assert repeat(*shlex.split(short)[2:]) == spec_of(record)


def test_given_options_override_the_run_even_with_their_defaults():
    store_run("--reads=stale", "--setting=raft_trailing_logs=7")
    spec = repeat("--reads=consistent", "--nemesis=none", "--setting=raft_trailing_logs=8")
    assert (spec.reads, spec.nemesis, spec.seed) == ("consistent", "none", 123456789)
    assert spec.extra == {"raft_snapshot_threshold": "64", "raft_trailing_logs": "8"}


def test_a_secret_has_to_be_given_again():
    record, directory = store_run("--setting=encrypt=sesame")
    short = format_short_command(store.read_test_record(directory).command, directory)
    assert short.endswith(" '--setting=encrypt=(hidden)'")
    for words in ([], shlex.split(short)[-1:]):
        with pytest.raises(WrongOption, match="add --setting=encrypt=VALUE"):
            repeat(*words)
    assert repeat("--setting=encrypt=sesame") == spec_of(record)


@pytest.mark.parametrize(
    ("fields", "complaint"),
    [
        ({"agent": ["true"]}, "add --trust"),
        ({"compose": "compose.yaml"}, "add --trust"),
        ({"system": "store.toml"}, "add --trust"),
        ({"nemesis": "plan.toml"}, "add --trust"),
        ({"workload": "planted:Workload"}, "add --trust"),
        ({"nemesis": "kill,planted:Nemesis[duration=1]"}, "add --trust"),
        ({"datacenters": 0}, "0 datacenters"),
        ({"rate": -1}, "--rate: must be"),
        ({"command": ["splitbrain", "replay", "a.json"]}, "the command in its report"),
    ],
)
def test_a_run_that_cannot_be_repeated_gets_one_error(fields, complaint):
    _, directory = store_run(**fields)
    (directory / "planted.py").write_text("raise SystemExit('imported')")
    with pytest.raises(WrongOption, match=complaint):
        repeat()


def test_a_run_is_found_by_its_file_or_after_a_move():
    _, directory = store_run()
    for name in (f"{directory}/test.json", f"elsewhere/{directory}"):
        assert stored.find_run(name, "store") == directory.resolve()
    with pytest.raises(WrongOption, match="the directory of one run"):
        stored.find_run("store", "store")


def test_pytest_repeats_a_plan_whose_file_is_gone(tmp_path):
    def run(*words):
        done = sessions.run(str(ROOT / "harness/test_promises.py"), "-v", *words, cwd=tmp_path)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout, [*map(json.loads, Path("store/latest/history.jsonl").read_text().splitlines())]

    Path("cut.toml").write_text(
        '[[faults]]\nkind = "partition"\ntarget = "leader"\nstart = 1\nduration = 2\n'
    )
    printed, history = run(*LONG, "--nemesis=cut.toml", "--nodes=3", "--rate=5", "--time-limit=6")
    assert "[register-cut]" in printed
    Path("cut.toml").unlink()
    printed, repeated = run("--again=store/latest")
    assert "[register-partition-" in printed
    assert repeated == history


def test_the_run_of_a_plan_file_keeps_its_name():
    store_run(plan_file="gone/e.toml")
    options = parse_run_options(["--again=store/latest"])
    directory = stored.find_run(options.again, options.store)
    parsed = parse_options([])
    write_options(stored.add_options_of_run(options, directory), parsed)
    assert build_record(read_options(parsed)).name == "register-e"
    assert repeat("--nemesis=kill").plan_file is None
