"""`FaultKind`, which holds all that other code needs to know about one kind of fault."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from splitbrain.harness.faults.kinds.narration import Narration, quote
from splitbrain.harness.faults.kinds.record import FaultRecord
from splitbrain.harness.faults.shape import Link
from splitbrain.harness.faults.wording import format_nodes

RestartTiming = Literal["never", "during the operation", "while it lasts"]


class FaultId(NamedTuple):
    """The identity of a fault. A start and a stop name it by their function and their key."""

    kind: str
    key: int | str | None = None

    def heals(self, other: FaultId) -> bool:
        """Return whether a stop that names this identity ends the fault `other`."""
        return self.kind == other.kind and self.key in (None, other.key)


class LinkEnds(NamedTuple):
    """The nodes that a fault plan has chosen for a fault on links."""

    victims: Sequence[str]
    receivers: Sequence[str] | None
    """The other end of the links, or None if the plan names only a target."""
    nodes: Sequence[str]
    """All nodes that can be at the other end."""
    is_one_way: bool = False

    def list_links(self, peers: Sequence[str], *, outgoing: bool = True, incoming: bool = True) -> list[Link]:
        """Return the links that the plan names. For a target, return those between it and `peers`."""
        if self.receivers is not None:
            peers, outgoing, incoming = self.receivers, True, not self.is_one_way
        pairs = [(victim, peer) for victim in self.victims for peer in peers if victim != peer]
        links = {*pairs} if outgoing else set()
        if incoming:
            links.update((peer, victim) for victim, peer in pairs)
        return sorted(links)


NodeAction = Callable[[Any, Sequence[str]], Awaitable[Mapping[str, Any] | None]]
"""Acts on some nodes of a `harness.test.Environment`, and returns further fields for the history."""


@dataclass(frozen=True, slots=True)
class FaultKind:
    """What one type of fault, such as "partition" or "kill", does to a cluster.

    The history records such a fault as the operations `start-<name>` and `stop-<name>`. A flag states an
    effect that any kind may have, so no code may infer a kind's variants or the form of its values from one.
    """

    name: str
    cuts: bool = False
    """The links in the `cut` of the start are cut until the stop."""
    degrades_links: bool = False
    """Packets are lost, delayed or damaged at times that the history does not record."""
    kills: bool = False
    """The `nodes` of the start are dead until a later operation starts them."""
    pauses: bool = False
    """The `nodes` of the start are paused until the stop."""
    restarts: RestartTiming = "never"
    """When processes may end and start again without an event of their own in the history."""
    stop_starts: Literal["none", "named", "all"] = "none"
    """Which nodes the stop starts: those that its completion names, or every node that does not run."""
    loses_unsynced: bool = False
    """A node may lose what it wrote to its disk and did not sync."""
    replaces_nodes: bool = False
    """A node may come back as a new member, with an empty disk or that of another node."""
    skews_clocks: bool = False
    """The nodes' clocks may be wrong, so their timeouts say nothing about real time."""
    victims_known: bool = False
    """While it lasts, the history tells which nodes run and which can reach each other."""
    safety_only: bool = False
    """No system promises to recover from it, so only safety is checked."""
    damages_disk: bool = False
    """A node may exit or refuse to start at any later time, also after the stop."""
    operator_action: bool = False
    """It is planned work and not a failure, so other faults are scheduled to overlap with it."""
    spares_majority: bool = False
    """All nodes keep running and can reach each other."""
    depends_on_host: bool = False
    """Some hosts or containers of a world can inject it and others cannot."""
    needs: frozenset[str] = frozenset()
    """The capabilities of the world and the adapter that every such fault needs. A variant may need more."""
    is_exclusive: bool = False
    """Only one fault of the kind can be active at a time."""
    needs_files: bool = False
    """It has no effect on a node that writes nothing to its data directory."""
    needs_steady_cluster: bool = False
    """No other fault may start during its operation. An operator's action that replaces nodes implies it."""
    unsteady_variants: frozenset[str] = field(default=frozenset(), kw_only=True)
    """The variants for which `needs_steady_cluster` does not hold."""
    changes_members: bool = field(default=False, kw_only=True)
    """It may add and remove members, and its completions then name them."""
    is_graceful: bool = False
    """Its nodes get time to finish their work before they are down. A pod is then replaced by a new one."""
    drawn: Literal["always", "for applications", "on request"] = "always"
    """When it is drawn although `--nemesis` does not name it. Only hunts draw for applications."""
    is_ambient: bool = False
    """The nodes keep working under it, so a report shows it as the background of other faults."""
    aimed_variant: str = ""
    """The variant of a plan's fault that names its victims, if the other variants choose further nodes."""
    variant_aliases: tuple[tuple[str, str], ...] = ()
    """Words that a plan may use, each with the variant that it stands for."""
    has_adapter_variants: bool = False
    """The adapter names its variants, so such a word is no service. A need for "operations" implies it."""
    reads_own_words: bool = field(default=False, kw_only=True)
    """Its nemesis splits an option's word itself, as in `request:error:pay`."""
    inject: NodeAction | None = None
    """For a simple kind, starts the fault on its nodes. `nemesis.simple` does the rest. With `cuts`, it only
    returns the links, as in `{"cut": [("n1", "n2")]}`."""
    heal: NodeAction | None = None
    """Undoes `inject` on the nodes that no other fault of the kind hits. Without it, killed nodes still
    restart, paused nodes resume, and cut links open."""
    record_type: type[FaultRecord] = FaultRecord
    choose_variant: Callable[[Any], FaultKind] | None = None
    """Returns the kind that a start's record belongs to, if several kinds have this name in histories."""
    noun: str = ""
    """What a report calls one such fault on some nodes, as in "graceful stop of n1"."""
    colour: str = "#525252"
    """The colour of a simple kind in charts."""
    stop_text: str = ""
    """What a script calls the stop, if the kind's name is not a plain word."""
    aim_at_links: Callable[[Any, LinkEnds], Any] | None = None
    """For a kind whose nemesis takes links, and not nodes. Returns the value of a start with the links that
    a fault plan has chosen. Only such a kind accepts `between`, `from` and `to`."""
    changes_addresses: bool = False
    """Its nodes return at other addresses, so it spares those that must keep theirs."""
    follows_run: bool = False
    """No nemesis injects it. Its effect is rebuilt after the run, from the recorded writes."""
    hits_requests: bool = False
    """It hits single requests between nodes."""
    targets_internals: bool = False
    """It seeks bugs inside a program, so it hits a third-party service only if the user names that."""

    is_silent: bool = False
    """Its nodes die without closing their connections."""
    milder_kind: FaultKind | None = None
    """A kind with a part of its effect, for the worlds that cannot inject this one."""

    def __post_init__(self) -> None:
        if isinstance(self.needs, str):
            raise TypeError(f"`needs` of the fault {self.name} must be a set, as in {{{self.needs!r}}}")
        object.__setattr__(self, "needs", frozenset(self.needs))
        if self.inject and self.kills and self.stop_starts == "none":  # `nemesis.simple` restarts the nodes
            object.__setattr__(self, "stop_starts", "all")
        if self.operator_action and self.replaces_nodes:
            object.__setattr__(self, "needs_steady_cluster", True)
        if "operations" in self.needs:
            object.__setattr__(self, "has_adapter_variants", True)

    def refine(self, record: FaultRecord) -> FaultKind:
        """Return the variant of this kind that a start with this record has injected."""
        return self.choose_variant(record) if self.choose_variant and record.raw is not None else self

    def holds_back_others(self, variants: Sequence[str]) -> bool:
        """Return whether no other fault may start during the operations of a fault with these variants."""
        return self.needs_steady_cluster and self.unsteady_variants.isdisjoint(variants)

    def only_kills(self, record: FaultRecord) -> bool:
        """Return whether a fault did no more to its nodes' data than SIGKILL does.

        A graceful stop is no such fault: it gives a process the time to save everything.
        """
        may_lose = self.loses_unsynced and not record.has_only_unwritten_disks
        return self.kills and not (may_lose or self.is_graceful or self.damages_disk or self.replaces_nodes)

    def describe(self, record: FaultRecord, effect: str) -> str:
        """Return a noun phrase for a fault, such as "pause of n2". `effect` describes its record."""
        if type(record) is self.record_type and (text := record.describe_briefly()):
            return text
        if self.cuts and effect.count(" | ") == 1:
            return f"{self.name} of {' from '.join(sorted(effect.split(' | '), key=len))}"
        if not (record.hit_nodes and record.nodes):
            return f"{self.name} fault ({effect})" if effect else f"{self.name} fault"
        nodes = format_nodes(record.hit_nodes)
        if self.noun or self.kills or self.pauses:
            return f"{self.noun or self.name} of {nodes}"
        name = self.name if self.operator_action else f"{self.name} fault"
        return (
            f"{name} ({', '.join(record.variants)}) on {nodes}" if record.variants else f"{name} on {nodes}"
        )

    def narrate(self, record: FaultRecord, narration: Narration) -> str:
        """Return a fault's sentence, such as "n2 was killed (SIGKILL), and restarted 1.90 s later"."""
        # The record of a user's own fault has a built-in type only because its fields have similar names.
        if type(record) is self.record_type and (sentence := record.narrate(narration)):
            return sentence
        name = f"the {self.noun}" if self.noun else f"the fault {quote(self.name)}"
        if not record.touched_nodes and not record.has_taken_effect:
            return f"{name} hit nothing" + ", because no node was running" * record.all_down
        where = f" on {narration.name(record.hit_nodes)}" if record.hit_nodes else ""
        details = record.raw.get("told") if where else record.raw
        return f"{name} was in effect{where} {narration.period}" + (f" ({quote(details)})" if details else "")

    @property
    def start_operation_name(self) -> str:
        return f"start-{self.name}"

    @property
    def stop_operation_name(self) -> str:
        return f"stop-{self.name}"

    @property
    def isolates_nodes(self) -> bool:
        """Whether the fault cuts off, kills or pauses specific nodes, and leaves the other nodes
        untouched."""
        return self.cuts or self.kills or self.pauses

    @property
    def needs_restart(self) -> bool:
        """Whether the fault may end processes, which then start afresh."""
        return self.kills or self.restarts != "never"

    @property
    def affects_only_links(self) -> bool:
        affects_nodes = self.kills or self.pauses or self.restarts != "never"
        return (self.cuts or self.degrades_links) and not affects_nodes
