"""One package turns what earlier releases stored into today's records, and every sample of them opens."""

import ast
import json
import re
import shutil
from pathlib import Path

import msgspec
import pytest

from splitbrain import ROOT
from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.crash_images import image
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading import report
from splitbrain.harness.reading.index import digests
from splitbrain.harness.reading.kept import entries
from splitbrain.harness.reading.report import embedded_run, run_files
from splitbrain.harness.records import formats
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.store import night_files, places
from splitbrain.harness.store.upgrade import upgrade
from splitbrain.harness.store.upgrade.bug_names import NEW_BUG_NAMES
from splitbrain.harness.store.upgrade.runs import add_error_codes
from splitbrain.impl import bugs
from tests.support.imports import sources
from tests.support.releases import RELEASES, unpack_programs

COMMITS = (
    "ba1630d",
    "d0c180e",
    "2eba0c2",
    "1ef762c",
    "3d3b6103",
    "ca1da9bf",
    "cd88f789",
    "0edbbeb3",
    "2e1fb4ce",
)
PACKAGE = "harness/store/upgrade/"
HUNT = RELEASES / "0edbbeb3/stores/hunt"
SIMULATED = RELEASES / "0edbbeb3/stores/programs/register-partition/20270105T184444"
OLD_BUG, NEW_BUG = "AppliesByChance", "AppliesNondeterministically"


def upgrade_fields(kind, fields):
    return json.loads(upgrade(kind, json.dumps(fields).encode(), Path(kind)))


@pytest.mark.parametrize("release", COMMITS)
def test_every_sample_of_a_release_opens_and_each_run_gets_its_report(release, tmp_path):
    root = Path(shutil.copytree(RELEASES / release, tmp_path / release))
    if (root / "programs.txt").exists():
        unpack_programs(release, root / "programs")
    for page in root.glob("report.html"):
        (root / "embedded").mkdir()
        embedded_run.unpack_run_files(page, root / "embedded")
    runs = [file.parent for file in root.rglob("test.json")]
    assert runs
    for run in runs:
        loaded = run_files.load(run)
        assert loaded.test == store.read_test_record(run) and loaded.test.format == formats.TEST
        assert loaded.results.format == store.read_results(run).format == formats.VERDICTS
        assert not [one for one in loaded.warnings if "cannot" in one]
        assert loaded.test.name in report.write(run).read_text()
    for file in root.rglob("night.json"):
        assert len(night_files.read(file.parent).entries) == len(json.loads(file.read_text())["entries"])
    for file in root.rglob("runs.jsonl"):
        assert {*digests.read(file.parent)} == {
            json.loads(one)["run"] for one in file.read_text().splitlines()
        }
    for file in (*root.rglob("scenario.json"), *root.rglob("script.json"), *root.glob("scenarios/*.json")):
        assert scenario.read(file).workload == json.loads(file.read_text())["workload"]
    for file in root.rglob("places/*.json"):
        assert places.read_table(file).places
    for file in root.rglob("failure.toml"):
        assert entries.read_entry(file.parent).keys
    for number, file in enumerate(root.rglob("crash.image")):
        assert image.unpack(file, tmp_path / f"image-{number}").record.format == formats.TEST


@pytest.mark.parametrize("kind", ["test.json", "verdicts.json", "night.json", "calls.json"])
def test_a_document_of_today_and_a_damaged_one_are_returned_as_they_are(kind):
    for document in b'{"format": %d}' % formats.NEWEST[kind], b'{"format": 1', b"[]", b"\xff":
        assert upgrade(kind, document, Path(kind)) is document


def test_an_old_problem_gets_the_fields_that_only_its_message_had():
    problems = [
        {"kind": "crash", "message": "db ended on its own 2 times: exit status 1 (log: x) db| panic"},
        {"kind": "violation", "message": "Leader Completeness: n3 lacks an entry (seen on n1)"},
        {"kind": "violation", "message": "event 12: Stale read on key r3, as the read says"},
    ]
    found = upgrade_fields("verdicts.json", {"problems": problems, "verdicts": []})["problems"]
    assert [(one["code"], one.get("node"), one["detail"]) for one in found] == [
        ("exited", "db", "panic"),
        ("invariant", "n3", "Leader Completeness"),
        ("anomaly", None, "Stale read"),
    ]


def test_old_evidence_gets_the_details_that_only_its_summary_had():
    read, write = "process 2 on n1 replaced 1 by 3", "process 1 wrote 2"
    evidence = {"summary": f"Stale read: {read}, after {write}", "details": {"operations": [write, read]}}
    [verdict] = upgrade_fields("verdicts.json", {"problems": [], "verdicts": [{"evidence": [evidence]}]})[
        "verdicts"
    ]
    assert verdict["evidence"][0]["details"] == {
        "operations": [write, read],
        "function": "cas",
        "stuck": read,
    }


def test_an_old_entry_of_a_night_gets_its_codes():
    entry = {"reason": "stopped by Ctrl-C", "because": "not valid when it was last done"}
    [entry] = upgrade_fields("night.json", {"format": 2, "entries": [entry]})["entries"]
    assert (entry["reason_code"], entry["priority"]) == ("stopped", "failed-before")


@pytest.mark.parametrize(("run", "code"), [("ba1630d/stale-run", "no-connection"), ("format-5", None)])
def test_only_the_first_format_of_histories_gets_codes_from_its_messages(run, code):
    history = History([Op(0, 0, "invoke", 0, "read"), Op(1, 1, "fail", 0, "read", error="no client: down")])
    assert add_error_codes(store.read_test_record(RELEASES / run), history).ops[1].error_code == code


@pytest.mark.parametrize(
    ("version", "expected"), [(2, (False, False)), (3, (True, False)), (4, (True, True))]
)
def test_an_old_run_says_for_which_checks_it_has_no_data(version, expected, tmp_path):
    fields = json.loads((SIMULATED / "test.json").read_text())
    (tmp_path / "test.json").write_text(json.dumps(fields | {"format": version}))
    store.write_test_record(tmp_path, store.read_test_record(tmp_path))
    judging = store.read_test_record(tmp_path).judging
    assert (judging.collects_evidence, judging.judges_convergence) == expected
    assert not judging.judges_mismatches


def test_an_old_run_gets_what_its_report_asked_of_the_adapter_and_the_workload():
    old = json.loads((SIMULATED / "test.json").read_text())
    fields = upgrade_fields("test.json", old | {"system": "patroni", "workload": "counter"})
    test = msgspec.convert(fields, store.TestRecord)
    assert (test.leadership.title, test.leadership.has_foreign_raft_logs) == ("primary", True)
    assert (test.client_functions, test.drives_application) == (["add", "read_counter_value"], False)
    assert upgrade_fields("test.json", old | {"activity": ""})["activity"] == old["activity"] != ""
    assert upgrade_fields("test.json", old | {"workload": "invariant"})["drives_application"]


def test_each_old_name_of_a_bug_has_a_successor():
    assert {*NEW_BUG_NAMES.values()} <= {*bugs.list_bugs()}
    assert NEW_BUG_NAMES.keys().isdisjoint(bugs.list_bugs())


@pytest.mark.parametrize(("system", "expected"), [("proconsul", NEW_BUG), ("own:Adapter", OLD_BUG)])
def test_the_old_name_of_a_bug_of_proconsul_is_translated_when_it_is_read(system, expected, tmp_path):
    def store_with(source, **changes):
        (tmp_path / source.name).write_text(json.dumps(json.loads(source.read_text()) | changes))

    options = [f"--system={system}", f"--bug={OLD_BUG}"]
    store_with(SIMULATED / "test.json", system=system, bug=OLD_BUG, command=options)
    store_with(SIMULATED / "scenario.json", system=system, bug=OLD_BUG)
    old = json.loads((file := next(HUNT.glob("nights/*/night.json"))).read_text())
    entry = old["entries"][0] | {"system": system, "options": options[1:]}
    store_with(file, entries=[entry], hunt=old["hunt"] | {"options": options})
    test, hunt = store.read_test_record(tmp_path), night_files.read(tmp_path)
    assert test.bug == scenario.read(tmp_path / "scenario.json").bug == expected
    assert test.command[-1] == hunt.entries[0].options[-1] == hunt.hunt.options[-1] == f"--bug={expected}"


def test_the_command_line_refuses_the_old_name_of_a_bug(tmp_path, capsys):
    codes = {main(["test", "--world=sim", f"--bug={name}", f"--store={tmp_path}"]) for name in (OLD_BUG, "X")}
    assert len(codes) == 1 and capsys.readouterr().err.count("no such bug") == 2


OLD_NAME_FIELDS = {"former_name", "previous_name", "start_line_name"}
EXCEPTIONS = {
    "harness/log_errors/record.py": OLD_NAME_FIELDS,  # defines them, because `--json` has them
    "harness/log_errors/causes.py": {"start_line_name"},  # finds it on the way to today's name
    "harness/log_errors/traces.py": {"start_line_name"},  # only the log has the library's frame
    "harness/worlds/links/protocols.py": {"former_name"},  # only live traffic has the old name of a call
    "harness/worlds/links/call_watcher.py": {"former_name"},
    "harness/faults/places.py": {"format"},  # below the store; it stops at a line of a newer release
}


def list_old_knowledge(text):
    """Return the old-name fields that the source uses, and the versions of stored files that it compares."""
    found = set()
    for node in ast.walk(ast.parse(text)):
        found |= OLD_NAME_FIELDS & {getattr(node, "attr", None), getattr(node, "arg", None)}
        if isinstance(node, ast.Compare) and not isinstance(node.ops[0], ast.Is | ast.IsNot):
            for side in map(ast.unparse, (node.left, *node.comparators)):
                found |= {*re.findall(r"\.((?:history_|trace_)?format)$", side)}
                found |= {*re.findall(r"^(?:store\.)?(formats\.[A-Z_]+|scenario\.version)$", side)}
    return found


def test_no_other_module_asks_for_a_version_or_knows_an_old_name():
    assert list_old_knowledge("a.former_name if record.format < 4 else formats.TEST > b") == {
        "former_name",
        "format",
        "formats.TEST",
    }
    files = {path.relative_to(ROOT).as_posix(): path for path in sources().values()}
    found = {
        name: list_old_knowledge(path.read_text()) - EXCEPTIONS.get(name, set())
        for name, path in files.items()
        if not name.startswith((PACKAGE, "impl/"))
    }
    assert {name: known for name, known in found.items() if known} == {}
