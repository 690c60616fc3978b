"""Choose the analysis of a workload. Each is imported on demand, since it loads its own kernels."""

from __future__ import annotations

from splitbrain.checkers.elle._history import History
from splitbrain.checkers.elle.transactions import Transactions, Workload


def find_dependencies(transactions: Transactions, workload: Workload, infers: bool = False) -> History:
    """Find the dependencies between the transactions. With `infers`, also infer the order of register
    writes."""
    if workload == "list-append":
        from splitbrain.checkers.elle.lists import ListAppend

        return ListAppend.from_transactions(transactions)
    from splitbrain.checkers.elle.registers import RwRegister

    return RwRegister.from_transactions(transactions, infers)
