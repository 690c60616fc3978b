"""Histories with faults, and the verdict of the `faults` checker on them."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.verdict import Verdict

NODES = ("n1", "n2", "n3", "n4", "n5")
SECOND = 1_000_000_000
ALONE = {"target": "leader", "cut": [[a, b] for a in NODES for b in NODES if (a == "n1") != (b == "n1")]}


def judge(
    *faults: tuple[float, str, Any],
    served: tuple[str, ...] = (),
    asked: tuple[str, ...] = ("partition",),
    seconds: float = 4.0,
    until: float = 10.0,
    takes: float = 0.0,
    answered: float = 11.0,
    time_limit: float = 0.0,
) -> Verdict:
    """Faults at their times, each done within `takes` seconds, and each half second an operation on every
    node, which is answered after 0.1 s where `served` says so (or before the first fault), and not before
    `answered` otherwise."""
    events: list[tuple[float, Any]] = []
    for at, f, value in faults:
        events += [(at, (NEMESIS, "info", f, None, None)), (at + takes, (NEMESIS, "info", f, value, None))]
    process = 0
    for half in range(int(until * 2)):
        for node in NODES:
            at = half / 2 + 0.05
            done = at + 0.1 if node in served or at < 1.0 else max(at + 0.1, answered)
            events += [
                (at, (process, "invoke", "read", None, node)),
                (done, (process, "ok", "read", 1, node)),
            ]
            process += 1
    events.sort(key=lambda event: event[0])
    history = History(
        [
            Op(index, round(at * SECOND), kind, process, f, value=value, node=node)
            for index, (at, (process, kind, f, value, node)) in enumerate(events)
        ]
    )
    return FaultEffectiveness(
        [frozenset({kind}) for kind in asked], NODES, NODES, seconds=seconds, time_limit=time_limit
    ).check(history)


CUT = (2.0, "start-partition", ALONE)
HEAL = (7.0, "stop-partition", {"cut": [], "leaders": [[2.1, "n1"], [3.4, "n2"]]})
