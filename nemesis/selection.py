"""Builds the nemeses that a value of `--nemesis` names, and their schedule."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from random import Random

from splitbrain.harness.faults.kinds import STALLED_DISK, get_fault_kind
from splitbrain.harness.test import Package
from splitbrain.harness.worlds import shapes
from splitbrain.nemesis import custom
from splitbrain.nemesis.catalogue import list_nemesis_factories, list_unsurvivable_fault_factories
from splitbrain.nemesis.composition import (
    NONE,
    RUN_CAPABILITIES,
    build_seeded_package,
    compose,
    describe_missing_capabilities,
)
from splitbrain.nemesis.disk import STALLED
from splitbrain.nemesis.factory import Factory, NemesisError
from splitbrain.nemesis.schedule import FaultTiming, UnknownTarget
from splitbrain.nemesis.swarm import build_swarm_package

_ENOUGH_NODES = 5
"""The cluster size at which two faults that hit one node each leave a majority."""

_LINK_CAPABILITIES = shapes.SHAPE_CAPABILITIES | {"cut", "resets"}
"""The capabilities that act on links. A single node has no links."""


def build_package(
    names: str,
    *,
    capabilities: frozenset[str],
    nodes: int,
    timing: FaultTiming,
    seed: int,
    from_record: bool = False,
    moment: str = "",
    forbidden: Mapping[str, str] | None = None,
) -> Package:
    """Build the nemeses and their schedule for a value of `--nemesis`.

    `names` is `none`, `all`, `swarm`, or comma-separated names. A name may have a target (`kill:leader`), or
    be a user's class (`module:Class`). Set `from_record` when checking a stored run: no user's class is
    imported then. `forbidden` maps each disabled capability to advice on how to enable it.

    Raises NemesisError for an unknown name, or a fault that the world does not support.
    """
    if nodes < 2:
        capabilities -= _LINK_CAPABILITIES
    known = {**list_nemesis_factories(), **list_unsurvivable_fault_factories()}
    wanted = [name.strip() for name in names.split(",") if name.strip()]
    if wanted == ["none"]:
        return NONE
    if wanted == ["swarm"]:
        return build_swarm_package(capabilities, nodes, timing, seed, forbidden or {}, moment)
    everything = wanted == ["all"]
    if len(wanted) > 1 and (alone := {"none", "all", "swarm"}.intersection(wanted)):
        raise NemesisError(f"{names}: {' and '.join(sorted(alone))} cannot be joined with others")
    asked = [name for name in list_nemesis_factories() if name not in RUN_CAPABILITIES.keys() - capabilities]
    targets = dict.fromkeys(asked, ()) if everything else _parse_targets(names, wanted, known)
    if {"disk", "broken-disk"} <= set(targets):
        raise NemesisError("disk and broken-disk are the same disks: name one of them")
    if {"syscall", "syscall-error"} <= set(targets):
        raise NemesisError("syscall and syscall-error wait for the same calls: name one of them")
    chosen: list[Package] = []
    skipped: dict[str, str] = {}
    in_part: dict[str, str] = {}
    together = nodes >= _ENOUGH_NODES or not timing.fault_seconds
    factories = _list_factories_in_heal_order(targets, known, from_record)

    def can_break_majority(name: str) -> bool:
        kind = STALLED_DISK if STALLED in targets[name] else get_fault_kind(name)
        return not (kind.spares_majority or kind.operator_action)

    taking_turns = [
        name
        for name, factory in factories.items()
        if not together
        and can_break_majority(name)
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
            made = build_seeded_package(name, factory, nodes, own, seed, capabilities)
        except UnknownTarget as error:
            raise NemesisError(f"{name}: {error}") from error
        lacking = made.capabilities - capabilities
        if nodes < 2 and lacking & _LINK_CAPABILITIES:
            skipped[name] = "links need at least 2 nodes (--nodes)"
        elif lacking:
            skipped[name] = describe_missing_capabilities(lacking, forbidden or {})
        else:
            chosen.append(made)
            if others := made.wants & (forbidden or {}).keys():
                in_part[f"a part of {name}"] = describe_missing_capabilities(others, forbidden or {})
    if skipped and not everything:
        raise NemesisError("; ".join(f"{name}: {why}" for name, why in skipped.items()))
    name = names if not everything else "all"
    return compose(chosen, name=name, skipped={**skipped, **in_part}, moment=moment)


def _parse_targets(
    names: str, items: Sequence[str], factories: Mapping[str, Factory]
) -> Mapping[str, tuple[str, ...]]:
    """Parse `items`, such as "kill:leader", into a mapping from each nemesis to its selected
    targets.

    An empty tuple selects all targets. Raises NemesisError if an item is neither in `factories` nor a
    "module:Class". `names` is the whole value of `--nemesis`, for that error message.
    """
    found: dict[str, tuple[str, ...]] = {}
    unknown = []
    for one in items:
        name, colon, target = one.partition(":")
        if name in factories:
            found[name] = (*found.get(name, ()), *([target] if colon else []))
        elif colon:
            found[one] = ()
        else:
            unknown.append(name)
    if unknown or not found:
        raise NemesisError(
            f"no nemesis {', '.join(unknown) or names!r}; there are none, {', '.join(factories)}, "
            "swarm and all, or your own as module:Class (several: joined by commas)"
        )
    return found


def _list_factories_in_heal_order(
    names: Iterable[str], factories: Mapping[str, Factory], from_record: bool
) -> Mapping[str, Factory]:
    """Return the factories of the named nemeses, in the order in which their faults are healed. Users' own
    nemeses come first."""
    others = {
        name: custom.load_user_nemesis_factory(name, from_record) for name in names if name not in factories
    }
    return {**others, **{name: factories[name] for name in factories if name in names}}
