"""Builds the package that a value of `--nemesis` names."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from random import Random

from splitbrain.harness.faults.kinds import kind_of
from splitbrain.harness.test import Package
from splitbrain.harness.worlds import shapes
from splitbrain.nemesis import custom
from splitbrain.nemesis.catalogue import beyond, registry
from splitbrain.nemesis.composition import NONE, RUN_CAPABILITIES, compose, draw, incapable
from splitbrain.nemesis.factory import Factory, NemesisError
from splitbrain.nemesis.schedule import Timing, UnknownTarget
from splitbrain.nemesis.swarm import swarm

_ENOUGH_NODES = 5
"""For a majority to be left by two faults that hit one node each."""

_OF_LINKS = shapes.KERNELS | {"cut", "resets"}
"""What a world can do to links, of which a single node has none."""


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
    asked = [name for name in registry() if name not in RUN_CAPABILITIES.keys() - capabilities]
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
    others = {name: custom.factory(name, told) for name in names if name not in known}
    return {**others, **{name: known[name] for name in known if name in names}}
