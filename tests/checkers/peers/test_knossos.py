"""What Knossos' tests say of histories (jepsen-io/knossos, test/knossos and data).

Its recorded histories are read where SPLITBRAIN_HISTORIES points to, from `knossos/`: a copy of its `data`.
"""

import os
from pathlib import Path

import pytest

from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.history.formats import read
from tests.checkers.peers.conftest import Judged

RECORDED = Path(os.environ.get("SPLITBRAIN_HISTORIES", ".")) / "knossos"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("0 invoke read 0; 0 ok read 0", "valid"),
        ("0 invoke read 1; 0 ok read 1", "invalid"),
        ("0 invoke write 1; 0 ok write 1", "valid"),
        ("0 invoke write 1; 0 ok write 1; 0 invoke read 2; 0 ok read 2", "invalid"),
        # Read of a write that failed.
        ("1 invoke read; 2 invoke write 3; 2 fail write 3; 1 ok read 3", "invalid"),
        # A read that never ends hinders nobody.
        ("1 invoke read; 2 invoke write 4; 2 ok write 4; 2 invoke read 4; 2 ok read 4", "valid"),
    ],
)
def test_a_register_that_began_with_0(judged: Judged, events: str, verdict: str) -> None:
    assert judged("cas-register", events, initial=0).valid == verdict


def test_a_completion_says_what_happened_even_if_it_began_as_something_else(judged: Judged) -> None:
    events = "0 invoke write 1; 0 ok write 1; 1 invoke read {}; 1 ok read {}"
    assert judged("register", events.format(2, 1)).valid == "valid"
    assert judged("register", events.format(1, 2)).valid == "invalid"


@pytest.mark.parametrize(
    ("events", "why"),
    [
        ("0 invoke read; 0 invoke read", "still open"),
        ("0 invoke read; 0 ok read 2; 0 ok read 2", "without an operation"),
    ],
)
def test_what_does_not_pair_is_refused(judged: Judged, events: str, why: str) -> None:
    with pytest.raises(BrokenHistory, match=why):
        judged("register", events)


# --- Where we say something else, for reasons that docs/validation.md has ----------------------------------


def test_a_read_of_nothing_is_one_and_not_a_read_that_tells_nothing(judged: Judged) -> None:
    events = "0 invoke write 1; 0 ok write 1; 0 invoke read; 0 ok read nil"
    assert judged("register", events).valid == "invalid"
    assert judged("register", events.replace("ok read", "info read")).valid == "valid"


def test_where_nothing_succeeded_nothing_was_shown(judged: Judged) -> None:
    verdict = judged("register", "0 invoke write 1; 0 info write 1")
    assert (verdict.valid, "none of 1 operations succeeded" in verdict.summary) == ("unknown", True)


# --- Recorded histories --------------------------------------------------------------------------------


@pytest.mark.skipif(not RECORDED.is_dir(), reason="no knossos/ where SPLITBRAIN_HISTORIES points to")
@pytest.mark.parametrize(
    ("folder", "expected"),
    [
        ("cas-register/good", "valid"),
        ("cas-register/bad", "invalid"),
        ("multi-register/good", "valid"),
        ("mutex/bad", "invalid"),
    ],
)
def test_recorded_histories_get_the_verdict_of_their_folder(folder: str, expected: str) -> None:
    files = sorted((RECORDED / folder).glob("*.edn"))
    assert files
    for file in files:
        verdict = Linearizable(folder.partition("/")[0], initial=INFER_INITIAL).check(read(file))
        nothing = verdict.summary.startswith("There is nothing to judge")
        assert verdict.valid == ("unknown" if nothing else expected), (file, verdict.summary)
