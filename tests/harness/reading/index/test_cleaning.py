"""`splitbrain clean` covers all that commands write, and bounds a store's size."""

import json
import os
import shutil
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.campaigns.shrinking.script_formatting import format_script_as_pytest_test
from splitbrain.harness.cli import main
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index import digests
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.scenarios.formatting import format_as_pytest_test
from splitbrain.harness.store import marking, night_files, ownership, paths

HUNT = Path(__file__).parents[2] / "store/releases/ca1da9bf/stores/hunt"
RUN = HUNT / "invariant-none/20270102T115049"


def copy_run(root, day=1, log_bytes=0):
    run = shutil.copytree(RUN, root / "set-none" / f"202601{day:02}T000000")
    (run / "nodes/n1").mkdir(parents=True, exist_ok=True)
    (run / "nodes/n1/data").write_bytes(bytes(log_bytes))
    return run


def clean(root, *words):
    assert main(["clean", *words, str(root)]) == 0


def count_bytes(root):
    return sum(path.lstat().st_size for path in root.rglob("*") if path.is_file())


def test_proofs_and_the_leftovers_of_a_kill_are_deleted(tmp_path):
    killed = tmp_path / "kept/keep-a1b2c3d4"
    for root in (tmp_path / "kept", killed):
        shutil.copytree(RUN, store.create_run_directory(root, "set-none"), dirs_exist_ok=True)
    (killed / "lock").touch()
    (tmp_path / "kept/keep-00000000").mkdir()
    (store.create_run_directory(killed, "set-kill") / "lock").touch()
    (temporary := paths.choose_temporary_path(tmp_path / "index.html")).write_text("<!doc")
    shutil.copytree(HUNT.parents[2] / "format-5", tmp_path / ".image-a1b2c3d4/image")
    for path in (temporary, tmp_path / ".image-a1b2c3d4"):
        os.utime(path, (0, 0))
    clean(tmp_path)
    assert not [*tmp_path.iterdir()]


def test_what_is_in_use_stays(tmp_path):
    root = shutil.copytree(HUNT, tmp_path / "store")
    runs = store.list_runs(root)
    rerun = copy_run(root / "kept/keep-a1b2c3d4")
    with (
        closing(night_files.NightRecordWriter(night_files.list_nights(root)[0])) as writer,
        store.hold_run_lock(rerun.parents[1]),
        marking.open_scratch_directory(root) as scratch,
    ):
        clean(root, "--all")
        assert all(path.exists() for path in (*runs, rerun, Path(scratch), writer.folder / "night.json"))
    clean(root, "--all")
    assert not [*root.glob("*/")]


def test_a_users_files_in_a_run_and_a_renamed_run_stay(tmp_path, capsys):
    renamed = copy_run(tmp_path).rename(tmp_path / "set-none/important")
    run = copy_run(tmp_path)
    mine = {run / name for name in ("notes.md", "issues/lost/reply.md", "images-of-talk/a.png", "nodes/a.md")}
    for path in (*mine, run / "issues/lost/issue.md"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("text")
    clean(tmp_path, "--keep=1")
    clean(tmp_path)
    assert {path for path in run.rglob("*") if path.is_file()} == mine
    assert "did not make: images-of-talk, issues, nodes, notes.md" in capsys.readouterr().out
    assert store.list_runs(tmp_path) == [renamed]


@pytest.mark.parametrize(
    ("sample", "format_test"),
    [("scenario.json", format_as_pytest_test), ("script.json", format_script_as_pytest_test)],
)
def test_only_a_generated_test_is_deleted_with_its_run(sample, format_test, tmp_path):
    run = copy_run(tmp_path)
    (run / "test_regression_2.py").write_text(
        format_test(scenario.read(HUNT.parents[2] / "1ef762c" / sample))
    )
    (run / "test_regression.py").write_text("def test_mine(): pass")
    clean(tmp_path)
    assert [path.name for path in run.iterdir()] == ["test_regression.py"]


@pytest.mark.parametrize(
    ("record", "own", "foreign"),
    [
        ({}, "client-assertions-1/all tmpa1b2c3d4/7", "n1.bak/log n2/disk.journal tmpanalysis/a.md"),
        (
            {"compose": "c.yaml", "roles": {"services": {"db": ["db-1"]}}},
            "db/assertions/all db-1/log",
            "a/log",
        ),
        ({"compose": "c.yaml", "roles": {}}, "db/log web/assertions/all", "notes/a.md"),
        ({"manifests": "k8s"}, "n1.sidecar/log Job-migrate/log", "notes/a.md"),
        ({"nodes": "damaged"}, "n2/log n2/data/a", "notes/a.md"),
    ],
)
def test_only_splitbrains_directories_in_a_run_are_deleted(record, own, foreign, tmp_path):
    run = copy_run(tmp_path)
    (run / "nodes/n1/log").touch()
    (run / "test.json").write_text(json.dumps(json.loads((run / "test.json").read_text()) | record))
    scratch = ["tmp_aaaaaaa/image/nodes/n1/log", "tmp_bbbbbbb/data/a", "tmp_bbbbbbb/tmp_ccccccc/1"]
    mine = {run / name for name in ("tmpanalysis/image/a.png", "tmp_results/data/1")}
    mine |= {run / "nodes" / name for name in foreign.split()}
    for path in (*mine, *(run / name for name in scratch), *(run / "nodes" / name for name in own.split())):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("text")
    clean(tmp_path, "--keep=1")
    assert not [*run.glob("tmp_[ab]*")]
    clean(tmp_path)
    assert {path for path in run.rglob("*") if path.is_file()} == mine


def test_all_nodes_in_the_runs_of_releases_are_recognised():
    directories = {*HUNT.parents[2].glob("**/nodes/*/")}
    assert directories
    assert [one for one in directories if one not in ownership.list_run_files(one.parents[1])] == []


def test_each_test_of_an_earlier_hunt_keeps_its_newest_run(tmp_path):
    root = shutil.copytree(HUNT, tmp_path / "store")
    newest = {run.parent: run for run in sorted(store.list_runs(root))}
    assert len(newest) > 1
    later = shutil.copytree(night_files.list_nights(root)[0], root / "nights/20280101T000000")
    store.write(later / "night.json", replace(night_files.read(later), entries=[]))
    clean(root, "--keep=1")
    assert set(store.list_runs(root)) == set(newest.values())


@pytest.mark.parametrize("words", ["", "--keep=1", "--max-size=1kB"])
def test_the_failures_of_the_latest_night_stay_even_after_a_later_run(words, tmp_path):
    root = shutil.copytree(HUNT, tmp_path / "store")
    failed = {run for run in store.list_runs(root) if store.read_results(run).outcome in store.FAILED}
    passed = shutil.copytree(RUN, root / "set-none/20280101T000000")
    clean(root, *words.split())
    assert len(failed) > 1
    assert failed <= set(store.list_runs(root))
    assert passed.exists() == (words == "--keep=1")
    clean(root, "--all")
    assert not store.list_runs(root)


@pytest.mark.parametrize("words", ["--keep=2", "--max-size=2.8MB"])
def test_passes_go_before_older_failures(words, nights):
    runs = []
    for wrong in ("loses writes", "loses writes", "loses writes", "", ""):
        runs.append(run := nights.run(("set", "none", wrong), "1.0"))
        (run / "history.jsonl").write_bytes(bytes(1_000_000))
        nights.begins += timedelta(days=1)
    clean(nights.root, words)
    assert store.list_runs(nights.root) == [runs[2], runs[1]]


def test_the_last_run_of_a_failure_that_was_not_looked_for_again_stays(nights):
    runs = []
    for test in [("set", "none", "loses writes")] * 2 + [("register", "none", "")]:
        runs.append(nights.run(test, "1.0"))
        nights.begins += timedelta(days=1)
    clean(nights.root)
    assert store.list_runs(nights.root) == [runs[1]]


@pytest.mark.parametrize("words", ["", "--keep=1", "--max-size=1kB"])
@pytest.mark.parametrize("has_verdicts", [True, False])
def test_a_killed_run_stays_until_a_later_night(words, has_verdicts, nights):
    killed = nights.run(("set", "none", ""), "1.0")
    (killed / "verdicts.json").unlink()
    if has_verdicts:
        nights.begins += timedelta(minutes=1)
        nights.run(("set", "none", ""), "1.0")
    clean(nights.root, *words.split())
    assert killed.exists()
    nights.begins += timedelta(days=1)
    nights.run(("set", "none", ""), "1.0")
    clean(nights.root)
    assert not killed.exists()


def test_a_bound_deletes_the_oldest_runs_and_then_the_oldest_nights(tmp_path, capsys):
    runs = [copy_run(tmp_path, day, 1_000_000) for day in range(1, 7)]
    index.update(tmp_path)
    clean(tmp_path, "--max-size=1GiB")
    assert len(store.list_runs(tmp_path)) == 6
    clean(tmp_path, "--max-size=3MB")
    assert store.list_runs(tmp_path) == [runs[5], runs[4]]
    assert len(digests.read(tmp_path)) == 6
    assert count_bytes(tmp_path) <= 3_000_000
    clean(tmp_path, "--max-size=120kB")
    assert count_bytes(tmp_path) <= 120_000
    assert not capsys.readouterr().err
    clean(tmp_path, "--max-size=1kB")
    assert [*digests.read(tmp_path)] == [f"set-none/{runs[5].name}"]
    assert [path.name for path in tmp_path.glob("nights/*")] == [runs[5].name]
    assert "still takes" in capsys.readouterr().err


@pytest.mark.parametrize("words", ["--max-size=5", "--max-size=-1GB", "--keep=-1", "--all --keep=1"])
def test_a_wrong_option_deletes_nothing(words, tmp_path):
    run = copy_run(tmp_path)
    with pytest.raises(SystemExit, match="64"):
        raise SystemExit(main(["clean", *words.split(), str(tmp_path)]))
    assert run.exists()


def test_a_run_that_cannot_be_deleted_is_named_and_stays_a_run(tmp_path, monkeypatch, capsys):
    def refuse(path):
        raise PermissionError(13, "Permission denied")

    run = copy_run(tmp_path)
    monkeypatch.setattr(shutil, "rmtree", refuse)
    assert main(["clean", "--max-size=1kB", str(tmp_path)]) == 65
    assert f"cannot delete {run}: Permission denied" in capsys.readouterr().err
    assert store.list_runs(tmp_path) == [run]
