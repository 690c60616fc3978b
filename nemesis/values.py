"""Validates the explicit values of nemesis operations, which name nodes and links instead of a target.

A target has a meaning in any cluster. An explicit value has the form of a completion (the package `nemesis`
has the table), and may come from a hand-written scenario. A fault on a node that does not exist would do
nothing, and still count as a fault.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterable, Mapping
from typing import Annotated, Any, ClassVar, Literal

import msgspec

from splitbrain.harness.faults import kinds, requests
from splitbrain.harness.faults.file_calls import ERROR_ACTIONS, Action, Call
from splitbrain.harness.faults.kinds import NetworkRecord, decode_record
from splitbrain.harness.faults.kinds.record import list_fields
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.faults.shape import CLIENT_END, NEEDS
from splitbrain.harness.faults.timeline import FAULTS as FAULTS
from splitbrain.harness.worlds import CrashStep, DiskCondition, Shape, Skew
from splitbrain.harness.worlds.links.refusals import ERRORS

Seconds = Annotated[float, msgspec.Meta(ge=0)]


Links = Literal["all", "one", "leader", "to-one", "from-one", "pair", "half", "between"]


HELD_FUNCTIONS_MAX = 500
"""The most functions of one fault. Their names must fit into one request to a node."""


class _Order(msgspec.Struct):
    """The fields that the explicit value of a start needs."""

    EXAMPLE: ClassVar[str] = '["n1"]'
    """A value of the first required field."""

    def find_error(self, kind: str, value: Mapping[str, Any], nodes: Collection[str]) -> str | None:
        """Return why a fault of this `kind` is impossible on these `nodes`. `value` has all its fields."""
        return None


class _NodeOrder(_Order):
    nodes: list[str]

    def find_error(self, kind: str, value: Mapping[str, Any], nodes: Collection[str]) -> str | None:
        return _describe_unknown_node(self.nodes, nodes)


def _describe_unknown_node(named: Iterable[str], nodes: Collection[str]) -> str | None:
    return next((f"there is no node {node}" for node in named if node not in nodes), None)


class _PartitionOrder(_Order):
    EXAMPLE = '[["n1", "n2"], ["n2", "n1"]]'

    cut: list[tuple[str, str]]

    def find_error(self, kind: str, value: Mapping[str, Any], nodes: Collection[str]) -> str | None:
        return _describe_unknown_link(self.cut, nodes)


class FlapAndResetIntervals(msgspec.Struct):
    """How often a network fault flaps its links and resets their connections, in seconds. 0 means never."""

    flap_seconds: Seconds = 0.0
    """The time after which the links switch between faulty and normal."""
    reset_seconds: Seconds = 0.0
    """The time between two resets of the links' connections."""


class _NetworkOrder(_Order):
    EXAMPLE = '[["n1", "n2"]]'

    links: Links | list[tuple[str, str]]

    def find_error(self, kind: str, value: Mapping[str, Any], nodes: Collection[str]) -> str | None:
        if not isinstance(self.links, str) and (why := _describe_unknown_link(self.links, nodes)):
            return why
        try:
            parse_flap_and_reset_intervals(value)
            parse_link_shape(value)
        except ValueError as error:
            return str(error)
        return None


_NO_PARAMETERS = frozenset({"raw", "nodes", "cut", "client_links"})


def parse_link_shape(value: Mapping[str, Any]) -> Shape:
    """Return the loss, delay and other link properties that a network fault's value specifies. Raises
    ValueError for an invalid field."""
    recorded = {field.encode_name for field in list_fields(NetworkRecord)} - _NO_PARAMETERS
    fields = {name: item for name, item in value.items() if name not in recorded}
    if unknown := sorted(fields.keys() - NEEDS.keys()):
        known = ", ".join([*NEEDS, *FlapAndResetIntervals.__struct_fields__])
        raise ValueError(f"nothing of a link is called {' or '.join(unknown)}; there are {known}")
    return msgspec.convert(fields, Shape)


def parse_flap_and_reset_intervals(value: Mapping[str, Any]) -> FlapAndResetIntervals:
    return msgspec.convert(value, FlapAndResetIntervals)


def find_required_capabilities(value: Mapping[str, Any]) -> frozenset[str]:
    """Return the capabilities that a world needs for a network fault."""
    resets = {"resets"} if value.get("reset_seconds") else set()
    return parse_link_shape(value).list_required_capabilities() | resets


def _describe_unknown_link(links: Iterable[tuple[str, str]], nodes: Collection[str]) -> str | None:
    for sender, receiver in links:
        # The client also has links to the services that get no faults, which only the world knows.
        is_known = CLIENT_END in (sender, receiver) or (sender in nodes and receiver in nodes)
        if sender == receiver or not is_known:
            return f"there is no link from {sender} to {receiver}"
    return None


class _ClockOrder(_Order):
    EXAMPLE = '{"n1": {"offset": 60}}'

    clocks: dict[str, dict[str, float]]

    def find_error(self, kind: str, value: Mapping[str, Any], nodes: Collection[str]) -> str | None:
        return _describe_unknown_node(self.clocks, nodes) or _find_skew_error(self.clocks.values())


def _find_skew_error(values: Iterable[Mapping[str, Any]]) -> str | None:
    known = [field.name for field in dataclasses.fields(Skew)]
    for fields in values:
        if unknown := sorted(fields.keys() - known):
            return f"a clock has no {unknown[0]!r}; there are {', '.join(known)}"
        try:
            Skew(**fields)
        except (TypeError, ValueError) as error:
            return str(error)
    return None


class _DiskOrder(_NodeOrder):
    condition: DiskCondition | Literal["rotten", "misdirected"]


class _CrashPointOrder(_NodeOrder):
    step: CrashStep
    record: str
    boot: Seconds
    again: bool
    heirless: bool = False
    leader: str | None = None
    absence: Seconds | None = None

    def find_error(self, kind: str, value: Mapping[str, Any], nodes: Collection[str]) -> str | None:
        if self.leader is None:
            return _describe_unknown_node(self.nodes, nodes)
        if self.absence is None:
            return "a leader that is killed needs its `absence`, in seconds"
        return _describe_unknown_node([*self.nodes, self.leader], nodes)


class SyscallFaultValue(_NodeOrder):
    """The parameters of a fault that is injected at a system call, as a nemesis operation's value.

    The fields from `call` to `hold` mean the same as in `worlds.file_calls.SyscallFault`.
    """

    call: Call
    file: Annotated[str, msgspec.Meta(min_length=1, max_length=4096)]
    ordinal: Annotated[int, msgspec.Meta(ge=1)]
    action: Action
    hold: Annotated[float, msgspec.Meta(ge=0, le=86_400)] = 0.0
    boot: Seconds = 0.0
    """How long a node stays down after the fault has ended its process."""
    absence: Seconds | None = None
    """If set, the nodes are first killed, and start again after so long with the fault armed."""

    def find_error(self, kind: str, value: Mapping[str, Any], nodes: Collection[str]) -> str | None:
        right = kinds.SYSCALL_ERROR if self.action in ERROR_ACTIONS else kinds.SYSCALL
        if kind != right.name:
            return f"the action {self.action} belongs to {right.start_operation_name}"
        if self.file.startswith("/"):
            return f"the file {self.file!r} must be relative to the node's data directory"
        if self.action.startswith("hold") and not self.hold:
            return f"the action {self.action} needs its `hold`, in seconds"
        return _describe_unknown_node(self.nodes, nodes)


class GoroutineFaultValue(_NodeOrder):
    """The full names of the functions at which goroutines are held, and the seconds of each hold."""

    functions: Annotated[list[str], msgspec.Meta(max_length=HELD_FUNCTIONS_MAX)]
    hold: Annotated[float, msgspec.Meta(gt=0)]


class RequestFaultValue(_NodeOrder):
    """One of `requests.ALL_ACTIONS`, and the text of a `requests.RequestPlace`."""

    action: str
    place: Annotated[str, msgspec.Meta(min_length=1, max_length=1000)]
    errors: list[str] = []
    """The errors that the action `error` sends. By default, all."""
    round_seconds: Annotated[float, msgspec.Meta(ge=0.001)] = 5.0
    """The time in which each of them has one turn."""

    def find_error(self, kind: str, value: Mapping[str, Any], nodes: Collection[str]) -> str | None:
        if unknown := [error for error in self.errors if error not in ERRORS]:
            return f"no error {unknown[0]!r}; there are {', '.join(ERRORS)}"
        if self.errors and self.action != requests.ERROR:
            return f"only the action {requests.ERROR} has `errors`"
        if self.action not in requests.ALL_ACTIONS:
            return f"no action {self.action!r}; there are {', '.join(requests.ALL_ACTIONS)}"
        return _describe_unknown_node(self.nodes, nodes)


class _MembershipOrder(_NodeOrder):
    change: Literal[
        "add",
        "remove",
        "replace",
        "restart",
        "hand-over",
        "rename",
        "move",
        "clone",
        "replace-minority",
        "restart-minority",
        "leave",
    ]


class _MaintenanceOrder(_NodeOrder):
    condition: str


_ORDERS: Mapping[str, type[_Order]] = {
    kinds.PARTITION.name: _PartitionOrder,
    kinds.NETWORK.name: _NetworkOrder,
    kinds.CLOCK.name: _ClockOrder,
    kinds.DISK.name: _DiskOrder,
    kinds.CRASH_POINT.name: _CrashPointOrder,
    kinds.SYSCALL.name: SyscallFaultValue,
    kinds.SYSCALL_ERROR.name: SyscallFaultValue,
    kinds.GOROUTINE.name: GoroutineFaultValue,
    kinds.REQUEST.name: RequestFaultValue,
    kinds.MEMBERSHIP.name: _MembershipOrder,
    kinds.MAINTENANCE.name: _MaintenanceOrder,
}
"""The kinds that need more than nodes. They do not hold these types themselves, because the types come from
the worlds, which a checker does not load."""


def validate_fault_value(f: str, value: Any, nodes: Collection[str]) -> str | None:
    """Validate the value of the fault operation `f`, and return an error message, or None if it is valid.

    For example, it is an error to cut a link to a node that is not in `nodes`. A value that only names a
    target, such as "leader", is not checked.
    """
    return find_order_error(f, value, nodes) if f in FAULTS else None


def find_order_error(f: str, value: Any, nodes: Collection[str]) -> str | None:
    """Return what `validate_fault_value` does, also for a user's own kind, which takes nodes."""
    if not (is_fault_start(f) and isinstance(value, Mapping)):
        return None
    kind = parse_fault_name(f)
    try:
        return msgspec.convert(value, _ORDERS.get(kind, _NodeOrder)).find_error(kind, value, nodes)
    except msgspec.ValidationError as error:
        return str(error)


def describe_explicit_value(f: str) -> str:
    """Say what the explicit value of the start `f` must contain."""
    order = _ORDERS.get(parse_fault_name(f), _NodeOrder)
    target, *others = [field.name for field in list_fields(order) if field.required]
    rest = f", and have {', '.join(others)}" if others else ""
    return f'its value must name nodes or links, as in {{"{target}": {order.EXAMPLE}}}{rest}'


def list_victims(value: Any) -> list[str]:
    """Return the nodes that a fault with this explicit value hits.

    For a partition, they are the nodes of its smallest side. For a fault on links, they are the nodes
    that all those links have in common. For a fault on the client alone, they are its links' other ends.
    """
    record = decode_record("", value)
    if record.hits_only_client:
        return sorted({end for link in record.client_links for end in link} - {CLIENT_END})
    if record.cut:
        return min(list_partition_sides({*record.cut}), key=len, default=[])
    if record.links:
        return sorted(set.intersection(*map(set, record.links)))
    return [*record.aimed_nodes]


def list_partition_sides(cut: Collection[tuple[str, str]]) -> list[list[str]]:
    """Return the groups into which cutting the directed links `cut` splits the nodes.

    Return [] if the links do not form a complete partition, for example if one is cut in one direction only.
    """
    nodes = sorted({node for link in cut for node in link})
    sides = sorted({tuple(other for other in nodes if (node, other) not in cut) for node in nodes})
    return [list(side) for side in sides] if sum(map(len, sides)) == len(nodes) else []
