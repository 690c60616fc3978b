"""The method that decides each consistency model. docs/reference/transactions.md links here.

Rules
-----
1. A model is violated if an anomaly was found that it, or a weaker model, forbids (`consistency`).
2. A model holds only if its own method proves it, or if a stronger model is known to hold.
3. Otherwise the result is unknown, and the reason is reported.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from splitbrain.checkers.elle import consistency

Name = Literal["order", "cycles", "visibility", "guarantee", "split transactions", "other models"]


class CheckMethodDescription(NamedTuple):
    """The manual's description of one algorithm for checking consistency models: its scope and its cost."""

    looks: str
    """What the method checks."""
    unknown: str
    """What the method leaves undecided."""
    cost: str
    """The method's complexity for n reads and writes."""


class ConsistencyModelEntry(NamedTuple):
    method: Name
    promise: str
    """A short statement of what the model guarantees."""


METHODS: Mapping[Name, CheckMethodDescription] = {
    "cycles": CheckMethodDescription(
        "the dependencies from each read's writer and from list order have no cycle, and there are no "
        "aborted or intermediate reads",
        "nothing",
        "O(n)",
    ),
    "visibility": CheckMethodDescription(
        "some commit order exists in which a reader that observed a transaction reads its writes or newer "
        "ones",
        "more than a billion transactions × clients, under PRAM and causal",
        "O(n^1.5); O(n × clients) for PRAM and causal",
    ),
    "guarantee": CheckMethodDescription(
        "each client's operations on each key, within and across transactions, and the version order that "
        "they require",
        "lists read in conflicting orders; some combinations of guarantees that only PRAM or causal would "
        "prove",
        "O(n); O(n × clients) for several",
    ),
    "order": CheckMethodDescription(
        "some order of the transactions explains the history; unobserved write orders are searched",
        "searches longer than half a second; above 5,000 transactions, if neither an order nor a small "
        "counterexample is found",
        "O(n) for lists, O(n × clients) for registers",
    ),
    "split transactions": CheckMethodDescription(
        "as order, with each transaction split into its reads followed by its writes",
        "as order",
        "twice that of order",
    ),
    "other models": CheckMethodDescription(
        "violated if a weaker model is violated or a forbidden anomaly is found; holds if a stronger model "
        "holds",
        "histories that satisfy the weaker models and violate the stronger ones",
        "that of those models",
    ),
}

RULES: Mapping[str, ConsistencyModelEntry] = {
    "read-uncommitted": ConsistencyModelEntry("cycles", "the writes of two transactions do not interleave"),
    "read-committed": ConsistencyModelEntry("cycles", "reads see only committed writes"),
    "monotonic-atomic-view": ConsistencyModelEntry(
        "visibility", "after seeing part of a transaction, a reader sees all of it"
    ),
    "monotonic-view": ConsistencyModelEntry(
        "other models", "monotonic-atomic-view, including the transaction's dependencies"
    ),
    "monotonic-snapshot-read": ConsistencyModelEntry(
        "other models", "each read sees a snapshot no older than the last"
    ),
    "cursor-stability": ConsistencyModelEntry(
        "other models", "no other write comes between a read and its update"
    ),
    "consistent-view": ConsistencyModelEntry("other models", "all reads see one consistent state"),
    "forward-consistent-view": ConsistencyModelEntry(
        "other models", "consistent-view; the state may be newer than the start"
    ),
    "read-atomic": ConsistencyModelEntry("visibility", "a reader sees all of a transaction or none of it"),
    "ROLA": ConsistencyModelEntry("other models", "read-atomic, and no update is lost"),
    "causal-cerone": ConsistencyModelEntry(
        "visibility", "read-atomic, including everything that the transaction saw"
    ),
    "prefix": ConsistencyModelEntry(
        "split transactions", "a reader that sees a transaction sees all earlier commits"
    ),
    "parallel-snapshot-isolation": ConsistencyModelEntry(
        "other models", "causal-cerone, and no update is lost"
    ),
    "repeatable-read": ConsistencyModelEntry("order", "serializable, except for predicates"),
    "update-serializable": ConsistencyModelEntry(
        "other models", "the writers are serializable together with any one reader"
    ),
    "snapshot-isolation": ConsistencyModelEntry(
        "order", "reads see one snapshot; writers of a key do not overlap"
    ),
    "serializable": ConsistencyModelEntry("order", "transactions appear to run one at a time"),
    "strong-session-read-uncommitted": ConsistencyModelEntry(
        "cycles", "read-uncommitted, in each client's order"
    ),
    "strong-session-read-committed": ConsistencyModelEntry(
        "cycles", "read-committed, in each client's order"
    ),
    "strong-session-monotonic-atomic-view": ConsistencyModelEntry(
        "visibility", "monotonic-atomic-view, in each client's order (AWDIT: read committed)"
    ),
    "strong-session-read-atomic": ConsistencyModelEntry(
        "visibility", "read-atomic, and clients see their own writes (AWDIT: read atomic)"
    ),
    "PRAM": ConsistencyModelEntry(
        "visibility", "a reader that sees a client's write sees its earlier writes"
    ),
    "causal": ConsistencyModelEntry(
        "visibility", "PRAM, and all that the client had seen (AWDIT: causal consistency)"
    ),
    "strong-session-snapshot-isolation": ConsistencyModelEntry(
        "order", "snapshot-isolation, in each client's order"
    ),
    "strong-session-serializable": ConsistencyModelEntry("order", "serializable, in each client's order"),
    "strong-read-uncommitted": ConsistencyModelEntry("cycles", "read-uncommitted, in real time"),
    "strong-read-committed": ConsistencyModelEntry("cycles", "read-committed, in real time"),
    "strong-snapshot-isolation": ConsistencyModelEntry("order", "snapshot-isolation, in real time"),
    "strict-serializable": ConsistencyModelEntry("order", "serializable, in real time"),
    "read-your-writes": ConsistencyModelEntry("guarantee", "a client reads its own write or a newer one"),
    "monotonic-reads": ConsistencyModelEntry("guarantee", "a client's reads never go back to older versions"),
    "monotonic-writes": ConsistencyModelEntry(
        "guarantee", "a client's writes take effect in the order issued"
    ),
    "writes-follow-reads": ConsistencyModelEntry(
        "guarantee", "a client's writes come after the versions it has read"
    ),
}


BY_CYCLES_IF_ORDERED = ("consistent-view", "parallel-snapshot-isolation")
"""The models that hold if there is no G-single. If the reads order all writes, every G-single is found.

For parallel snapshot isolation, see A. Cerone, A. Gotsman and H. Yang, "Algebraic Laws for Weak Consistency",
CONCUR 2017.
"""


def iter_weaker_decidable_models(model: str) -> Iterator[str]:
    """Yield the strongest consistency models that are weaker than `model` and can be checked directly.

    A model can be checked directly if it has an algorithm of its own. None of the yielded models implies
    another.
    """
    implied = {
        name
        for name in consistency.find_implied_models(model) - {model}
        if RULES[name].method != "other models"
    }
    for name in sorted(implied):
        if not any(name in consistency.find_implied_models(other) for other in implied - {name}):
            yield name


def iter_stronger_decidable_models(model: str) -> Iterator[str]:
    """Yield the models that are stronger than `model` and can be checked directly, weakest first."""
    implying = {name for name in RULES if model in consistency.find_implied_models(name)}
    for name in sorted(implying, key=lambda name: len(consistency.find_implied_models(name))):
        if RULES[name].method != "other models":
            yield name
