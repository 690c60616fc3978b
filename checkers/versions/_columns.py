"""The tuples of columns that the kernels of this package take. This module does not import Numba."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

Column = NDArray[np.int64]


class Seen(NamedTuple):
    """Columns of one length, that of `Registers`: what is known of the version that each operation observed,
    and of the one that it wrote."""

    session: Column
    place: Column
    """(session, key)."""
    spot: Column
    """(place, version observed)."""
    observes: NDArray[np.bool_]
    """It is known to have observed something, of which something is known."""
    writes: NDArray[np.bool_]
    observed_by: Column
    observed_since: Column
    observed_number: Column
    written_by: Column
    written_since: Column
    written_number: Column
    over: Column
    """Of the version observed, like `next_number`."""
    next_number: Column


class Order(NamedTuple):
    """What kernels take of `Versions`."""

    repeated: NDArray[np.bool_]
    key: NDArray[np.int64]
    writer: NDArray[np.int64]
    since: NDArray[np.int64]
    by: NDArray[np.int64]
    number: NDArray[np.int64]
