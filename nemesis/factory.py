"""The signature of a function that builds a nemesis with its schedule, and the error for when it cannot."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.test import Environment, FaultChartStyle, Nemesis, Package
from splitbrain.nemesis.schedule import FaultTiming
from splitbrain.nemesis.targets import spare_nodes

Factory = Callable[[int, FaultTiming, Random, frozenset[str]], Package]
"""Builds a package from the node count, the timing, its own random stream and the world's capabilities.

If the world can do none of its faults, the package's `capabilities` say what is missing.
"""


def build_package_of_kind(
    *,
    name: str,
    capabilities: frozenset[str],
    nemesis: Nemesis,
    generator: Source,
    colour: str,
    label: str = "",
    survived_as: str = "",
) -> Package:
    """Return the package of a nemesis whose operations are `start-<name>` and `stop-<name>`.

    `survived_as` is the kind that a node must declare in `survives`, if that is not `name`.
    """
    mark = FaultChartStyle(label or name, frozenset({f"start-{name}"}), frozenset({f"stop-{name}"}), colour)
    sparing = _SparingNemesis(nemesis, survived_as or name)
    return Package(name, capabilities, sparing, generator, Operation(f"stop-{name}"), (mark,))


class _SparingNemesis:
    """A wrapper whose nemesis draws no node that does not claim to survive its faults."""

    def __init__(self, nemesis: Nemesis, kind: str) -> None:
        self.fs = nemesis.fs
        self._nemesis, self._kind = nemesis, kind

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        return await self._nemesis.invoke(spare_nodes(environment, self._kind), operation)
