"""The cases of Elle's own tests, as histories of ours: for each, models that it breaks, and that it keeps.

Elle tries no orders that nobody saw, and infers less of registers unless it is told to. Where it sees less
for that reason, the case says so.
"""

from __future__ import annotations

from typing import NamedTuple

import pytest

from splitbrain.checkers.elle.transactions import Workload
from tests.checkers.elle.conftest import Analyse, Row, concurrent, in_turn

LISTS: Workload = "list-append"
REGISTERS: Workload = "rw-register"


class Case(NamedTuple):
    what: str
    workload: Workload
    rows: list[Row]
    broken: str
    """Models, the weakest that Elle names first."""
    kept: str = ""
    anomalies: str = ""
    """All that are found of what the first broken model forbids."""


def by(*done: tuple[int, str]) -> list[Row]:
    """One after the other, each by a process that is told."""
    rows: list[Row] = []
    for process, text in done:
        rows += [(process, "invoke", text), (process, "ok", text)]
    return rows


CASES = [
    # list_append_test.clj
    Case(
        "a pure write cycle",
        LISTS,
        concurrent("ax1 ay1", "ax2 ay2", "rx12 ry21"),
        "read-uncommitted serializable",
        anomalies="G0",
    ),
    Case(
        "an aborted read", LISTS, concurrent("!ax1", "rx1"), "read-committed repeatable-read", anomalies="G1a"
    ),
    Case(
        "an intermediate read",
        LISTS,
        concurrent("ax1 ax2", "rx1"),
        "read-committed strict-serializable",
        "read-uncommitted",
        "G1b",
    ),
    Case(
        "circular information flow",
        LISTS,
        concurrent("ax1 ry1", "ax2 ay1", "rx12 ry1"),
        "read-committed serializable",
        "read-uncommitted",
        "G1c",
    ),
    Case(
        "one anti-dependency",
        LISTS,
        concurrent("ax1 ay1", "ax2 ry", "rx12"),
        "consistent-view repeatable-read snapshot-isolation",
        "read-committed",
        "G-single-item",
    ),
    Case(
        "two anti-dependencies",
        LISTS,
        concurrent("ax1 ry", "ay1 rx"),
        "repeatable-read serializable",
        "read-committed snapshot-isolation",
        "G2-item",
    ),
    Case(
        "a stale read in real time",
        LISTS,
        in_turn("ax1", "ax2", "rx1", "rx12"),
        "strong-snapshot-isolation strict-serializable",
        "serializable strong-session-serializable",
        "G-single-item-realtime",
    ),
    Case(
        "a stale read by the client that wrote",
        LISTS,
        by((0, "ax1"), (1, "ax2"), (1, "rx1"), (2, "rx12")),
        "strong-session-snapshot-isolation strict-serializable read-your-writes",
        "serializable",
        "G-single-item-process",
    ),
    Case(
        "several anti-dependencies and a client's order",
        LISTS,
        [(0, "invoke", "rx rz"), *by((1, "ax1"), (1, "rz"), (2, "az1")), (0, "ok", "rx rz1")],
        "strong-session-snapshot-isolation",
        "serializable",
        "G-nonadjacent-item-process",
    ),
    Case(
        "reads that contradict each other",
        LISTS,
        concurrent("ax1 ry1", "ax2", "ax3 ay1", "rx13", "rx123"),
        "read-committed",
        anomalies="incompatible-order G1c",
    ),
    Case("an update of what failed", LISTS, concurrent("!ax1", "ax2", "rx12"), "read-committed"),
    Case("and on top of it", LISTS, concurrent("!ax1", "?ax2", "ax3", "rx123"), "read-committed"),
    Case(
        "elements twice", LISTS, concurrent("ax1 ry1", "ax2 ay1", "rx121"), "read-uncommitted read-committed"
    ),
    Case(
        "a transaction that contradicts itself",
        LISTS,
        concurrent("ax1 ax2 ax4", "ax3 rx1234"),
        "read-atomic serializable",
    ),
    Case(
        "what the longest read lacks comes later",
        LISTS,
        concurrent("ax1 ay1", "ax2 ay2", "ax3 ay3", "rx12", "ry2"),
        "read-uncommitted serializable",
        anomalies="G0",
    ),
    Case(
        "anti-dependencies, no two in a row",
        LISTS,
        in_turn("ax1", "rx1 ry", "ay1", "ry1 rx"),
        "snapshot-isolation repeatable-read",
        "read-committed causal",
        "G-nonadjacent-item",
    ),
    Case(
        "anti-dependencies, two in a row",
        LISTS,
        concurrent("rx5 ay1", "ry az2", "rz at3", "rt3 au4", "ru ax5"),
        "",
        "snapshot-isolation",
    ),
    Case(
        "a lost update",
        LISTS,
        in_turn("ax9", "rx9 ax1", "rx9 ax2"),
        "cursor-stability update-atomic snapshot-isolation",
        "read-committed read-atomic",
        "lost-update",
    ),
    Case("a transaction may write twice", LISTS, in_turn("rx ax1 ax2", "rx12"), "", "strict-serializable"),
    Case(
        "reads and a client's order",
        LISTS,
        by((1, "rx1 ay1"), (2, "ry1"), (2, "ax1")),
        "strong-session-read-committed strong-session-snapshot-isolation causal",
        "serializable",
        "G1c-process",
    ),
    Case(
        "one anti-dependency without a predicate",
        LISTS,
        in_turn("ax1 ay1", "rx1 ry"),
        "consistent-view repeatable-read read-atomic",
        "read-committed monotonic-writes",
        "G-single-item",
    ),
    Case(
        "several without a predicate",
        LISTS,
        in_turn("ax1 at1", "rx1 ry", "ay1 az2", "rz2 rt"),
        "repeatable-read snapshot-isolation",
        "read-committed",
        "G-nonadjacent-item",
    ),
    Case(
        "a read of its own future",
        LISTS,
        in_turn("rx1 ax1", "rx1"),
        "read-committed",
        anomalies="future-read",
    ),
    # rw_register_test.clj
    Case(
        "what was there before may be read",
        REGISTERS,
        in_turn("wx1", "rx1"),
        "",
        "strict-serializable",
    ),
    Case(
        "writes in two orders (Elle: with sequential-keys)",
        REGISTERS,
        by((0, "wx1 wy2"), (1, "wx2 wy1"), (0, "rx2"), (1, "ry2")),
        "strict-serializable",
        "serializable",
    ),
    Case("an aborted read", REGISTERS, concurrent("rx1", "!wx1"), "read-committed", anomalies="G1a"),
    Case("an intermediate read", REGISTERS, concurrent("wx1 wx2", "rx1"), "read-committed", anomalies="G1b"),
    Case(
        "writes whose order nobody saw",
        REGISTERS,
        concurrent("rx_ wy2", "wx3 wy4"),
        "",
        "serializable",
    ),
    Case(
        "more of them",
        REGISTERS,
        concurrent("wx1 wy2 wz3", "rx1 wy5", "rz3 wx4", "wz7 wy8"),
        "",
        "serializable snapshot-isolation",
    ),
    Case(
        "circular information flow",
        REGISTERS,
        concurrent("wx1 ry1", "wy1 rx1"),
        "read-committed serializable",
        "read-uncommitted",
        "G1c",
    ),
    Case(
        "the state before any write",
        REGISTERS,
        [(0, "invoke", "rx_ ry_"), *by((1, "wy1 wx2")), (0, "ok", "rx_ ry1")],
        "consistent-view repeatable-read read-atomic",
        "read-committed",
        "G-single-item",
    ),
    Case(
        "a read of what was overwritten (Elle: with wfr-keys)",
        REGISTERS,
        concurrent("wy1", "ry1 wx1 wy2", "rx1 ry1"),
        "consistent-view serializable",
        "read-committed",
        "G-single-item",
    ),
    Case(
        "versions in a circle (Elle: with sequential-keys)",
        REGISTERS,
        by((0, "wx1"), (0, "wx2"), (0, "rx1")),
        "strict-serializable strong-session-serializable read-your-writes causal",
        "serializable",
    ),
    Case(
        "a lost update",
        REGISTERS,
        in_turn("wx9", "rx9 wx1", "rx9 wx2"),
        "cursor-stability update-atomic snapshot-isolation",
        "read-committed read-atomic causal",
        "lost-update",
    ),
    Case(
        "what is read before it is written",
        REGISTERS,
        by((0, "rx4 wx3"), (0, "wx4")),
        "strong-read-committed causal",
        "serializable",
        "G1c-process",
    ),
    Case(
        "a slow read of nothing",
        REGISTERS,
        [(0, "invoke", "rx_"), (1, "invoke", "wx4"), (0, "ok", "rx_"), (1, "ok", "wx4"), *by((0, "rx4"))],
        "",
        "strict-serializable",
    ),
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.workload}: {case.what}")
def test_elles_cases_have_elles_verdicts(case: Case, analysed: Analyse) -> None:
    for model in case.broken.split():
        assert analysed(case.workload, case.rows, model).valid == "invalid", model
    for model in case.kept.split():
        analysis = analysed(case.workload, case.rows, model)
        assert analysis.valid == "valid", (model, analysis.to_verdict().summary)
    if case.anomalies:
        found = analysed(case.workload, case.rows, case.broken.split()[0])
        assert set(case.anomalies.split()) <= set(found.forbidden_anomalies_found)
