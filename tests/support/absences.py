"""Histories in which nodes are away, and clients get the results that a test chooses."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import product
from random import Random
from typing import Any

from splitbrain.harness.history import NEMESIS, History, Op

NODES = ("n1", "n2", "n3")
TIMEOUT = 5.0
Step = tuple[float, str, Any]
Behaviour = Callable[[float, str, str], bool | float]
"""Gets a time, a host and a function. Returns whether the attempt fails at once, or for how long it waits."""


def lose(
    kind: str, away: str, begin: float, end: float, nodes: Sequence[str] = NODES, **fields: Any
) -> list[Step]:
    """Return the start and the stop of a fault on the nodes that `away` lists."""
    victims = away.split()
    if kind != "partition":
        return [
            (begin, f"start-{kind}", {"nodes": victims, **fields}),
            (end, f"stop-{kind}", {"nodes": victims}),
        ]
    cut = [[a, b] for a, b in product(nodes, nodes) if (a in victims) != (b in victims)]
    return [(begin, "start-partition", {"cut": cut, **fields}), (end, "stop-partition", {"cut": []})]


def down(begin: float, end: float) -> Behaviour:
    return lambda at, host, f: begin <= at < end


def build_history(
    steps: Sequence[Step],
    behave: Behaviour = lambda at, host, f: False,
    hosts: Sequence[str] = NODES,
    rate: float = 30,
    functions: Sequence[str] = ("read", "write"),
    code: str = "refused",
) -> History:
    events: list[tuple[float, Any, Any, str, dict[str, Any]]] = []
    for at, f, value in steps:
        events += [(at - 0.002, "info", NEMESIS, f, {}), (at - 0.001, "info", NEMESIS, f, {"value": value})]
    random = Random(1)
    for process in range(int(rate * (max(step[0] for step in steps) + 3))):
        at, host, f = process / rate, hosts[process % len(hosts)], random.choice(functions)
        events.append((at, "invoke", process, f, {"node": host}))
        if (result := behave(at, host, f)) is True:
            events.append(
                (at + 0.01, "fail", process, f, {"node": host, "error": "no primary", "code": code})
            )
        elif result >= TIMEOUT:
            events.append(
                (at + TIMEOUT, "info", process, f, {"node": host, "error": "late", "code": "timeout"})
            )
        else:
            events.append((at + 0.01 + result, "ok", process, f, {"node": host}))
    events.sort(key=lambda event: event[0])
    return History(
        [
            Op(index, round(at * 1e9), kind, process, f, **more)
            for index, (at, kind, process, f, more) in enumerate(events)
        ]
    )
