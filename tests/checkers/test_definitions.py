"""Each checker of `splitbrain check --model`, at the boundary of its definition.

Operations are separated by semicolons. Each has the times of its start and end, its outcome, its function and
a value in EDN: "0-3 ok write 7". An outcome of "open" has no completion.
"""

from __future__ import annotations

from itertools import combinations, permutations

import pytest

from splitbrain import IMPOSSIBLE, Model
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.history.formats import read

EVENT = "{{:time {} :process {} :type :{} :f :{} :value {}}}\n"
QUERIES = ("read", "dequeue", "generate")

OVERLAPS = [(one, tuple(sorted({1, 2, 3, 4} - {*one}))) for one in combinations((1, 2, 3, 4), 2)]
"""The six ways in which two intervals can lie."""


@pytest.fixture
def check_events(tmp_path):
    def check(model, events, initial=INFER_INITIAL):
        file = tmp_path / "history.edn"
        file.write_text("".join(EVENT.format(time * 10**7, *one) for time, one in enumerate(events)))
        checker = build_checker_by_name(model, initial=initial) or Linearizable(model, initial=initial)
        return checker.check(read(file))

    return check


@pytest.fixture
def check(check_events):
    def check(model, operations, **options):
        events = []
        for process, operation in enumerate(filter(None, operations.split(";"))):
            times, outcome, f, value = operation.split(maxsplit=3)
            start, end = map(int, times.split("-"))
            events.append((start, process, "invoke", f, "nil" if f in QUERIES else value))
            if outcome != "open":
                events.append((end, process, outcome, f, value))
        return check_events(model, [one[1:] for one in sorted(events)], **options)

    return check


def validity(holds):
    return "valid" if holds else "invalid"


def kinds(verdict):
    return {one.details["kind"].lower() for one in verdict.evidence}


@pytest.mark.parametrize("outcome", ["ok", "fail", "info", "open"])
@pytest.mark.parametrize(
    ("model", "update", "before", "after", "never"),
    [
        ("register", "write", "5", "7", "6"),
        ("cas-register", "write", "5", "7", "nil"),
        ("counter-bounds", "add", "5", "12", "13"),
        ("set", "add", "[5]", "[7 5]", "[5 7 5]"),
    ],
)
def test_an_update_takes_effect_within_its_interval(check, outcome, model, update, before, after, never):
    for (start, end), (asked, answered) in OVERLAPS:
        possible = {
            before: outcome != "ok" or asked < end,
            after: outcome != "fail" and start < answered,
            never: False,
        }
        for value, holds in possible.items():
            history = (
                f"0-0 ok {update} 5; {start}-{end} {outcome} {update} 7; {asked}-{answered} ok read {value}"
            )
            assert check(model, history).valid == validity(holds), history


@pytest.mark.parametrize("initial", [None, 5, INFER_INITIAL])
def test_a_register_does_not_return_to_its_initial_value(check, initial):
    for new, old in OVERLAPS:
        history = "0-9 ok write 7; {}-{} ok read 7; {}-{} ok read {}".format(
            *new, *old, "nil" if initial is None else 5
        )
        assert check("register", history, initial=initial).valid == validity(old[0] < new[1]), history


@pytest.mark.parametrize(("model", "value"), [("cas-register", "8"), ("counter-bounds", "8")])
def test_a_read_without_updates_returns_the_initial_value(check, model, value):
    for initial in (3, 8):
        assert check(model, f"0-1 ok read {value}", initial=initial).valid == validity(initial == 8)


@pytest.mark.parametrize("outcome", ["fail", "info", "open"])
@pytest.mark.parametrize(("model", "update"), [("register", "write"), ("set", "add")])
def test_a_read_without_a_result_constrains_nothing(check, model, update, outcome):
    assert check(model, f"0-1 ok {update} 5; 2-3 {outcome} read nil").valid == "valid"


def test_the_value_of_a_read_is_that_of_its_completion(check_events):
    for invoked, completed in permutations((3, 8)):
        events = [(4, "invoke", "read", invoked), (4, "ok", "read", completed)]
        assert check_events("register", events, initial=8).valid == validity(completed == 8)


@pytest.mark.parametrize(
    ("types", "why"), [("invoke ok invoke invoke", "still open"), ("invoke fail ok", "without an operation")]
)
def test_the_events_of_a_process_must_alternate(check_events, types, why):
    with pytest.raises(BrokenHistory, match=why):
        check_events("register", [(4, one, "write", 8) for one in types.split()])


@pytest.mark.parametrize(
    ("model", "update"),
    [
        ("register", "write"),
        ("unordered-queue", "enqueue"),
        ("delivery", "enqueue"),
        ("unique-ids", "generate"),
        ("counter-bounds", "add"),
        ("set-full", "add"),
        ("kv", None),
    ],
)
def test_a_history_without_a_success_shows_nothing(check, model, update):
    assert check(model, "").valid == "unknown"
    assert not update or check(model, f"0-2 info {update} 5; 1-3 open {update} 6").valid == "unknown"


def test_an_element_leaves_a_queue_only_after_it_was_offered(check):
    for put, take in OVERLAPS:
        for outcome, element in (("ok", 5), ("open", 5), ("ok", 6)):
            history = "{}-{} {} enqueue 5; {}-{} ok dequeue {}".format(*put, outcome, *take, element)
            assert check("unordered-queue", history).valid == validity(element == 5 and put[0] < take[1])


@pytest.mark.parametrize(
    ("taken", "verdict", "found"),
    [
        (":b :a", "valid", ""),
        (":c :a :b nil", "valid", ""),
        (":b", "unknown", ""),
        (":b nil", "invalid", "lost"),
        (":a :b :a", "invalid", "duplicated"),
        (":a :z :b", "invalid", "phantom"),
    ],
)
def test_each_acknowledged_message_is_delivered_once(check, taken, verdict, found):
    history = "0-1 ok enqueue :a; 0-2 ok enqueue :b; 0-3 info enqueue :c"
    history += "".join(f";{at}-{at} ok dequeue {one}" for at, one in enumerate(taken.split(), 4))
    result = check("delivery", history)
    assert (result.valid, kinds(result)) == (verdict, set(found.split()))


def test_a_final_set_has_all_acknowledged_elements_and_only_possible_ones(check):
    for seen in (one for size in range(5) for one in combinations((5, 6, 7, 8), size)):
        verdict = check(
            "set-final", f"0-1 ok add 5; 0-2 info add 6; 0-3 fail add 7; 4-5 ok read {list(seen)}"
        )
        faults = {"lost": 5 not in seen, "unexpected": 7 in seen or 8 in seen}
        assert kinds(verdict) == {kind for kind, is_found in faults.items() if is_found}
        assert verdict.valid == validity(not any(faults.values()))


@pytest.mark.parametrize("seen", [[], [5]])
def test_only_a_read_after_the_acknowledgement_tests_an_element(check, seen):
    assert check("set-full", "0-1 ok add 5").valid == "unknown"
    for add, look in OVERLAPS:
        if not seen or add[0] < look[1]:
            history = "{}-{} ok add 5; {}-{} ok read {}".format(*add, *look, seen)
            verdict, is_tested = check("set-full", history), add[1] < look[0]
            assert verdict.valid == (validity(seen) if is_tested else "unknown"), history
            assert verdict.details["never read"] == (not is_tested)
            assert is_tested or check("set-full", f"{history}; 8-9 ok read [5]").valid == "valid"


def test_a_missing_element_is_stale_if_a_read_may_have_seen_it_later(check):
    for hit, miss in OVERLAPS:
        history = "0-0 ok add 5; {}-{} ok read [5]; {}-{} ok read []".format(*hit, *miss)
        details = check("set-full", history).details
        assert (details["lost"], details["stale"]) == ((1, 0) if hit[1] < miss[0] else (0, 1)), history


@pytest.mark.parametrize("last", [41, 42, 43])
def test_no_id_is_given_twice(check, last):
    history = f"0-3 ok generate 41; 1-2 info generate nil; 2-5 ok generate 42; 4-6 ok generate {last}"
    assert check("unique-ids", history).valid == validity(last == 43)


def test_two_snapshots_fork_unless_one_contains_the_other(check):
    def snapshot(keys):
        return "2-3 ok read [" + " ".join(f"[:r {key} {1 if key in keys else 'nil'}]" for key in (0, 1)) + "]"

    for one, other in combinations((set(), {0}, {1}, {0, 1}), 2):
        history = f"0-9 ok write [[:w 0 1]]; 0-9 ok write [[:w 1 1]]; {snapshot(one)}; {snapshot(other)}"
        assert check("long-fork:2", history).valid == validity(one <= other)


def test_a_visible_write_implies_those_that_ended_before_it_began(check):
    for hidden, shown in OVERLAPS:
        history = "{}-{} ok write 5; {}-{} ok write 7; 0-9 ok read ".format(*hidden, *shown)
        assert check("comments", history + "[7]").valid == validity(shown[0] < hidden[1])
        assert check("comments", history + "[7 5]").valid == "valid"


class LossyCounter(Model):
    """A counter that may drop any addition. Its state is the set of its possible totals."""

    functions = frozenset({"offer", "read"})
    initial = frozenset({0})

    def step(self, state, call):
        if call.f == "offer":
            return state | {total + call.argument for total in state}
        return state & {call.result} or IMPOSSIBLE


@pytest.mark.parametrize("total", [0, 2, 5, 7])
def test_a_model_may_be_nondeterministic(check, total):
    history = f"0-3 ok offer 2; 1-6 ok offer 5; 2-4 ok read 2; 5-7 ok read {total}"
    verdict = check("tests.checkers.test_definitions:LossyCounter", history, initial=None)
    assert verdict.valid == validity(total in (2, 7))
