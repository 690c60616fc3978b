"""Writing, collecting and bisecting entries, without a cluster."""

import pytest

from splitbrain.harness.campaigns.keeping.bisection import open_entry_of_bisection
from splitbrain.harness.campaigns.keeping.experiments import ScriptExperiment
from splitbrain.harness.campaigns.keeping.writing import add_route, write_entry
from splitbrain.harness.cli import main
from splitbrain.harness.reading.kept.entries import Route, read_entry
from splitbrain.harness.scenarios.scenario import Scenario
from tests.support.commands import PYTEST, require_programs, run

ROUTE = Route(("lost-write",), (("kill",),), (4, 5))
SCRIPT = ScriptExperiment(Scenario(workload="register", time_limit=1.0))


def write(project, name="lost", experiment=None, reason="x"):
    system = str(project.path / "tally.toml")
    return write_entry(project.path / "kept-failures" / name, reason, system, ROUTE, experiment)


def test_a_route_is_added_below_the_users_text(project):
    entry = write(project, reason=(reason := 'a "b"\n\\c \x7f 🐛'))
    file = entry.directory / "failure.toml"
    file.write_bytes(edited := file.read_bytes().replace(b"\n", b"\r\n") + b"# my note")
    add_route(entry.directory, "two\nlines", Route(("stale-read",), (("pause",),), (1, 2)), SCRIPT)
    entry = read_entry(entry.directory)
    assert file.read_bytes().startswith(edited) and entry.reason == reason
    assert entry.needs == (("kill",), ("pause",))
    assert entry.routes[0].file is None and entry.routes[1].file.exists()


def test_an_interrupted_write_leaves_nothing(project):
    class Interrupted(ScriptExperiment):
        def write(self, file, repeats):
            file.write_text("{")
            raise KeyboardInterrupt

    entry, before = write(project), sorted(project.path.rglob("*"))
    with pytest.raises(KeyboardInterrupt):
        write(project, "other", Interrupted(SCRIPT.spec))
    with pytest.raises(KeyboardInterrupt):
        add_route(entry.directory, "", ROUTE, Interrupted(SCRIPT.spec))
    assert sorted(project.path.rglob("*")) == before and read_entry(entry.directory) == entry


def test_pytest_runs_the_entries_only_if_asked_and_passes_none_without_a_script(project):
    for name in ("open", "fixed"):
        write(project, name)
    project.declare_fixed("fixed")
    (project.path / "test_own.py").write_text("import sys\ndef test_own(): assert 'numpy' not in sys.modules")
    assert "1 passed, 2 skipped" in run(PYTEST, project.path).stdout
    assert "1 failed, 1 xfailed" in project.pytest()


def test_a_bisection_has_the_entry_in_commits_that_lack_it(project):
    require_programs("git")
    project.git("init")
    for subject in "abc":
        project.commit(subject)
    entry = write(project, experiment=SCRIPT)
    project.commit("Keep")
    project.git("bisect", "start", "HEAD", "HEAD~3")
    assert not entry.directory.exists()
    with open_entry_of_bisection(entry.directory) as copy:
        assert read_entry(copy).system == entry.system and (copy / "script.json").exists()
    assert not project.git("status", "--porcelain")


@pytest.mark.parametrize(
    ("command", "code", "message"),
    [
        ("keep .", 64, "--reason="),
        ("keep . --reason=x", 64, "it is no run"),
        ("keep . --reason=x --name=../x", 64, "letters"),
        ("replay --bisect kept-failures/typo", 128, "no kept failure"),
        ("replay --bisect --typo kept-failures/lost", 128, "--typo"),
        ("replay --bisect kept-failures/lost", 125, "cannot be run"),
    ],
)
def test_a_mistake_is_explained_and_is_no_bad_commit(project, monkeypatch, capsys, command, code, message):
    write(project, experiment=SCRIPT)
    monkeypatch.chdir(project.path)
    assert main(command.split()) == code
    assert message in "".join(capsys.readouterr())
