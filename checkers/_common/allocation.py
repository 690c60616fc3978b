"""Allocates the large arrays of kernels in huge pages, as NumPy does and Numba does not.

With ordinary pages, page faults take a third of the time to check ten million operations.
"""

from __future__ import annotations

import mmap
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.support.kernels.dispatch import njit

_LARGE_BYTES = 1 << 22
_PAGE_BYTES = mmap.PAGESIZE
_HUGE_PAGES = getattr(mmap, "MADV_HUGEPAGE", 0)
"""The advice to use huge pages, or 0 if the platform has none."""


class _Madvise:
    """The C function `madvise` in compiled code. In the interpreter, NumPy has given the advice already."""

    def __call__(self, address: int, length: int, advice: int) -> None: ...

    @property
    def _numba_type_(self) -> Any:
        import numba

        types: Any = numba.types
        return types.ExternalFunction("madvise", types.intc(types.intp, types.intp, types.intc))


_madvise = _Madvise()


@njit(cache=True, nogil=True)
def allocate(count: int, dtype: Any) -> NDArray[Any]:
    """Return an array like `np.empty`."""
    array = np.empty(count, dtype)
    if _HUGE_PAGES and array.nbytes >= _LARGE_BYTES:
        _madvise(array.ctypes.data & -_PAGE_BYTES, array.nbytes, _HUGE_PAGES)
    return array


@njit(cache=True, nogil=True)
def allocate_indices(count: int) -> NDArray[np.int32]:
    """Return an array of indices that are all -1."""
    array = allocate(count, np.int32)
    array[:] = -1
    return array
