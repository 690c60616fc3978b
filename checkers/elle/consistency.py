"""The lattice of transactional consistency models, and the anomalies that each forbids.

Rules
-----
1. If a model holds, so does every weaker model. If an anomaly is found, so is every anomaly that it implies.
   A model is therefore ruled out by any anomaly that implies one which the model, or a weaker one, forbids.
2. The tables follow the literature as Elle interprets it (elle.consistency-model), so that both tools name
   the same models for the same history.

Sources: Adya, "Weak Consistency" (1999); Adya, Liskov & O'Neil, "Generalized Isolation Level Definitions"
(2000); Cerone, Bernardi & Gotsman, "A Framework for Transactional Consistency Models with Atomic Visibility"
(2015); Cerone & Gotsman, "Analysing Snapshot Isolation" (2016); Bailis et al., "Highly Available
Transactions" (2013); Daudjee & Salem, "Lazy Database Replication with Snapshot Isolation" (2006); Kingsbury &
Alvaro, "Elle" (VLDB 2020).

An anomaly without a suffix is a cycle of data dependencies. With "-process", the cycle also needs the order
of one client's transactions, and with "-realtime" the real-time order. "-item" means that no predicate is
involved, which is always so for lists and registers.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

SYNONYMS: Mapping[str, str] = {
    "PL-1": "read-uncommitted",
    "PL-2": "read-committed",
    "PL-2+": "consistent-view",
    "PL-2L": "monotonic-view",
    "PL-CS": "cursor-stability",
    "PL-FCV": "forward-consistent-view",
    "PL-MSR": "monotonic-snapshot-read",
    "PL-2.99": "repeatable-read",
    "PL-3U": "update-serializable",
    "PL-SI": "snapshot-isolation",
    "PL-3": "serializable",
    "conflict-serializable": "serializable",
    "PL-SS": "strict-serializable",
    "strong-serializable": "strict-serializable",
    "strong-session-PL-1": "strong-session-read-uncommitted",
    "strong-session-PL-2": "strong-session-read-committed",
    "strong-PL-1": "strong-read-uncommitted",
    "strong-PL-2": "strong-read-committed",
    "update-atomic": "ROLA",
    "view-serializable": "serializable",
    "1SR": "serializable",
    "session-serializable": "strong-session-serializable",
    "sequential": "strong-session-serializable",
    "linearizable": "strict-serializable",
}
"""Other names of the models.

From the results of transactions alone, view serializability and one-copy serializability cannot be
distinguished from serializability. Sequential consistency and linearizability apply to whole transactions.
"""

WEAKER: Mapping[str, tuple[str, ...]] = {
    "read-uncommitted": (),
    "read-committed": ("read-uncommitted",),
    "monotonic-view": ("monotonic-atomic-view",),
    "monotonic-snapshot-read": ("read-committed",),
    "monotonic-atomic-view": ("read-committed",),
    "cursor-stability": ("read-committed",),
    "consistent-view": ("cursor-stability", "monotonic-view"),
    "forward-consistent-view": ("consistent-view",),
    "read-atomic": ("monotonic-atomic-view",),
    "ROLA": ("read-atomic",),
    "causal-cerone": ("read-atomic",),
    "prefix": ("causal-cerone",),
    "parallel-snapshot-isolation": ("causal-cerone", "ROLA", "consistent-view"),
    "repeatable-read": ("cursor-stability", "monotonic-atomic-view"),
    "update-serializable": ("forward-consistent-view",),
    "snapshot-isolation": (
        "forward-consistent-view",
        "monotonic-atomic-view",
        "monotonic-snapshot-read",
        "parallel-snapshot-isolation",
        "prefix",
    ),
    "serializable": ("repeatable-read", "update-serializable", "snapshot-isolation"),
    "strong-session-read-uncommitted": ("read-uncommitted",),
    "strong-session-read-committed": ("read-committed", "strong-session-read-uncommitted"),
    "strong-session-monotonic-atomic-view": ("monotonic-atomic-view", "strong-session-read-committed"),
    "strong-session-read-atomic": (
        "read-atomic",
        "strong-session-monotonic-atomic-view",
        "read-your-writes",
    ),
    "strong-session-snapshot-isolation": ("snapshot-isolation", "causal"),
    "strong-session-serializable": ("serializable", "strong-session-snapshot-isolation"),
    "strong-read-uncommitted": ("strong-session-read-uncommitted",),
    "strong-read-committed": ("strong-session-read-committed", "strong-read-uncommitted"),
    "strong-snapshot-isolation": ("strong-session-snapshot-isolation", "strong-read-committed"),
    "strict-serializable": ("strong-session-serializable", "strong-snapshot-isolation"),
    "causal": ("causal-cerone", "PRAM", "writes-follow-reads"),
    "PRAM": ("strong-session-read-atomic", "monotonic-reads", "monotonic-writes"),
    "writes-follow-reads": (),
    "monotonic-reads": (),
    "monotonic-writes": (),
    "read-your-writes": (),
}
"""The models that each model directly implies."""

FORBIDS: Mapping[str, tuple[str, ...]] = {
    "read-uncommitted": ("G0", "duplicate-elements", "cyclic-versions", "PL-1-cycle-exists"),
    "read-committed": ("G1", "PL-2-cycle-exists"),
    "monotonic-atomic-view": ("observed-transaction-vanishes",),
    "monotonic-view": ("G1", "G-monotonic"),
    "monotonic-snapshot-read": ("G1", "G-MSR"),
    "cursor-stability": ("G1", "G-cursor", "lost-update"),
    "consistent-view": ("G1", "G-single"),
    "forward-consistent-view": ("G1", "GSIb"),
    "read-atomic": ("internal", "G1a", "future-read", "fractured-read"),
    "ROLA": ("lost-update",),
    "causal-cerone": ("internal", "G1a", "causally-inconsistent-read"),
    "prefix": ("internal", "G1a", "no-prefix"),
    "parallel-snapshot-isolation": ("internal", "G1a"),
    "repeatable-read": ("G1", "G2-item", "lost-update", "PL-2.99-cycle-exists"),
    "update-serializable": ("G1", "G-update"),
    "snapshot-isolation": ("internal", "G1", "GSI", "G-nonadjacent", "PL-SI-cycle-exists"),
    "serializable": ("internal", "G1", "G2", "predicate-read-miss", "PL-3-cycle-exists"),
    "strong-session-read-uncommitted": ("G0-process", "strong-session-PL-1-cycle-exists"),
    "strong-session-read-committed": ("G1c-process", "strong-session-PL-2-cycle-exists"),
    "strong-session-monotonic-atomic-view": ("observed-transaction-vanishes-process",),
    "strong-session-read-atomic": ("fractured-read-process",),
    "strong-session-snapshot-isolation": (
        "internal",
        "G1-process",
        "G-nonadjacent-process",
        "strong-session-snapshot-isolation-cycle-exists",
    ),
    "strong-session-serializable": ("G1-process", "G2-process", "strong-session-serializable-cycle-exists"),
    "strong-read-uncommitted": ("G0-realtime", "strong-PL-1-cycle-exists"),
    "strong-read-committed": ("G1c-realtime", "strong-PL-2-cycle-exists"),
    "strong-snapshot-isolation": (
        "internal",
        "G1-realtime",
        "G-nonadjacent-realtime",
        "strong-snapshot-isolation-cycle-exists",
    ),
    "strict-serializable": ("G1", "G1c-realtime", "G2-realtime", "PL-SS-cycle-exists"),
    "causal": ("causally-inconsistent-read-process",),
    "PRAM": ("out-of-order-read-process",),
    "writes-follow-reads": ("write-before-read",),
    "monotonic-reads": ("non-monotonic-read",),
    "monotonic-writes": ("non-monotonic-write",),
    "read-your-writes": ("missing-own-write",),
}
"""The anomalies that each model forbids in addition to those of its weaker models."""


def _add_process_and_realtime_variants(plain: Mapping[str, tuple[str, ...]]) -> dict[str, tuple[str, ...]]:
    """Return the table `plain` with entries added for each anomaly's "-process" and "-realtime" variants.

    The table maps each anomaly to the anomalies that it implies. For example, if G0 implies G1c, then
    G0-process implies G1c-process. G0-process also implies G0-realtime, because process order is part of
    real-time order.
    """
    implied = {}
    for anomaly, others in plain.items():
        for suffix, wider in (("", "-process"), ("-process", "-realtime"), ("-realtime", None)):
            up = () if wider is None else (anomaly + wider,)
            implied[anomaly + suffix] = (*(other + suffix for other in others), *up)
    return implied


ANOMALY_IMPLIES: Mapping[str, tuple[str, ...]] = {
    **_add_process_and_realtime_variants(
        {
            "G0": ("G1c",),
            "G1c": ("G1",),
            "G1": (),
            "G-single-item": ("G-single", "G-nonadjacent-item"),
            "G-single": ("G-nonadjacent",),
            "G-nonadjacent-item": ("G-nonadjacent", "G2-item"),
            "G-nonadjacent": ("G2",),
            "G2-item": ("G2",),
            "G2": (),
        }
    ),
    "G1a": ("G1",),
    "G1b": ("G1",),
    "GSIa": ("GSI",),
    "GSIb": ("GSI",),
    "garbage-read": ("G1a",),
    "incompatible-order": ("G1a",),
    "dirty-update": ("G1a",),
    "future-read": ("G1c",),
    "lost-update": ("write-skew", "G2-item"),
    "write-skew": ("G2",),
}
"""The anomalies that each anomaly directly implies. A model that forbids one of those also forbids this
one."""
# A cycle with one anti-dependency in the dependency graph is one in the start-ordered graph too (Adya).
ANOMALY_IMPLIES = {**ANOMALY_IMPLIES, "G-single": (*ANOMALY_IMPLIES["G-single"], "GSIb")}

CYCLE_EXISTS: Mapping[tuple[str, str], str] = {
    ("G0", ""): "PL-1-cycle-exists",
    ("G1c", ""): "PL-2-cycle-exists",
    ("G-nonadjacent", ""): "PL-SI-cycle-exists",
    ("G2", ""): "PL-3-cycle-exists",
    ("G0", "-process"): "strong-session-PL-1-cycle-exists",
    ("G1c", "-process"): "strong-session-PL-2-cycle-exists",
    ("G-nonadjacent", "-process"): "strong-session-snapshot-isolation-cycle-exists",
    ("G2", "-process"): "strong-session-serializable-cycle-exists",
    ("G0", "-realtime"): "strong-PL-1-cycle-exists",
    ("G1c", "-realtime"): "strong-PL-2-cycle-exists",
    ("G-nonadjacent", "-realtime"): "strong-snapshot-isolation-cycle-exists",
    ("G2", "-realtime"): "PL-SS-cycle-exists",
}
"""The anomaly that is reported if a kind of cycle provably exists but the search for an example timed out."""

MODELS = tuple(WEAKER)
_EVERY = {name for names in FORBIDS.values() for name in names}
ANOMALIES = tuple(sorted({*ANOMALY_IMPLIES, *_EVERY}))


class UnknownModelOrAnomaly(ValueError):
    """The name of a consistency model or an anomaly is unknown. The message lists the valid names."""


def canonicalize_model_name(name: str) -> str:
    """Return the canonical name of a model. Raises UnknownModelOrAnomaly."""
    known = SYNONYMS.get(name, name)
    if known not in WEAKER:
        names = ", ".join(sorted({*MODELS, *SYNONYMS}))
        raise UnknownModelOrAnomaly(f"no consistency model {name!r}; there are {names}")
    return known


def find_forbidden_anomalies(models: Iterable[str], anomalies: Iterable[str] = ()) -> set[str]:
    """Return the names of all anomalies that make a history invalid.

    These are the anomalies that violate one of `models`, those in `anomalies`, and those that imply one in
    `anomalies`. Raises UnknownModelOrAnomaly.
    """
    direct = set(anomalies)
    if strange := direct - set(ANOMALIES):
        raise UnknownModelOrAnomaly(f"no anomaly {min(strange)!r}; there are {', '.join(ANOMALIES)}")
    for name in _find_reachable_names(map(canonicalize_model_name, models), WEAKER):
        direct.update(FORBIDS.get(name, ()))
    return _find_reachable_names(direct, _IMPLIED_BY)


def find_implied_models(name: str) -> set[str]:
    """Return the model `name` and all models that it implies."""
    return _find_reachable_names([name], WEAKER)


def find_implied_anomalies(anomalies: Iterable[str]) -> set[str]:
    """Return the names in `anomalies` and those of all anomalies that they imply, as G0 implies G1c."""
    return _find_reachable_names(anomalies, ANOMALY_IMPLIES)


def find_ruled_out_models(anomalies: Iterable[str]) -> tuple[list[str], list[str]]:
    """Return the consistency models that a history with these anomalies violates, as two lists.

    The first has the weakest such models, and the second the remaining ones. Elle calls them `not` and
    `also-not`.
    """
    present = find_implied_anomalies(anomalies)
    broken = {name for name, names in FORBIDS.items() if present.intersection(names)}
    impossible = _find_reachable_names(broken, _STRONGER)
    weakest = {
        name for name in impossible if not impossible & (_find_reachable_names([name], WEAKER) - {name})
    }
    return sorted(weakest), sorted(impossible - weakest)


def _find_reachable_names(start: Iterable[str], graph: Mapping[str, tuple[str, ...]]) -> set[str]:
    found: set[str] = set()
    left = list(start)
    while left:
        name = left.pop()
        if name not in found:
            found.add(name)
            left += graph.get(name, ())
    return found


def _invert_relation(graph: Mapping[str, tuple[str, ...]]) -> dict[str, tuple[str, ...]]:
    turned: dict[str, list[str]] = {}
    for name, others in graph.items():
        for other in others:
            turned.setdefault(other, []).append(name)
    return {name: tuple(others) for name, others in turned.items()}


_IMPLIED_BY = _invert_relation(ANOMALY_IMPLIES)
_STRONGER = _invert_relation(WEAKER)
