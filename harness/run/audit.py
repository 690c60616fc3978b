"""Checks from outside that each fault took effect as its completion records it.

Checkers reason from the recorded faults, so a fault that differs from its record makes every verdict
worthless. After each start and stop the audit checks:

- links: no probe crosses a cut link, and one crosses every other link between running nodes;
- loss and latency: not all probes cross the shaped links in time;
- holds: no probe crosses a held link;
- processes: killed nodes do not run, paused nodes stand still, and resumed and restarted nodes run;
- clocks: a clock that jumped reads closer to its new time than to the right one. (The simulator checks its
  clocks exactly as it sets them, including that the monotonic clock does not jump.)

A check fails only on evidence that a slow machine cannot produce. What a world cannot probe is reported as
unverified.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection, Mapping, Set
from itertools import permutations
from random import Random
from typing import Any

from splitbrain.harness.faults import values
from splitbrain.harness.faults.kinds import KINDS, NETWORK, FaultKind, get_fault_kind
from splitbrain.harness.faults.timeline import is_fault_start, parse_fault_name, parse_links
from splitbrain.harness.worlds import (
    Cluster,
    FaultVerifyingCluster,
    InjectionError,
    Link,
)
from splitbrain.harness.worlds.cluster import PacketCountingCluster

LINKS_MAX = 210
"""The maximum number of links to probe: all links of 15 nodes. A larger cluster is sampled, because more
probes would overflow the kernel's neighbour table."""
ARRIVAL_SECONDS = 5.0
"""How long probes are resent on a link that should be open."""
FIRST_ARRIVAL_SECONDS = 1.0
"""How long probes are resent before the first fault, when a silent link only means a firewall."""
PROBES_MAX = 200
"""The maximum number of probes on one link. A socket's default buffer holds little more."""
JUMP_SECONDS_MIN = 3.0
"""The smallest clock jump that is verified. A host's own error could hide a smaller one."""
_FALSE_ALARM = 1e-9
"""The highest accepted probability that a lossy link passes every probe."""
_RETRY_SECONDS = 0.02
_COUNT_SECONDS = 2.0
"""How long the count of a cut's packets may delay its heal."""


class FaultVerifier:
    """A check on the nemesis. It confirms that each fault really took effect, and was really undone."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._probed = cluster if isinstance(cluster, FaultVerifyingCluster) else None
        self._links: frozenset[Link] = frozenset()
        """The links that passed a probe before the first fault. No others can be checked."""
        self._unverified = "this world cannot probe links"
        self._cut: frozenset[Link] = frozenset()
        self._degrading: set[str] = set()
        """The lasting kinds of fault under which any link may lose a probe."""
        self._crashing: set[str] = set()
        """The lasting kinds of fault that may end any process, even one that has just started."""
        self._checks = 0

    async def record_working_links(self) -> None:
        """Send test packets over the links between nodes, and remember which links deliver them.

        Only those links can be verified later. Call it before the first network fault.
        """
        if self._probed is None:
            return
        links = list(permutations(self._cluster.nodes, 2))
        sample = set(Random(0).sample(links, min(len(links), LINKS_MAX)))
        try:
            self._links = frozenset(await self._probe_links(sample, sample, FIRST_ARRIVAL_SECONDS))
        except InjectionError as error:
            self._unverified = f"the nodes cannot probe links: {error}"
            return
        silent = sample - self._links
        self._unverified = (
            f"UDP probes did not cross {_describe_links(silent)} before any fault" if silent else ""
        )

    async def verify_fault(self, f: str, value: Mapping[str, Any]) -> str:
        """Verify that the nemesis operation `f`, such as "start-partition", had the effect that `value`
        describes.

        Raises InjectionError if it did not. Returns a note on what could not be verified, or "".
        """
        starts = is_fault_start(f)
        kind = get_fault_kind(parse_fault_name(f), value if starts else None)
        if starts and kind.restarts == "while it lasts":
            self._crashing.add(kind.name)
        if starts and kind.degrades_links:
            self._degrading.add(kind.name)
        elif not starts:
            self._degrading.discard(kind.name)
            self._crashing.discard(kind.name)
        if kind.name not in KINDS:
            return ""
        await self._verify_process_states(kind, starts, value.get("nodes", ()))
        await self._verify_clocks(value.get("clocks", {}))
        if starts and value.get("held"):
            await self._verify_held_links(value)
        if not kind.affects_only_links:
            return self._unverified if kind.degrades_links else ""
        if kind.cuts:
            self._cut = parse_links(value, "cut") or frozenset()
        await self._verify_cut_links()
        if kind is NETWORK and starts:
            await self._verify_traffic_shaping(value)
        return self._unverified if starts else ""

    async def count_dropped_packets(self, f: str) -> int | None:
        """Return how many of the system's packets were dropped by the cut that the operation `f` will end.

        Return None if it ends no cut, or if the world cannot count.
        """
        ends_cut = self._cut and get_fault_kind(parse_fault_name(f)).cuts
        if not (ends_cut and isinstance(self._cluster, PacketCountingCluster)):
            return None
        try:
            async with asyncio.timeout(_COUNT_SECONDS):
                return await self._cluster.count_dropped_packets()
        except (InjectionError, TimeoutError):
            return None  # the heal must still be tried, and reports a broken world

    async def _verify_process_states(self, kind: FaultKind, starts: bool, nodes: Collection[str]) -> None:
        cluster = self._cluster
        for node in nodes:
            if kind.kills and starts and cluster.is_process_running(node):
                raise InjectionError(f"{node} is recorded as killed, but it runs")
            # A process that has crashed since its start is reported as a crash.
            has_run = cluster.is_process_running(node) or any(
                one.node == node and not one.expected for one in cluster.exits
            )
            if kind.stop_starts == "all" and not (starts or has_run or self._crashing):
                raise InjectionError(f"{node} is recorded as started, but it does not run")
            if kind.pauses and self._probed is not None:
                paused = await self._probed.is_paused(node)
                if paused is not None and paused != starts and cluster.is_process_running(node):
                    recorded, found = ("paused", "runs") if starts else ("resumed", "is paused")
                    raise InjectionError(f"{node} is recorded as {recorded}, but it {found}")

    async def _verify_clocks(self, clocks: Mapping[str, Mapping[str, float]]) -> None:
        if "clock reading" not in self._cluster.capabilities:
            return
        for node, skew in clocks.items():
            wanted = skew["offset"]
            if abs(wanted) < JUMP_SECONDS_MIN or skew.get("strobe") or skew.get("drift"):
                continue
            found = await self._cluster.read_clock(node)
            if found is not None and abs(found - wanted) > abs(found):
                raise InjectionError(
                    f"the clock of {node} is recorded as off by {wanted:g} s, but it is off by {found:.3f} s"
                )

    async def _verify_cut_links(self) -> None:
        expected = (
            set() if self._degrading else self._filter_links_between_running_nodes(self._links - self._cut)
        )
        crossed = await self._probe_links(expected | (self._links & self._cut), expected, ARRIVAL_SECONDS)
        if leaking := crossed & self._cut:
            raise InjectionError(f"a probe crossed {_describe_links(leaking)}, recorded as cut")
        if blocked := self._filter_links_between_running_nodes(expected - crossed):
            raise InjectionError(f"no probe crossed {_describe_links(blocked)}, recorded as open")

    async def _verify_held_links(self, value: Mapping[str, Any]) -> None:
        if value.get("protocol") == "tcp" or value.get("flap_seconds"):
            return
        to_nodes = {link for link in self._links if link[1] in value.get("nodes", ())}
        held = self._links & (parse_links(value, "links") or to_nodes)
        if leaking := await self._probe_links(held, set(), 0.0):
            raise InjectionError(f"a probe crossed {_describe_links(leaking)}, recorded as held")

    async def _verify_traffic_shaping(self, value: Mapping[str, Any]) -> None:
        shape = values.parse_link_shape(value)
        links = self._links & (parse_links(value, "links") or frozenset())
        if not links or shape.protocol == "tcp" or values.parse_flap_and_reset_intervals(value).flap_seconds:
            return
        assert self._probed is not None
        loop = asyncio.get_running_loop()
        needed = math.log(_FALSE_ALARM) / math.log1p(-shape.lost) if 0 < shape.lost < 1 else 1
        count = math.ceil(needed / len(links))
        loses = shape.lost > 0 and count <= PROBES_MAX
        count = count if loses else 1
        token, began = self._new_probe_token(), loop.time()
        await self._probed.send_probes(token, links, count)
        arrived = await self._probed.receive_probes(token)
        if loses and all(arrived.get(link, 0) >= count for link in links) and not shape.twice:
            raise InjectionError(
                f"all {count * len(links)} probes crossed links recorded as losing {shape.lost:.0%}"
            )
        # The simulator's probes take no time.
        if arrived and 0 < (loop.time() - began) * 1000 < shape.latency_ms / 2:
            raise InjectionError(
                f"a probe crossed {_describe_links(arrived.keys())} sooner than its {shape.latency_ms:g} ms"
            )

    async def _probe_links(self, links: Set[Link], expected: Set[Link], seconds: float) -> set[Link]:
        """Send test packets over `links`, and return the links that delivered one.

        Retry for up to `seconds`, until all `expected` links between running nodes have delivered.
        """
        crossed: set[Link] = set()
        if not links:
            return crossed
        assert self._probed is not None
        loop = asyncio.get_running_loop()
        token, deadline = self._new_probe_token(), loop.time() + seconds
        while True:
            is_last = loop.time() >= deadline
            await self._probed.send_probes(token, links - crossed, 1)
            crossed.update(await self._probed.receive_probes(token))
            if is_last or not self._filter_links_between_running_nodes(expected - crossed):
                return crossed
            await asyncio.sleep(_RETRY_SECONDS)

    def _filter_links_between_running_nodes(self, links: Set[Link]) -> set[Link]:
        """Return those of `links` whose two nodes are both running.

        The other links cannot be tested, because a node without power neither sends nor receives.
        """
        return {link for link in links if all(map(self._cluster.is_process_running, link))}

    def _new_probe_token(self) -> str:
        self._checks += 1
        return str(self._checks)


def _describe_links(links: Collection[Link]) -> str:
    sender, receiver = min(links)
    more = f" and {len(links) - 1} more" if len(links) > 1 else ""
    return f"the link from {sender} to {receiver}{more}"
