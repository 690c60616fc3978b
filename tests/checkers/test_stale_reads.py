"""Reads that may be stale: what is promised of them is judged, and stale ones are told as such."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.versions.chances import find_forced_stale_reads
from splitbrain.checkers.versions.stale_reads import StaleReads
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Models, Verdict
from tests.support.oracle import Simulated, register_step, some_order
from tests.support.steps import Choices, choices

Recorded = Callable[..., History]

NODES = ("n1", "n2", "n3")
CUT = {"cut": [["n1", "n3"], ["n3", "n1"], ["n2", "n3"], ["n3", "n2"]]}
"""n3 alone."""


def run(*events: tuple[Any, ...], cut: Any = CUT) -> tuple[tuple[Any, ...], ...]:
    """4 is written, n3 is cut off (or what `cut` says), and the events follow."""
    return (
        (0.0, 0, "invoke", "write", 4, "x", "n1"),
        (0.1, 0, "ok", "write", 4, "x", "n1"),
        (1.0, "nemesis", "info", "start-partition", "one"),
        (1.1, "nemesis", "info", "start-partition", cut),
        *events,
        (5.0, "nemesis", "info", "stop-partition"),
        (5.1, "nemesis", "info", "stop-partition", {"cut": []}),
    )


NEWER = ((2.0, 0, "invoke", "write", 7, "x", "n1"), (2.1, 0, "ok", "write", 7, "x", "n1"))


def read(at: float, node: str, value: int | None, process: int = 2) -> tuple[tuple[Any, ...], ...]:
    return (
        (at, process, "invoke", "read", None, "x", node),
        (at + 0.1, process, "ok", "read", value, "x", node),
    )


def test_a_stale_read_that_nobody_promised_against_is_allowed_and_shown(recorded: Recorded) -> None:
    verdict = StaleReads(servers=NODES, nodes=NODES).check(recorded(*run(*NEWER, *read(3.0, "n3", 4))))
    assert verdict.valid == "allowed"
    assert verdict.models == Models(promised=["consistent-prefix"], broken=["linearizable"])
    assert verdict.details["reads that had to be stale"] == 1
    assert "Stale read on key x: process 2 on n3 read 4" in verdict.evidence[0].summary


def test_what_is_wrong_even_of_stale_reads_is_invalid(recorded: Recorded) -> None:
    """A value from nowhere, and a compare-and-set of what had been overwritten."""
    swap = ((3.0, 1, "invoke", "cas", [4, 9], "x", "n2"), (3.1, 1, "ok", "cas", [4, 9], "x", "n2"))
    for wrong in (read(3.0, "n3", 5), swap):
        verdict = StaleReads(servers=NODES, nodes=NODES).check(recorded(*run(*NEWER, *wrong)))
        assert verdict.valid == "invalid"


def test_a_read_may_be_no_staler_than_promised(recorded: Recorded) -> None:
    history = recorded(*run(*NEWER, *read(3.0, "n3", 4)))
    assert StaleReads(seconds=2.0).check(history).valid == "allowed"
    assert StaleReads(seconds=0.5).check(history).valid == "invalid"


def test_a_bound_that_cannot_be_judged_was_not_kept(recorded: Recorded) -> None:
    """The same value twice: nobody knows which of the two writes was read."""
    again = ((2.0, 0, "invoke", "write", 4, "x", "n1"), (2.1, 0, "ok", "write", 4, "x", "n1"))
    assert StaleReads(seconds=2.0).check(recorded(*run(*again, *read(3.0, "n3", 4)))).valid == "unknown"


def test_reads_of_which_nobody_knows_whether_they_were_stale_are_not_allowed(
    recorded: Recorded, monkeypatch: pytest.MonkeyPatch
) -> None:
    def check(checker: Linearizable, history: History) -> Verdict:
        return Verdict(checker="", valid="valid" if checker.stale_reads else "unknown", summary="out of time")

    monkeypatch.setattr(Linearizable, "check", check)
    verdict = StaleReads().check(recorded(*run(*NEWER, *read(3.0, "n3", 4))))
    assert (verdict.valid, verdict.models) == ("unknown", None)


@pytest.mark.parametrize(
    ("events", "valid", "why"),
    [
        (NEWER, "unknown", "none had to be"),
        ((*read(1.5, "n3", 4), *NEWER), "unknown", "none had to be"),
        ((*NEWER, *read(3.0, "n2", 7)), "unknown", "none had to be"),
        ((*NEWER, *read(3.0, "n3", 7)), "unknown", "Was anything cut?"),
    ],
    ids=["nobody read", "read before the write", "read on the winning side", "the cut leaked"],
)
def test_a_control_without_a_stale_read_shows_nothing(
    recorded: Recorded, events: tuple[Any, ...], valid: str, why: str
) -> None:
    verdict = StaleReads(servers=NODES, nodes=NODES).check(recorded(*run(*events)))
    assert (verdict.valid, why in verdict.summary) == (valid, True)


def test_where_reads_may_be_stale_for_a_while_only_nobody_waits_for_one(recorded: Recorded) -> None:
    history = recorded(*run(*NEWER, *read(3.0, "n2", 7)))
    assert StaleReads(2.0, servers=NODES, nodes=NODES).check(history).valid == "valid"


def test_without_a_cut_no_chance_is_asked_for(recorded: Recorded) -> None:
    history = recorded(*run()[:2], *read(3.0, "n3", 4))
    assert StaleReads(servers=NODES, nodes=NODES).check(history).valid == "valid"
    assert not find_forced_stale_reads(history, NODES, NODES).cut


def test_a_read_had_to_be_stale_only_if_it_began_after_a_write_was_acknowledged(recorded: Recorded) -> None:
    def count(*events: tuple[Any, ...]) -> int:
        return len(find_forced_stale_reads(recorded(*run(*events)), NODES, NODES).reads)

    late, early = read(3.0, "n3", 4), read(2.05, "n3", 4)
    assert count(*NEWER, *late) == 1
    assert count(NEWER[0], early[0], NEWER[1], early[1]) == 0, "begun before"
    for outcome in ("fail", "info"):
        assert count(NEWER[0], (2.1, 0, outcome, "write", 7, "x", "n1"), *late) == 0, outcome


def test_half_of_the_servers_is_no_majority(recorded: Recorded) -> None:
    """n1 and n2 are together, n3 and n4 alone."""
    four = (*NODES, "n4")
    cut = [[one, other] for one in four for other in four if one != other and {one, other} != {"n1", "n2"}]
    history = recorded(*run(*NEWER, *read(3.0, "n3", 4), cut={"cut": cut}))
    assert not find_forced_stale_reads(history, four, four).cut
    assert find_forced_stale_reads(history, NODES, four).cut, "two of three"


@given(choices(clients=4, most=30, what=36, how=35), st.booleans())
def test_stale_reads_agree_with_every_order_in_which_reads_may_come_earlier(
    drawn: Choices, unique: bool
) -> None:
    history = Simulated(unique=unique, cas=True, lies=6).history(drawn)
    if not any(op.type == "ok" for op in history.ops):
        return
    prefix = some_order(history, None, register_step, counts, early=lambda op: op.f == "read")
    assert (StaleReads().check(history).valid != "invalid") == prefix


def counts(invocation: Any, completion: Any) -> bool:
    return (completion is None and invocation.f != "read") or (
        completion is not None and completion.type == "ok"
    )
