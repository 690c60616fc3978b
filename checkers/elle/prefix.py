"""Checks prefix consistency by reducing it to serializability.

Under prefix consistency, a transaction reads a prefix of the commit order and commits later. So each
transaction is split into its reads and its writes, each of which is atomic. The history is prefix consistent
iff the parts are serializable with the reads first (R. Biswas and C. Enea, OOPSLA 2019). Each transaction
gets its own process, whose order keeps its parts in sequence.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from splitbrain.checkers.elle._analysis import Options, analyse_transactions
from splitbrain.checkers.elle._decisions import BaseConsistencyModelChecker
from splitbrain.checkers.elle._history import HistoryWithDependencies
from splitbrain.checkers.elle.cases import AnomalyCase
from splitbrain.checkers.elle.transactions import APPEND, READ, Transactions, Workload
from splitbrain.checkers.elle.words import TransactionNames, describe_transaction

ANOMALY = "no-prefix"


def find_violations(history: HistoryWithDependencies) -> tuple[dict[str, list[AnomalyCase]], str]:
    """Check that the history is prefix consistent: each transaction reads a prefix of one commit order.

    Return (violations, doubt). `violations` has examples by anomaly name. `doubt` says why the check was
    inconclusive, and is "" if it was conclusive.
    """
    workload: Workload = "list-append" if (history.transactions.kind == APPEND).any() else "rw-register"
    options = Options(("strong-session-serializable",), ())
    found = analyse_transactions(BaseConsistencyModelChecker, _split_transactions(history), workload, options)
    cases = [
        _map_case_to_original_transactions(history.transactions, found.cases[name][0])
        for name in found.forbidden_anomalies_found
    ]
    return ({ANOMALY: cases} if cases else {}), "; ".join(found.doubts + found.unsure)


def _split_transactions(history: HistoryWithDependencies) -> Transactions:
    """Split each transaction into a read-only transaction followed by a write-only one.

    Reads of the transaction's own writes are dropped.
    """
    transactions, seen = history.transactions, history.find_read_sources()
    chosen = np.concatenate([seen.reads.micro, np.flatnonzero(transactions.kind != READ)])
    half = 2 * (np.searchsorted(transactions.begin, chosen, side="right") - 1)
    half += transactions.kind[chosen] != READ
    order = np.lexsort((chosen, half))
    micro, half = chosen[order], half[order]
    high = transactions.high.copy()
    high[seen.reads.micro] = transactions.low[seen.reads.micro] + seen.length
    return replace(
        transactions,
        invoke=np.repeat(transactions.invoke, 2),
        complete=np.repeat(transactions.complete, 2),
        outcome=np.repeat(transactions.outcome, 2),
        process=np.repeat(np.arange(len(transactions)), 2),
        abandoned=(),
        begin=np.searchsorted(half, np.arange(2 * len(transactions) + 1)),
        kind=transactions.kind[micro],
        key=transactions.key[micro],
        value=transactions.value[micro],
        low=transactions.low[micro],
        high=high[micro],
    )


def _map_case_to_original_transactions(transactions: Transactions, split_case: AnomalyCase) -> AnomalyCase:
    """Convert an example of an anomaly among split transactions to an example among the original ones.

    `_split_transactions` splits each of `transactions` into a reading half and a writing half, and
    `split_case` is an anomaly that was found among those halves.
    """
    chosen = sorted({half // 2 for half in split_case.transactions})
    names = TransactionNames(transactions, chosen)
    who = "; ".join(f"{name}: {describe_transaction(transactions, one)}" for one, name in names.items())
    why = "in every commit order, one of them saw a transaction but missed an earlier one"
    return AnomalyCase(transactions, ANOMALY, f"{who}. So {why}", tuple(chosen))
