"""Grudges: the sets of directed links that a partition cuts, as pure functions of the nodes.

A link `(sender, receiver)` in a grudge drops what the sender sends to the receiver. The shapes are those of
`jepsen.nemesis`, with the source of randomness passed in.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import permutations
from random import Random

from splitbrain.harness.worlds import Link

Grudge = frozenset[Link]


def compute_majority_size(count: int) -> int:
    """Return the size of the smallest majority of `count` nodes."""
    return count // 2 + 1


def bisect(nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Split the nodes into two halves, the smaller one first."""
    middle = len(nodes) // 2
    return tuple(nodes[:middle]), tuple(nodes[middle:])


def split_one(nodes: Sequence[str], loner: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Split the nodes into `loner` and the rest."""
    return (loner,), tuple(node for node in nodes if node != loner)


def complete_grudge(components: Iterable[Sequence[str]]) -> Grudge:
    """Return the links to cut (a grudge) so that no node can reach a node of another component."""
    return frozenset(
        (sender, receiver)
        for one, other in permutations(list(components), 2)
        for sender in one
        for receiver in other
    )


def one_way_grudge(senders: Sequence[str], receivers: Sequence[str]) -> Grudge:
    """Return the links to cut (a grudge) so that the senders cannot reach the receivers. The reverse
    direction still works."""
    return frozenset((sender, receiver) for sender in senders for receiver in receivers)


def bridge(nodes: Sequence[str]) -> Grudge:
    """Return the links to cut (a grudge) to split the nodes into two halves, with one middle node that still
    reaches both."""
    if len(nodes) < 3:
        raise ValueError("a bridge needs at least 3 nodes")
    smaller, larger = bisect(nodes)
    return complete_grudge([smaller, larger[1:]])


def majorities_ring(nodes: Sequence[str], random: Random) -> Grudge:
    """Return the links to cut so that every node still reaches a majority, but different nodes reach
    different majorities.

    Four or five nodes form a ring in random order, in which each reaches its two neighbours (Jepsen's
    `majorities-ring-perfect`). With any other number, the nodes start unconnected, and the least connected
    node gains a link until each reaches a majority (Jepsen's `majorities-ring-stochastic`). With more than
    five nodes, two of them may happen to reach the same majority.
    """
    count = len(nodes)
    if count < 3:
        raise ValueError("a majorities-ring needs at least 3 nodes")
    order = random.sample(list(nodes), count)
    if count in (4, 5):
        connected = {order[i]: {order[i - 1], order[i], order[(i + 1) % count]} for i in range(count)}
    else:
        connected = {node: {node} for node in order}
        while True:
            order.sort(key=lambda node: (len(connected[node]), random.random()))
            poorest = order[0]
            if len(connected[poorest]) >= compute_majority_size(count):
                break
            other = next(node for node in order if node not in connected[poorest])
            connected[poorest].add(other)
            connected[other].add(poorest)
    return frozenset(
        (sender, receiver) for receiver in nodes for sender in nodes if sender not in connected[receiver]
    )
