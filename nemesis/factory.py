"""The signature of a function that builds a nemesis with its schedule, and the error for when it cannot."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from splitbrain.harness.test import Package
from splitbrain.nemesis.schedule import FaultTiming

Factory = Callable[[int, FaultTiming, Random, frozenset[str]], Package]
"""Builds a package from the node count, the timing, its own random stream and the world's capabilities.

If the world can do none of its faults, the package's `capabilities` say what is missing.
"""


class NemesisError(Exception):
    """The error for a nemesis that is unknown, or that the world does not support. The message lists the
    alternatives."""
