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
from typing import Protocol

from splitbrain.checkers import Checker
from splitbrain.harness.history import History
from splitbrain.harness.judge.exemptions import apply_terms
from splitbrain.harness.judge.windows import Terms, get_required_reads
from splitbrain.harness.records import promises
from splitbrain.harness.verdict import Verdict


class Exemption(Protocol):
    """A fault after which a system's guarantee does not apply, such as a power cut on `count` nodes at once.

    This protocol mirrors `harness.systems.Exemption`. Its `window_seconds` is optional.
    """

    @property
    def after(self) -> str: ...
    @property
    def count(self) -> int: ...
    @property
    def nodes(self) -> Sequence[str]: ...
    @property
    def recovers(self) -> bool: ...


class Promise(Protocol):
    """Whether, and under which conditions, a system's documentation guarantees a property.

    This protocol has the fields of `harness.systems.Promise` that the checkers need.
    """

    @property
    def given(self) -> bool: ...
    @property
    def unless(self) -> Sequence[Exemption]: ...
    @property
    def durable_reads(self) -> bool: ...


def restrict_checker_to_promise(checker: Checker, promise: Promise | None, nodes: Sequence[str]) -> Checker:
    """Wrap `checker` so that it enforces only what the system promises. Other violations become `allowed`.

    `nodes` are the nodes of the cluster.
    """
    if promise is None:
        return checker
    unless = [*map(_copy_exemption, promise.unless)]
    reads = get_required_reads(promise) if isinstance(promise, promises.Promise) else "fresh"
    terms = Terms(nodes, given=promise.given, unless=unless, durable_reads=promise.durable_reads, reads=reads)
    return apply_terms(checker, terms)


def _copy_exemption(exemption: Exemption) -> promises.Exemption:
    if isinstance(exemption, promises.Exemption):
        return exemption
    return promises.Exemption(
        "power cut" if exemption.after == "power cut" else "crash",
        count=exemption.count,
        nodes=tuple(exemption.nodes),
        recovers=exemption.recovers,
        window_seconds=getattr(exemption, "window_seconds", None),
    )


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
        terms = Terms(self.nodes, unless=[*map(_copy_exemption, self.exemptions)])
        return apply_terms(self.judge, terms).check(history)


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
