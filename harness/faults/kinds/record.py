"""`FaultRecord`, the typed value of a completed start or stop."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, ClassVar, Self, TypeVar

import msgspec

from splitbrain.harness.faults import wording
from splitbrain.harness.faults.kinds.narration import Narration
from splitbrain.harness.faults.shape import CLIENT_END, Link

_Struct = TypeVar("_Struct", bound=msgspec.Struct)

Nodes = tuple[str, ...]

SPARED_SERVICES = "spared services"
SUBSTITUTE = "substitute"
PLANNED_FAULT = "planned fault"
PLANNED_SECONDS = "planned seconds"
JITTER = "jitter"
START_DELAY = "start delay"
KILLED = "killed by SIGKILL"


def decode_leniently(value: Any, struct: type[_Struct]) -> _Struct:
    """Convert a mapping to a struct whose fields all have defaults. A field of another form is left out."""
    if not isinstance(value, Mapping):
        return struct()
    with suppress(msgspec.ValidationError):
        return msgspec.convert(value, struct)
    fields = {}
    for field in list_fields(struct):
        if field.encode_name in value:
            with suppress(msgspec.ValidationError):
                fields[field.name] = msgspec.convert(value[field.encode_name], field.type)
    return struct(**fields)


@cache
def list_fields(struct: type[msgspec.Struct]) -> Sequence[msgspec.structs.FieldInfo]:
    return msgspec.structs.fields(struct)


class Deposition(msgspec.Struct, frozen=True):
    """The election that a fault caused, in order to start right after it."""

    leader: str | None = None


class FaultRecord(msgspec.Struct, frozen=True, kw_only=True):
    """What a start or a stop did. A kind with further fields has a subclass.

    A history may be foreign, so every field may be missing.
    """

    OBSERVED: ClassVar[frozenset[str]] = frozenset(
        {"restarted", "acts_like", "ended_nodes", "lookups", "unverified", SPARED_SERVICES, SUBSTITUTE}
        | {PLANNED_FAULT, PLANNED_SECONDS, JITTER, START_DELAY, "exits", "killed_in_grace"}
        | {"members", "undecided"}
    )
    """The stored fields that no replay repeats."""
    CIRCUMSTANCES: ClassVar[frozenset[str]] = frozenset(
        {"target", "note", "moment", "waited", "missed", "deposed", "unwritten"}
    )
    """The stored fields that an exact replay keeps, and a script for real processes drops."""
    FROM_STOP: ClassVar[frozenset[str]] = frozenset()
    """The stored fields that the fault's stop adds to the record of its start."""

    raw: Any = None
    """The value as the history has it."""
    target: str | None = None
    """The role or the variant that was asked for, such as "leader"."""
    nodes: Nodes | None = None
    """The nodes that a start hit, or that a stop started or resumed."""
    cut: tuple[Link, ...] | None = None
    links: tuple[Link, ...] | None = None
    """The links between nodes that were impaired."""
    client_links: tuple[Link, ...] = ()
    """The links to and from `CLIENT_END`. A history has them in `cut` or `links`."""
    note: str | None = None
    """Why the fault differs from what was asked for."""
    substitute: str | None = None
    """What was done in place of the action that the user asked for."""
    unwritten: Nodes | None = None
    """Those of `nodes` that had never written to their disks."""
    all_down: bool = False
    """Whether no node was running."""
    waited: float | None = None
    """The seconds from the invocation to the effect, if that came before the completion."""
    moment: str | None = None
    missed: Any = False
    """In a start, whether it came without its moment."""
    deposed: Deposition | None = None
    restarted: Nodes = ()
    """The nodes that were started since the last completion."""
    members: Nodes | None = None
    """The certain members after an operation that may have added or removed one."""
    undecided: Nodes = ()
    """The nodes whose addition or removal the system had not confirmed by then."""
    leaders: tuple[Any, ...] = ()
    lookups: tuple[Any, ...] = ()
    """The operation's queries for the leader."""
    acts_like: tuple[str, ...] | None = None
    """In the stop of a user's own fault, the built-in kinds whose effects it has declared."""
    ended_nodes: Nodes | None = None
    """In the same stop, the nodes that its start and stop have ended. None if that was not recorded."""
    exits: dict[str, str] = msgspec.field(default_factory=dict)
    """The `Exit.status` of each node that got its stop signal."""
    killed_in_grace: Nodes = ()
    """Those of `exits` that got SIGKILL before their grace period was over, as from another fault."""
    unverified: str | None = None
    """Why the run could not verify the fault."""
    spared_services: Nodes | None = msgspec.field(default=None, name=SPARED_SERVICES)
    """The Compose services that are not nodes."""
    planned_fault: str | None = msgspec.field(default=None, name=PLANNED_FAULT)
    """The fault's label in the plan, such as "kill #2"."""
    planned_seconds: float | None = msgspec.field(default=None, name=PLANNED_SECONDS)
    """That fault's exact duration."""
    jitter: float | None = None
    """That fault's longest delay after its moment."""
    start_delay: float | None = msgspec.field(default=None, name=START_DELAY)
    """The seconds by which the start came later than planned."""

    @classmethod
    def decode(cls, value: Any) -> Self:
        """Return the record of a completion's value, which may have any form."""
        fields = {**value, "raw": value} if isinstance(value, Mapping) else {"raw": value}
        return decode_leniently(fields, cls)._separate_client_links()

    def _separate_client_links(self) -> Self:
        """Leave only nodes in `cut` and `links`, because no cut of the client separates two nodes."""
        links = self.cut or self.links or ()
        client_links = tuple(link for link in links if CLIENT_END in link)
        if not client_links:
            return self
        between_nodes = {"cut" if self.cut else "links": tuple(one for one in links if CLIENT_END not in one)}
        return msgspec.structs.replace(self, client_links=client_links, **between_nodes)

    @property
    def is_readable(self) -> bool:
        """Whether the value has named fields, as those of the built-in faults do."""
        return isinstance(self.raw, Mapping)

    # --- What the fault did

    @property
    def has_taken_effect(self) -> bool:
        """Whether the fault has tested the system. One whose victims are unknown may have."""
        if self.has_only_unwritten_disks:
            return False
        places = [one for one in (self.cut, self.links, self.nodes) if one is not None]
        return not places or any(places) or bool(self.client_links)

    @property
    def all_links(self) -> tuple[Link, ...]:
        """The links that were cut or impaired, including the client's."""
        return (*(self.cut or self.links or ()), *self.client_links)

    @property
    def hits_only_client(self) -> bool:
        """Whether the fault hit the client's links, and left the nodes and their links alone."""
        return bool(self.client_links) and not (self.cut or self.links)

    @property
    def has_acted(self) -> bool:
        """Whether the fault can have caused a failure. It may still have missed what it is meant to test."""
        return self.has_taken_effect

    @property
    def has_only_unwritten_disks(self) -> bool:
        return self.unwritten is not None and {*(self.nodes or ())} <= {*self.unwritten}

    @property
    def aimed_nodes(self) -> Nodes:
        """The nodes at which the fault was aimed, without the ends of its links."""
        return self.nodes or ()

    @property
    def hit_nodes(self) -> Nodes:
        """Those of `aimed_nodes` that the fault is known to have reached, or else all of them."""
        return self.aimed_nodes

    @property
    def killed_leader(self) -> str | None:
        """The leader that the fault itself killed, to cause an election."""
        return None

    @property
    def touched_nodes(self) -> frozenset[str]:
        """All nodes that the fault may have affected, with both ends of each link."""
        ends = (node for link in self.cut or self.links or () for node in link)
        return frozenset(filter(None, (*self.aimed_nodes, *ends, self.killed_leader)))

    @property
    def crashed_nodes(self) -> frozenset[str] | None:
        """If the fault's kind ends processes, the nodes whose process it may have ended. None if unknown."""
        return None if self.nodes is None else frozenset(filter(None, (*self.nodes, self.killed_leader)))

    @property
    def cleanly_stopped_nodes(self) -> frozenset[str]:
        """The nodes that handled their stop signal, and exited with status 0."""
        return frozenset(node for node, status in self.exits.items() if status == "exit status 0")

    @property
    def forcibly_stopped_nodes(self) -> frozenset[str]:
        """The nodes that outlasted the grace period of their stop signal."""
        killed = frozenset(node for node, status in self.exits.items() if status == KILLED)
        return killed.difference(self.killed_in_grace)

    @property
    def swapped_disks(self) -> Nodes:
        """The nodes that have exchanged their disks."""
        return ()

    @property
    def effect_seconds(self) -> float:
        """The time from the start until the effect ended by itself. Infinite if only the stop ended it."""
        return math.inf

    @property
    def firing_seconds(self) -> float:
        """The time from the start until the first effect, for a fault that waits on its nodes."""
        return 0.0

    @property
    def verification_gap(self) -> str | None:
        """Why it is unknown whether the fault did what its record says."""
        return self.unverified

    @property
    def met_moment(self) -> str | None:
        """The moment at which the fault started, if it waited for one that came."""
        return None if self.missed else self.moment

    def list_kill_times(self) -> list[tuple[float, str]]:
        """Return (seconds since the fault began, node) for each node that it killed while it lasted."""
        return []

    def list_leader_changes(self) -> list[tuple[int, str | None]]:
        """Return (time in nanoseconds, new leader) for each change of leader that a stop records."""
        changes = []
        for change in self.leaders:
            match change:
                case [int() | float() as seconds, str() | None as node]:
                    changes.append((round(seconds * 1e9), node))
        return changes

    # --- How it is replayed

    @property
    def subject(self) -> str:
        """What the fault waits for or performs, if faults of one kind can miss for different reasons."""
        return ""

    def to_replay_value(self) -> Any:
        """Return the value of the start that repeats this one exactly in the simulator."""
        if not self.is_readable:
            return self.raw
        return {name: item for name, item in self.raw.items() if name not in self.OBSERVED}

    def to_script_value(self) -> dict[str, Any]:
        """Return only the fields that say what to do. The record must be readable."""
        return {name: item for name, item in self.to_replay_value().items() if name not in self.CIRCUMSTANCES}

    # --- How it is described

    @property
    def variants(self) -> Sequence[str]:
        """The words that tell this fault from others of its kind, such as "rotten". The last says most."""
        return ()

    def describe_target(self) -> str | None:
        """Return a label such as "leader" or "one (rotten)", or None if the fault has no target."""
        return f"{self.target} ({self.variants[-1]})" if self.target and self.variants else self.target

    def describe_effect(self, nodes: Sequence[str]) -> str | None:
        """Return a short text that names the links or nodes that were hit, or None if they are unknown."""
        if self.cut is not None and self.client_links:
            return wording.describe_partition((), self.all_links)
        if self.cut is not None:
            return wording.describe_partition(nodes, self.cut)
        if self.nodes is None:
            return None
        return (" ".join(self.nodes) or "no node") + (f": {' '.join(self.variants)}" if self.variants else "")

    def describe_briefly(self) -> str | None:
        """Return a noun phrase for the fault, if its kind's name and its variants are not plain words."""
        return None

    def narrate(self, narration: Narration) -> str | None:
        """Return the fault's sentence (see `narration.py`), or None if the record says too little."""
        return None

    def describe_step(self) -> str | None:
        """Return what a script's step with this value does, if the fault's name and fields do not say it."""
        return None

    def explain(self, begin: float) -> str:
        """Return a sentence that says what the fault did, if its name does not. `begin` is in seconds."""
        return ""

    @classmethod
    def explain_misses(cls, records: Sequence[Self]) -> str:
        """Return advice for a run with these faults, some of which had no effect, or "" if there is none."""
        return ""
