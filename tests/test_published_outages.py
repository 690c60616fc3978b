"""The benchmark of published outage bugs: its system files, and its counting on made-up hunts."""

import re
import tomllib
from dataclasses import replace

import pytest

from benchmarks.known_bugs.hunts import HuntError
from benchmarks.known_bugs.releases import InstallError
from benchmarks.outages import __main__ as command
from benchmarks.outages import report
from benchmarks.outages.bugs import BUGS
from benchmarks.outages.releases import APPS, SYSTEM_FILE, list_installations
from splitbrain.harness import registry, store
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.store import night, night_files
from splitbrain.harness.store.checklist import Cell
from tests.support.benchmark_hunts import write_trial

BUG = replace(
    BUGS[0], name="stuck", keys=("queue:stuck",), service="db", faults=("kill", "readdress", "request:error")
)


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_a_system_file_loads_and_has_no_hint(bug):
    path = APPS / bug.app / SYSTEM_FILE
    registry.create_system(str(path))
    file = tomllib.loads(path.read_text())
    assert not file.keys() & {"hunt", "survives", "services", "settings", "failover", "available"}
    assert not any("replicas" in service for service in file["service"].values())
    assert bug.service in file["service"]
    assert {key.partition(":")[2] for key in bug.keys} <= {"", *file["checks"]}
    assert set(parse_plan(bug.nemesis, "").kinds) <= {kind.partition(":")[0] for kind in bug.faults}


def test_each_release_has_its_own_directory_and_exact_versions(tmp_path):
    releases = list_installations(BUGS, tmp_path)
    assert len({release.directory for release in releases}) == 2 * len(BUGS) >= 16
    for release in releases:
        assert all(re.fullmatch(r".+(==|@)\d+\.\d+\.\d+", one) for one in release.requirements)


def test_a_missing_installer_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(InstallError, match="needs npm"):
        list_installations([replace(BUG, registry="npm")], tmp_path)[0].install()


def write_hunt(release, root, *trials):
    directory, now = root / release.name, store.format_current_time()
    record = night.NightRecord(
        started=now,
        finished=now,
        plan=night.PlanRecord(path=None, text=""),
        budget_seconds=300,
        versions={},
        entries=[write_trial(directory, *trial) for trial in trials],
        hunt=night.HuntRecord(options=release.options, seed=1),
    )
    night_files.create_night(directory, record).close()
    return report.score_hunt(release, record, directory)


@pytest.mark.parametrize(
    ("faults", "anomaly", "is_found"),
    [
        ("kill@db", "stuck", True),
        ("pause@api kill@db", "stuck", True),
        ("request:error@db", "stuck", True),
        ("request:reset@db", "stuck", False),
        ("kill@api pause@db", "stuck", False),
        ("kill@db", "lost", False),
        ("", "stuck", False),
    ],
)
def test_a_find_needs_the_key_and_the_fault_on_the_service(tmp_path, faults, anomaly, is_found):
    score = write_hunt(list_installations([BUG], tmp_path)[0], tmp_path, (faults, anomaly), ("kill@db", ""))
    entry = write_trial(tmp_path, faults, anomaly)
    assert command._shows(BUG, tmp_path / entry.runs[0].folder, entry) == is_found  # so the hunt stops
    assert (score.find is not None) == is_found
    assert len(score.group_others()) == (not is_found)


def test_the_report_counts_failures_findings_and_fixed_releases_apart(tmp_path, capsys):
    bugs = [replace(BUG, name=name, affected="1", fixed="2") for name in "abc"]
    a1, a2, b1, b2, c1, _ = releases = list_installations(bugs, tmp_path)
    moved = ("readdress@db", "stuck", Cell("db", "new address"))
    write_hunt(a1, tmp_path, moved, ("kill@db", "stuck"), ("kill@db", "stuck", Cell("db", "crash")))
    write_hunt(b1, tmp_path, moved)
    write_hunt(c1, tmp_path, ("readdress@db", "", Cell("db", "new address")))
    write_hunt(a2, tmp_path, ("pause@db", "stuck"), ("pause@db", "stuck"), ("kill@db", "lost"))
    write_hunt(b2, tmp_path, moved)
    command.print_report(releases, tmp_path)
    output = capsys.readouterr().out
    assert "| 1 (affected) | failure | the cell “crash” of db |" in output
    assert "Found: 2 of 3 (as failures: 1; as findings: 1)." in output
    assert "Fixed releases that show their bug: 1 of 2." in output
    assert "Not counted, for lack of a finished hunt: c 2." in output
    assert "- a 2 (fixed):\n  - failure `queue:stuck` under pause:db (runs: 2): " in output
    assert "  - failure `queue:lost` under kill:db (runs: 1): " in output
    assert "- b 2 (fixed): none" in output


def test_a_pass_keeps_its_splitbrain_and_budget(tmp_path):
    python, root = tmp_path / "python", tmp_path / "store"
    with pytest.raises(HuntError, match="install splitbrain"):
        command.run_pass([], root, python, "5min", 1)
    (tmp_path / "splitbrain").touch()
    command.run_pass([], root, python, "5min", 1)
    with pytest.raises(HuntError, match=r"has a pass of .*--budget=5min"):
        command.run_pass([], root, python, "1h", 1)
    with pytest.raises(HuntError, match="no finished hunt"):
        command.print_report(list_installations(BUGS, tmp_path), root)
