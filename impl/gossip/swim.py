"""SWIM's member states (alive, suspect, dead, left), and the precedence of membership updates.

Rules
-----
1. Incarnation numbers order the updates about a member, and only that member increments its own. If it is
   known at incarnation i, an alive update needs j > i, and a suspect or dead update needs j ≥ i.
2. A suspect is declared dead when its suspicion times out. A live member that learns that it is suspect or
   dead refutes the accusation: it broadcasts an alive update with a higher incarnation.
3. A dead update from the member itself means that it left.
4. Each accepted update is queued for rebroadcast once.
5. A dead member in a push/pull only becomes suspect, because the other side of a healed partition considers
   all members on this side dead.
6. A name is bound to its member's address. Another address may take the name after the member has left, or
   has been dead for longer than `dead_node_reclaim_ns`.

Difference from memberlist 0.2: the higher incarnation of a suspect or dead update is recorded even if the
member is already suspect or dead. Otherwise an older alive update could revive it.

Sources: SWIM sections 4.1 and 4.2; Lifeguard section IV; memberlist state.go (`aliveNode`, `suspectNode`,
`deadNode`, `refute`, `mergeState`, `verifyProtocol`).
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from . import formulas, wire
from .broadcasts import TransmitQueue
from .config import Config
from .effects import Address, Effect, LogWarning
from .suspicion import Suspicion
from .table import Node, NodeTable
from .timers import Timer, TimerHeap
from .wire import ALIVE, DEAD, LEFT, SUSPECT, Alive, Dead, MemberState, NodeState, Suspect, Versions

VERSIONS: Versions = (1, 5, 2, 2, 5, 5)
"""The minimum, maximum and current versions of memberlist's protocol and of Serf's, as in Serf 0.9."""

INCARNATION_MAX = 2**32 - 1

INCARNATION_STEP_MAX = 2**16
"""The most that one update can raise an incarnation. An accusation at INCARNATION_MAX could not be
refuted."""

Update = TypeVar("Update", Alive, Suspect, Dead)


@dataclass(slots=True)
class _SuspicionTimer:
    """A running suspicion and the timer for its timeout."""

    suspicion: Suspicion
    timer: Timer


class Swim:
    """One node's view of the membership, without probing or I/O. Subclasses override the `_on_…` hooks."""

    def __init__(
        self, name: str, address: Address, meta: bytes, config: Config, random: random.Random, now_ns: int
    ) -> None:
        self.name = name
        self.config = config
        self._random = random
        self._now = now_ns
        self._effects: list[Effect] = []
        self._timers = TimerHeap()
        self._table = NodeTable(random, config.gossip_to_the_dead_ns, config.tombstone_timeout_ns)
        self._broadcasts = TransmitQueue()
        self._suspicion_timers: dict[str, _SuspicionTimer] = {}
        self._health = 0
        self._leaving = False
        host, port = address
        self._me = Node(name, wire.pack_ip_address(host), port, address, meta, VERSIONS, 1, ALIVE, now_ns)
        self._table.add(self._me)

    @property
    def now_ns(self) -> int:
        """The current time, as the caller last supplied it. This class reads no clock."""
        return self._now

    @property
    def incarnation(self) -> int:
        """This node's incarnation number."""
        return self._me.incarnation

    @property
    def health_score(self) -> int:
        """This node's estimate of its own health (Lifeguard's awareness score), from 0 (healthy) to
        `awareness_max_multiplier - 1` (worst)."""
        return self._health

    # --- hooks for subclasses

    def _on_member_alive(self, node: Node) -> None:
        """Handle a member that has joined, or has returned after being dead or left."""

    def _on_member_metadata_changed(self, node: Node) -> None:
        """Handle a change of a member's metadata."""

    def _on_member_suspected(self, node: Node) -> None:
        """Handle a member that has become suspect."""

    def _on_suspicion_cleared(self, node: Node) -> None:
        """Handle a suspect that has refuted its suspicion."""

    def _on_member_dead_or_left(self, node: Node) -> None:
        """Handle a member that has died or left."""

    def _on_leave_broadcast_done(self) -> None:
        """Handle the end of the broadcast that announces that this node has left the pool. Subclasses
        override this hook."""

    # --- membership updates

    def _handle_alive_update(self, update: Alive) -> None:
        if update.node == self.name:
            self._handle_alive_update_about_self(update)
            return
        if update.versions[0] == 0 or update.versions[0] > update.versions[1]:
            self._warn(f"ignoring {update.node}: its protocol versions are {update.versions[:3]}")
            return
        node = self._table.get(update.node)
        moves = False
        if node is None:
            node = Node(
                name=update.node,
                address_bytes=update.address,
                port=update.port,
                address=wire.unpack_address(update.address, update.port),
                meta=update.meta,
                versions=update.versions,
                incarnation=-1,
                state=DEAD,
                changed_ns=self._now,
            )
            self._table.add(node)
        elif node.address != wire.unpack_address(update.address, update.port):
            moves = self._can_reclaim_name(node)
            if not moves:
                claimant = _format_address(wire.unpack_address(update.address, update.port))
                self._warn(
                    f"name conflict: {update.node} is {node.state.name.lower()} at "
                    f"{_format_address(node.address)}, and claimed by {claimant}"
                )
                return
        if not moves and not self._is_alive_update_newer(node, update):
            return
        update = self._limit_incarnation_jump(update, node)
        node = self._table.get_mutable(node)
        self._cancel_suspicion(node)
        self._broadcast(update)
        was, meta_was = node.state, node.meta
        node.incarnation, node.meta, node.versions = update.incarnation, update.meta, update.versions
        node.set_address(update.address, update.port)
        if was is not ALIVE:
            self._table.set_state(node, ALIVE, self._now)
        if was in (DEAD, LEFT):
            self._on_member_alive(node)
            return
        if was is SUSPECT:
            self._on_suspicion_cleared(node)
        if meta_was != update.meta:
            self._on_member_metadata_changed(node)

    def _is_alive_update_newer(self, node: Node, update: Alive) -> bool:
        """Return whether an alive update has a higher incarnation than the known one (SWIM section 4.2)."""
        return update.incarnation > node.incarnation

    def _handle_alive_update_about_self(self, update: Alive) -> None:
        """Handle an alive update that names this node.

        If the update has another address, warn of a name conflict. If it is newer than this node's own state
        or contradicts it, as can happen after a restart, refute it. Ignore the update if it has an older
        incarnation, or if this node is leaving.
        """
        if self._leaving or update.incarnation < self._me.incarnation:
            return
        if wire.unpack_address(update.address, update.port) != self._me.address:
            claimant = _format_address(wire.unpack_address(update.address, update.port))
            self._warn(f"name conflict: {claimant} claims our name {self.name}")
            return
        same = update.meta == self._me.meta and update.versions == self._me.versions
        if update.incarnation > self._me.incarnation or not same:
            self._refute_accusation(update.incarnation)

    def _can_reclaim_name(self, node: Node) -> bool:
        """Return whether a member at another address may take over the name of `node`.

        It may if `node` has left. It also may if `node` has been dead for longer than the setting
        `dead_node_reclaim_ns`, unless that setting is 0. See rule 6 of this module.
        """
        reclaim_ns = self.config.dead_node_reclaim_ns
        if node.state is DEAD:
            return 0 < reclaim_ns < self._now - node.changed_ns
        return node.state is LEFT

    def _limit_incarnation_jump(self, update: Update, node: Node) -> Update:
        """Return `update` with its incarnation limited to `INCARNATION_STEP_MAX` above that of `node`.

        `node` is the local record of the member that the update is about. A larger jump also causes a
        warning.
        """
        highest = max(node.incarnation, 0) + INCARNATION_STEP_MAX
        if update.incarnation <= highest:
            return update
        self._warn(f"{update.node} jumped from incarnation {node.incarnation} to {update.incarnation}")
        return replace(update, incarnation=highest)

    def _handle_suspect_update(self, update: Suspect) -> None:
        node = self._table.get(update.node)
        if node is self._me:
            self._handle_accusation_against_self(update)
            return
        if node is None or update.incarnation < node.incarnation:
            return
        update = self._limit_incarnation_jump(update, node)
        node = self._table.get_mutable(node)
        node.incarnation = update.incarnation
        pending = self._suspicion_timers.get(node.name)
        if pending is not None:
            if pending.suspicion.add_confirmation(update.accuser):
                self._broadcast(update)
                pending.timer.cancel()
                pending.timer = self._timers.call_at(
                    pending.suspicion.deadline_ns, partial(self._on_suspicion_timeout, node)
                )
            return
        if node.is_dead_or_left:
            return
        self._broadcast(update)
        self._table.set_state(node, SUSPECT, self._now)
        n = len(self._table)
        min_ns = formulas.compute_suspicion_timeout_min_ns(
            self.config.suspicion_multiplier, n, self.config.probe_interval_ns
        )
        suspicion = Suspicion(
            accuser=update.accuser,
            expected=formulas.compute_expected_confirmations(self.config.suspicion_multiplier, n),
            min_ns=min_ns,
            max_ns=self.config.suspicion_max_timeout_multiplier * min_ns,
            now_ns=self._now,
        )
        timer = self._timers.call_at(suspicion.deadline_ns, partial(self._on_suspicion_timeout, node))
        self._suspicion_timers[node.name] = _SuspicionTimer(suspicion, timer)
        self._on_member_suspected(node)

    def _on_suspicion_timeout(self, node: Node) -> None:
        """Declare a suspect dead after its suspicion has timed out."""
        self._handle_dead_update(Dead(node.incarnation, node.name, self.name))

    def _cancel_suspicion(self, node: Node) -> None:
        """Cancel the node's suspicion, if it has one."""
        pending = self._suspicion_timers.pop(node.name, None)
        if pending is not None:
            pending.timer.cancel()

    def _handle_dead_update(self, update: Dead) -> None:
        node = self._table.get(update.node)
        if node is self._me and not self._leaving:
            self._handle_accusation_against_self(update)
            return
        if node is None or update.incarnation < node.incarnation:
            return
        update = self._limit_incarnation_jump(update, node)
        node = self._table.get_mutable(node)
        self._cancel_suspicion(node)
        node.incarnation = update.incarnation
        if node.is_dead_or_left:
            return
        self._broadcast(update)
        left = update.accuser == update.node
        self._table.set_state(node, LEFT if left else DEAD, self._now)
        self._on_member_dead_or_left(node)

    def _handle_accusation_against_self(self, update: Suspect | Dead) -> None:
        """Refute an update that declares this node suspect or dead. Do nothing if this node is leaving.

        An update that is 1 to `INCARNATION_STEP_MAX` incarnations behind this node has already been refuted,
        and is ignored. An even older update is refuted again: peers raise their record of an incarnation by
        at most `INCARNATION_STEP_MAX` at a time, so they need several refutations to catch up.
        """
        ahead = self._me.incarnation - update.incarnation
        if not self._leaving and not 0 < ahead <= INCARNATION_STEP_MAX:
            self._refute_accusation(update.incarnation)

    def _refute_accusation(self, accused_incarnation: int) -> None:
        """Refute the claim that this node is suspect or dead, by broadcasting an alive update with an
        incarnation above `accused_incarnation`. Also worsen this node's `health_score` by one."""
        self._increase_own_incarnation(accused_incarnation)
        self._adjust_health_score(1)
        self._broadcast_alive()

    # --- this node's own state

    def _broadcast_alive(self) -> None:
        """Broadcast an alive update with this node's current incarnation."""
        self._broadcast(self._make_own_alive_update())

    def _make_own_alive_update(self) -> Alive:
        me = self._me
        return Alive(me.incarnation, me.name, me.address_bytes, me.port, me.meta, me.versions)

    def _increase_own_incarnation(self, above: int = 0) -> None:
        self._me.incarnation = min(max(self._me.incarnation, above) + 1, INCARNATION_MAX)

    def _set_and_broadcast_metadata(self, meta: bytes) -> None:
        self._me.meta = meta
        self._increase_own_incarnation()
        self._broadcast_alive()

    def _adjust_health_score(self, delta: int) -> None:
        self._health = min(max(0, self._health + delta), self.config.awareness_max_multiplier - 1)

    def _broadcast(self, update: Alive | Suspect | Dead) -> None:
        on_done = self._on_leave_broadcast_done if update.node == self.name and self._leaving else None
        self._broadcasts.add(wire.encode(update), update.node, on_done)

    def _warn(self, text: str) -> None:
        self._effects.append(LogWarning(text))

    # --- push/pull

    def _merge_node_states(self, nodes: Iterable[NodeState]) -> None:
        """Merge the member states of a peer's push/pull."""
        get = self._table.get
        for state in nodes:
            node = get(state.name)
            if node is not None and state.state is not SUSPECT and node.matches_remote_state(state):
                continue  # Fast path: in a large pool nearly all states are unchanged.
            match state.state:
                case MemberState.ALIVE:
                    self._handle_alive_update(
                        Alive(
                            state.incarnation,
                            state.name,
                            state.address,
                            state.port,
                            state.meta,
                            state.versions,
                        )
                    )
                case MemberState.LEFT:
                    self._handle_dead_update(Dead(state.incarnation, state.name, state.name))
                case MemberState.DEAD:
                    self._merge_dead_member_state(state)
                case MemberState.SUSPECT:
                    self._handle_suspect_update(Suspect(state.incarnation, state.name, self.name))

    def _merge_dead_member_state(self, state: NodeState) -> None:
        """Suspect a member that a peer's push/pull lists as dead, instead of declaring it dead.

        The peer may be wrong: just after a partition heals, it may still list every member that it could not
        reach as dead (rule 5 of this module).
        """
        self._handle_suspect_update(Suspect(state.incarnation, state.name, self.name))

    def _find_protocol_version_conflict(self, nodes: Iterable[NodeState]) -> str:
        """Return why the protocol versions of `nodes` and the known members conflict, or "" if they do not.

        Each live member's current version must be supported by all live members. This applies both to
        memberlist's protocol and to Serf's (the "delegate protocol").
        """
        known = {state.versions: state.name for state in nodes if state.state is ALIVE}
        known |= {node.versions: node.name for node in self._table.list_nodes() if node.state is ALIVE}
        if not known:
            return ""
        for protocol, first in (("protocol", 0), ("delegate protocol", 3)):
            lowest = max(versions[first] for versions in known)
            highest = min(versions[first + 1] for versions in known)
            for versions, name in known.items():
                if not lowest <= versions[first + 2] <= highest:
                    speaks = versions[first + 2]
                    return f"{name} speaks {protocol} version {speaks}, not within {lowest} to {highest}"
        return ""


def _format_address(address: Address) -> str:
    return f"{address[0]}:{address[1]}"
