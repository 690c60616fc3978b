"""What nodes did, as their logs tell it."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report import log_events, logs
from splitbrain.harness.records.leadership import LeadershipRecord
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.systems.leadership import Leadership

BEGAN = datetime(2026, 3, 1, 12, 0, 0, tzinfo=UTC)


def log(folder: Path, node: str, *lines: str) -> logs.Log:
    """Lines that each begin with their second."""
    stamped = (f"2026-03-01T12:00:{line[:2]}.000Z [INFO]  {line[3:]}\n" for line in lines)
    (folder / node).write_text("".join(stamped))
    return logs.read(folder / node, node, 3, BEGAN, 60.0)


def test_who_led_in_which_term_and_who_voted_for_whom(tmp_path: Path) -> None:
    found = log_events.extract_protocol_events(
        [
            log(
                tmp_path,
                "n1",
                "01 agent: agent n1 of datacenter dc1 started: server, id aaaa",
                "02 agent.raft: entering candidate state: term 2",
                "03 agent.raft: entering leader state: term 2",
            ),
            log(
                tmp_path,
                "n2",
                "01 agent: agent n2 of datacenter dc1 started: server, id bbbb",
                "02 agent.raft: votes for aaaa: term 2",
                "04 agent.serf.lan: member n1 failed",
            ),
            log(tmp_path, "n3", "05 raft: 8e9e05c52164694d became follower at term 3"),
        ],
        None,
    )
    assert [(step.at, step.node, step.role, step.term, step.vote) for step in found if step.role] == [
        (1.0, "n1", "follower", 0, ""),
        (1.0, "n2", "follower", 0, ""),
        (2.0, "n1", "candidate", 2, "n1"),
        (2.0, "n2", "follower", 2, "n1"),
        (3.0, "n1", "leader", 2, "n1"),
        (5.0, "n3", "follower", 3, ""),
    ]
    assert [(step.node, step.member, step.believes) for step in found if step.member] == [
        ("n2", "n1", "failed")
    ]


def test_whoever_was_killed_leads_no_more_and_begins_anew(tmp_path: Path) -> None:
    """Its log ends in the middle, and only the history knows why."""

    def done(index: int, second: int, f: str, nodes: list[str]) -> list[Op]:
        time = second * 10**9
        return [
            Op(index=index + more, time=time, type="info", process="nemesis", f=f, value={"nodes": nodes})
            for more in (0, 1)
        ]

    history = History([*done(0, 4, "start-kill", ["n1"]), *done(2, 6, "stop-kill", ["n1"])])
    lines = (
        "01 agent: agent n1 of datacenter dc1 started: server, id aaaa",
        "03 agent.raft: entering leader state: term 2",
        "07 agent: agent n1 of datacenter dc1 started: server, id aaaa",
    )
    found = log_events.extract_protocol_events([log(tmp_path, "n1", *lines)], history)
    assert [(step.at, step.role, step.ended) for step in found] == [
        (1.0, "follower", False),
        (3.0, "leader", False),
        (4.0, "", True),
        (7.0, "follower", False),
    ]


@pytest.mark.parametrize(
    ("line", "elections"),
    [
        ("07 agent.raft: leader is bbbb: term 3", [3.0]),
        ("07 agent.raft: votes for bbbb: term 2", [3.0]),
        ("05 agent.raft: leader is aaaa: term 2", [3.0]),
        ("07 agent.raft: entering leader state: term 2", [3.0, 7.0]),
    ],
    ids=["before its start", "in the same term", "placed after the kill", "elected again"],
)
def test_a_killed_leader_leads_again_only_if_it_says_so(
    tmp_path: Path, line: str, elections: list[float]
) -> None:
    events = [(4, "start-kill"), (4, "start-kill"), (6, "stop-kill"), (6, "stop-kill")]
    history = History(
        Op(index=index, time=at * 10**9, type="info", process="nemesis", f=f, value={"nodes": ["n1"]})
        for index, (at, f) in enumerate(events)
    )
    lines = "03 agent.raft: entering leader state: term 2", line
    found = log_events.extract_protocol_events([log(tmp_path, "n1", *lines)], history)
    assert [step.at for step in found if step.role == "leader"] == elections


def test_a_role_is_of_its_term_alone(tmp_path: Path) -> None:
    """A node that exits by itself has no kill in the history."""
    lines = ("01 agent.raft: entering leader state: term 2", "02 agent.raft: leader is bbbb: term 3")
    found = log_events.extract_protocol_events([log(tmp_path, "n1", *lines)], None)
    assert [(step.role, step.term) for step in found] == [("leader", 2), ("follower", 3)]


def test_a_vote_is_of_its_term_alone(tmp_path: Path) -> None:
    """A candidate of term 2 was shown as having voted for itself in term 3."""
    lines = ("01 agent.raft: entering candidate state: term 2", "02 agent.raft: leader is bbbb: term 3")
    found = log_events.extract_protocol_events([log(tmp_path, "n1", *lines)], None)
    assert [(step.term, step.vote, step.leader) for step in found] == [(2, "n1", ""), (3, "", "bbbb")]


@pytest.mark.parametrize(
    ("kind", "stop", "ends"),
    [
        ("syscall", {"nodes": [], "fired": {"n1": {"after": 0.5, "held": 0.25, "killed": True}}}, [4.75]),
        ("syscall", {"nodes": [], "fired": {"n1": {"after": 0.5, "held": 0.25}}}, []),
        ("crash-point", {"nodes": ["n1"], "fell": []}, [6.0]),
        ("crash-point", {"nodes": [], "fell": ["n1"]}, [6.0]),
    ],
)
def test_a_role_ends_with_a_crash_inside_a_fault(kind, stop, ends, tmp_path: Path) -> None:
    events = [(4, f"start-{kind}", {"nodes": ["n1"]})] * 2 + [(6, f"stop-{kind}", stop)] * 2
    history = History(
        Op(index, at * 10**9, "info", "nemesis", f, None, value)
        for index, (at, f, value) in enumerate(events)
    )
    logs = [log(tmp_path, "n1", "03 agent.raft: entering leader state: term 2")]
    assert [step.at for step in log_events.extract_protocol_events(logs, history) if step.ended] == ends


def test_an_adapters_patterns_are_stored_with_their_flags(tmp_path):
    declared = LogPatterns(role=re.compile(r"NOW (\w+) of epoch (\w+)", re.IGNORECASE))
    stored = msgspec.json.decode(msgspec.json.encode(Leadership().to_record(declared)), type=LeadershipRecord)
    lines = [log(tmp_path, "n1", "01 now leader of epoch 4", "02 now leader of epoch none")]
    (event,) = log_events.extract_protocol_events(lines, None, stored.list_log_patterns())
    assert (event.role, event.term) == ("leader", 4)


@pytest.mark.parametrize(
    "fields",
    [{"announcement": "("}, {"event_patterns": {"role": "no groups"}}, {"event_patterns": {"x": "y"}}],
)
def test_a_damaged_stored_pattern_is_refused(fields):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(fields, LeadershipRecord)


def test_a_pattern_without_its_groups_is_refused():
    with pytest.raises(ValueError, match=r"role must .* 2 group"):
        LogPatterns(role=re.compile("leader"))
