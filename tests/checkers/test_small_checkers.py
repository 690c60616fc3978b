"""Recovery, statistics, performance."""

from collections.abc import Callable

import msgspec
import pytest

from splitbrain.checkers.availability import Availability
from splitbrain.checkers.performance import Performance
from splitbrain.checkers.stats import Stats
from splitbrain.harness.history import NEMESIS, History

Recorded = Callable[..., History]

KILL = (
    (1, NEMESIS, "info", "start-kill"),
    (2, NEMESIS, "info", "start-kill", {"nodes": ["n1"]}),
    (5, NEMESIS, "info", "stop-kill"),
    (6, NEMESIS, "info", "stop-kill", {"nodes": ["n1"]}),
)


def operation(at: float, process: int, outcome: str, node: str = "n1") -> tuple[tuple[object, ...], ...]:
    return (
        (at, process, "invoke", "read", None, None, node),
        (at + 0.5, process, outcome, "read", None, None, node),
    )


def test_a_node_that_serves_again_within_the_bound_has_recovered(recorded: Recorded) -> None:
    verdict = Availability(recovery=5).check(
        recorded(*KILL, *operation(7, 0, "fail"), *operation(8, 0, "ok"), *operation(12, 0, "ok"))
    )
    assert (verdict.valid, verdict.outcome) == ("valid", "liveness")
    assert verdict.details["recovered seconds"] == {"n1": 2.5}


@pytest.mark.parametrize(
    ("at", "f", "outcome", "valid"),
    [
        (10.8, "read", "fail", "invalid"),
        (10.8, "read", "ok", "invalid"),
        (10.8, "acquire", "info", "invalid"),
        (10.8, "acquire", "fail", "unknown"),
        (8, "read", "fail", "unknown"),
    ],
)
def test_a_late_first_success_is_a_failure_only_with_proof_from_the_deadline(
    recorded: Recorded, at: float, f: str, outcome: str, valid: str
) -> None:
    """A healthy node got only requests for a semaphore that was taken, and was said not to have recovered."""
    attempt = [(*row[:3], f, *row[4:]) for row in operation(at, 1, outcome)]
    history = recorded(*KILL, *attempt, *operation(12, 2, "ok"))
    assert Availability(recovery=5).check(history).valid == valid


@pytest.mark.parametrize(
    ("f", "code", "valid"),
    [
        ("txn", "no-connection", "invalid"),
        ("acquire", "no-connection", "invalid"),
        ("txn", None, "unknown"),
        ("poll", None, "unknown"),
        ("delete", "not-sent", "unknown"),
    ],
)
def test_the_error_of_a_failure_at_the_deadline_decides_whether_it_is_proof(
    recorded: Recorded, f: str, code: str | None, valid: str
) -> None:
    history = recorded(*KILL, *operation(10.8, 1, "fail"), *operation(60, 2, "ok"))
    ops = list(history.ops)
    ops[4:6] = (
        msgspec.structs.replace(ops[4], f=f),
        msgspec.structs.replace(ops[5], f=f, error="no", code=code),
    )
    assert Availability(recovery=5).check(History(ops)).valid == valid


def test_a_node_that_does_not_serve_within_the_bound_has_not_come_back(recorded: Recorded) -> None:
    verdict = Availability(recovery=5).check(
        recorded(*KILL, *operation(7, 0, "ok", "n2"), *operation(10.8, 1, "fail"), *operation(12, 1, "ok"))
    )
    assert (verdict.valid, verdict.outcome) == ("invalid", "liveness")
    assert "No new operation succeeded on n1 within 5 s" in verdict.summary


@pytest.mark.parametrize(
    "rows",
    [
        (*KILL,),
        (*KILL, *operation(7, 0, "fail")),
        (*KILL[:2], *operation(7, 0, "ok")),
    ],
    ids=["nobody tried", "too short", "never healed"],
)
def test_recovery_that_was_not_observed_is_unknown(recorded: Recorded, rows: tuple[object, ...]) -> None:
    assert Availability(recovery=5, nodes=("n1",)).check(recorded(*rows)).valid == "unknown"


def test_availability_during_faults_is_a_figure_not_a_verdict(recorded: Recorded) -> None:
    rows = (*KILL[:2], *operation(3, 0, "fail"), *KILL[2:], *operation(7, 0, "ok"))
    verdict = Availability(recovery=5).check(recorded(*rows))
    assert verdict.valid == "valid"
    assert verdict.details["succeeded"]["begun during faults"] == {"ok": 0, "of": 1}
    assert verdict.details["succeeded"]["begun without faults"] == {"ok": 1, "of": 1}


def test_stats_count_by_function_and_outcome(recorded: Recorded) -> None:
    verdict = Stats().check(
        recorded(*operation(1, 0, "ok"), *operation(2, 0, "info"), *operation(3, 9, "fail"))
    )
    assert verdict.valid == "valid"
    assert verdict.details["counts"] == {"read": {"ok": 1, "info": 1, "fail": 1}}


def test_a_function_that_never_succeeded_is_unknown(recorded: Recorded) -> None:
    verdict = Stats().check(recorded(*operation(1, 0, "fail"), *operation(2, 0, "fail")))
    assert verdict.valid == "unknown"
    assert verdict.summary == "Never succeeded: read (2 tried)."


def test_no_operations_are_unknown(recorded: Recorded) -> None:
    assert Stats().check(recorded(*KILL)).valid == "unknown"
    assert Performance().check(recorded(*KILL)).valid == "unknown"


def test_performance_gives_quantiles_and_rates_over_time(recorded: Recorded) -> None:
    rows = [row for at in range(10) for row in operation(at, 0, "ok" if at < 8 else "fail")]
    verdict = Performance(window=2.0).check(recorded(*rows))
    assert verdict.valid == "valid"
    series = verdict.details["series"]["read"]
    assert series["ok"] == [1.0, 1.0, 1.0, 1.0, 0.0]
    assert series["fail"] == [0.0, 0.0, 0.0, 0.0, 1.0]
    assert verdict.details["latency ms"]["0.99"] == 500.0
    assert series["latency ms over time"]["0.5"] == [500.0, 500.0, 500.0, 500.0, None]


def test_a_wait_for_a_request_is_not_called_an_outage(recorded: Recorded) -> None:
    late = Availability(recovery=5).check(recorded(*KILL, *operation(8, 0, "ok")))
    assert late.summary == (
        "Every node served 2.5 s after the end of the last heal or sooner (bound 5 s). "
        "n1 got no new request for the first 2.0 s of that time."
    )
    down = Availability(recovery=5).check(recorded(*KILL, *operation(6.1, 0, "info"), *operation(8, 1, "ok")))
    assert (
        down.summary == "Every node served again 2.5 s after the end of the last heal or sooner (bound 5 s)."
    )
