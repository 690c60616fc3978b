"""A failure's story on the first screen, in the terminal and in issue.md."""

from dataclasses import replace

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from markdown_it import MarkdownIt

from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.invariant import FinalChecks
from splitbrain.checkers.versions.sessions import Sessions
from splitbrain.harness import store
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import History
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading import report
from splitbrain.harness.reading.index.stories import read_short_story
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.report import run_files
from splitbrain.harness.reading.report.expectations import describe_load
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.issue import render_issue, write_issue
from splitbrain.harness.reading.report.issue_files import find_issue
from splitbrain.harness.reading.report.markdown import Document
from splitbrain.harness.reading.report.services import name_program
from splitbrain.harness.reading.report.story import _describe_transaction, analyze, read_terminal_lines
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.store import calls, repeats
from splitbrain.harness.store.signatures import choose_title, list_symptom_keys
from splitbrain.harness.suite.causes import describe_cause
from splitbrain.harness.suite.run import explain_failure
from splitbrain.harness.verdict import Evidence, Verdict
from tests.harness.reading.report.stories import Story
from tests.support.pages import text_of

LOST = "Acknowledged writes were lost"
CUT = [["n3", "n1"], ["n1", "n3"], ["n3", "n2"], ["n2", "n3"]]


@pytest.fixture
def lost(synthetic, tmp_path):
    """A write is lost at some time during ten partitions and one power cut."""
    story = Story(synthetic(10, 3, members=False), tmp_path)
    story.call(0.5, "n2", "add", 43)
    for at in range(1, 11):
        story.inject("partition", at, at + 0.5, cut=CUT)
    story.inject("power", 8.6, 8.8, nodes=["n2"])
    story.call(20, "n2", "read", None, [])
    story.inject("pause", 21, 22, nodes=["n1"])
    story.call(30, "n1", "read", None, [])
    return story


def check(story, *problems):
    story.explain(build_checker_by_name("set-full"), problems=problems)
    return analyze(run_files.load(story.directory))


def record_reruns(story, symptom, kind):
    sets = (repeats.FaultSet(size=1, kinds=(kind,), runs=3, failures=2),)
    repeats.write(story.directory, repeats.Repeats(symptom=symptom, fault_count=12, sets=sets, smallest=0))


def test_many_partitions_do_not_hide_one_power_cut(lost):
    story = check(lost).story
    assert [one.at for one in story.steps] == [1, 2, 3, 8.6]
    assert "4 of the 11 faults before the failure" in story.basis
    assert "does not prove a cause" in story.basis
    assert "n2 lost power" in read_terminal_lines(lost.directory, 3)[1]


@pytest.mark.parametrize("reader", ["n2", "n3"])
def test_an_image_with_many_losses_tells_those_of_the_node_that_lacks_the_write(synthetic, tmp_path, reader):
    story, nodes = Story(synthetic(10, 3, members=False), tmp_path), ["n1", "n2", "n3"]
    needed = [{"node": node, "change": {"call": "create", "path": path}} for node in nodes for path in "abc"]
    story.call(0.5, "n1", "add", 43)
    story.inject("crash-images", 1, 2, nodes=nodes, lost="some", needed=needed)
    story.call(20, reader, "read", None, [])
    issue = render_issue(check(story))
    assert "These are 3 of 9 losses" in issue
    assert [node for node in nodes if f"On {node}, the creation" in issue] == [reader]


def test_the_reruns_decide_which_faults_are_told(lost):
    record_reruns(lost, LOST, "power")
    analysis = check(lost)
    assert [one.at for one in analysis.story.steps] == [8.6]
    assert "repeated in 2 of 3 reruns" in render_issue(analysis)


def test_no_fault_is_blamed_for_a_failure_that_needs_none(lost):
    repeats.write(
        lost.directory, repeats.Repeats(symptom=LOST, fault_count=12, without_faults="same failure")
    )
    assert check(lost).story.format_lines()[1].startswith("No fault is needed")


def test_a_forbidden_line_is_not_blamed_on_later_faults(lost):
    error = LoggedError(kind="pattern", name="BUG", message="BUG", node="n2", line=1)
    lost.run.logs = {"n2": "2026-11-24T10:00:04.200+01:00 BUG\n"}
    record_reruns(lost, "forbidden-log:BUG", "partition")
    story = check(
        lost, Problem("violation", "n2 logged BUG", code="log-pattern", node="n2", error=error)
    ).story
    assert [one.at for one in story.steps] == [1]


def test_a_drawn_setting_is_part_of_the_story(lost):
    lost.run.test = msgspec.structs.replace(lost.run.test, extra={"AOF": "no"})
    assert check(lost).story.format_lines()[0].endswith("Settings: AOF=no.")


@pytest.mark.parametrize(("count", "is_folded"), [(2, False), (30, True)])
def test_long_settings_are_folded_on_the_page(lost, count, is_folded):
    settings = {f"size_{number}": "1" for number in range(count)}
    lost.run.test = msgspec.structs.replace(lost.run.test, extra=settings)
    check(lost)
    text = text_of(report.write(lost.directory))
    assert f"size_{count - 1}=1" in text.partition("n2 lost power")[0]
    assert ("Its settings" in text) == is_folded


def test_the_page_has_the_promise_the_faults_and_the_proof_before_the_rest(lost):
    check(lost)
    text = text_of(report.write(lost.directory))
    parts = ("are linearizable", "n2 lost power", "add 43 succeeded", "The other faults (8)")
    assert sorted(parts, key=text.index) == [*parts]
    assert (lost.directory / "issue.md").read_text().startswith(f"# proconsul: {LOST}\n")


def test_the_terminal_tells_it_in_ten_lines(lost):
    run = check(lost).run
    lines = explain_failure(run.test, lost.directory, run.results).partition("\n\n")[0].splitlines()
    assert len(lines) <= 10
    assert not lines[0].endswith("set-full.")
    assert [line.partition(":")[0] for line in lines[1:7]] == ["Expected", *["Fault"] * 4, "Seen"]


def test_the_story_is_about_the_symptom_that_was_rerun(lost):
    error = LoggedError(
        kind="panic", name="panic in wal.Open", message="EOF", node="n2", excerpt="panic: EOF"
    )
    crash = Problem("crash", "n2 ended by itself", at=8.9, code="exit", node="n2", error=error)
    record_reruns(lost, "An agent crashed: panic in wal.Open", "power")
    text = render_issue(check(lost, crash))
    assert text.startswith("# proconsul: A node crashed: panic in wal.Open")
    assert "n2 logged:\n\n```text\npanic: EOF\n" in text
    assert f"The run also showed: {LOST}." in text
    assert "add 43" in " ".join(read_terminal_lines(lost.directory, symptom=LOST))


def test_each_exit_has_its_own_issue_with_the_faults_before_it(lost):
    def crash(name, at, status):
        error = LoggedError(kind="panic", name=name, message=name, node="n2", excerpt=f"trace of {name}")
        return Problem("crash", "n2 ended", at=at, code="exit", node="n2", error=error, status=status)

    check(lost, crash("early", 1.2, "exit status 1"), crash("late", 8.9, "exit status 0"))
    report.write(lost.directory)
    early, late, loss = (
        find_issue(lost.directory, key).read_text() for key in ("crash:early", "crash:late", "lost-write")
    )
    assert "exit status 1" in early and "lost power" not in early.partition("<details>")[0]
    assert "exit status 0" in late and "lost power" in late.partition("<details>")[0]
    assert "trace of early" not in late
    assert loss.startswith(f"# proconsul: {LOST}")
    assert (
        "bug:\n\n- A node crashed: early\n"
        in write_issue(lost.directory, "crash:late", ["crash:early"]).read_text()
    )
    assert write_issue(lost.directory, "stale-read") is None


def test_an_issue_has_the_nearest_operations_and_only_those_that_were_sent(synthetic, tmp_path):
    story = Story(synthetic(10, 3, members=False), tmp_path)
    story.inject("kill", 1, 2, nodes=["n2"])
    story.call(7, "n2", "read", None, 2, key="r1")
    story.run.add(8, "invoke", 900, "cas", node="n1", key="r1", value=[2, 3])
    story.run.add(
        8.1, "fail", 900, "cas", node="n1", key="r1", value=[2, 3], error="no", code=ErrorCode.UNSUPPORTED
    )
    story.read_stale_value(9, "n3")
    story.call(9.1, "n1", "read", None, 2, key="r1")
    story.explain()
    text = render_issue(analyze(run_files.load(tmp_path)))
    assert "n2 served again at 7.000 s" in text
    assert "| 7.000 s | n2 | read 2" in text and "| 9.100 s | n1 | read 2" in text
    assert "`cas`" not in text and "compare-and-set" not in text


@pytest.mark.parametrize(
    ("status", "words"), [("open", "not make the run red"), ("back again", "marked as fixed")]
)
def test_the_page_says_that_a_failure_is_kept(lost, status, words):
    results = check(lost).run.results
    results.standings = [Standing(key="lost-write", status=status, name="failover", reason="<b>ticket 412")]
    store.write_results(lost.directory, results)
    text = text_of(report.write(lost.directory))
    assert all(part in text for part in (f"{status.capitalize()}:", words, "<b>ticket 412"))


def test_a_failure_to_recover_has_a_story_and_a_pass_has_none(synthetic, tmp_path):
    story = Story(synthetic(10, 3, members=False), tmp_path)
    story.call(0.5, "n2", "add", 43)
    story.inject("kill", 1, 2, nodes=["n2"])
    story.call(3, "n1", "read", None, [43])
    text = render_issue(check(story, Problem("recovery", "n2 did not serve", code="unserved", node="n2")))
    assert all(part in text for part in ("n2 was killed", "works again", "n2 did not serve", "not repeated"))
    (tmp_path / "issue.md").write_text(text)
    assert check(story).story is None
    report.write(tmp_path)
    assert not (tmp_path / "issue.md").exists()


@pytest.mark.parametrize("day", ["2026-11-24T", "I1124 ", "I20261124 "])
def test_a_rare_line_is_quoted_and_a_repeated_one_only_once(lost, day):
    def log(at, text):
        return f"{day}10:00:{3 + at:06.3f} {text}\n"

    lines = [
        log(0.1, "[WARN] slow disk"),
        *(log(2 + n / 99, f"[ERROR] no route, try {n}") for n in range(99)),
    ]
    lines += [log(8.7, "[WARN] slow disk"), log(8.9, "[INFO] dropped 7 torn records, token=hunter22")]
    lost.run.logs = {"n2": "".join(lines)}
    text = render_issue(check(lost))
    assert [text.count(one) for one in ("slow disk", "no route", "torn records", "hunter22")] == [0, 1, 1, 0]


_PIECES = [*"`*_\\|\n a#[]()!<>~", "```", "<img>", "[a](b)", "![a](b)", "</details>", "@team", "\x1b"]


@given(st.lists(st.sampled_from(_PIECES), max_size=12).map("".join))
def test_a_systems_text_never_becomes_markup(text):
    document = Document(str)
    document.add_paragraph(text)
    document.add_table(["a"], [[text]])
    document.add_code(text)
    tokens = MarkdownIt("commonmark").enable(["table", "strikethrough"]).parse(str(document))
    assert {one.type for token in tokens for one in token.children or ()} <= {"text", "code_inline"}
    assert [one.type for one in tokens if one.type in ("fence", "html_block", "heading_open")] == ["fence"]


def test_a_title_is_more_than_a_checkers_name():
    assert choose_title("ledger", "ledger: 3 sums are wrong") == "Ledger broken: 3 sums are wrong"


def exit_of(node, at, **fields):
    error = LoggedError(kind="message", name="bad", message="bad", node=node, excerpt="bad", **fields)
    return Problem("crash", "ended", at=at, code="exit", node=node, error=error, status="exit status 1")


@pytest.fixture
def quiet(synthetic, tmp_path):
    story = Story(synthetic(10, 3, members=False), tmp_path)
    story.call(0.5, "n2", "add", 43)
    story.call(30, "n1", "read", None, [43])
    return story


def test_the_loss_of_the_failed_node_is_told_first(quiet):
    nodes, file = ["n1", "n2", "n3"], {"path": "conf", "size": 9, "written_size": 9, "is_zeroed": True}
    needed = [{"node": node, "change": {"call": "write", "path": "conf"}, "file": file} for node in nodes]
    quiet.act(2, "start-crash-images", {"nodes": nodes, "lost": "some", "needed": needed})
    line = check(quiet, exit_of("n3", 3)).story.format_lines()[1]
    assert "restarted. On n3, `conf` was left as 9 NUL bytes. No sync of `conf`" in line


@pytest.mark.parametrize(("count", "ended", "is_told"), [(6, 4, True), (2, 4, False), (6, 5, False)])
def test_only_many_failed_requests_before_the_next_crash_are_told(quiet, count, ended, is_told):
    quiet.inject("kill", 1, 2, nodes=["n2"])
    quiet.act(5, "start-crash-images", {"nodes": ["n1", "n2", "n3"]})
    for process in range(900, 900 + count):
        quiet.run.add(3, "invoke", process, "read", node="n2")
        quiet.run.add(ended, "info", process, "read", node="n2", error="no")
    text = render_issue(check(quiet, exit_of("n2", 6)))
    assert (f"n2 was not seen to serve again: none of the next {count} requests succeeded" in text) == is_told


def test_the_issue_counts_an_applications_probes_among_its_requests(quiet):
    run = check(quiet, exit_of("n2", 6)).run
    counts = {"submit": {"ok": 33, "fail": 81}, "probe": {"fail": 249}}
    test = msgspec.structs.replace(run.test, workload="invariant", drives_application=True)
    text = describe_load(test, msgspec.structs.replace(run.results, counts=counts))
    assert "This run sent 114 requests, and 249 more as probes" in text


def test_the_issue_of_an_exit_has_the_service_and_its_last_entries_but_no_operations(quiet):
    roles = replace(quiet.run.test.roles, services={"db": ("n2",), "api": ("n1", "n3")})
    quiet.run.test = msgspec.structs.replace(quiet.run.test, roles=roles)
    text = render_issue(check(quiet, exit_of("n2", 1, last_entries="Stopped all queues")))
    assert text.startswith("# proconsul, service db: A node crashed")
    assert "Stopped all queues" in text and "| sent |" not in text


@pytest.mark.parametrize(
    ("command", "program"),
    [
        ("A=1 sh -c 'exec $(pg_config --bindir)/postgres -k \"\"'", "postgres"),
        ("sh -c 'cd data && exec ./server'", "server"),
        ("sh -c 'mkdir data; ./server | tee log'", ""),
        ("server 'unclosed", ""),
    ],
)
def test_the_program_of_a_command_is_named_only_if_it_is_obvious(command, program):
    assert name_program(command) == program


def test_a_commit_is_told_with_the_requests_before_it():
    sent = [
        calls.Call("api", "db", "INSERT orders", 1),
        calls.Call("worker", "db", "DELETE jobs", 2),
        calls.Call("api", "db", "COMMIT", 3, fault="reset"),
    ]
    span = FaultSpan(3, 3, 3, frozenset(), None, "", False)
    assert _describe_transaction(span, sent).startswith("It followed `INSERT orders` between")


def test_a_rebuilt_issue_keeps_its_variants(lost):
    check(lost)
    issue = write_issue(lost.directory, "lost-write", ["crash:early"])
    stored = lost.directory / "variants.json"
    assert stored.read_text() == '{"format":1,"variants":{"lost-write":["crash:early"]}}'
    report.write(lost.directory)
    assert "- A node crashed: early" in issue.read_text()
    stored.write_text("{")
    report.write(lost.directory)
    assert LOST in issue.read_text()


def test_the_terminal_names_the_kinds_that_it_does_not_show(lost):
    assert check(lost).story.format_lines(3)[1].endswith("11 other faults, including partition and pause.)")


def test_the_issue_has_no_advice_on_the_system_file(synthetic, tmp_path):
    story = Story(synthetic(10, 3, members=False), tmp_path)
    query = {"expect": "exactly once", "operations": ["order"], "within": 1, "checks": ["shipped"]}
    story.call(1, "n1", "submit", 7, key="order")
    for at in (5, 7):
        story.call(at, "n1", "check", query, {"ids": []}, key="shipped")
    story.explain(FinalChecks())
    analysis = analyze(run_files.load(tmp_path))
    assert "raise `within`" in " ".join(analysis.story.format_lines())
    text = render_issue(analysis)
    assert "lacks 1 acknowledged ID" in text and "`within`" not in text


@pytest.mark.parametrize(("settings", "is_advised"), [({"AOF": "no"}, True), ({}, False)])
def test_the_page_says_when_its_command_needs_trust(lost, settings, is_advised):
    command = ["splitbrain", "test", "--workload=set", *["--nemesis=kill"] * 30]
    lost.run.test = msgspec.structs.replace(lost.run.test, extra=settings, agent=None, command=command)
    check(lost)
    text = text_of(report.write(lost.directory))
    assert "--again=" in text
    assert text.count("--trust") == text.count("add --trust)") == is_advised


@pytest.mark.parametrize(("valid", "has_other_issues"), [("invalid", True), ("allowed", False)])
def test_the_page_names_other_issues_only_if_they_are_written(lost, valid, has_other_issues):
    results = check(lost).run.results
    evidence = [Evidence(summary="a stale read", operations=[], kind="stale-read")]
    stale = Verdict(checker="linearizable", valid=valid, summary="stale", evidence=evidence)
    results = judge_run(History([]), [*results.verdicts, stale], [])
    assert len(list_symptom_keys(results)) == 2
    store.write(lost.directory / "verdicts.json", results)
    page = report.write(lost.directory).read_text()
    assert (lost.directory / "issues").exists() == has_other_issues
    assert ("Any other failure has its own" in page) == has_other_issues


def test_an_error_that_a_node_survived_is_on_the_first_screen_and_in_the_terminal(lost):
    results = check(lost).run.results
    error = LoggedError(kind="exception", name="KeyError in close", message="n4", node="n3", line=29)
    results.log_findings = [error]
    store.write(lost.directory / "verdicts.json", results)
    assert (
        "Logged: KeyError in close, at nodes/n3/log:29." in describe_cause(lost.directory, results)["lines"]
    )
    page = report.write(lost.directory).read_text()
    assert "<h2>Logged</h2><p><code>KeyError in close</code>, at nodes/n3/log:29." in page


def test_the_index_begins_with_the_most_relevant_fault_and_not_the_earliest(lost):
    check(lost)
    short = read_short_story(lost.directory, "lost-write", may_be_slow=True)
    earliest = next(line for line in short.lines if line.startswith("Fault: "))
    assert "lost power" in short.key_fault and "lost power" not in earliest


def test_a_write_with_two_versions_is_told_with_its_own_promise_and_both_versions(synthetic, tmp_path):
    run = Story(synthetic(10, 3, members=False), tmp_path)
    run.call(15.1, "n2", "write", 204, key="s2", version=242)
    run.call(15.2, "n2", "read", None, 204, key="s2", version=211)
    run.call(18.9, "n2", "read", None, 204, key="s2", version=242)
    run.explain(Sessions())
    expected, _, seen = read_terminal_lines(tmp_path, 3)
    assert expected.startswith("Expected: Each write takes effect once")
    assert seen.startswith("Seen: ") and "211" in seen and "242" in seen
