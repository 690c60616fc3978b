"""Wrappers that limit a checker to what the system's documentation promises.

Verifies
    what the wrapped checker verifies. A violation of safety becomes `allowed`, with the same evidence, if
    - the system never promised the property (`Unpromised`);
    - it follows a fault after which the documentation permits data loss (`FaultExemptionWrapper`); or
    - it concerns only writes that were read but never acknowledged (`CheckerAllowingUnacknowledgedWrites`).
Does not verify
    anything by itself. `harness.judge.exemptions` has the rules.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from splitbrain.checkers import Checker
from splitbrain.harness.history import History
from splitbrain.harness.judge.exemptions import apply_terms
from splitbrain.harness.judge.windows import Terms, get_required_reads
from splitbrain.harness.records.promises import Exemption, Promise
from splitbrain.harness.verdict import Verdict


def restrict_checker_to_promise(checker: Checker, promise: Promise | None, nodes: Sequence[str]) -> Checker:
    """Wrap `checker` so that it enforces only what the system promises. Other violations become `allowed`.

    `nodes` are the nodes of the cluster.
    """
    if promise is None:
        return checker
    terms = Terms(
        nodes,
        given=promise.given,
        unless=promise.unless,
        durable_reads=promise.durable_reads,
        reads=get_required_reads(promise),
    )
    return apply_terms(checker, terms)


@dataclass(frozen=True, slots=True)
class Unpromised:
    """A wrapper for a checker of a property that the system does not promise. It reports violations as
    `allowed`."""

    judge: Checker

    @property
    def name(self) -> str:
        return self.judge.name

    def check(self, history: History) -> Verdict:
        return apply_terms(self.judge, Terms(given=False)).check(history)


@dataclass(frozen=True, slots=True)
class FaultExemptionWrapper:
    """A wrapper that reports a checker's violations as `allowed` if they follow a fault that voids the
    guarantee.

    `exemptions` describes those faults, such as a power cut on all nodes.
    """

    judge: Checker
    exemptions: Sequence[Exemption]
    nodes: Sequence[str]

    @property
    def name(self) -> str:
        return self.judge.name

    def check(self, history: History) -> Verdict:
        return apply_terms(self.judge, Terms(self.nodes, unless=self.exemptions)).check(history)


@dataclass(frozen=True, slots=True)
class CheckerAllowingUnacknowledgedWrites:
    """A wrapper that reports a checker's violation as `allowed` if only unacknowledged writes are involved.

    It is for sets and registers in a system that may show a write before that write is durable.
    """

    judge: Checker

    @property
    def name(self) -> str:
        return self.judge.name

    def check(self, history: History) -> Verdict:
        return apply_terms(self.judge, Terms(durable_reads=False)).check(history)
