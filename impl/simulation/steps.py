"""A step-by-step trace of the Raft and gossip protocols, for visualizing a simulated run.

Rules
-----
1. A step is a plain mapping, so that the viewer does not depend on the agent. `harness.store.protocol_trace`
   defines its fields.
2. A message gets an `arrived` time when its receiver handles it. A message without one was lost.
3. Messages without new information are omitted: heartbeats after a leader's first, and their responses.
4. Only the latest steps are kept, and the earlier changes of role, from which a report draws the leaders.
"""

from __future__ import annotations

import logging
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, assert_never, cast

from splitbrain.impl.gossip import Gossip, MemberChanged, SendDatagram, wire
from splitbrain.impl.gossip.effects import Address, Effect
from splitbrain.impl.raft import Effects, Raft
from splitbrain.impl.raft.messages import (
    AppendEntries,
    AppendReply,
    Entry,
    InstallSnapshot,
    Message,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
)
from splitbrain.impl.simulation.gossip.invariants import InvariantCheckingGossipMixin
from splitbrain.impl.simulation.raft.invariants import InvariantCheckingRaftMixin

STEPS_MAX = 20_000
IN_FLIGHT_MAX = 1_000
"""The number of in-flight messages tracked per link. Older ones count as lost."""
ENTRIES_SHOWN = 12
"""The number of entries shown from the end of a server's log."""

Step = dict[str, Any]

log = logging.getLogger("raft")


class StepRecorder:
    """A recorder that builds a protocol trace of a simulated cluster. Each Raft or gossip message, and each
    state change, becomes one step of the trace.

    `now` returns the simulated time in seconds.
    """

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._steps: deque[Step] = deque(maxlen=STEPS_MAX)
        self._early_roles: deque[Step] = deque(maxlen=STEPS_MAX)
        """The changes of role and the stops that no longer fit into `_steps`."""
        self._last_early_role: dict[str, tuple[str | None, int | None]] = {}
        self._count = 0
        self._nodes: dict[str | Address, str] = {}
        """Maps server ids, member names and addresses to node names."""
        self._last_sent: dict[tuple[str, str], tuple[int, int]] = {}
        """For each (source, target), the term and index of the last AppendEntries or AppendReply."""
        self._in_flight: defaultdict[tuple[Any, Any], deque[tuple[Any, Step]]] = defaultdict(
            partial(deque, maxlen=IN_FLIGHT_MAX)
        )
        """For each (source, target), the messages in flight and their steps."""

    def export_steps(self) -> Sequence[Step]:
        """Return the steps in time order, with ids and addresses replaced by node names."""
        node_keys = ("to", "vote", "leader", "member")
        steps = [
            {key: self._nodes.get(value, value) if key in node_keys else value for key, value in step.items()}
            for step in (*self._early_roles, *self._steps)
        ]
        if self._count > len(steps):
            steps[0]["left_out"] = self._count - len(steps)
        return steps

    def record_stop(self, node: str) -> None:
        """Record that the node's agent has stopped."""
        self._add_step(node, ended=True)

    def _add_step(self, node: str, **fields: Any) -> Step:
        step = {"at": self._now(), "node": node, **fields}
        if len(self._steps) == self._steps.maxlen:
            self._keep_if_role_changed(self._steps[0])
        self._steps.append(step)
        self._count += 1
        return step

    def _keep_if_role_changed(self, step: Step) -> None:
        role = step.get("role"), step.get("term")
        if ("role" in step or "ended" in step) and role != self._last_early_role.get(step["node"]):
            self._last_early_role[step["node"]] = role
            self._early_roles.append(step)

    # --- Servers

    def instrument_raft(self, core: type[Raft], node: str) -> type[Raft]:
        """Return a subclass of the Raft class `core` that records its messages and state changes under
        `node`. `core` must come from `RaftInvariants.instrument_core_class`."""
        return cast(type[Raft], type(core.__name__, (_TracedRaft, core), {"_steps": self, "_node": node}))

    def map_server_id_to_node(self, core: Raft, node: str) -> None:
        self._nodes[core.id] = node

    def record_raft_state(self, core: Raft, node: str) -> None:
        """Record a server's current role, term, vote and log."""
        entries = core.log
        first = max(entries.base_index, entries.last_index - ENTRIES_SHOWN) + 1
        self._add_step(
            node,
            role=core.role.value,
            term=core.term,
            vote=core.vote or "",
            leader=core.leader or "",
            last=entries.last_index,
            terms=[entries.term_at(index) for index in range(first, entries.last_index + 1)],
            commit=core.commit_index,
        )

    def record_sent_message(self, message: Message, node: str) -> None:
        description = self._describe_raft_message(message)
        if description:
            about, says = description
            step = self._add_step(node, to=message.target, about=about, says=says)
            self._in_flight[message.source, message.target].append((message, step))

    def _describe_raft_message(self, message: Message) -> tuple[str, str] | None:
        """Return a message's topic ("vote" or "log") and a sentence that describes it to the viewer.
        Return None for a message that the trace omits, such as a repeated heartbeat."""
        term = message.term
        match message:
            case RequestPreVote():
                return "vote", f"Would you vote for me in term {term}?"
            case PreVoteReply():
                return "vote", f"I would vote for you in term {term}." if message.granted else "I would not."
            case RequestVote():
                return "vote", f"Vote for me in term {term}!"
            case VoteReply():
                return (
                    "vote",
                    f"You have my vote in term {term}." if message.granted else "You do not get my vote.",
                )
            case AppendEntries():
                link = message.source, message.target
                before, self._last_sent[link] = self._last_sent.get(link), (term, message.commit_index)
                if message.entries:
                    return "log", f"{_describe_entries(message.entries)} for your log."
                if before == self._last_sent[link]:
                    return None
                if before is None or before[0] != term:
                    return "log", f"I lead term {term}."
                return "log", f"Entries up to {message.commit_index} are committed."
            case AppendReply():
                link = message.source, message.target
                if message.rejected:
                    return "log", f"No: I am in term {term}, and that does not fit my log."
                before, self._last_sent[link] = self._last_sent.get(link), (term, message.index)
                return (
                    None
                    if before == self._last_sent[link]
                    else ("log", f"I have entries up to {message.index}.")
                )
            case InstallSnapshot():
                return ("log", f"Here is the state after entry {message.index}.") if message.done else None
            case SnapshotReply():
                return None
            case TimeoutNow():
                return "vote", "Take over from me."
            case _:
                assert_never(message)

    def record_received_message(self, message: Message) -> None:
        self._mark_message_arrived((message.source, message.target), message)

    def _mark_message_arrived(self, link: tuple[Any, Any], message: Any) -> None:
        in_flight = self._in_flight[link]
        for place, (sent, step) in enumerate(in_flight):
            if sent == message:
                step["arrived"] = self._now()
                del in_flight[place]
                return

    # --- Members

    def instrument_gossip(self, core: type[Gossip], node: str, name: str) -> type[Gossip]:
        """Return a subclass of the gossip class `core` that records its messages and member changes under
        `node`. `core` must come from `GossipInvariants.instrument_core_class`.

        Only an instance whose member name is `name` is recorded.
        """
        fields = {"_steps": self, "_node": node, "_traced_name": name}
        return cast(type[Gossip], type(core.__name__, (_TracedGossip, core), fields))

    def map_gossip_member_to_node(self, core: Gossip, node: str) -> None:
        self._nodes[core.name] = self._nodes[core._me.address] = node

    def record_gossip_effects(self, core: Gossip, node: str, effects: Sequence[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, MemberChanged) and effect.member.name != core.name:
                self._add_step(node, member=effect.member.name, believes=effect.change)
            elif isinstance(effect, SendDatagram):
                says = " ".join(
                    filter(None, map(self._describe_gossip_message, wire.decode_packet(effect.data)))
                )
                if says:
                    step = self._add_step(node, to=effect.to, about="gossip", says=says)
                    self._in_flight[core._me.address, effect.to].append((effect.data, step))

    def _describe_gossip_message(self, message: wire.PacketMessage) -> str:
        def member_to_node_name(member_name: str) -> str:
            return self._nodes.get(member_name, member_name)

        match message:
            case wire.Ping():
                return "Are you there?"
            case wire.IndirectPing():
                return f"{member_to_node_name(message.node)} does not answer me: does it answer you?"
            case wire.Ack():
                return "Yes."
            case wire.Nack():
                return "It does not answer me either."
            case wire.Suspect():
                return f"{member_to_node_name(message.accuser)} suspects {member_to_node_name(message.node)}."
            case wire.Alive():
                return f"{member_to_node_name(message.node)} is alive (incarnation {message.incarnation})."
            case wire.Dead():
                left = message.accuser == message.node
                return f"{member_to_node_name(message.node)} {'has left' if left else 'is dead'}."
            case wire.UserMessage():
                return ""
            case _:
                assert_never(message)

    def record_received_datagram(self, core: Gossip, data: bytes, source: Address) -> None:
        self._mark_message_arrived((source, core._me.address), data)


def _describe_entries(entries: Sequence[Entry]) -> str:
    first, last = entries[0], entries[-1]
    numbers = f"Entry {first.index}" if first is last else f"Entries {first.index} to {last.index}"
    terms = f"term {first.term}" if first.term == last.term else f"terms {first.term} to {last.term}"
    return f"{numbers} of {terms}"


class _TracedRaft(InvariantCheckingRaftMixin):
    _steps: StepRecorder
    _node: str

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._shown: tuple[Any, ...] = ()
        self._steps.map_server_id_to_node(self, self._node)

    def receive(self, message: Message, now_ns: int) -> None:
        self._steps.record_received_message(message)
        log.debug("received %s", message)
        super().receive(message, now_ns)

    def take_effects(self) -> Effects:
        try:
            return super().take_effects()
        finally:  # Also record a state that violates an invariant.
            self._record_state_if_changed()

    def _report_sent_message(self, message: Message) -> None:
        self._record_state_if_changed()
        self._steps.record_sent_message(
            message, self._node
        )  # Record first: this message may violate an invariant.
        super()._report_sent_message(message)

    def _record_state_if_changed(self) -> None:
        """Record the server's state if it has changed. Call this before recording the messages that result
        from the change, so that the trace is in causal order."""
        state = self.role.value, self.term, self.vote, self.leader, self.commit_index, self.log.last_index
        if (shown := (*state, self.log.rewrites)) != self._shown:
            self._shown = shown
            log.debug("%s in term %d, vote %s, leader %s, committed up to %d of %d", *state)
            self._steps.record_raft_state(self, self._node)


class _TracedGossip(InvariantCheckingGossipMixin):
    _steps: StepRecorder
    _node: str
    _traced_name: str

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        if self.name == self._traced_name:
            self._steps.map_gossip_member_to_node(self, self._node)

    def on_datagram(self, data: bytes, source: Address, now_ns: int) -> None:
        if self.name == self._traced_name:
            self._steps.record_received_datagram(self, data, source)
        super().on_datagram(data, source, now_ns)

    def take_effects(self) -> list[Effect]:
        effects = super().take_effects()
        if self.name == self._traced_name:
            self._steps.record_gossip_effects(self, self._node, effects)
        return effects
