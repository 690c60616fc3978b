"""Applies a promise's terms to a workload whose functions have names of their own.

The judge knows operations by the standard names of `operations.py`, which stored runs and foreign histories
have too. It gets the history under those names, and the workload's checker gets its own names back. That is
possible because weakening and cutting a history keep each event's index.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from splitbrain.harness.history import NEMESIS, History
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.records.checker import Checker
from splitbrain.harness.verdict import Verdict


def apply_terms_to_own_functions(checker: Checker, terms: Terms, acts_like: Mapping[str, str]) -> Checker:
    """Return what `apply_terms` does, for a workload with this `WorkloadProfile.acts_like`."""
    judged = apply_terms(checker, terms)
    return _WithStandardNames(checker, terms, acts_like) if acts_like and judged is not checker else judged


@dataclass(frozen=True, slots=True)
class _WithStandardNames:
    checker: Checker
    terms: Terms
    acts_like: Mapping[str, str]

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History) -> Verdict:
        renamed = History(
            op if op.process == NEMESIS else replace(op, f=self.acts_like.get(op.f, op.f))
            for op in history.ops
        )
        return apply_terms(_WithOwnNames(self.checker, history), self.terms).check(renamed)


@dataclass(frozen=True, slots=True)
class _WithOwnNames:
    checker: Checker
    original: History

    @property
    def name(self) -> str:
        return self.checker.name

    def check(self, history: History) -> Verdict:
        events = zip(history.ops, self.original.ops, strict=False)
        return self.checker.check(History(replace(op, f=original.f) for op, original in events))
