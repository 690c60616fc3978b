"""Checks transactions against the promised isolation level, and reports which stronger levels held.

Verifies
    what `checkers.transactions` verifies for the promised models. If they hold, the stronger models up to
    strict serializability are checked too. If one of those is violated, the verdict is `allowed`, with the
    evidence.

Does not verify
    stronger models that `checkers.elle.rules` cannot decide; they are not listed as held. With more than
    IN_PROCESS_MAX transactions, a stronger model is listed as held only if all of them hold.

Algorithm and source
    Runs `checkers.transactions` again for strict serializability. If that is violated, runs it for each
    stronger model that no anomaly has ruled out yet, strongest first.

Complexity
    That of `checkers.transactions`, per model.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import msgspec

from splitbrain.checkers.elle import consistency
from splitbrain.checkers.transactions import InProcessTransactions, Transactions
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Models, Verdict

STRICTEST = "strict-serializable"
IN_PROCESS_MAX = 5_000
"""Up to this many transactions are rechecked in-process, because starting a subprocess would take longer."""


@dataclass(frozen=True, slots=True)
class Isolation:
    """A checker of transactions that also reports which isolation levels held beyond the required ones.

    It wraps the transaction checker `judge`, whose `consistency_models` are the required levels. Only a
    violation of a required level makes the verdict `invalid`.
    """

    judge: Transactions | InProcessTransactions

    @property
    def name(self) -> str:
        return self.judge.name

    def as_in_process_checker(self) -> Isolation:
        """Return an equivalent checker that runs in the calling process instead of a subprocess.

        See `Transactions.as_in_process_checker`.
        """
        return Isolation(self.judge.as_in_process_checker()) if isinstance(self.judge, Transactions) else self

    def check(self, history: History) -> Verdict:
        found = self.judge.check(history)
        promised = {consistency.canonicalize_model_name(name) for name in self.judge.consistency_models}
        if found.valid != "valid" or STRICTEST in promised:
            return found
        judge = (
            self.as_in_process_checker().judge if len(history.operations) <= IN_PROCESS_MAX else self.judge
        )
        strict = _check_model(judge, STRICTEST, history)
        stronger = {
            name for name in consistency.MODELS if promised <= consistency.find_implied_models(name)
        } - promised
        held, broken = [STRICTEST] if strict.valid == "valid" else [], _get_ruled_out_models(strict)
        if strict.valid == "invalid" and isinstance(judge, InProcessTransactions):
            held, broken = _check_stronger_models(judge, stronger, broken, history)
        models = Models(
            promised=sorted(promised), held=held, broken=_select_weakest_models(stronger & broken)
        )
        if strict.valid != "invalid":
            return msgspec.structs.replace(found, models=models)
        kinds = dict.fromkeys(str(one.details["kind"]) for one in strict.evidence)
        untold = [kind for kind in kinds if kind not in found.summary]
        more = f" Found as well, which is allowed: {', '.join(untold)}." if untold else ""
        return msgspec.structs.replace(
            found,
            valid="allowed",
            summary=f"{found.summary}{more}",
            evidence=strict.evidence,
            models=models,
        )


def _check_model(judge: Transactions | InProcessTransactions, model: str, history: History) -> Verdict:
    return replace(judge, consistency_models=(model,)).check(history)


def _get_ruled_out_models(verdict: Verdict) -> set[str]:
    return {*verdict.details.get("not", ()), *verdict.details.get("also not", ())}


def _check_stronger_models(
    judge: InProcessTransactions, models: set[str], broken: set[str], history: History
) -> tuple[list[str], set[str]]:
    """Check the history against the consistency models in `models`, strongest first.

    Return the strongest models that held, and all models that are violated. A model is skipped if a stronger
    model held, or if it is in `broken`, the set of models already known to be violated.
    """
    held: list[str] = []
    for name in sorted(models, key=lambda name: (-len(consistency.find_implied_models(name)), name)):
        if name in broken or any(name in consistency.find_implied_models(other) for other in held):
            continue
        verdict = _check_model(judge, name, history)
        broken = broken | _get_ruled_out_models(verdict)
        if verdict.valid == "valid":
            held.append(name)
    return sorted(held), broken


def _select_weakest_models(names: set[str]) -> list[str]:
    """Return the weakest consistency models in `names`: those that imply none of the others."""
    return sorted(one for one in names if not (names - {one}) & consistency.find_implied_models(one))
