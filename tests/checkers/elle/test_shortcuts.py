"""The search for a serial order and the propagation of clocks change no result."""

from dataclasses import replace
from unittest.mock import patch

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from benchmarks.elle import generate
from splitbrain.checkers.elle import _clocks, _serial_order, cycles, registers
from splitbrain.checkers.elle._serial_order import find_serial_order
from splitbrain.checkers.elle.analysis import Options, analyse
from splitbrain.checkers.elle.registers import RwRegisterHistory
from splitbrain.checkers.elle.transactions import from_history
from splitbrain.harness.history import History
from tests.support import campaigns
from tests.support.elle.brute_force import serializable
from tests.support.elle.small_histories import hearsay, histories, history_of
from tests.support.kernels import compare_modes


def find_order(history):
    return find_serial_order(RwRegisterHistory.from_transactions(from_history(history)))


def generate_history(count, seed, *, bad):
    return History(list(generate(count, workload="rw-register", crash_rate=0.02, bad=bad, seed=seed)))


@settings(max_examples=campaigns.examples(60, 50_000), deadline=None)
@given(st.one_of(histories("rw-register"), hearsay("rw-register")))
def test_an_order_is_found_if_and_only_if_brute_force_finds_one(history):
    with compare_modes():
        assert (find_order(history) is not None) == serializable(history, "realtime")


@pytest.mark.parametrize("seed", campaigns.seeds(2, 500))
def test_the_order_of_a_long_history_replays(seed):
    history = generate_history(1000, seed, bad=False)
    transactions, position = from_history(history), find_order(history)
    state, last_invocation = {}, -1
    for t in np.argsort(position).tolist():
        is_ok = history.ops[transactions.complete[t]].type == "ok"
        if not (is_ok or position[t]):
            continue
        last_invocation = max(last_invocation, transactions.invoke[t])
        assert not is_ok or transactions.complete[t] > last_invocation
        for f, key, value in transactions.decode_micro_operations(t):
            if f == "w":
                state[key] = value
            assert not is_ok or state.get(key) == value
    assert find_order(generate_history(1000, seed, bad=True)) is None


@pytest.mark.parametrize("model", ["strict-serializable", "snapshot-isolation", "prefix", "causal"])
@pytest.mark.parametrize("bad", [False, True])
def test_the_verdict_is_that_of_the_inference(model, bad):
    transactions = from_history(generate_history(100, 1, bad=bad))
    verdict = analyse(transactions, "rw-register", Options((model,))).to_verdict()
    with patch.object(_serial_order, "TRANSACTIONS_MIN", 1000):
        assert analyse(transactions, "rw-register", Options((model,))).to_verdict() == verdict


def test_an_order_must_agree_with_a_process_that_continues_after_a_timeout():
    write, read = [["w", "x", 1]], [["r", "x", None]]
    history = history_of(
        *(("invoke", 0, write), ("info", 0, write)),
        *(("invoke", 1, read), ("ok", 1, read)),
        *(("invoke", 2, read), ("ok", 2, [["r", "x", 1]])),
    )
    assert find_order(history) is not None
    continued = replace(from_history(history), process=np.array([0, 0, 2]))
    assert find_serial_order(RwRegisterHistory.from_transactions(continued)) is None


@pytest.mark.parametrize("seed", campaigns.seeds(4, 2000))
def test_propagated_clocks_give_the_same_edges_as_computed_ones(seed):
    transactions = from_history(generate_history(200, seed, bad=seed % 2))
    history = RwRegisterHistory.from_transactions(transactions)

    def list_edges(level, nodes_per_edge):
        with patch.object(_clocks, "_NODES_PER_NEW_EDGE_MIN", nodes_per_edge):
            history.narrow_to_cycle_candidates(level)
            graphs = history.guides[level], history.build_dependency_graph(level)
        return [np.stack([one.source, one.target, one.edge]).tolist() for one in graphs]

    for level in range(3):
        assert list_edges(level, 0) == list_edges(level, 10**9)


@pytest.mark.parametrize("rounds", [1, 300])
def test_the_inference_knows_its_cycles_even_if_it_stops_early(rounds):
    history = RwRegisterHistory.from_transactions(from_history(generate_history(200, 1, bad=True)))
    inference = registers.DependencyInference(history, 2)
    with patch.object(registers, "ROUNDS_MAX", rounds):
        inference.infer_to_fixed_point(registers.SERIALIZABLE)
    expected = cycles.find_transactions_on_cycles(inference.graph).tolist()
    assert expected and np.flatnonzero(inference.is_on_cycle).tolist() == expected
