"""Choose the analysis of a workload. Each is imported on demand, since it loads its own kernels."""

from __future__ import annotations

from splitbrain.checkers.elle._history import HistoryWithDependencies
from splitbrain.checkers.elle.transactions import Transactions, Workload


def find_dependencies(
    transactions: Transactions, workload: Workload, infers: bool = False
) -> HistoryWithDependencies:
    """Find the dependencies between the transactions. With `infers`, also infer the order of register
    writes."""
    if workload == "list-append":
        from splitbrain.checkers.elle.lists import ListAppendHistory

        return ListAppendHistory.from_transactions(transactions)
    from splitbrain.checkers.elle.registers import RwRegisterHistory

    return RwRegisterHistory.from_transactions(transactions, infers)
