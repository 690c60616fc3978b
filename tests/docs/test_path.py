"""The files and commands of the manual's main path work, from the README to every night."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import store
from tests.support.commands import replace_in
from tests.support.privileges import require_fuse

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
EXAMPLES = DOCS / "examples" / "own-program"
README = ROOT / "README.md"
OWN_STORE = DOCS / "tutorials" / "own-program.md"
ETCD = DOCS / "examples" / "etcd"
APPLICATION = DOCS / "tutorials" / "application.md"
EVERY_NIGHT = DOCS / "tutorials" / "every-night.md"


def needs(*programs):
    return pytest.mark.skipif(
        not all(map(shutil.which, programs)), reason=f"it needs {' and '.join(programs)}"
    )


NEEDS_THE_APPLICATION = needs("pg_config", "psql", "redis-server")


def list_blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.M | re.S)


def read_outcome(directory):
    return store.read_results(directory / "store" / "latest").outcome


def run(commands, directory, exit_code=0):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["sh", "-ec", commands],
        cwd=directory,
        env={**os.environ, "PATH": path},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout


def test_the_tutorials_show_whole_example_files_and_link_the_others():
    assert list_blocks(APPLICATION, "toml")[0] == (EXAMPLES / "app.toml").read_text()
    assert list_blocks(EVERY_NIGHT, "toml") == [(one / "night.toml").read_text() for one in (EXAMPLES, ETCD)]
    linked = re.findall(r"\(\.\./examples/own-program/(.+?)\)", APPLICATION.read_text())
    files = {file.name for file in EXAMPLES.iterdir() if file.suffix in (".toml", ".py")}
    assert files == {"app.toml", "night.toml", *linked}


def test_the_first_tutorial_shows_its_files_and_has_five_tests():
    assert list_blocks(OWN_STORE, "toml") == [(ETCD / "etcd.toml").read_text()]
    assert list_blocks(OWN_STORE, "python") == [tests := (ETCD / "test_etcd.py").read_text()]
    assert tests.count("\ndef test_") == 5


@pytest.fixture
def store_project(tmp_path, real_processes):
    shutil.copytree(ETCD, tmp_path, dirs_exist_ok=True)
    return tmp_path


@needs("etcd", "etcdctl")
def test_the_store_of_the_first_tutorial_passes_its_five_tests(store_project):
    _, tests, _ = list_blocks(OWN_STORE, "sh")
    assert " 5 passed" in run(tests, store_project)


@pytest.mark.nightly
@needs("etcd", "etcdctl")
def test_the_night_of_the_tutorial_runs_those_tests(store_project):
    file = store_project / "night.toml"
    file.write_text(file.read_text().partition("[[hunts]]")[0])
    assert "All 5 runs were valid" in run("splitbrain night night.toml", store_project)


@pytest.mark.nightly
@needs("etcd", "etcdctl")
def test_the_first_of_those_tests_fails_if_any_member_serves_reads(store_project):
    replace_in(store_project / "test_etcd.py", '"range")', '"range", serializable=True)')
    assert "Stale read" in run("pytest test_etcd.py -k isolated", store_project, 1)


@pytest.mark.nightly
@pytest.mark.timeout(900)
@needs("etcd", "etcdctl")
def test_the_store_of_the_first_tutorial_passes_a_run_and_a_hunt(store_project):
    test, _, hunt = list_blocks(OWN_STORE, "sh")
    run(test, store_project)
    assert read_outcome(store_project) == "valid"
    assert "passed" in run(hunt.replace("10min", "3min"), store_project)


@needs("etcd")
@pytest.mark.usefixtures("real_processes")
def test_the_system_file_of_the_readme_is_valid(tmp_path):
    (system_file,) = list_blocks(README, "toml")
    (tmp_path / "etcd.toml").write_text(system_file)
    run(re.search(r"splitbrain test --system=etcd\.toml.*", README.read_text())[0], tmp_path)
    assert read_outcome(tmp_path) == "valid"


@pytest.mark.parametrize(
    "file",
    [
        pytest.param("redis.toml", marks=needs("redis-server")),
        pytest.param("app.toml", marks=[pytest.mark.nightly, NEEDS_THE_APPLICATION]),
        pytest.param("http.toml", marks=[pytest.mark.nightly, needs("node")]),
        pytest.param("cluster.toml", marks=[pytest.mark.nightly, needs("redis-server")]),
    ],
)
@pytest.mark.usefixtures("real_processes")
def test_an_example_is_valid_without_faults(file, tmp_path):
    test, _ = list_blocks(APPLICATION, "sh")
    shutil.copytree(EXAMPLES, tmp_path, dirs_exist_ok=True)
    if file == "http.toml":
        run("splitbrain init command", tmp_path)
    run(test.replace("app.toml", file), tmp_path)
    assert read_outcome(tmp_path) == "valid"


@pytest.mark.nightly
@NEEDS_THE_APPLICATION
@pytest.mark.usefixtures("real_processes")
def test_the_application_loses_a_job_when_its_database_crashes(tmp_path):
    shutil.copytree(EXAMPLES, tmp_path, dirs_exist_ok=True)
    with (tmp_path / "app.toml").open("a") as file:
        file.write('\n[checks]\nwithin = "5s"\n')  # by default, missing work is awaited for minutes
    faults = "'--nemesis=kill:db[every=6 duration=2]'"
    output = run(f"splitbrain test --system=app.toml {faults} --rate=20 --time-limit=20", tmp_path, 1)
    assert read_outcome(tmp_path) == "invalid"
    assert "The check “shipped” lacks" in output


@pytest.mark.nightly
@pytest.mark.timeout(1200)
@needs("redis-server", "git")
@pytest.mark.usefixtures("real_processes")
def test_a_kept_failure_leaves_the_night_green_until_its_fix_is_proved(tmp_path):
    hunt, keep, commit, night, fix = list_blocks(EVERY_NIGHT, "sh")
    project, clone = tmp_path / "project", tmp_path / "clone"
    shutil.copytree(EXAMPLES, project)
    run("git init -q; git config user.name test; git config user.email test@localhost", project)

    failed_run = re.search(r"keep: +splitbrain keep (\S+)", run(hunt, project, 1))[1]
    assert "needs:   kill\n" in run(keep.replace("RUN", failed_run), project)
    run(f"{commit}git clone -q . ../clone", project)
    shutil.rmtree(project)

    assert "OPEN: lost-orders" in run(night, clone)
    without_the_fix = fix.partition("\n")[2]
    assert "The failure returned" in run(without_the_fix, clone, 1)
    assert "chance is unlikely to explain that" in run(fix, clone)


@pytest.mark.nightly
@needs("redis-server")
@pytest.mark.usefixtures("real_processes")
def test_the_promise_for_redis_permits_what_a_kill_loses_during_a_slow_sync(tmp_path):
    require_fuse()
    (promise,) = list_blocks(DOCS / "judgement.md", "toml")
    system = (EXAMPLES / "redis.toml").read_text()
    (tmp_path / "redis.toml").write_text(
        re.sub(r"survives = .*", promise.replace(".set", ".invariant"), system)
    )
    (tmp_path / "redis.conf").write_text("protected-mode no\nappendonly yes\n")
    faults = "disk:stalled[start=1 duration=6 times=1],kill[start=3.5 duration=1 times=1]"
    run(f"splitbrain test --system=redis.toml --rate=15 --time-limit=9 '--nemesis={faults}'", tmp_path)
    assert read_outcome(tmp_path) == "allowed"
