"""From a seed to a trial: a short run whose options are drawn.

Rules
-----
1. A trial is an ordinary run. Its options and its seed describe it completely.
2. The user's options are never drawn.
3. A trial has a few kinds of fault and a subset of the settings, because some features hide the bugs of
   others (Groce et al., "Swarm Testing", ISSTA 2012).
4. Faults that no system promises to survive (`nemesis.beyond`) are not drawn.
5. The first trial has no drawn setting, and the second has all. So a system that does not start and a
   search space that it rejects show at once, and can be told apart (`harness.hunt.obstacles`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Literal

from splitbrain.harness import assembly
from splitbrain.harness.faults.kinds import MAINTENANCE, UPGRADE, kind_of
from splitbrain.harness.hunt.space import Space
from splitbrain.harness.night import plan
from splitbrain.harness.options import Options, parsed, value
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.test import Workload
from splitbrain.nemesis.moments import ELECTION, LOG

Settings = Literal["none", "all", "some"]

TIME_LIMIT_SECONDS = 12.0
"""Of a trial, unless its workload or its faults need longer."""

_KIND_COUNTS = (1, 1, 2, 2, 2, 3, 3, 4)
_INTERVALS = (*[1 / 6] * 4, *[1 / 4] * 3, *[1 / 3] * 3, 1 / 2, 1 / 2, 1.0, 2.0)
"""Times between two faults of one kind, in units of `System.fault_seconds`."""
_DURATIONS = (0.1, 0.25, 0.5)
"""The share of an interval that a fault lasts."""
_RATES = (0.5, 1.0, 2.0, 4.0)
"""In units of the workload's own rate."""
_CLIENTS_PER_NODE = (1, 2, 4)
_ISOLATING_WEIGHT = 3
"""How much more often a kind is drawn if it takes nodes out of the cluster."""
_NO_FAULT_CHANCE = 1 / 16
_MAINTENANCE_CHANCE = 1 / 2
_AIM_AT_WORK_CHANCE = 1 / 2
_AIM_AT_ELECTION_CHANCE = 1 / 8
_AIM_AT_LEADER_CHANCE = 1 / 4
_SETTING_CHANCE = 1 / 2
_ATTEMPTS = 50
"""How often a seed draws again after a combination that cannot run."""


def draw_all(space: Space, record: NightRecord) -> Iterator[EntryRecord]:
    """Yield the hunt's next trials, and count them in its record. Raises PlanError."""
    hunt = record.hunt
    assert hunt is not None
    while hunt.trials_max is None or len(record.entries) < hunt.trials_max:
        seed = Random(f"{hunt.seed}/trial/{hunt.drawn}").getrandbits(31)
        hunt.drawn += 1
        number = len(record.entries)
        yield draw(space, seed, "none" if number == 0 else "all" if number == 1 else "some")


def draw(space: Space, seed: int, settings: Settings = "some") -> EntryRecord:
    """Return the trial of a seed. Raises PlanError if the user's options leave none that can run."""
    random, given = Random(f"{seed}/hunt"), parsed(space.fixed, "hunt")
    for _ in range(_ATTEMPTS):
        name = _draw_workload(space, random)
        words = [*_draw_run(space, given, assembly.workload(name), random)]
        words += _draw_settings(space, settings, random)
        entry = plan.entry_of(parsed([*words, *space.fixed]), name, seed)
        if entry.state == "planned":
            return entry
    raise plan.PlanError(entry.reason)


def _draw_workload(space: Space, random: Random) -> str:
    """Draw a long workload less often, so that each gets the same share of the time."""
    weights = [1 / assembly.workload(name).time_limit for name in space.workloads]
    return random.choices(space.workloads, weights)[0]


def _draw_run(space: Space, given: Options, workload: Workload, random: Random) -> Iterator[str]:
    """Yield the options for size, load, faults and length. The user's options follow and override them."""
    nodes = random.choice(space.nodes)
    if nodes is not None:
        yield f"--nodes={nodes}"
    size = (nodes or value(given, "nodes") or 5) * value(given, "datacenters")
    yield f"--concurrency={max(2, size * random.choice(_CLIENTS_PER_NODE))}"
    yield f"--rate={workload.rate * random.choice(_RATES):g}"
    nemesis, moment = _draw_faults(space, given, nodes, random)
    yield f"--nemesis={nemesis}"
    yield f"--moment={moment}"
    # A workload that asks for more than the default time measures something slow.
    seconds = workload.time_limit if workload.time_limit > Workload.time_limit else TIME_LIMIT_SECONDS
    if nemesis != "none":
        # The run stands still while a fault waits for an election, so these faults are few.
        intervals = [one for one in _INTERVALS if one >= 1 / 2 or moment != ELECTION]
        interval = round(space.fault_seconds * random.choice(intervals), 2) or 1.0
        interval = value(given, "interval") or max(interval, 2 * (value(given, "fault-duration") or 0))
        yield f"--interval={interval}"
        yield f"--fault-duration={interval * random.choice(_DURATIONS):.3g}"
        seconds = max(seconds, 2.25 * interval)  # a lead-in and two turns
    yield f"--time-limit={seconds:g}"


def _draw_faults(space: Space, given: Options, nodes: int | None, random: Random) -> tuple[str, str]:
    """Return the values of `--nemesis` and `--moment`."""
    nemesis, moment = value(given, "nemesis"), value(given, "moment")
    if nemesis is not None:
        return nemesis, moment or ""
    possible = space.kinds[nodes]
    needs_faults = any(value(given, name) for name in ("moment", "interval", "fault-duration", "upgrade-to"))
    if not needs_faults and random.random() < _NO_FAULT_CHANCE:
        return "none", ""
    kinds = _draw_kinds([kind for kind in possible if kind not in (MAINTENANCE.name, UPGRADE.name)], random)
    kinds += [UPGRADE.name] * (UPGRADE.name in possible)
    work: list[str] = []
    if MAINTENANCE.name in possible and space.operations and random.random() < _MAINTENANCE_CHANCE:
        work = random.sample(space.operations, random.randint(1, len(space.operations)))
    isolating = [kind for kind in kinds if kind_of(kind).isolates]
    target = ""
    if moment is None and isolating:
        logged = [operation for operation in work if operation in space.moments]
        if logged and random.random() < _AIM_AT_WORK_CHANCE:
            # At a line in a log, the target `one` is the node that logged it.
            kinds, work, target = isolating[:1], logged[:1], ":one"
            moment = LOG + space.moments[logged[0]]
        elif nodes != 1 and random.random() < _AIM_AT_ELECTION_CHANCE:
            kinds, work, moment = isolating[:2], [], ELECTION
        elif nodes != 1 and random.random() < _AIM_AT_LEADER_CHANCE:
            target = ":leader"
    names = [kind + target * (kind in isolating) for kind in sorted(kinds)]
    names += [f"{MAINTENANCE.name}:{operation}" for operation in sorted(work)]
    return ",".join(names) or "none", moment or ""


def _draw_kinds(possible: Sequence[str], random: Random) -> list[str]:
    left, drawn = list(possible), []
    for _ in range(min(random.choice(_KIND_COUNTS), len(left))):
        weights = [_ISOLATING_WEIGHT if kind_of(kind).isolates else 1 for kind in left]
        drawn.append(random.choices(left, weights)[0])
        left.remove(drawn[-1])
    return drawn


def _draw_settings(space: Space, settings: Settings, random: Random) -> Iterator[str]:
    chance = {"none": 0.0, "all": 1.0, "some": _SETTING_CHANCE}[settings]
    for name, values in space.settings.items():
        if random.random() < chance:
            yield f"--setting={name}={random.choice(values)}"
