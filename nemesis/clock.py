"""`clock`: makes the nodes' clocks wrong.

In the simulator, a node's wall clock jumps and its monotonic clock runs fast or slow. On a real node, each
fault is a jump, a drift, or a strobe (rapid jumps back and forth). The offset is measured once a second from
outside, in an operation called `check-offsets` as in Jepsen.

`clock:constant` sets all clocks apart until the run ends, as in a cluster without time synchronization. Its
start records `"constant": true`, and no stop undoes it, because that would be a jump back.

The heal of any other clock that is ahead is such a jump. On real nodes the stop records it as `set_back`, in
seconds by node, so that the system is not blamed for waiting it out (`harness.run.aftermath`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from random import Random
from typing import Any

from splitbrain.harness.active_faults import Effect, TimedSkew
from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.faults.operations import CHECK_OFFSETS
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError, Skew
from splitbrain.harness.worlds.instants import VirtualTimeLoop
from splitbrain.nemesis import effects, targets
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.offers import CONSTANT, NemesisOptions, Offer, TargetList, UnknownTarget

RATES = (0.85, 1.15)
"""The range of a clock's speed. It stays within what a leader's lease tolerates: half a heartbeat timeout."""

OFFSETS = (0.1, 3.0, 3600.0, -0.1, -3.0, -3600.0)
"""The offsets of a wall clock, in seconds."""

DRIFTS = (0.5, 0.05, -0.05, -0.5)
"""The seconds that a drifting clock gains each second."""

PERIODS = (0.001, 0.03, 1.0)
"""Seconds between two jumps of a strobe."""

KINDS = {"jump": "clock offset", "drift": "clock drift", "strobe": "clock strobe"}
"""The capability that a world needs for each kind of clock fault on real nodes."""

SPACING_SECONDS = 60.0
"""The least difference between two clocks under `clock:constant`. It exceeds most timeouts."""

_TARGETS = ("one", "majority", "all")


class ClockNemesis:
    """The nemesis for clock faults.

    `start-clock` skews the target's clocks. Its value is a target, or [target, one of `KINDS`]. `stop-clock`
    undoes that, unless it is constant. `check-offsets` measures every clock that was ever skewed.
    """

    fs = frozenset({"start-clock", "stop-clock", CHECK_OFFSETS})

    def __init__(self, given: Skew | None = None) -> None:
        self._given = given
        """The skew of every fault. If None, each node draws its own."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster, fault = environment.cluster, effects.identify(operation)
        if operation.f == CHECK_OFFSETS:
            return {"offsets": await self._measure_clock_offsets(environment)}
        if operation.f == "stop-clock":
            return await self._heal_clocks(environment, fault)
        note: dict[str, Any] = {}
        if isinstance(operation.value, Mapping):
            skews = {node: Skew(**clock) for node, clock in operation.value["clocks"].items()}
            note = {CONSTANT: True} if operation.value.get(CONSTANT) else {}
        elif operation.value == CONSTANT:
            # No clock is behind, because a program that waits until a time of day would then spin.
            nodes = [*targets.list_candidates(environment)]
            order = environment.random.sample(nodes, max(1, min(len(nodes), len(cluster.nodes) - 1)))
            skews = {node: Skew(rank * SPACING_SECONDS) for rank, node in enumerate(order, 1)}
            note = {CONSTANT: True}
        else:
            target, kind = (operation.value, None) if isinstance(operation.value, str) else operation.value
            nodes, note = await targets.choose_nodes(environment, target)
            skews = {
                node: self._given or _draw_skew(environment.random, kind, cluster.capabilities)
                for node in nodes
            }
        environment.active.get_shared(_SkewedNodes).update(skews)
        now = asyncio.get_running_loop().time()
        await effects.add_effect(
            environment,
            FaultId(f"{CONSTANT} {fault.kind}", fault.key) if CONSTANT in note else fault,  # no stop names it
            Effect(clocks={node: TimedSkew(skew, now) for node, skew in skews.items()}),
        )
        return {"clocks": {node: _convert_skew_to_dict(skew) for node, skew in skews.items()}, **note}

    async def _heal_clocks(self, environment: Environment, stop: FaultId) -> dict[str, Any]:
        loop, set_back = asyncio.get_running_loop(), {}
        for node, timed in (await effects.heal(environment, stop)).clocks.items():
            if (ahead := timed.compute_offset(loop.time()) + max(0.0, timed.skew.strobe)) > 0:
                set_back[node] = round(ahead, 3)
        # Simulated programs have only monotonic timers.
        return {"set_back": set_back} if set_back and not isinstance(loop, VirtualTimeLoop) else {}

    async def _measure_clock_offsets(self, environment: Environment) -> dict[str, float]:
        """Return the offset in seconds of each clock that was skewed, except on dead and paused nodes."""
        found = {}
        for node in environment.cluster.nodes:
            if node in environment.active.get_shared(_SkewedNodes):
                with suppress(InjectionError):  # the node's host is lost, which the run reports
                    offset = await environment.cluster.read_clock(node)
                    if offset is not None:
                        found[node] = round(offset, 6)
        return found


class _SkewedNodes(set[str]):
    """The nodes whose clocks were ever skewed in a run."""


def _draw_skew(random: Random, kind: str | None, capabilities: frozenset[str]) -> Skew:
    match kind:
        case "jump":
            return Skew(random.choice(OFFSETS))
        case "drift":
            return Skew(drift=random.choice(DRIFTS))
        case "strobe":
            return Skew(strobe=random.choice(OFFSETS), period=random.choice(PERIODS))
    offset, rate = random.choice(OFFSETS), round(random.uniform(*RATES), 3)
    return Skew(
        offset if "clock offset" in capabilities else 0.0, rate=rate if "clock rate" in capabilities else 1.0
    )


def _convert_skew_to_dict(skew: Skew) -> dict[str, float]:
    """Convert a clock skew to a dict for the history. It has `offset`, `rate`, and any other field that is
    not zero."""
    return {name: value for name, value in asdict(skew).items() if value or name in ("offset", "rate")}


def build_clock_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for clock faults."""
    capabilities = options.capabilities
    kinds = [kind for kind, capability in KINDS.items() if capability in capabilities]
    given = None
    if options.amount:
        try:
            given, kinds = Skew(options.amount), ["jump"]
        except ValueError as error:
            raise UnknownTarget(f"by: the {error}") from None
    specifications: Sequence[Any] = [[target, kind] for kind in kinds for target in _TARGETS]
    if "clock rate" in capabilities and not KINDS.keys() & set(options.words):
        specifications = _TARGETS
    reading = CHECK_OFFSETS if "clock reading" in capabilities else ""
    needs_offset = given or CONSTANT in options.words or not (kinds or "clock rate" in capabilities)
    if CONSTANT not in options.words:
        offered = TargetList("clock", options.select(specifications or _TARGETS), reading=reading)
    elif len(options.words) == 1:
        offered = TargetList("clock", [CONSTANT], form="constant", reading=reading)
    else:
        raise UnknownTarget(f"{CONSTANT} sets all clocks apart all the time: name no other target")
    return build_offer(
        offered,
        capabilities=frozenset({"clock offset"} if needs_offset else ()),
        nemesis=ClockNemesis(given),
        colour="#386cb0",
    )
