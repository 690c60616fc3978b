"""splitbrain changes only files that it made, and a new store is invisible to git and pytest."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.options import list_non_default_arguments, parse_run_options
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index import digests, nights
from splitbrain.harness.store import marking, ownership, places
from splitbrain.harness.store.location import find_default_store

RELEASES = Path(__file__).parent / "releases"
RUNS = {
    "ba1630d": RELEASES / "ba1630d/stale-run",
    "d0c180e": RELEASES.parents[1] / "execution/stored/replay-d0c180e",
    "2eba0c2": RELEASES / "2eba0c2/runs/append",
    "1ef762c": RELEASES / "1ef762c/runs/plan",
    "3d3b6103": RELEASES / "3d3b6103/stores/hunt/invariant-none/20261231T233349",
    "ca1da9bf": RELEASES / "ca1da9bf/stores/hunt/invariant-none/20270102T115049",
    "cd88f789": RELEASES / "cd88f789/stores/hunt/invariant-none/20270104T143719",
}
STORE, OTHER = Path("store"), Path("splitbrain-store")
STAMP = "20200101T000000"
SMALL = ["--system=memory", "--workload=set", "--nodes=3", "--rate=400", "--time-limit=1", "--seed=1"]
NIGHT = 'budget = "1h"\n[[runs]]\nworld = "sim"\nworkload = "set"\nnodes = 3\ntime-limit = 2\n'

pytestmark = pytest.mark.usefixtures("repository")


@pytest.fixture
def repository(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run(["git", "init", "-q"], check=True)


def plant(root, *names, text='{"format": 99, "name": "mine"}\n'):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return [root / name for name in names]


def identify(paths):
    return {path: (path.read_bytes(), path.lstat().st_ino, path.lstat().st_mtime_ns) for path in paths}


def add_run(root):
    run = store.create_run_directory(root, "set-none")
    return shutil.copytree(RUNS["ca1da9bf"], run, dirs_exist_ok=True)


def list_untracked():
    output = subprocess.check_output(["git", "ls-files", "-z", "--others", "--exclude-standard"], text=True)
    return {Path(name) for name in output.split("\0") if name}


def run_module(*words):
    command = [sys.executable, "-B", "-m", *words]
    done = subprocess.run(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    return done.returncode, done.stdout


def plant_every_name():
    in_run = [name.replace("[a-z0-9_]", "a").replace("[0-9]", "1") for name in ownership.RUN_FILES]
    in_night = [*ownership.NIGHT_FILES, *ownership.PAGES, "output/1.txt", "hunts/00001/night.json"]
    runs = ["testdata/basic", f"set-none/{STAMP}", f"kept/set-none/{STAMP}", f"kept/keep-abcdefgh/a/{STAMP}"]
    planted = plant(
        STORE,
        *ownership.PAGES,
        *(ownership.MARKER, ".gitignore", "runs.jsonl", "survey.json", "survey.md", "latest", "lock"),
        *(".index.html.1", ".latest.1", ".image-abcdefgh/image", "kept/latest", "kept/keep-12345678/lock"),
        *("nights/latest", "places/lock", places.get_table_path(Path(), "memory", "memory")),
        *(f"{run}/{name}" for run in runs for name in (*in_run, "test_regression.py", "issues/a/issue.md")),
        *(f"nights/{night}/{name}" for night in (STAMP, "first") for name in in_night),
    )
    (link := STORE / "set-none/latest").symlink_to("../lock")
    return [*planted, link]


@pytest.mark.parametrize("root", [STORE, pytest.param(OTHER, marks=pytest.mark.nightly)], ids=str)
def test_no_command_changes_a_foreign_file(root):
    planted = [*plant_every_name(), *plant(Path(), "night.toml", text=NIGHT)]
    before = identify(planted)
    option, argument = (["--store=store"], ["store"]) if root == STORE else ([], [])
    notice = "store/index.html was not written" if root == STORE else "the results are in splitbrain-store/"
    for words in (
        ["test", *SMALL, *option],
        ["hunt", *SMALL, "--nemesis=pause", "--trials=1", "--jobs=1", *option],
        ["night", "night.toml", "--jobs=1", *option],
        ["index", *argument],
    ):
        code, output = run_module("splitbrain.harness.cli", *words)
        assert code in ((0, 2) if words[0] == "hunt" else (0,)), output  # one trial may leave faults untried
        assert notice in output
        assert "no index" not in output
        assert identify(planted) == before
    assert len(digests.read(root)) == len(store.list_runs(root)) >= 3
    assert not nights.read_store(root).unjudged
    assert list_untracked() >= set(planted)
    for words in (["--keep=1"], ["--max-size=1kB"], [], ["--all"]):
        assert main(["clean", *words, *argument]) == 0
        assert identify(planted) == before
    assert list_untracked() == set(planted)
    assert not [*OTHER.glob("*/")]


@pytest.mark.parametrize("release", RUNS)
def test_a_store_of_a_release_goes_on_beside_a_projects_files(release):
    run = shutil.copytree(RUNS[release], STORE / "set-none" / STAMP)
    before = identify(plant(STORE, "server.py", "testdata/basic/test.json"))
    assert find_default_store() == STORE
    assert main(["index"]) == 0
    assert store.list_runs(STORE) == [run]
    assert main(["clean"]) == 0
    assert not run.exists()
    assert find_default_store() == STORE
    assert identify(before) == before
    assert list_untracked() >= set(before)


@pytest.mark.parametrize("name", ["runs.jsonl", "night.json", "verdicts.json", "test.json", "places/*"])
def test_the_files_of_all_releases_are_recognised(name):
    assert {ownership.is_own_file(path) for path in RELEASES.rglob(name)} == {True}


@pytest.mark.parametrize("name", ownership.PAGES)
def test_an_unsigned_page_of_a_release_is_replaced(name):
    add_run(STORE)
    index.update(STORE)
    page = STORE / name
    page.write_text(page.read_text().rpartition("\n<!--")[0])
    index.update(STORE)
    assert ownership.SIGNATURE in page.read_text()


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("summary.md", "### ✅ Release checklist\n"),
        ("index.html", '<!doctype html>\n<html lang="en">\n<title>splitbrain</title>'),
        ("junit.xml", '<?xml version="1.0"?>\n<testsuites>\n  <testsuite name="pytest" />'),
        ("runs.jsonl", '{"run": "first", "night": true}\n'),
    ],
)
def test_a_similar_file_in_a_marked_store_is_foreign(name, text):
    add_run(STORE)
    index.update(STORE)
    before = identify(plant(STORE, name, text=text))
    assert main(["index"]) == main(["clean", "--all"]) == 0
    assert identify(before) == before


@pytest.mark.parametrize("name", ["store", "store/__init__.py", "store/a/b/test.json", "store/index.html"])
def test_the_default_store_avoids_a_projects_files_and_then_stays(name):
    plant(Path(), name, text="")
    assert parse_run_options([]).store == str(OTHER)
    assert list_non_default_arguments(parse_run_options([])) == []
    assert list_non_default_arguments(parse_run_options(["--store=store"])) == ["--store=store"]
    assert main(["clean"]) == 0
    add_run(OTHER)
    if STORE.is_dir():
        add_run(STORE)
    assert find_default_store() == OTHER


OUTPUTS = [
    "job.log",
    "job.log.1",
    "stdout",
    "README.md",
    "README.rst",
    "result.json",
    "junit.xml",
    "logs/a.txt",
    ".env",
    "old.tar.gz",
]


@pytest.mark.parametrize("name", OUTPUTS)
@pytest.mark.parametrize("text", ["", "mine\n"])
def test_logs_results_and_a_readme_leave_the_store_where_it_is(name, text):
    before = identify(plant(STORE, name, text=text))
    assert find_default_store() == STORE
    add_run(STORE)
    assert main(["index"]) == 0
    assert (STORE / "latest/verdicts.json").exists()
    assert main(["clean", "--all"]) == 0
    assert identify(before) == before


def test_an_index_before_the_first_run_does_not_displace_the_summaries_beside_a_log():
    plant(STORE, "job.log")
    with digests.open_locked_summary_file(STORE):
        pass
    add_run(STORE)
    assert main(["index"]) == 0
    assert [file.name for file in STORE.glob("*.jsonl")] == ["runs.jsonl"]
    assert digests.read(STORE)


@pytest.mark.parametrize(
    "name", ["store/a.go", "store/logs/log.py", "store/Makefile", "splitbrain-store/.keep"]
)
def test_a_source_file_or_an_existing_alternative_moves_a_store_with_logs(name):
    plant(STORE, *OUTPUTS)
    plant(Path(), name)
    assert find_default_store() == OTHER


def test_a_run_is_hidden_from_old_versions_of_pytest_until_it_is_cleaned():
    marking.hide_from_pytest(run := add_run(STORE))
    assert (run / "bin/activate").is_file()
    assert main(["clean"]) == 0
    assert not run.exists()


def test_a_projects_own_link_to_a_dated_directory_stays():
    plant(STORE, f"dumps/{STAMP}/a.sql")
    (STORE / "latest").symlink_to(f"dumps/{STAMP}")
    (STORE / "dumps/latest").symlink_to(STAMP)
    add_run(STORE)
    assert main(["clean", "store"]) == 0
    assert (STORE / "latest/a.sql").samefile(STORE / "dumps/latest/a.sql")


def test_a_link_that_became_a_text_file_is_replaced():
    shutil.copytree(RUNS["ba1630d"], STORE / "set-none" / STAMP)
    plant(STORE, "latest", text=f"set-none/{STAMP}")
    assert add_run(STORE).samefile(STORE / "latest")


def test_the_alternative_may_be_taken_too():
    plant(Path(), "store/a.go", "splitbrain-store/a.go")
    assert find_default_store() == Path("splitbrain-store-2")


@pytest.mark.parametrize("command", ["hunt", "night"])
def test_resume_looks_in_the_same_default_store(command, capsys):
    plant(STORE, "server.py")
    assert main([command, "--resume"]) == 64
    assert f"there is no {command} in splitbrain-store" in capsys.readouterr().err


def test_a_directory_with_only_hidden_files_is_used():
    planted = plant(STORE, ".gitkeep", ".gitignore", text="")
    add_run(find_default_store())
    assert len(store.list_runs(STORE)) == 1
    assert not [path for path in list_untracked() if "set-none" in path.parts]
    assert [path.read_text() for path in planted] == ["", ""]


@pytest.mark.parametrize("earlier", [[], ["index.html", "my site/latest/a.md", f"dumps/{STAMP}/a.sql"]])
def test_git_sees_exactly_the_foreign_files(earlier):
    planted = plant(STORE, *earlier)
    add_run(STORE)
    add_run(STORE / "kept")
    with places.edit_table(places.get_table_path(STORE, "memory", "memory")):
        index.update(STORE)
    planted += plant(STORE, "later.py")
    assert list_untracked() == set(planted)


def test_a_store_works_after_an_artifact_has_dropped_hidden_files_and_links():
    add_run(Path("uploaded"))
    index.update(Path("uploaded"))
    shutil.copytree("uploaded", STORE, ignore=shutil.ignore_patterns(".*"))
    add_run(find_default_store())
    assert main(["index"]) == 0
    assert len(digests.read(STORE)) == len(store.list_runs(STORE)) == 2
    assert not list_untracked()
    assert (STORE / "latest").resolve() == store.list_runs(STORE)[0].resolve()


@pytest.mark.parametrize(
    ("words", "has_plugin", "passed"),
    [([], True, 1), ([], False, 1), (["store/latest/test_regression.py"], True, 2), (["store"], True, 3)],
)
def test_pytest_collects_from_a_run_only_what_is_named(words, has_plugin, passed, monkeypatch):
    plant(STORE, "test_project.py", text="def test_own(): pass")
    run = add_run(STORE)
    plant(run, "test_regression.py", text="def test_a(): pass\ndef test_b(): pass")
    if words or not has_plugin:  # the plugin also skips the runs of releases, which lack this
        marking.hide_from_pytest(run)
    monkeypatch.setitem(os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    plugin = ["-p", "splitbrain._autoload"] if has_plugin else []
    code, output = run_module("pytest", "-q", *plugin, *words)
    assert code == 0, output
    assert f"\n{passed} passed" in output
