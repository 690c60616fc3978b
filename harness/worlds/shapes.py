"""How a world applies and combines the `Shape` of a link."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from splitbrain.harness.faults.shape import NEEDS, Shape

QUEUE_SECONDS = 1.0
"""The queue length of a rate-limited link, in seconds of traffic. Excess packets are dropped, as by a
router."""


ORDINARY = Shape()
"""The shape of an unimpaired link."""


SHAPE_CAPABILITIES = frozenset(NEEDS.values())
"""All link-shaping capabilities. Worlds whose packets go through a real kernel have them all."""

_BY_PRECEDENCE = ("lost", "corrupted", "twice", "late")
"""The fates of a packet. If two shapes draw different ones, the earlier one here happens."""


def combine_shapes(first: Shape, second: Shape) -> Shape:
    """Return the shape of a link on which each packet passes `first` and then `second`.

    A link has one shape, for one protocol or for all. If the two differ in that, `second` replaces `first`,
    but never a hold.
    """
    if first.protocol != second.protocol:
        return first if first.is_held_or_trickling and not second.is_held_or_trickling else second
    delays = [one.delay_ms_max for one in (first, second) if one.late or one.twice]
    return replace(
        first,
        **_combine_fates(first, second),
        delay_ms_max=max(delays, default=first.delay_ms_max),
        latency_ms=first.latency_ms + second.latency_ms,
        jitter_ms=first.jitter_ms + second.jitter_ms,
        rate_kbit=min(filter(None, (first.rate_kbit, second.rate_kbit)), default=0.0),
        held=first.held or second.held,
        trickle_ms=max(first.trickle_ms, second.trickle_ms),
    )


def _combine_fates(first: Shape, second: Shape) -> dict[str, Any]:
    """Return the probability of each fate, if the two shapes draw independently."""
    fates, spared_by_first, spared_by_second = {}, 1.0, 1.0
    for name in _BY_PRECEDENCE:
        spared = spared_by_first * spared_by_second
        spared_by_first = max(0.0, spared_by_first - getattr(first, name))
        spared_by_second = max(0.0, spared_by_second - getattr(second, name))
        fates[name] = round(spared - spared_by_first * spared_by_second, 12)
    return fates
