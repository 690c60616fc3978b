"""What servers and members do, step by step, for whoever wants to see a run and not only its verdict.

Rules
-----
1. A step is a plain mapping (`harness.store.protocol_trace` has its fields): whoever draws it knows nothing
   of agents.
2. A message has `arrived` once the other side has taken it in. One that never does was lost.
3. What says nothing new is no step: a heartbeat, but for a leader's first, and its answer.
4. The latest steps are kept.
"""

from __future__ import annotations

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
from splitbrain.impl.simulation.gossip.invariants import Watched as WatchedMember
from splitbrain.impl.simulation.raft.invariants import Watched as WatchedServer

KEPT = 20_000
UNDER_WAY = 1_000
"""Of one link: whatever was sent long before has been lost."""
ENTRIES = 12
"""Of a server's log, the last ones are shown."""

Step = dict[str, Any]


class Steps:
    """All steps of a cluster. `now` tells the simulator's time, in seconds."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._steps: deque[Step] = deque(maxlen=KEPT)
        self._count = 0
        self._nodes: dict[str | Address, str] = {}
        """By the id, the name and the address that agents know each other by."""
        self._news: dict[tuple[str, str], tuple[int, int]] = {}
        """By leader and follower: the term and the commit index that were told last."""
        self._under_way: defaultdict[tuple[Any, Any], deque[tuple[Any, Step]]] = defaultdict(
            partial(deque, maxlen=UNDER_WAY)
        )
        """By who sent it to whom."""

    def told(self) -> Sequence[Step]:
        """The steps in the order of time, with the nodes' names."""
        named = ("to", "vote", "leader", "member")
        told = [
            {key: self._nodes.get(value, value) if key in named else value for key, value in step.items()}
            for step in self._steps
        ]
        if self._count > len(told):
            told[0]["left_out"] = self._count - len(told)
        return told

    def ended(self, node: str) -> None:
        """The node's agent is gone."""
        self._add(node, ended=True)

    def _add(self, node: str, **fields: Any) -> Step:
        step = {"at": self._now(), "node": node, **fields}
        self._steps.append(step)
        self._count += 1
        return step

    # --- Servers

    def server(self, core: type[Raft], node: str) -> type[Raft]:
        """The same core, already watched, whose steps are noted."""
        return cast(type[Raft], type(core.__name__, (_Server, core), {"_steps": self, "_node": node}))

    def runs(self, core: Raft, node: str) -> None:
        self._nodes[core.id] = node

    def looks(self, core: Raft, node: str) -> None:
        """It has changed."""
        log = core.log
        first = max(log.base_index, log.last_index - ENTRIES) + 1
        self._add(
            node,
            role=core.role.value,
            term=core.term,
            vote=core.vote or "",
            leader=core.leader or "",
            last=log.last_index,
            terms=[log.term_at(index) for index in range(first, log.last_index + 1)],
            commit=core.commit_index,
        )

    def sent(self, message: Message, node: str) -> None:
        said = self._says(message)
        if said:
            about, says = said
            step = self._add(node, to=message.target, about=about, says=says)
            self._under_way[message.source, message.target].append((message, step))

    def _says(self, message: Message) -> tuple[str, str] | None:
        """What it is about, and in words; None if it says nothing new."""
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
                before, self._news[link] = self._news.get(link), (term, message.commit_index)
                if message.entries:
                    return "log", f"{_entries(message.entries)} for your log."
                if before == self._news[link]:
                    return None
                if before is None or before[0] != term:
                    return "log", f"I lead term {term}."
                return "log", f"Entries up to {message.commit_index} are committed."
            case AppendReply():
                link = message.source, message.target
                if message.rejected:
                    return "log", f"No: I am in term {term}, and that does not fit my log."
                before, self._news[link] = self._news.get(link), (term, message.index)
                return (
                    None if before == self._news[link] else ("log", f"I have entries up to {message.index}.")
                )
            case InstallSnapshot():
                return ("log", f"Here is the state after entry {message.index}.") if message.done else None
            case SnapshotReply():
                return None
            case TimeoutNow():
                return "vote", "Take over from me."
            case _:
                assert_never(message)

    def received(self, message: Message) -> None:
        self._arrived((message.source, message.target), message)

    def _arrived(self, link: tuple[Any, Any], message: Any) -> None:
        under_way = self._under_way[link]
        for place, (sent, step) in enumerate(under_way):
            if sent == message:
                step["arrived"] = self._now()
                del under_way[place]
                return

    # --- Members

    def member(self, core: type[Gossip], node: str, name: str) -> type[Gossip]:
        """The same core, already watched, whose steps are noted in the pool where it has the name."""
        fields = {"_steps": self, "_node": node, "_told_name": name}
        return cast(type[Gossip], type(core.__name__, (_Member, core), fields))

    def joins(self, core: Gossip, node: str) -> None:
        self._nodes[core.name] = self._nodes[core._me.address] = node

    def does(self, core: Gossip, node: str, effects: Sequence[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, MemberChanged) and effect.member.name != core.name:
                self._add(node, member=effect.member.name, believes=effect.change)
            elif isinstance(effect, SendDatagram):
                says = " ".join(filter(None, map(self._gossips, wire.decode_packet(effect.data))))
                if says:
                    step = self._add(node, to=effect.to, about="gossip", says=says)
                    self._under_way[core._me.address, effect.to].append((effect.data, step))

    def _gossips(self, message: wire.PacketMessage) -> str:
        def named(name: str) -> str:
            return self._nodes.get(name, name)

        match message:
            case wire.Ping():
                return "Are you there?"
            case wire.IndirectPing():
                return f"{named(message.node)} does not answer me: does it answer you?"
            case wire.Ack():
                return "Yes."
            case wire.Nack():
                return "It does not answer me either."
            case wire.Suspect():
                return f"{named(message.accuser)} suspects {named(message.node)}."
            case wire.Alive():
                return f"{named(message.node)} is alive (incarnation {message.incarnation})."
            case wire.Dead():
                left = message.accuser == message.node
                return f"{named(message.node)} {'has left' if left else 'is dead'}."
            case wire.User():
                return ""
            case _:
                assert_never(message)

    def heard(self, core: Gossip, data: bytes, source: Address) -> None:
        self._arrived((source, core._me.address), data)


def _entries(entries: Sequence[Entry]) -> str:
    first, last = entries[0], entries[-1]
    numbers = f"Entry {first.index}" if first is last else f"Entries {first.index} to {last.index}"
    terms = f"term {first.term}" if first.term == last.term else f"terms {first.term} to {last.term}"
    return f"{numbers} of {terms}"


class _Server(WatchedServer):
    _steps: Steps
    _node: str

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._shown: tuple[Any, ...] = ()
        self._steps.runs(self, self._node)

    def receive(self, message: Message, now_ns: int) -> None:
        self._steps.received(message)
        super().receive(message, now_ns)

    def take(self) -> Effects:
        try:
            return super().take()
        finally:  # also of what breaks a promise
            self._show()

    def _sent(self, message: Message) -> None:
        self._show()
        self._steps.sent(message, self._node)  # first: it may be the message that breaks a promise
        super()._sent(message)

    def _show(self) -> None:
        """What a server is comes before what it says."""
        log = self.log
        shown = self.role, self.term, self.vote, self.leader, self.commit_index, log.last_index, log.rewrites
        if shown != self._shown:
            self._shown = shown
            self._steps.looks(self, self._node)


class _Member(WatchedMember):
    _steps: Steps
    _node: str
    _told_name: str

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        if self.name == self._told_name:
            self._steps.joins(self, self._node)

    def datagram(self, data: bytes, source: Address, now_ns: int) -> None:
        if self.name == self._told_name:
            self._steps.heard(self, data, source)
        super().datagram(data, source, now_ns)

    def take(self) -> list[Effect]:
        effects = super().take()
        if self.name == self._told_name:
            self._steps.does(self, self._node, effects)
        return effects
