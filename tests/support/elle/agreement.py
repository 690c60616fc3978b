"""The verdicts of elle-py on weak models, beside the verdicts of their definitions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.checkers.elle.analysis import Analysis, Options, analyse
from splitbrain.checkers.elle.guarantees import GUARANTEES
from splitbrain.checkers.elle.transactions import Workload, from_history
from splitbrain.checkers.elle.visibility import VISIBILITY_RULES
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Validity
from tests.support.elle.axioms import guaranteed, keeps
from tests.support.elle.brute_force import read_committed

MODELS = ("read-committed", *VISIBILITY_RULES, "prefix", *GUARANTEES)


def holds(history: History, model: str) -> bool:
    """By definition."""
    if model == "read-committed":
        return read_committed(history)
    return guaranteed(history, model) if model in GUARANTEES else keeps(history, model)


def compared(
    history: History, workload: Workload, models: Sequence[str]
) -> Iterator[tuple[str, Analysis, Validity]]:
    """For each model that the history says anything about: the analysis, and the verdict by definition."""
    transactions = from_history(history)
    for model in models:
        anomalies = () if model in GUARANTEES else ("garbage-read",)
        analysis = analyse(transactions, workload, Options((model,), anomalies))
        if analysis.nothing:
            return
        if model in GUARANTEES and any("versions is undefined" in doubt for doubt in analysis.doubts):
            assert workload == "list-append"  # reads disagree about what is newer
            continue
        yield model, analysis, "valid" if holds(history, model) else "invalid"
