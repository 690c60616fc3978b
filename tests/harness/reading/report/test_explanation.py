"""The explanation of a failed run, from histories that the real checkers judge."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.replicas import Replicas
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.history import History
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import explanation, formatting, run_files, run_logs
from splitbrain.harness.reading.report.account import build_account
from splitbrain.harness.reading.report.explanation import build_explanations, list_findings
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
from splitbrain.harness.reading.report.fault_table import FaultRow
from splitbrain.harness.reading.report.outages import name_fault
from splitbrain.harness.reading.report.shades import lay_out_fault_bands
from splitbrain.harness.store import ProblemRecord, protocol_trace
from splitbrain.harness.store.anomalies import relabel_stale_compare_and_set
from splitbrain.harness.suite.run import explain_failure
from tests.harness.reading.report.stories import Story, explain_run

ISOLATE_N2 = [["n2", "n1"], ["n1", "n2"], ["n2", "n3"], ["n3", "n2"]]


@pytest.fixture
def story(synthetic: Any, tmp_path: Path) -> Story:
    return Story(synthetic(10, 3, members=False), tmp_path)


def lose_writes_of_a_deposed_leader(story: Story) -> None:
    story.call(1, "n2", "add", 0)
    leaders = {"leaders": [[3.1, "n2"], [4.0, "n1"]]}
    story.inject("partition", 3, 6, leaders, target="leader", cut=ISOLATE_N2)
    for number in range(1, 33):
        story.call(4.1 + number / 40, "n2", "add", number)
    story.call(9, "n1", "read", None, [0])


def test_lost_writes_are_grouped_by_node_role_and_time(story: Story) -> None:
    lose_writes_of_a_deposed_leader(story)
    assert story.explain(SetFull()) == [
        "Write that was later lost: At 4.125 s, the system acknowledged “add 1” via n2. "
        "It was found missing via n1 at 9.000 s.",
        "The client talked to: n2 (the deposed leader). "
        "Leader at 4.125 s: n1 (the system had named n1 125 ms earlier). Hit by the nearest fault: n2.",
        "In effect on n2: partition of n2 from n1 n3 (n2 was the leader, and was deposed meanwhile), "
        "from 3.000 s to 6.000 s, which began 1.12 s "
        "before the event at 4.125 s.",
        "All 32 lost writes were acknowledged via n2 (the deposed leader), between 4.125 s and 4.900 s. "
        "Each time, n1 was the leader.",
    ]
    page = report.write(story.directory).read_text()
    assert (
        page.index("<h1") < page.index(">Promise<") < page.index("All 32 lost writes") < page.index(">Seed<")
    )


def test_a_change_of_role_in_the_trace_splits_a_group(story: Story) -> None:
    lose_writes_of_a_deposed_leader(story)
    story.explain(SetFull())
    elections = [("n2", 0.5, 1), ("n1", 4.51, 2)]
    steps = [{"node": node, "at": at, "role": "leader", "term": term} for node, at, term in elections]
    protocol_trace.write(story.directory, steps, began=0.0)
    run = run_files.load(story.directory)
    (explained,) = build_explanations(build_account(run, []), list_findings(run))
    assert [(one.role, one.count) for one in explained.groups] == [
        ("the leader", 16),
        ("the deposed leader", 16),
    ]


def test_a_read_that_spans_its_nodes_step_down_gets_both_roles_and_the_election(story: Story) -> None:
    story.inject("pause", 2, 4.9, nodes=["n2"], held=True)
    story.read_stale_value(5, "n2")
    story.explain()
    changes = [("n2", 0.5, "leader", 1), ("n1", 3.0, "leader", 2), ("n2", 4.999, "follower", 2)]
    steps = [dict(zip(("node", "at", "role", "term"), one, strict=True)) for one in changes]
    protocol_trace.write(story.directory, steps, began=0.0)
    _, nodes, _, mechanism, election = explain_run(story.directory)
    assert "n2 (a follower; the deposed leader when the operation began)." in nodes
    assert mechanism.startswith("Messages from peers to n2 waited")
    assert election == "n1 replaced n2 as the leader at 3.000 s. n2 stepped down only at 4.999 s."


def test_an_old_store_without_a_list_of_affected_operations_is_explained(story: Story) -> None:
    lose_writes_of_a_deposed_leader(story)
    sentences = story.explain(SetFull())
    path = story.directory / "verdicts.json"
    stored = msgspec.json.decode(path.read_bytes())
    (evidence,) = stored["verdicts"][0]["evidence"]
    del evidence["kind"]
    evidence["details"] = {"kind": "lost"}
    path.write_bytes(msgspec.json.encode(stored))
    assert explain_run(story.directory) == sentences[:-1]


def test_a_loss_names_the_fault_between_the_last_sighting_and_the_first_miss(story: Story) -> None:
    story.call(1, "n1", "add", 7)
    story.inject("pause", 2, 3, nodes=["n1"])
    story.call(4, "n2", "read", None, [7])
    story.inject("kill", 5, 6, nodes=["n1", "n2", "n3"])
    story.call(7, "n3", "read", None, [])
    story.inject("pause", 8, 9, nodes=["n1"])
    story.call(10, "n3", "read", None, [])
    first, _, *context = story.explain(SetFull())
    assert first.endswith("It was still read via n2 at 4.000 s, and was found missing via n3 at 7.000 s.")
    assert context == [
        "Afterwards on n1: pause of n1, from 2.000 s to 3.000 s, which began 1.00 s "
        "after the event at 1.000 s.",
        "Afterwards on n1: kill of n1 n2 n3, from 5.000 s to 6.000 s, which began 4.00 s "
        "after the event at 1.000 s.",
        "No fault had touched n1 by 1.000 s.",
    ]


def test_a_fault_on_another_node_is_not_attributed_to_this_one(story: Story) -> None:
    story.inject("pause", 3, 6, nodes=["n3"])
    story.inject("kill", 7, 8, nodes=["n2"])
    story.read_stale_value(5, "n2")
    assert story.explain() == [
        "First wrong event: At 5.000 s, the system served “read 1” on key r1 via n2 "
        "(process 14, begun at 4.998 s).",
        "The client talked to: n2 (it may only have forwarded the request). Leader at 5.000 s: not known. "
        "Hit by the nearest fault: n3.",
        "In effect elsewhere: pause of n3, from 3.000 s to 6.000 s, which began 2.00 s "
        "before the event at 5.000 s.",
        "No fault had touched n2 by 5.000 s.",
    ]


def test_the_first_of_many_violations_is_found_although_worse_ones_fill_the_evidence(story: Story) -> None:
    story.inject("pause", 3, 20, nodes=["n3"])
    for key, at in enumerate([2, *range(10, 17)]):
        story.call(0.1, "n1", "write", 1, key=key)
        story.call(0.2, "n1", "write", 2, key=key)
        story.call(0.3, "n1", "read", None, 2, key=key)
        story.call(at, "n2" if key else "n1", "read", None, 1, key=key)
    first, *_, last = story.explain()
    assert first.startswith("First wrong event: At 2.000 s, the system served “read 1” on key 0 via n1")
    assert last.startswith("The 8 violations")
    assert last.endswith("between 2.000 s and 16.000 s: 7 via n2, 1 via n1.")


def test_a_fault_that_was_being_injected_is_not_denied(story: Story) -> None:
    story.inject("pause", 5.0005, 6, nodes=["n2"])
    story.read_stale_value(5, "n2")
    assert story.explain()[2] == (
        "Starting on n2: pause of n2, from 5.000 s to 6.000 s, which was requested 500 µs before the event "
        "at 5.000 s, and may already have taken effect."
    )


def test_a_fault_of_an_unknown_kind_and_the_action_that_it_overlapped_are_named(story: Story) -> None:
    story.inject("maintenance", 0.5, 0.6, nodes=["n1"], condition="snapshot")
    story.inject("maintenance", 2, 3.5, nodes=["n2"], condition="defragmentation", background=True)
    story.inject("gremlin", 3, 4, nodes=["n2"])
    story.read_stale_value(5, "n2")
    assert story.explain()[2:] == [
        "Earlier on n2: gremlin fault on n2, from 3.000 s to 4.000 s, "
        "which ended 1.00 s "
        "before the event at 5.000 s.",
        "Earlier on n2: maintenance (defragmentation) on n2, from 2.000 s to 3.500 s, "
        "which ended 1.50 s "
        "before the event at 5.000 s.",
        "Earlier elsewhere: maintenance (snapshot) on n1, from 0.500 s to 0.500 s, "
        "which ended 4.50 s "
        "before the event at 5.000 s.",
    ]


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        ("pause", {"target": "held-leader", "nodes": ["n2"], "held": True},
         "pause of n2 with incoming messages held (n2 was the leader)"),
        ("network", {"links": [["n1", "n2"]], "held": True},
         "network fault (messages held, then released in a random order on n1 → n2)"),
        ("clock", {"clocks": {"n2": {"offset": 3.0, "rate": 1.0}}}, "clock fault (n2 +3 s)"),
        ("crash-point", {"nodes": ["n1"], "leader": "n2", "record": "vote"},
         "power cut of n1 at an fsync of a vote"),
    ],
)  # fmt: skip
def test_each_form_of_fault_is_found_on_the_nodes_that_it_touched(
    story: Story, kind: str, value: dict[str, Any], text: str
) -> None:
    story.inject(kind, 3, 4, **value)
    story.read_stale_value(5, "n2")
    place = "around" if kind == "crash-point" else "on"  # its victim is n1
    assert story.explain()[2].startswith(f"Earlier {place} n2: {text}, from 3.000 s")


def test_a_fault_at_a_system_call_begins_when_it_fires(story: Story) -> None:
    fired = {"fired": {"n2": {"syscall": "write", "path": "wal/0.log", "after": 1.5}}}
    story.inject("syscall", 3, 6, fired, nodes=["n2"], action="kill", step="kill at write 2 of wal/#.log")
    story.read_stale_value(5, "n2")
    assert story.explain()[2] == (
        "In effect on n2: syscall fault (kill at write 2 of wal/#.log) on n2, fired at 4.500 s, "
        "from 4.500 s to 6.000 s, which began 500 ms "
        "before the event at 5.000 s."
    )
    (span,) = list_fault_spans(History(story.run.ops()), ["n1", "n2", "n3"])
    assert name_fault(span).endswith("on n2, fired at 4.500 s")


@pytest.mark.parametrize(
    ("action", "outcome", "effect"),
    [
        ("hold-kill", {"held": 0.02, "killed": True},
         "The call was held for 20.0 ms while the node's other threads ran on. "
         "Then n2 was killed, at 4.520 s, before the call ran."),
        ("hold-kill", {"held": 0.02}, "The call was held for 20.0 ms while the node's other threads ran on."),
        ("kill", {"killed": True}, "The node was killed before the call ran."),
        ("EIO", {}, "The call did not run, and returned EIO."),
    ],
)  # fmt: skip
def test_what_happened_to_a_system_call_is_said_in_plain_words(
    story: Story, action: str, outcome: dict[str, Any], effect: str
) -> None:
    fired = {"fired": {"n2": {"syscall": "write", "path": "wal/0.log", "after": 1.5, **outcome}}}
    story.inject("syscall", 3, 6, fired, nodes=["n2"], action=action)
    story.read_stale_value(5, "n2")
    assert story.explain()[3] == f"At 4.500 s, n2 called write on wal/0.log. {effect}"


@pytest.mark.parametrize(
    ("outcome", "end"),
    [({"held": 0.02, "killed": True}, "4.620"), ({"killed": True}, "4.600"), ({"held": 0.02}, "4.520")],
)
def test_a_fault_at_a_system_call_ends_with_its_hold_or_the_restart(story: Story, outcome, end) -> None:
    stop = {"nodes": [], "fired": {"n2": {"after": 1.5, **outcome}}, "leaders": [[4.8, "n1"]]}
    story.inject("syscall", 3, 6, stop, nodes=["n2"], action="hold-kill", boot=0.1)
    story.read_stale_value(5, "n2")
    _, nodes, fault, *_ = story.explain()
    assert fault.startswith("Earlier on n2") and f"from 4.500 s to {end} s" in fault
    assert "Leader at 5.000 s: n1 (the system had named n1 200 ms earlier)." in nodes


@pytest.mark.parametrize(("restarted", "title"), [([], "Earlier"), (["n2"], "In effect")])
def test_a_kill_at_a_call_lasts_while_its_node_is_down_and_has_its_failover(story: Story, restarted, title):
    stop = {"nodes": restarted, "fired": {"n2": {"after": 0.5, "killed": True}}}
    story.inject("syscall", 3, 6, stop, nodes=["n2"], action="kill", boot=0.1)
    story.read_stale_value(5, "n2")
    story.explain()
    elections = [("n2", 0.5, 1), ("n1", 4.5, 2)]
    steps = [{"node": node, "at": at, "role": "leader", "term": term} for node, at, term in elections]
    protocol_trace.write(story.directory, steps, began=0.0)
    _, _, fault, _, election = explain_run(story.directory)
    assert fault.startswith(title) and election == "n1 replaced n2 as the leader at 4.500 s."


def test_earlier_power_cuts_of_the_node_are_named_too(story: Story) -> None:
    for at, (kind, node) in enumerate(
        [("power", "n2"), ("power", "n3"), ("custom", "n2"), ("power", "n2")], 1
    ):
        story.inject(kind, at, at + 0.5, nodes=[node])
    story.read_stale_value(5, "n2")
    assert story.explain()[-1] == (
        "Earlier on n2: power cut of n2, from 1.000 s to 1.500 s, "
        "which ended 3.50 s before the event at 5.000 s."
    )


@pytest.mark.parametrize(("written", "nearest"), [(4.1, "Earlier"), (7.9, "Afterwards")])
def test_the_nearest_fault_comes_first(story: Story, written: float, nearest: str) -> None:
    story.inject("kill", 3, 4, nodes=["n3"])
    story.call(written, "n1", "write", 5, key="r2")
    story.inject("kill", 8, 9, nodes=["n3"])
    story.compare(r2={"n1": [5, 6], "n2": [5, 6], "n3": [None, 0]})
    _, first, *_ = story.explain(Replicas())
    assert first.startswith(nearest)


def test_the_evidence_of_a_loss_agrees_with_its_explanation(story: Story) -> None:
    story.run.add(0.5, "invoke", 99, "add", node="n1", value=0)
    story.call(1, "n1", "add", 1)
    story.call(1.5, "n1", "add", 2)
    story.call(2, "n1", "read", None, [0, 1, 2])
    story.call(3, "n2", "read", None, [])
    story.call(9, "n3", "read", None, [])
    first, *_, last = story.explain(SetFull())
    assert "“add 1”" in first
    assert first.endswith("was found missing via n2 at 3.000 s.")
    assert last.startswith("Both lost writes")
    assert run_files.load(story.directory).results.verdicts[0].summary == (
        "Lost: 1 was acknowledged at 1.000 s (client at n1), and is missing from the read that began at "
        "8.998 s (client at n3) (2 more elements likewise). It has been missing since the read that ended at "
        "3.000 s (client at n2). Of the 3 lost elements, 2 had an acknowledged add. 2 of the 2 reads that "
        "show this were entirely empty, although other reads were not. Check that the client (a system "
        "file's `scan`) does not report an error as an empty result."
    )


def test_a_compare_and_set_is_not_called_a_read_and_the_headline_has_the_first_evidence(story: Story) -> None:
    story.read_stale_value(5, "n2")
    story.call(6, "n1", "write", 1, key="r2")
    story.call(7, "n1", "write", 2, key="r2")
    story.call(7.5, "n1", "read", None, 2, key="r2")
    story.call(8, "n2", "cas", [1, 3], key="r2")
    story.explain()
    page = report.write(story.directory).read_text()
    assert "A compare-and-set succeeded on an overwritten value</h1>" in page
    assert "Stale read on key r2" not in page
    shown = page[page.index('<section id="evidence"') :]
    assert shown.index("Stale compare-and-set on key r2") < shown.index("Stale read on key r1")


@pytest.mark.parametrize("has_gossip", [False, True])
def test_gossip_is_offered_only_if_the_nodes_gossiped(story: Story, has_gossip: bool) -> None:
    story.read_stale_value(5, "n2")
    story.explain()
    steps = [{"node": "n1", "at": 1.0, "role": "leader", "term": 1}]
    steps += [{"node": "n1", "at": 2.0, "to": "n2", "about": "gossip"}] * has_gossip
    protocol_trace.write(story.directory, steps, began=0.0)
    page = report.write(story.directory).read_text()
    assert 'value="raft" checked' in page
    assert ('value="gossip"' in page) == has_gossip


def test_a_divergence_outranks_stale_reads_and_is_traced_to_its_node_and_write(story: Story) -> None:
    story.read_stale_value(12, "n3")
    story.call(8, "n1", "write", 5, key="r2")
    story.call(9, "n1", "write", 6, key="r0")
    story.inject("kill", 8.01, 8.5, nodes=["n3"])
    story.inject("pause", 11, 13, nodes=["n1"])
    story.compare(
        r0={"n1": [3, 9], "n2": [3, 9], "n3": [6, 7]}, r2={"n1": [5, 6], "n2": [5, 6], "n3": [None, 0]}
    )
    sentences = story.explain(Linearizable("cas-register"), Replicas())
    assert sentences[4].startswith("First wrong event (Stale reads): At 12.000 s")
    assert sentences[:4] == [
        "Most serious (Replicas have diverged): n3 differs from the other replicas: "
        "at the end, key r2 is missing on n3, but "
        "5 (version 6) on n1 n2. The newest of these values is from “write 5” on key r2, acknowledged via n1 "
        "at 8.000 s. 2 keys differ, and this one has the oldest known difference among them.",
        "Afterwards on n3: kill of n3, from 8.010 s to 8.500 s, which began 10.0 ms "
        "after the event at 8.000 s.",
        "Afterwards elsewhere: pause of n1, from 11.000 s to 13.000 s, which began 3.00 s "
        "after the event at 8.000 s.",
        "No fault had touched n3 by 8.000 s.",
    ]
    headline, _, why = formatting.build_headline(run_files.load(story.directory).results)
    assert headline == "Replicas have diverged"
    assert why.startswith("2 of 9 keys still differ")
    run = run_files.load(story.directory)
    message = explain_failure(run.test, story.directory, run.results)
    assert "invalid: replicas: 2 of 9 keys" in message.splitlines()[0]
    assert "\nSeen: n3 differs from the other replicas" in message


def test_an_earlier_lesser_anomaly_comes_after_the_most_serious(story: Story) -> None:
    story.read_stale_value(5, "n2")
    story.compare(size={"n1": [1, 0], "n2": [2, 0], "n3": [3, 0]})
    worst, _, first, _ = story.explain(Linearizable("cas-register"), Replicas())
    assert first.startswith("First wrong event (Stale reads): At 5.000 s, the system served “read 1”")
    assert worst.startswith(
        "Most serious (Replicas have diverged): No group of equal replicas is the largest"
    )
    assert worst.endswith("The history does not show when that was written.")


def test_a_crash_is_explained_and_a_valid_run_is_not(story: Story) -> None:
    story.call(1, "n1", "write", 1, key="r1")
    story.inject("power", 2, 3, nodes=["n2"])
    story.call(9, "n1", "read", None, 1, key="r1")
    assert story.explain() == []
    crash = ProblemRecord(
        kind="crash", message="n2 ended on its own: exit status 1", node="n2", status="exit status 1", at=3.25
    )
    assert story.explain(problems=[crash]) == [
        "First wrong event: At 3.250 s, n2 exited by itself.",
        "Earlier on n2: power cut of n2, from 2.000 s to 3.000 s, "
        "which ended 250 ms "
        "before the event at 3.250 s.",
    ]


def test_control_characters_do_not_reach_the_terminal(story: Story) -> None:
    story.call(1, "n1", "add", "\x1b[2J")
    story.call(2, "n1", "read", None, [])
    first, _, _ = story.explain(SetFull())
    assert first.isprintable()
    assert "[2J" in first


def test_a_broken_invariant_is_the_headline_and_is_located_at_its_subject(story: Story) -> None:
    story.call(1, "n1", "write", 1, key="r1")
    message = "Leader Completeness: n3 leads without an entry of n2 (seen on n1)"
    problem = ProblemRecord(
        kind="violation", message=message, code="invariant", node="n3", detail="Leader Completeness"
    )
    first, _ = story.explain(problems=[problem])
    assert (
        first
        == "First wrong event: At 1.000 s, the simulator found the invariant broken, and stopped the run."
    )
    assert explanation.list_findings(run_files.load(story.directory))[0].nodes == ("n3",)
    results = run_files.load(story.directory).results
    assert formatting.build_headline(results)[0] == "Broken invariant: Leader Completeness"


def test_a_simulated_run_has_its_logs_aligned_by_its_trace(story: Story) -> None:
    story.run.logs["n1"] = (
        "2020-01-01T00:00:07.000Z [INFO] agent.raft: entering leader state: term 2\n"
        "2020-01-01T01:00:10.000Z [INFO] under a clock fault\n"
    )
    story.inject("clock", 3, 6, clocks={"n1": {"offset": 3600.0, "rate": 1.0}})
    story.read_stale_value(5, "n2")
    story.explain()
    protocol_trace.write(story.directory, [{"node": "n1", "at": 1.5, "role": "leader", "term": 2}], began=0.0)
    (log,) = run_logs.read_logs(run_files.load(story.directory), None)
    assert log.times == [1.5, 4.5]


def test_faults_between_two_events_of_a_diagram_are_drawn_in_their_order() -> None:
    faults = [FaultRow(10, 20, "kill", "", ""), FaultRow(30, 40, "pause", "", "")]
    kill, pause = lay_out_fault_bands([(0, 100.0), (50 * 10**9, 200.0)], 300.0, faults)
    assert 100 < kill.x < kill.x + kill.width < pause.x < pause.x + pause.width < 200


def test_a_read_of_a_value_that_a_compare_and_set_replaced_stays_a_stale_read() -> None:
    read = (
        "Stale read on key r1: process 2 on n2 read 2 although it had been replaced: process 6 on n1 "
        "replaced 2 by 6"
    )
    assert relabel_stale_compare_and_set(read) == read
    assert relabel_stale_compare_and_set("Stale read on key r1: process 6 on n1 replaced 2 by 6").startswith(
        "Stale compare"
    )


def test_a_fault_within_a_long_operation_is_pointed_out(story: Story) -> None:
    story.call(0.1, "n1", "write", 1, key="r1")
    story.call(0.2, "n1", "write", 2, key="r1")
    story.run.add(2, "invoke", 99, "read", node="n2", key="r1")
    story.inject("kill", 3, 4, nodes=["n3"])
    story.run.add(5, "ok", 99, "read", node="n2", key="r1", value=1)
    assert "The operation spanned the fault that began at 3.000 s." in story.explain()
