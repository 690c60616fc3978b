"""The top of a failed run's report: one sentence, a table, and the calls around the request."""

import msgspec
import pytest

from splitbrain.checkers.invariant import FinalChecks
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import call_diagram, embedded_run, run_files
from splitbrain.harness.reading.report.operation_table import OperationRow
from splitbrain.harness.store import calls
from splitbrain.harness.store.calls import Call, CallRecord
from splitbrain.harness.suite.run import explain_failure
from splitbrain.harness.verdict import Evidence, Verdict
from tests.harness.reading.report.stories import Story
from tests.support.pages import text_of

ORDER = OperationRow(5.0, 5.5, "api", "order 7", "succeeded", is_marked=True)


@pytest.fixture
def stale(synthetic, tmp_path):
    story = Story(synthetic(10, 3, members=False), tmp_path)
    story.run.test = msgspec.structs.replace(
        story.run.test, system="shop.toml", requests={"read": "GET /{key}"}
    )
    story.read_stale_value(5, "n2")
    story.explain()
    return story


@pytest.mark.parametrize("padding", [0, 50])
def test_the_finding_stands_once_with_a_table(stale, padding):
    results = run_files.load(stale.directory).results
    [verdict] = results.verdicts
    verdict.evidence[0].summary = sentence = "The value is outdated" + ", truly" * padding + "."
    verdict.summary = f"Not linearizable: {sentence}"
    results.summary = f"{verdict.checker}: {verdict.summary}"
    (stale.directory / "verdicts.json").write_bytes(msgspec.json.encode(results))
    text = text_of(report.write(stale.directory))
    assert text.count(sentence) == 1
    assert (text.index(sentence) < text.index("read 1 on key r1 succeeded n2 4.998 s 5.000 s")) == (
        not padding
    )
    assert "read is GET /{key}" in text
    assert "Leader" not in text


def test_the_page_and_the_terminal_name_the_faulted_call(stale, tmp_path_factory):
    record = CallRecord(
        calls=(
            Call("n1", "redis", "DEL <img>", 0.199, fault="reset"),
            Call("n2", "redis", "GET", 4.999, 4.9995, "ok"),
            Call("n2", "db", "COMMIT", 5.2, 5.3, "ok", "lose-response"),
        )
    )
    calls.write(stale.directory, record)
    assert "the connection was reset at DEL <img> from n1 to redis" in " ".join(stale.explain())
    page = report.write(stale.directory)
    assert "n1 to redis: DEL <img>: connection reset" in text_of(page)
    assert "n2 to redis: GET" in text_of(page)
    embedded_run.unpack_run_files(page, copy := tmp_path_factory.mktemp("copy"))
    assert calls.read(copy) == record


def test_a_failed_check_shows_its_request_and_a_later_fault_on_another_service(synthetic, tmp_path):
    story = Story(synthetic(10, 3, members=False), tmp_path)
    story.call(1, "n1", "submit", 7, key="order")
    story.call(2, "n1", "submit", 8, key="order")
    story.inject("terminate", 3, 4, nodes=["n3"], exits={"n3": "killed by SIGKILL"})
    query = {"expect": "exactly once", "operations": ["order"], "within": 1, "checks": ["shipped"]}
    for at in (5, 7):
        story.call(at, "n1", "check", query, {"ids": [[8], [8]]}, key="shipped")
    story.explain(FinalChecks())
    text = text_of(report.write(tmp_path))
    evidence = run_files.load(tmp_path).results.verdicts[0].evidence
    assert [text.count(one.summary.partition("`")[0]) for one in evidence] == [1, 1]  # code is marked up
    for part in (
        "order 7 succeeded n1",
        "order 8 succeeded n1",
        "graceful stop of n3",
        "(n3: killed by SIGKILL)",
    ):
        assert part in text


def test_a_declined_request_is_not_shown_as_a_success(synthetic, tmp_path):
    story = Story(synthetic(10, 3, members=False), tmp_path)
    story.call(1, "n1", "submit", 7, "declined", key="book")
    query = {"expect": "exactly once", "operations": ["book"], "within": 1, "checks": ["booked"]}
    story.call(5, "n1", "check", query, {"ids": [[7]]}, key="booked")
    story.explain(FinalChecks())
    assert "book 7 declined n1" in text_of(report.write(tmp_path))


def test_a_damaged_record_of_calls_is_reported(stale):
    (stale.directory / calls.FILE).write_text("{")
    assert "calls.json cannot be read" in text_of(report.write(stale.directory))


@pytest.mark.parametrize(
    ("fault", "delivered", "expected"),
    [
        ("lose-response", None, ["INCR", "ok: response lost"]),
        ("delay", 5.15, ["INCR: held back", "INCR: arrives late", "ok"]),
        ("delay", None, ["INCR: held back"]),
        ("reset", None, ["INCR: connection reset"]),
        ("kill-caller", None, ["INCR: caller killed"]),
    ],
)
def test_each_fault_is_marked_between_the_request_and_its_response(fault, delivered, expected):
    call = Call("api", "redis", "INCR", 5.1, 5.2, "ok", fault, delivered)
    drawn = call_diagram.lay_out_diagram([call], [ORDER], [])
    assert drawn.lanes == ["client", "api", "redis"]
    assert [one.text for one in drawn.messages] == ["order 7", *expected, "succeeded"]


def test_the_fault_and_its_retry_are_drawn_among_many_calls():
    noise = [Call("api", "db", "SELECT", 4 + number / 100) for number in range(300)]
    hit, retry = Call("api", "redis", "INCR", 5.1, fault="reset"), Call("api", "redis", "INCR", 5.49)
    drawn = call_diagram.lay_out_diagram([*noise, hit, retry], [ORDER], [])
    assert {"INCR: connection reset", "INCR"} < {one.text for one in drawn.messages}
    assert len(drawn.messages) <= call_diagram.CALLS_MAX + 2


def test_a_headline_that_is_all_evidence_is_kept(stale):
    run, sentence = run_files.load(stale.directory), "No write succeeded after the last heal."
    verdict = Verdict(
        checker="evidence", valid="invalid", summary=sentence, evidence=[Evidence(summary=sentence)]
    )
    results = msgspec.structs.replace(
        run.results, outcome="no liveness", summary=f"evidence: {sentence}", verdicts=[verdict]
    )
    assert explain_failure(run.test, stale.directory, results).splitlines()[0].endswith(sentence)
