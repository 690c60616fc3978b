"""The faults that are active during a run, and the state of the world that follows from them.

Rules
-----
1. A fault's identity is its kind and the `key` of its operations. A stop with a key heals that fault, and a
   stop without one heals every fault of its kind.
2. The world's state is the combination of the active faults' effects. `nemesis.effects` applies it.
3. A fault without a key, as in older scripts, does not insist on its nodes: any restart ends its kill or its
   pause.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, TypeVar

from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.worlds import (
    Cluster,
    DiskCondition,
    InjectionError,
    Link,
    ResourceLimits,
    Shape,
    Skew,
)
from splitbrain.harness.worlds.shapes import combine_shapes

_Place = TypeVar("_Place")
_Value = TypeVar("_Value")

_BY_SEVERITY: Sequence[DiskCondition] = ("ordinary", "slow", "stalled", "full", "read-only", "failing")


class TimedSkew(NamedTuple):
    """A clock's skew, with the event loop's time from which its drift counts."""

    skew: Skew
    since: float

    def compute_offset(self, now: float) -> float:
        return self.skew.offset + self.skew.drift * (now - self.since)


@dataclass(frozen=True, slots=True)
class Effect:
    """What one fault, or several together, do to the world."""

    cut: frozenset[Link] = frozenset()
    shapes: Mapping[Link, Shape] = field(default_factory=dict)
    down: frozenset[str] = frozenset()
    paused: frozenset[str] = frozenset()
    """A node that is also down is paused as soon as it starts."""
    clocks: Mapping[str, TimedSkew] = field(default_factory=dict)
    disks: Mapping[str, DiskCondition] = field(default_factory=dict)
    limits: Mapping[str, ResourceLimits] = field(default_factory=dict)


NO_EFFECT = Effect()


def combine_effects(effects: Iterable[Effect]) -> Effect:
    """Return the effect of several faults together. `effects` are in the order of their starts."""
    effects = [*effects]
    return Effect(
        cut=frozenset[Link]().union(*(one.cut for one in effects)),
        shapes=_merge_by_place((one.shapes for one in effects), combine_shapes),
        down=frozenset[str]().union(*(one.down for one in effects)),
        paused=frozenset[str]().union(*(one.paused for one in effects)),
        clocks=_merge_by_place((one.clocks for one in effects), _add_skews),
        disks=_merge_by_place(
            (one.disks for one in effects), lambda *both: max(both, key=_BY_SEVERITY.index)
        ),
        limits=_merge_by_place((one.limits for one in effects), _choose_tighter_limits),
    )


def _merge_by_place(
    layers: Iterable[Mapping[_Place, _Value]], combine: Callable[[_Value, _Value], _Value]
) -> dict[_Place, _Value]:
    """Return the union of the mappings. `combine` decides for the nodes or links that several have."""
    merged: dict[_Place, _Value] = {}
    for layer in filter(None, layers):
        for at, one in layer.items():
            merged[at] = combine(merged[at], one) if at in merged else one
    return merged


def _add_skews(first: TimedSkew, second: TimedSkew) -> TimedSkew:
    """Add offsets and drifts, and multiply rates. A clock has only one strobe, so the later one wins."""
    since = max(first.since, second.since)
    strobing = second.skew if second.skew.strobe else first.skew
    skew = replace(
        strobing,
        offset=first.compute_offset(since) + second.compute_offset(since),
        drift=max(first.skew.drift + second.skew.drift, math.nextafter(-1.0, 0.0)),  # it never runs backward
        rate=first.skew.rate * second.skew.rate,
    )
    return TimedSkew(skew, since)


def _choose_tighter_limits(*both: ResourceLimits) -> ResourceLimits:
    return ResourceLimits(
        min(one.processor for one in both),
        min((one.memory_mb for one in both if one.memory_mb is not None), default=None),
        min((one.descriptors for one in both if one.descriptors is not None), default=None),
    )


class ActiveFaults:
    """The faults of a run that have started and are not healed. All its nemeses share one instance."""

    def __init__(self) -> None:
        self.effects: dict[FaultId, Effect] = {}
        """In the order of their starts."""
        self.links_lock = asyncio.Lock()
        """Held while the links change, and while probes verify them."""
        self._combined: tuple[list[Effect], Effect] = [], NO_EFFECT
        self._shared: dict[Callable[[], Any], Any] = {}

    @property
    def state(self) -> Effect:
        """The state in which the world should be."""
        effects = [*self.effects.values()]
        if effects != self._combined[0]:  # lists compare identical items quickly
            self._combined = effects, combine_effects(effects)
        return self._combined[1]

    def get_effect(self, fault: FaultId) -> Effect:
        return self.effects.get(fault, NO_EFFECT)

    def list_healed_by(self, stop: FaultId) -> list[FaultId]:
        named = self.effects if stop.key is None else self.effects.keys() & {stop}
        return [*filter(stop.heals, named)]

    def keeps_down(self, node: str) -> bool:
        """Return whether an active fault forbids a start of the node."""
        return any(node in effect.down for fault, effect in self.effects.items() if fault.key is not None)

    async def apply_to_new_process(self, cluster: Cluster, node: str) -> None:
        """Bring a node that has just been started into the state that the active faults demand."""
        for fault, effect in self.effects.items():
            if fault.key is None:
                self.effects[fault] = replace(effect, down=effect.down - {node})
        if self.keeps_down(node):  # by a fault that began during the start
            await cluster.kill(node)
        elif any(node in effect.paused for fault, effect in self.effects.items() if fault.key is not None):
            await pause_unless_ended(cluster, node)

    def get_shared(self, create: Callable[[], _Value]) -> _Value:
        """Return the run's one instance of the class `create`.

        A plan builds a nemesis for each of its faults. Those of one kind keep here what they must all know.
        """
        if create not in self._shared:
            self._shared[create] = create()
        shared: _Value = self._shared[create]
        return shared


async def pause_unless_ended(cluster: Cluster, node: str) -> None:
    """Pause a node. Another fault, or a crash, may have ended it since it was chosen."""
    try:
        await cluster.pause(node)
    except InjectionError:
        if cluster.is_process_running(node):
            raise
