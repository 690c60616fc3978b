"""The benchmark of injected bugs counts only the failures that it expects."""

import pytest

from benchmarks import real_mutants
from benchmarks.real_mutants import MUTANTS, Mutant, Run
from splitbrain.harness.records.failure_kinds import KINDS, get_kind

MUTANT = Mutant(0, "NeverSyncs", "set", "power", ("lost-write", "crash", "watch:late-wake-up"))


@pytest.mark.parametrize(
    ("run", "is_found"),
    [
        (Run("invalid", ("stale-read", "lost-write")), True),
        (Run("crashed", ("crash:damaged log",)), True),
        (Run("invalid", ("watch:late-wake-up",)), True),
        (Run("invalid", ("watch:overdue",)), False),
        (Run("no liveness", ("not-recovered",)), False),
        (Run("setup failed", ("not-set-up",)), False),
        (Run("setup failed", ("crash:damaged log",)), False),
        (Run("unknown", ("lost-write",)), False),
        (Run("valid"), False),
    ],
    ids=str,
)
def test_a_search_ends_only_at_an_expected_failure(run, is_found, monkeypatch):
    monkeypatch.setattr(real_mutants, "run", lambda *_: run)
    result = real_mutants.search(MUTANT, runs=3)
    assert (result.is_found, len(result.runs)) == (is_found, 1 if is_found else 3)


def test_each_expected_key_has_a_known_kind():
    assert {get_kind(key) for mutant in MUTANTS for key in mutant.expected} <= {*KINDS, "watch"}
