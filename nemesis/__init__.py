"""Faults and their composition.

What the history says of them (both events of a nemesis operation are `info`; the first carries the target
specification, the second what was really done, in full):

| f                   | value of the first            | value of the second                               |
|---------------------|-------------------------------|---------------------------------------------------|
| `start-partition`   | `"majorities-ring"`, ...      | `{"target": ..., "cut": [[sender, receiver], ...]}` |
| `stop-partition`    | `None`                        | `{"cut": []}`                                     |
| `start-kill`        | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": ["n1", ...]}`: now dead |
| `stop-kill`         | `None`                        | `{"nodes": [...]}`: started again                 |
| `start-pause`       | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": [...]}`: now stopped    |
| `stop-pause`        | `None`                        | `{"nodes": [...]}`: running again                 |
| `start-power`       | `"leader"`, `"minority"`, ... | `{"target": ..., "nodes": [...]}`: without power  |
| `stop-power`        | `None`                        | `{"nodes": [...]}`: started again                 |
| `start-crash-point` | `["all", "written", "vote"]`  | `{"nodes": [...], "step": ..., "record": ..., ...}` |
| `stop-crash-point`  | `None`                        | `{"nodes": [...], "fell": [...]}`: started again |
| `start-network`     | `{"links": "all", "lost": 0.1}` | `{"links": [...], "lost": 0.1, ...}`            |
| `start-clock`       | `"one"`, `["all", "drift"]`   | `{"clocks": {"n1": {"offset": ..., "rate": ...}}}` |
| `check-offsets`     | `None`                        | `{"offsets": {"n1": seconds, ...}}`: as read      |
| `start-disk`        | `["one", "slow"]`             | `{"nodes": [...], "condition": ..., ...}`         |
| `start-membership`  | `["leader", "replace"]`       | `{"nodes": [...], "change": "replace", ...}`      |
| `start-maintenance` | `["one", "compaction"]`       | `{"nodes": [...], "condition": "compaction", ...}` |
| `start-upgrade`     | `"all"`, `"minority"`, ...    | `{"nodes": [...], "to": [...], ...}`: go over     |
| `stop-upgrade`      | `None`                        | `{"nodes": [...]}`: went back                     |
| `start-processor`, `-memory`, `-descriptors` | `"leader"`, ... | `{"nodes": [...], ...}`: have little |
| `stop-disk`, and of these three | `None`            | `{"nodes": [...]}`: ended by it, started again    |
| `stop-network`, `-clock`, `-membership`, `-maintenance` | `None` | `{}`                                 |

The second of a `stop-` may also say who led meanwhile, as the run loop asked the system: `"leaders"`, a list
of [seconds since the run began, node or None], one for each change. `"fell"` names those who fell into traps,
and `"lacked"` those who ran into a limit of memory or descriptors. A fault of disks has as `"unwritten"` the
nodes that have never written to theirs. Any completion may name the nodes that were `"restarted"` since the
last one, and say why the fault is `"unverified"` (`harness.run.injection`).

An order may also carry what a completion says, in full, in place of a specification: that is how a scenario
repeats exactly what happened. What cannot be done (`harness.faults.values`) is an InjectionError.

A fault surely lasts from the completion of its `start-` to the invocation of its `stop-`. The `stop-`s after
the main phase (`Package.final_generator`) undo whatever is left: the last of them is the final heal.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from splitbrain.harness import generator as gen
from splitbrain.harness.faults import values
from splitbrain.harness.faults.kinds import kind_of
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import ABILITIES
from splitbrain.harness.test import Environment, Nemesis, Package
from splitbrain.harness.worlds import CAPABILITIES, InjectionError, shapes
from splitbrain.nemesis.redraw import with_spare_faults
from splitbrain.nemesis.schedule import Timing as Timing
from splitbrain.nemesis.schedule import UnknownTarget

Factory = Callable[[int, Timing, Random, frozenset[str]], Package]
"""Makes a package for so many nodes and so much time, with a stream of randomness of its own, of the faults
that a world with these capabilities can do; if it can do none, the package says what it needs."""


_ASKED = {"upgrade": "upgrade anything: say to what, --upgrade-to=PROGRAM or --upgrade-to=NAME=VALUE"}
"""What a run can do only if it is told how. `all` does without it."""

_ENOUGH_NODES = 5
"""For a majority to be left by two faults that hit one node each."""

_OF_LINKS = shapes.KERNELS | {"cut", "resets"}
"""What a world can do to links, of which a single node has none."""


class NemesisError(Exception):
    """No such nemesis, or none that this world can do; the message lists what there is."""


def registry() -> Mapping[str, Factory]:
    """Every package by name, in the order in which their final generators heal."""
    # Here, because these modules stand on this package themselves.
    from splitbrain.nemesis.clock import clock
    from splitbrain.nemesis.crash_point import crash_point
    from splitbrain.nemesis.disk import disk
    from splitbrain.nemesis.maintenance import maintenance
    from splitbrain.nemesis.membership import membership
    from splitbrain.nemesis.network import network
    from splitbrain.nemesis.partition import partition
    from splitbrain.nemesis.process import kill, pause, power
    from splitbrain.nemesis.resources import processor
    from splitbrain.nemesis.upgrade import upgrade

    return {
        "partition": partition,
        "network": network,
        "clock": clock,
        "disk": disk,
        "processor": processor,
        "pause": pause,
        "crash-point": crash_point,
        "power": power,
        "kill": kill,
        "membership": membership,
        "maintenance": maintenance,
        "upgrade": upgrade,
    }


def beyond() -> Mapping[str, Factory]:
    """Packages of which no system can promise to come back, so that only safety is judged. They are had by
    their names, and are no part of `all`."""
    from splitbrain.nemesis.disk import broken_disk
    from splitbrain.nemesis.resources import descriptors, memory

    return {"broken-disk": broken_disk, "memory": memory, "descriptors": descriptors}


def package(
    names: str,
    *,
    capabilities: frozenset[str],
    nodes: int,
    timing: Timing,
    seed: int,
    told: bool = False,
    moment: str = "",
    forbidden: Mapping[str, str] | None = None,
) -> Package:
    """The package of a comma-separated list of names, of `none`, of `all` that the world can do, or `swarm`.

    A name may have a target behind a colon (`kill:leader`), and may be anybody's nemesis (`module:Class`).
    Raises NemesisError for what is not known, or what the world cannot do. `told`: only to judge a run by,
    for which nothing of anybody's own is imported. `forbidden`: why the world lacks capabilities, where
    somebody could change it.
    """
    from splitbrain.nemesis.swarm import swarm

    if nodes < 2:
        capabilities -= _OF_LINKS
    known = {**registry(), **beyond()}
    wanted = [name.strip() for name in names.split(",") if name.strip()]
    if wanted == ["none"]:
        return NONE
    if wanted == ["swarm"]:
        return swarm(capabilities, nodes, timing, seed, forbidden or {}, moment)
    everything = wanted == ["all"]
    if len(wanted) > 1 and (alone := {"none", "all", "swarm"}.intersection(wanted)):
        raise NemesisError(f"{names}: {' and '.join(sorted(alone))} cannot be joined with others")
    asked = [name for name in registry() if name not in _ASKED.keys() - capabilities]
    targets = dict.fromkeys(asked, ()) if everything else _targets(names, wanted, known)
    if {"disk", "broken-disk"} <= set(targets):
        raise NemesisError("disk and broken-disk are the same disks: name one of them")
    chosen: list[Package] = []
    skipped: dict[str, str] = {}
    in_part: dict[str, str] = {}
    together = nodes >= _ENOUGH_NODES or not timing.fault_seconds
    factories = _in_order(targets, known, told)
    taking_turns = [
        name
        for name, factory in factories.items()
        if not together
        and not (kind_of(name).spares_majority or kind_of(name).operator_action)
        and factory(nodes, timing, Random(0), capabilities).capabilities <= capabilities
    ]
    for name, factory in factories.items():
        own = replace(
            timing,
            targets=targets[name],
            alone=len(targets) == 1,
            short_reigns=timing.short_reigns and not targets[name],
            turn=(taking_turns.index(name), len(taking_turns)) if name in taking_turns else (0, 1),
        )
        try:
            made = draw(name, factory, nodes, own, seed, capabilities)
        except UnknownTarget as error:
            raise NemesisError(f"{name}: {error}") from error
        lacking = made.capabilities - capabilities
        if nodes < 2 and lacking & _OF_LINKS:
            skipped[name] = "links need at least 2 nodes (--nodes)"
        elif lacking:
            skipped[name] = incapable(lacking, forbidden or {})
        else:
            chosen.append(made)
            if others := made.wants & (forbidden or {}).keys():
                in_part[f"a part of {name}"] = incapable(others, forbidden or {})
    if skipped and not everything:
        raise NemesisError("; ".join(f"{name}: {why}" for name, why in skipped.items()))
    name = names if not everything else "all"
    return compose(chosen, name=name, skipped={**skipped, **in_part}, moment=moment)


def draw(name: str, factory: Factory, nodes: int, timing: Timing, seed: int, able: frozenset[str]) -> Package:
    """Return the package that the seed draws for one nemesis. Raises UnknownTarget."""
    return with_spare_faults(
        lambda own, random: factory(nodes, own, random, able), timing, f"{seed}/nemesis/{name}"
    )


def _targets(
    names: str, wanted: Sequence[str], known: Mapping[str, Factory]
) -> Mapping[str, tuple[str, ...]]:
    """By the nemeses' names, whom they are to hit; nobody: whomever they can."""
    found: dict[str, tuple[str, ...]] = {}
    unknown = []
    for one in wanted:
        name, colon, target = one.partition(":")
        if name in known:
            found[name] = (*found.get(name, ()), *([target] if colon else []))
        elif colon:
            found[one] = ()
        else:
            unknown.append(name)
    if unknown or not found:
        raise NemesisError(
            f"no nemesis {', '.join(unknown) or names!r}; there are none, {', '.join(known)}, swarm and all, "
            "or your own as module:Class (several: joined by commas)"
        )
    return found


def _in_order(names: Iterable[str], known: Mapping[str, Factory], told: bool) -> Mapping[str, Factory]:
    """The factories of these names, as they heal: those of somebody's own first."""
    from splitbrain.nemesis.custom import factory

    others = {name: factory(name, told) for name in names if name not in known}
    return {**others, **{name: known[name] for name in known if name in names}}


def incapable(lacking: frozenset[str], forbidden: Mapping[str, str]) -> str:
    """What a world cannot do, and a system's adapter, in words; and why, where somebody could change it."""
    both = (("the world", CAPABILITIES), ("the system's adapter", ABILITIES), ("this run", _ASKED))
    parts = [
        f"{who} cannot {' or '.join(can[name] for name in sorted(lacking & can.keys()))}"
        for who, can in both
        if lacking & can.keys()
    ]
    return "; ".join([*parts, *sorted({why for name, why in forbidden.items() if name in lacking})])


def compose(
    packages: Sequence[Package], *, name: str, skipped: Mapping[str, str], moment: str = ""
) -> Package:
    """One package that does what all of them do, each at its own times; they heal in the order given."""
    cores = [package.core for package in packages if package.core is not None]
    whole = Package(
        name=name,
        capabilities=frozenset[str]().union(*(package.capabilities for package in packages)),
        nemesis=Composed([package.nemesis for package in packages]),
        generator=gen.any_of(*(package.generator for package in packages)),
        final_generator=gen.concat(*(package.final_generator for package in packages)),
        marks=tuple(mark for package in packages for mark in package.marks),
        core=gen.concat(*cores) if cores else None,
        asked=tuple(package.kinds for package in packages if package.generator is not None),
        safety_only=any(package.safety_only or kind_of(package.name).safety_only for package in packages),
        skipped=skipped,
        spare={kind: spare for package in packages for kind, spare in package.spare.items()},
    )
    if not moment:
        return whole
    from splitbrain.nemesis.moments import at_moment

    return at_moment(moment, whole, packages)


class Composed:
    """Sends each operation to the nemesis that understands its function."""

    def __init__(self, nemeses: Sequence[Nemesis]) -> None:
        self._by_f = {f: nemesis for nemesis in nemeses for f in nemesis.fs}
        if len(self._by_f) != sum(len(nemesis.fs) for nemesis in nemeses):
            raise ValueError("two nemeses understand the same function; rename one with f_map")
        self.fs = frozenset(self._by_f)

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if wrong := values.wrong(operation.f, operation.value, environment.cluster.nodes):
            raise InjectionError(wrong)
        return await self._by_f[operation.f].invoke(environment, operation)


NONE = compose([], name="none", skipped={})
"""No faults."""
