"""The keys of failures, their excuses, and the names that earlier releases stored in their place."""

import re
import sys
from pathlib import Path
from types import ModuleType

import msgspec
import pytest

from splitbrain import ROOT
from splitbrain.harness import store
from splitbrain.harness.campaigns.shrinking.repeat_records import identify_fault_set
from splitbrain.harness.campaigns.shrinking.shrink import shrink
from splitbrain.harness.cli import machine_output
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading import report
from splitbrain.harness.reading.index import digests
from splitbrain.harness.reading.index.bugs import collect_bugs_with_status
from splitbrain.harness.reading.index.nights import read_store
from splitbrain.harness.reading.report.formatting import build_headline
from splitbrain.harness.records import formats
from splitbrain.harness.records.exits import ExitRecord
from splitbrain.harness.records.failure_kinds import KINDS, KINDS_BY_SOURCE, format_title, get_rank, is_key
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.scenarios.replay import describe_replay_outcome, replay
from splitbrain.harness.scenarios.scenario import Scenario, read, simulate
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.store import ProblemRecord, Results, repeats, signatures
from splitbrain.harness.store.upgrade.failure_names import translate_name
from splitbrain.harness.verdict import Evidence, Excuse, Verdict
from splitbrain.workloads.register import Register

RELEASES = Path(__file__).with_name("releases")
EXEMPTION = Excuse("exemption", "unless", "The promise ends at <a crash>.")
DOUBT = Excuse("doubt", "crowded", "The machine was saturated.")


def blame(checker, kind=None, details=(), valid="invalid", **fields):
    evidence = Evidence(summary="wrong", kind=kind, details=dict(details))
    return Verdict(checker=checker, valid=valid, summary="wrong", evidence=[evidence], **fields)


def crash(**fields):
    return ProblemRecord(kind="crash", message="n1 exited", code="exited", status="killed", **fields)


def build_results(*parts, outcome="invalid"):
    verdicts = [one for one in parts if isinstance(one, Verdict)]
    problems = [one for one in parts if isinstance(one, ProblemRecord)]
    return Results(
        outcome=outcome, summary="", verdicts=verdicts, problems=problems, operations=1, counts={}, seconds=1
    )


NAMES = [
    (blame("lifecycle", "lost", {"kind": "lost"}), "lost-write", "Lifecycle broken: lost"),
    (blame("linearizable", None, {"kind": "Lost update"}), "lost-update", "Acknowledged writes were lost"),
    (blame("bank", "wrong-total", {"kind": "Wrong total"}), "bank:wrong-total", "Bank broken: Wrong total"),
    (blame("transactions", "g0"), "transactions:g0", "Transactions are not isolated as promised"),
    (blame("ledger", "double-charge"), "ledger:double-charge", "Ledger broken"),
    (blame("My books", "Größe: falsch"), "my-books:größe-falsch", "My books broken"),
    (blame("ledger", "stuck", outcome="liveness"), "not-recovered:stuck", "Did not recover"),
    (
        blame("invariant", "missing", {"check": "a: {b}"}),
        "missing-ids:a: {b}",
        "The check “a: {b}” failed: missing IDs",
    ),
    (blame("script", "failed-assertion", {"kind": "test_a"}), "failed-test:test_a", "The test test_a failed"),
    (crash(), "crash:killed", "An agent crashed: killed"),
    (
        ProblemRecord(kind="violation", message="Log Matching: n1", code="invariant", detail="Log Matching"),
        "broken-invariant:Log Matching",
        "Log Matching",
    ),
]


@pytest.mark.parametrize(("part", "key", "old"), NAMES)
def test_a_failure_has_its_key_and_answers_to_its_old_name(part, key, old, tmp_path):
    results, other, document = build_results(part), build_results(blame("other")), {}
    machine_output.add_results(document, tmp_path, results)
    assert (document["runs"][0]["keys"], document["runs"][0]["symptoms"]) == ([key], [old])
    assert translate_name(key) == key
    for name in key, old, format_title(key):
        assert signatures.shows_symptom(results, name) and not signatures.shows_symptom(other, name)


@pytest.mark.parametrize(("part", "key", "old"), [NAMES[0], NAMES[2], *NAMES[7:]])
def test_a_failure_of_an_earlier_release_is_not_new(part, key, old, tmp_path):
    """The other names covered several keys, which only the run can tell apart."""
    test = store.read_test_record(RELEASES / "format-5")
    new = digests.summarize_run("a/20260102T000000", "20260102T000000", test, build_results(part))
    stamp = "20260101T000000"
    before = msgspec.structs.replace(new, format=3, run=f"a/{stamp}", night=stamp, symptoms=(old,))
    (tmp_path / digests.FILE).write_bytes(msgspec.json.Encoder().encode_lines([before, new]))
    [bug] = collect_bugs_with_status(read_store(tmp_path).nights)
    assert (bug.symptom, bug.status, bug.seen) == (key, "ongoing", 2)


def test_a_report_and_a_hunt_have_the_same_title():
    for source in [*KINDS_BY_SOURCE, *filter(is_key, KINDS)]:
        results = build_results(blame(*source.split(":", 1)))
        [key] = signatures.list_keys(results)
        assert build_headline(results)[0] == signatures.choose_title(key, "")


def test_the_manual_lists_the_common_keys_in_their_order():
    section = (ROOT / "docs/reference/results.md").read_text().split("## Failure keys")[1].split("\n## ")[0]
    listed = re.findall(r"^\| `([a-z-]+)[:`]", section, re.M)
    assert {*KINDS_BY_SOURCE.values()} <= {*listed} <= {*KINDS} and listed == sorted(listed, key=get_rank)


def test_an_excused_failure_is_not_red_and_hides_no_other():
    lost = blame("set-full", "lost", valid="allowed", excuse=EXEMPTION)
    late = ProblemRecord(kind="recovery", message="late", excuse=DOUBT)
    results = build_results(lost, late, crash(excuse=EXEMPTION), blame("set-full", "stale"))
    assert signatures.list_symptom_keys(results) == [
        "stale-read",
        "lost-write (allowed)",
        "crash:killed (allowed)",
    ]
    assert signatures.list_keys(build_results(late, outcome="unknown")) == ["no-verdict:crowded"]


def test_the_survey_compares_keys():
    row = KnownResult("", "", "invalid", "", keys=("lost-write", "bank"))
    verdicts = blame("set-full", "lost"), blame("bank", "wrong-total"), blame("set-full", "stale")
    assert [signatures.shows_known_result(build_results(one), row) for one in verdicts] == [True, True, False]


def test_an_old_script_still_belongs_to_its_record():
    run = RELEASES / "3d3b6103/stores/hunt/invariant-scenario/20261231T233403"
    record = repeats.read(run)
    assert record.symptom == "missing-ids:kept"
    assert identify_fault_set(read(run / "script.json")).key == "683017dabaa37ab0"  # as 0.4.0 computes it


def test_the_samples_of_format_5_have_keys():
    run = RELEASES / "format-5"
    results, record, scenario = store.read_results(run), repeats.read(run), read(run / "scenario.json")
    assert (results.format, record.format, scenario.version) == (formats.VERDICTS, formats.REPEATS, 8)
    assert signatures.list_keys(results) == [record.symptom] == [scenario.key] == ["ledger:double-charge"]
    assert (results.problems[0].excuse, signatures.list_allowed_keys(results)) == (DOUBT, ["lost-write"])


class Ledger:
    name = "ledger"

    def check(self, history):
        writes = sum(op.f == "write" and op.type == "invoke" and op.key == "x" for op in history.ops)
        return blame(self.name, "double-charge" if writes > 1 else "lost-refund")


class Books(Register):
    def checkers(self, test):
        return [Ledger()]


@pytest.fixture
def books(monkeypatch):
    monkeypatch.setitem(sys.modules, "books", module := ModuleType("books"))
    module.Books = Books
    writes = [Invocation(value / 10, 0, "write", "x", value) for value in (1, 2, 3)]
    return simulate(
        Scenario(workload="books:Books", nodes=1, servers=1, time_limit=0.5, operations=writes)
    ).scenario


def test_two_kinds_of_a_users_evidence_are_two_bugs(books, tmp_path):
    assert "failure returned" in replay(books, "sim", tmp_path)[2][-1]
    _, results, notes = replay(
        msgspec.structs.replace(books, operations=books.operations[:1]), "sim", tmp_path
    )
    assert "another failure (ledger:lost-refund)" in notes[-1]
    assert "failure returned" in describe_replay_outcome(msgspec.structs.replace(books, key=None), results)
    bugs = collect_bugs_with_status(read_store(tmp_path).nights)
    assert [one.symptom for one in bugs] == ["ledger:double-charge", "ledger:lost-refund"]
    assert len(shrink(books, runs_max=15).operations) == 2


def test_the_report_shows_each_excuse(books, tmp_path):
    directory, results, _ = replay(books, "sim", tmp_path)
    results.problems.append(crash(excuse=EXEMPTION))
    results.verdicts.append(blame("gossip", "late", valid="unknown", excuse=DOUBT))
    store.write_results(directory, results)
    report.write(directory)
    page = (directory / "report.html").read_text()
    assert "The promise ends at &lt;a crash&gt;." in page and DOUBT.reason in page


@pytest.mark.parametrize(
    ("node", "status", "is_orderly", "key"),
    [
        ("worker-2", "exit status 0", True, "crash:exit status 0 of worker"),
        ("n2", "exit status 0", True, "crash:exit status 0"),
        ("worker-2", "exit status 1", True, "crash:PoolTimeout in fetch"),
        ("worker-2", "exit status 0", False, "crash:PoolTimeout in fetch"),
    ],
)
def test_an_error_that_a_node_has_handled_does_not_name_its_exit(node, status, is_orderly, key):
    error = LoggedError(kind="exception", name="PoolTimeout in fetch", message="", node=node)
    problem = crash(node=node, error=error, exits=(ExitRecord(at=1, is_orderly=is_orderly),))
    results = build_results(msgspec.structs.replace(problem, status=status), outcome="crashed")
    assert signatures.list_keys(results) == [key]
    (released_name,) = signatures.list_failure_signatures(results)
    assert released_name == "An agent crashed: PoolTimeout in fetch"
    assert signatures.shows_symptom(results, released_name)
