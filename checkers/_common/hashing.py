"""Integer hashing for the hash tables of kernels."""

from __future__ import annotations

import numpy as np

from splitbrain.harness.support.kernels.dispatch import njit

GOLDEN_RATIO = np.uint64(0x9E3779B97F4A7C15)
MIXER = np.uint64(0xBF58476D1CE4E5B9)
"""Two of SplitMix64's constants."""


@njit(cache=True, nogil=True)
def multiply_add(value: np.uint64, factor: np.uint64, term: np.uint64) -> np.uint64:
    """Return `value * factor + term`, modulo 2**64.

    In the interpreter, the operators would report the overflow as an error. NumPy's functions do not.
    """
    return np.uint64(np.add(np.multiply(value, factor), term))


@njit(cache=True, nogil=True)
def hash_to_slot(first: int, second: int, mask: int) -> int:
    """Return the slot of two integers in a hash table with `mask + 1` slots, which must be a power of two."""
    mixed = multiply_add(np.uint64(np.int64(first)), GOLDEN_RATIO, np.uint64(np.int64(second)))
    mixed = multiply_add(mixed ^ (mixed >> np.uint64(29)), MIXER, np.uint64(0))
    return int(np.int64((mixed ^ (mixed >> np.uint64(32))) & np.uint64(mask)))
