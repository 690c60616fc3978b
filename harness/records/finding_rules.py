"""The kinds of finding that a system can turn into failures, or ignore."""

from __future__ import annotations

from typing import NamedTuple

LATENCY, BUSY_LOOP, LEAK, FORCED_STOP = "latency", "busy-loop", "leak", "forced-stop"
KINDS = (LATENCY, BUSY_LOOP, LEAK, FORCED_STOP)


class FindingRules(NamedTuple):
    """The kinds of finding that fail a run, and those that are not reported."""

    fail: tuple[str, ...] = ()
    ignore: tuple[str, ...] = ()


def parse_finding_rules(fail: object, ignore: object, places: tuple[str, str]) -> FindingRules:
    """Return the rules. Raises ValueError, which begins with one of `places`, the names of the two lists."""
    rules = FindingRules(_parse_kinds(fail, places[0]), _parse_kinds(ignore, places[1]))
    for kind in rules.ignore:
        if kind in rules.fail:
            raise ValueError(f"{places[1]}: {kind!r} is also in {places[0]}; remove it from one of them")
    return rules


def get_finding_rules(system: object) -> FindingRules:
    """Return what an adapter declares. Raises ValueError."""
    names = "failing_findings", "ignored_findings"
    fail, ignore = (getattr(system, name, ()) for name in names)
    return parse_finding_rules(fail, ignore, names)


def _parse_kinds(given: object, place: str) -> tuple[str, ...]:
    kinds = [given] if isinstance(given, str) else given
    if not isinstance(kinds, list | tuple | set | frozenset):
        raise ValueError(f"{place}: must be a list of kinds of finding, as in {list(KINDS)}")
    for kind in kinds:
        if kind not in KINDS:
            raise ValueError(f"{place}: {kind!r} is no kind of finding; there are {', '.join(KINDS)}")
    return tuple(kind for kind in KINDS if kind in kinds)
