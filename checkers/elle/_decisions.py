"""Decide every model but prefix consistency, which `decision.Decisions` adds."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.checkers.elle import consistency, guarantees, orders, rules, visibility
from splitbrain.checkers.elle.graph import highest_level

if TYPE_CHECKING:
    from splitbrain.checkers.elle._history import History
    from splitbrain.checkers.elle.cases import Case


class Decision(NamedTuple):
    """Neither of both: the model holds."""

    anomalies: dict[str, list[Case]]
    doubt: str
    """Why nobody knows, as the rest of "not decided, since ..."."""


HOLDS = Decision({}, "")


@dataclass
class DirectDecisions:
    """Decides the models that can be checked on the history itself, and caches the results."""

    history: History
    excluded: Collection[str]
    """Anomalies that were found, or of which it is not known whether there are any."""
    highest: int
    """Up to which level of order cycles were looked for."""
    acyclic: bool
    """Whether there are none, and so an order that explains the history, by every such level."""
    decided: dict[str, Decision] = field(default_factory=dict)

    def of(self, model: str) -> Decision:
        if model not in self.decided:
            self.decided[model] = self._decide(model)
        return self.decided[model]

    def _decide(self, model: str) -> Decision:
        method = rules.RULES[model].method
        if method == "guarantee":
            return self._guarantee(model)
        if self.acyclic or method == "cycles":
            return HOLDS
        assert method != "halves", f"{model} needs `decision.Decisions`"
        if method == "neighbours":
            return self._by_neighbours(model)
        try:
            if model == "causal-cerone" and self.of("causal") == HOLDS:
                return HOLDS  # clients make it much cheaper, and nearly always hold as well
            if method == "sight":
                return Decision(visibility.find(self.history, model), "")
            return Decision(orders.find(self.history, consistency.forbidden([model])), "")
        except (orders.TooLong, visibility.TooMany) as error:
            return Decision({}, str(error))

    def together(self, models: Collection[str]) -> Decision:
        """Of models each of which may hold by itself, while no order of versions keeps all their session
        guarantees."""
        implied = {model: consistency.weaker(model).intersection(guarantees.GUARANTEES) for model in models}
        promised = [
            name for name in guarantees.GUARANTEES if any(name in those for those in implied.values())
        ]
        promised.sort(key=lambda name: name not in models)
        if not promised or any(len(those) == len(promised) for those in implied.values()):
            return HOLDS  # one of them promises it all
        if any(self.of(model) != HOLDS for model in (*models, *promised)):
            return HOLDS  # or else it is known by now what is wrong
        if broken := guarantees.find(self.history, promised):
            return Decision(broken, "")
        stronger = guarantees.stronger(promised)
        of_transactions = any(those and model not in promised for model, those in implied.items())
        if not stronger or (of_transactions and self.of(stronger) == HOLDS):
            return HOLDS
        decision = Decision(*guarantees.across_keys(self.history, promised))
        if of_transactions and decision == HOLDS:  # of the single operations
            return Decision({}, guarantees.unproven(promised))
        return decision

    def _guarantee(self, model: str) -> Decision:
        if broken := guarantees.find(self.history, [model]):
            return Decision(broken, "")
        if why := self.history.disordered:
            return Decision({}, f"after {why}, nobody can say which state of a list is the newer one")
        return HOLDS

    def _by_neighbours(self, model: str) -> Decision:
        for weaker in rules.weaker(model):
            if (decision := self.of(weaker)).anomalies:
                return decision
        if model in rules.BY_CYCLES_IF_ORDERED and self.history.ordered:
            return HOLDS
        for stronger in rules.stronger(model):
            forbidden = consistency.forbidden([stronger])
            if highest_level(forbidden) > self.highest or forbidden.intersection(self.excluded):
                continue
            if self.of(stronger) == HOLDS:
                return HOLDS
        return Decision({}, f"{model} has no rule of its own here, and no stronger model holds that has one")
