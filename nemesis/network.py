"""`network`: loses, delays, holds, corrupts or throttles packets, and resets connections.

    --nemesis=network                       mixtures, and each of `KINDS` that the world supports
    --nemesis=network:corruption            one of `KINDS`
    --nemesis=network:one                   mixtures on the links of one node
    --nemesis=network:lost=0.2+links=pair   any fields of `harness.worlds.Shape`, and the links

Partitions are separate (`nemesis.partition`), because the checkers know exactly which links they cut.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from itertools import permutations
from random import Random
from typing import Any

from splitbrain.harness.errors import describe_exception
from splitbrain.harness.faults.kinds import FaultId
from splitbrain.harness.faults.kinds.links import SHAPED
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.generator import Operation
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError, Link, Shape
from splitbrain.harness.worlds.cluster import ClientTrackingCluster, ShapedPacketCountingCluster
from splitbrain.nemesis import effects, targets, values
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.link_parameters import parse_link_parameters
from splitbrain.nemesis.messages import LinkMessageHolder
from splitbrain.nemesis.offers import (
    SEVERAL_DATACENTERS,
    NemesisOptions,
    Offer,
    TargetList,
    UnknownTarget,
    select_targets,
)

SLOW_LINKS = {"links": "all", "latency_ms": 100.0}
SLOW_WAN = {"links": "between", "latency_ms": 200.0, "lost": 0.02}

KINDS: Mapping[str, Mapping[str, Any]] = {
    "loss": {"links": "all", "lost": 0.2},
    "duplication": {"links": "all", "twice": 0.2},
    "reordering": {"links": "all", "late": 0.2, "delay_ms_max": 50.0},
    "corruption": {"links": "all", "corrupted": 0.2},
    "latency": SLOW_LINKS,
    "jitter": {"links": "all", "jitter_ms": 100.0},
    "rate": {"links": "one", "rate_kbit": 1000.0},
    "asymmetry": {"links": "to-one", "latency_ms": 200.0, "rate_kbit": 1000.0},
    "udp": {"links": "one", "lost": 1.0, "protocol": "udp"},
    "tcp": {"links": "one", "lost": 1.0, "protocol": "tcp"},
    "flapping": {"links": "one", "lost": 1.0, "flap_seconds": 0.5},
    "resets": {"links": "all", "reset_seconds": 3.0},
    "held": {"links": "to-one", "held": True},
}
"""The specification of each named network fault."""


class NetworkNemesis:
    """The nemesis for network faults, such as packet loss and delay.

    The value of `start-network` is a specification such as {"links": "all", "lost": 0.1}. `links` is "all",
    "one" (all links of a random node), "leader", "to-one" or "from-one" (one direction), "pair" (both
    directions between two nodes), "half" (a random half of the directed links), "between" (datacenters), or a
    list of [sender, receiver]. "flap_seconds" turns the fault on and off at that interval, and
    "reset_seconds" resets connections at that interval. The other fields are those of `harness.worlds.Shape`.
    If the fault holds messages back, they are later released in a random order (`nemesis.messages`).
    """

    fs = frozenset({"start-network", "stop-network"})

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        fault, faults = effects.identify(operation), environment.active.get_shared(_NetworkFaults)
        if operation.f == "stop-network":
            return await faults.stop(environment, fault)
        if fault in faults.running:  # this start takes its place
            await faults.running.pop(fault).end(environment)
        links, note = await _resolve_links(environment, operation.value["links"])
        await faults.count_shaped_packets(environment)  # earlier packets are not this fault's
        faults.running[fault] = running = _RunningFault(fault)
        await running.begin(environment, links, operation.value)
        if not running.needs_packets:
            note["reset"] = running.resets
        return {**operation.value, "links": links, **note}


class _NetworkFaults:
    """The active network faults of a run."""

    def __init__(self) -> None:
        self.running: dict[FaultId, _RunningFault] = {}

    async def stop(self, environment: Environment, stop: FaultId) -> dict[str, Any]:
        """Heal the faults that `stop` names, and return the value of its completion."""
        ended = {fault: one for fault, one in self.running.items() if stop.heals(fault)}
        for one in ended.values():
            await one.end(environment)
        await effects.heal(environment, stop)
        if ended:
            await self.count_shaped_packets(environment)
        for fault in ended:
            del self.running[fault]
        if ended and all(one.has_missed_clients(environment) for one in ended.values()):
            return {SHAPED: 0}
        if counts := [count for one in ended.values() if one.needs_packets for count in one.packet_counts]:
            return {SHAPED: sum(filter(None, counts)) or (None if None in counts else 0)}
        resets = sum(one.resets for one in ended.values())
        return {"reset": resets} if resets else {}

    async def count_shaped_packets(self, environment: Environment) -> None:
        """Credit each running fault with the packets since the last count. The world has one counter."""
        if isinstance(environment.cluster, ShapedPacketCountingCluster):
            running = [*self.running.values()]
            count = await environment.cluster.take_shaped_packet_count()
            for one in running:
                one.packet_counts.append(count)


class _RunningFault:
    """One network fault, with the background tasks that flap its links and reset their connections."""

    def __init__(self, fault: FaultId) -> None:
        self.resets = 0
        self.needs_packets = True
        """Whether the fault has no effect unless it meets a packet."""
        self.packet_counts: list[int | None] = []
        self._fault = fault
        self._hits_only_client = False
        self._repeating: list[asyncio.Task[None]] = []
        self._hold = LinkMessageHolder(fault)

    async def begin(self, environment: Environment, links: Sequence[Link], value: Mapping[str, Any]) -> None:
        set_shapes = partial(effects.set_shapes, environment, self._fault)
        shape, repeats = values.parse_link_shape(value), values.parse_flap_and_reset_intervals(value)
        is_plain_hold = shape == Shape(held=True) and not repeats.flap_seconds
        shaped = {} if is_plain_hold or shape == Shape() else dict.fromkeys(links, shape)
        self.needs_packets = not repeats.reset_seconds
        self._hits_only_client = bool(links) and all(CLIENT_END in link for link in links)
        await set_shapes(shaped)
        if is_plain_hold:
            await self._hold.start(environment, links)
        if repeats.flap_seconds:
            self._repeat_in_background(
                repeats.flap_seconds, _make_link_flapping_callback(set_shapes, {}, shaped)
            )
        if repeats.reset_seconds:
            await self._reset_connections(environment, links)
            self._repeat_in_background(
                repeats.reset_seconds, lambda: self._reset_connections(environment, links)
            )

    async def end(self, environment: Environment) -> None:
        """Cancel the background tasks, and release held messages. Raises InjectionError if a task failed."""
        repeating, self._repeating = self._repeating, []
        async with environment.active.links_lock:  # no task is cancelled while it changes the links
            for task in repeating:
                task.cancel()
        for error in await asyncio.gather(*repeating, return_exceptions=True):
            if isinstance(error, Exception):
                why = str(error) if isinstance(error, InjectionError) else describe_exception(error)
                raise InjectionError(f"repeating the network fault failed: {why}")
        await self._hold.release(environment)

    def has_missed_clients(self, environment: Environment) -> bool:
        """Return whether the fault is only on the client's links, and no client has used those."""
        cluster = environment.cluster
        are_unused = isinstance(cluster, ClientTrackingCluster) and not cluster.has_used_client_links()
        return self._hits_only_client and are_unused

    async def _reset_connections(self, environment: Environment, links: Sequence[Link]) -> None:
        self.resets += await environment.cluster.reset_tcp_connections(links)

    def _repeat_in_background(self, seconds: float, action: Callable[[], Awaitable[None]]) -> None:
        async def repeat_forever() -> None:
            while True:
                await asyncio.sleep(seconds)
                await action()

        self._repeating.append(asyncio.get_running_loop().create_task(repeat_forever()))


def _make_link_flapping_callback(
    shape: Callable[[Any], Awaitable[None]], *shapes: Mapping[Link, Shape]
) -> Callable[[], Awaitable[None]]:
    """Return an async function that switches the network to its next state on each call, to make links flap.

    `shapes` are the states, which repeat in a cycle. Each maps links to their loss, delay and other
    properties. `shape` is the function that applies a state to the network.
    """
    count = 0

    async def apply_next_link_shapes() -> None:
        nonlocal count
        await shape(shapes[count % len(shapes)])
        count += 1

    return apply_next_link_shapes


async def _resolve_links(environment: Environment, specification: Any) -> tuple[list[Link], dict[str, Any]]:
    """Convert a specification of links, such as "leader" or "half", to (sender, receiver) pairs. Also return
    extra fields to record in the history."""
    nodes, random = targets.list_link_ends(environment), environment.random
    everything = list(permutations(nodes, 2))
    if isinstance(specification, str) and not everything:
        return [], {"note": targets.NO_LINK}
    match specification:
        case "all":
            return everything, {}
        case "one":
            one = targets.choose_node_preferring_running(environment)
            return [link for link in everything if one in link], {}
        case "leader":
            leader, note = await targets.choose_leader(environment)
            return [link for link in everything if leader in link], note
        case "to-one" | "from-one":
            one, end = targets.choose_node_preferring_running(environment), specification == "to-one"
            return [link for link in everything if link[end] == one], {}
        case "pair":
            pair = random.sample(nodes, 2)
            return [link for link in everything if {*link} == {*pair}], {}
        case "between":
            where = environment.options.get_datacenter_of
            return [
                (sender, receiver) for sender, receiver in everything if where(sender) != where(receiver)
            ], {}
        case "half":
            return sorted(random.sample(everything, len(everything) // 2)), {}
    return [(sender, receiver) for sender, receiver in specification], {}


def build_network_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for network faults.

    In a run with short reigns, other nemeses depose each leader soon after its election. The only
    network fault is then a constant delay, so that a leader still has unfinished work when it is deposed. The
    delay is the same on all links, which keeps a failing scenario simple to shrink.
    """
    capabilities = options.capabilities
    mixtures = [
        {"links": "all", "lost": 0.05, "late": 0.1, "twice": 0.02},
        {"links": "half", "lost": 0.3, "late": 0.2, "delay_ms_max": 300.0},
        {"links": "one", "lost": 0.5, "twice": 0.1, "late": 0.2},
        SLOW_LINKS,
        *([SLOW_WAN] if SEVERAL_DATACENTERS in capabilities else []),
    ]
    kinds = [{"target": name, **specification} for name, specification in KINDS.items()]
    kinds += [_parse_network_fault_spec(name) for name in options.words if "=" in name]
    # The simulator draws only the mixtures, so that its seeds keep their meaning.
    everything = [*mixtures, *(kinds if options.words or "jitter" in capabilities else [])]
    offered = select_targets(everything, options.words)
    possible = [
        kept
        for specification in offered
        if (kept := _remove_unsupported_effects(specification, capabilities))
    ]
    return build_offer(
        TargetList(
            "network",
            options.without_words().select(possible or offered),
            beside_short_reigns=SLOW_LINKS if "delay" in capabilities else None,
        ),
        capabilities=frozenset()
        if possible
        else frozenset[str]().union(
            *(values.find_required_capabilities(specification) for specification in offered)
        ),
        nemesis=NetworkNemesis(),
        colour="#1b9e77",
    )


def _remove_unsupported_effects(
    specification: Mapping[str, Any], capabilities: frozenset[str]
) -> Mapping[str, Any] | None:
    """Remove from a network fault's specification the effects, such as packet loss, that cannot be injected.

    `capabilities` has the available capabilities. Return the reduced specification, or None if no effect
    remains. A specification with a `target` field is never reduced: if any of its effects is unsupported, the
    result is None.
    """
    if "target" in specification:
        return specification if values.find_required_capabilities(specification) <= capabilities else None
    kept = {
        name: value
        for name, value in specification.items()
        if values.find_required_capabilities({"links": "all", name: value}) <= capabilities
    }
    return kept if len(kept) > 1 else None


def _parse_network_fault_spec(text: str) -> dict[str, Any]:
    """Parse a user's description of a network fault, such as "lost=0.2+links=one". Raises UnknownTarget if it
    is invalid."""
    try:
        return {"target": text, **parse_link_parameters(text)}
    except ValueError as error:
        raise UnknownTarget(f"{text}: {error}") from error
