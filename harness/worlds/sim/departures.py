"""Departures: injected deviations of single events, such as one lost datagram or one slow sync.

Rules
-----
1. By default, every datagram arrives once, in order, after its link's latency, and every sync takes the
   disk's normal time. An `IoFault` is a deviation from that for one numbered event at one place.
2. A seeded run draws departures with the probabilities in the place's `Shape`, and records them. That list
   alone, without the seed and the shapes, reproduces the run. A shorter list gives a simpler run.

The places are "n1>n2 datagram" (the datagrams of that link), "n1>n2 stream" (its TCP segments) and "n1 sync".
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from splitbrain.harness.worlds import ORDINARY, Shape
from splitbrain.harness.worlds.sim.randomness import RandomStream

Kind = Literal["lost", "twice", "late"]

MILLISECOND = 1_000_000


@dataclass(frozen=True, slots=True)
class IoFault:
    """A fault that affects a single event, such as one datagram or one disk sync.

    The event is lost, duplicated after `delay_ns`, or delayed by `delay_ns`.
    """

    kind: Kind
    delay_ns: int = 0


@dataclass
class IoFaultInjector:
    """The component that decides which events of a simulation are lost, duplicated or delayed.

    It draws the decisions from the seed, or replays them from a list. It records those that it has made.
    """

    seed: int
    listed: Mapping[tuple[str, int], IoFault] | None = None
    """The departures to replay, by place and event number. None means that they are drawn."""
    happened: dict[tuple[str, int], IoFault] = field(default_factory=dict)
    _streams: dict[str, RandomStream] = field(default_factory=dict)

    def decide_fault(self, place: str, number: int, shape: Shape) -> IoFault | None:
        """Decide whether one event, such as sending a datagram, is lost, duplicated or delayed.

        Returns that fault and records it, or returns None if the event is unaffected. `place` and `number`
        identify the event: "n1>n2 datagram" and 17 mean datagram number 17 from n1 to n2. `shape` gives the
        probabilities.
        """
        if self.listed is not None:
            departure = self.listed.get((place, number))
        elif shape is ORDINARY:
            return None
        else:
            departure = self._draw_fault(place, number, shape)
        if departure is not None:
            self.happened[place, number] = departure
        return departure

    def _draw_fault(self, place: str, number: int, shape: Shape) -> IoFault | None:
        stream = self._streams.get(place)
        if stream is None:
            stream = self._streams[place] = RandomStream(self.seed, place)
        chance = stream.draw_uniform(number)
        delay_ns_max = int(shape.delay_ms_max * MILLISECOND)
        if chance < shape.lost:
            return IoFault("lost")
        chance -= shape.lost
        if chance < shape.twice:
            return IoFault("twice", stream.draw_integer_below(delay_ns_max, number, 1))
        chance -= shape.twice
        if chance < shape.late:
            return IoFault("late", stream.draw_integer_below(delay_ns_max, number, 1))
        return None
