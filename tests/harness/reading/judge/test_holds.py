"""After a permitted loss, locks and logs are judged again."""

import pytest

from splitbrain.checkers.locks import Locks
from splitbrain.checkers.offsets import Offsets
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.systems import Exemption

TERMS = Terms(("n1",), unless=[Exemption("crash")])
KILL = [("nemesis", f, None, "info", {"nodes": ["n1"]}) for f in ("start-kill", "stop-kill")]


def judge(checker, steps):
    """A step is a process, a function, an argument, an outcome and a result. One begins each second."""
    ops = []
    for second, (process, f, argument, outcome, result) in enumerate(steps):
        for kind, value in (("info" if outcome == "info" else "invoke", argument), (outcome, result)):
            key = None if process == "nemesis" else "k"
            ops.append(Op(len(ops), second * 10**9 + len(ops), kind, process, f, key, value))
    history = History(ops)
    assert checker.check(history).valid == "invalid"
    return apply_terms(checker, TERMS).check(history).valid


def parse(text):
    """`1+5` is process 1's acquire with the token 5, `1*5` its use, `1-` its release, and `!` a kill."""
    for word in text.split():
        if word == "!":
            yield from KILL
        else:
            f, token = {"+": "acquire", "*": "use", "-": "release"}[word[1]], int(word[2:] or 0)
            yield int(word[0]), f, token if f == "use" else None, "ok", token


@pytest.mark.parametrize(
    ("text", "fencing", "valid"),
    [
        ("1+5 ! 2+1 2- 3+2", False, "allowed"),
        ("1+5 ! 2+1 3+2", False, "invalid"),
        ("1+5 ! 2+1 3+2 ! 4+1", False, "invalid"),
        ("1+5 ! 2+1 ! 3+1", False, "allowed"),
        ("1+1 ! 2+1 1- 3+2", False, "allowed"),
        ("1+1 ! 2+1 1- 3+2 4+3", False, "invalid"),
        ("1+5 ! 1*5 2+1 2*1 2- 3+2 3*2", True, "allowed"),
        ("1+5 ! 2+1 2- 3+1", True, "invalid"),
        ("1+5 ! 2+1 3+2 3*2 2*1", True, "invalid"),
    ],
)
def test_holds_that_began_after_one_recovery_are_compared(text, fencing, valid):
    assert judge(Locks(fencing=fencing), parse(text)) == valid


@pytest.mark.parametrize(("is_after_kill", "valid"), [(False, "allowed"), (True, "invalid")])
def test_a_log_may_lose_only_earlier_messages(is_after_kill, valid):
    lost, kept = (0, "send", "a", "ok", [0, "a"]), (0, "send", "b", "ok", [1, "b"])
    drain = 1, "drain", None, "ok", {"from": 0, "records": [[1, "b"]]}
    assert judge(Offsets(), [*([*KILL, lost] if is_after_kill else [lost, *KILL]), kept, drain]) == valid
