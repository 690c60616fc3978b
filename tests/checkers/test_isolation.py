"""The promise that was made is judged, and what became of more is said below."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from splitbrain.checkers.elle import orders
from splitbrain.checkers.elle.transactions import Workload
from splitbrain.checkers.isolation import Isolation
from splitbrain.checkers.transactions import Transactions
from splitbrain.harness.history import History, formats
from splitbrain.harness.reading.report.formatting import build_headline, describe_consistency_models
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.verdict import Models

# Two transactions at once at PostgreSQL's repeatable read: each reads both lists, and appends to one.
WRITE_SKEW = (
    (0.0, 0, "invoke", "txn", [["r", "x", None], ["r", "y", None], ["append", "x", 1]]),
    (0.1, 1, "invoke", "txn", [["r", "x", None], ["r", "y", None], ["append", "y", 1]]),
    (0.2, 0, "ok", "txn", [["r", "x", []], ["r", "y", []], ["append", "x", 1]]),
    (0.3, 1, "ok", "txn", [["r", "x", []], ["r", "y", []], ["append", "y", 1]]),
    (0.4, 0, "invoke", "txn", [["r", "x", None], ["r", "y", None]]),
    (0.5, 0, "ok", "txn", [["r", "x", [1]], ["r", "y", [1]]]),
)

# Who saw the first transaction's x does not see its y.
FRACTURED_READ = (
    (0.0, 0, "invoke", "txn", [["append", "x", 1], ["append", "y", 1]]),
    (0.1, 0, "ok", "txn", [["append", "x", 1], ["append", "y", 1]]),
    (0.2, 1, "invoke", "txn", [["r", "x", None], ["r", "y", None]]),
    (0.3, 1, "ok", "txn", [["r", "x", [1]], ["r", "y", []]]),
    (0.4, 2, "invoke", "txn", [["r", "x", None], ["r", "y", None]]),
    (0.5, 2, "ok", "txn", [["r", "x", [1]], ["r", "y", [1]]]),
)
# Beside the write skew, a client that does not see what it has appended.
FORGOTTEN = (
    *WRITE_SKEW[:4],
    (0.4, 0, "invoke", "txn", [["append", "z", 1]]),
    (0.5, 0, "ok", "txn", [["append", "z", 1]]),
    (0.6, 0, "invoke", "txn", [["r", "z", None]]),
    (0.7, 0, "ok", "txn", [["r", "z", []]]),
    (0.8, 2, "invoke", "txn", [["r", "x", None], ["r", "y", None], ["r", "z", None]]),
    (0.9, 2, "ok", "txn", [["r", "x", [1]], ["r", "y", [1]], ["r", "z", [1]]]),
)
HISTORIES = Path(__file__).parents[1] / "histories"


def held_to(model: str, workload: Workload = "list-append") -> Isolation:
    return Isolation(Transactions(workload, (model,))).as_in_process_checker()


def test_snapshot_isolation_that_was_promised_is_kept_whatever_else_is_not(
    recorded: Callable[..., History],
) -> None:
    results = check_history_and_decide_outcome(recorded(*WRITE_SKEW), [held_to("snapshot-isolation")], [])
    assert results.outcome == "allowed"
    assert build_headline(results)[:2] == ("Snapshot isolation held", "kept")
    assert list(describe_consistency_models(results)) == [
        "Promised, and kept: snapshot isolation. Held as well: strong snapshot isolation. "
        "Not promised, and did not hold: serializable."
    ]
    assert "G2-item" in results.verdicts[0].evidence[0].summary


def test_postgresql_keeps_what_its_repeatable_read_promises_and_no_more() -> None:
    """Recorded from PostgreSQL 15.18: it calls snapshot isolation by that name."""
    history = formats.read(HISTORIES / "postgresql-repeatable-read.json")
    results = check_history_and_decide_outcome(history, [held_to("snapshot-isolation")], [])
    word, tone, why = build_headline(results)
    assert (word, tone) == ("Snapshot isolation held", "kept")
    assert why.endswith("among 120 transactions (G2-item found, which is allowed).")
    assert held_to("repeatable-read").check(history).valid == "invalid", "Adya's is another"


def test_the_same_breaks_a_promise_of_serializability(recorded: Callable[..., History]) -> None:
    verdict = held_to("serializable").check(recorded(*WRITE_SKEW))
    assert (verdict.valid, verdict.models) == ("invalid", None)


def test_where_nothing_was_wrong_more_than_the_promise_held(recorded: Callable[..., History]) -> None:
    one_by_one = (*WRITE_SKEW[:1], *WRITE_SKEW[2:3], (0.4, 0, "invoke", "txn", [["r", "x", None]]),
                  (0.5, 0, "ok", "txn", [["r", "x", [1]]]))  # fmt: skip
    verdict = held_to("snapshot-isolation").check(recorded(*one_by_one))
    assert verdict.valid == "valid"
    assert verdict.models == Models(promised=["snapshot-isolation"], held=["strict-serializable"])


@pytest.mark.parametrize(
    ("promise", "rows", "held"),
    [
        ("read-committed", FRACTURED_READ, ["strong-read-committed"]),
        ("snapshot-isolation", FORGOTTEN, []),
        ("snapshot-isolation", WRITE_SKEW, ["strong-snapshot-isolation"]),
    ],
    ids=["fractured read", "forgotten", "write skew"],
)
def test_a_model_held_as_well_if_it_is_valid_when_asked_alone_and_was_not_promised(
    recorded: Callable[..., History], promise: str, rows: tuple[Any, ...], held: list[str]
) -> None:
    history = recorded(*rows)
    models = held_to(promise).check(history).models
    assert models is not None and models.held == held
    assert [held_to(model).judge.check(history).valid for model in held] == ["valid"] * len(held)
    assert {held_to(model).judge.check(history).valid for model in models.broken} == {"invalid"}


def test_what_is_not_decided_did_not_hold_as_well(
    recorded: Callable[..., History], monkeypatch: pytest.MonkeyPatch
) -> None:
    def find(*_: Any) -> Any:
        raise orders.SearchLimitExceeded("no read shows the order of some writes")

    monkeypatch.setattr(orders, "find_anomalies", find)
    history = recorded(
        (0.0, 0, "invoke", "txn", [["w", "x", 1]]),
        (0.1, 0, "ok", "txn", [["w", "x", 1]]),
        (0.2, 1, "invoke", "txn", [["r", "x", None]]),
        (0.3, 1, "ok", "txn", [["r", "x", 1]]),
    )
    assert held_to("strict-serializable", "rw-register").check(history).valid == "unknown"
    verdict = held_to("read-committed", "rw-register").check(history)
    assert (verdict.valid, verdict.models) == ("valid", Models(promised=["read-committed"]))
