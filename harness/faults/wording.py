"""Formats nodes, times and partitions for the descriptions of faults."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import combinations


def format_nodes(nodes: Sequence[str]) -> str:
    """Join the names of nodes, and abbreviate a long list."""
    return " ".join(nodes) if len(nodes) <= 6 else f"{' '.join(nodes[:2])} … {nodes[-1]} ({len(nodes)} nodes)"


def format_duration(seconds: float) -> str:
    """Format a duration with three significant digits and a suitable unit."""
    if not seconds:
        return "0 s"
    if seconds >= 120:
        minutes, rest = divmod(round(seconds), 60)
        return f"{minutes} min {rest} s"
    for unit, size in (("s", 1.0), ("ms", 1e-3), ("µs", 1e-6)):
        if seconds >= size * 0.9995:
            scaled = seconds / size
            return f"{scaled:.{0 if scaled >= 99.95 else 1 if scaled >= 9.995 else 2}f} {unit}"
    return f"{seconds * 1e9:.0f} ns"


def format_seconds(at: float) -> str:
    """Format seconds since the start of the run as "1.234 s", the format that checkers' messages use."""
    return f"{at:.3f} s"


def describe_partition(nodes: Sequence[str], links: Sequence[tuple[str, str]]) -> str:
    """Describe a network partition, given the directed `links` that it cuts.

    If the nodes fall into separate groups, the text is like "n1 n2 | n3 n4 n5". If few links are cut, it is
    like "n1 ↛ n3". Otherwise it lists the remaining links, or only counts the cut ones.
    """
    cut = set(links)
    if not cut:
        return "nothing cut"
    all_nodes = _list_all_nodes(nodes, links)
    if sides := list_sides(all_nodes, links):
        return " | ".join(map(format_nodes, sides))
    receivers: defaultdict[tuple[str, ...], list[str]] = defaultdict(list)
    for sender in all_nodes:
        unreached = tuple(node for node in all_nodes if (sender, node) in cut)
        if unreached:
            receivers[unreached].append(sender)
    if len(receivers) <= 2:
        return ", ".join(
            f"{format_nodes(senders)} ↛ {format_nodes(unreached)}" for unreached, senders in receivers.items()
        )
    text = f"still linked: {', '.join(_name_working_links(all_nodes, cut))}"
    return text if len(text) <= 90 else f"{len(cut)} of {len(all_nodes) * (len(all_nodes) - 1)} links cut"


def list_sides(nodes: Sequence[str], links: Sequence[tuple[str, str]]) -> list[list[str]]:
    """Return the groups into which cutting `links` splits all the nodes, or [] if the cut is partial."""
    all_nodes, cut = _list_all_nodes(nodes, links), set(links)
    groups = _find_connected_components(all_nodes, cut)
    if cut != {(one, other) for one in all_nodes for other in all_nodes if groups[one] != groups[other]}:
        return []
    members: defaultdict[str, list[str]] = defaultdict(list)
    for node in all_nodes:
        members[groups[node]].append(node)
    return [*members.values()]


def _list_all_nodes(nodes: Sequence[str], links: Sequence[tuple[str, str]]) -> list[str]:
    return sorted({*nodes}.union(*links), key=lambda node: (len(node), node))


def _name_working_links(all_nodes: Sequence[str], cut: set[tuple[str, str]]) -> Iterator[str]:
    for one, other in combinations(all_nodes, 2):
        if (one, other) not in cut:
            yield f"{one} {'→' if (other, one) in cut else '↔'} {other}"
        elif (other, one) not in cut:
            yield f"{other} → {one}"


def _find_connected_components(all_nodes: list[str], cut: set[tuple[str, str]]) -> dict[str, str]:
    """Map each node to the first node of its connected component, using links that work in both
    directions."""
    found: dict[str, str] = {}
    for first in all_nodes:
        reached = [] if first in found else [first]
        while reached:
            node = reached.pop()
            found[node] = first
            reached += [
                other
                for other in all_nodes
                if other not in found and (node, other) not in cut and (other, node) not in cut
            ]
    return found
