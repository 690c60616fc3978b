"""Speeds up interpreted kernels that read and write an array's elements one at a time."""

from __future__ import annotations

from typing import Any, cast

from numpy.typing import NDArray

from splitbrain.harness.support.kernels.dispatch import Kernel, njit


@njit(cache=True, nogil=True, interpret=False)
def _keep_array(array: NDArray[Any]) -> NDArray[Any]:
    return array


class _View:
    def __call__(self, array: NDArray[Any]) -> Any:
        return array.data if len(array.data.format) == 1 else array  # only native formats can be indexed

    @property
    def _numba_type_(self) -> Any:
        return cast(Kernel, _keep_array)._numba_type_


view = _View()
"""Return a `memoryview` of an array, whose elements are Python's numbers. Compiled code keeps the array.

Only index, slice or iterate the result. `np.asarray` turns it back into an array.
"""
