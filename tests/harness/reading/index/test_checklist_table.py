"""What the checklist's table says, in each output."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.checkers.service import ServiceOverTime
from splitbrain.harness.cli.machine_output import add_night
from splitbrain.harness.history import History
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index.cell_words import describe_damage, describe_service
from splitbrain.harness.reading.index.checklist import build_checklist_table
from splitbrain.harness.reading.index.checklist_text import format_checklist
from splitbrain.harness.reading.index.hunt import format_summary, summarize
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.report.impact import measure_impact
from splitbrain.harness.store import night, night_files, trial_records
from splitbrain.harness.store.checklist import PlannedCell
from splitbrain.harness.store.impact import Damage, Impact
from splitbrain.harness.store.setup_record import NodeSetup, SetupRecord
from splitbrain.harness.verdict import Evidence, Verdict
from tests.support.absences import NODES, build_history, down, lose
from tests.support.commands import SPLITBRAIN, run
from tests.support.hunt_records import DECLINED, build_hunt, build_trial


def measure(behave, hosts=("n1",), kind="kill", project=None, verdicts=(), **fields):
    """Return the impact of a fault on n3 from 3 s to 13 s."""
    history = build_history(lose(kind, "n3", 3, 13), behave, hosts, **fields)
    results = judge_run(history, [ServiceOverTime(30).check(history), *verdicts], [])
    return measure_impact(history, results, project)


@pytest.mark.parametrize(
    ("behave", "words"),
    [
        (down(0, 0), "no outage"),
        (down(3, 15), "requests got errors, back in 2 s"),
        (down(3, 7), "requests got errors for 4 s"),
        (down(3, 3.05), "2 requests got errors"),
        (down(13, 13.02), "1 request got an error after the fault"),
        (down(3, 99), "service did not return"),
        (lambda at, host, f: 3 <= at < 13 and 13 - at, "requests hung, back in 1 s"),
        (lambda at, host, f: 3 <= at < 13 and 1.5, "requests were slow, back in 1 s"),
        (lambda at, host, f: 3 <= at < 13 and f == "write", "“write” requests got errors, back in 1 s"),
        (
            lambda at, host, f: 3 <= at < 13 and round(at * 30) % 5 == 0,
            "some requests got errors, back in 1 s",
        ),
        (lambda at, host, f: round(at * 30) % 5 == 0, "no outage"),
        (lambda at, host, f: 1.5, "no outage"),
    ],
)
def test_a_cell_says_what_the_clients_saw(behave, words):
    assert describe_service(measure(behave)) == words


def test_declines_that_begin_with_the_fault_are_an_outage():
    assert describe_service(measure(down(3, 13), code="conflict")).startswith("requests were declined")


def test_the_clients_of_the_victim_count_only_if_no_other_node_has_any():
    def behave(at, host, f):
        return host == "n3" and 3 <= at < 13

    assert describe_service(measure(behave, NODES)) == "no outage on the other nodes"
    assert describe_service(measure(behave, ["n3"])) == "requests got errors, back in 1 s"


def test_a_failure_has_its_size():
    details = {"check": "sent", "affected": [3, 5], "stall": {}}
    evidence = Evidence(kind="missing", summary="", details=details)
    verdict = Verdict(checker="invariant", valid="invalid", summary="", evidence=[evidence])
    [damage] = measure(down(0, 0), verdicts=[verdict]).damage
    assert describe_damage(damage) == "work stopped, 2 acknowledged requests missing from check “sent”"


@pytest.mark.parametrize(
    ("kind", "policy", "is_named"),
    [("kill", "no", True), ("kill", "on-failure", False), ("terminate", "no", False), ("pause", "no", False)],
)
def test_a_cell_says_if_compose_would_not_have_restarted_the_service(kind, policy, is_named):
    project = SetupRecord(nodes={"n1": NodeSetup(restart="no"), "n3": NodeSetup(restart=policy)})
    impact = measure(down(3, 13), kind=kind, project=project)
    table = build_checklist_table(build_hunt(build_trial("valid", kind, cell=("n3", kind), impact=impact)))
    assert ("Compose would not restart it" in table.cells[0].text) == is_named


def build_mixed_hunt():
    loss = Impact(damage=(Damage(key="lost-write", count=3),))
    return build_hunt(
        build_trial("unknown", "kill db", cell=("db", "restart")),
        build_trial("valid", "kill db", cell=("db", "restart")),
        build_trial("invalid", "kill db", cell=("db", "crash"), impact=loss),
        build_trial("valid", "kill db", cell=("db", "crash")),
        build_trial("invalid", "power db", cell=("db", "power cut"), impact=loss, is_open=True),
        build_trial("unknown", cell=("db", "errors"), has_missed=True, impact=Impact(miss="it uses TLS")),
        build_trial("valid", "kill api", cell=("<i>|api", "restart"), findings=["A busy <loop>"]),
        build_trial("unknown", "kill api", cell=("<i>|api", "crash")),
        planned=[PlannedCell(row="<i>|api", column="power cut")],
    )


def test_each_cell_shows_its_strongest_evidence(tmp_path):
    record, document = build_mixed_hunt(), {}
    add_night(document, record, tmp_path)
    [hunt] = document["hunts"]
    assert [(cell["status"], cell["text"]) for cell in hunt["checklist"]["cells"]] == [
        ("passed", "no outage"),
        ("failed", "3 acknowledged writes lost"),
        ("known", "3 acknowledged writes lost; kept as old"),
        ("not tested", "it uses TLS"),
        ("finding", "A busy <loop>; no outage"),
        ("no verdict", DECLINED),
        ("not tried", ""),
    ]
    assert hunt["checklist"]["cells"][0]["run"] == tmp_path / record.entries[1].runs[0].folder
    assert hunt["untried_pairs"] == ["power cut on <i>|api"]
    assert hunt["tried"]["fault"]


def test_the_table_follows_the_failures_in_the_terminal():
    printed = "\n".join(format_summary(summarize(build_mixed_hunt()), Path()))
    assert printed.index("No verdict in") < printed.index("FAILED: Ack") < printed.index("\nThe hunt's table")
    assert "too short for 1 of 7 tests" in printed


def test_the_page_and_the_summary_link_each_run_and_escape_names(tmp_path):
    record = build_mixed_hunt()
    report = f"{record.entries[1].runs[0].folder}/report.html"
    writer = night_files.create_night(tmp_path, record)
    writer.close()
    (tmp_path / report).parent.mkdir(parents=True)
    (tmp_path / report).touch()
    index.update(tmp_path)
    for directory, url in ((tmp_path, report), (writer.folder, f"../../{report}")):
        page, summary = ((directory / name).read_text() for name in ("index.html", "summary.md"))
        assert f'<a href="{url}"' in page and "&lt;i&gt;|api" in page and "<loop>" not in page
        assert f"| db | ✅ [passed]({url}): no outage |" in summary and r"| \<i\>\|api |" in summary
        for text in (page, summary):
            assert (
                "it uses TLS" in text and "it is away (lasted 5 s)" in text and "Trials by fault" not in text
            )


def test_ten_services_fit_into_eighty_columns(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    rows = [*(f"service-{number}" for number in range(9)), "a-service-with-a-very-long-name\x1b[2J"]
    columns = ["restart", "crash", "long outage", "freeze", "callers start without it", "power cut"]
    trials = (build_trial("valid", "kill", cell=(row, column)) for row in rows for column in columns)
    lines = [*format_checklist(build_checklist_table(build_hunt(*trials)), Path())]
    assert all(len(line) <= 80 and line.isprintable() for line in lines)
    assert sum(line.endswith("passed: no outage") for line in lines) == len(rows)


def test_a_stopped_cell_shows_the_outage_that_it_had_seen():
    entry, missing = (
        build_trial("unknown", "kill db", cell=("db", "crash")),
        "No request was served for 101 s.",
    )
    entry.state, entry.reason_code = "interrupted", night.STOPPED
    entry.runs = [night.RunRecord(folder="set/1", missing=missing)]
    [cell] = build_checklist_table(build_hunt(entry)).cells
    assert (cell.status, cell.text, cell.run) == ("no verdict", missing, "set/1")
    entry.runs[0].missing = ""
    assert build_checklist_table(build_hunt(entry)).cells[0].status == "not tried"


def test_a_power_cut_without_faulty_disks_is_no_pass_for_durability():
    impact = Impact(requests=50, has_kept_disks=True)
    table = build_checklist_table(
        build_hunt(build_trial("valid", "power db", cell=("db", "power cut"), impact=impact))
    )
    assert (table.cells[0].status, table.cells[0].text) == ("not tested", "the world had no faulty disks")


@pytest.mark.parametrize("has_returned", [False, True])
def test_saturation_does_not_hide_that_a_service_never_returned(has_returned):
    entry = build_trial("unknown", "kill db", cell=("db", "crash"), impact=Impact(has_returned=has_returned))
    entry.runs[0].trial.problems = ["saturated"]
    [cell] = build_checklist_table(build_hunt(entry)).cells
    assert (cell.status, cell.text.startswith("service did not return")) == ("no verdict", not has_returned)


@pytest.mark.parametrize(
    ("outage_end", "text"), [(15, "requests got errors, back in 2 s"), (13, "no outage")]
)
def test_errors_that_only_the_recovery_probes_saw_are_an_outage(outage_end, text):
    served = build_history(
        lose("terminate", "n3", 3, 13), down(13, outage_end), ("n1",), functions=("write",)
    )
    began = {invocation.index for invocation, _ in served.pairs() if invocation.time >= 13e9}
    probes = began | {end.index for begun, end in served.pairs() if end and begun.index in began}
    history = History([replace(op, f="probe") if op.index in probes else op for op in served.ops])
    results = judge_run(history, [ServiceOverTime(30).check(history)], [])
    assert describe_service(measure_impact(history, results)) == text


@pytest.mark.parametrize(
    ("outages", "text", "seconds"),
    [
        ({}, "no outage on the other nodes", 8),
        ({3: 5, 20: 24}, "requests got errors for 4 s", 8),
        ({3: 7, 20: 22}, "requests got errors for 4 s", 6),
        ({3: 11, 20: 22}, "requests got errors, back in 2 s", 6),
    ],
)
def test_a_cell_with_several_turns_shows_the_worst_without_its_victim(outages, text, seconds):
    def behave(at, host, f):
        is_victim = (host == "n3" and 3 <= at < 9) or (host == "n2" and 20 <= at < 28)
        return is_victim or any(begin <= at < end for begin, end in outages.items())

    history = build_history(lose("kill", "n3", 3, 9) + lose("kill", "n2", 20, 28), behave)
    impact = measure_impact(history, judge_run(history, [ServiceOverTime(30).check(history)], []))
    assert (describe_service(impact), impact.fault_seconds) == (text, seconds)


@pytest.mark.parametrize(
    ("images", "origin"),
    [
        (None, "in a random trial"),
        (trial_records.ImageStatistics(symptom="lost-write"), "in a crash image of trial 2"),
    ],
)
def test_the_page_says_where_a_failure_outside_the_table_was_found(tmp_path, images, origin):
    cell = build_trial("valid", "power db", cell=("db", "power cut"))
    cell.seed = 7
    night_files.create_night(
        tmp_path, build_hunt(cell, build_trial("invalid", "power db", images=images))
    ).close()
    assert f" · {origin}" in index.update(tmp_path).read_text()


def test_the_page_of_a_passed_hunt_states_its_promise(tmp_path):
    run([*SPLITBRAIN, "hunt", "--world=sim", "--workload=set", "--trials=2", "--seed=1"], tmp_path)
    assert "<b>Promise:</b> No acknowledged write is lost" in (tmp_path / "store/index.html").read_text()
