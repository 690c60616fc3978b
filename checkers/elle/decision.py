"""Decide a model for which no anomaly has been found yet: it holds, is broken anyway, or is undecided.

The table in `checkers.elle.rules` has the method for each model.
"""

from __future__ import annotations

from splitbrain.checkers.elle import prefix, rules
from splitbrain.checkers.elle._decisions import HOLDS, Decision, DirectDecisions

__all__ = ["HOLDS", "Decision", "Decisions"]


class Decisions(DirectDecisions):
    """Checks any consistency model against one history, and caches the results.

    It extends `DirectDecisions` with prefix consistency, which is checked on a transformed copy of the
    history.
    """

    def _check_model_uncached(self, model: str) -> Decision:
        if rules.RULES[model].method == "split transactions" and not self.acyclic:
            return Decision(*prefix.find_violations(self.history))
        return super()._check_model_uncached(model)
