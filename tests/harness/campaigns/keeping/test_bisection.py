"""A bisection of commits that are older than the system file."""

import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.campaigns.keeping.bisection import open_entry_of_bisection
from splitbrain.harness.campaigns.keeping.writing import write_entry
from splitbrain.harness.cli import main
from splitbrain.harness.reading.kept.entries import Route, read_entry
from tests.support import tally
from tests.support.commands import SPLITBRAIN, build_environment, replace_in, require_programs

OLD = {"server.py": "import engine", "engine.py": "OLD = True", "library.py": "def call(): ..."}
CLIENT = """
import json, sys
from connection import request
print(json.dumps({"functions": ["add", "read_counter_value"]}), flush=True)
for line in sys.stdin:
    call = json.loads(line)
    try:
        result = {"type": "ok", "value": request(call)}
    except Exception as error:
        result = {"type": "info", "error": str(error)}
    print(json.dumps({"id": call["id"], **result}), flush=True)
"""
CONNECTION = """
from http.client import HTTPConnection
def request(call):
    connection = HTTPConnection(call["address"], 8080, timeout=2)
    method = "POST" if call["f"] == "add" else "GET"
    connection.request(method, f"/{call['key']}", str(call.get("amount", "")))
    return int(connection.getresponse().read() or 0)
"""


@pytest.fixture
def repository(project):
    require_programs("git")
    (project.path / "tally.toml").unlink()
    project.git("init")
    return project


def commit_files(repository, files):
    for name, text in files.items():
        (path := repository.path / name).parent.mkdir(parents=True, exist_ok=True)
        path.unlink() if text is None else path.write_text(text)
    repository.commit("Change")


def start_bisection(repository, files, system="app.toml"):
    for _ in range(3):
        commit_files(repository, OLD)
    file = repository.path / system
    route = Route(("lost-write",), (("kill",),))
    entry = write_entry(file.parent / "kept-failures" / "lost", "x", str(file), route, None)
    commit_files(repository, {"engine.py": "OLD = False", **files})
    repository.git("bisect", "start", "HEAD", "HEAD~3")
    return entry.directory


@pytest.mark.parametrize(
    ("command", "borrowed", "withheld"),
    [
        (
            "python3 server.py",
            {"client.py": "import helper, engine", "helper.py": "A = 1"},
            {"other.py": "B = 1"},
        ),
        ("python3 new.py", {"client.py": "import new"}, {"new.py": "A = 1"}),
        ("python3 -m new", {"client.py": "import part"}, {"new.py": "import part", "part.py": "A = 1"}),
        ("python3 client.py --serve", {}, {"client.py": "A = 1"}),
        (
            "python3 server.py",
            {"client.py": "import moved"},
            {"moved.py": OLD["library.py"], "library.py": None},
        ),
        ("sh {here}/start.sh", {"start.sh": "python3 $1/server.py $1/a.conf", "a.conf": "a=1"}, {}),
        ("sh {here}/serve.sh", {}, {"serve.sh": "nc -l 80"}),
    ],
)
def test_only_the_tests_own_files_come_from_the_newer_commit(repository, command, borrowed, withheld):
    system = f'command = "{command}"\nclient = "python3 client.py"'
    directory = start_bisection(repository, {"app.toml": system, **borrowed, **withheld})
    with open_entry_of_bisection(directory) as copy:
        mirror = Path(read_entry(copy).system).parent
        added = {path.name for path in mirror.iterdir() if not (repository.path / path.name).exists()}
        assert added == {"app.toml", copy.parent.name, *borrowed}
        assert (mirror / "engine.py").read_text() == OLD["engine.py"]
        assert not repository.git("status", "--porcelain", "--ignored")
    assert not mirror.exists() and not repository.git("status", "--porcelain", "--ignored")


def test_a_project_in_a_new_directory_gets_real_files_for_its_containers(repository):
    files = {"a/b/app.toml": 'compose = "."', "a/b/compose.yaml": "services: {}", "Dockerfile": "FROM x"}
    directory = start_bisection(repository, files, "a/b/app.toml")
    (repository.path / "built").write_text("by make")
    with open_entry_of_bisection(directory) as copy:
        mirror = Path(read_entry(copy).system).parents[2]
        assert all((mirror / name).resolve(strict=True) == mirror / name for name in (*files, "built"))
    assert not (repository.path / "a").exists()


def test_a_system_file_that_no_commit_has_stops_git(repository, capsys):
    assert main(["replay", "--trust", "--bisect", str(start_bisection(repository, {}))]) == 128
    assert "app.toml is neither here nor in" in capsys.readouterr().err


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_git_finds_a_bug_that_is_older_than_the_system_file_and_its_client(repository):
    for number in range(5):
        repository.plant(FORGETS_AT_RESTART=int(number >= 2))
        repository.commit(f"Change {number}")
    system = tally.SYSTEM_FILE.partition("[http]")[0] + 'client = "python3 -B tests/client.py"'
    commit_files(
        repository, {"tally.toml": system, "tests/client.py": CLIENT, "tests/connection.py": CONNECTION}
    )
    assert repository.test("kill[start=1.5 duration=0.2 times=1]")["outcome"] == "invalid"
    repository.keep("--reason=x", "--name=lost", "--runs=1", "--jobs=1")
    replace_in(repository.path / "kept-failures/lost/failure.toml", "[1, 1]", "[100, 100]")
    repository.commit("Keep the failure")
    repository.git("bisect", "start", "HEAD", "HEAD~6")
    step = [*SPLITBRAIN, "replay", "--trust", "--bisect", "kept-failures/lost"]
    subprocess.run(["git", "bisect", "run", *step], cwd=repository.path, env=build_environment(), check=True)
    assert repository.git("log", "-1", "--format=%s", "refs/bisect/bad") == "Change 2\n"
    assert not repository.git("status", "--porcelain")
