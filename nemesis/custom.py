"""Faults of your own: `--nemesis=module:Class`.

    from splitbrain import Nemesis

    class FillDisk(Nemesis):
        targets = ("one", "minority")

        async def start(self, cluster, nodes):
            for node in nodes:
                await cluster.run(node, ["fallocate", "-l", "1G", "ballast"])

        async def stop(self, cluster, nodes):
            for node in nodes:
                await cluster.run(node, ["rm", "-f", "ballast"])

The history records this fault as `start-fill-disk` and `stop-fill-disk`, with the nodes that it hit. Checkers
do not know its effect, so they draw no conclusions from what happens while it lasts.

`--nemesis=module:KIND` also takes a simple `FaultKind`, so the file of a built-in kind works outside the
package. Its history is read without that module, and records the kind's effects as `acts_like`.
"""

from __future__ import annotations

import asyncio
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

from splitbrain.harness import registry
from splitbrain.harness.faults.kinds import KINDS, FaultId, FaultKind
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.survival import find_unknown_kind_error
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment
from splitbrain.harness.test import Nemesis as FaultInjector
from splitbrain.harness.worlds import Cluster
from splitbrain.nemesis import effects
from splitbrain.nemesis import targets as nodes_of
from splitbrain.nemesis.factory import Factory, build_offer
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList
from splitbrain.nemesis.simple import build_simple_offer


class Nemesis(ABC):
    """The base class of a user's own kind of fault. Each run creates one instance."""

    targets: Sequence[str] = nodes_of.PROCESS_TARGETS
    """The targets that the fault hits in turn: any of leader, one, minority, majority and all."""
    needs: frozenset[str] = frozenset()
    """The capabilities that the world must have (`splitbrain.harness.worlds.CAPABILITIES`)."""
    acts_like: Sequence[str] | None = None
    """The built-in kinds whose effects the fault has, such as `["kill"]`, so that `unless` and `survives`
    apply to it. With None, only `unless` does, and only if `start` or `stop` ends a node."""

    @abstractmethod
    async def start(self, cluster: Cluster, nodes: Sequence[str]) -> object:
        """Inject the fault on these running nodes. The history records the result, if it is a JSON value."""

    @abstractmethod
    async def stop(self, cluster: Cluster, nodes: Sequence[str]) -> None:
        """Undo the fault on `nodes`, which are all the nodes on which it was injected. Some of them may be
        down. If two such faults overlap on a node, the first one starts it there, and the last one stops it.

        The harness calls this once more at the end of the run, when it heals all faults.
        """


class _UserNemesisAdapter:
    """Adapts a user's `Nemesis` to the harness's interface, `harness.test.Nemesis`."""

    def __init__(self, own: Nemesis, name: str) -> None:
        self.fs = frozenset({f"start-{name}", f"stop-{name}"})
        self._own = own

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        instances = environment.active.get_shared(_Instances)
        own, lock = instances.setdefault(effects.identify(operation).kind, (self._own, asyncio.Lock()))
        async with lock:
            call = self._call(own, environment, operation)
            return await _record_effects(call, environment, operation, own.acts_like)

    async def _call(self, own: Nemesis, environment: Environment, operation: Operation) -> Any:
        cluster, fault = environment.cluster, effects.identify(operation)
        victims = environment.active.get_shared(effects.Victims)
        if operation.f.startswith("stop-"):
            freed = victims.remove(fault)
            nodes = [node for node in cluster.nodes if node in freed]
            await own.stop(cluster, nodes)
            return {"nodes": nodes}
        nodes, note = await nodes_of.choose_nodes(environment, operation.value)
        new = victims.add(fault, nodes)
        told = await own.start(cluster, new) if new or not nodes else None
        fields = {} if told is None else {"told": told}
        return {"target": nodes_of.get_target_name(operation.value), "nodes": nodes, **note, **fields}


class _UserKindAdapter:
    """Adds to the nemesis of a user's `FaultKind` what the judge needs to know about its faults."""

    def __init__(self, nemesis: FaultInjector, kind: FaultKind) -> None:
        self.fs = nemesis.fs
        self._nemesis, self._acts_like = nemesis, _list_similar_kinds(kind) or None

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        call = self._nemesis.invoke(environment, operation)
        return await _record_effects(call, environment, operation, self._acts_like)


def _list_similar_kinds(kind: FaultKind) -> list[str]:
    """Return the built-in kinds that together have the effects of a user's kind."""
    ends = kind.kills or kind.restarts != "never"
    is_similar = {
        "partition": kind.cuts,
        "network": kind.degrades_links,
        "pause": kind.pauses,
        "terminate": ends and kind.is_graceful,
        "kill": ends and not kind.is_graceful,
        "power": kind.loses_unsynced,
        "clock": kind.skews_clocks,
        "broken-disk": kind.damages_disk,
    }
    return [name for name, holds in is_similar.items() if holds]


async def _record_effects(
    call: Awaitable[Any], environment: Environment, operation: Operation, acts_like: Sequence[str] | None
) -> Any:
    """Await a start or a stop. Add to a stop's value the declared effects, and the nodes that were ended."""
    cluster, fault = environment.cluster, effects.identify(operation)
    ended_by, exits = environment.active.get_shared(_EndedNodes), len(cluster.exits)
    value = await call
    ended = _find_ended_nodes(cluster, exits)
    if ended and isinstance(value, dict) and "terminate" in (acts_like or ()):
        value = {**value, "exits": {one.node: one.status for one in cluster.exits[exits:] if one.expected}}
    if operation.f.startswith("start-"):
        ended_by.setdefault(fault, set()).update(ended)
        return value
    at_start = map(ended_by.pop, [*filter(fault.heals, ended_by)])
    declared = {} if acts_like is None else {"acts_like": [*acts_like]}
    return {**value, "ended_nodes": sorted(ended.union(*at_start)), **declared}


class _Instances(dict[str, tuple[Nemesis, asyncio.Lock]]):
    """The instance of each user's class that performs all its faults in a run, one call at a time."""


class _EndedNodes(dict[FaultId, set[str]]):
    """For each active fault of a user's, the nodes that its `start` has ended."""


def _find_ended_nodes(cluster: Cluster, earlier_exits: int) -> set[str]:
    return {one.node for one in cluster.exits[earlier_exits:] if one.expected}


def load_user_nemesis_factory(name: str) -> Factory:
    """Return the factory for a user's `Nemesis` or `FaultKind`, given as "module:Class".

    Raises NemesisError if the class cannot be found.
    """
    try:
        found: object = registry.import_class("nemesis", name, search_here=True)
        if isinstance(found, FaultKind):
            if found.inject is None:
                raise NemesisError(f"{name}: a FaultKind needs `inject`, the function that starts the fault")
            return partial(_build_offer_of_user_kind, replace(found, name=_choose_name(found.name)))
        own: Nemesis = registry.instantiate_class_by_name("nemesis", name, {}, Nemesis)
    except registry.UnknownName as error:
        raise NemesisError(str(error)) from error
    if mistake := find_unknown_kind_error(own.acts_like or ()):
        raise NemesisError(f"{name}: acts_like: {mistake}")
    kind = _choose_name(re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", name.rpartition(":")[2]).lower())

    def build(options: NemesisOptions, random: Random) -> Offer:
        return build_offer(
            TargetList(kind, options.select(list(own.targets))),
            capabilities=frozenset(own.needs),
            nemesis=_UserNemesisAdapter(own, kind),
            colour="#525252",
        )

    return build


def _choose_name(wanted: str) -> str:
    """Return a name for the history that checkers cannot take for that of a built-in fault."""
    return f"own-{wanted}" if wanted in KINDS else wanted


def _build_offer_of_user_kind(kind: FaultKind, options: NemesisOptions, random: Random) -> Offer:
    offer = build_simple_offer(kind, options, random)
    return offer.with_package(
        nemesis=_UserKindAdapter(offer.package.nemesis, kind), safety_only=kind.safety_only
    )
