"""A report names the right node, leader and fault, and its sections agree with each other."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.availability import Availability
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.replicas import Replicas
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.history import History
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import run_files
from splitbrain.harness.reading.report.account import build_account
from splitbrain.harness.reading.report.divergence import relabel_reads_of_diverged_replicas
from splitbrain.harness.reading.report.explanation import Explanation, build_explanations, list_findings
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.registry import create_system
from splitbrain.harness.verdict import Evidence, Verdict
from tests.harness.reading.report.stories import Story


@pytest.fixture
def story(synthetic: Any, tmp_path: Path) -> Story:
    return Story(synthetic(10, 3, members=False), tmp_path)


def explain_with_logs(story: Story, system: str, **lines: dict[float, str]) -> Explanation:
    run = run_files.load(story.directory)
    adapter = create_system(system)
    leadership = adapter.leadership.to_record(adapter.log_patterns)
    run = replace(run, test=msgspec.structs.replace(run.test, system=system, leadership=leadership))
    logs = [Log(node, "", 0, [*log.values()], [], [*log], 0, 0) for node, log in lines.items()]
    return build_explanations(build_account(run, logs), list_findings(run))[0]


def test_a_leader_that_a_fault_deposed_is_not_shown_as_an_untouched_follower(story: Story) -> None:
    story.inject("pause", 2, 4, nodes=["n1"])
    story.call(4.2, "n1", "add", 1)
    story.call(4.3, "n3", "add", 2)
    story.call(9, "n2", "read", None, [])
    story.explain(SetFull())
    explained = explain_with_logs(
        story,
        "etcd",
        n1={0: "became leader at term 1", 4.1: "became follower at term 2"},
        n2={3: "became leader at term 2"},
        n3={3: "became follower at term 2"},
    )
    assert [one.name for one in explained.involved] == ["n1", "n2", "n1"]
    assert explained.involved[0].note.startswith("a follower")
    assert [(one.role, one.faults) for one in explained.groups] == [
        ("a follower that led before the fault", "last: pause of n1 until 4.000 s"),
        ("a follower", "none"),
    ]


@pytest.mark.parametrize(
    ("workload", "others"), [("register", ""), ("set", ", n1 for log (before the workload began)")]
)
def test_each_stream_has_the_leader_of_that_time(story: Story, workload: str, others: str) -> None:
    story.run.test = msgspec.structs.replace(story.run.test, workload=workload)
    story.read_stale_value(5, "n3")
    story.explain()
    keys, log = (f"JetStream cluster new stream leader for '$G > {name}'" for name in ("KV_keys", "log"))
    explained = explain_with_logs(story, "nats", n1={-2: log, -1: keys, 6: keys}, n2={3: keys})
    assert explained.sentences[1] == (
        "The client talked to: n3 (it may only have forwarded the request). "
        f"The last node to become the stream leader: n2 for KV_keys (at 3.000 s){others}."
    )


def test_the_node_of_a_routing_client_is_not_said_to_answer(story: Story) -> None:
    story.inject("pause", 2, 4, nodes=["n1"])
    story.read_stale_value(5, "n2")
    story.explain()
    event, nodes, fault = explain_with_logs(
        story,
        "postgres",
        n1={-2: "database system is ready to accept connections"},
        n2={-1: "database system is ready to accept read only connections"},
    ).sentences
    assert "the system served “read 1” on key r1 for a client on n2" in event
    assert nodes.startswith("The client talked to: not known")
    assert "The last node to become the primary: n1 (before the workload began)." in nodes
    assert fault.startswith("Earlier: pause of n1")


@pytest.mark.parametrize(("term", "is_reused"), [(1, True), (2, True), (3, False)])
def test_a_restart_that_forgot_the_term_is_named(story: Story, term: int, is_reused: bool) -> None:
    story.inject("kill", 2, 3, nodes=["n1", "n2", "n3"])
    story.read_stale_value(5, "n2")
    story.explain()
    _, nodes, second, *_ = explain_with_logs(
        story,
        "pysyncobj",
        n1={1: "became leader at term 2"},
        n2={4: f"became leader at term {term}"},
    ).sentences
    assert nodes.startswith("The client talked to: n2 (the leader).")
    assert second.startswith("A term was used again after the kill of n1 n2 n3 at 2.000 s: n1") == is_reused


@pytest.mark.parametrize(("odd", "label"), [("n2", "Read from a diverged replica"), ("n3", "Stale read")])
@pytest.mark.parametrize("is_set", [False, True])
def test_a_read_is_stale_only_if_its_node_caught_up(story: Story, odd: str, label: str, is_set: bool) -> None:
    if is_set:
        story.call(1, "n1", "add", 2)
        story.call(2, "n2", "read", None, [])
        story.call(3, "n1", "read", None, [2])
    else:
        story.read_stale_value(5, "n2")
    copies = {"n1": [2, 0], "n2": [2, 0], "n3": [2, 0], odd: [None if is_set else 1, 0]}
    story.compare(**{"set/2" if is_set else "r1": copies})
    story.explain(SetFull(linearizable=True) if is_set else Linearizable("cas-register"), Replicas())
    run = run_files.load(story.directory)
    verdict = relabel_reads_of_diverged_replicas(run.history, run.results).verdicts[0]
    assert label in verdict.summary
    assert verdict.evidence[0].summary.startswith(label)


@pytest.mark.parametrize("has_fault", [False, True])
def test_only_a_run_with_a_fault_mentions_a_heal(story: Story, has_fault: bool) -> None:
    if has_fault:
        story.inject("pause", 1, 2, nodes=["n1"])
    story.call(3, "n1", "read")
    assert ("heal" in Availability(10).check(History(story.run.ops())).summary) == has_fault


def test_the_clients_node_the_leader_and_the_victim_are_told_apart(story: Story) -> None:
    story.inject("pause", 1, 2, nodes=["n1"])
    story.inject("partition", 3, 6, cut=[["n3", "n1"], ["n1", "n3"], ["n3", "n2"], ["n2", "n3"]])
    story.read_stale_value(5, "n2")
    story.explain()
    explained = explain_with_logs(
        story, "etcd", n1={0: "became leader at term 1"}, n2={0: "became follower at term 1"}
    )
    _, nodes, nearest, on_leader = explained.sentences
    assert nodes == (
        "The client talked to: n2 (a follower; it may only have forwarded the request). "
        "Leader at 5.000 s: n1. Hit by the nearest fault: n3."
    )
    assert nearest.startswith("In effect around n2: partition of n3 from n1 n2")
    assert on_leader.startswith("Earlier elsewhere: pause of n1 (n1 was the leader)")
    assert "via n2 read 1" in explained.finding.reason
    assert "<dt>Hit by the nearest fault</dt><dd>n3</dd>" in report.write(story.directory).read_text()


def test_a_direct_hit_is_told_apart_from_a_fault_around_the_node(story: Story) -> None:
    story.inject("partition", 2, 7, cut=[["n3", "n1"], ["n1", "n3"], ["n3", "n2"], ["n2", "n3"]])
    story.inject("pause", 3, 6, nodes=["n2"])
    story.read_stale_value(5, "n2")
    text = " ".join(story.explain())
    assert "In effect on n2: pause of n2" in text and "In effect around n2: partition of n3" in text


def test_a_fault_just_before_a_lost_write_is_among_the_nearest(story: Story) -> None:
    story.inject("kill", 0.5, 0.9, nodes=["n1"])
    story.call(1, "n1", "add", 1)
    story.inject("pause", 6, 7, nodes=["n2"])
    story.call(9, "n3", "read", None, [])
    _, nodes, before, later = story.explain(SetFull())
    assert nodes.endswith("Hit by the nearest fault: n1.")
    assert before.startswith("Earlier on n1: kill") and later.startswith("Afterwards elsewhere: pause of n2")


def test_a_fault_that_never_completed_has_no_known_victim(story: Story) -> None:
    story.run.add(2, "info", "nemesis", "start-pause")
    story.read_stale_value(5, "n2")
    assert story.explain()[1].endswith("Hit by the nearest fault: not known.")


def test_a_wrong_read_between_a_write_and_its_loss_is_the_first_wrong_event(story: Story) -> None:
    story.call(1, "n1", "add", 1)
    story.call(2, "n1", "read", None, [1, 99])
    story.call(9, "n1", "read", None, [])
    (first,) = (one for one in story.explain(SetFull()) if one.startswith("First wrong event"))
    assert "At 2.000 s, the system served “read [1, 99]”" in first


def test_the_write_that_dates_a_divergence_is_not_called_wrong(story: Story) -> None:
    story.call(1, "n1", "write", 5, key="r2")
    story.compare(r2={"n1": [5, 6], "n2": [5, 6], "n3": [None, 0]})
    assert story.explain(Replicas())[0].startswith("Oldest known difference: n3 differs")


def test_neither_of_two_conflicting_updates_is_called_wrong(story: Story) -> None:
    story.call(1, "n1", "write", 1, key="r1")
    story.call(2, "n2", "cas", [1, 2], key="r1")
    story.call(2.001, "n3", "cas", [1, 3], key="r1")
    first = story.explain()[0]
    assert first.startswith("First anomaly: ") and first.endswith("need not be the wrong one.")


@pytest.mark.parametrize(
    ("events", "title"), [([6, 7], "First wrong event"), ([6, 7, 8, 9], "First anomaly")]
)
def test_evidence_that_accuses_nothing_blames_only_a_lone_operation(
    story: Story, events: list[int], title: str
) -> None:
    story.read_stale_value(5, "n2")
    story.explain()
    run = run_files.load(story.directory)
    run.results.verdicts[0].evidence[:] = [Evidence(summary="They disagree.", operations=events)]
    assert [one.title for one in list_findings(run)] == [title]


@pytest.mark.parametrize(("read_at", "is_named"), [(5, True), (1.5, False)])
def test_a_leader_that_wins_its_term_again_is_named_only_before_the_failure(
    story: Story, read_at: float, is_named: bool
) -> None:
    story.inject("kill", 2, 3, nodes=["n1", "n2", "n3"])
    story.read_stale_value(read_at, "n2")
    story.explain()
    first, *_ = explain_with_logs(
        story, "pysyncobj", n1=dict.fromkeys((1, 4), "became leader at term 2")
    ).context
    assert ("n1 had led in term 2 before it, but it was elected again in term 2" in first) == is_named


@pytest.mark.parametrize(("cited", "reason"), [([3, 5], "It is stale."), ([5, 7], "")])
def test_a_summary_about_a_later_read_does_not_explain_the_first(
    story: Story, cited: list[int], reason: str
) -> None:
    story.read_stale_value(5, "n2")
    story.explain()
    run = run_files.load(story.directory)
    evidence = Evidence(summary="It is stale.", operations=cited, details={"affected": [5, 7]})
    run.results.verdicts[0].evidence[:] = [evidence]
    assert [one.reason for one in list_findings(run)] == [reason]


def test_the_leader_of_patronis_etcd_is_not_its_primary(story: Story) -> None:
    story.read_stale_value(5, "n2")
    story.explain()
    election = {1: "raft2026/01/01 INFO: 8e9e05c52164694d became leader at term 2"}
    assert "at 5.000 s: n3" in explain_with_logs(story, "etcd", n3=election).sentences[1]
    assert "n3" not in explain_with_logs(story, "patroni", n3=election).sentences[1]


def test_a_logged_takeover_outranks_the_leader_that_the_system_named_last(story: Story) -> None:
    story.inject("pause", 1, 9, nodes=["n2"], target="leader")
    story.read_stale_value(5, "n2")
    story.explain()
    explained = explain_with_logs(story, "patroni", n1={4: "database system is ready to accept connections"})
    assert "Primary at 5.000 s: n1 (the system had named n1 1.00 s earlier)." in explained.sentences[1]


@pytest.mark.parametrize(("odd", "element"), [("[1]", 2), ("[1, 3]", 2), ([1, 2], 3), (None, 1)])
def test_diverged_lists_are_dated_by_their_first_differing_element(story: Story, odd, element) -> None:
    for number in (1, 2, 3):
        story.call(number, "n1", "txn", [["append", "t4", number]])
    story.compare(t4={"n1": ["[1, 2, 3]", 9], "n2": ["[1, 2, 3]", 9], "n3": [odd, 4]})
    first = story.explain(Replicas())[0]
    assert f"The first element that differs, {element}," in first
    assert first.endswith(f"via n1 at {element}.000 s.")


@pytest.mark.parametrize(
    ("usual", "odd"),
    [
        ([*range(50), 777, *range(9)], [*range(50), 888]),
        (str([*range(50), 777]), str([*range(50), 888])),
        ("x" * 99 + "777", "x" * 99 + "888"),
    ],
    ids=["lists", "JSON", "text"],
)
def test_long_copies_are_shown_where_they_differ(story: Story, usual, odd) -> None:
    story.call(1, "n1", "write", 1, key="t4")
    story.compare(t4={"n1": [usual, 9], "n2": [usual, 9], "n3": [odd, 9]})
    on_odd_node, _, on_others = story.explain(Replicas())[0].partition(" on n3, but ")
    assert "888" in on_odd_node
    assert "777" in on_others


def test_a_lagging_copy_does_not_hide_where_two_others_differ(story: Story) -> None:
    story.call(1, "n1", "write", 1, key="t4")
    story.compare(t4={"n1": [[*range(50), 777], 9], "n2": [[0, 1], 2], "n3": [[*range(50), 888], 9]})
    first = story.explain(Replicas())[0]
    assert "[…, 49, 777]" in first and "[…, 49, 888]" in first


@pytest.mark.parametrize(("node", "fault"), [("n3", "kill"), ("n2", "pause")])
def test_a_divergence_is_dated_by_an_earlier_contradiction_of_its_node(story: Story, node, fault) -> None:
    story.inject("kill", 1, 2, nodes=["n3"])
    story.call(3, "n1", "write", 1, key="r1")
    story.call(4, node, "write", 2, key="r1")
    story.inject("pause", 7, 8, nodes=["n3"])
    story.call(9, "n1", "write", 3, key="r1")
    story.compare(r1={"n1": [3, 9], "n2": [3, 9], "n3": [3, 8]})
    shared = Evidence(kind="shared-revision", summary="Two writes share a revision.", operations=[5, 7])
    verdict = Verdict(checker="revisions", valid="invalid", summary=shared.summary, evidence=[shared])
    first, second, *_ = story.explain(Replicas(), SimpleNamespace(name="revisions", check=lambda _: verdict))
    assert ("via n3 and n1 already contradicted each other at 4.000 s" in first) == (node == "n3")
    assert second.startswith(f"Earlier on n3: {fault}")


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("clock", {"clocks": {"n1": {"offset": 60}, "n2": {"offset": 9}}}),
        ("disk", {"nodes": ["n1", "n2"], "condition": "slow"}),
    ],
)
def test_a_constant_fault_is_only_the_background_of_a_short_one(story: Story, kind, value) -> None:
    story.inject(kind, 0.5, 20, **value)
    story.inject("pause", 2, 4.9, nodes=["n2"])
    story.read_stale_value(5, "n2")
    _, nodes, nearest, background = story.explain()
    assert nodes.endswith("Hit by the nearest fault: n2.")
    assert nearest.startswith("Earlier on n2: pause of n2")
    assert background.startswith(f"In effect on n2: {kind} fault")


def test_a_long_partition_does_not_hide_a_kill_that_has_just_ended(story: Story) -> None:
    story.inject("partition", 1, 20, cut=[["n3", "n1"], ["n1", "n3"], ["n3", "n2"], ["n2", "n3"]])
    story.inject("kill", 2, 4.9, nodes=["n2"])
    story.read_stale_value(5, "n2")
    assert story.explain()[3].startswith("Earlier on n2: kill of n2")


def test_a_loss_names_the_leader_that_lacked_the_write(story: Story) -> None:
    story.call(1, "n1", "add", 1)
    story.call(9, "n3", "read", None, [])
    story.explain(SetFull())
    logs = {"n1": {0: "became leader at term 1"}, "n2": {3: "became leader at term 2"}}
    sentences = explain_with_logs(story, "etcd", **logs).sentences
    assert "When it was found missing, at 9.000 s, n2 was the leader." in sentences
