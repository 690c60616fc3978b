"""The commands of docs/tutorials/raft.md show what the page says."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.reading.report.formatting import build_headline
from splitbrain.harness.store import protocol_trace
from tests.support.lessons import COMMANDS, ROOT


def lesson(
    command: str, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> tuple[str, list[protocol_trace.ProtocolEvent]]:
    """What came out of it, and what the nodes did."""
    monkeypatch.chdir(ROOT)
    main([*shlex.split(command), f"--store={folder}"])
    run = (folder / "latest").resolve()
    return store.read_results(run).summary, list(protocol_trace.read(run))


@pytest.mark.parametrize(
    ("number", "summary"),
    [(3, "Leader Completeness"), (4, "One Vote")],
    ids=["figure 8", "a vote given twice"],
)
def test_a_lesson_ends_as_it_says(
    number: int, summary: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert summary in lesson(COMMANDS[number], tmp_path, monkeypatch)[0]


def test_the_message_that_breaks_a_promise_is_shown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _, steps = lesson(COMMANDS[4], tmp_path, monkeypatch)
    assert ("n3", "n1", "You have my vote in term 3.") in [(one.node, one.to, one.says) for one in steps]


def test_the_headline_of_a_gossip_failure_has_no_remains_of_the_summary(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lesson(COMMANDS[5], tmp_path, monkeypatch)
    assert build_headline(store.read_results(tmp_path / "latest"))[2] == ""


def test_two_servers_stand_against_each_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _, steps = lesson(COMMANDS[1], tmp_path, monkeypatch)
    standing = {(step.term, step.node) for step in steps if step.role == "candidate" and step.at > 0}
    assert len({term for term, _ in standing}) < len(standing)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("number", "summary"), [(0, "Linearizable"), (2, "Linearizable"), (5, "saw n3 failed")]
)
def test_the_longer_lessons_do_so_too(
    number: int, summary: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert summary in lesson(COMMANDS[number], tmp_path, monkeypatch)[0]
