"""Proves an rw-register history valid by finding a serial execution of it (`_serial_search`)."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers.elle._serial_search import UNLIMITED, Accesses, Schedule, search_serial_order
from splitbrain.checkers.elle.graph import add_process_or_realtime_edges
from splitbrain.checkers.elle.registers import RwRegisterHistory

TRANSACTIONS_MIN = 50
"""A shorter history is decided as quickly by inference."""


def find_serial_order(history: RwRegisterHistory) -> NDArray[np.int64] | None:
    """Return each committed transaction's position in a serial execution, or None if none was found.

    The execution explains every read, and agrees with real time and with the order of each process.
    """
    if history.findings.counts.any():  # the search assumes that each read saw a committed, final write
        return None
    transactions = history.transactions
    initial_reads = history.reads[history.saw[history.reads] < 0]
    pending = np.bincount(transactions.key[initial_reads], minlength=len(transactions.keys))
    is_found, position = search_serial_order(_build_accesses(history), _build_schedule(history), pending)
    if not is_found:
        return None
    # Real time does not imply process order if a process continues after an unknown outcome.
    graph = add_process_or_realtime_edges(history.known, 1, transactions, history.happened)
    return position[:-1] if (position[graph.source] < position[graph.target]).all() else None


def _build_accesses(history: RwRegisterHistory) -> Accesses:
    registers, reads = history.registers, history.reads
    count, observed = len(registers.key), history.saw[reads]
    writer = np.full(count, -1)
    writer[reads] = np.where(observed >= 0, registers.of[observed], -1)
    pending_change = np.bincount(observed[observed >= 0], minlength=count)
    pending_change[reads] = -1
    # If a transaction writes a key, only its own read may be pending. Its first access checks that.
    will_write = (registers.previous < 0) & (~registers.reads | (registers.overwritten >= 0))
    pending_max = np.where(will_write, pending_change < 0, UNLIMITED)
    return Accesses(history.transactions.begin, registers.key, writer, pending_max, pending_change)


def _build_schedule(history: RwRegisterHistory) -> Schedule:
    transactions, writer, reader = history.transactions, history.known.source, history.known.target
    count = len(transactions)
    complete = np.where(history.registers.ok, transactions.complete, UNLIMITED)
    rank = np.full(count, UNLIMITED)
    # A transaction has taken effect by the time that one of its readers completes.
    np.minimum.at(rank, writer, np.minimum(complete[writer], complete[reader]) * count + writer)
    committed = np.flatnonzero(history.happened)
    committed = committed[np.argsort(transactions.invoke[committed], kind="stable")]
    following = np.full(count + 1, -1)
    following[np.append(-1, committed)[:-1]] = committed
    return Schedule(transactions.invoke, complete, rank, following)
