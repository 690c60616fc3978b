"""The search space that an adapter may declare for `splitbrain hunt`.

It comes from the system's documentation, and holds only configurations under which the system's promises
stand. It has no fault schedules. Operators' actions are declared by `Operated` and `Reconfigurable`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Setting:
    """A setting of the system, with the values that are worth trying besides its default."""

    name: str
    values: Sequence[str]
    optional: bool = False
    """Whether some versions lack it. The hunt leaves it out if `System.missing` rejects it."""
    aliases: Sequence[str] = ()
    """The names of an optional setting in other versions. The hunt uses the first name that is accepted."""


@dataclass(frozen=True, slots=True)
class SearchSpace:
    """What a hunt may vary in one system. An adapter declares it as its attribute `search_space`."""

    settings: Sequence[Setting] = ()
    """Each trial draws a subset of them, so every combination must be valid."""
    nodes: Sequence[int] = (3, 3, 5)
    """Sizes of the cluster. A size that is listed twice is drawn twice as often."""
    moments: Mapping[str, str] = field(default_factory=dict)
    """For each of `Operated.operations`, a text that a node logs as it begins that work. Faults aim at it."""
    events: Mapping[str, str] = field(default_factory=dict)
    """What a thorough hunt makes happen ("a member installed a snapshot"), with a text that a node logs
    then. The result lists the events that never happened."""
