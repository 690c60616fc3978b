"""Invariants of how an agent handles each gossip message.

Gossip repairs itself, so a message that is dropped or not passed on shows to clients only as a rare delay.

Verifies
--------
- Updates Take Effect: a newer update changes a member's state and is passed on, and an older one does neither
  (SWIM section 4.2). A push/pull alone does not declare a member dead, but leaves no newer state behind.
  The member list has the resulting status, address and tags.
- Accusations Are Refuted: an agent answers a current accusation by broadcasting a higher incarnation.
- Intents Take Effect: exactly the newer intents change a member's status, and are passed on.
- Events Are Delivered: an agent delivers and passes on exactly the events that are new to it, unless they
  precede its join or have left its buffer. A push/pull delivers those that it has missed.
- Members Stay: a suspect is not declared dead before the minimum timeout. A failed or left member is not
  reaped before its timeout, unless an operator prunes it.
- Clocks Pass Messages: a Lamport clock is ahead of each intent and event that the agent has handled, and a
  push/pull brings it up to the peer's.
"""

from __future__ import annotations

from collections.abc import Iterable

from splitbrain.impl.gossip import Gossip, serf_messages
from splitbrain.impl.gossip.serf_membership import LAMPORT_STEP_MAX, LamportClock, _MemberRecord
from splitbrain.impl.gossip.serf_messages import EventMessage, JoinIntent, LeaveIntent
from splitbrain.impl.gossip.swim import INCARNATION_STEP_MAX
from splitbrain.impl.gossip.table import Node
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

_STATUS_AFTER = {LeaveIntent: {"alive": "leaving", "failed": "left"}, JoinIntent: {"leaving": "alive"}}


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
        self._delivered: set[tuple[int, str, bytes]] = set()
        self._joined_time = 0
        self._pruned: set[str] = set()
        observe_before(core, "_on_suspicion_timeout", self._check_suspicion_age)
        observe_before(core, "_erase_member", self._check_reaping)
        observe_before(core, "_broadcast", self._count_broadcast)
        for kind in ("alive", "suspect", "dead"):
            observe(core, f"_handle_{kind}_update", self._observe_update)
        for kind in ("join", "leave"):
            observe(core, f"_handle_{kind}_intent", self._observe_intent)
        observe(core, "_handle_user_event", self._observe_event)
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
            self._check_member_list(update)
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
        self._check_member_list(update)
        expected = _predict_state(state, incarnation, update), max(incarnation, update.incarnation)
        if (node.state, node.incarnation) != expected:
            change = f"from {state.name} at {incarnation} to {node.state.name} at {node.incarnation}"
            self._report("Updates Take Effect", f"goes {change} for {message}")
        if was_broadcast and update.incarnation < incarnation:
            self._report("Updates Take Effect", f"passes on {message}, but knows incarnation {incarnation}")
        if not was_broadcast and node.state is not state:
            self._report("Updates Take Effect", f"does not pass on {message}")

    def _check_member_list(self, update: Alive | Suspect | Dead) -> None:
        node, member = self._core._table.get(update.node), self._core.get_member(update.node)
        listed = (member.address, member.tags) if member and member.status in ("alive", "leaving") else None
        known = (
            (node.address, serf_messages.decode_tags(node.meta))
            if node and not node.is_dead_or_left
            else None
        )
        if listed != known or (node is None and isinstance(update, Alive)):
            status = f"as {member.status} at {member.address}" if member else "not at all"
            news = f"{type(update).__name__} with incarnation {update.incarnation}"
            text = f"lists {update.node} {status} after the update {news}"
            if listed and known:
                text += f", with the tags {dict(listed[1])} in place of {dict(known[1])} at {known[0]}"
            self._report("Updates Take Effect", text)

    def _observe_member_merge(self, states: Iterable[NodeState]) -> Observation:
        table = self._core._table
        live = {node.name for node in table.list_nodes() if not node.is_dead_or_left}
        yield
        for node in table.list_nodes():
            if node.name in live and node.state is DEAD:
                self._report("Updates Take Effect", f"declares {node.name} dead because of a push/pull")
        for remote in states:
            own = table.get(remote.name)
            if own is None:
                is_behind = remote.state is ALIVE
            else:
                is_same = own.address_bytes == remote.address and own.name != self._core.name
                newest = remote.incarnation, remote.state is not ALIVE
                is_behind = is_same and (own.incarnation, own.state is not ALIVE) < newest
            if is_behind:
                self._report(
                    "Updates Take Effect", f"ignores the newer state of {remote.name} in a push/pull"
                )

    def _check_suspicion_age(self, node: Node) -> None:
        config, age_ns = self._core.config, self._core.now_ns - node.changed_ns
        if age_ns < config.suspicion_multiplier * config.probe_interval_ns:
            self._report("Members Stay", f"declares {node.name} dead after {age_ns / 1e9:.1f} s of suspicion")

    def _check_reaping(self, record: _MemberRecord) -> None:
        config, age_ns = self._core.config, self._core.now_ns - record.changed_ns
        timeout_ns = config.reconnect_timeout_ns if record.status == "failed" else config.tombstone_timeout_ns
        if record.status == "alive" or (age_ns <= timeout_ns and record.name not in self._pruned):
            self._report("Members Stay", f"reaps the {record.status} member {record.name} early")

    def _observe_intent(self, intent: JoinIntent | LeaveIntent) -> Observation:
        if isinstance(intent, LeaveIntent) and intent.prune:
            self._pruned.add(intent.node)
        record = self._core._records.get(intent.node)
        status, time = (record.status, record.status_time) if record else ("", 0)
        is_passed_on = yield
        self._check_clock(self._core._clock, intent.lamport_time + 1, f"a {type(intent).__name__}")
        if record is None:
            return
        found, expected = (record.status, record.status_time, is_passed_on), (status, time, False)
        if (
            intent.node == self._core.name
            and self._core._phase == "member"
            and isinstance(intent, LeaveIntent)
        ):
            if intent.lamport_time >= record.status_time:
                self._report("Accusations Are Refuted", f"does not refute {intent}")
            return
        if intent.lamport_time > time:
            expected = _STATUS_AFTER[type(intent)].get(status, status), intent.lamport_time, True
        if found != expected:
            self._report("Intents Take Effect", f"has {found} after {intent}, not {expected}")

    def _is_due(self, time: int, name: str, payload: bytes) -> bool:
        time_min = max(self._joined_time, self._core._event_clock.time - self._core.config.event_buffer)
        return time >= time_min and (time, name, payload) not in self._delivered

    def _observe_event(self, message: EventMessage) -> Observation:
        event, effects = (message.lamport_time, message.name, message.payload), len(self._core._effects)
        is_passed_on = yield
        self._check_clock(self._core._event_clock, message.lamport_time + 1, "an event")
        is_due = self._is_due(*event)
        if not is_due == is_passed_on == (len(self._core._effects) > effects):
            action = "drops the new" if is_due else "accepts the old"
            self._report("Events Are Delivered", f"{action} event {message.name} of time {event[0]}")
        self._delivered.add(event)

    def _observe_clock_merge(self, state: bytes, join: bool) -> Observation:
        if not state:
            yield
            return
        core, remote = self._core, serf_messages.decode_state(state)
        if join and core._joins_pending:
            self._joined_time = max(self._joined_time, remote.event_time)
        yield
        self._check_clock(core._clock, remote.lamport_time, "a peer's intents")
        self._check_clock(core._event_clock, remote.event_time, "a peer's events")
        self._check_clock(core._query_clock, remote.query_time, "a peer's queries")
        for slot in filter(None, remote.events):
            if any(self._is_due(slot.lamport_time, *event) for event in slot.events):
                self._report("Events Are Delivered", f"ignores a peer's event of time {slot.lamport_time}")

    def _check_clock(self, clock: LamportClock, time_min: int, cause: str) -> None:
        if clock.time < min(time_min, LAMPORT_STEP_MAX):
            self._report("Clocks Pass Messages", f"is at time {clock.time} after {cause}, not at {time_min}")
