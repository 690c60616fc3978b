"""The memberlist protocol: SWIM's failure detector with Lifeguard's extensions, gossip and anti-entropy.

Rules
-----
1. One probe runs at a time, and starts with a ping. Without an ack after `probe_timeout_ns`, the node asks
   `indirect_checks` other members (the helpers) to ping the target, and also pings it over TCP. If no ack has
   arrived by the end of the probe interval, the target becomes suspect.
2. The awareness score stretches the probe interval. A successful probe lowers the score. A failed probe
   raises it by the number of missing nacks, because silent helpers suggest that the fault is local.
3. Acks and nacks are matched to a probe by sequence number, never by sender.
4. Outgoing packets piggyback as many broadcasts as fit. Each gossip tick sends queued broadcasts to a few
   random members, including recently dead ones, so that they can refute.
5. A periodic push/pull exchanges the full state with one random member, to repair missed broadcasts.

Difference from memberlist 0.2: `_resend_refutation` resends a refutation to an accuser that missed it.

Sources: SWIM sections 3 and 4; Lifeguard section IV; memberlist state.go (`probeNode`, `gossip`, `pushPull`),
net.go.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import assert_never

from . import formulas, wire
from .config import Config
from .effects import Address, Effect, OpenStream, SendDatagram
from .errors import MalformedMessage
from .swim import Swim
from .table import Node
from .timers import Timer
from .wire import ALIVE, DEAD, LEFT, Ack, IndirectPing, Nack, Ping, PushPull, Suspect

_PROTOCOL_STREAM_PING, _PROTOCOL_NACK, _PROTOCOL_CHECKSUM = 3, 4, 5


@dataclass(slots=True, eq=False)
class _Probe:
    """The state of the probe in progress."""

    sequence: int
    target: Node
    incarnation: int
    """The target's incarnation when the probe began. A refutation since then overrides the suspicion."""
    sent_ns: int
    deadline_ns: int
    helpers_timer: Timer
    end_timer: Timer
    nacks_expected: int = 0
    nacks: int = 0
    stream_acked: bool = False


@dataclass(slots=True, eq=False)
class _PendingIndirectPing:
    """A pending ping that this node sent on behalf of another member's indirect probe."""

    requester: Address
    requester_name: str
    sequence: int
    """The sequence number of the requester's probe."""
    timer: Timer


@dataclass(frozen=True, slots=True)
class _PendingStream:
    """An outgoing TCP exchange that awaits its response."""

    address: Address
    reply: Callable[[wire.StreamMessage], str]
    """Handles the response, and returns an error message or ""."""
    done: Callable[[str], None]
    """Called at the end of the exchange with an error message or ""."""


class Memberlist(Swim):
    """HashiCorp's memberlist protocol without I/O: it probes members, gossips updates and exchanges the full
    state (push/pull). Agents use the subclass `Gossip`."""

    def __init__(
        self, name: str, address: Address, meta: bytes, config: Config, random: random.Random, now_ns: int
    ) -> None:
        super().__init__(name, address, meta, config, random, now_ns)
        self._sequence = 0
        self._probe: _Probe | None = None
        self._probe_overdue = False
        self._relays: dict[int, _PendingIndirectPing] = {}
        self._streams: dict[int, _PendingStream] = {}
        self._next_token = 0
        self._gossip_stopped_ns: int | None = None
        """When the gossip ticker was stopped for lack of broadcasts; None while it runs."""
        # Each ticker starts at a random offset, so that nodes started together do not stay in lockstep.
        self._schedule_first_tick_with_jitter(config.probe_interval_ns, self._on_probe_timer)
        self._schedule_first_tick_with_jitter(config.gossip_interval_ns, self._on_gossip_timer)
        self._push_pull_timer = self._schedule_first_tick_with_jitter(
            config.push_pull_interval_ns, self._on_push_pull_timer
        )

    # --- interface for the shell

    @property
    def deadline_ns(self) -> int:
        """When `tick` is next due. Read it again after every `take_effects`."""
        return self._timers.deadline_ns

    @property
    def pending_stream_tokens(self) -> Collection[int]:
        """The tokens (`OpenStream.token`) of the outgoing TCP exchanges that are still pending.

        An exchange is pending until the caller reports its outcome with `on_stream_reply` or
        `on_stream_failed`.
        """
        return self._streams.keys()

    def take_effects(self) -> list[Effect]:
        """Return the effects since the last call, in order. This may change `deadline_ns`."""
        if self._gossip_stopped_ns is not None and self._has_broadcasts():
            self._restart_gossip_timer(self._gossip_stopped_ns)
        effects, self._effects = self._effects, []
        return effects

    def tick(self, now_ns: int) -> None:
        """Advance the clock and run the expired timers. Early or repeated ticks are harmless."""
        self._advance_clock(now_ns)
        self._timers.run_due_timers(self._now)

    def on_datagram(self, data: bytes, source: Address, now_ns: int) -> None:
        """Handle a received datagram. A malformed one is dropped with a warning."""
        self._advance_clock(now_ns)
        try:
            messages = wire.decode_packet(data)
        except MalformedMessage as error:
            self._warn(f"dropped a packet from {source[0]}:{source[1]}: {error}")
            return
        for message in messages:
            self._dispatch_packet_message(message, source)

    def on_stream_request(self, message: wire.StreamMessage, source: Address, now_ns: int) -> bytes:
        """Handle the request on a stream that a peer opened, and return the response to send before
        closing."""
        self._advance_clock(now_ns)
        match message:
            case PushPull():
                reply = self._encode_push_pull(message.join)
                error = self._merge_remote_state(message, source)
                if error:
                    # Respond with an error, so that the peer retries. Given our state, it would assume that
                    # it had joined.
                    self._warn(f"refused the state of {source[0]}:{source[1]}: {error}")
                    return wire.encode(wire.ErrorReply(error))
                return reply
            case Ping():
                return (
                    wire.encode(Ack(message.sequence))
                    if self._is_ping_for_this_node(message, source)
                    else b""
                )
            case wire.UserMessage():
                self._on_user_message(message.payload)
                return b""
            case Ack() | wire.ErrorReply():
                self._warn(f"{source[0]}:{source[1]} opened a stream with {type(message).__name__}")
                return b""
            case _:
                assert_never(message)

    def on_stream_reply(self, token: int, message: wire.StreamMessage, now_ns: int) -> None:
        """Handle the response to an outgoing TCP request. `token` is from the request's `OpenStream`
        effect."""
        self._advance_clock(now_ns)
        stream = self._streams.pop(token)
        stream.done(stream.reply(message))

    def on_stream_failed(self, token: int, reason: str, now_ns: int) -> None:
        """Handle an outgoing TCP request that got no response. `token` is from its `OpenStream` effect."""
        self._advance_clock(now_ns)
        self._streams.pop(token).done(reason or "no answer")

    def _schedule_first_tick_with_jitter(self, interval_ns: int, tick: Callable[[], None]) -> Timer:
        return self._timers.call_at(self._now + 1 + self._random.randrange(interval_ns), tick)

    def _add_shared_member_records(self, nodes: Mapping[str, Node]) -> None:
        """Add live members whose records are shared with other agents in this process.

        The push/pull interval is adjusted to the new size of the pool. See `join_pool_without_messages`.
        """
        self._table.add_nodes_without_copying(nodes)
        self._push_pull_timer.cancel()
        interval_ns = formulas.compute_push_pull_interval_ns(
            self.config.push_pull_interval_ns, len(self._table)
        )
        self._push_pull_timer = self._schedule_first_tick_with_jitter(interval_ns, self._on_push_pull_timer)

    def _advance_clock(self, now_ns: int) -> None:
        self._now = max(self._now, now_ns)

    # --- hooks for Serf (memberlist's delegates)

    def _on_user_message(self, payload: bytes) -> None:
        """Handle a received user message. Serf overrides this hook."""

    def _encode_user_state(self, join: bool) -> bytes:
        """Return the extra state (memberlist's "user state") to send in a push/pull. It is empty here;
        Serf overrides this hook."""
        return b""

    def _merge_user_state(self, state: bytes, join: bool) -> None:
        """Merge the extra state (memberlist's "user state") of a peer's push/pull. Serf overrides this
        hook, and may raise `MalformedMessage`."""

    def _take_user_broadcasts(self, bytes_free: int, count_max: int) -> list[bytes]:
        """Return up to `count_max` queued Serf messages that fit into the `bytes_free` left in a packet.
        There are none here; Serf overrides this hook."""
        return []

    def _encode_ack_payload(self) -> bytes:
        """Return the extra payload to send in this node's acks. It is empty here; Serf overrides this hook to
        send its network coordinate."""
        return b""

    def _on_direct_ack(self, name: str, round_trip_ns: int, payload: bytes) -> None:
        """Handle the ack of the member `name` to a direct ping from this node. It does nothing here; Serf
        overrides this hook to update its network coordinates."""

    def _has_broadcasts(self) -> bool:
        """Return whether any broadcast is queued."""
        return len(self._broadcasts) > 0

    # --- probing

    def _on_probe_timer(self) -> None:
        self._timers.call_at(self._now + self.config.probe_interval_ns, self._on_probe_timer)
        if self._probe is None:
            self._start_probe()
        else:
            self._probe_overdue = True

    def _start_probe(self) -> None:
        target = self._table.pick_next_probe_target(
            lambda node: node is not self._me and not node.is_dead_or_left, self._now
        )
        if target is None:
            return
        end_ns = self._now + self.config.probe_interval_ns * (self._health + 1)
        helpers_ns = min(end_ns, self._now + self.config.probe_timeout_ns)
        self._probe = _Probe(
            sequence=self._allocate_sequence_number(),
            target=target,
            incarnation=target.incarnation,
            sent_ns=self._now,
            deadline_ns=end_ns,
            helpers_timer=self._timers.call_at(helpers_ns, self._on_ping_timeout),
            end_timer=self._timers.call_at(end_ns, self._end_unacked_probe),
        )
        ping = wire.encode(self._make_ping(self._probe.sequence, target.name))
        if target.state is ALIVE:
            self._send(target.address, ping, target)
        else:
            # Lifeguard's buddy system: the prober notifies the suspect, so that it can refute at once.
            suspicion = wire.encode(Suspect(target.incarnation, target.name, self.name))
            self._send_compound_packet(target.address, [ping, suspicion], target)

    def _make_ping(self, sequence: int, target_name: str) -> Ping:
        return Ping(sequence, target_name, self._me.address_bytes, self._me.port, self.name)

    def _on_ping_timeout(self) -> None:
        """Handle a ping's timeout: probe indirectly, and ping over TCP, which may work where UDP does not."""
        probe = self._probe
        if probe is None:
            return
        target = probe.target
        self._send_indirect_pings(probe)
        if target.versions[1] >= _PROTOCOL_STREAM_PING and probe.deadline_ns > self._now:
            self._open_stream(
                target.address,
                wire.encode(self._make_ping(probe.sequence, target.name)),
                probe.deadline_ns - self._now,
                reply=partial(self._on_stream_ping_reply, probe),
                done=lambda error: None,
            )

    def _send_indirect_pings(self, probe: _Probe) -> None:
        helpers = self._table.pick_random_nodes(
            self.config.indirect_checks,
            lambda node: node.state is ALIVE and node is not self._me and node.name != probe.target.name,
        )
        for helper in helpers:
            nack = helper.versions[1] >= _PROTOCOL_NACK
            probe.nacks_expected += nack
            request = IndirectPing(
                sequence=probe.sequence,
                target=probe.target.address_bytes,
                port=probe.target.port,
                node=probe.target.name,
                nack=nack,
                source_address=self._me.address_bytes,
                source_port=self._me.port,
                source_node=self.name,
            )
            self._send(helper.address, wire.encode(request), helper)

    def _on_stream_ping_reply(self, probe: _Probe, message: wire.StreamMessage) -> str:
        """Handle the response to a ping over TCP. Return an error message, or "" if it is the probe's ack."""
        if not isinstance(message, Ack) or message.sequence != probe.sequence:
            return f"{type(message).__name__} instead of the ack of a ping"
        probe.stream_acked = True
        return ""

    def _end_probe(self, probe: _Probe, health_delta: int) -> None:
        self._probe = None
        probe.helpers_timer.cancel()
        probe.end_timer.cancel()
        self._adjust_health_score(health_delta)
        if self._probe_overdue:
            self._probe_overdue = False
            self._start_probe()

    def _end_unacked_probe(self) -> None:
        """End a probe that got no UDP ack in time. Suspect the target unless it answered over TCP."""
        probe = self._probe
        if probe is None:
            return
        if probe.stream_acked:
            self._warn(f"reached {probe.target.name} by stream but not by datagrams: check the network")
            self._end_probe(probe, -1)
            return
        # If no helper can send a nack, every failed probe raises the awareness score.
        missing = probe.nacks_expected - probe.nacks if probe.nacks_expected else 1
        self._end_probe(probe, missing)
        self._handle_suspect_update(Suspect(probe.incarnation, probe.target.name, self.name))

    # --- incoming packets

    def _dispatch_packet_message(self, message: wire.PacketMessage, source: Address) -> None:
        match message:
            case Ping():
                self._answer_ping(message, source)
            case IndirectPing():
                self._handle_indirect_ping_request(message, source)
            case Ack():
                self._receive_ack(message)
            case Nack():
                if self._probe is not None and self._probe.sequence == message.sequence:
                    self._probe.nacks += 1
            case Suspect():
                if message.node == self.name and message.incarnation < self._me.incarnation:
                    self._resend_refutation(message.accuser, source)
                self._handle_suspect_update(message)
            case wire.Alive():
                old = self._is_stale_update(message.node, message)
                rejected = {} if old else self._find_rejected_members([(message.node, message.meta)])
                if message.node != self.name and message.node in rejected:
                    self._warn(f"{message.node} is not accepted as alive: {rejected[message.node]}")
                    self._declare_member_dead_if_replaced(message)
                else:
                    self._handle_alive_update(message)
            case wire.Dead():
                self._handle_dead_update(message)
            case wire.UserMessage():
                self._on_user_message(message.payload)
            case _:
                assert_never(message)

    def _find_rejected_members(self, alive: Iterable[tuple[str, bytes]]) -> Mapping[str, str]:
        """Return the members that may not join, as a map from name to reason. `alive` has the (name,
        metadata) pair of each member that is reported alive.

        No member is rejected here; `SerfMembership` overrides this hook.
        """
        return {}

    def _is_stale_update(self, name: str, update: wire.Alive | wire.NodeState) -> bool:
        """Return whether `update` is older than what this node knows about the member `name`.

        That is so if the update has the member's known address and a lower incarnation number. Such an update
        changes nothing, so it is not checked for conflicts.
        """
        known = self._table.get(name)
        return (
            known is not None
            and update.incarnation < known.incarnation
            and known.address == wire.unpack_address(update.address, update.port)
        )

    def _declare_member_dead_if_replaced(self, update: wire.Alive | wire.NodeState) -> None:
        """Declare a known member dead if a new node has taken over its name and address.

        `update` is an alive update that this node rejected. If it has a member's name and address but
        different metadata, that member has been replaced and its record is obsolete. The obsolete record may
        even have caused the rejection, for example when two nodes have swapped disks. An update from another
        address is ignored, because it says nothing about the known member.
        """
        name = update.node if isinstance(update, wire.Alive) else update.name
        known = self._table.get(name)
        if known is None or known is self._me or known.is_dead_or_left or known.meta == update.meta:
            return
        if known.address == wire.unpack_address(update.address, update.port):
            self._handle_dead_update(wire.Dead(known.incarnation, name, self.name))

    def _resend_refutation(self, accuser: str, source: Address) -> None:
        """Send this node's alive update directly to `accuser`, a member that missed this node's refutation
        and still suspects it.

        Acks do not clear a suspicion, so the accuser would otherwise declare this node dead. Nothing is sent
        if `source` is not the accuser's address, or if this node is leaving.
        """
        node = self._table.get(accuser)
        if node is not None and node.address == source and not self._leaving:
            self._send(source, wire.encode(self._make_own_alive_update()), node)

    def _is_ping_for_this_node(self, ping: Ping, source: Address) -> bool:
        """Return whether the ping is addressed to this node's name.

        A ping for an earlier owner of this address must get no ack, or that member would seem to be alive.
        """
        if ping.node in ("", self.name):
            return True
        self._warn(f"ping for {ping.node} from {source[0]}:{source[1]}")
        return False

    def _answer_ping(self, ping: Ping, source: Address) -> None:
        if self._is_ping_for_this_node(ping, source):
            ack = Ack(ping.sequence, self._encode_ack_payload())
            self._send(_get_reply_address(ping, source), wire.encode(ack), self._table.get(ping.source_node))

    def _handle_indirect_ping_request(self, request: IndirectPing, source: Address) -> None:
        """Ping the target of another member's indirect probe, using a local sequence number."""
        sequence = self._allocate_sequence_number()
        self._relays[sequence] = _PendingIndirectPing(
            requester=_get_reply_address(request, source),
            requester_name=request.source_node,
            sequence=request.sequence,
            timer=self._timers.call_at(
                self._now + self.config.probe_timeout_ns,
                partial(self._on_indirect_ping_timeout, sequence, request.nack),
            ),
        )
        address = wire.unpack_address(request.target, request.port)
        self._send(
            address, wire.encode(self._make_ping(sequence, request.node)), self._table.get(request.node)
        )

    def _on_indirect_ping_timeout(self, sequence: int, nack: bool) -> None:
        relay = self._relays.pop(sequence)
        if nack:
            requester = self._table.get(relay.requester_name)
            self._send(relay.requester, wire.encode(Nack(relay.sequence)), requester)

    def _receive_ack(self, ack: Ack) -> None:
        probe = self._probe
        if probe is not None and probe.sequence == ack.sequence:
            round_trip_ns = self._now - probe.sent_ns
            if round_trip_ns < self.config.probe_timeout_ns:  # A later ack may have come through a helper.
                self._on_direct_ack(probe.target.name, round_trip_ns, ack.payload)
            self._end_probe(probe, -1)
            return
        relay = self._relays.pop(ack.sequence, None)
        if relay is not None:
            relay.timer.cancel()
            requester = self._table.get(relay.requester_name)
            self._send(relay.requester, wire.encode(Ack(relay.sequence)), requester)

    def _allocate_sequence_number(self) -> int:
        self._sequence = (self._sequence + 1) & 0xFFFF_FFFF
        return self._sequence

    # --- outgoing packets

    def _send(self, to: Address, message: bytes, node: Node | None) -> None:
        """Send `message` to the address `to` in a datagram, and fill the datagram's remaining space with
        queued broadcasts.

        `node` is the member at that address, or None if it is unknown.
        """
        bytes_free = self.config.packet_bytes_max - 2 * wire.COMPOUND_OVERHEAD - len(message)
        broadcasts = self._take_broadcasts(bytes_free, wire.COMPOUND_PARTS_MAX - 1)
        self._send_compound_packet(to, [message, *broadcasts], node)

    def _send_compound_packet(self, to: Address, parts: list[bytes], node: Node | None) -> None:
        checksum = node is not None and node.versions[1] >= _PROTOCOL_CHECKSUM
        self._effects.append(SendDatagram(to, wire.encode_packet(parts, checksum)))

    def _take_broadcasts(self, bytes_free: int, count_max: int) -> list[bytes]:
        if not self._has_broadcasts():
            return []
        limit = self._compute_retransmit_limit()
        taken = self._broadcasts.take_broadcasts_for_packet(
            bytes_free, wire.COMPOUND_OVERHEAD, limit, count_max
        )
        return taken + self._take_user_broadcasts(
            bytes_free - wire.compute_compound_size(taken), count_max - len(taken)
        )

    def _compute_retransmit_limit(self) -> int:
        return formulas.compute_retransmit_limit(self.config.retransmit_multiplier, len(self._table))

    # --- gossip

    def _on_gossip_timer(self) -> None:
        if not self._has_broadcasts():
            self._gossip_stopped_ns = self._now
            return
        self._timers.call_at(self._now + self.config.gossip_interval_ns, self._on_gossip_timer)
        for node in self._table.pick_random_nodes(self.config.gossip_nodes, self._is_gossip_target):
            bytes_free = self.config.packet_bytes_max - wire.COMPOUND_OVERHEAD
            parts = self._take_broadcasts(bytes_free, wire.COMPOUND_PARTS_MAX)
            if not parts:
                return
            self._send_compound_packet(node.address, parts, node)

    def _restart_gossip_timer(self, since_ns: int) -> None:
        """Restart the gossip timer, which stopped at `since_ns` because there was nothing to send.

        The timer keeps its old schedule: it next fires at `since_ns` plus a multiple of the gossip interval.
        """
        interval_ns = self.config.gossip_interval_ns
        due_ns = since_ns + ((self._now - since_ns) // interval_ns + 1) * interval_ns
        self._timers.call_at(due_ns, self._on_gossip_timer)
        self._gossip_stopped_ns = None

    def _is_gossip_target(self, node: Node) -> bool:
        if node is self._me or node.state is LEFT:
            return False
        if node.state is DEAD:
            return self._now - node.changed_ns <= self.config.gossip_to_the_dead_ns
        return True

    # --- push/pull

    def _on_push_pull_timer(self) -> None:
        interval_ns = formulas.compute_push_pull_interval_ns(
            self.config.push_pull_interval_ns, len(self._table)
        )
        self._timers.call_at(self._now + interval_ns, self._on_push_pull_timer)
        for node in self._table.pick_random_nodes(
            1, lambda node: node.state is ALIVE and node is not self._me
        ):
            self._start_push_pull(node.address, join=False, done=partial(self._on_push_pull_done, node.name))

    def _on_push_pull_done(self, name: str, error: str) -> None:
        if error:
            self._warn(f"push/pull with {name} failed: {error}")

    def _start_push_pull(self, address: Address, join: bool, done: Callable[[str], None]) -> None:
        """Start a full state exchange with the node at `address`.

        `join` is true if the exchange is part of joining the pool. `done` is called at the end with an error
        message, or with "" on success.
        """
        timeout_ns = self.config.stream_timeout_ns
        reply = partial(self._on_push_pull_reply, address)
        self._open_stream(address, self._encode_push_pull(join), timeout_ns, reply=reply, done=done)

    def _on_push_pull_reply(self, address: Address, message: wire.StreamMessage) -> str:
        """Merge the peer's response to a push/pull. Return an error message, or "" on success."""
        if isinstance(message, wire.ErrorReply):
            return f"remote error: {message.text}"
        if not isinstance(message, PushPull):
            return f"{type(message).__name__} instead of a push/pull"
        return self._merge_remote_state(message, address)

    def _encode_push_pull(self, join: bool) -> bytes:
        """Return this node's full state, encoded as a push/pull message."""
        nodes = tuple(node.to_wire() for node in self._table.list_nodes())
        return wire.encode(PushPull(join, nodes, self._encode_user_state(join)))

    def _merge_remote_state(self, state: PushPull, source: Address) -> str:
        """Merge a peer's push/pull state. Return the reason if it is refused, and "" otherwise."""
        error = self._find_protocol_version_conflict(state.nodes)
        if error:
            return error
        nodes: Iterable[wire.NodeState] = state.nodes
        alive = [node for node in nodes if node.state is ALIVE]
        rejected = dict(self._find_rejected_members((node.name, node.meta) for node in alive))
        at_source = (
            [node for node in alive if wire.unpack_address(node.address, node.port)[0] == source[0]]
            if rejected
            else []
        )
        for node in alive:
            # The sender's own entry is never stale: a restart may have lowered its incarnation.
            if node.name in rejected and node not in at_source and self._is_stale_update(node.name, node):
                del rejected[node.name]
        if rejected:
            # Refuse the whole state only if the sender is rejected. Otherwise skip the rejected members.
            if all(node.name in rejected for node in at_source):
                return next(iter(rejected.values()))
            for node in alive:
                if node.name in rejected:
                    self._warn(f"ignoring member {node.name} from {source[0]}: {rejected[node.name]}")
                    self._declare_member_dead_if_replaced(node)
            nodes = [node for node in nodes if node.name not in rejected]
        self._merge_node_states(nodes)
        try:
            self._merge_user_state(state.user_state, state.join)
        except MalformedMessage as malformed:
            return str(malformed)
        return ""

    def _open_stream(
        self,
        address: Address,
        request: bytes,
        timeout_ns: int,
        reply: Callable[[wire.StreamMessage], str],
        done: Callable[[str], None],
    ) -> None:
        self._next_token += 1
        self._streams[self._next_token] = _PendingStream(address, reply, done)
        self._effects.append(OpenStream(self._next_token, address, request, timeout_ns))


def _get_reply_address(message: Ping | IndirectPing, source: Address) -> Address:
    """Return the reply address in the message, or the packet's source if the message has none."""
    if message.source_address and message.source_port:
        return wire.unpack_address(message.source_address, message.source_port)
    return source
