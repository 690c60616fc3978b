"""What Elle's tests say of histories (jepsen-io/elle, test/elle), written as in
`tests/checkers/elle/conftest.py`.

Elle's names of anomalies are among ours, or the case is listed with both.
"""

from __future__ import annotations

from typing import NamedTuple

import pytest

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.elle import consistency
from splitbrain.checkers.elle.analysis import Options, analyse
from splitbrain.checkers.elle.transactions import Workload, from_history
from tests.checkers.elle.conftest import Row, concurrent, in_turn, recorded


class Case(NamedTuple):
    """One history of Elle's, and what is asked of it: "models" or "anomalies" -> the anomalies that are
    found; "-": none, "?": there is nothing to judge."""

    rows: list[Row]
    asked: dict[str, str]


def by_processes(text: str) -> list[Row]:
    """Transactions one after the other: "0: ax1, 1: rx1"."""
    parts = [part.strip().split(": ") for part in text.split(",")]
    return [(int(process), type_, txn) for process, txn in parts for type_ in ("invoke", "ok")]


SSI = "strong-session-snapshot-isolation"
STRICT = "strict-serializable"

LISTS = {
    "G0": Case(concurrent("ax1 ay1", "ax2 ay2", "rx12 ry21"), {"G0": "G0", "G1": "G0", "G2": "-"}),
    "G1a": Case(
        concurrent("!ax1", "rx1"),
        {"read-uncommitted": "?", "read-committed": "G1a", "G2": "?", "repeatable-read": "G1a"},
    ),
    "G1b": Case(
        by_processes("0: ax1 ax2, 0: rx1"),
        {"G0": "-", "G1": "G1b", "G2": "G-single-item", STRICT: "G-single-item G1b"},
    ),
    "G1c": Case(concurrent("ax1 ry1", "ax2 ay1", "rx12 ry1"), {"G0": "-", "G1": "G1c", "G2": "-"}),
    "G-single": Case(
        concurrent("ax1 ay1", "ax2 ry", "rx12"),
        {"G0": "-", "G1": "-", "G-single": "G-single-item", "G2": "G-single-item"},
    ),
    "G2": Case(
        concurrent("ax1 ry", "ay1 rx"),
        {
            "G0": "-",
            "G1": "-",
            "read-committed": "-",
            "G2": "G2-item",
            "serializable": "G2-item",
            "repeatable-read": "G2-item",
        },
    ),
    "strong snapshot isolation": Case(
        in_turn("ax1", "ax2", "rx1", "rx12"),
        {"G2": "-", "serializable": "-", STRICT: "G-single-item-realtime"},
    ),
    "strong session snapshot isolation": Case(
        by_processes("0: ax1, 1: ax2, 1: rx1, 2: rx12"), {"serializable": "-", SSI: "G-single-item-process"}
    ),
    "G-nonadjacent by processes": Case(
        by_processes("0: rx rz1, 1: ax1, 1: rz, 2: az1"),
        {"serializable": "-", SSI: "G-nonadjacent-item-process"},
    ),
    "contradictory orders": Case(
        concurrent("ax1 ry1", "ax2", "ax3 ay1", "rx13", "rx123"), {"G1": "G1c incompatible-order"}
    ),
    "no dirty update": Case(concurrent("!ax1"), {"dirty-update": "?"}),
    "dirty update": Case(concurrent("!ax1", "ax2", "rx12"), {"dirty-update": "dirty-update"}),
    "dirty update, twice removed": Case(
        concurrent("!ax1", "?ax2", "ax3", "rx123"), {"dirty-update": "dirty-update"}
    ),
    "duplicates": Case(
        concurrent("ax1 ry1", "ax2 ay1", "rx121"), {"read-committed": "G1c duplicate-elements"}
    ),
    "unobserved writes": Case(
        concurrent("ax1 ay1", "ax2 ay2", "ax3 ay3", "rx12", "ry2"), {"serializable": "G0 G-single-item"}
    ),
    "repeatable read": Case(
        concurrent("rx ay1", "ry ax1"), {"read-committed": "-", "repeatable-read": "G2-item"}
    ),
    "G-nonadjacent": Case(
        by_processes("0: ax1, 0: rx1 ry, 0: ay1, 0: ry1 rx"), {STRICT: "G-nonadjacent-item"}
    ),
    "adjacent anti-dependencies": Case(
        in_turn("rx5 ay1", "ry az2", "rz at3", "rt3 au4", "ru ax5"), {"snapshot-isolation": "-"}
    ),
    "lost update": Case(by_processes("0: ax0, 0: rx0 ax1, 0: rx0 ax2"), {STRICT: "lost-update"}),
    "one transaction writes twice": Case(by_processes("0: rx ax1 ax2, 0: rx12"), {STRICT: "-"}),
    "a read ahead in one session": Case(by_processes("1: rx1 ay1, 2: ry1, 2: ax1"), {SSI: "G1c-process"}),
    "G-single is no repeatable read": Case(
        in_turn("ax1 ay1", "rx1 ry"), {"repeatable-read": "G-single-item"}
    ),
    "G-nonadjacent is no repeatable read": Case(
        in_turn("ax1 at1", "rx1 ry", "ay1 az2", "rz2 rt"), {"repeatable-read": "G-nonadjacent-item"}
    ),
    "future read": Case(by_processes("0: rx1 ax1"), {"read-committed": "future-read"}),
    "future read of others": Case(by_processes("0: rx012 ax1"), {"future-read": "future-read"}),
    "future read of its own": Case(by_processes("0: ax1 rx01 ax0 ax3"), {"future-read": "future-read"}),
    "consistent in itself": Case(
        concurrent("ry56 ax3 rx123 ax4 rx1234", "ax1 ax2", "ay5 ay6"), {"internal": "-"}
    ),
    "internal": Case(concurrent("ax1 ax2 ax4", "ax3 rx1234"), {"internal": "internal"}),
    **{
        f"internal: {text}": Case(concurrent(text, "ax1 ax2"), {"internal": "internal"})
        for text in (
            *("rx rx2", "rx12 ax3 rx12", "rx12 ax3 rx023", "rx12 ax3 rx1234", "rx12 ax3 rx1"),
            *("ax3 rx1234", "ax3 rx"),
        )
    },
    "failed elements": Case(concurrent("rx1 ax2", "rx12 ry3", "!ax1"), {"G1a": "G1a"}),
    "states in the middle": Case(concurrent("rx1", "rx12 ry3", "ax1 ax2", "rx123"), {"G1b": "G1b"}),
    "its own state in the middle": Case(concurrent("ax1 rx1 ax2"), {"G1b": "?"}),
}

REGISTERS = {
    "writes that nobody read": Case(concurrent("wx1 wy2", "wx2 wy1"), {"G0": "?"}),
    "G1a": Case(concurrent("rx1", "!wx1"), {"G1": "G1a"}),
    "G1b": Case(concurrent("wx1 wx2", "rx1"), {"G1": "G1b", "repeatable-read": "G1b"}),
    "orders that only the system knows": Case(concurrent("rx_ wy2", "wx3 wy4"), {"serializable": "-"}),
    "orders that only the system knows, again": Case(
        concurrent("wx1 wy2 wz3", "rx1 wy5", "rz3 wx4", "wz7 wy8"), {"serializable": "-"}
    ),
    "G1c": Case(
        concurrent("wx1 ry1", "wy1 rx1"),
        {
            "G0": "-",
            "read-uncommitted": "-",
            "G1": "G1c",
            "read-committed": "G1c",
            "G2": "-",
            "serializable": "G1c",
        },
    ),
    "G2-item": Case(
        [
            *by_processes("0: rx1 ry1"),
            *((1, "invoke", "rx1 wy2"), (2, "invoke", "ry1 wx2"), (2, "ok", "ry1 wx2"), (1, "ok", "rx1 wy2")),
        ],
        {"read-committed": "-", "G2": "G2-item"},
    ),
    "initial state": Case(
        [(0, "invoke", "rx_ ry1"), *by_processes("1: wy1 wx2"), (0, "ok", "rx_ ry1")],
        {"serializable": "G-single-item"},
    ),
    "lost update": Case(by_processes("0: rx0 wx1, 1: rx0 wx2"), {STRICT: "lost-update"}),
    "a write of which one read knows already": Case(
        [
            (0, "invoke", "rx_"),
            (1, "invoke", "wx4"),
            (0, "ok", "rx_"),
            (1, "ok", "wx4"),
            *by_processes("0: rx4"),
        ],
        {"serializable": "-", STRICT: "-"},
    ),
    **{
        f"internal: {text}": Case(concurrent(text), {"internal": "internal"})
        for text in ("rx1 rx2", "rx1 wx2 rx1", "rx_ rx2")
    },
    "reads in a circle": Case(concurrent("rx0 wx1", "rx1 wx0"), {"G1": "G1c"}),
    "reads in a circle over two": Case(concurrent("rx0 wy1", "ry1 wx0"), {"G1": "G1c"}),
    "write skew": Case(concurrent("rx0 ry0 wx1", "rx0 ry0 wy1"), {"G1": "-"}),
    # --- Where Elle says something else, for reasons that docs/validation.md has ---
    # Cyclic versions: we say by which transactions, and how.
    "a stale read": Case(by_processes("0: wx1, 0: wx2, 0: rx1"), {STRICT: "G-single-item-realtime"}),
    "written in two orders": Case(
        by_processes("0: wx1 wy2, 1: wx2 wy1, 0: rx2, 1: ry2"), {STRICT: "G-single-item-realtime"}
    ),
    "read before it was written": Case(
        by_processes("0: rx1, 0: rx_, 0: rx4 wx3, 0: wx4"), {STRICT: "G1c-process"}
    ),
    # Valid, unless `wfr-keys?` is asked for: who reads y = 1 and writes y = 2 has put 2 after 1.
    "writes follow reads": Case(concurrent("ry1 wx1 wy2", "rx1 ry1"), {"serializable": "G-single-item"}),
    # Elle finds it only with `linearizable-keys?` (jepsen-io/elle#8): no transaction wrote 2.
    "a value from nowhere": Case(
        by_processes("0: wx1, 0: rx2, 0: rx1"),
        {STRICT: "G-single-item-process", "garbage-read": "garbage-read"},
    ),
    # Unknown: one transaction read of the other all the same.
    "G1b alone": Case(concurrent("wx1 wx2", "rx1"), {"G0": "-"}),
}


@pytest.mark.parametrize(
    ("workload", "case"),
    [
        *(pytest.param("list-append", case, id=f"lists: {name}") for name, case in LISTS.items()),
        *(pytest.param("rw-register", case, id=f"registers: {name}") for name, case in REGISTERS.items()),
    ],
)
def test_histories_get_elles_verdicts_and_anomalies(workload: Workload, case: Case) -> None:
    transactions = from_history(recorded(case.rows, lists=workload == "list-append"))
    for asked, told in case.asked.items():
        models, anomalies = ((), (asked,)) if asked in consistency.ANOMALIES else ((asked,), ())
        analysis = analyse(transactions, workload, Options(models, anomalies, initial=INFER_INITIAL))
        valid = {"-": "valid", "?": "unknown"}.get(told, "invalid")
        assert analysis.valid == valid, (asked, analysis.to_verdict().summary)
        assert valid != "invalid" or set(told.split()) <= set(analysis.forbidden_anomalies_found), asked


@pytest.mark.parametrize(
    ("anomalies", "weakest", "also"),
    [
        ("", "", ""),
        (
            "cyclic-versions",
            "read-uncommitted",
            "read-committed repeatable-read prefix strong-read-uncommitted",
        ),
        ("internal", "read-atomic", "causal-cerone ROLA prefix serializable"),
        ("G1a", "read-committed", "read-atomic cursor-stability monotonic-view strong-read-committed"),
        ("G-single", "consistent-view", "forward-consistent-view snapshot-isolation update-serializable"),
        ("internal G2", "read-atomic", "parallel-snapshot-isolation serializable"),
        ("lost-update", "ROLA cursor-stability", "repeatable-read"),
        ("G-single-realtime", "strong-snapshot-isolation", "strict-serializable"),
    ],
)
def test_anomalies_rule_out_the_models_that_elle_says(anomalies: str, weakest: str, also: str) -> None:
    ruled_out, stronger = consistency.find_ruled_out_models(anomalies.split())
    assert ruled_out == sorted(weakest.split())
    assert set(also.split()) <= set(stronger)
