"""`goroutine` holds single goroutines of a Go program at the entries of functions, while the others go on.

Go's scheduler may cause the same delays, so a correct program tolerates them. They widen the windows of
races. Unless the user names functions, each fault takes some of those that the nodes have reached. Each gets
its turn, however rarely it runs.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds import GOROUTINE
from splitbrain.harness.faults.places import note_places
from splitbrain.harness.generator import Operation
from splitbrain.harness.support.durations import convert_to_seconds
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError, make_unsupported_error
from splitbrain.harness.worlds.capabilities import GOROUTINE_HOLD
from splitbrain.harness.worlds.cluster import GoroutineHoldingCluster
from splitbrain.nemesis import targets
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList, UnknownTarget
from splitbrain.nemesis.values import HELD_FUNCTIONS_MAX, GoroutineFaultValue

_HOLD_SECONDS = (0.005, 0.02, 0.02, 0.08, 0.08, 0.5)
_ROUND_SECONDS, _DRAWN_MAX = 8.0, 128
"""A fault draws as many functions as can be held one after another in this time, up to the maximum."""


class GoroutineNemesis:
    """The nemesis that holds goroutines. Each run needs its own instance.

    The value of its start operation is a target, or a `nemesis.values.GoroutineFaultValue`.
    """

    fs = frozenset({GOROUTINE.start_operation_name, GOROUTINE.stop_operation_name})

    def __init__(self, words: Sequence[str], holds: Sequence[float]) -> None:
        """Hold at the functions whose names end in `words`, or else at drawn ones, for one of `holds`."""
        self._words, self._holds = words, holds
        self._victims: list[str] = []
        self._has_begun = False
        self._turns: Counter[str] = Counter()
        self._noted: defaultdict[str, set[str]] = defaultdict(set)

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if not isinstance(cluster, GoroutineHoldingCluster):
            raise make_unsupported_error(cluster, GOROUTINE_HOLD)
        if operation.f == GOROUTINE.stop_operation_name:
            return await self._stop(environment, cluster)
        everywhere = environment.cluster.nodes
        refusals = {node: await cluster.explain_why_holds_fail(node) for node in everywhere}
        if all(refusals.values()):
            raise InjectionError(
                f"no goroutine can be held: {refusals[everywhere[0]]}; "
                "--nemesis=syscall:hold holds the threads of any program"
            )
        # What runs only during the set-up is forgotten, so that later faults do not wait for it.
        surveys = [cluster.list_reached_functions(node, forget=not self._has_begun) for node in everywhere]
        reached = {name for names in await asyncio.gather(*surveys) for name in names}
        self._has_begun = True
        nodes, note = await targets.choose_nodes(environment, operation.value)
        gaps = [f"on {node}, {refusals[node]}" for node in nodes if refusals[node]]
        if isinstance(operation.value, Mapping):
            given = msgspec.convert(operation.value, GoroutineFaultValue)
            functions, hold = given.functions, given.hold
        else:
            hold = environment.random.choice(self._holds)
            functions, unknown = await self._find_named(cluster, everywhere)
            gaps += [f"no goroutine can be held at {word}" for word in unknown]
            functions = functions or self._draw(reached, hold, environment.random)
        self._victims += [node for node in nodes if node not in self._victims]
        await asyncio.gather(*(cluster.hold_goroutines(node, functions, hold) for node in nodes))
        if gaps:
            note["unverified"] = "; ".join(gaps)
        where = functions[0] if len(functions) == 1 else f"{len(functions)} functions"
        return {
            "target": targets.get_target_name(operation.value),
            "nodes": nodes,
            "step": f"held for up to {hold:g} s at {where}",
            "hold": hold,
            "functions": functions,
            **note,
        }

    async def _find_named(
        self, cluster: GoroutineHoldingCluster, nodes: Sequence[str]
    ) -> tuple[list[str], list[str]]:
        """Return the full names of the user's functions, and the words that match none."""
        functions, unknown = set[str](), []
        for word in self._words:
            found = await asyncio.gather(*(cluster.find_functions(node, word) for node in nodes))
            functions.update(*found)
            if not any(found):
                unknown.append(word)
        if unknown and not functions:
            raise InjectionError(
                f"no goroutine can be held at {unknown[0]}: the program has no such function, or it is "
                "inlined, a closure, a small leaf or in the standard library; name one of its callers"
            )
        if len(functions) > HELD_FUNCTIONS_MAX:
            raise InjectionError(f"{len(functions)} functions match; name at most {HELD_FUNCTIONS_MAX}")
        return sorted(functions), unknown

    def _draw(self, reached: set[str], hold: float, random: Random) -> list[str]:
        candidates = sorted(reached or self._turns)
        random.shuffle(candidates)
        candidates.sort(key=lambda name: self._turns[name])
        drawn = candidates[: max(1, min(_DRAWN_MAX, int(_ROUND_SECONDS / hold)))]
        self._turns.update(drawn)
        return drawn

    async def _stop(self, environment: Environment, cluster: GoroutineHoldingCluster) -> dict[str, Any]:
        victims, self._victims = self._victims, []
        outcomes = await asyncio.gather(*map(cluster.release_goroutines, victims))
        fired = {node: outcome for node, outcome in zip(victims, outcomes, strict=True) if outcome}
        for node in environment.cluster.nodes if self._has_begun else ():
            new = {*await cluster.list_reached_functions(node)} - self._noted[node]
            self._noted[node] |= new
            note_places(
                environment.cluster.get_log_path(node),
                reached=[f"function:{name}" for name in new],
                hit=[f"function:{name}" for name in fired.get(node, {}).get("functions", ())],
            )
        return {"fired": fired, "missed": [node for node in victims if node not in fired]}


def build_goroutine_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for holds of goroutines.

    Each of `options.words` is a victim ("leader"), a function ("WAL.Save") or the length of a hold ("80ms").
    Raises UnknownTarget for any other word.
    """
    roles = targets.filter_targets_by_cluster_size(options.node_count, *targets.PROCESS_TARGETS)
    victims, holds = [], []
    functions = options.place.split("|") if options.place else []
    for word in (word for item in options.words for word in item.split(":")):
        if word in roles or word in options.nodes:
            victims.append(word)
        elif seconds := convert_to_seconds(word):
            holds.append(seconds)
        elif re.search(r"[^.]\.[^\d.]", word):
            functions.append(word)
        else:
            raise UnknownTarget(
                f"no target {word!r}; there are {', '.join(roles)}, a function such as main.apply or "
                "Log.Save, and a hold's length such as 80ms"
            )
    return build_offer(
        TargetList(GOROUTINE.name, options.with_words(*victims).select(roles)),
        capabilities=frozenset({GOROUTINE_HOLD}),
        nemesis=GoroutineNemesis(functions, holds or _HOLD_SECONDS),
        colour="#35978f",
    )
