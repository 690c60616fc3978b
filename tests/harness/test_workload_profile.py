"""What a workload's profile tells the harness."""

import pytest

from splitbrain import Exemption, History, Op, Verdict, WorkloadProfile
from splitbrain.harness.reading.judge.own_functions import apply_terms_to_own_functions
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.workload_profile import find_profile, get_profile
from splitbrain.workloads.register import Register


def test_a_profile_is_inherited_only_with_the_name():
    assert get_profile(type("Faster", (Register,), {"rate": 500})()) is find_profile("register")
    assert find_profile("register").stores_integers
    assert get_profile(type("Texts", (Register,), {"name": "texts"})()) == WorkloadProfile()


def test_a_name_imports_no_class():
    assert find_profile("splitbrain.workloads.register:Register") == WorkloadProfile()


@pytest.mark.parametrize(
    "fields",
    [
        {"functions": "put"},
        {"activity": ["put"]},
        {"acts_like": ["write"]},
        {"acts_like": {"put": "store"}},
        {"acts_like": {"putt": "write"}, "functions": ["put"]},
    ],
)
def test_a_mistake_names_its_field(fields):
    with pytest.raises((TypeError, ValueError), match=next(iter(fields))):
        WorkloadProfile(**fields)


class NotesStay:
    name = "notes"

    def check(self, history):
        done = [op for op in history.ops if op.type == "ok"]
        saved = {op.value for op in done if op.f == "save"}
        is_lost = any(saved - {*op.value} for op in done if op.f == "list")
        return Verdict(checker=self.name, valid="invalid" if is_lost else "valid", summary="Checked.")


@pytest.mark.parametrize(("listed", "expected"), [([1, 2], "valid"), ([2], "allowed"), ([1], "invalid")])
def test_a_crash_excuses_only_the_earlier_writes_of_a_function_with_its_own_name(listed, expected):
    node, ops = {"nodes": ["n1"]}, []
    for f, value in [("save", 1), ("start-kill", node), ("stop-kill", node), ("save", 2), ("list", listed)]:
        process, types = ("nemesis", ["info", "info"]) if value is node else (0, ["invoke", "ok"])
        for kind in types:
            ops.append(Op(len(ops), len(ops) * 10**9, kind, process, f, None, value))
    terms = Terms(["n1"], unless=[Exemption("crash", only_loses_writes=True)])
    checker = apply_terms_to_own_functions(NotesStay(), terms, {"save": "add", "list": "read"})
    assert checker.check(History(ops)).valid == expected
