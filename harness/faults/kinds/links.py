"""The kinds `partition` and `network`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Self

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind, LinkEnds
from splitbrain.harness.faults.kinds.narration import Narration, join_words
from splitbrain.harness.faults.kinds.record import FaultRecord
from splitbrain.harness.faults.shape import CLIENT_END, NEEDS, Link, Shape
from splitbrain.harness.faults.wording import format_nodes, list_sides

DROPPED, SHAPED = "dropped", "shaped"

UNUSED_CLIENT_LINKS = (
    "No client used its links during the fault. Commands on nodes and Maelstrom's requests bypass them."
)


class PartitionRecord(FaultRecord, frozen=True, kw_only=True):
    OBSERVED = FaultRecord.OBSERVED | {DROPPED}
    FROM_STOP = frozenset({DROPPED})

    dropped: int | None = None
    """How many of the system's packets were dropped. An operation counts those since the last change of a
    cut, and a fault those of its whole time, including what overlapping partitions dropped."""

    def narrate(self, narration: Narration) -> str | None:
        if not (cut := self.all_links):
            return None
        if len(sides := self._list_sides(narration.nodes)) == 2:
            return (
                f"{narration.name_passive(sides[0])} cut off from {narration.name(sides[1])} "
                f"{narration.period} (all packets between them were dropped)"
            )
        is_one_way = {*cut}.isdisjoint((receiver, sender) for sender, receiver in cut)
        rest = ", but not those in the other direction" if is_one_way else ""
        return f"{narration.period}, the network dropped all packets {narration.name_links(cut)}{rest}"

    def describe_step(self) -> str | None:
        if not self.all_links:
            return None
        if sides := self._list_sides(()):
            return "partition " + " from ".join(", ".join(side) for side in sides)
        return f"drop all packets {Narration().name_links(self.all_links)}"

    def describe_briefly(self) -> str | None:
        if not self.client_links or len(sides := self._list_sides(())) != 2:
            return None
        return f"partition of {' from '.join(map(format_nodes, sides))}"

    def _list_sides(self, nodes: Sequence[str]) -> list[list[str]]:
        """Return the sides, first the client's or the smallest. A client's cut need not divide `nodes`."""
        sides = list_sides(() if self.client_links else nodes, self.all_links)
        return sorted(sides, key=lambda side: (CLIENT_END not in side, len(side)))


class NetworkRecord(FaultRecord, frozen=True, kw_only=True):
    OBSERVED = FaultRecord.OBSERVED | {SHAPED}
    CIRCUMSTANCES = FaultRecord.CIRCUMSTANCES | {"reset"}
    FROM_STOP = frozenset({SHAPED})

    flap_seconds: float = 0.0
    reset_seconds: float = 0.0
    reset: int | None = None
    """How many connections were reset at the start."""
    shaped: int | msgspec.UnsetType | None = msgspec.UNSET
    """How many of the system's packets met a network fault meanwhile. None if the count failed."""

    @property
    def shape(self) -> Shape:
        """The impairments of each link. Raises ValueError if a foreign value has impossible ones."""
        return msgspec.convert({name: self.raw[name] for name in NEEDS if name in self.raw}, Shape)

    @property
    def has_taken_effect(self) -> bool:
        return self.shaped != 0 and (super().has_taken_effect if self.reset is None else self.reset > 0)

    @property
    def verification_gap(self) -> str | None:
        uncounted = "a node that was replaced or silent could not count its packets"
        return self.unverified or (uncounted if self.shaped is None else None)

    def describe_effect(self, nodes: Sequence[str]) -> str | None:
        if self.links is None:
            return super().describe_effect(nodes)
        try:
            return f"{self._describe_shape(self.shape)} on {_format_links(nodes, self.all_links)}"
        except ValueError:
            return None

    def narrate(self, narration: Narration) -> str | None:
        if not self.all_links or not (effects := self._list_effects()):
            return None
        text = f"{narration.period}, the network {narration.name_links(self.all_links)} {join_words(effects)}"
        if self.flap_seconds:
            text += f", switching between this and normal every {self.flap_seconds:g} s"
        return text + ", but no traffic was affected" * (not self.has_taken_effect)

    def describe_step(self) -> str | None:
        if not self.all_links or not self._list_effects():
            return None
        links = Narration().name_links(self.all_links)
        return f"disturb the packets {links}: {self._describe_shape(self.shape)}"

    def _list_effects(self) -> list[str]:
        try:
            shape = self.shape
        except ValueError:
            return []
        packets = f"{shape.protocol.upper()} packets".lstrip()
        texts = (
            (shape.lost, f"dropped {100 * shape.lost:g}% of {packets}"),
            (shape.twice, f"duplicated {100 * shape.twice:g}% of {packets}"),
            (shape.late, f"reordered {100 * shape.late:g}% of {packets} by up to {shape.delay_ms_max:g} ms"),
            (shape.corrupted, f"flipped a bit in {100 * shape.corrupted:g}% of {packets}"),
            (shape.latency_ms, f"delayed all {packets} by {shape.latency_ms:g} ms"),
            (shape.jitter_ms, f"added up to {shape.jitter_ms:g} ms of jitter to {packets}"),
            (shape.rate_kbit, f"limited {packets} to {shape.rate_kbit:g} kbit/s"),
            (shape.trickle_ms, f"passed messages singly, about {shape.trickle_ms:g} ms apart"),
            (
                shape.held,
                f"held back all {packets}, then delivered them with some connections overtaking others",
            ),
            (self.reset_seconds, f"reset all TCP connections every {self.reset_seconds:g} s"),
        )
        return [text for amount, text in texts if amount]

    def _describe_shape(self, shape: Shape) -> str:
        """Return a text such as "5% lost, 10% late by up to 300 ms, 100 ms slower"."""
        longest = f" by up to {shape.delay_ms_max:g} ms" if "delay_ms_max" in self.raw else ""
        texts = (
            (shape.lost, f"{100 * shape.lost:g}% lost"),
            (shape.twice, f"{100 * shape.twice:g}% twice"),
            (shape.late, f"{100 * shape.late:g}% late{longest}"),
            (shape.corrupted, f"{100 * shape.corrupted:g}% corrupted"),
            (shape.latency_ms, f"{shape.latency_ms:g} ms slower"),
            (shape.jitter_ms, f"{shape.jitter_ms:g} ms of jitter"),
            (shape.held, "messages held, then released in a random order"),
            (shape.trickle_ms, f"messages passed singly, about {shape.trickle_ms:g} ms apart"),
            (shape.rate_kbit, f"{shape.rate_kbit:g} kbit/s"),
        )
        parts = [text for amount, text in texts if amount]
        if parts and shape.protocol:
            parts[0] = f"{shape.protocol.upper()} only: {parts[0]}"
        if self.flap_seconds:
            parts.append(f"on and off every {self.flap_seconds:g} s")
        if self.reset_seconds:
            parts.append(f"streams reset every {self.reset_seconds:g} s")
        return ", ".join(parts) or "ordinary"

    @classmethod
    def explain_misses(cls, records: Sequence[Self]) -> str:
        if {one.shaped for one in records} - {None, msgspec.UNSET} != {0}:
            return ""
        if all(one.hits_only_client for one in records):
            return UNUSED_CLIENT_LINKS
        return (
            "No packet of the system met the network fault: check its links and its protocol. If the nodes "
            "talk through a Service that masquerades its clients, use a headless Service."
        )


def _format_links(nodes: Sequence[str], links: Sequence[Link]) -> str:
    if all(CLIENT_END in link for link in links) and len(links) > 4:
        return f"{len(links)} links of {CLIENT_END}"
    if len(links) == len(nodes) * (len(nodes) - 1) and not any(CLIENT_END in link for link in links):
        return "all links"
    few = ", ".join(f"{sender} → {receiver}" for sender, receiver in links)
    return few if len(links) <= 4 else f"{len(links)} links"


def _aim_partition(value: object, ends: LinkEnds) -> dict[str, Any]:
    return {"cut": ends.list_links([node for node in ends.nodes if node not in ends.victims])}


def _aim_network_fault(value: Mapping[str, Any], ends: LinkEnds) -> dict[str, Any]:
    usual = value["links"]  # those of the variant, which may imply a direction
    links = ends.list_links(ends.nodes, outgoing=usual != "to-one", incoming=usual != "from-one")
    return {**value, "links": links}


PARTITION = FaultKind(
    "partition",
    cuts=True,
    victims_known=True,
    needs=frozenset({"cut"}),
    aimed_variant="one",
    aim_at_links=_aim_partition,
    record_type=PartitionRecord,
)
NETWORK = FaultKind(
    "network",
    degrades_links=True,
    depends_on_host=True,
    aim_at_links=_aim_network_fault,
    record_type=NetworkRecord,
)
