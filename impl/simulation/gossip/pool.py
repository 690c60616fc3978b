"""A gossip pool in one process and in virtual time: many cores on an in-memory network.

Rules
-----
1. The seed determines the run. Each core and the network draw from separate random generators.
2. Datagrams can be lost, delayed and therefore reordered. A blocked stream is retried at TCP's
   retransmission intervals, so a connection attempted during a partition may succeed after it heals.
3. The host of a killed process refuses connections. A paused process buffers datagrams up to its socket's
   limit. When it resumes, it handles them before its timers.
4. Links are cut per direction. Nothing arrives over a cut direction, even if the reverse direction works.

Use it to test the core, and to study pools that are too large to run as processes on one machine.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial

from splitbrain.impl.gossip.config import LAN, MILLISECOND, SECOND, Config
from splitbrain.impl.gossip.effects import Address, Effect, Member, MemberChanged, OpenStream, SendDatagram
from splitbrain.impl.gossip.serf import Gossip, join_pool_without_messages
from splitbrain.impl.gossip.stream import StreamReader

_PORT = 7946
_STREAM_RETRY_NS = (0, 1 * SECOND, 3 * SECOND, 7 * SECOND, 15 * SECOND)
"""The times at which TCP transmits an unacknowledged segment, relative to the first attempt."""
_SOCKET_BUFFER_PACKETS = 256


@dataclass(slots=True, eq=False)
class _Process:
    core: Gossip
    address: Address
    alive: bool = True
    paused: bool = False
    scheduled_ns: int = -1
    inbox: list[Callable[[], None]] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class LoggedEffect:
    """An entry in the simulated pool's log: an effect of a gossip core, such as a member change. Sending a
    datagram and opening a stream are not logged."""

    time_ns: int
    node: str
    effect: Effect


class Pool:
    """A simulated gossip pool, with methods to start agents, advance time, inject faults and inspect
    views."""

    def __init__(
        self,
        seed: int,
        config: Config = LAN,
        latency_ns: tuple[int, int] = (200_000, 1 * MILLISECOND),
        loss: float = 0.0,
    ) -> None:
        self.now_ns = 0
        self.config = config
        self.loss = loss
        self.datagrams = 0
        self.happened: list[LoggedEffect] = []
        self._seed = seed
        self._latency_ns = latency_ns
        self._random = random.Random(f"{seed} network")
        self._processes: dict[str, _Process] = {}
        self._by_address: dict[Address, str] = {}
        self._cut: dict[tuple[str, str], None] = {}
        self._heap: list[tuple[int, int, Callable[[], None]]] = []
        self._serial = 0

    # --- agents

    def start(
        self,
        name: str,
        tags: Mapping[str, str] | None = None,
        core: type[Gossip] = Gossip,
        address: Address | None = None,
    ) -> Gossip:
        """Start an agent, or start it again after it was killed."""
        if address is None:
            known = self._processes.get(name)
            index = len(self._processes) + 1
            address = (
                known.address if known else (f"10.{index >> 16}.{index >> 8 & 255}.{index & 255}", _PORT)
            )
        stream = random.Random(f"{self._seed} {name} {self.now_ns}")
        process = _Process(core(name, address, tags or {}, self.config, stream, self.now_ns), address)
        self._processes[name] = process
        self._by_address[address] = name
        self._run_effects(name, process)
        return process.core

    def start_and_join_agents(self, count: int, core: type[Gossip] = Gossip) -> list[str]:
        """Start `count` agents named n1, n2, …, join them through n1, and run until all see each other as
        alive. Return their names."""
        names = [f"n{number}" for number in range(1, count + 1)]
        for name in names:
            self.start(name, {"role": "test"}, core)
        for name in names[1:]:
            self.join(name, names[0])
        self.run_until(self.is_membership_converged, 120 * SECOND)
        return names

    def start_agents_already_joined(self, count: int, core: type[Gossip] = Gossip) -> list[str]:
        """Start `count` agents named n1, n2, … that already know each other, without any join messages.
        Return their names."""
        names = [f"n{number}" for number in range(1, count + 1)]
        join_pool_without_messages([self.start(name, {"role": "test"}, core) for name in names])
        return names

    def get_core(self, name: str) -> Gossip:
        return self._processes[name].core

    def join(self, name: str, seed: str) -> None:
        self.deliver_input(name, lambda core, now_ns: core.join([self._processes[seed].address], now_ns))

    def deliver_input(self, name: str, call: Callable[[Gossip, int], object]) -> None:
        """Call `call(core, now_ns)`, where `core` is the `Gossip` instance of the agent `name`. Then carry
        out the effects that the call produced."""
        process = self._processes[name]
        call(process.core, self.now_ns)
        self._run_effects(name, process)

    def kill(self, name: str) -> None:
        self._processes[name].alive = False

    def pause(self, name: str) -> None:
        self._processes[name].paused = True

    def resume(self, name: str) -> None:
        process = self._processes[name]
        process.paused = False
        inbox, process.inbox = process.inbox, []
        for deliver in inbox:
            deliver()
        process.scheduled_ns = -1
        self._run_effects(name, process)

    def list_live_agents(self) -> list[str]:
        """Return the names of the agents that have not been killed."""
        return [name for name, process in self._processes.items() if process.alive]

    # --- links

    def cut(self, sources: Iterable[str], targets: Iterable[str]) -> None:
        """Drop all traffic from `sources` to `targets`. The reverse direction is unaffected."""
        targets = list(targets)
        for source in sources:
            self._cut |= dict.fromkeys((source, target) for target in targets)

    def partition(self, *parts: Iterable[str]) -> None:
        """Cut all links, in both directions, between agents in different groups. Each of `parts` is a
        group of agent names."""
        groups = [list(part) for part in parts]
        for one in groups:
            for other in groups:
                if one is not other:
                    self.cut(one, other)

    def heal(self) -> None:
        self._cut = {}

    # --- time

    def run(self, duration_ns: int) -> None:
        """Advance virtual time by `duration_ns`."""
        self._run_until_time_or_condition(self.now_ns + duration_ns, lambda: False)

    def run_until(self, condition: Callable[[], bool], limit_ns: int) -> int:
        """Advance time until `condition` holds, and return the elapsed nanoseconds.

        Raises AssertionError after `limit_ns`.
        """
        start_ns = self.now_ns
        if not condition() and not self._run_until_time_or_condition(start_ns + limit_ns, condition):
            raise AssertionError(f"not within {limit_ns / SECOND:.1f} s:\n{self.describe_member_views()}")
        return self.now_ns - start_ns

    def _run_until_time_or_condition(self, end_ns: int, condition: Callable[[], bool]) -> bool:
        seen = len(self.happened)
        while self._heap and self._heap[0][0] <= end_ns:
            self.now_ns, _, action = heapq.heappop(self._heap)
            action()
            # Views change only with a logged effect, so the condition is checked only then.
            if len(self.happened) != seen:
                seen = len(self.happened)
                if condition():
                    return True
        self.now_ns = end_ns
        return condition()

    # --- inspection

    def get_member_status(self, observer: str, name: str) -> str:
        """Return the status of the member `name` in `observer`'s view, or "unknown"."""
        member = self.get_core(observer).get_member(name)
        return "unknown" if member is None else member.status

    def is_status_seen_by_all(self, name: str, status: str) -> bool:
        """Return whether every other live agent sees the member `name` with this status."""
        return all(
            self.get_member_status(observer, name) == status
            for observer in self.list_live_agents()
            if observer != name
        )

    def is_membership_converged(self) -> bool:
        """Return whether every live agent sees every live agent as alive and not suspect."""
        live = self.list_live_agents()
        return all(
            _is_healthy(self.get_core(observer).get_member(name)) for observer in live for name in live
        )

    def list_member_changes(self, change: str, name: str | None = None) -> list[LoggedEffect]:
        """Return the logged `MemberChanged` effects of the kind `change`, such as "failed". If `name` is
        given, return only those about that member."""
        return [
            each
            for each in self.happened
            if isinstance(each.effect, MemberChanged)
            and each.effect.change == change
            and name in (None, each.effect.member.name)
        ]

    def describe_member_views(self) -> str:
        """Return one line per live agent with the status and incarnation of each member in its view."""
        return "\n".join(
            f"{observer}: "
            + " ".join(
                f"{member.name}={'suspect' if member.suspect else member.status}@{member.incarnation}"
                for member in self.get_core(observer).list_members()
            )
            for observer in self.list_live_agents()
        )

    # --- event loop and network

    def _schedule(self, time_ns: int, action: Callable[[], None]) -> None:
        self._serial += 1
        heapq.heappush(self._heap, (time_ns, self._serial, action))

    def _draw_latency_ns(self) -> int:
        return self._random.randint(*self._latency_ns)

    def _run_effects(self, name: str, process: _Process) -> None:
        """Carry out a core's effects and schedule its next tick."""
        for effect in process.core.take_effects():
            match effect:
                case SendDatagram():
                    self._send_datagram(name, effect)
                case OpenStream():
                    self._open_stream(name, process, effect, self.now_ns)
                case _:
                    self.happened.append(LoggedEffect(self.now_ns, name, effect))
        deadline_ns = process.core.deadline_ns
        if not self.now_ns <= process.scheduled_ns <= deadline_ns:
            process.scheduled_ns = deadline_ns
            self._schedule(max(deadline_ns, self.now_ns), partial(self._tick, name, process))

    def _tick(self, name: str, process: _Process) -> None:
        if process.alive and not process.paused:
            process.core.tick(self.now_ns)
            process.scheduled_ns = -1
            self._run_effects(name, process)

    def _send_datagram(self, source: str, effect: SendDatagram) -> None:
        self.datagrams += 1
        target = self._by_address.get(effect.to)
        if target is None or (source, target) in self._cut or self._random.random() < self.loss:
            return
        origin = self._processes[source].address
        self._schedule(
            self.now_ns + self._draw_latency_ns(),
            partial(self._deliver_datagram, target, effect.data, origin),
        )

    def _deliver_datagram(self, name: str, data: bytes, origin: Address) -> None:
        process = self._processes[name]
        if not process.alive:
            return
        if process.paused:
            if len(process.inbox) < _SOCKET_BUFFER_PACKETS:
                process.inbox.append(partial(self._deliver_datagram, name, data, origin))
            return
        process.core.on_datagram(data, origin, self.now_ns)
        self._run_effects(name, process)

    def _open_stream(self, source: str, process: _Process, effect: OpenStream, since_ns: int) -> None:
        """Simulate the TCP exchange that the agent `source` requested with `effect`.

        Schedule each connection attempt and the exchange's timeout, relative to the start time `since_ns`.
        """
        target = self._by_address.get(effect.to)
        deadline_ns = since_ns + effect.timeout_ns
        for offset_ns in _STREAM_RETRY_NS:
            if since_ns + offset_ns < deadline_ns:
                attempt = partial(self._attempt_stream_exchange, source, process, effect, target)
                self._schedule(since_ns + offset_ns + 3 * self._draw_latency_ns(), attempt)
        self._schedule(
            deadline_ns,
            partial(self._deliver_stream_result, source, process, effect.token, None, "timed out"),
        )

    def _attempt_stream_exchange(
        self, source: str, process: _Process, effect: OpenStream, target: str | None
    ) -> None:
        if effect.token not in process.core.pending_stream_tokens or not process.alive:
            return
        if target is None or (source, target) in self._cut or (target, source) in self._cut:
            return
        server = self._processes[target]
        if not server.alive:
            self._deliver_stream_result(source, process, effect.token, None, "connection refused")
        elif server.paused:
            server.inbox.append(partial(self._attempt_stream_exchange, source, process, effect, target))
        else:
            message = StreamReader().feed(effect.request)
            assert message is not None, "a core asked for an incomplete request to be sent"
            reply = server.core.on_stream_request(message, process.address, self.now_ns)
            self._run_effects(target, server)
            self._deliver_stream_result(source, process, effect.token, reply, "closed without an answer")

    def _deliver_stream_result(
        self, name: str, process: _Process, token: int, reply: bytes | None, reason: str
    ) -> None:
        if token not in process.core.pending_stream_tokens or not process.alive:
            return
        if process.paused:
            process.inbox.append(partial(self._deliver_stream_result, name, process, token, reply, reason))
            return
        message = StreamReader().feed(reply) if reply else None
        if message is None:
            process.core.on_stream_failed(token, reason, self.now_ns)
        else:
            process.core.on_stream_reply(token, message, self.now_ns)
        self._run_effects(name, process)


def _is_healthy(member: Member | None) -> bool:
    return member is not None and member.status == "alive" and not member.suspect
