"""The method that decides each consistency model. docs/reference/transactions.md shows these tables.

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


class Method(NamedTuple):
    """The documentation of one method of checking consistency models: a row of a table in the manual."""

    looks: str
    """What the method checks."""
    unknown: str
    """What the method leaves undecided."""
    cost: str
    """The method's complexity for n reads and writes."""


class Rule(NamedTuple):
    method: Name
    promise: str
    """A short statement of what the model guarantees."""


METHODS: Mapping[Name, Method] = {
    "cycles": Method(
        "the dependencies from each read's writer and from list order have no cycle, and there are no "
        "aborted or intermediate reads",
        "nothing",
        "O(n)",
    ),
    "visibility": Method(
        "some commit order exists in which a reader that observed a transaction reads its writes or newer "
        "ones",
        "more than a billion transactions × clients, under PRAM and causal",
        "O(n^1.5); O(n × clients) for PRAM and causal",
    ),
    "guarantee": Method(
        "each client's operations on each key, within and across transactions, and the version order that "
        "they require",
        "lists read in conflicting orders; some combinations of guarantees that only PRAM or causal would "
        "prove",
        "O(n); O(n × clients) for several",
    ),
    "order": Method(
        "some order of the transactions explains the history; unobserved write orders are searched",
        "searches longer than half a second; above 5,000 transactions, if neither an order nor a small "
        "counterexample is found",
        "O(n) for lists, O(n × clients) for registers",
    ),
    "split transactions": Method(
        "as order, with each transaction split into its reads followed by its writes",
        "as order",
        "twice that of order",
    ),
    "other models": Method(
        "violated if a weaker model is violated or a forbidden anomaly is found; holds if a stronger model "
        "holds",
        "histories that satisfy the weaker models and violate the stronger ones",
        "that of those models",
    ),
}

RULES: Mapping[str, Rule] = {
    "read-uncommitted": Rule("cycles", "the writes of two transactions do not interleave"),
    "read-committed": Rule("cycles", "reads see only committed writes"),
    "monotonic-atomic-view": Rule(
        "visibility", "after seeing part of a transaction, a reader sees all of it"
    ),
    "monotonic-view": Rule("other models", "monotonic-atomic-view, including the transaction's dependencies"),
    "monotonic-snapshot-read": Rule("other models", "each read sees a snapshot no older than the last"),
    "cursor-stability": Rule("other models", "no other write comes between a read and its update"),
    "consistent-view": Rule("other models", "all reads see one consistent state"),
    "forward-consistent-view": Rule("other models", "consistent-view; the state may be newer than the start"),
    "read-atomic": Rule("visibility", "a reader sees all of a transaction or none of it"),
    "ROLA": Rule("other models", "read-atomic, and no update is lost"),
    "causal-cerone": Rule("visibility", "read-atomic, including everything that the transaction saw"),
    "prefix": Rule("split transactions", "a reader that sees a transaction sees all earlier commits"),
    "parallel-snapshot-isolation": Rule("other models", "causal-cerone, and no update is lost"),
    "repeatable-read": Rule("order", "serializable, except for predicates"),
    "update-serializable": Rule("other models", "the writers are serializable together with any one reader"),
    "snapshot-isolation": Rule("order", "reads see one snapshot; writers of a key do not overlap"),
    "serializable": Rule("order", "transactions appear to run one at a time"),
    "strong-session-read-uncommitted": Rule("cycles", "read-uncommitted, in each client's order"),
    "strong-session-read-committed": Rule("cycles", "read-committed, in each client's order"),
    "strong-session-monotonic-atomic-view": Rule(
        "visibility", "monotonic-atomic-view, in each client's order (AWDIT: read committed)"
    ),
    "strong-session-read-atomic": Rule(
        "visibility", "read-atomic, and clients see their own writes (AWDIT: read atomic)"
    ),
    "PRAM": Rule("visibility", "a reader that sees a client's write sees its earlier writes"),
    "causal": Rule("visibility", "PRAM, and all that the client had seen (AWDIT: causal consistency)"),
    "strong-session-snapshot-isolation": Rule("order", "snapshot-isolation, in each client's order"),
    "strong-session-serializable": Rule("order", "serializable, in each client's order"),
    "strong-read-uncommitted": Rule("cycles", "read-uncommitted, in real time"),
    "strong-read-committed": Rule("cycles", "read-committed, in real time"),
    "strong-snapshot-isolation": Rule("order", "snapshot-isolation, in real time"),
    "strict-serializable": Rule("order", "serializable, in real time"),
    "read-your-writes": Rule("guarantee", "a client reads its own write or a newer one"),
    "monotonic-reads": Rule("guarantee", "a client's reads never go back to older versions"),
    "monotonic-writes": Rule("guarantee", "a client's writes take effect in the order issued"),
    "writes-follow-reads": Rule("guarantee", "a client's writes come after the versions it has read"),
}


BY_CYCLES_IF_ORDERED = ("consistent-view", "parallel-snapshot-isolation")
"""The models that hold if there is no G-single. If the reads order all writes, every G-single is found.

For parallel snapshot isolation, see A. Cerone, A. Gotsman and H. Yang, "Algebraic Laws for Weak Consistency",
CONCUR 2017.
"""


def weaker_decidable_models(model: str) -> Iterator[str]:
    """Yield the strongest models that are weaker than `model` and have a checking algorithm of their own."""
    implied = {
        name for name in consistency.implied_models(model) - {model} if RULES[name].method != "other models"
    }
    for name in sorted(implied):
        if not any(name in consistency.implied_models(other) for other in implied - {name}):
            yield name


def stronger_decidable_models(model: str) -> Iterator[str]:
    """Yield the models that are stronger than `model` and can be checked directly, weakest first."""
    implying = {name for name in RULES if model in consistency.implied_models(name)}
    for name in sorted(implying, key=lambda name: len(consistency.implied_models(name))):
        if RULES[name].method != "other models":
            yield name


def format_tables() -> str:
    """Return the tables of methods and models as Markdown, for docs/reference/transactions.md."""
    names: dict[str, list[str]] = {}
    for other, name in consistency.SYNONYMS.items():
        names.setdefault(name, []).append(other)
    return "\n".join(
        [
            "| decided by | checks | left unknown | cost |",
            "|---|---|---|---|",
            *(f"| **{name}** | {' | '.join(method)} |" for name, method in METHODS.items()),
            "",
            "| model | promise | decided by |",
            "|---|---|---|",
            *(
                f"| {', '.join([name, *names.get(name, ())])} | {rule.promise} | {rule.method} |"
                for name, rule in RULES.items()
            ),
        ]
    )


# Earlier names.
weaker = weaker_decidable_models
stronger = stronger_decidable_models
page = format_tables
