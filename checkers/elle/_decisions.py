"""Decide every model but prefix consistency, which `decision.ConsistencyModelChecker` adds."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.checkers.elle import consistency, guarantees, orders, rules, visibility
from splitbrain.checkers.elle.graph import find_graph_level_for_anomalies

if TYPE_CHECKING:
    from splitbrain.checkers.elle._history import HistoryWithDependencies
    from splitbrain.checkers.elle.cases import AnomalyCase


class ModelCheckResult(NamedTuple):
    """The result of checking one consistency model: the anomalies found, or why the check was inconclusive.

    The model holds if `anomalies` and `doubt` are both empty.
    """

    anomalies: dict[str, list[AnomalyCase]]
    doubt: str
    """The reason why the model could not be decided, as a clause, or ""."""


HOLDS = ModelCheckResult({}, "")


@dataclass
class BaseConsistencyModelChecker:
    """Checks consistency models against one history, and caches the result for each model.

    It cannot check prefix consistency, which needs a transformed history. `decision.ConsistencyModelChecker`
    adds that.
    """

    history: HistoryWithDependencies
    excluded: Collection[str]
    """The anomalies that were found, or could not be ruled out."""
    highest: int
    """The highest level of order at which cycles were searched."""
    acyclic: bool
    """Whether there are no cycles up to that level, so that an order of the transactions explains the
    history."""
    decided: dict[str, ModelCheckResult] = field(default_factory=dict)

    def check_model(self, model: str) -> ModelCheckResult:
        """Return the result of checking the consistency model. Each model is checked only once."""
        if model not in self.decided:
            self.decided[model] = self._check_model_uncached(model)
        return self.decided[model]

    def _check_model_uncached(self, model: str) -> ModelCheckResult:
        method = rules.RULES[model].method
        if method == "guarantee":
            return self._check_session_guarantee(model)
        if self.acyclic or method == "cycles":
            return HOLDS
        assert method != "split transactions", f"{model} needs `decision.ConsistencyModelChecker`"
        if method == "other models":
            return self._check_via_weaker_and_stronger_models(model)
        try:
            if model == "causal-cerone" and self.check_model("causal") == HOLDS:
                # the variant with sessions is much cheaper to check, and nearly always holds too
                return HOLDS
            if method == "visibility":
                return ModelCheckResult(visibility.find_violations(self.history, model), "")
            return ModelCheckResult(
                orders.find_anomalies(self.history, consistency.find_forbidden_anomalies([model])), ""
            )
        except (orders.SearchLimitExceeded, visibility.WorkLimitExceeded) as error:
            return ModelCheckResult({}, str(error))

    def check_guarantees_together(self, models: Collection[str]) -> ModelCheckResult:
        """Check that the history satisfies the session guarantees of all `models` at the same time.

        Session guarantees are read-your-writes, monotonic reads and the like. A guarantee holds if some order
        of each key's writes satisfies it. Two guarantees may need different orders, so their combination can
        be violated although each holds on its own.
        """
        implied = {
            model: consistency.find_implied_models(model).intersection(guarantees.GUARANTEES)
            for model in models
        }
        promised = [
            name for name in guarantees.GUARANTEES if any(name in those for those in implied.values())
        ]
        promised.sort(key=lambda name: name not in models)
        if not promised or any(len(those) == len(promised) for those in implied.values()):
            return HOLDS  # one model already implies all the guarantees
        if any(self.check_model(model) != HOLDS for model in (*models, *promised)):
            return HOLDS  # a single model already reports the problem
        if broken := guarantees.find_violations(self.history, promised):
            return ModelCheckResult(broken, "")
        stronger = guarantees.find_model_implying_guarantees(promised)
        of_transactions = any(those and model not in promised for model, those in implied.items())
        if not stronger or (of_transactions and self.check_model(stronger) == HOLDS):
            return HOLDS
        decision = ModelCheckResult(*guarantees.check_guarantees_across_keys(self.history, promised))
        if of_transactions and decision == HOLDS:  # it holds only for the individual operations
            return ModelCheckResult({}, guarantees.explain_undecided_guarantees(promised))
        return decision

    def _check_session_guarantee(self, model: str) -> ModelCheckResult:
        if broken := guarantees.find_violations(self.history, [model]):
            return ModelCheckResult(broken, "")
        if why := self.history.disordered:
            return ModelCheckResult({}, f"after {why}, the order of a list's versions is undefined")
        return HOLDS

    def _check_via_weaker_and_stronger_models(self, model: str) -> ModelCheckResult:
        """Check a consistency model that has no algorithm of its own, by checking weaker and stronger models.

        `model` is violated if a weaker model is violated, and holds if a stronger model holds. Some models
        also hold if the order of all writes is known, because the cycle search is then complete. Otherwise
        the result is inconclusive.
        """
        for weaker in rules.iter_weaker_decidable_models(model):
            if (decision := self.check_model(weaker)).anomalies:
                return decision
        if model in rules.BY_CYCLES_IF_ORDERED and self.history.ordered:
            return HOLDS
        for stronger in rules.iter_stronger_decidable_models(model):
            forbidden = consistency.find_forbidden_anomalies([stronger])
            if find_graph_level_for_anomalies(forbidden) > self.highest or forbidden.intersection(
                self.excluded
            ):
                continue
            if self.check_model(stronger) == HOLDS:
                return HOLDS
        return ModelCheckResult(
            {}, f"{model} has no rule of its own here, and no stronger model holds that has one"
        )
