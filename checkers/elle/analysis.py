"""Analyse one history of transactions: find its anomalies, and the promised models that they break."""

from __future__ import annotations

from splitbrain.checkers.elle._analysis import EVIDENCE_MAX, Analysis, Options, analyse_transactions
from splitbrain.checkers.elle._history import HistoryWithDependencies
from splitbrain.checkers.elle._workloads import find_dependencies
from splitbrain.checkers.elle.transactions import Transactions, Workload

__all__ = [
    "EVIDENCE_MAX",
    "Analysis",
    "HistoryWithDependencies",
    "Options",
    "analyse",
    "find_dependencies",
]


def analyse(transactions: Transactions, workload: Workload, options: Options | None = None) -> Analysis:
    """Check a history of transactions for isolation anomalies, and against the models in `options`.

    Raises NotTransactions if the transactions do not belong to `workload`, BrokenHistory if the history is
    malformed, and consistency.UnknownModelOrAnomaly for an unknown model or anomaly.
    """
    from splitbrain.checkers.elle.decision import ConsistencyModelChecker  # Numba is slow to import

    return analyse_transactions(ConsistencyModelChecker, transactions, workload, options or Options())
