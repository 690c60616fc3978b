"""What Porcupine's tests say of histories (anishathalye/porcupine, porcupine_test.go). Its recorded ones
are in `tests/checkers/test_known_histories.py`."""

from typing import Any

import pytest

from splitbrain import IMPOSSIBLE, Model
from splitbrain.checkers.linearizability.models import Call
from tests.checkers.peers.conftest import Judged

OPEN = "0 invoke write {}; 1 invoke read; "


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (OPEN.format(100) + "2 invoke read; 2 ok read 0; 1 ok read 100; 0 ok write 100", "valid"),
        (OPEN.format(200) + "1 ok read 200; 2 invoke read; 2 ok read 0; 0 ok write 200", "invalid"),
        # Operations that take no time: what began at the moment at which others ended began before that.
        (
            OPEN.format(100) + "2 invoke read; 3 invoke read; 2 ok read 0; 3 ok read 0; 1 ok read 100;"
            "0 ok write 100",
            "valid",
        ),
        (
            OPEN.format(200) + "2 invoke read; 1 ok read 200; 2 ok read 200; 3 invoke read; 3 ok read 0;"
            "0 ok write 200",
            "invalid",
        ),
    ],
)
def test_a_register_that_began_with_0(judged: Judged, events: str, verdict: str) -> None:
    assert judged("register", events, initial=0).valid == verdict
    assert judged("register", events).valid == verdict


@pytest.mark.parametrize(
    ("added", "end", "verdict"),
    [
        (0, "ok read #{100}", "valid"),
        (110, "ok read #{100 110}", "valid"),
        (110, "info read", "valid"),
        (110, "ok read [100 100 110]", "invalid"),
    ],
)
def test_a_set_that_grows(judged: Judged, added: int, end: str, verdict: str) -> None:
    events = f"0 invoke add 100; 1 invoke add {added}; 2 invoke read; 2 {end}; 1 ok add {added}; 0 ok add 100"
    assert judged("set", events).valid == verdict


class AnyOf(Model):
    """put-any X: writes some of X's elements, whichever; get-any -> some of what is there; get-all -> all of
    it. A state is the set of all that may be there."""

    functions = frozenset({"put-any", "get-any", "get-all"})
    initial = frozenset({frozenset[Any]()})

    def step(self, state: Any, call: Call) -> Any:
        if call.f == "put-any":
            subsets = [frozenset[Any]()]
            for element in call.argument:
                subsets += [one | {element} for one in subsets]
            return frozenset(subsets)
        seen = frozenset(call.result)
        left = frozenset(one for one in state if seen == one or (call.f == "get-any" and seen < one))
        return left or IMPOSSIBLE


@pytest.mark.parametrize(("everything", "verdict"), [([1, 2, 3], "invalid"), ([1, 2, 4], "valid")])
def test_a_register_that_writes_what_it_likes_is_a_model_of_ones_own(
    judged: Judged, everything: list[int], verdict: str
) -> None:
    events = (
        "0 invoke put-any [1 2 3 4]; 1 invoke get-any; 2 invoke get-any; 3 invoke get-all; 2 ok get-any [2];"
        f"1 ok get-any [1 4]; 3 ok get-all {everything}; 0 ok put-any [1 2 3 4]"
    )
    assert judged("tests.checkers.peers.test_porcupine:AnyOf", events, initial=None).valid == verdict


def test_of_no_operations_porcupine_says_valid_and_we_that_nothing_was_shown(judged: Judged) -> None:
    assert judged("kv", "").valid == "unknown"
