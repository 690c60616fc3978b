import json
import subprocess

import pytest

from splitbrain.harness import cli
from splitbrain.harness.cli import main
from splitbrain.harness.options import WrongOption, get_option_value, parse_options
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.commands import SPLITBRAIN, run


@pytest.mark.parametrize(
    ("text", "seconds"), [("90", 90), ("90s", 90), ("1min30s", 90), ("250ms", 0.25), ("1e2", 100)]
)
def test_a_time_may_have_units(text, seconds):
    for name in ("time-limit", "interval", "fault-duration", "op-timeout"):
        assert get_option_value(parse_options([f"--{name}={text}"]), name) == seconds


@pytest.mark.parametrize("text", ["0s", "-1s", "9 days", "s", "nan", "inf"])
def test_a_wrong_time_is_refused(text):
    with pytest.raises(WrongOption, match="or a time like 90s"):
        parse_options([f"--time-limit={text}"])


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--nemesys=kill", "--nemesys: did you mean --nemesis?"),
        (
            "--time-limit=soon",
            "--time-limit: must be a number above 0, or a time like 90s or 2min, not 'soon'",
        ),
        (
            "--image=compose.yaml",
            "--image=compose.yaml: this looks like a Compose file; use --compose=compose.yaml",
        ),
        ("--system=gone.toml", "gone.toml: No such file or directory; `splitbrain init` writes an example"),
    ],
)
def test_a_usage_error_is_one_line(tmp_path, option, message):
    done = run([*SPLITBRAIN, "test", option], tmp_path)
    assert (done.returncode, done.stdout, done.stderr) == (4, "", f"splitbrain test: {message}\n")


def test_init_overwrites_nothing(tmp_path, capsys):
    (tmp_path / "store.toml").write_text("mine")
    assert main(["init", "compose", str(tmp_path)]) == 64
    assert "store.toml exists" in capsys.readouterr().err
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("store.toml", "mine")]


def test_doctor_names_what_is_missing_and_the_remedy(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/socket")
    done = run([*SPLITBRAIN, "doctor", "--json"], tmp_path)
    found = json.loads(done.stdout)
    assert "start it" in found["worlds"]["docker"]["problem"]
    assert found["worlds"]["sim"]["faults"]["partition"] is None
    assert found["worlds"]["sim"]["faults"]["syscall"] is not None
    assert found["systems"]["proconsul"] is None
    assert not {"world kubernetes: works", "world ssh: works"} & {*done.stderr.splitlines()}
    for world in (found["worlds"][name] for name in ("kubernetes", "ssh")):
        assert world["problem"] or " was tried" in world["untried"]
    assert "world docker: missing: no Docker engine answers" in done.stderr


def test_doctor_prints_a_problem_of_several_lines_as_lines(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/socket")
    monkeypatch.setattr(Netns, "find_setup_problem", lambda self: "no libnftables\nWorlds that remain: sim")
    assert cli.main(["doctor"]) == 0
    assert "world netns: missing: no libnftables\nWorlds that remain: sim\n" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("hu", "hunt"),
        ("test --comp", "--compose"),
        ("hunt --system zoo", "zookeeper"),
        ("test --nemesis = part", "partition"),
    ],
)
def test_bash_completes(capsys, words, expected):
    assert main(["completion", "bash"]) == 0
    use = (
        f"COMP_WORDS=(splitbrain {words}); COMP_CWORD={len(words.split())}; _splitbrain; echo "
        f'"${{COMPREPLY[@]}}"'
    )
    done = subprocess.run(
        ["bash"], input=f"{capsys.readouterr().out}\n{use}", capture_output=True, text=True, check=True
    )
    assert done.stdout.split() == [expected]


def test_a_night_prints_its_runs_as_json(tmp_path):
    plan = (
        '[[runs]]\nsystem = "memory"\nworkload = ["register", "stream"]\ntime-limit = '
        '"300ms"\nassertions = false'
    )
    (tmp_path / "plan.toml").write_text(plan)
    found = json.loads(run([*SPLITBRAIN, "night", "--json", "plan.toml"], tmp_path).stdout)
    assert [one["outcome"] for one in found["runs"]] == ["valid"]
    assert [(one["workload"], one["state"]) for one in found["unfinished"]] == [("stream", "skipped")]


def test_doctor_refuses_an_empty_system_file(tmp_path):
    (tmp_path / "empty.toml").touch()
    done = subprocess.run(
        [*SPLITBRAIN, "doctor", "--system=empty.toml"], cwd=tmp_path, capture_output=True, text=True
    )
    assert done.returncode == 64
    assert "empty.toml: it needs a `command`" in done.stderr
