"""The signature of a function that builds a nemesis with its schedule, and the error for when it cannot."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from splitbrain.harness.faults.plan import NemesisError as NemesisError
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.test import FaultChartStyle, Nemesis, Package
from splitbrain.nemesis.schedule import FaultTiming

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
) -> Package:
    """Return the package of a nemesis whose operations are `start-<name>` and `stop-<name>`."""
    mark = FaultChartStyle(label or name, frozenset({f"start-{name}"}), frozenset({f"stop-{name}"}), colour)
    return Package(name, capabilities, nemesis, generator, Operation(f"stop-{name}"), (mark,))
