"""The checker for `StateMachine` models agrees with brute force, and explains what it rejects."""

import math
from itertools import permutations
from random import Random

import pytest

from splitbrain import ANY, History, Op, StateMachine, rule
from splitbrain.checkers.state_machine import MatchesModel
from splitbrain.harness.reading.report.evidence import lay_out_diagram
from tests.support import campaigns


class Stack(StateMachine):
    items = []  # noqa: RUF012 - each state must get its own copy

    @rule(value=[1, 2])
    def push(self, value):
        self.items.append(value)
        return len(self.items)

    @rule()
    def pop_any(self):
        return self.items.pop(self.choose(*range(len(self.items)))) if self.items else None

    @rule(final=True)
    def read(self):
        return self.items

    @rule(read_only=True)
    def read_stale(self):
        return self.items

    @rule(read_only=True)
    def describe(self):
        return {"values": set(self.items), "uptime": ANY}

    def may_be_stale(self, call):
        return call.f == "read_stale"


class Revisions(StateMachine):
    version = None

    @rule()
    def write(self):
        self.version = self.call.version

    @rule(final=True)
    def read(self):
        return self.version

    @rule(read_only=True)
    def list_all(self):
        return {("a", ANY), ("a", self.version), ("a", 0)}

    @rule(number=[1], read_only=True)
    def compare(self, number):
        return self.is_version(self.version, number)


def make_history(calls):
    """Build a history from (began, ended, f, arguments, response, outcome, version) tuples."""
    events = []
    for process, (began, ended, f, arguments, response, outcome, version) in enumerate(calls):
        events.append((began, "invoke", process, f, 0, arguments))
        events.append((ended, outcome, process, f, 0, response, None, None, version))
    return History([Op(at, at, *one[1:]) for at, one in enumerate(sorted(events, key=lambda one: one[0]))])


def call(f, response=None, outcome="ok", version=None, **arguments):
    return f, arguments, response, outcome, version


def check(*calls, model=Stack, **options):
    history = make_history((at, at + 0.5, *one) for at, one in enumerate(calls))
    return MatchesModel(model(), **options).check(history)


PUSH = call("push", 1, value=7)


@pytest.mark.parametrize(
    ("calls", "valid"),
    [
        ([call("read", [7])], "valid"),
        ([call("read", [])], "invalid"),
        ([call("read_stale", [])], "valid"),
        ([call("read_stale", [7, 8]), call("push", 2, value=8)], "invalid"),
        ([call("push", None, "info", value=8), call("read", [7]), call("read", [7, 8])], "valid"),
        ([call("push", None, "info", value=8), call("read", [7, 8]), call("read", [7])], "invalid"),
        ([call("push", None, "fail", value=8), call("read", [7, 8])], "invalid"),
        ([call("push", 2, value=8), call("describe", {"values": [8, 7], "uptime": 5})], "valid"),
        ([call("push", 2, value=8), call("describe", {"values": [8, 8], "uptime": 5})], "invalid"),
        ([call("describe", {"values": [7]})], "invalid"),
        ([call("describe", {"values": [7], "uptime": at}, version=3) for at in (1, 2)], "valid"),
        ([call("pop_any", None, "fail")] * 5, "unknown"),
        ([call("read", [7], version=3), call("pop_any", 7), call("read", [], version=4)], "valid"),
        ([call("read", [7], version=3), call("pop_any", 7), call("read", [], version=3)], "invalid"),
    ],
)
def test_responses_after_a_push(calls, valid):
    assert check(PUSH, *calls).valid == valid


@pytest.mark.parametrize(
    ("calls", "valid"),
    [
        ([call("read", 5), call("write"), call("read", 9)], "valid"),
        ([call("read", 6)], "invalid"),
        ([call("write"), call("compare", False, number=6), call("read", 6)], "invalid"),
        ([call("write"), call("compare", False, number=6), call("read", 7)], "valid"),
        (
            [call("list_all", [["a", at] for at in order], version=1) for order in permutations((5, 0, 9))],
            "valid",
        ),
        ([call("list_all", [["a", 6], ["a", 0], ["a", 9]])], "invalid"),
        ([call("write"), call("read", 5)], "invalid"),
        ([call("write"), call("read", 4)], "invalid"),
        ([call("compare", False, number=5)], "invalid"),
        ([call("write"), call("compare", True, number=5)], "invalid"),
        ([call("write"), call("compare", True, number=6), call("read", 6)], "valid"),
        ([call("write"), call("compare", True, number=6), call("read", 7)], "invalid"),
    ],
)
def test_a_version_keeps_its_number_and_later_ones_are_greater(calls, valid):
    assert check(call("write"), call("read", 5), *calls, model=Revisions).valid == valid


def test_the_evidence_names_the_call_the_place_and_the_earlier_writes():
    (evidence,) = check(PUSH, call("read", [7]), call("read", [8]), call("read", [9])).evidence
    assert evidence.summary.endswith("read() at 0.000 s returned 8 at [0], but the model expects 7.")
    assert (evidence.kind, evidence.operations, evidence.accused) == (
        "wrong-response-to-read",
        [0, 1, 4, 5],
        4,
    )


def test_a_search_that_gives_up_and_a_run_without_writes_are_unknown():
    verdict = check(PUSH, call("read", [7]), steps_max=1)
    assert (verdict.valid, verdict.details["undecided keys"]) == ("unknown", [0])
    assert check(call("read", [])).valid == "unknown"


@pytest.mark.parametrize(
    ("f", "valid"),
    [("compare-copies", "unknown"), ("stop-kill", "unknown"), ("start-kill", "valid"), ("kill", "valid")],
)
def test_only_a_fault_excuses_a_rule_that_always_fails(f, valid):
    events = [("invoke", 0, "push", 0, {"value": 7}), ("ok", 0, "push", 0, 1)]
    for name, error in [("read", "refused"), ("pop_any", "refused"), *[("pop_any", "no such command")] * 4]:
        events += [("invoke", 0, name, 0, {}), ("fail", 0, name, 0, {}, error)]
    events += [("info", "nemesis", f)] * 2
    verdict = MatchesModel(Stack()).check(History([Op(at, at, *one) for at, one in enumerate(events)]))
    assert verdict.valid == valid
    assert "no such command" in verdict.summary


@pytest.mark.parametrize(
    ("calls", "expected"),
    [
        ([call("pop_any", 9)], "returned 9, but the model expects one of 7, 8."),
        ([call("pop_any", None, "info"), call("read", [])], "expects one of [7], [8], [7, 8]."),
        ([call("pop_any", None, "info"), call("read", [7, 9])], "expects 8. Other legal responses differ"),
    ],
)
def test_the_evidence_lists_every_legal_response(calls, expected):
    assert expected in check(PUSH, call("push", 2, value=8), *calls).summary


def test_a_slow_call_may_have_the_response_of_any_state_that_it_spans():
    history = make_history([(0, 1, *PUSH), (2, 5, *call("read", [])), (3, 4, *call("push", 2, value=8))])
    assert "expects one of [7], [7, 8]." in MatchesModel(Stack()).check(history).summary


def test_the_evidence_has_indeterminate_writes_and_counts_omitted_ones():
    pushes = [call("push", at + 1, value=at) for at in range(14)]
    (evidence,) = check(call("push", None, "info", value=99), *pushes, call("pop_any")).evidence
    assert evidence.operations == [0, *range(6, 32)]
    assert evidence.summary.endswith(
        "13, 99. Given the earlier responses, no write with an unknown outcome explains it: push(value=99). "
        "The evidence omits 2 earlier writes."
    )


def test_the_diagram_has_the_concurrent_writes_and_the_wrong_response():
    history = make_history([(0, 1, *PUSH), (2, 5, *call("push", 2, value=8)), (3, 4, *call("pop_any"))])
    (evidence,) = MatchesModel(Stack()).check(history).evidence
    assert evidence.summary.endswith("No order of the concurrent writes gives that response.")
    assert evidence.operations == [0, 1, 2, 3, 4]
    labels = [bar.label for bar in lay_out_diagram(history, evidence).bars]
    assert labels == ["push value=7 → 1", "push value=8 → 2", "pop_any () → null"]


def test_calls_that_were_not_sent_are_only_reported():
    events = [("invoke", 0, "push", 0, {"value": 7}), ("ok", 0, "push", 0, 1)]
    events += [("invoke", 0, "read", 0, {}), ("fail", 0, "read", 0, {}, "not sent: no ID")] * 5
    checker = MatchesModel(Stack(), excused=("not sent",))
    verdict = checker.check(History([Op(at, at, *one) for at, one in enumerate(events)]))
    assert verdict.valid == "valid"
    assert "read (not sent: no ID)" in verdict.details["untested"]
    events += [("invoke", 0, "read", 0, {}), ("fail", 0, "read", 0, {}, "HTTP 500")] * 5
    verdict = checker.check(History([Op(at, at, *one) for at, one in enumerate(events)]))
    assert verdict.summary.endswith("even without faults: HTTP 500")


def test_a_rule_without_any_response_is_reported():
    assert "No call got a response: pop_any" in check(PUSH, call("pop_any", None, "fail")).summary


@pytest.mark.parametrize(
    ("read", "message"),
    [
        (lambda self: self.items[5], f"Broken.read failed at {__file__}"),
        (lambda self: [self.items.pop()], "declared as a read, but changes the state"),
        (lambda self: iter(self.items), "has a list_iterator: convert that to a JSON value"),
    ],
)
def test_an_error_in_the_model_is_not_blamed_on_the_system(read, message):
    verdict = check(PUSH, call("read", [7]), model=type("Broken", (Stack,), {"read": read}))
    assert verdict.valid == "unknown"
    assert message in verdict.summary


@pytest.mark.parametrize(
    ("declare", "message"),
    [
        (rule, "lacks parentheses"),
        (rule(), "has no values for `key`"),
        (rule(kye=[1]), "has no parameter `kye`"),
        (rule(key="abc"), "give a list of values"),
        (rule(key=[1], final=True), "give `key` a default"),
    ],
)
def test_a_wrong_declaration_names_its_remedy(declare, message):
    with pytest.raises(TypeError, match=message):
        declare(lambda self, key: None)


def is_legal(order):
    states = {()}
    for _, _, f, arguments, response, outcome, _ in order:
        if f == "push":
            steps = [((*items, arguments["value"]), len(items) + 1) for items in states]
        elif f == "pop_any":
            steps = [(items[:at] + items[at + 1 :], one) for items in states for at, one in enumerate(items)]
            steps += [((), None)] * (() in states)
        else:
            steps = [(items, list(items)) for items in states]
        states = {items for items, expected in steps if outcome == "info" or expected == response}
    return bool(states)


def has_legal_order(calls):
    """Try every order. A call with an unknown outcome that never happens is the same as one at the end."""
    widened = [
        (-1 if one[2] == "read_stale" else one[0], math.inf if one[5] == "info" else one[1], *one[2:])
        for one in calls
    ]
    return any(
        all(one[0] < later[1] for at, one in enumerate(order) for later in order[at:]) and is_legal(order)
        for order in permutations(widened)
    )


def test_the_search_agrees_with_brute_force():
    reads = [[], [1], [1], [2], [1, 2], [2, 1]]
    responses = {"push": [1, 2], "pop_any": [None, 1, 2], "read": reads, "read_stale": reads}
    verdicts = set()
    for seed in campaigns.seeds(300, 30_000):
        random, calls = Random(seed), [(0, 0.5, *call("push", 1, value=1))]
        for f in random.choices(list(responses), k=random.randint(1, 4)):
            began, arguments = random.random(), {"value": random.choice((1, 2))} if f == "push" else {}
            outcome = random.choice(("ok", "ok", "info"))
            calls.append(
                (began, began + random.random() / 2, f, arguments, random.choice(responses[f]), outcome, None)
            )
        verdicts.add(valid := MatchesModel(Stack()).check(make_history(calls)).valid)
        assert valid == ("valid" if has_legal_order(calls) else "invalid"), seed
    assert verdicts == {"valid", "invalid"}
