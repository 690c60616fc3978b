"""`swarm`: a different mixture of faults for each seed.

Some bugs show only while one kind of fault is absent (Groce et al., "Swarm Testing", ISSTA 2012). So a seed
draws the kinds, their frequency and length, and whether the cluster has to recover with some nodes missing.
One seed in eight also has broken disks, which no system promises to survive, so only safety is checked.
A workload that waits for slow effects gets none: its time bounds would not hold, and nothing would be tested.

In the simulator, faults also come at every stage: while the cluster forms (`startup`), while a node recovers
from the last fault (`sequences`), and while several servers are away or being replaced (`membership`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from random import Random

from splitbrain.harness.faults.kinds import KINDS, STARTUP_KINDS
from splitbrain.harness.faults.plan import FaultOption, FaultPlan, NemesisError
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Package
from splitbrain.nemesis import maintenance, membership, sequences, startup
from splitbrain.nemesis.builder import FaultSource, build_faults
from splitbrain.nemesis.catalogue import list_nemesis_factories
from splitbrain.nemesis.composition import describe_missing_capabilities
from splitbrain.nemesis.disk import build_broken_disk_offer
from splitbrain.nemesis.drawing import draw_schedule
from splitbrain.nemesis.offers import NemesisOptions
from splitbrain.nemesis.schedule import PERIODS, FaultTiming

CHANCE = 0.45
"""The probability that a kind of fault is included."""
BEYOND = 1 / 8
"""The share of seeds that go beyond what a system promises to survive."""
LATER = ("membership", "maintenance", "syscall")
"""The kinds that have random streams of their own, so that they do not change a seed's other draws."""
CORE = 1 / 3
"""The share of the seeds without broken disks in which a majority has to recover alone."""
STARTUP = 1 / 3
"""The share of simulated seeds with faults while the cluster forms."""
SEQUENCE = 1 / 4
"""The probability that the simulated faults of a kind follow each other closely."""
HARSH_CHANGES = 1 / 2
"""The probability that simulated membership changes are those of `membership.ONLY_BY_NAME`."""


def build_swarm_package(
    plan: FaultPlan,
    capabilities: frozenset[str],
    nodes: int,
    timing: FaultTiming,
    seed: int,
    forbidden: Mapping[str, str],
) -> Package:
    """Return a package with a random subset of the faults that the world supports. `seed` determines the
    subset and its schedule.

    `forbidden` maps disabled capabilities to advice on how to enable them, which is used in messages.
    """
    random = Random(f"{seed}/swarm")
    options = NemesisOptions(nodes, capabilities, nodes=timing.nodes, roles=timing.roles)
    lacking = {
        name: factory(options, Random(0)).package.capabilities - capabilities
        for name, factory in list_nemesis_factories().items()
    }
    survival = Survival(timing.roles.survives)
    unsurvived = {
        name: why
        for name in KINDS
        if timing.nodes and (why := survival.explain_unsurvived(timing.nodes, name))
    }
    factories = {
        name: factory
        for name, factory in list_nemesis_factories().items()
        if not lacking[name] and name not in unsurvived
    }
    if not factories:
        missing = describe_missing_capabilities(frozenset().union(*lacking.values()), forbidden)
        raise NemesisError(f"swarm: {'; '.join(filter(None, [missing, *unsurvived.values()][:2]))}")
    later = [name for name in LATER if name in factories and Random(f"{seed}/swarm/{name}").random() < CHANCE]
    changes = "membership" in later
    others = [name for name in factories if name not in LATER]
    drawn = [name for name in others if random.random() < CHANCE] or [random.choice(others or [*factories])]
    drawn += later
    breakable = build_broken_disk_offer(options, Random(0)).package.capabilities <= capabilities
    beyond = (
        random.random() < BEYOND
        and breakable
        and not (timing.long_fault_seconds or "broken-disk" in unsurvived)
    )
    # A server that was just replaced may not vote yet: then the others are no majority.
    core = random.random() < CORE and not (beyond or changes) and "kill" in factories and nodes >= 3
    if beyond:
        factories["disk"] = build_broken_disk_offer
        drawn.append("disk")
    if core:  # a majority of the nodes must be a quorum
        capabilities = maintenance.remove_shrinking_operations(capabilities)
    has_stages = capabilities >= startup.CAPABILITIES and not timing.long_fault_seconds and not plan.moment
    parts: list[FaultSource | Package] = []
    for name, factory in factories.items():
        stream = Random(f"{seed}/swarm/{name}/period") if name == "syscall" else random
        own = replace(timing, period=stream.choice(PERIODS))
        words: tuple[str, ...] = ()
        if has_stages and (name == "membership" or not timing.short_reigns):
            words = _draw_targets(name, nodes, capabilities, seed)
        own_options = replace(options, capabilities=capabilities, words=words)
        stream_name = f"{seed}/nemesis/{name}"
        if name in drawn:
            fault = FaultOption(name, variants=words)
            offer = factory(own_options, Random(stream_name))
            parts.append(FaultSource(len(parts), fault, offer, own, stream_name, is_option=True))
        elif name == "kill" and core:
            offer = factory(own_options, random)
            draw_schedule(offer.targets, own, random)  # the later periods of a seed follow this draw
            parts.append(offer.package)
    skipped = {
        name: describe_missing_capabilities(needed, forbidden)
        for name, needed in lacking.items()
        if needed & forbidden.keys()
    }
    skipped |= {name: why for name, why in unsurvived.items() if name in lacking and not lacking[name]}
    made = build_faults(plan, parts, name="swarm", skipped=skipped)
    # The user named no kind, so it is enough if any of them takes effect.
    asked = (frozenset[str]().union(*made.asked),)
    early = Random(f"{seed}/swarm/startup")
    may_start_faulty = has_stages and not any(kind.name in unsurvived for kind in STARTUP_KINDS)
    if may_start_faulty and timing.nodes and early.random() < STARTUP:
        schedule = startup.draw_startup_schedule(timing.nodes, early)
        made = replace(made, startup=startup.build_startup_package(schedule))
    return replace(made, core=Operation("start-kill", "minority") if core else None, asked=asked)


def _draw_targets(name: str, nodes: int, capabilities: frozenset[str], seed: int) -> tuple[str, ...]:
    """Return targets that the nemesis `name` uses only on request, or () for its usual ones."""
    random = Random(f"{seed}/swarm/{name}/targets")
    if KINDS[name].isolates_nodes and random.random() < SEQUENCE:
        return (random.choice((sequences.RELAPSE, *sequences.SEQUENCES)),)
    if name == "membership" and "identity" in capabilities and nodes >= 3 and random.random() < HARSH_CHANGES:
        return tuple(membership.ONLY_BY_NAME)
    return ()
