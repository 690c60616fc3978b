"""Invariants of how an agent handles each gossip message.

Gossip repairs itself, so a message that is dropped or not passed on shows to clients only as a rare delay.

Verifies
--------
- Updates Take Effect: a newer update changes a member's state and is passed on, and an older one does neither
  (SWIM section 4.2). A push/pull alone does not declare a member dead.
- Accusations Are Refuted: an agent answers a current accusation by broadcasting a higher incarnation.
- Clocks Pass Messages: a Lamport clock is ahead of each intent and event that the agent has handled, and a
  push/pull brings it up to the peer's.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

from splitbrain.impl.gossip import Gossip, serf_messages
from splitbrain.impl.gossip.serf_membership import LAMPORT_STEP_MAX, LamportClock
from splitbrain.impl.gossip.swim import INCARNATION_STEP_MAX
from splitbrain.impl.gossip.wire import (
    ALIVE,
    DEAD,
    LEFT,
    SUSPECT,
    Alive,
    Dead,
    MemberState,
    NodeState,
    Suspect,
)
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_before
from splitbrain.impl.simulation.shell.subject import Subject


def _predict_state(state: MemberState, incarnation: int, update: Alive | Suspect | Dead) -> MemberState:
    """Return the state in which `update` leaves a member that is known in `state` at `incarnation`."""
    if isinstance(update, Alive):
        return ALIVE if update.incarnation > incarnation else state
    if update.incarnation < incarnation or state in (DEAD, LEFT):
        return state
    if isinstance(update, Suspect):
        return SUSPECT
    return LEFT if update.accuser == update.node else DEAD


class UpdateObserver:
    """The checks of the messages that one gossip core handles."""

    def __init__(self, subject: Subject, core: Gossip) -> None:
        self._report = subject.report
        self._core = core
        self._broadcasts = 0
        observe_before(core, "_broadcast", self._count_broadcast)
        for kind in ("alive", "suspect", "dead"):
            observe(core, f"_handle_{kind}_update", self._observe_update)
        for kind in ("join", "leave"):
            observe(core, f"_handle_{kind}_intent", partial(self._observe_message, core._clock))
        observe(core, "_handle_user_event", partial(self._observe_message, core._event_clock))
        observe(core, "_merge_node_states", self._observe_member_merge)
        observe(core, "_merge_user_state", self._observe_clock_merge)

    def _count_broadcast(self, update: object) -> None:
        self._broadcasts += 1

    def _observe_update(self, update: Alive | Suspect | Dead) -> Observation:
        core = self._core
        node = core._table.get(update.node)
        # New members, capped incarnations and name conflicts have rules of their own.
        if (
            node is None
            or update.incarnation > node.incarnation + INCARNATION_STEP_MAX
            or (
                isinstance(update, Alive) and (update.address, update.port) != (node.address_bytes, node.port)
            )
        ):
            yield
            return
        state, incarnation, broadcasts = node.state, node.incarnation, self._broadcasts
        yield
        node, was_broadcast = core._table.get(update.node) or node, self._broadcasts > broadcasts
        message = f"the update {type(update).__name__} about {update.node} at {update.incarnation}"
        if update.node == core.name:
            is_echo = isinstance(update, Alive) and update.incarnation == incarnation
            is_accused = update.incarnation >= incarnation and not (is_echo or core._leaving)
            if is_accused and not (core.incarnation > update.incarnation and was_broadcast):
                self._report("Accusations Are Refuted", f"does not refute {message}")
            return
        expected = _predict_state(state, incarnation, update), max(incarnation, update.incarnation)
        if (node.state, node.incarnation) != expected:
            change = f"from {state.name} at {incarnation} to {node.state.name} at {node.incarnation}"
            self._report("Updates Take Effect", f"goes {change} for {message}")
        if was_broadcast and update.incarnation < incarnation:
            self._report("Updates Take Effect", f"passes on {message}, but knows incarnation {incarnation}")
        if not was_broadcast and node.state is not state:
            self._report("Updates Take Effect", f"does not pass on {message}")

    def _observe_member_merge(self, states: Iterable[NodeState]) -> Observation:
        table = self._core._table
        live = {node.name for node in table.list_nodes() if not node.is_dead_or_left}
        yield
        for node in table.list_nodes():
            if node.name in live and node.state is DEAD:
                self._report("Updates Take Effect", f"declares {node.name} dead because of a push/pull")

    def _observe_message(self, clock: LamportClock, message: Any) -> Observation:
        yield
        self._check_clock(clock, message.lamport_time + 1, f"a {type(message).__name__}")

    def _observe_clock_merge(self, state: bytes, join: bool) -> Observation:
        yield
        if state:
            core, remote = self._core, serf_messages.decode_state(state)
            self._check_clock(core._clock, remote.lamport_time, "a peer's intents")
            self._check_clock(core._event_clock, remote.event_time, "a peer's events")
            self._check_clock(core._query_clock, remote.query_time, "a peer's queries")

    def _check_clock(self, clock: LamportClock, time_min: int, cause: str) -> None:
        if clock.time < min(time_min, LAMPORT_STEP_MAX):
            self._report("Clocks Pass Messages", f"is at time {clock.time} after {cause}, not at {time_min}")
