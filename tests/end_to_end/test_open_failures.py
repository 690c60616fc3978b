"""Open failures are not red and hide no new one, in each command that runs tests."""

import sys

import pytest

from splitbrain.harness import store
from splitbrain.harness.store.kept_tally import tally_kept_failures
from tests.support import mail_worker
from tests.support.commands import SPLITBRAIN, run
from tests.support.forgetful_store import write_entry, write_system_file
from tests.support.night_command import last, plan
from tests.support.privileges import require_fuse

pytestmark = pytest.mark.usefixtures("real_processes")

KILL, PAUSE = "kill[start=0.5 duration=0.2 times=1]", "pause[start=2.5 duration=0.2 times=1]"
OPTIONS = ["--system=app.toml", "--time-limit=4", "--seed=1", f"--nemesis={KILL},{PAUSE}"]
SCRIPTED = """
import time, pytest

@pytest.mark.splitbrain(system="app.toml", workload="invariant")
@pytest.mark.parametrize("holds", [True, False])
def test_restart(cluster, holds):
    time.sleep(1)
    cluster.kill("n1")
    assert holds
"""


def expect(code, directory, *words):
    done = run([*SPLITBRAIN, *words], directory)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_an_open_failure_is_expected_once_the_other_faults_have_passed_alone(tmp_path):
    write_system_file(tmp_path, "kill")
    write_entry(tmp_path, ["kill"])
    printed = expect(0, tmp_path, "test", *OPTIONS)
    assert "1 xfailed" in printed and "See ticket 412." in printed and "keep: " not in printed
    second, first = store.list_runs(tmp_path / "store")
    [standing] = store.read_results(first).standings
    assert (store.read_results(first).outcome, standing.cross_check) == ("invalid", "passed")
    assert tmp_path / "store" / standing.cross_check_run == second
    assert store.read_test_record(second).plan.kinds == ("pause",)
    assert (tmp_path / "store/latest").resolve() == first


@pytest.mark.parametrize(
    "command",
    [
        ["test"],
        pytest.param(["hunt", "--trials=1", "--budget=3min"], marks=pytest.mark.nightly),
        pytest.param(["night", "night.toml"], marks=pytest.mark.nightly),
    ],
    ids=lambda words: words[0],
)
def test_the_same_key_from_another_fault_is_new(tmp_path, command):
    write_system_file(tmp_path, "kill", "pause")
    write_entry(tmp_path, ["kill"])
    plan(tmp_path, '[[runs]]\nworkload = "invariant"\nworld = "netns"')
    printed = expect(1, tmp_path, *command, *OPTIONS)
    *_, second, first = store.list_runs(tmp_path / "store")
    [known], [new] = (store.read_results(directory).standings for directory in (first, second))
    assert (known.status, known.cross_check) == ("open", "failed")
    assert (new.status, new.faults) == ("new", ("pause",))
    assert (second / "issue.md").exists()
    if command == ["test"]:
        assert f"keep:   splitbrain keep {second}" in printed
    else:
        assert [done.role for done in last(tmp_path).entries[0].runs[:2]] == ["superseded", "trial"]
        assert (second / "repeats.json").exists()


@pytest.mark.nightly
def test_a_hunt_confirms_no_open_failure_and_turns_to_other_faults(tmp_path):
    write_system_file(tmp_path, "kill")
    write_entry(tmp_path, ["kill"])
    expect(0, tmp_path, "hunt", "--trials=2", *OPTIONS)
    probe, other = last(tmp_path).entries
    assert [done.role for done in probe.runs] == ["trial", "cross-check"]
    assert "kill" not in other.nemesis
    [tally] = tally_kept_failures([last(tmp_path)])
    assert (len(tally.failed), tally.passes, tally.unchecked) == (1, 0, [])


@pytest.mark.nightly
def test_a_scripted_test_is_excused_only_for_its_open_failure(tmp_path):
    write_system_file(tmp_path, "kill")
    write_entry(tmp_path, ["kill"])
    (tmp_path / "test_app.py").write_text(SCRIPTED)
    printed = run([sys.executable, "-m", "pytest", "test_app.py"], tmp_path).stdout
    assert "1 failed, 1 xfailed" in printed and "FAILED test_app.py::test_restart[False]" in printed, printed


@pytest.mark.nightly
@pytest.mark.parametrize(("need", "code", "status"), [("power", 0, "open"), ("kill", 1, "new")])
def test_a_crash_image_is_open_only_if_the_entry_needs_its_crash(tmp_path, need, code, status):
    require_fuse()
    write_system_file(tmp_path, "power")
    write_entry(tmp_path, [need])
    expect(code, tmp_path, "test", *OPTIONS[:-1], f"--nemesis={KILL},crash-images[duration=20]")
    [image] = tmp_path.glob("store/*/2*/crash.image")  # an open failure also has its cross-check's run
    assert [standing.status for standing in store.read_results(image.parent).standings] == [status]


SENT = 'sent = { request = "GET /mails", exactly_once = "mail" }\n'
COUNT = 'count = { request = "GET /mails/count", grows = true }\n'
NOTED = 'noted = { request = "GET /notes", at_most_once = "note" }\n'
QUEUED = 'queued = { request = "GET /mails/queued" }\n'
DB_AWAY = ["--system=app.toml", "--time-limit=4", "--seed=1"]


@pytest.mark.parametrize(
    ("fragile", "checks", "key", "doubt"),
    [
        ("mails", SENT + COUNT, "missing-ids:sent", ""),
        pytest.param("mails", QUEUED + COUNT, "not-empty:queued", "", marks=pytest.mark.nightly),
        pytest.param("mails", SENT + NOTED, "missing-ids:sent", "", marks=pytest.mark.nightly),
        pytest.param("mails,notes", SENT + NOTED, "missing-ids:sent", "“noted”", marks=pytest.mark.nightly),
    ],
    ids=["missing", "queued", "sound second worker", "stuck second worker"],
)
def test_a_stuck_worker_explains_only_its_own_unfinished_work(tmp_path, fragile, checks, key, doubt):
    mail_worker.write_system_file(tmp_path, fragile, checks)
    write_entry(tmp_path, ["kill@db"], keys=[key])
    printed = expect(bool(doubt), tmp_path, "test", *DB_AWAY, "--nemesis=kill:db[start=1 duration=1]")
    assert f"has no verdict: evidence: {doubt}" in printed if doubt else "1 xfailed" in printed


@pytest.mark.nightly
@pytest.mark.parametrize(("kind", "code"), [("readdress", 0), ("terminate", 1)])
def test_only_a_fault_that_does_more_than_kill_is_another_route(tmp_path, kind, code):
    write_system_file(tmp_path, "kill")
    write_entry(tmp_path, ["kill"])
    printed = expect(code, tmp_path, "test", *DB_AWAY, f"--nemesis={kind}[start=1 duration=0.5]")
    assert ("forgets has this key" in printed, "--into=forgets --reason" in printed) == (bool(code),) * 2
