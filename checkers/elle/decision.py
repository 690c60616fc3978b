"""Decide a model for which no anomaly has been found yet: it holds, is broken anyway, or is undecided.

The table in `checkers.elle.rules` has the method for each model.
"""

from __future__ import annotations

from splitbrain.checkers.elle import prefix, rules
from splitbrain.checkers.elle._decisions import HOLDS, BaseConsistencyModelChecker, ModelCheckResult

__all__ = ["HOLDS", "ConsistencyModelChecker", "ModelCheckResult"]


class ConsistencyModelChecker(BaseConsistencyModelChecker):
    """Checks any consistency model against one history, and caches the results.

    It extends `BaseConsistencyModelChecker` with prefix consistency, which is checked on a transformed copy
    of the history.
    """

    def _check_model_uncached(self, model: str) -> ModelCheckResult:
        if rules.RULES[model].method == "split transactions" and not self.acyclic:
            return ModelCheckResult(*prefix.find_violations(self.history))
        return super()._check_model_uncached(model)
