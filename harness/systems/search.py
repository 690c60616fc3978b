"""The search space that an adapter may declare for hunts and sweeps.

It comes from the system's documentation, and holds only configurations under which the system keeps its
promises. It has no fault schedules. `Maintainable` and `Reconfigurable` declare the operators' actions.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random

_READ_MODES = ("default", "stale")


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
    """The choices that hunts and sweeps may vary in one system. An adapter declares it as `search_space`.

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
    topologies: Sequence[tuple[int, int, int]] = ()
    """The shapes that sweeps draw in place of `nodes`: datacenters, and the servers and clients of each."""
    rates: Sequence[float] = ()
    """The operations per second to draw from, in place of the usual ones."""
    client_timeout_seconds: float | None = None
    """For a client library that retries by itself, the longest time until it gives up on a request. Hunts
    then delay its requests for longer than that, and lose their responses."""

    def draw_settings(self, random: Random) -> dict[str, str]:
        """Draw some of the settings that every version has. Raises ValueError if the space is invalid."""
        if why := self.find_mistake():
            raise ValueError(f"the adapter's search space: {why}")
        drawn = [one for one in self.settings if not one.optional and random.random() < 1 / 2]
        return {one.name: str(random.choice(one.values)) for one in drawn}

    def find_mistake(self) -> str | None:
        """Describe the first invalid value, if there is one."""
        for setting in self.settings:
            if not isinstance(setting, Setting):
                return f"`settings` must be a list of Setting, but has {setting!r}"
            if not isinstance(setting.values, list | tuple) or not setting.values:
                return f"{setting.name} needs a list of values, not {setting.values!r}"
            preferred = setting.crash_values
            if not isinstance(preferred, list | tuple) or any(one not in setting.values for one in preferred):
                return f"the `crash_values` of {setting.name} must list some of its values, not {preferred!r}"
        if not self.nodes or not _has_only_positive(self.nodes, int):
            return f"`nodes` must list whole numbers of at least 1, not {self.nodes!r}"
        if not _has_only_positive(self.rates, int, float):
            return f"`rates` must list numbers above 0, not {self.rates!r}"
        if (timeout := self.client_timeout_seconds) is not None and not _has_only_positive(
            [timeout], int, float
        ):
            return f"`client_timeout_seconds` must be a number above 0, not {timeout!r}"
        if not isinstance(self.reads, list | tuple) or any(one not in _READ_MODES for one in self.reads):
            return f"`reads` must list some of {', '.join(_READ_MODES)}, not {self.reads!r}"
        return None


def _has_only_positive(numbers: object, *types: type) -> bool:
    return isinstance(numbers, Collection) and all(type(one) in types and one > 0 for one in numbers)
