"""Every command takes a fault plan's file, and reports its mistakes by line before any node starts."""

from pathlib import Path

import pytest

from splitbrain import ROOT
from splitbrain.harness import store
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.cli import main
from splitbrain.harness.store import night_files
from tests.support import sessions

PLAN = '[[faults]]\nkind = "partition"\ntarget = "leader"\nstart = 1\nduration = 2\n'
TEXT = "partition:leader[start=1 duration=2]"
FILE = Path("plans/cut.toml")
SMALL = ["--workload=register", "--nodes=3", "--rate=5", "--time-limit=6"]
COMMANDS = {
    "sweep": ["sweep", "--seeds=1", "--jobs=1", f"--nemesis={FILE}"],
    "shrink": ["shrink", "1", f"--nemesis={FILE}"],
    "hunt": ["hunt", "--world=sim", "--trials=1", "--seed=1", "--jobs=1", f"--nemesis={FILE}"],
    "runs": ["night", "plans/runs.toml", "--seed=1", "--jobs=1"],
    "hunts": ["night", "plans/hunts.toml"],
}
MISTAKES = {"syntax": PLAN.replace("target", "tagret"), "node": PLAN.replace("leader", "n4")}


@pytest.fixture(autouse=True)
def _with_plans(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    FILE.parent.mkdir()
    FILE.write_text(PLAN)
    for table in ("runs", "hunts"):
        FILE.with_stem(table).write_text(f'[[{table}]]\nworld = "sim"\nnemesis = "cut.toml"\n')


@pytest.mark.parametrize("command", ["sweep", "hunt", "runs"])
def test_a_plan_runs(command, capsys):
    assert main([*COMMANDS[command], *SMALL]) == 0
    if command == "sweep":
        assert "partition" in capsys.readouterr().out
    else:
        (record,) = map(night_files.read, night_files.list_nights(Path("store")))
        assert [(entry.nemesis, entry.state) for entry in record.entries] == [(TEXT, "done")]
        assert record.hunt is None or f"--nemesis={TEXT}" in record.hunt.options


def test_the_command_line_of_a_night_is_relative_to_the_current_directory():
    for given in ([], [f"--nemesis={FILE}"]):
        (hunt,) = plan.read(FILE.with_stem("hunts"), given, seed=1).hunts
        assert f"--nemesis={TEXT}" in hunt.options


def test_a_night_skips_a_plan_that_only_this_world_cannot_run():
    FILE.write_text('[[faults]]\nkind = "syscall"\ntarget = "n2"\nstart = 20\nduration = 2\n')
    (entry,) = plan.read(FILE.with_stem("runs"), ["--workload=set"], seed=1).entries
    assert entry.state == "skipped" and entry.reason.startswith(f"{FILE}:2: ")


@pytest.mark.parametrize("mistake", MISTAKES)
@pytest.mark.parametrize("command", [*COMMANDS, "pytest"])
def test_a_mistake_gets_its_line(command, mistake, tmp_path, capsys):
    FILE.write_text(MISTAKES[mistake])
    if command == "pytest":
        suite = str(ROOT / "harness/test_promises.py")
        done = sessions.run(suite, "--world=sim", f"--nemesis={FILE}", *SMALL, cwd=tmp_path)
        assert done.returncode == pytest.ExitCode.USAGE_ERROR
        (error,) = done.stderr.strip().splitlines()
    else:
        assert main([*COMMANDS[command], *SMALL]) == 64
        (error,) = capsys.readouterr().err.splitlines()
    assert f"{FILE}:3: " in error
    assert not store.list_runs(Path("store"))


def test_a_plans_text_reaches_the_terminal_escaped(tmp_path):
    FILE.write_text('[[faults]]\nkind="pause"\nduration=0.5\ntimeout=1\nat={log="\\u001b]0;title\\u0007"}\n')
    suite = str(ROOT / "harness/test_promises.py")
    done = sessions.run(suite, "--world=sim", f"--nemesis={FILE}", *SMALL, cwd=tmp_path)
    assert "The moment never came: log:\\x1b]0;title\\x07" in done.stdout
    assert "\x1b]" not in done.stdout + done.stderr
