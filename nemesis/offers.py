"""What a run asks of a nemesis, and what the nemesis offers in return: targets, and no times.

A list of targets says what its faults need, such as an election. `nemesis.drawing` turns that into times.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from splitbrain.harness.records.options import Roles
from splitbrain.harness.test import Package

LEADER = "leader"
NEXT_LEADER = "next-leader"
CONSTANT = "constant"
"""The target of `disk` and `clock` that lasts for the whole main phase, during every other fault."""

SEVERAL_DATACENTERS = "datacenters"
"""The capability of a run with several datacenters, which allows cuts between them and the loss of one."""

BETWEEN = frozenset({"datacenter", "datacenter-one-way", "between"})
"""The targets that need several datacenters."""

_AMONG_EQUALS = ("leader", "succession", "minority", "majority", "majorities-ring", "bridge")
"""The targets that mean nothing among unlike services, and are drawn for them only on request."""


class UnknownTarget(Exception):
    """The error for a target name that a nemesis does not have. The message lists the valid targets."""


@dataclass(frozen=True, slots=True)
class NemesisOptions:
    """The cluster that a nemesis will act on, and what the user has said about its faults."""

    node_count: int
    capabilities: frozenset[str]
    words: tuple[str, ...] = ()
    """The targets and variants that the user has named. If empty, all targets are used."""
    nodes: tuple[str, ...] = ()
    """The names of the cluster's nodes, which `words` may have too."""
    roles: Roles = field(default_factory=Roles)
    """The services of an application, whose names are targets too."""
    is_alone: bool = False
    """Whether this is the run's only kind of fault."""
    narrows: bool = False
    """Whether a fault matches as many of `words` as it can, and not just any."""
    place: str = ""
    """For a fault that arms itself at a call or a function, the text of the plan's place, if it has one."""
    amount: float | None = None
    """The plan's `by`, if it has one."""

    def with_words(self, *words: str) -> NemesisOptions:
        """Return a copy with other words, for a nemesis that has read some of them itself."""
        return replace(self, words=words)

    def without_words(self) -> NemesisOptions:
        """Return a copy for a nemesis that has applied all words itself."""
        return replace(self, words=())

    def select(self, targets: Sequence[Any]) -> Sequence[Any]:
        """Return the targets that fit the words and the system. Raises UnknownTarget for an unknown word."""
        if "one" in targets:  # a node's own name is a target too
            targets = [*targets, *(word for word in self.words if word in self.nodes)]
        targets = select_targets(targets, self.words)
        if not self.roles.has_majority:
            unwanted = {*_AMONG_EQUALS}.difference(self.words)
            targets = [one for one in targets if unwanted.isdisjoint(_list_target_names(one))] or targets
        if self.narrows:
            matches = [len({*self.words}.intersection(_list_target_names(target))) for target in targets]
            targets = [one for one, count in zip(targets, matches, strict=True) if count == max(matches)]
        return targets


@dataclass(frozen=True, slots=True)
class TargetList:
    """The faults that a nemesis can inject in one run. Each is the value of a `start-<name>` operation."""

    name: str
    values: Sequence[Any]
    always: Any = LEADER
    """The value that every run has, if it is among `values`."""
    form: Literal["separate", "constant", "pieces"] = "separate"
    """Separate faults have quiet periods between them. A constant one, which is the only value, lasts for the
    whole main phase. Pieces are brief faults that follow each other directly, and together act as one."""
    sequence: str = ""
    """The order that the user has named, such as `rolling` (`nemesis.sequences`). `values` are the nodes."""
    needing_others: Sequence[Any] = ()
    """The values that have an effect only during a fault of another kind."""
    second_steps: Mapping[str, str] = field(default_factory=dict)
    """For a value that deposes a leader, the value that then hits the next leader within the same fault."""
    opening: Any = None
    """A value that starts and stops before any other fault, because it needs a complete cluster."""
    reorder: Callable[[Sequence[Any]], Sequence[Any]] | None = None
    """A function that replaces the drawn values, if not every order of them makes sense."""
    needs_election: bool = True
    """Whether a fault tests nothing until the system has elected a leader."""
    is_frequent: bool = False
    """Whether a fault has its whole effect at once, so that many should fit into a run."""
    on_new_leaders: Literal["never", "moves", "restarts"] = "never"
    """What it does in a run that hits each leader soon after its election. A fault that "moves" passes
    straight to the next leader. One that "restarts" is healed first."""
    beside_short_reigns: Any = None
    """The value that replaces `values`, and lasts throughout, while other kinds hit each new leader."""
    reading: str = ""
    """An operation that measures the fault's effect once a second."""
    drawn_after: TargetList | None = None
    """A list whose draws precede this one's in the random stream, so that each seed keeps its run."""

    def select_for_use_alone(self) -> TargetList:
        """Return the list without the values that need another fault, unless it has only those."""
        values = [value for value in self.values if value not in self.needing_others]
        return replace(self, values=values or self.values)


@dataclass(frozen=True, slots=True)
class Offer:
    """A nemesis, in a package without a schedule, and its targets."""

    package: Package
    targets: TargetList
    fit_to_faults: Callable[[float], None] | None = None
    """For a nemesis with several steps in one fault, a function that takes the shortest fault's seconds."""

    def with_package(self, **changes: Any) -> Offer:
        return replace(self, package=replace(self.package, **changes))


def select_targets(targets: Sequence[Any], names: Sequence[str]) -> Sequence[Any]:
    """Return the targets that the user has selected by `names`, or all targets if `names` is empty.

    Raises UnknownTarget if a name matches no target.
    """
    by_name: dict[str, list[Any]] = {}
    for target in targets:
        for name in _list_target_names(target):
            by_name.setdefault(name, []).append(target)
    for name in names:
        if name not in by_name:
            message = f"no target {name!r}; there are {', '.join(by_name)}"
            if name in BETWEEN:
                message += " (others need several datacenters: --datacenters=3)"
            raise UnknownTarget(message)
    return [target for name in names for target in by_name[name]] or targets


def _list_target_names(target: Any) -> Sequence[str]:
    """Return the names by which `--nemesis` can select a target. For example, the target ["leader", "full"]
    has the names "leader" and "full"."""
    if isinstance(target, Mapping):
        return [str(target.get("target", target["links"]))]
    return [target] if isinstance(target, str) else [*dict.fromkeys(map(str, target))]
