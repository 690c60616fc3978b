"""Which faults each node is built to survive.

Rules
-----
1. A node that declares nothing survives every fault.
2. A declared kind covers each fault that does no more to a node than that kind does (`list_harms`). So
   `power` covers `kill`, and `kill` covers `terminate`, but neither holds the other way round.
3. A user's own kind of fault cannot be declared, and counts as survived. The judge asks instead for the
   kinds in its `acts_like`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.faults.kinds import (
    KINDS,
    get_fault_kind,
)
from splitbrain.harness.faults.names import guess_kind

AIMED_KINDS = tuple(name for name, kind in KINDS.items() if kind.targets_internals)
"""The faults that seek bugs inside a program. They hit a third-party service only if the user names it."""

_RESTART, _SUDDEN_END, _UNSYNCED_LOSS, _DAMAGE = "restart", "sudden end", "unsynced loss", "damage"
_SILENCE = "silence"


@dataclass(frozen=True, slots=True)
class Survival:
    """The faults that the nodes of a run survive. Build it from `options.roles.survives`."""

    kinds_by_node: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The declared kinds of each node that declares any."""

    def is_survived(self, node: str, kind: str, value: Any = None) -> bool:
        """Return whether the node survives a fault of this kind. `value` is as for `get_fault_kind`."""
        if node not in self.kinds_by_node or kind not in KINDS:
            return True
        return list_harms(kind, value) <= frozenset().union(*map(list_harms, self.kinds_by_node[node]))

    def list_survivors(self, nodes: Iterable[str], kind: str, value: Any = None) -> list[str]:
        """Return those of the nodes that survive the fault. If there is none, no mixture may draw it."""
        return [node for node in nodes if self.is_survived(node, kind, value)]

    def find_spared_nodes(self, nodes: Sequence[str], kind: str, value: Any = None) -> frozenset[str]:
        """Return the nodes that the fault may hit only if the user names them.

        The result is empty if no node survives the fault, because the user must then have asked for it.
        """
        survivors = self.list_survivors(nodes, kind, value)
        return frozenset(nodes).difference(survivors) if survivors else frozenset()

    def explain_unsurvived(self, nodes: Sequence[str], kind: str, value: Any = None) -> str | None:
        """Return why a mixture or a hunt leaves the fault out, or None if one of the nodes survives it."""
        return (
            None
            if self.list_survivors(nodes, kind, value)
            else f"`survives` does not list the fault `{kind}`"
        )


def list_harms(kind: str, value: Any = None) -> frozenset[str]:
    """Return what a fault may do to a node. `value` is as for `get_fault_kind`.

    A kind that does more than end processes and discard their writes has its own name as a harm. The kind
    `request` concerns connections, and its action `kill-caller` is a kill in addition.
    """
    effects = get_fault_kind(kind, value)
    if effects.operator_action or (effects.hits_requests and value is None):
        return frozenset({kind})
    ends = effects.kills or effects.restarts != "never"
    only_ends = effects.kills or (effects.loses_unsynced and not effects.damages_disk)
    harms = {
        effects.name: effects.changes_addresses or not only_ends,
        _RESTART: ends,
        _SUDDEN_END: ends and not effects.is_graceful,
        _SILENCE: effects.is_silent or effects.loses_unsynced,
        _UNSYNCED_LOSS: effects.loses_unsynced,
        _DAMAGE: effects.damages_disk,
    }
    return frozenset(harm for harm, applies in harms.items() if applies)


def find_unknown_kind_error(names: Iterable[object]) -> str | None:
    """Return an error message if one of the declared names is no kind of fault, or else None."""
    for name in (str(one) for one in names if str(one) not in KINDS):
        near = guess_kind(name)
        remedy = f"did you mean {near}?" if near else f"there are {', '.join(sorted(KINDS))}"
        return f"{name!r} is no kind of fault; {remedy}"
    return None
