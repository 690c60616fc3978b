"""The digests of as many nights as one likes."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from random import Random

from splitbrain.harness.options import NIGHTLY
from splitbrain.harness.reading.index.digests import RunSummary

FIRST = datetime.fromisoformat("2024-01-01T22:00:00")
WORKLOADS = ("register", "set", "session", "watch", "append", "wr", "gossip")
BUGS = ("Acknowledged writes were lost", "Stale reads", "Replicas have diverged", "Did not recover")


def runs(nights: int) -> Iterator[RunSummary]:
    """Every workload under every nemesis each night. A tenth of the nights brings a bug that goes on for some
    nights, and comes in half of its runs."""
    random = Random(1)
    plan = [(workload, nemesis) for workload in WORKLOADS for nemesis in NIGHTLY]
    bugs: dict[str, tuple[int, set[tuple[str, str]]]] = {}
    for night in range(nights):
        if random.random() < 0.1:
            bugs[random.choice(BUGS)] = night + random.randrange(20), set(random.sample(plan, 3))
        began = FIRST + timedelta(days=night)
        for number, (workload, nemesis) in enumerate(plan):
            here = [name for name, (until, where) in bugs.items() if until > night and plan[number] in where]
            shown = tuple(here) if random.random() < 0.5 else ()
            yield RunSummary(
                run=f"{workload}-{nemesis}/{began + timedelta(minutes=number):%Y%m%dT%H%M%S}",
                night=f"{began:%Y%m%dT%H%M%S}",
                system="proconsul",
                version=f"1.{night // 10}",
                world="netns",
                workload=workload,
                nemesis=nemesis,
                outcome="invalid" if shown else "valid",
                symptoms=shown,
                said="linearizable: Stale read on key r3" if shown else "",
                seconds=40.0,
                operations=4000,
                figures={"p50": 2.0 + random.random(), "p99": 20.0 + 9 * random.random(), "rate": 98.0},
            )
