"""Transactions: which anomalies a history of them has, and which promises these break.

Verifies
    that transactions over lists ("list-append") or registers ("rw-register") could have happened as a
    consistency model promises: from read uncommitted over snapshot isolation to strict serializability, each
    also with the order of sessions or of real time. What is found is named as Adya and Elle name it.
Does not verify
    predicates; what happens inside the database; liveness. A register value that no transaction wrote is the
    initial value if it can be; otherwise it is a garbage-read.
Algorithm and source
    Kingsbury & Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations" (VLDB 2020): a
    graph of dependencies, whose cycles are the anomalies. The theory is in `_lists`, `_registers`,
    `_inference`, `_graph` and `cycles`; which anomaly breaks which model in `consistency`; and how it is
    decided whether a model holds in `rules`: by an order that explains all (`orders`, `witness`), by what
    transactions saw (`visibility`), by what clients may rely on (`guarantees`).
Complexity
    In `rules`, model by model. Strict serializability of lists is linear; of registers, linear in the
    dependencies times the clients, a few times over.

`elle-py`, or `python -m splitbrain.checkers.elle`, is the command line (`checkers.elle.cli`), with elle-cli's
contract. The harness runs it as a process of its own (`checkers.transactions`).
"""
