"""The explanation on unusual runs: it states nothing false, and never costs the report."""

import msgspec
import pytest

from splitbrain.checkers.replicas import Replicas
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.history import History
from splitbrain.harness.reading import report
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.store import ProblemRecord, protocol_trace
from tests.harness.reading.report.stories import Story, explain_run


@pytest.fixture
def story(synthetic, tmp_path):
    return Story(synthetic(10, 3, members=False), tmp_path)


def steps(story, *rows):
    protocol_trace.write(
        story.directory, [dict(zip(("node", "at", "role", "term"), r, strict=True)) for r in rows], began=0.0
    )
    return " ".join(explain_run(story.directory))


def lose(story):
    story.call(1, "n1", "add", 7)
    story.call(9, "n3", "read", None, [])


def test_deposed_before_the_fault_began(story):
    lose(story)
    story.inject("kill", 5, 6, nodes=["n2"])
    story.explain(SetFull())
    text = steps(story, ("n1", 0.1, "leader", 1), ("n2", 0.1, "follower", 1), ("n2", 3, "leader", 2))
    assert "deposed meanwhile" not in text, text


def test_leader_of_another_datacenter_is_no_successor(story):
    story.run.test = msgspec.structs.replace(story.run.test, datacenters=2)
    lose(story)
    story.explain(SetFull())
    text = steps(story, ("n1", 0.1, "leader", 1), ("n3", 0.2, "leader", 2))
    assert "deposed" not in text, text


def test_excused_exit_is_not_a_wrong_event(story):
    story.call(3, "n1", "add", 7)
    story.call(9, "n3", "read", None, [])
    story.inject("syscall-error", 1, 2.5, {"fired": {"n2": {"after": 0.5}}}, nodes=["n2"])
    crash = [ProblemRecord(kind="crash", message="n2 ended on its own: exit 1", node="n2", at=1.6)]
    story.explain(SetFull())
    r = check_history_and_decide_outcome(History(story.run.ops()), [SetFull()], crash, safety_only=True)
    (story.directory / "verdicts.json").write_bytes(msgspec.json.encode(r))
    first = explain_run(story.directory)[0]
    assert "crashed" not in first, first


def test_exit_before_the_excusing_fault_is_a_wrong_event(story):
    story.call(3, "n1", "add", 7)
    story.call(9, "n3", "read", None, [])
    story.inject("syscall-error", 1, 2.5, {"fired": {"n2": {"after": 0.5}}}, nodes=["n2"])
    crash = [ProblemRecord(kind="crash", message="n2 ended on its own: exit 1", node="n2", at=0.5)]
    story.explain(SetFull())
    results = check_history_and_decide_outcome(History(story.run.ops()), [SetFull()], crash, safety_only=True)
    (story.directory / "verdicts.json").write_bytes(msgspec.json.encode(results))
    assert "n2 exited by itself" in " ".join(explain_run(story.directory))


def test_fault_cut_short_by_a_violation(story):
    story.call(1, "n1", "add", 7)
    story.run.add(2, "info", "nemesis", "start-upgrade")
    story.call(4, "n3", "read", None, [])
    story.run.add(5, "info", "nemesis", "start-upgrade", error="ended by a violation")
    text = story.explain(SetFull())
    assert "upgrade (never completed)" in " ".join(text)


def test_missed_syscall_fault_touched_nothing(story):
    story.inject(
        "syscall",
        0.2,
        2,
        {"fired": {"n2": {"after": 0.1}}, "missed": ["n1", "n3"], "nodes": ["n2"]},
        nodes=["n1", "n2", "n3"],
        step="kill at write 1",
    )
    lose(story)
    text = story.explain(SetFull())
    assert "No fault had touched n1 by 1.000 s." in text, text


def test_key_zero(story):
    story.call(1, "n1", "write", 5, key=0)
    story.call(2, "n1", "write", 6, key=0)
    story.compare(**{"r/0": {"n1": [6, 2], "n2": [6, 2], "n3": [5, 2]}})
    text = story.explain(Replicas())
    assert "does not show" not in text[0], text


@pytest.mark.parametrize(
    "value",
    [
        {"clocks": {"n1": {"offset": "5s", "rate": 1}}},
        {"clocks": {"n1": 3}},
        {"clocks": {"n1": {"offset": 3}}},
        {"links": [["n1", "n2"]], "lost": "5%"},
        {"nodes": ["n1"], "fired": True},
        "isolated",
        None,
    ],
)
def test_own_nemesis_keeps_the_report(story, value):
    story.act(0.5, "start-mine", value)
    story.act(2, "stop-mine", None)
    lose(story)
    story.explain(SetFull())
    assert "Lost" in report.write(story.directory).read_text()


def test_markup(story):
    bad = "</script><img src=x>\x1b[2J\x9b\u202e"
    story.call(1, "n1", "add", bad, key=bad)
    story.call(9, "n3", "read", None, [], key=bad)
    story.inject("mine", 2, 3, nodes=["n1"], step=bad)
    story.run.logs = {
        "n1": f"2026-11-24T10:00:04.000+01:00 {bad}\n"
        "9999-12-31T23:59:59.9-23:59 x\n0001-01-01 00:00:00+23:00 y\n"
    }
    text = "".join(story.explain(SetFull()))
    assert "<img src=x>" not in report.write(story.directory).read_text()
    assert not {*"\x1b\x9b\u202e"} & {*text}
