"""Transactions over registers: each transaction atomically reads some keys and sets some.

A register shows only its last value, so `elle-py` must infer the order of versions, and finds less than with
lists (`append`). But only registers have blind writes, which overwrite a key that the transaction has not
read. These are sent without a condition, so they commit despite concurrent transactions.

Source: Jepsen's rw-register workload (jepsen.tests.cycle.wr).
"""

from __future__ import annotations

from splitbrain.workloads.append import Append


class WriteReadRegisterWorkload(Append):
    """A workload of transactions that read and write registers. It checks their isolation, by default for
    strict serializability."""

    name = "wr"
    model = "rw-register"
    write = "w"
