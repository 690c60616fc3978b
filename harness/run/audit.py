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

from splitbrain.harness.active_faults import ActiveFaults
from splitbrain.harness.faults.kinds import (
    KINDS,
    ClockRecord,
    FaultId,
    FaultKind,
    FaultRecord,
    NetworkRecord,
    decode_record,
    get_fault_kind,
)
from splitbrain.harness.faults.kinds.processes import PauseRecord
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.worlds import (
    ORDINARY,
    Cluster,
    FaultVerifyingCluster,
    InjectionError,
    Link,
    Shape,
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

    def __init__(self, cluster: Cluster, active: ActiveFaults | None = None) -> None:
        """`active` tells what overlapping faults are doing, whose records have not arrived yet."""
        self._cluster = cluster
        self._active = active or ActiveFaults()
        self._probed = cluster if isinstance(cluster, FaultVerifyingCluster) else None
        self._links: frozenset[Link] = frozenset()
        """The links that passed a probe before the first fault. No others can be checked."""
        self._unverified = "this world cannot probe links"
        self._lasting: dict[FaultId, tuple[FaultKind, FaultRecord]] = {}
        """The faults that have started and not stopped, as they are recorded."""
        self._checks = 0

    @property
    def _cut(self) -> frozenset[Link]:
        return frozenset(link for kind, one in self._lasting.values() if kind.cuts for link in one.cut or ())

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

    async def verify_fault(self, f: str, value: Mapping[str, Any], key: int | str | None = None) -> str:
        """Verify that the nemesis operation `f`, such as "start-partition", had the effect that `value`
        describes. `key` is the identity of its fault.

        Raises InjectionError if it did not. Returns a note on what could not be verified, or "".
        """
        starts, fault = is_fault_start(f), FaultId(parse_fault_name(f), key)
        kind, record = get_fault_kind(fault.kind), decode_record(fault.kind, value)
        if starts:
            kind = kind.refine(record)
            self._lasting[fault] = kind, record
        else:
            self._lasting = {one: started for one, started in self._lasting.items() if not fault.heals(one)}
        if kind.name not in KINDS:
            return ""
        await self._verify_process_states(kind, starts, record.nodes or ())
        if isinstance(record, ClockRecord):
            await self._verify_clocks(record)
        if not (kind.cuts or kind.degrades_links):
            return ""
        async with self._active.links_lock:
            if isinstance(record, PauseRecord) and record.held:
                await self._verify_held_links({link for link in self._links if link[1] in record.aimed_nodes})
                return self._unverified
            if kind.affects_only_links:
                await self._verify_cut_links(record)
            displaced = (
                await self._verify_shapes(fault, record)
                if starts and isinstance(record, NetworkRecord)
                else ""
            )
        return (displaced or self._unverified) if starts else ""

    async def count_dropped_packets(self, f: str) -> int | None:
        """Return how many of the system's packets were dropped by the cut that the operation `f` will end.

        Return None if it ends no cut, or if the world cannot count.
        """
        has_cut = any(kind.cuts and record.all_links for kind, record in self._lasting.values())
        ends_cut = has_cut and get_fault_kind(parse_fault_name(f)).cuts
        if not (ends_cut and isinstance(self._cluster, PacketCountingCluster)):
            return None
        try:
            async with asyncio.timeout(_COUNT_SECONDS):
                return await self._cluster.count_dropped_packets()
        except (InjectionError, TimeoutError):
            return None  # the heal must still be tried, and reports a broken world

    async def _verify_process_states(self, kind: FaultKind, starts: bool, nodes: Collection[str]) -> None:
        cluster = self._cluster
        may_crash = any(one.restarts == "while it lasts" for one, _ in self._lasting.values())
        for node in nodes:
            if kind.kills and starts and cluster.is_process_running(node):
                raise InjectionError(f"{node} is recorded as killed, but it runs")
            # A process that has crashed since its start is reported as a crash.
            has_run = cluster.is_process_running(node) or any(
                one.node == node and not one.expected for one in cluster.exits
            )
            if kind.stop_starts == "all" and not (
                starts or has_run or may_crash or self._active.keeps_down(node)
            ):
                raise InjectionError(f"{node} is recorded as started, but it does not run")
            if kind.pauses and self._probed is not None:
                paused = await self._probed.is_paused(node)
                is_hit_again = self._active.keeps_down(node) if starts else node in self._active.state.paused
                if (
                    paused is not None
                    and paused != starts
                    and cluster.is_process_running(node)
                    and not is_hit_again
                ):
                    recorded, found = ("paused", "runs") if starts else ("resumed", "is paused")
                    raise InjectionError(f"{node} is recorded as {recorded}, but it {found}")

    async def _verify_clocks(self, record: ClockRecord) -> None:
        if "clock reading" not in self._cluster.capabilities:
            return
        for node, skew in (record.clocks or {}).items():
            if abs(skew.offset) < JUMP_SECONDS_MIN or skew.strobe or skew.drift:
                continue
            found = await self._cluster.read_clock(node)
            is_alone = sum(node in effect.clocks for effect in self._active.effects.values()) <= 1
            if found is not None and is_alone and abs(found - skew.offset) > abs(found):
                raise InjectionError(
                    f"the clock of {node} is recorded as off by {skew.offset:g} s, "
                    f"but it is off by {found:.3f} s"
                )

    async def _verify_cut_links(self, record: FaultRecord) -> None:
        applied, cut, links = self._active.state, self._cut, self._links
        if self._active.effects:  # an operation that overlaps this one may be ahead of its record
            links -= (cut ^ applied.cut).difference(record.cut or ())
        is_degraded = applied.shapes or any(kind.degrades_links for kind, _ in self._lasting.values())
        expected = set() if is_degraded else self._filter_links_between_running_nodes(links - cut)
        crossed = await self._probe_links(expected | (links & cut), expected, ARRIVAL_SECONDS)
        if leaking := crossed & cut:
            raise InjectionError(f"a probe crossed {_describe_links(leaking)}, recorded as cut")
        if blocked := self._filter_links_between_running_nodes(expected - crossed):
            raise InjectionError(f"no probe crossed {_describe_links(blocked)}, recorded as open")

    async def _verify_held_links(self, held: Set[Link]) -> None:
        if leaking := await self._probe_links(held, set(), 0.0):
            raise InjectionError(f"a probe crossed {_describe_links(leaking)}, recorded as held")

    async def _verify_shapes(self, fault: FaultId, record: NetworkRecord) -> str:
        """Probe the links of a network fault. Return a note if it cannot be combined with another one."""
        shape, own = record.shape, frozenset(record.links or ())
        others = [
            (link, other)
            for one, effect in self._active.effects.items()
            for link, other in effect.shapes.items()
            if link in own and one != fault
        ]
        contested = {link for link, other in others if other.protocol != shape.protocol and shape != ORDINARY}
        links = (self._links & own) - contested
        if links and shape.protocol != "tcp" and not record.flap_seconds:
            if shape.held:
                await self._verify_held_links(links)
            await self._verify_loss_and_latency(links, shape, any(other.twice for _, other in others))
        if not contested:
            return ""
        return f"two faults for different protocols met on {_describe_links(contested)}, where only one acted"

    async def _verify_loss_and_latency(self, links: Set[Link], shape: Shape, may_duplicate: bool) -> None:
        assert self._probed is not None
        loop = asyncio.get_running_loop()
        needed = math.log(_FALSE_ALARM) / math.log1p(-shape.lost) if 0 < shape.lost < 1 else 1
        count = math.ceil(needed / len(links))
        loses = shape.lost > 0 and count <= PROBES_MAX
        count = count if loses else 1
        token, began = self._new_probe_token(), loop.time()
        await self._probed.send_probes(token, links, count)
        arrived = await self._probed.receive_probes(token)
        if (
            loses
            and all(arrived.get(link, 0) >= count for link in links)
            and not (shape.twice or may_duplicate)
        ):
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
