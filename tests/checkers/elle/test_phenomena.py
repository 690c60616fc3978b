"""Histories built from the definitions of isolation's phenomena, in the notation of `conftest.py`.

Adya's levels forbid cycles by their kinds of edges. So every short cycle is built, with one key per edge, and
its verdicts are computed from those kinds alone.
"""

from __future__ import annotations

from itertools import product

import pytest

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.elle import consistency
from splitbrain.checkers.elle.analysis import Options, analyse
from splitbrain.checkers.elle.transactions import from_history
from tests.checkers.elle.conftest import concurrent, in_session, in_turn, recorded

LISTS, REGISTERS = "list-append", "rw-register"

EDGES = {
    LISTS: {"ww": ("a{}1", "a{}2"), "wr": ("a{}1", "r{}1"), "rw": ("r{}", "a{}1")},
    REGISTERS: {"wr": ("w{}1", "r{}1"), "rw": ("r{}_", "w{}1")},
}
"""What the two ends of each kind of dependency do to their key."""
ORDERS = ("process", "realtime")


def check(workload, rows, *models, anomalies=()):
    transactions = from_history(recorded(rows, lists=workload == LISTS))
    analysis = analyse(transactions, workload, Options(models, anomalies, initial=INFER_INITIAL))
    assert analysis.to_verdict().valid == analysis.valid
    return analysis


def list_cycles():
    for (workload, kinds), length in product(EDGES.items(), (2, 3, 4)):
        for cycle in product(*[kinds] * (length - 1), (*kinds, *ORDERS)):
            if cycle[-1] in ORDERS or cycle == min(cycle[i:] + cycle[:i] for i in range(length)):
                yield pytest.param(workload, cycle, id=f"{workload}: {' '.join(cycle)}")


def build_cycle(workload, cycle):
    """Return a history whose edge i leads from transaction i to the next. Only the last may be an order."""
    steps, observers = [[] for _ in cycle], []
    for i, (key, kind) in enumerate(zip("klmn", cycle, strict=False)):
        if kind not in ORDERS:
            source, target = EDGES[workload][kind]
            steps[i].append(source.format(key))
            steps[(i + 1) % len(cycle)].append(target.format(key))
            observers += [f"r{key}12"] * (kind == "ww")
    first, *middle, last = map(" ".join, steps)
    if cycle[-1] not in ORDERS:
        return concurrent(first, *middle, last, *observers)
    pair = ((20, last), (20 if cycle[-1] == "process" else 21, first))
    rows = concurrent(*middle, *observers)
    half = len(rows) // 2
    rows[half:half] = [(process, kind, text) for process, text in pair for kind in ("invoke", "ok")]
    return rows


def name_cycle(cycle):
    if "rw" not in cycle:
        return "G1c" if "wr" in cycle else "G0"
    if cycle.count("rw") == 1:
        return "G-single-item"
    has_adjacent = any(cycle[i - 1] == kind == "rw" for i, kind in enumerate(cycle))
    return "G2-item" if has_adjacent else "G-nonadjacent-item"


PHENOMENA = ("G0", "G1c", "G-single-item", "G-nonadjacent-item", "G2-item")
LEVELS = {
    "read-uncommitted": PHENOMENA[:1],
    "read-committed": PHENOMENA[:2],
    "snapshot-isolation": PHENOMENA[:4],
    "serializable": PHENOMENA,
}
"""What each level forbids. These four have variants that respect sessions and real time."""


@pytest.mark.parametrize(("workload", "cycle"), list(list_cycles()))
def test_a_level_is_broken_by_exactly_the_cycles_that_it_forbids(workload, cycle):
    rows, name = build_cycle(workload, cycle), name_cycle(cycle)
    levels = LEVELS | {"consistent-view": PHENOMENA[:3], "repeatable-read": PHENOMENA}
    if workload == REGISTERS and name == "G-nonadjacent-item":  # no rule decides this level for registers
        del levels["consistent-view"]
    if cycle[-1] in ORDERS:
        ignoring, prefix = (
            ("", "strong-session-") if cycle[-1] == "process" else ("strong-session-", "strong-")
        )
        levels = {f"{ignoring}serializable": ()} | {prefix + level: one for level, one in LEVELS.items()}
    for level, forbidden in levels.items():
        analysis = check(workload, rows, level)
        assert analysis.valid == ("invalid" if name in forbidden else "valid"), level
        if name in forbidden:
            suffix = f"-{cycle[-1]}" if cycle[-1] in ORDERS else ""
            assert name + suffix in analysis.forbidden_anomalies_found, level


@pytest.mark.parametrize(
    ("cycle", "found"),
    [("ww ww ww", "G0 G1"), ("wr ww wr", "G1"), ("wr wr rw", "G-single G2"), ("rw rw rw", "G2")],
)
def test_an_anomaly_may_be_requested_without_a_level(cycle, found):
    rows = build_cycle(LISTS, cycle.split())
    for anomaly in ("G0", "G1", "G-single", "G2"):
        expected = "invalid" if anomaly in found.split() else "valid"
        assert check(LISTS, rows, anomalies=(anomaly,)).valid == expected, anomaly


@pytest.mark.parametrize(
    ("workload", "anomaly", "level", "history", "wrong", "right"),
    [
        (LISTS, "G1a", "read-committed", "ak4, !ak7 am7, {}", "rk47", "rk4"),
        (LISTS, "G1b", "read-committed", "ak4, ak5 am1 ak6, {}", "rk45", "rk456"),
        (LISTS, "dirty-update", "read-committed", "ak4, {}ak5, ?ak6, ?ak7, ak8, rk45678", "!", "?"),
        (LISTS, "garbage-read", "read-committed", "ak4, ak5, {}", "rk495", "rk45"),
        (LISTS, "duplicate-elements", "read-uncommitted", "ak4, ak5, rk4, {}", "rk455", "rk45"),
        (LISTS, "garbage-read", "read-committed", "ak4, ak5, rk45, {}", "rk9", "rk4"),
        (LISTS, "duplicate-elements", "read-uncommitted", "ak4, ak5 {}", "rk545", "rk45"),
        (LISTS, "incompatible-order", "read-committed", "ak4, ak5, ak6, rk456, {}", "rk54", "rk45"),
        (LISTS, "future-read", "read-committed", "ak4, {} am1 ak5", "rk45", "rk4"),
        (LISTS, "future-read", "read-committed", "ak4, ak5 {} ak6", "rk465", "rk45"),
        (LISTS, "internal", "read-atomic", "ak4, ak5 ak6 {}", "rk45", "rk456"),
        (LISTS, "internal", "read-atomic", "ak4, ak5 ak6 {}", "rk", "rk456"),
        (LISTS, "internal", "read-atomic", "ak4, ak5, rk4 rm {}", "rk45", "rk4"),
        (LISTS, "internal", "read-atomic", "ak4, ak5, rk4 ak6 {}", "rk56", "rk46"),
        (LISTS, "lost-update", "cursor-stability", "ak4 ak5, rk45 ak6, {} ak7", "rk45", "rk456"),
        (LISTS, "lost-update", "update-atomic", "rk ak6, {} ak7", "rk", "rk6"),
        (LISTS, "G0", "read-uncommitted", "ak4 am4, ak5 am5, rk4, {}", "rm5", "rm4"),
        (REGISTERS, "G1a", "read-committed", "wk4, rk_, !wk7 wm7, {}", "rk7", "rk4"),
        (REGISTERS, "G1b", "read-committed", "wk5 wm1 wk6, rk_, {}", "rk5", "rk6"),
        (REGISTERS, "garbage-read", "read-committed", "rk_ wk4, {}", "rk9", "rk4"),
        (REGISTERS, "internal", "read-atomic", "wk4, rk4, wk5 wm1 {}", "rk4", "rk5"),
        (REGISTERS, "internal", "read-atomic", "wk4, wk5, rk4 rm_ {}", "rk5", "rk4"),
        (REGISTERS, "lost-update", "cursor-stability", "wk4, rk4 wk5, rk5 wk6, {} wk7", "rk5", "rk6"),
        (REGISTERS, "lost-update", "update-atomic", "rk8 wk6, {} wk7", "rk8", "rk6"),
        (REGISTERS, "G1c", "read-committed", "rk_, rk4 wk5, rk5 wk6, {} wk4", "rk6", "rk_"),
        (REGISTERS, "G-single-item", "consistent-view", "wk5 wm5, rk5 rm5 wk1 wm9, {} rm9", "rk5", "rk1"),
        (REGISTERS, "G2-item", "repeatable-read", "rk5 rm5 wk1, {} rm5 wm1", "rk5", "rk1"),
    ],
)
def test_one_step_separates_an_anomaly_from_a_serial_history(workload, anomaly, level, history, wrong, right):
    broken, serial = (concurrent(*history.format(step).split(", ")) for step in (wrong, right))
    for analysis in (check(workload, broken, level), check(workload, broken, anomalies=(anomaly,))):
        assert analysis.valid == "invalid" and anomaly in analysis.forbidden_anomalies_found
    assert check(workload, broken, "strict-serializable").valid == "invalid"
    for model in (level, "causal", "monotonic-writes", "snapshot-isolation", "strict-serializable"):
        assert check(workload, serial, model).valid == "valid", model


@pytest.mark.parametrize("workload", EDGES)
@pytest.mark.parametrize(
    ("cycle", "broken", "kept"),
    [
        ("wr rw", "read-atomic", "monotonic-writes"),
        ("wr wr rw", "causal", "read-atomic"),
        ("wr rw wr rw", "prefix", "causal"),
        ("rw process", "read-your-writes", "monotonic-writes"),
        ("wr rw process", "causal", "read-your-writes"),
        ("rw wr process", "causal", "prefix"),
        ("wr wr process", "causal", "read-atomic"),
    ],
)
def test_a_cycle_separates_two_models_of_visibility(workload, cycle, broken, kept):
    rows = build_cycle(workload, cycle.split())
    assert [check(workload, rows, model).valid for model in (broken, kept)] == ["invalid", "valid"]


@pytest.mark.parametrize("length", [2, 9])
def test_an_anomaly_is_found_among_unrelated_transactions(length):
    keys = "bcdefghij"[:length]
    cycle = [f"r{keys[i - 1]}1 w{key}1" for i, key in enumerate(keys)]
    others = [f"{f}{key}1" for key in "mnopqrstuv" for f in "wr"]
    for rows in (concurrent(*others, *cycle), in_turn(*others, "wk4", *cycle[1:], "wk5", "rk4")):
        assert check(REGISTERS, rows, "strict-serializable").valid == "invalid"


@pytest.mark.parametrize("value", "_456")
def test_only_sessions_and_real_time_order_blind_writes(value):
    texts = ("wk4", "wk5 wm5", "wk6", f"rm5 rk{value}")
    latest = "valid" if value == "6" else "invalid"
    assert check(REGISTERS, in_turn(*texts), "serializable").valid == ("invalid" if value == "_" else "valid")
    assert check(REGISTERS, in_turn(*texts), "strict-serializable").valid == latest
    for model in ("strong-session-serializable", "causal", "read-your-writes"):
        assert check(REGISTERS, in_session(*texts, beside="wm7"), model).valid == latest, model


@pytest.mark.parametrize(
    ("workload", "history"), [(LISTS, "!ak4, !ak5"), (LISTS, "ak4 rk4, am4"), (REGISTERS, "wk4, wk5, wk6")]
)
def test_a_history_without_dependencies_shows_nothing(workload, history):
    assert check(workload, concurrent(*history.split(", ")), anomalies=("G1",)).valid == "unknown"


def test_an_anomaly_rules_out_the_models_that_forbid_it_and_all_stronger_ones():
    assert consistency.find_ruled_out_models([]) == ([], [])
    for model, anomalies in consistency.FORBIDS.items():
        for anomaly in anomalies:
            weakest, stronger = consistency.find_ruled_out_models([anomaly])
            ruled_out = {*weakest, *stronger}
            assert model in ruled_out
            assert set(stronger) == {one for one, below in consistency.WEAKER.items() if ruled_out & {*below}}
    for level, forbidden in LEVELS.items():
        for anomaly in PHENOMENA:
            weakest, stronger = consistency.find_ruled_out_models([anomaly])
            assert (level in weakest + stronger) == (anomaly in forbidden)
