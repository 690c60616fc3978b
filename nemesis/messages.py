"""Message faults: hold the traffic on some links, and release it in a random order.

`network:held` and `pause:held-leader` use them. Any TCP network may do the same: messages are late, and
those of different connections overtake each other.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace

from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import ORDINARY, Link, Shape

_LEAD_IN = Shape(latency_ms=20.0, trickle_ms=0.01)
"""The trickle keeps the packets out of netem, which would lose those in flight when the hold begins."""
_LEAD_IN_SECONDS = 0.12
_GAPS_MS = (2.0, 4.0, 4.0, 8.0)
"""The mean time between two pieces of a connection. The receiver needs time to act on each."""
_RELEASED_PIECES = 100
"""The length of a release, in mean gaps. Then the rest follows at once."""


class LinkMessageHolder:
    """Holds back the messages on some links, and later releases them in a random order.

    `owner` identifies this object to `set_link_shapes`, which combines the hold with any faults that other
    nemeses have put on the same links.
    """

    def __init__(self, owner: str) -> None:
        self._owner = owner
        self.links: Sequence[Link] = ()

    async def start(self, environment: Environment, links: Sequence[Link]) -> None:
        """Start holding back the messages on `links`, in addition to the links that are already held."""
        # On a fast link, hardly any message is in flight at a given moment. Slowing it first catches some.
        # Requests pile up meanwhile in the opposite direction, and the hold catches all their responses.
        opposite = [(receiver, sender) for sender, receiver in links if (receiver, sender) not in links]
        held = dict.fromkeys([*self.links, *opposite], Shape(held=True))
        await set_link_shapes(environment, self._owner, dict.fromkeys(links, _LEAD_IN) | held)
        await asyncio.sleep(_LEAD_IN_SECONDS)
        self.links = [*dict.fromkeys([*self.links, *links])]
        await set_link_shapes(environment, self._owner, dict.fromkeys(self.links, Shape(held=True)))

    async def release(self, environment: Environment) -> None:
        """Deliver the held messages one by one at random intervals, and then let all traffic pass again."""
        if not self.links:
            return
        gap_ms = environment.random.choice(_GAPS_MS)
        await set_link_shapes(environment, self._owner, dict.fromkeys(self.links, Shape(trickle_ms=gap_ms)))
        await asyncio.sleep(_RELEASED_PIECES * gap_ms / 1000)
        await set_link_shapes(environment, self._owner, {})
        self.links = ()


async def set_link_shapes(environment: Environment, owner: str, shapes: Mapping[Link, Shape]) -> None:
    """Set the link impairments (`Shape`), such as loss or delay, that one fault contributes.

    `owner` names the fault, and `shapes` replaces what was set under that name before. The cluster gets the
    combination of all owners' shapes and the latency between datacenters.
    """
    environment.link_shapes[owner] = shapes
    merged = environment.options.compute_wan_latencies()
    for layer in environment.link_shapes.values():
        for link, shape in layer.items():
            merged[link] = _combine_shapes(merged.get(link, ORDINARY), shape)
    await environment.cluster.shape(merged)


def _combine_shapes(first: Shape, second: Shape) -> Shape:
    """Merge two sets of impairments for the same link into one `Shape`.

    Their latencies are added, and packets are held back if either shape holds them. At most one of the two
    may have other impairments, such as loss.
    """
    is_plain = replace(second, latency_ms=0.0, held=False, trickle_ms=0.0) == ORDINARY
    base = first if is_plain else second
    if base.protocol and (second if is_plain else first).is_held_or_trickling:
        base = ORDINARY  # a shape of one protocol would let the other pass the hold
    return replace(
        base,
        latency_ms=first.latency_ms + second.latency_ms,
        held=first.held or second.held,
        trickle_ms=max(first.trickle_ms, second.trickle_ms),
    )
