"""The words for outages: stuck work, a failed recovery or failover, mere downtime, and an unfinished wait."""

import gzip
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.checkers.invariant import FinalChecks
from splitbrain.checkers.service import ServiceOverTime
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.reading.report import issue, overview, run_files, run_page, story
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
from splitbrain.harness.reading.report.outages import find_lasting_outage
from splitbrain.harness.reading.report.unfinished import describe_unfinished
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.promises import Exemption
from splitbrain.harness.verdict import Evidence, Verdict
from tests.harness.reading.report.stories import Story

NODES = ["redis", "worker", "api"]
QUERY = {"expect": "at least once", "operations": ["mail"], "within": 2, "checks": ["sent"]}


class Application(Story):
    """A run of 30 s with ten requests a second, in which redis is dead from 2 s to 8 s."""

    def __init__(self, run, directory):
        super().__init__(run, directory)
        roles = Roles({node: (node,) for node in NODES}, ("api",), has_majority=False)
        run.test = replace(run.test, nodes=NODES, roles=roles, workload="invariant")
        run.logs = {"worker": "started\nlost <redis>\n    at main.js:1\n", "api": "", "redis": ""}
        self.acknowledged = {}
        self.inject("kill", 2, 8, nodes=["redis"])

    def send(self, fails=lambda at: 2 < at < 8, name="mail"):
        for tenth in range(300):
            at, number = tenth / 10 + 0.05, len(self.run.events)
            common = {"key": name, "value": number, "node": "api"}
            self.run.add(at, "invoke", number, "submit", **common)
            if fails(at):
                self.run.add(at + 0.01, "info", number, "submit", error="got 500", **common)
            else:
                self.run.add(at + 0.01, "ok", number, "submit", **common)
                self.acknowledged[number] = at

    def check(self, is_done, times=(31, 34)):
        rows = [[number] for number, at in self.acknowledged.items() if is_done(at)]
        for at in times:
            self.call(at, "api", "check", QUERY, {"ids": rows}, key="sent")

    def tell(self, checker):
        """Return the closing summary and the page, and for a failure also its story and issue.md."""
        self.explain(checker)
        run = run_files.load(self.directory)
        analysis = story.analyze(run)
        texts = ["\n".join(overview.read_terminal_lines(self.directory, run.results))]
        if analysis.story:
            texts += ["\n".join(analysis.story.format_lines()), issue.render_issue(analysis)]
        return [*texts, run_page.render_page(run)]

    @property
    def history(self):
        return History(self.run.ops())


@pytest.fixture
def application(synthetic, tmp_path):
    return Application(synthetic(10, 3), tmp_path)


def test_a_stuck_worker_is_named_everywhere_and_gets_no_advice(application):
    application.send()
    application.check(lambda at: at < 2)
    summary, terminal, _, page = texts = application.tell(FinalChecks())
    for text in texts:
        assert "After redis was killed at 2.0 s, no job was finished. worker kept running" in text
        assert "is a limit" not in text and "only late" not in text
    assert "last logged `lost <redis>`" in terminal and "lost &lt;redis&gt;" in page
    assert "lacks 220 acknowledged IDs" in summary
    for room in range(2, 6):
        lines = story.read_terminal_lines(application.directory, room)
        assert len(lines) <= room and {"Outage", "Seen"} <= {line.partition(":")[0] for line in lines}


@pytest.mark.parametrize(("served", "is_limit"), [(8, True), (11, False)])
def test_no_limit_is_suspected_where_a_slow_restart_ended(application, served, is_limit):
    application.send(lambda at: False)
    application.send(lambda at: 2 < at < served, name="browse")
    application.check(lambda at: at > 11)
    assert FinalChecks().check(application.history).valid == ("unknown" if is_limit else "invalid")


@pytest.mark.parametrize(
    ("done_until", "has_lagged", "valid"),
    [
        (2, False, "invalid"),
        (1.7, False, "invalid"),
        (1.3, True, "invalid"),
        (1.3, False, "unknown"),
        (0.7, True, "unknown"),
        (8.3, True, "unknown"),
    ],
)
def test_a_listing_that_cannot_grow_blames_only_work_that_ended_with_a_fault(
    application, done_until, has_lagged, valid
):
    application.send()
    rows = [[number] for number, at in application.acknowledged.items() if at < done_until]
    result = {"ids": rows, "size": len(rows)}
    if has_lagged:
        application.call(0.5, "api", "check", QUERY | {"phase": "early"}, {"ids": []}, key="sent")
    application.call(35, "api", "trickle", 9999, 9999, key="mail")
    for at in (31, 34, 37):
        application.call(at, "api", "check", QUERY, result, key="sent")
    assert FinalChecks().check(application.history).valid == valid


def test_the_reason_names_the_failure_before_what_is_permitted(application):
    application.send()
    application.check(lambda at: not 9 < at < 10)
    terms = Terms(NODES, unless=[Exemption("crash", only_loses_writes=True)])
    summary = application.tell(apply_terms(FinalChecks(), terms))[0]
    (why,) = [line for line in summary.splitlines() if "why:" in line]
    assert "lacks 10 acknowledged IDs" in why and "from the run's first 2.0 s" in why


def test_a_worker_that_was_restarted_is_not_said_to_have_kept_running(application):
    application.inject("kill", 12, 13, nodes=["worker"])
    application.send()
    application.check(lambda at: at < 2)
    assert "no job was finished. worker was started again at 13.0 s" in application.tell(FinalChecks())[0]


@pytest.mark.parametrize(
    ("is_done", "is_stall", "is_limit"),
    [
        (lambda at: at < 2, True, False),
        (lambda at: at < 1.3, True, False),
        (lambda at: at < 0.7, False, True),
        (lambda at: at < 20, False, True),
        (lambda at: at > 20, False, True),
        (lambda at: at > 2, False, False),
        (lambda at: not 1.5 < at < 2, False, False),
    ],
)
def test_a_limit_is_suspected_only_without_a_fault_in_the_whole_gap(application, is_done, is_stall, is_limit):
    application.send(lambda at: 2 < at < 12)
    application.check(is_done)
    (evidence,) = FinalChecks().check(application.history).evidence
    assert ("stall" in evidence.details, evidence.kind == "page-limit") == (is_stall, is_limit)


@pytest.mark.parametrize(
    ("fails", "words"),
    [
        (lambda at: 2 < at < 26, "only at 26.1 s, after another fault had restarted api"),
        (lambda at: 2 < at < 20, "Service returned by itself at 20.1 s"),
        (lambda at: 2 < at < 26 and int(at * 10) % 3 == 0, "requests failed with no fault active"),
    ],
)
def test_a_failed_recovery_in_mid_run_names_its_fault_and_its_repair(application, fails, words):
    application.inject("kill", 25, 26, nodes=["api"])
    application.send(fails)
    texts = application.tell(ServiceOverTime(5))
    assert len(texts) == 4 and "did not recover" in texts[0] and "did not recover" in texts[-1]
    for text in texts:
        assert "After redis was killed at 2.0 s" in text and words in text and "api kept running" in text
        assert "First wrong event" not in text
    # The closing summary does not repeat the promise.
    assert ["within 5 s each time" in text for text in texts] == [False, True, True, True]


def test_a_missing_failover_has_its_own_expectation(application):
    class Unavailable:
        name = "available"

        def check(self, history):
            details = {"at": 2.0, "since": 2.05, "until": 8.0, "within": 3, "away": ["redis"]}
            found = [Evidence(kind="unavailable", summary="It was down.", details=details)]
            return Verdict(
                checker=self.name, valid="invalid", outcome="liveness", summary="No.", evidence=found
            )

    application.send()
    texts = application.tell(Unavailable())
    expectation = "The system serves without redis, after at most 3 s."
    assert [expectation in text for text in texts] == [False, True, True, True]
    assert all("Service returned only at 8.1 s, after the fault ended." in text for text in texts)


def test_a_pass_states_its_outage_in_the_first_lines(application):
    application.send()
    summary, page = application.tell(ServiceOverTime(5))
    sentence = "After redis was killed at 2.0 s, no request was served for 5.95 s. During the whole fault, 0"
    assert summary.startswith("promise kept") and summary.splitlines()[2].startswith(f"outage: {sentence}")
    assert sentence in page.partition('<section class="verdict')[2].partition("</section>")[0]
    for text in (summary, page):
        assert "api served again at 8.060 s (60.0 ms after the fault)" in text


@pytest.mark.parametrize(("until", "subject"), [(26, "request"), (26, "`mail`"), (9, None)])
def test_a_pass_states_an_outage_that_a_fault_ended_before_its_deadline(application, until, subject):
    application.inject("kill", 25, 26, nodes=["api"])
    application.send(lambda at: 2 < at < until)
    application.send(lambda at: subject == "request" and 2 < at < until, "view")
    summary, page = application.tell(ServiceOverTime(20, recovery_limit_seconds=90))
    assert ("With no fault active" in summary) == ("With no fault active" in page) == bool(subject)
    assert (f"no {subject} was served for 16.9 s" in summary) == bool(subject)


def test_the_terminal_states_the_outage_of_a_large_history_as_the_page_does(application):
    application.send()
    _, page = application.tell(ServiceOverTime(5))
    file = application.directory / "history.jsonl"
    file.write_bytes(file.read_bytes().replace(b"{", b"{" + b" " * 9_000_000, 1))
    [line] = overview.read_service_lines(application.directory, run_files.load(application.directory).results)
    assert "served for 5.95 s" in line and line.removeprefix("outage: ") in page


@pytest.mark.parametrize(("seconds", "is_stated"), [(6, True), (0.5, False)])
def test_an_operation_that_works_hides_no_outage_of_another(application, seconds, is_stated):
    application.send(lambda at: 2 < at < 2 + seconds)
    application.send(lambda at: False, "view")
    summary = application.tell(ServiceOverTime(5))[0]
    assert ("outage:" in summary) == ("no `mail` was served" in summary) == is_stated


@pytest.mark.parametrize(
    ("fails", "is_done", "words"),
    [
        (lambda at: at > 2, lambda at: True, "After redis was killed at 2.0 s, no request was served"),
        (lambda at: at > 2 and int(at * 10) % 4 == 0, lambda at: True, "requests still failed"),
        (lambda at: 2 < at < 8, lambda at: at < 2, "still missing 29 s after redis was killed"),
        (lambda at: 2 < at < 15, lambda at: True, ""),
        (lambda at: int(at * 10) % 50 == 49, lambda at: True, ""),
    ],
)
def test_only_missing_work_or_service_is_unfinished(application, fails, is_done, words):
    application.send(fails)
    application.check(is_done, [31])
    text = describe_unfinished(application.history, list_fault_spans(application.history, NODES))
    assert words in text and bool(text) == bool(words)


def test_a_wait_that_was_cut_off_names_the_document_that_meilisearch_lost(tmp_path):
    packed = Path(__file__).with_name("cut_off_wait.jsonl.gz").read_bytes()
    (file := tmp_path / "history.jsonl").write_bytes(gzip.decompress(packed))
    history = History.read(file)
    text = describe_unfinished(history, list_fault_spans(history, ["n1"]))
    verdict = FinalChecks().check(history)
    assert "1 acknowledged ID: add 556569273" in text and "n1 was stopped gracefully at 14." in text
    assert verdict.valid == "unknown" and "556569273" in verdict.summary
    assert not any(advice in verdict.summary for advice in ("kept changing", "--rate", "nodes = 1"))


def test_results_that_do_keep_changing_get_their_advice(application):
    application.send()
    for second in range(31, 35):
        application.check(lambda at, limit=second - 10: at < limit, [second])
    summary = FinalChecks().check(application.history).summary
    assert "lower --rate" in summary and "nodes = 1" not in summary
    assert "lower --rate" in application.tell(FinalChecks())[0].splitlines()[1]


def test_lasting_errors_are_traced_to_the_first_fault_after_which_they_stayed(application):
    application.inject("pause", 12, 13, nodes=["worker"])
    application.inject("pause", 28, 29, nodes=["worker"])
    application.send(lambda at: 2 < at < 8 or (at > 8 and int(at * 10) % 3 == 0))
    assert "Outage: After redis was killed at 2.0 s" in application.tell(ServiceOverTime(5))[1]


def test_checks_do_not_count_as_served_requests(application):
    application.inject("kill", 25, 26, nodes=["api"])
    application.send(lambda at: 2 < at < 26)
    application.check(lambda at: True, times=(10, 12))
    assert "did not recover: 0 of 170 served" in application.tell(ServiceOverTime(5))[0]


def test_an_operation_that_failed_long_before_the_others_stopped_is_named(application):
    application.send(lambda at: at > 2)
    application.send(lambda at: at > 27, name="browse")
    outage = find_lasting_outage(application.history, 8 * 10**9, 31 * 10**9)
    assert (outage.subject, outage.since) == ("`mail`", pytest.approx(2.05))


def test_the_reason_for_a_doubt_is_more_than_its_advice(application):
    class Doubt:
        name = "available"

        def check(self, history):
            found = [Evidence(kind="unavailable", summary="It was down.")]
            return Verdict(checker=self.name, valid="unknown", summary="It was down. Wait.", evidence=found)

    application.send()
    assert "why: The run proves nothing. It was down. Wait." in application.tell(Doubt())[0]


def test_the_terminal_does_not_repeat_what_was_seen(application):
    application.send()
    application.check(lambda at: not 9 < at < 10)
    terminal = application.tell(FinalChecks())[1]
    assert terminal.count("lacks 10 acknowledged IDs") == 1


def test_an_outage_under_a_slow_disk_is_not_called_free_of_faults(application):
    application.inject("disk", 1, 20, nodes=["redis"], condition="slow")
    application.send(lambda at: 2 < at < 14)
    for text in application.tell(ServiceOverTime(20)):
        assert "healed at 8.0 s, with the disk fault" in text and "no fault active" not in text.lower()


def test_a_failed_recovery_under_a_slow_disk_is_not_called_free_of_faults(application):
    application.inject("disk", 1, 29, nodes=["redis"], condition="slow")
    application.send(lambda at: at > 2)
    for text in application.tell(ServiceOverTime(5)):
        assert "no request was served" in text and "No fault was active" not in text


def test_an_outage_that_began_later_is_not_dated_to_its_fault(application):
    application.send(lambda at: 4 < at < 8)
    for text in application.tell(ServiceOverTime(5)):
        assert "at 2.0 s, service went on at first, but then no request was served for 3.95 s" in text


def test_a_final_check_is_not_taken_for_the_return_of_the_service(application):
    application.send(lambda at: at > 2)
    application.check(lambda at: True)
    for text in application.tell(ServiceOverTime(5)):
        assert "(280 were sent from 2.0 s to 30.0 s)" in text
        assert "Only a final check succeeded, at 31.0 s, after the last request." in text


def test_a_quoted_line_has_its_time_in_the_run(application):
    application.run.logs["worker"] = "2026-11-24T10:00:04.200+01:00 lost redis\n"  # the run began at 10:00:03
    application.send()
    application.check(lambda at: at < 2)
    assert "lost redis` at 1.2 s of the run." in application.tell(FinalChecks())[1]
