"""The signature of a function that builds a nemesis with its targets, and a helper for such functions."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from splitbrain.harness.generator import EXHAUSTED, Operation
from splitbrain.harness.test import Environment, FaultChartStyle, Nemesis, Package
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList
from splitbrain.nemesis.targets import spare_nodes

Factory = Callable[[NemesisOptions, Random], Offer]
"""Builds a nemesis from its options and its own random stream. Raises UnknownTarget.

If the world can do none of its faults, the package's `capabilities` say what is missing.
"""


def build_offer(
    targets: TargetList,
    *,
    capabilities: frozenset[str],
    nemesis: Nemesis,
    colour: str,
    label: str = "",
    survived_as: str = "",
    fit_to_faults: Callable[[float], None] | None = None,
) -> Offer:
    """Return the offer of a nemesis whose operations are `start-<name>` and `stop-<name>`.

    `survived_as` is the kind that a node must declare in `survives`, if that is not the targets' name.
    """
    name = targets.name
    mark = FaultChartStyle(label or name, frozenset({f"start-{name}"}), frozenset({f"stop-{name}"}), colour)
    sparing = _SparingNemesis(nemesis, survived_as or name)
    package = Package(name, capabilities, sparing, EXHAUSTED, Operation(f"stop-{name}"), (mark,))
    return Offer(package, targets, fit_to_faults)


class _SparingNemesis:
    """A wrapper whose nemesis draws no node that does not claim to survive its faults."""

    def __init__(self, nemesis: Nemesis, kind: str) -> None:
        self.fs = nemesis.fs
        self._nemesis, self._kind = nemesis, kind

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        return await self._nemesis.invoke(spare_nodes(environment, self._kind), operation)
