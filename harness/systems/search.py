"""The search space that an adapter may declare for `splitbrain hunt`.

It comes from the system's documentation, and holds only configurations under which the system keeps its
promises. It has no fault schedules. `Maintainable` and `Reconfigurable` declare the operators' actions.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting of the system, with the values that a hunt tries besides the default.

    For example:

        Setting("snapshot-count", ["5", "50"])
    """

    name: str
    """The name that `--setting` accepts."""
    values: Sequence[str]
    """The values to draw from, written as on the command line."""
    optional: bool = False
    """Whether some versions lack the setting. The hunt leaves it out if `System.find_setup_problem` rejects
    it."""
    aliases: Sequence[str] = ()
    """The names of an optional setting in other versions. The hunt uses the first name that is accepted."""
    crash_values: Sequence[str] = ()
    """Those of `values` that trials prefer if they aim at lost writes: extremes that make the system commit
    to disk in tiny steps or very late, and values with which it keeps taking writes while nodes fail."""


@dataclass(frozen=True, slots=True)
class SearchSpace:
    """The choices that a hunt may vary in one system. An adapter declares it as its attribute `search_space`.

    For example:

        search_space = SearchSpace(settings=[Setting("snapshot-count", ["5", "50"])], nodes=[1, 3, 5])
    """

    settings: Sequence[Setting] = ()
    """The settings to vary. Each trial draws a subset, so every combination must be valid."""
    nodes: Sequence[int] = (3, 3, 5)
    """The cluster sizes to draw from. A size that is listed twice is drawn twice as often."""
    moments: Mapping[str, str] = field(default_factory=dict)
    """For each of `Maintainable.operations`, a text that a node logs as it begins it. The hunt aims faults
    there."""
    events: Mapping[str, str] = field(default_factory=dict)
    """Events that a thorough hunt should cause, such as "a member installed a snapshot", each with a text
    that a node logs then. The hunt's result lists the events that never happened."""
    faster_time: bool = True
    """Whether trials may draw `--speed`. Turn it off for a runtime that tracing slows down too much."""
    constant_skew: bool = True
    """Whether trials may add `clock:constant`. Turn it off if timers stall when the clock is set back."""
    reads: Sequence[str] = ()
    """The values of `--reads` that some trials use in place of "consistent", if that changes the promise."""
