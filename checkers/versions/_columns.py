"""The tuples of columns that the kernels of this package take. This module does not import Numba."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

Column = NDArray[np.int64]


class OperationVersionColumns(NamedTuple):
    """What is known about the version that each operation read and the version that it wrote.

    Each array has one entry per operation, in the same order as the arrays of `RegisterOperations`.
    """

    session: Column
    place: Column
    """An id for the operation's (session, key)."""
    spot: Column
    """An id for the operation's (session, key, observed version)."""
    observes: NDArray[np.bool_]
    """Whether the operation certainly observed a version whose order can be checked."""
    writes: NDArray[np.bool_]
    observed_by: Column
    observed_since: Column
    observed_number: Column
    written_by: Column
    written_since: Column
    written_number: Column
    over: Column
    """`VersionHistory.over` of the observed version. `next_number` also refers to the observed version."""
    next_number: Column


class VersionOrder(NamedTuple):
    """The arrays of `VersionHistory` that determine the order of versions, as a tuple for Numba functions."""

    repeated: NDArray[np.bool_]
    key: NDArray[np.int64]
    writer: NDArray[np.int64]
    since: NDArray[np.int64]
    by: NDArray[np.int64]
    number: NDArray[np.int64]
