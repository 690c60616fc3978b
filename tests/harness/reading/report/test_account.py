"""The account of a run: who led since when, who served during a fault, and who served again after it."""

import math
import re

import pytest
from msgspec.structs import replace

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness.history import History
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import issue, overview, run_files, story
from splitbrain.harness.reading.report.account import build_account
from splitbrain.harness.reading.report.findings import Finding
from splitbrain.harness.reading.report.key_log_lines import LINES_MAX, choose_key_lines
from splitbrain.harness.reading.report.logs import LEVELS, Log
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from tests.harness.reading.report.leaderships import NODES, TWO, cut, follow, isolate, lead
from tests.harness.reading.report.stories import Story


@pytest.fixture
def run(synthetic, tmp_path):
    return Story(synthetic(10, 3, members=False), tmp_path)


def send(run, fails):
    """Send ten requests a second to each node for 10 s."""
    for tenth in range(100):
        for node in NODES:
            at, process = tenth / 10 + 0.05, len(run.run.events)
            run.run.add(at, "invoke", process, "read", node=node)
            failure = {"error": "refused"} if fails(node, at) else {}
            run.run.add(at + 0.01, "fail" if failure else "ok", process, "read", node=node, **failure)


def list_rows(run):
    run.explain(FaultEffectiveness(servers=NODES, nodes=NODES))
    return build_account(run_files.load(run.directory), ()).faults


def test_each_datacenter_has_its_own_leader_of_a_term(run):
    isolate(run, "n1", 2, 5)
    _, [(_, *clauses)] = follow(run, [lead(0, "n1", 2), lead(0.1, "n3", 2), lead(3, "n4", 3)], TWO)
    assert clauses == ["in dc1, n1 stayed leader", "in dc2, n3 was leader, n4 became leader after 1.00 s"]


def test_a_deposed_leader_does_not_lead_again_by_appending_an_entry(run):
    steps = [lead(0, "n1", 2), lead(3, "n2", 3), lead(4, "n1", 2), ProtocolEvent(5, "n1", ended=True)]
    assert follow(run, steps)[0].periods == {"": [(0, 3, "n1"), (3, math.inf, "n2")]}


@pytest.mark.parametrize(("is_restarted", "leader"), [(False, "n2"), (True, "n1")])
def test_an_old_term_leads_only_after_a_restart(run, is_restarted, leader):
    steps = [lead(1, "n2", 3), *[ProtocolEvent(2, "n1", ended=True)] * is_restarted, lead(3, "n1", 2)]
    assert follow(run, steps)[0].find_leader("n3", 4) == leader


@pytest.mark.parametrize(("shift", "is_polled"), [(0, False), (8, True)])
def test_logs_that_contradict_the_polls_are_not_used(run, shift, is_polled):
    isolate(run, "n1", 2, 5, (2.01, "n1"), (3.1, "n2"))
    leaders, [(_, words)] = follow(run, [lead(shift, "n1", 2), lead(shift + 3.1, "n2", 3)], is_traced=False)
    assert leaders.has_elections("") != is_polled
    assert words == "n1 was leader, n2 became leader after 1.10 s"


def test_a_polled_leader_does_not_lead_while_it_is_dead_or_between_faults(run):
    run.inject("kill", 2, 5, {"leaders": [[2.01, "n1"], [4, "n2"]]}, nodes=["n1"])
    isolate(run, "n1", 8, 9, (8.01, "n2"))
    assert follow(run)[0].periods == {"": [(2, 2, "n1"), (4, 5, "n2"), (8, 9, "n2")]}


@pytest.mark.parametrize(
    ("polls", "words"),
    [
        ([(2.1, "n2"), (3, None), (4, "n2")], "n2 stayed leader"),
        ([(3, "n2")], "n2 was named leader after 1.00 s"),
        (
            [(2.1, "n2"), (3, "n3"), (4, "n2")],
            "n2 was leader, n3 became leader after 1.00 s, n2 was named leader after 2.00 s",
        ),
    ],
    ids=["a poll without a leader", "a late first poll", "an old leader named again"],
)
def test_polls_show_an_election_only_if_a_new_node_follows_another(run, polls, words):
    isolate(run, "n1", 2, 6, *polls)
    assert follow(run)[1][0][1] == words


def test_an_election_during_a_slow_injection_precedes_the_fault(run):
    run.run.add(2, "info", "nemesis", "start-partition")
    run.run.add(4, "info", "nemesis", "start-partition", value={"cut": cut(["n1"], ["n2", "n3"])})
    run.act(5, "stop-partition", {"cut": []})
    [(sentence, words)] = follow(run, [lead(0, "n1", 2), lead(3, "n2", 3)])[1]
    assert sentence.startswith("n1 was cut off") and words == "n2 stayed leader"


def test_a_leader_is_unknown_after_the_system_has_named_none(run):
    isolate(run, "n1", 1, 9, (1.0, "n1"), (4.0, None), (6.0, "n2"), (8.0, None), target="leader")
    leaders, _ = follow(run)
    assert [leaders.find_leader("n1", at) for at in (3, 5, 7)] == ["n1", None, "n2"]
    assert leaders.find_role("n1", 8.5) == "the deposed leader"


@pytest.mark.parametrize("steps", [(), (lead(0, "n2", 2), ProtocolEvent(2, "n2", ended=True))])
def test_a_dead_node_is_not_called_the_leader(run, steps):
    run.inject("kill", 2, 5, {"leaders": [[2.01, "n2"], [3.01, "n2"]]}, nodes=["n2"], target="leader")
    isolate(run, "n2", 3, 6, target="leader")
    (kill, *_), (partition, *_) = follow(run, steps)[1]
    assert kill.startswith("n2, the leader, was killed") and partition.startswith("n2 was cut off")


def test_a_deposed_node_is_not_called_the_leader(run):
    isolate(run, "n1", 3, 6, target="leader")
    assert follow(run, [lead(0, "n1", 2), lead(2, "n2", 3)])[1][0][0].startswith("n1 was cut off")


def test_a_node_that_was_deposed_while_it_was_looked_up_is_not_killed_as_the_leader(run):
    run.run.add(2, "info", "nemesis", "start-kill")
    run.run.add(3, "info", "nemesis", "start-kill", value={"nodes": ["n1"], "target": "leader"})
    run.act(5, "stop-kill", {"nodes": ["n1"]})
    [(sentence, words)] = follow(run, [lead(0, "n1", 2), lead(2.9, "n2", 3)])[1]
    assert sentence.startswith("n1 was killed") and words == "n2 stayed leader"


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_slow_partition_hits_the_leader_unless_that_was_killed_meanwhile(run, is_killed):
    run.inject("kill" if is_killed else "pause", 1.5, 4, nodes=["n1"])
    run.run.add(1, "info", "nemesis", "start-partition", fault_id="slow")
    run.run.add(
        2, "info", "nemesis", "start-partition", fault_id="slow", value={"cut": cut(["n1"], NODES[1:])}
    )
    run.act(3, "stop-partition", {"cut": [], "leaders": [[2.05, "n1"]]})
    steps = [lead(0, "n1", 2), ProtocolEvent(1.5, "n1", role="follower", term=2)]
    _, (sentence, *_) = follow(run, steps, is_traced=False)[1]
    assert sentence.startswith("n1 was cut off" if is_killed else "n1, the leader, was cut off")


@pytest.mark.parametrize(("stepped_down", "words"), [(1.9999, "n1 was"), (2.0001, "n1, the leader,")])
def test_a_graceful_stop_hits_no_leader_that_the_trace_shows_to_have_stepped_down(run, stepped_down, words):
    run.inject("terminate", 2.001, 4, nodes=["n1"], waited=0.0)
    steps = [lead(0, "n1", 2), ProtocolEvent(stepped_down, "n1", role="follower", term=2)]
    [(sentence, *_)] = follow(run, steps)[1]
    assert sentence.startswith(words)


def test_a_proof_is_shaded_with_the_faults_of_the_table_that_took_effect(run):
    run.inject("syscall", 1, 2, {"fired": {}, "missed": ["n1"]}, nodes=["n1"])
    run.inject("kill", 3, 4, nodes=["n3"])
    run.read_stale_value(5, "n2")
    run.explain()
    missed, kill = build_account(run_files.load(run.directory), ()).faults
    page = report.write(run.directory).read_text()
    assert missed.has_missed
    assert {*re.findall(r'<rect class="shade"[^>]*><title>(.*?)</title>', page)} == {kill.label}


def test_the_answers_to_a_scripted_test_name_the_leader_and_its_calls_are_listed(run):
    run.run.test = replace(run.run.test, nemesis="script")
    isolate(run, "n1", 1, 6, (1.01, "n1"))
    run.act(3, "script-call", {"node": "n2", "call": "write('x', 7)", "type": "ok", "result": "None"})
    run.read_stale_value(5, "n1")
    run.act(7, "script-end", {"failure": None, "leaders": [[0.5, "n1"], [2.5, "n2"]]})
    run.explain()
    stored = run_files.load(run.directory)
    text = issue.render_issue(story.analyze(stored))
    assert "Leader at 5.000 s: n2 (the system had named n2 2.50 s earlier)" in text
    assert "| 2.500 s |  | leader() | n2 |" in text and "| n2 | write('x', 7) | ok: None |" in text
    assert overview.count_operations(run.directory, stored.results) == stored.results.operations + 1


def test_each_node_of_a_proof_is_quoted_with_what_is_new_to_it(run):
    isolate(run, "n2", 1, 6)
    run.read_stale_value(5, "n2")
    run.explain()
    lines = {
        "n1": {0.5: "tick", 1.1: "tick", 2.0: "won the election"},
        "n2": {0.1: "won the election"} | {1 + n / 100: f"failed {'x' * n}" for n in range(1, 40)},
        "n3": {2.0: "tick"},
    }
    level = {"n2": LEVELS.index("error")}
    logs = [
        Log(node, "", 0, [*own.values()], [level.get(node, 0)] * len(own), [*own], 0, 0)
        for node, own in lines.items()
    ]
    chosen = choose_key_lines(logs, story.read_story(run.directory))
    assert len(chosen) == LINES_MAX
    assert [one for one in chosen if one.node != "n2"] == [(2.0, "n1", "won the election")]


def test_the_outage_has_the_numbers_of_the_table(run):
    isolate(run, "n1", 2, 6)
    send(run, lambda node, at: 2 < at < (6 if node == "n1" else 3.4))
    [row] = list_rows(run)
    assert [(side.service.successes, side.service.attempts) for side in row.sides] == [(52, 80), (0, 40)]
    page = report.write(run.directory).read_text()
    assert "no request via n2 and n3 succeeded for 1.46 s. During the whole fault, 52 of 80 attempts" in page
    assert "<td>52 of 80</td><td>after 1.46 s</td>" in page


@pytest.mark.parametrize(
    ("until", "is_followed", "words"),
    [
        (5.3, False, "n1 served again at 5.360 s (1.36 s after the fault)"),
        (5.3, True, "n1 served again at 5.360 s (1.36 s after the fault, once another had begun)"),
        (99, False, "n1 was not seen to serve again: none of the next 60 requests succeeded"),
    ],
)
def test_a_recovery_is_that_of_the_nodes_that_stopped_serving(run, until, is_followed, words):
    isolate(run, "n1", 2, 4)
    if is_followed:
        run.inject("pause", 4.1, 5, nodes=["n3"])
    send(run, lambda node, at: node == "n1" and 2 < at < until)
    assert list_rows(run)[0].recovery == words


def test_nodes_that_went_on_serving_are_not_said_to_recover(run):
    isolate(run, "n1", 2, 4)
    send(run, lambda node, at: False)
    assert list_rows(run)[0].recovery == ""


@pytest.mark.parametrize(("silent", "note"), [("n3", "n1 and n2 served, but n3 did not"), ("", "")])
def test_a_partial_partition_names_the_nodes_that_did_not_serve(run, silent, note):
    run.inject("partition", 2, 4, cut=cut(["n1"], ["n3"]))
    send(run, lambda node, at: node == silent and 2 < at < 4)
    [side] = list_rows(run)[0].sides
    assert (side.name, side.note) == ("all nodes", note)


def test_a_cut_between_datacenters_keeps_its_name_while_a_node_is_dead(run):
    run.inject("kill", 1, 5, nodes=["n4"])
    run.inject("partition", 2, 4, cut=cut(*TWO.values()))
    checker = FaultEffectiveness(servers=TWO["dc1"], nodes=(*NODES, "n4"), datacenters=TWO)
    sides = checker.check(History(run.run.ops())).details["faults"][1]["sides"]
    assert {side["side"]: tuple(side["nodes"]) for side in sides} == TWO


def test_a_history_that_was_deleted_is_not_said_to_have_been_empty(run):
    isolate(run, "n1", 2, 4)
    send(run, lambda node, at: node == "n1" and 2 < at < 4)
    list_rows(run)
    (run.directory / "history.jsonl").unlink()
    page = report.write(run.directory).read_text()
    assert "the history was not kept" in page and "nothing was recorded" not in page
    assert "<td>40 of 40</td>" in page


@pytest.mark.parametrize(
    "first",
    ["T2 read t2 = [2 4 ... 12] (12)", "It read “a. b” at 1.5 s", "It read [a. b]", "1 2 ... 9 are lost"],
)
def test_the_gist_of_a_proof_is_a_whole_sentence(first):
    assert Finding("", 0, (), "", reason=f"{first}. So T1 [x] is (much) earlier.").gist == first


def act_slowly(run, begin, end, f, value):
    run.run.add(begin, "info", "nemesis", f)
    run.run.add(end, "info", "nemesis", f, value=value)


def replace_partition_slowly(run, *polls):
    run.act(2, "start-partition", {"cut": cut(["n1"], ["n2", "n3"])})
    act_slowly(run, 4, 5, "start-partition", {"cut": cut(["n2"], ["n1", "n3"])})
    act_slowly(run, 7, 8, "stop-partition", {"cut": [], "leaders": [*map(list, polls)]})


def test_counts_and_delays_say_from_when_they_count_if_a_fault_ended_slowly(run):
    replace_partition_slowly(run)
    send(run, lambda node, at: (node == "n1" and 2 < at < 5.5) or (node == "n2" and 5 < at < 8.5))
    first, second = list_rows(run)
    assert first.sentence.endswith("and for up to 1.00 s more until the next partition")
    assert "succeeded in the first 2.00 s: 40 of 40" in first.describe_effects()
    assert first.returns == [
        "n1 served again at 5.560 s (560 ms after the next partition had replaced this one)"
    ]
    assert second.returns == [
        "n2 served again at 8.560 s (1.56 s after the start of the heal, which took 1.00 s)"
    ]


@pytest.mark.parametrize(
    ("deposed", "named", "is_leader"), [(4.8, "n2", True), (3.8, "n2", False), (4.8, None, False)]
)
def test_a_leader_that_a_slow_injection_deposed_is_named(run, deposed, named, is_leader):
    replace_partition_slowly(run, (3.1, "n2"), (5.3, named), (6.1, "n3"), (6.5, "n3"))
    steps = [lead(3, "n2", 3), ProtocolEvent(deposed, "n2", role="follower", term=3), lead(6, "n3", 4)]
    _, [_, (sentence, *_)] = follow(run, steps, is_traced=False)
    assert sentence.startswith("n2, the leader,") == is_leader


@pytest.mark.parametrize(("until", "has_outage"), [(3.9, True), (2.5, False)])
def test_requests_that_waited_for_a_new_leader_are_an_outage(run, until, has_outage):
    isolate(run, "n1", 2, 8)
    for tenth in range(100):
        at = tenth / 10 + 0.05
        run.run.add(at, "invoke", tenth, "read", node="n2")
        run.run.add(until if 2 < at < until else at + 0.01, "ok", tenth, "read", node="n2")
    list_rows(run)
    assert ("succeeded for 1.90 s" in report.write(run.directory).read_text()) == has_outage
