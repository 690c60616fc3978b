"""Discovery: what runs is found, and nothing else, once nothing changes any more."""

from collections.abc import Callable
from typing import Any

import pytest

from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.membership.discovery import Discovery
from splitbrain.harness.history import NEMESIS, History
from splitbrain.harness.verdict import Verdict

Recorded = Callable[..., History]
Row = tuple[Any, ...]

NODES = ("n1", "n2", "n3")


def change(at: float, f: str, name: str, node: str = "n1", outcome: str = "ok") -> list[Row]:
    process = 10 + int(at)  # whose outcome is unknown does nothing more
    return [(at, process, "invoke", f, name, "web", node), (at, process, outcome, f, name, "web", node)]


def look(at: float, names: str, node: str = "n2") -> list[Row]:
    return [
        (at, 5, "invoke", "discover", None, "web", node),
        (at, 5, "ok", "discover", names.split(), "web", node),
    ]


def kill(at: float, node: str = "n1") -> list[Row]:
    return [
        (at, NEMESIS, "info", "start-kill", {"nodes": [node]}),
        (at, NEMESIS, "info", "start-kill", {"nodes": [node]}),
    ]


def judged(recorded: Recorded, *rows: list[Row]) -> Verdict:
    return Discovery(3.0, NODES).check(recorded(*(row for some in rows for row in some)))


def test_what_runs_is_found_and_what_was_deregistered_is_not(recorded: Recorded) -> None:
    rows = (change(1, "register", "a"), look(5, "a"), change(6, "deregister", "a"), look(10, ""))
    verdict = judged(recorded, *rows)
    assert (verdict.valid, verdict.details["judged"]) == ("valid", 2)


def test_before_the_bound_anything_may_be_found(recorded: Recorded) -> None:
    rows = (change(1, "register", "a"), look(3, ""), change(6, "deregister", "a"), look(8, "a"))
    assert judged(recorded, *rows).valid == "unknown"


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        ((change(1, "register", "a"), look(5, "")), "missing"),
        ((change(1, "register", "a"), change(2, "deregister", "a"), look(6, "a")), "stale"),
        ((change(1, "register", "a"), kill(2), look(6, "a")), "dead"),
        ((look(6, "a"),), "unexpected"),
    ],
)
def test_what_is_wrong_is_named(recorded: Recorded, rows: tuple[list[Row], ...], kind: str) -> None:
    verdict = judged(recorded, *rows)
    assert (verdict.valid, verdict.evidence[0].details["kind"]) == ("invalid", kind)
    assert ("excused by" in verdict.details) == (kind != "unexpected")


def test_the_services_of_the_dead_go_and_how_soon_is_told(recorded: Recorded) -> None:
    verdict = judged(recorded, change(1, "register", "a"), kill(2), look(4, "a"), look(7, ""))
    assert verdict.valid == "valid"
    assert verdict.summary.endswith("in 1 check. Instances of dead agents disappeared within 2.0 s.")


def test_whose_change_has_no_answer_may_run_or_not(recorded: Recorded) -> None:
    begun, ended = change(1, "register", "a", outcome="info"), change(2, "register", "b")
    gone = change(3, "deregister", "b", outcome="info")
    for names in ("", "a", "b", "a b"):
        assert judged(recorded, begun, ended, gone, look(7, names)).valid == "unknown"


def test_stale_answers_are_judged_only_where_all_servers_are_within_reach(recorded: Recorded) -> None:
    history = recorded(*change(1, "register", "a"), *kill(2), *look(6, "a"))
    assert Discovery(3.0, NODES, servers=NODES).check(history).valid == "unknown"
    assert Discovery(3.0, NODES, servers=("n2", "n3")).check(history).valid == "invalid"


def test_the_command_line_names_it() -> None:
    assert build_checker_by_name("discovery:20") == Discovery(20.0)
