"""Finds isolation anomalies in histories of transactions, and the consistency models that they violate.

Verifies
    that transactions on lists ("list-append") or registers ("rw-register") satisfy a consistency model. The
    models range from read uncommitted through snapshot isolation to strict serializability, with session and
    real-time variants. Anomalies have the names that Adya and Elle use.

Does not verify
    predicates, the database's internals, or liveness. A register value that no transaction wrote is taken as
    the initial value if that is possible, and is a garbage-read otherwise.

Algorithm and source
    Kingsbury & Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations" (VLDB 2020):
    anomalies are cycles in a dependency graph. `_lists`, `_registers`, `_inference`, `_graph` and `cycles`
    have the theory. `consistency` maps anomalies to the models that they violate. `rules` lists how each
    model is decided: by an order of the transactions (`orders`, `witness`), by visibility (`visibility`), or
    by session guarantees (`guarantees`).

Complexity
    `rules` gives it per model. Strict serializability takes linear time for lists. For registers it takes a
    few rounds, each linear in the dependencies times the clients.

The command line is `elle-py` or `python -m splitbrain.checkers.elle` (`checkers.elle.cli`), and is compatible
with elle-cli. The harness runs it in a subprocess (`checkers.transactions`).
"""
