"""The benchmark of replication bugs: its known bugs, and hunts that stop at a planted one."""

import argparse
import re
import sys
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest

from benchmarks.known_bugs.hunts import Hunt, HuntError
from benchmarks.known_bugs.programs import Program
from benchmarks.outages.report import FailedRun
from benchmarks.replication import __main__ as command
from benchmarks.replication.known import BUGS
from splitbrain.harness import registry
from splitbrain.harness.options import parse_run_options

BUG = replace(BUGS[0], name="split", keys=("lost-write",), faults=("pause", "partition"))


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_a_system_file_loads_and_has_no_hint(bug):
    path = bug.affected.original_file
    registry.create_system(str(path))
    assert tomllib.loads(path.read_text()).get("hunt", {}).keys() <= {"nodes"}
    parse_run_options([f"--system={path}", *bug.directed])
    (nemesis,) = (word.removeprefix("--nemesis=") for word in bug.directed if word.startswith("--nemesis="))
    assert nemesis.partition(":")[0] in bug.faults


@pytest.mark.parametrize(
    ("key", "kind", "victim", "nodes", "is_shown"),
    [
        ("lost-write", "pause", "n1", (), True),
        ("lost-write", "partition", None, (), True),
        ("lost-write", "kill", "n1", (), False),
        ("stale-read", "pause", "n1", (), False),
        ("lost-write", "pause", "db-2", ("db-1", "db-2"), True),
        ("lost-write", "pause", "api", ("db-1", "db-2"), False),
        ("lost-write", "kill", "db-2", ("db-1", "db-2"), False),
    ],
)
def test_a_find_needs_the_key_and_the_fault(key, kind, victim, nodes, is_shown):
    faults = frozenset([(kind, victim)] if victim else [])
    run = FailedRun(directory=Path(), keys=("diverged", key), faults=faults, kinds=frozenset([kind]))
    assert replace(BUG, nodes=nodes).is_shown_by(run) == is_shown


def test_a_selection_of_known_bugs_neither_loads_nor_names_the_others(tmp_path, monkeypatch, capsys):
    loaded, groups = [], {"known": BUGS, "unseen": [replace(BUG, name="secret")]}
    monkeypatch.setattr(command, "load_group", lambda group, work: loaded.append(group) or groups[group])

    def select(*names):
        return [bug.name for bug in command.select_bugs(argparse.ArgumentParser(), names, tmp_path)]

    assert select("ioredis", "known") == ["ioredis", "hazelcast-ids", "hazelcast-lock", "elasticsearch"]
    assert loaded == ["known"]
    assert select("unseen") == select("secret") == ["secret"]
    with pytest.raises(SystemExit):
        select("elastic")
    error = capsys.readouterr().err
    assert "there is no bug elastic; choose from known, " in error and "secret" not in error


def test_busy_processes_end_with_their_block():
    with command.keep_cores_busy(2) as processes:
        assert [process.poll() for process in processes] == [None, None]
    assert None not in [process.returncode for process in processes]


FAKE_HUNT = """
import signal, sys
from pathlib import Path
from splitbrain.harness import store
from splitbrain.harness.store import night, night_files
from tests.support.benchmark_hunts import write_trial

root = Path(sys.argv[-1].removeprefix("--store="))
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
record = night.NightRecord(
    started=store.format_current_time(),
    finished=store.format_current_time() if "--ends" in sys.argv else None,
    plan=night.PlanRecord(path=None, text=""),
    budget_seconds=300,
    versions={},
    entries=[write_trial(root, "kill@n1", "stuck"), write_trial(root, "pause@n1", "lost")],
    hunt=night.HuntRecord(options=[], seed=1),
)
night_files.create_night(root, record).close()
if not record.finished:
    signal.sigwait([signal.SIGINT])
"""


@pytest.fixture
def bugs(tmp_path, monkeypatch):
    """Return two bugs of one system. Its hunt shows only the first, and runs until it is interrupted."""
    monkeypatch.setattr("benchmarks.known_bugs.hunts.SPLITBRAIN", (sys.executable, "-c", FAKE_HUNT))
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[1]))
    monkeypatch.setattr(Program, "install", lambda self: None)
    return replace(BUG, keys=("queue:lost",)), replace(BUG, name="stuck", keys=("queue:stuck",))


def test_a_hunt_is_stopped_at_its_bug_and_its_store_is_not_used_again(bugs, tmp_path, capsys):
    command.run_pass(bugs[:1], tmp_path)
    output = capsys.readouterr().out
    assert re.match(r"split: found after \d+:\d\d, in .*\nFound: 1 of 1; ", output)
    hunt = Hunt(BUG.affected, tmp_path / BUG.affected.name, "5min")
    assert hunt.is_finished and hunt.read_record().finished is None
    with pytest.raises(HuntError, match="give another store"):
        command.run_pass(bugs[:1], tmp_path)


def test_a_hunt_goes_on_while_one_of_its_bugs_is_missing(bugs, tmp_path, capsys):
    command.run_pass(bugs, tmp_path, "--ends")
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith("split: found after ") and lines[1].startswith("stuck: NOT FOUND; ")
    assert lines[2].startswith("Found: 1 of 2; ")
    assert not list(tmp_path.glob("*.stopped"))
