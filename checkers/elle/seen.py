"""The reads-from relation between transactions, in one form for both lists and registers."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._inference import ReadTable
from splitbrain.checkers.elle.graph import Graph
from splitbrain.checkers.elle.transactions import Transactions


@dataclass(frozen=True, slots=True)
class ReadSources:
    """A table of which transaction each read got its value from, plus each transaction's final writes.

    The table has the same form for lists and registers. The modules `visibility` and `witness` work on it.
    """

    reads: ReadTable
    """The reads with their writers, sorted by reader and then in execution order."""
    length: NDArray[np.int64]
    """The length of the list that each read found."""
    written: NDArray[np.int64]
    """Each transaction's last write of each key."""
    proven: Graph
    """The dependencies that the reads prove under every model: wr and, for lists, ww."""

    def list_writers_and_keys(
        self, transactions: Transactions
    ) -> tuple[NDArray[np.int32], NDArray[np.int64]]:
        """Return two parallel arrays, the transaction and the key of each final write (`self.written`)."""
        of = np.searchsorted(transactions.begin, self.written, side="right") - 1
        return of.astype(np.int32), transactions.key[self.written]
