"""What an order to a nemesis says when it spells out what to do, in place of a specification: whether it can
be done.

A specification means something in any cluster. A value in full (what a completion says: the package `nemesis`
has the table) names nodes, links and numbers, and comes from a file that somebody may have written by hand: a
node that is not there would be hit by nothing, and that would count as a fault.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Annotated, Any, Literal

import msgspec

from splitbrain.harness.faults import kinds
from splitbrain.harness.faults.timeline import FAULTS as FAULTS
from splitbrain.harness.worlds import CrashStep, DiskCondition, Shape, Skew
from splitbrain.harness.worlds.shapes import NEEDS

Seconds = Annotated[float, msgspec.Meta(ge=0)]


class _Links(msgspec.Struct):
    cut: list[tuple[str, str]]


class _Nodes(msgspec.Struct):
    nodes: list[str]


class _Traps(_Nodes):
    step: CrashStep
    record: str
    boot: Seconds
    again: bool
    heirless: bool = False
    leader: str | None = None
    absence: Seconds | None = None


class Repeats(msgspec.Struct):
    """What of a network's fault happens again and again, each time after so many seconds; 0: nothing does."""

    flap_seconds: Seconds = 0.0
    """Links are shaped, and then ordinary."""
    reset_seconds: Seconds = 0.0
    """The streams that stand there are reset."""


Links = Literal["all", "one", "leader", "to-one", "from-one", "pair", "half", "between"]


class _Shaped(Repeats, kw_only=True):
    links: Links | list[tuple[str, str]]


class _Clocks(msgspec.Struct):
    clocks: dict[str, dict[str, float]]


class _Damage(_Nodes):
    condition: DiskCondition | Literal["rotten", "misdirected"]


class _Change(_Nodes):
    change: Literal["replace", "restart", "hand-over", "rename", "move", "clone"]


class _Work(_Nodes):
    condition: str


_WITH_DETAILS: Mapping[str, type[msgspec.Struct]] = {
    kinds.PARTITION.start: _Links,
    kinds.NETWORK.start: _Shaped,
    kinds.CLOCK.start: _Clocks,
    kinds.DISK.start: _Damage,
    kinds.CRASH_POINT.start: _Traps,
    kinds.MEMBERSHIP.start: _Change,
    kinds.MAINTENANCE.start: _Work,
}

_IN_FULL = {kind.start: _WITH_DETAILS.get(kind.start, _Nodes) for kind in kinds.KINDS.values()}
"""What is needed of a value; what else is in it (`target`, `note`, ...) is for the history alone."""

OBSERVED = frozenset({"restarted", "lookups", "unverified"})
"""Fields that the run adds to the value of any fault. They are no part of an order."""
_OF_MOMENT = frozenset({"moment", "waited", "missed", "deposed"})

_NO_SHAPE = frozenset(
    {"links", "target", "note", "reset", *Repeats.__struct_fields__, *OBSERVED, *_OF_MOMENT}
)
"""In a value of the network's."""


def wrong(f: str, value: Any, nodes: Collection[str]) -> str | None:
    """Why a value in full cannot be done to these nodes; None if it can, or is no value in full."""
    kind = _IN_FULL.get(f)
    if kind is None or not isinstance(value, Mapping):
        return None
    try:
        order = msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        return str(error)
    match order:
        case _Links():
            return _wrong_links(order.cut, nodes)
        case _Shaped():
            if not isinstance(order.links, str) and (why := _wrong_links(order.links, nodes)):
                return why
            try:
                shape_of(value)
            except ValueError as error:
                return str(error)
            return None
        case _Clocks():
            return _wrong_nodes(order.clocks, nodes) or _wrong_fields(Skew, order.clocks.values())
        case _Traps() if order.leader is not None and order.absence is None:
            return "a leader that is killed needs its `absence`, in seconds"
        case _Traps() if order.leader is not None:
            return _wrong_nodes([*order.nodes, order.leader], nodes)
        case _Nodes():
            return _wrong_nodes(order.nodes, nodes)
    raise AssertionError(order)


def _wrong_fields(kind: Callable[..., object], values: Iterable[Mapping[str, Any]]) -> str | None:
    for fields in values:
        try:
            kind(**fields)
        except (TypeError, ValueError) as error:
            return str(error)
    return None


def shape_of(value: Mapping[str, Any]) -> Shape:
    """How packets go in a network's fault. Raises ValueError."""
    fields = {name: item for name, item in value.items() if name not in _NO_SHAPE}
    if unknown := sorted(fields.keys() - NEEDS.keys()):
        known = ", ".join([*NEEDS, *Repeats.__struct_fields__])
        raise ValueError(f"nothing of a link is called {' or '.join(unknown)}; there are {known}")
    return msgspec.convert(fields, Shape)


def repeats_of(value: Mapping[str, Any]) -> Repeats:
    return msgspec.convert(value, Repeats)


def network_needs(value: Mapping[str, Any]) -> frozenset[str]:
    """What a world must be able to do for a network's fault."""
    resets = {"resets"} if value.get("reset_seconds") else set()
    return shape_of(value).needs() | resets


def _wrong_links(links: Iterable[tuple[str, str]], nodes: Collection[str]) -> str | None:
    for sender, receiver in links:
        if sender == receiver or sender not in nodes or receiver not in nodes:
            return f"there is no link from {sender} to {receiver}"
    return None


def _wrong_nodes(named: Iterable[str], nodes: Collection[str]) -> str | None:
    for node in named:
        if node not in nodes:
            return f"there is no node {node}"
    return None
