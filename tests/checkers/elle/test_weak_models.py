"""Models weaker than snapshot isolation, and session guarantees: beside their axioms, tried out on every
order, and on the cases of the literature.

The cases are those of R. Biswas and C. Enea (OOPSLA 2019), of the tests of dbcop, Plume and AWDIT, and of
D. Terry et al. (PDIS 1994). What these tools call read committed and read atomic counts the order of each
client's transactions in: here that has "strong-session-" before its name.

SPLITBRAIN_NIGHTLY=1 tries every model on 100,000 small histories, half of them of lists.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations
from pathlib import Path
from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from splitbrain.checkers.elle import consistency, rules
from splitbrain.checkers.elle.analysis import Options, analyse
from splitbrain.checkers.elle.guarantees import GUARANTEES, OF_PRAM, find_model_implying_guarantees
from splitbrain.checkers.elle.transactions import Workload, from_history
from splitbrain.checkers.elle.visibility import VISIBILITY_RULES
from splitbrain.harness.history import History
from tests.checkers.elle.conftest import Analyse, Row
from tests.support import campaigns
from tests.support.elle.agreement import MODELS, compared
from tests.support.elle.axioms import guaranteed, is_explained, single_operations
from tests.support.elle.small_histories import executed, hearsay, histories

EXHAUSTIVE = settings(
    max_examples=campaigns.examples(60, 50_000),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
    derandomize=not campaigns.IS_NIGHTLY,
)
CHOSEN = st.just(MODELS) if campaigns.IS_NIGHTLY else st.sampled_from(MODELS).map(lambda model: (model,))


def agree(history: History, workload: Workload, models: Sequence[str]) -> None:
    for model, analysis, expected in compared(history, workload, models):
        events = [(op.process, op.type, op.value) for op in history.ops]
        assert analysis.valid == expected, (model, analysis.to_verdict().summary, events)


PROMISED = [those for n in (2, 3, 4) for those in combinations(GUARANTEES, n)]


@EXHAUSTIVE
@given(
    histories("rw-register"),
    st.just(PROMISED) if campaigns.IS_NIGHTLY else st.sampled_from(PROMISED).map(lambda p: [p]),
)
def test_guarantees_promised_together_are_broken_if_and_only_if_nothing_keeps_all(
    history: History, promises: Sequence[Sequence[str]]
) -> None:
    transactions = from_history(history)
    for promised in promises:
        analysis = analyse(transactions, "rw-register", Options(promised, ()))
        if analysis.nothing:
            return
        expected = "valid" if guaranteed(history, *promised) else "invalid"
        model = find_model_implying_guarantees(promised)
        if expected == "valid" and model and not is_explained(single_operations(history), model):
            expected = "invalid" if OF_PRAM.issubset(promised) else "unknown"
        events = [(op.process, op.type, op.value) for op in history.ops]
        assert analysis.valid == expected, (promised, analysis.to_verdict().summary, events)


@EXHAUSTIVE
@given(st.one_of(histories("list-append"), hearsay("list-append")), CHOSEN)
def test_lists_break_a_weak_model_if_and_only_if_its_axioms_do(
    history: History, models: Sequence[str]
) -> None:
    agree(history, "list-append", models)


@EXHAUSTIVE
@given(st.one_of(histories("rw-register"), hearsay("rw-register")), CHOSEN)
def test_registers_break_a_weak_model_if_and_only_if_its_axioms_do(
    history: History, models: Sequence[str]
) -> None:
    agree(history, "rw-register", models)


def sessions(*clients: str) -> list[Row]:
    """Each client's transactions, one after the other; those of different clients all overlap."""
    todo = [[text.strip() for text in client.split(";")] for client in clients]
    rows: list[Row] = []
    for turn in range(max(map(len, todo))):
        now = [(process, texts[turn]) for process, texts in enumerate(todo) if turn < len(texts)]
        rows += [(process, "invoke", text) for process, text in now]
        rows += [(process, "ok", text) for process, text in now]
    return rows


@pytest.mark.parametrize(
    ("rows", "kept", "broken"),
    [
        pytest.param(
            sessions("wx1; wx2", "rx2 wy1", "rx1 ry1"),
            "strong-session-read-atomic",
            "causal",
            id="a cause that was missed",
        ),
        pytest.param(
            sessions("wx1 wy1", "wx2 wy2", "wz2", "rx1 ry2 rz2"),
            "strong-session-monotonic-atomic-view",
            "read-atomic ROLA",
            id="a fractured read",
        ),
        pytest.param(
            sessions("wx1 wy1", "ry1 wx2 wz1", "rz1 rx1"),
            "read-committed",
            "monotonic-atomic-view read-atomic",
            id="a transaction that vanishes",
        ),
        pytest.param(
            sessions("wx3", "wx1", "rx3 rx1"),
            "strong-session-monotonic-atomic-view",
            "read-atomic repeatable-read",
            id="a read that cannot be repeated",
        ),
        pytest.param(
            sessions("ry1; wx5", "rx5; wy1"),
            "serializable",
            "strong-session-read-committed PRAM causal",
            id="each read the other's future",
        ),
        pytest.param(
            sessions("wx1; rx1 ry_", "wy1; ry1 rx_"), "causal", "prefix snapshot-isolation", id="a long fork"
        ),
        pytest.param(
            sessions("wx9", "rx9 wx1", "rx9 wx2"),
            "causal prefix",
            "ROLA parallel-snapshot-isolation snapshot-isolation",
            id="a lost update",
        ),
        pytest.param(
            sessions("wx1 wy1", "rx1 wy2", "ry1 wx2"), "snapshot-isolation", "serializable", id="a write skew"
        ),
        pytest.param(sessions("wx1; wy1", "ry1; rx_"), "read-atomic", "PRAM causal", id="out of order"),
        pytest.param(
            sessions("wx1", "rx1; wy1", "ry1; rx_"), "PRAM", "causal", id="an answer without its question"
        ),
        pytest.param(
            sessions("wx1; wx2", "rx2; rx1"), "read-your-writes", "monotonic-reads PRAM", id="back in time"
        ),
        pytest.param(
            sessions("wx1; wx2; rx1"), "monotonic-reads", "read-your-writes PRAM", id="not what was written"
        ),
    ],
)
def test_violations_of_the_literature_break_what_they_are_known_for(
    rows: list[Row], kept: str, broken: str, analysed: Analyse
) -> None:
    for model in kept.split():
        assert analysed("rw-register", rows, model).valid == "valid", model
    for model in broken.split():
        assert analysed("rw-register", rows, model).valid == "invalid", model


def test_of_a_write_skew_nobody_knows_whether_it_is_update_serializable(analysed: Analyse) -> None:
    """It has no rule of its own, and cycles with one anti-dependency are not all that it forbids."""
    rows = sessions("rx ry ax1; rx1 ry1", "rx ry ay1")
    assert analysed("list-append", rows, "parallel-snapshot-isolation").valid == "valid"
    assert analysed("list-append", rows, "update-serializable").valid == "unknown"


def test_to_read_the_same_again_says_something_if_another_transaction_was_seen_meanwhile(
    analysed: Analyse,
) -> None:
    for workload, rows in (
        ("list-append", sessions("ax1 ay2", "rx ry2 rx")),
        ("rw-register", sessions("wx1 wy2", "rx_ ry2 rx_")),
    ):
        assert analysed(workload, rows, "read-committed").valid == "valid"
        assert analysed(workload, rows, "monotonic-atomic-view").valid == "invalid"


def test_what_a_client_appends_does_not_hide_that_the_rest_is_gone(analysed: Analyse) -> None:
    rows = sessions("ax2", "rx ax1 rx21 rx1")
    assert analysed("list-append", rows, "monotonic-reads").valid == "invalid"
    assert analysed("list-append", rows, "read-your-writes").valid == "valid"


def test_the_newest_and_the_oldest_of_what_a_client_appended_count_not_the_last_and_the_next(
    analysed: Analyse,
) -> None:
    for guarantee, rows in (
        ("read-your-writes", sessions("ax2; ax3; rx3")),
        ("read-your-writes", sessions("ax2; ax3; rx3", "rx32")),
        ("writes-follow-reads", sessions("rx21; ax3; ax2", "ax1")),
    ):
        stronger = {
            name
            for name in consistency.MODELS
            if guarantee in consistency.find_implied_models(consistency.canonicalize_model_name(name))
        }
        assert {"causal", "strong-session-serializable", guarantee} <= stronger
        for name in sorted(stronger):
            assert analysed("list-append", rows, name).valid == "invalid", (name, rows)


def test_to_have_read_what_one_appends_later_is_no_step_back_in_time(analysed: Analyse) -> None:
    rows = sessions("rx rx1; ax1 rx1")
    assert analysed("list-append", rows, "monotonic-reads").valid == "valid"
    assert analysed("list-append", rows, "writes-follow-reads").valid == "invalid"
    for rows, kept in ((sessions("rx1; rx1 ax1"), "valid"), (sessions("rx1; rx ax1"), "invalid")):
        assert analysed("list-append", rows, "monotonic-reads").valid == kept


@pytest.mark.parametrize(
    ("guarantee", "rows"),
    [
        ("read-your-writes", sessions("rx1", "ax1 rx12 ax2")),
        ("read-your-writes", sessions("ax1", "ax2 ax3 rx213")),
        ("monotonic-reads", sessions("ry", "ry32; ay2 ay3 ry23")),
    ],
)
def test_a_list_that_has_every_element_misses_none_wherever_they_stand(
    guarantee: str, rows: list[Row], analysed: Analyse
) -> None:
    assert not analysed("list-append", rows, guarantee).forbidden_anomalies_found


def test_many_appends_that_nobody_read_are_judged_under_every_model(analysed: Analyse) -> None:
    """More than four get nodes of their own in the graph, which are no transactions."""
    rows = sessions("ax1; rx1; ax2; ax3; ax4; ax5; ax6; ax7")
    for model in consistency.MODELS:
        assert analysed("list-append", rows, model).valid == "valid", model


@pytest.mark.parametrize("workload", ["list-append", "rw-register"])
def test_longer_histories_agree_where_the_definition_needs_no_search(workload: Workload) -> None:
    for seed in campaigns.seeds(40, 2000):
        agree(executed(Random(seed), workload, transactions=12), workload, (*VISIBILITY_RULES, *GUARANTEES))


def test_who_does_not_read_what_it_appended_breaks_read_your_writes_and_all_that_is_stronger(
    analysed: Analyse,
) -> None:
    rows = sessions("ax1; rx")
    for name in (*consistency.MODELS, *consistency.SYNONYMS):
        promises = "read-your-writes" in consistency.find_implied_models(
            consistency.canonicalize_model_name(name)
        )
        assert (analysed("list-append", rows, name).valid == "invalid") == promises, name
    assert {"PRAM", "causal", "session-serializable", "sequential", "linearizable"} <= {
        name
        for name in (*consistency.MODELS, *consistency.SYNONYMS)
        if "read-your-writes" in consistency.find_implied_models(consistency.canonicalize_model_name(name))
    }


def test_guarantees_are_judged_together_as_they_are_promised(analysed: Analyse) -> None:
    rows = sessions("wx2", "rx2; wx1; rx2")
    for alone in ("read-your-writes", "writes-follow-reads"):
        assert analysed("rw-register", rows, alone).valid != "invalid"
    both = analysed("rw-register", rows, "writes-follow-reads", "read-your-writes")
    assert both.forbidden_anomalies_found == ["missing-own-write"]


def test_writes_keep_their_order_across_keys_too(analysed: Analyse) -> None:
    """Each client's writes fit the order of each key, and together they go in a circle."""
    for guarantee, rows in (
        ("monotonic-writes", sessions("ax1; ay1", "ay2; ax2", "rx21 ry12")),
        ("writes-follow-reads", sessions("rx1; wy1", "ry1; wx1")),
    ):
        workload = "list-append" if guarantee == "monotonic-writes" else "rw-register"
        assert analysed(workload, rows, guarantee).valid == "invalid", guarantee
        for other in set(GUARANTEES) - {guarantee}:
            assert analysed(workload, rows, other).valid == "valid", other


def test_who_sees_a_write_sees_what_came_before_only_if_reads_promise_something_too(
    analysed: Analyse,
) -> None:
    """The two reads may be of two servers."""
    rows = sessions("wx1; wy1", "ry1 rx_")
    for alone in GUARANTEES:
        assert analysed("rw-register", rows, alone).valid == "valid"
    half = analysed("rw-register", rows, "monotonic-reads", "monotonic-writes")
    assert half.valid == "unknown"
    assert "across keys only PRAM would prove" in half.to_verdict().summary
    whole = analysed("rw-register", rows, "read-your-writes", "monotonic-reads", "monotonic-writes")
    assert whole.forbidden_anomalies_found == ["out-of-order-read-process"]


def test_pram_and_writes_follow_reads_are_causal_consistency(analysed: Analyse) -> None:
    rows = sessions("wx1", "rx1; wy1", "ry1; rx_")
    for alone in ("PRAM", "writes-follow-reads"):
        assert analysed("rw-register", rows, alone).valid == "valid"
    both = analysed("rw-register", rows, "PRAM", "writes-follow-reads")
    assert both.forbidden_anomalies_found == ["causally-inconsistent-read-process"]
    # Of T1 all or nothing is seen, and so its z: that is more than single operations promise.
    torn = sessions("wy1 wz1", "ry1 wx1", "rx1 rz_")
    assert analysed("rw-register", torn, "PRAM", "writes-follow-reads").valid == "unknown"


def test_the_only_transaction_may_miss_its_own_write(analysed: Analyse) -> None:
    assert analysed("list-append", sessions("ax1 rx"), "read-your-writes").valid == "invalid"


def test_the_reason_names_what_each_saw(analysed: Analyse) -> None:
    found = analysed("rw-register", sessions("wx1; wx2", "rx2 wy1", "rx1 ry1"), "causal")
    [case] = found.cases["causally-inconsistent-read-process"]
    assert (
        "T3 read x = 1 of T1, although it had seen T2, so 2 was there before that (T4 read x = 2, which T2 "
        "wrote, and T3 read y = 1, which T4 wrote)" in case.summary
    )
    own = analysed("list-append", sessions("ax1; rx"), "read-your-writes")
    assert own.to_verdict().evidence[0].kind == "missing-own-write"
    assert own.to_verdict().evidence[0].summary == (
        "missing-own-write: process 0 appended 1 to x (event 1), and after that read x = [] (event 3)"
    )


def test_every_model_has_a_rule_and_the_documentation_names_it() -> None:
    assert set(rules.RULES) == set(consistency.MODELS)
    page = (Path(__file__).parents[3] / "docs/reference/transactions.md").read_text()
    for name in (*rules.RULES, *consistency.SYNONYMS):
        assert f"`{name}`" in page
    assert {rule.method for rule in rules.RULES.values()} == set(rules.METHODS)
