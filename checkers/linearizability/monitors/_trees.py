"""Array-based segment trees for compiled code: range maximum, and cover counts of ranges.

A tree has 2**k leaves, in the second half of the array. The children of node i are 2i and 2i + 1. Every
update and query takes O(log n).
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.support.kernels.dispatch import njit

Tree = NDArray[np.int64]

NONE = np.iinfo(np.int64).min
"""Marks an empty leaf in a maximum tree. It is less than every value."""
EXCLUDED = 1 << 40
"""The cover count that is added to a position to exclude it from later queries."""


@njit(cache=True, nogil=True)
def build_segment_tree(values: NDArray[np.int64], padding: int, is_max_tree: bool) -> Tree:
    """Build a segment tree for range maximum queries, or for range minimum queries if `is_max_tree` is false.

    Unused leaves hold `padding`.
    """
    leaves = 1
    while leaves < len(values):
        leaves *= 2
    tree = np.full(2 * leaves, padding, np.int64)
    tree[leaves : leaves + len(values)] = values
    for node in range(leaves - 1, 0, -1):
        left, right = tree[2 * node], tree[2 * node + 1]
        tree[node] = max(left, right) if is_max_tree else min(left, right)
    return tree


@njit(cache=True, nogil=True)
def set_leaf_value(tree: Tree, position: int, value: int) -> None:
    """Set the value at `position` of a range-maximum segment tree, and update the leaf's ancestors."""
    node = position + len(tree) // 2
    tree[node] = value
    node //= 2
    while node > 0:
        greater = max(tree[2 * node], tree[2 * node + 1])
        if tree[node] == greater:
            break
        tree[node] = greater
        node //= 2


@njit(cache=True, nogil=True)
def range_argmax(tree: Tree, first: int, end: int) -> int:
    """Return the position of the greatest value in the range [first, end) of a range-maximum segment tree.

    Return -1 if every leaf in the range is empty (NONE).
    """
    leaves = len(tree) // 2
    best, best_node = NONE, -1
    left, right = first + leaves, end + leaves
    while left < right:
        if left & 1:
            if tree[left] > best:
                best, best_node = tree[left], left
            left += 1
        if right & 1:
            right -= 1
            if tree[right] > best:
                best, best_node = tree[right], right
        left //= 2
        right //= 2
    if best_node < 0:
        return -1
    while best_node < leaves:
        best_node *= 2
        if tree[best_node] != best:
            best_node += 1
    return best_node - leaves


@njit(cache=True, nogil=True)
def decrement_range(min_tree: Tree, lazy_additions: Tree, first: int, end: int) -> None:
    """Subtract 1 from every value in the range [first, end) of the range-minimum segment tree `min_tree`.

    Updates are lazy: `lazy_additions[node]` is an amount that applies to the node's whole subtree, and is not
    pushed down. So a node's true minimum is `min_tree[node]` plus the `lazy_additions` amounts of its
    ancestors.
    """
    leaves = len(min_tree) // 2
    left, right = first + leaves, end + leaves
    while left < right:
        if left & 1:
            min_tree[left] -= 1
            lazy_additions[left] -= 1
            left += 1
        if right & 1:
            right -= 1
            min_tree[right] -= 1
            lazy_additions[right] -= 1
        left //= 2
        right //= 2
    for leaf in (first + leaves, end - 1 + leaves):
        node = leaf // 2
        while node > 0:
            min_tree[node] = min(min_tree[2 * node], min_tree[2 * node + 1]) + lazy_additions[node]
            node //= 2


@njit(cache=True, nogil=True)
def pop_first_zero(min_tree: Tree, lazy_additions: Tree, first: int, end: int) -> int:
    """Return the first position in [first, end) whose value is 0, or -1 if there is none.

    `min_tree` is a range-minimum segment tree, and `lazy_additions` has its lazy updates (see
    `decrement_range`). The position found is given a huge value, so that later calls skip it.
    """
    if first >= end:  # `first` may then be past the last leaf, and Numba does not check bounds
        return -1
    leaves = len(min_tree) // 2
    node, above = first + leaves, 0  # above: what was added to the node's ancestors
    ancestor = node // 2
    while ancestor > 0:
        above += lazy_additions[ancestor]
        ancestor //= 2
    while min_tree[node] + above > 0:
        while node & 1:
            if node == 1:
                return -1
            node //= 2
            above -= lazy_additions[node]
        node += 1
    while node < leaves:
        above += lazy_additions[node]
        node *= 2
        if min_tree[node] + above > 0:
            node += 1
    position = node - leaves
    if position >= end:
        return -1
    min_tree[node] += EXCLUDED
    node //= 2
    while node > 0:
        min_tree[node] = min(min_tree[2 * node], min_tree[2 * node + 1]) + lazy_additions[node]
        node //= 2
    return position
