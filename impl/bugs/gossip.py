"""Gossip cores with one known bug each.

"Bug N" at the start of a docstring identifies the bug in `tests/support/mutants`.
"""

from __future__ import annotations

import zlib
from functools import partial
from typing import Any

from splitbrain.impl.gossip import Gossip, SendDatagram
from splitbrain.impl.gossip.memberlist import _Probe
from splitbrain.impl.gossip.serf_messages import LeaveIntent
from splitbrain.impl.gossip.table import Node
from splitbrain.impl.gossip.wire import Ack, Alive, Dead, MessageKind, NodeState, Suspect

# ---- Member states


class NeverRefutes(Gossip):
    """An accused member never refutes (breaks SWIM section 4.2)."""

    skips_shell_invariants = True

    def _refute_accusation(self, accused_incarnation: int) -> None:
        """Ignore the accusation."""


class RefutesFromItsOwnIncarnation(Gossip):
    """Bug 63. A refutation increments the member's own incarnation and ignores the accusation's."""

    skips_shell_invariants = True

    def _refute_accusation(self, accused_incarnation: int) -> None:
        super()._refute_accusation(self._me.incarnation)


class IgnoresNewerDeadUpdates(Gossip):
    """Bug 64. A dead update for a member that is already dead is ignored, even if its incarnation is higher.
    An older alive update can then revive the member."""

    skips_shell_invariants = True

    def _handle_dead_update(self, update: Dead) -> None:
        node = self._table.get(update.node)
        if node is None or not node.is_dead_or_left:
            super()._handle_dead_update(update)


class AcceptsStaleAliveUpdates(Gossip):
    """Bug 65. A member accepts an alive update with an unchanged incarnation, so a stale update revives a
    suspect or dead member (breaks SWIM section 4.2)."""

    skips_shell_invariants = True

    def _is_alive_update_newer(self, node: Node, update: Alive) -> bool:
        return update.incarnation >= node.incarnation


class MarksDeadWithoutSuspicion(Gossip):
    """Bug 71. A member that a push/pull peer reports dead is marked dead without being suspected first."""

    skips_shell_invariants = True

    def _merge_dead_member_state(self, state: NodeState) -> None:
        self._handle_dead_update(Dead(state.incarnation, state.name, self.name))


class MarksLeavingMemberAsFailed(Gossip):
    """Bug 73. A member that leaves is marked as failed."""

    skips_shell_invariants = True

    def _handle_dead_update(self, update: Dead) -> None:
        super()._handle_dead_update(
            Dead(update.incarnation, update.node, self.name if update.node != self.name else update.node)
        )

    def _handle_leave_intent(self, intent: LeaveIntent) -> bool:
        return intent.node == self.name and super()._handle_leave_intent(intent)


class AllowsTakeoverOfLiveMemberName(Gossip):
    """Bug 77. A name can be claimed from a new address while its owner is alive."""

    def _can_reclaim_name(self, node: Node) -> bool:
        return True


class RejectsNewAddressAfterLeave(Gossip):
    """Bug 77. A name cannot move to a new address after its owner has left."""

    def _can_reclaim_name(self, node: Node) -> bool:
        return False


# ---- Probes


class NoIndirectProbes(Gossip):
    """Bug 67. There are no indirect probes."""

    def _send_indirect_pings(self, probe: _Probe) -> None:
        pass


class ProbesAtRandom(Gossip):
    """Bug 76. Probe targets are picked at random, so some members go unprobed for a long time."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        table = self._table
        table.pick_next_probe_target = lambda wanted, now_ns: next(  # type: ignore[method-assign]
            iter(table.pick_random_nodes(1, wanted)), None
        )


class AcceptsAckOfAnyProbe(Gossip):
    """Bug 68. Any ack completes the current probe, even an ack for another probe."""

    def _receive_ack(self, ack: Ack) -> None:
        sequence = ack.sequence if self._probe is None else self._probe.sequence
        super()._receive_ack(Ack(sequence))


class NeverAdjustsHealthScore(Gossip):
    """Bug 69. No awareness score (Lifeguard): a slow member keeps accusing others at full speed."""

    def _adjust_health_score(self, delta: int) -> None:
        pass


class RestartsSuspicionTimer(Gossip):
    """Bug 70. Each confirmation of a suspicion restarts its timer."""

    def _handle_suspect_update(self, update: Suspect) -> None:
        pending = self._suspicion_timers.get(update.node)
        before = 0 if pending is None else pending.suspicion.confirmations
        super()._handle_suspect_update(update)
        node = self._table.get(update.node)
        if pending is not None and node is not None and pending.suspicion.confirmations > before:
            pending.suspicion._start_ns = self._now
            pending.timer.cancel()
            pending.timer = self._timers.call_at(
                pending.suspicion.deadline_ns, partial(self._on_suspicion_timeout, node)
            )


# ---- Broadcasts


class NeverRetransmitsBroadcasts(Gossip):
    """Bug 74. Each member sends a broadcast only once, regardless of cluster size."""

    def _compute_retransmit_limit(self) -> int:
        return 1


class OverflowsPacketMessageCount(Gossip):
    """Bug 75. A packet can hold more than 255 messages, which overflows its one-byte count."""

    def _take_broadcasts(self, bytes_free: int, count_max: int) -> list[bytes]:
        return super()._take_broadcasts(bytes_free, 10_000)

    def _send_compound_packet(self, to: tuple[str, int], parts: list[bytes], node: Node | None) -> None:
        if len(parts) <= 255:
            super()._send_compound_packet(to, parts, node)
            return
        lengths = b"".join(len(part).to_bytes(2, "big") for part in parts)
        body = bytes((MessageKind.COMPOUND, len(parts) & 0xFF)) + lengths + b"".join(parts)
        packet = bytes((MessageKind.CRC,)) + zlib.crc32(body).to_bytes(4, "big") + body
        self._effects.append(SendDatagram(to, packet))
