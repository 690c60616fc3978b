"""The kinds that are an operator's work: `membership`, `maintenance` and `upgrade`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.narration import Narration, group_nodes, join_clauses, join_words, quote
from splitbrain.harness.faults.kinds.record import (
    FaultRecord,
    Nodes,
)
from splitbrain.harness.faults.wording import format_duration

ONLY_RESTARTED = "it was only restarted"
"""The end of the note of a membership change that became a restart."""

ADD, REMOVE = "add", "remove"
RESIZES = frozenset({ADD, REMOVE})
"""The membership changes that change the size of the cluster."""

_REPLACE = (
    "replace {nodes} with an empty disk",
    "{were} killed (SIGKILL), removed from the cluster, and added again with an empty disk",
)
_CHANGES = {
    ADD: ("add {nodes} to the cluster{in_turn}", "{were} added to the cluster{in_turn}"),
    REMOVE: ("remove {nodes} from the cluster{in_turn}", "{were} removed from the cluster{in_turn}"),
    "replace": _REPLACE,
    "replace-minority": _REPLACE,
    "restart": ("restart {nodes}{in_turn}", "{were} shut down gracefully and restarted{in_turn}"),
    "restart-minority": (
        "shut down {nodes} for 6 s",
        "{were} shut down gracefully, and restarted 6 s later",
    ),
    "hand-over": ("transfer the leadership to {nodes}", "the leadership was transferred to {nodes}"),
    "rename": (
        "restart {nodes} under another name",
        "{were} shut down gracefully, and restarted under another name",
    ),
    "move": (
        "swap the disks of {nodes}",
        "{were} killed (SIGKILL), and restarted with each other's data directories",
    ),
    "clone": (
        "restart {first} with an empty disk and the identity of {last}",
        "{first} was killed (SIGKILL), and ran with an empty disk and the identity of {last} {period}",
    ),
    "leave": (
        "restart {nodes}, and offer it the leadership while it shuts down",
        "{were} shut down gracefully, offered the leadership again meanwhile, and restarted",
    ),
}
"""The words of each membership change: as a step of a script, and as a sentence."""


class ActionRecord(FaultRecord, frozen=True, kw_only=True):
    """The record of an operator's action."""

    OBSERVED = FaultRecord.OBSERVED | {"done", "failed"}
    CIRCUMSTANCES = FaultRecord.CIRCUMSTANCES | {"refused"}
    FROM_STOP = frozenset({"done", "refused", "failed"})

    condition: str | None = None
    """The name of a maintenance operation."""
    change: str | None = None
    """The name of a membership change."""
    background: bool = False
    """Whether the action went on after its start had completed."""
    done: Nodes | None = None
    """The nodes that completed it."""
    refused: dict[str, Any] = msgspec.field(default_factory=dict)
    """The error of each node that did not."""
    failed: Nodes = ()
    """Those of `refused` that gave an error or no response. For the others, the action did not apply."""

    @property
    def subject(self) -> str:
        return self.condition or ""

    @property
    def action(self) -> str | None:
        return self.condition or self.change

    @property
    def has_taken_effect(self) -> bool:
        return super().has_taken_effect if self.done is None else bool(self.done)

    @property
    def swapped_disks(self) -> Nodes:
        return self.aimed_nodes if self.change == "move" else ()

    @property
    def variants(self) -> Sequence[str]:
        return [self.action] if self.action else []

    def explain_omission(self) -> str | None:
        """Return why the action was not performed, or None if it was."""
        if self.has_taken_effect and self.substitute is None:
            return None
        return str(next(iter(self.refused.values()), self.note or "no node was running"))

    def to_script_value(self) -> dict[str, Any]:
        asked = {"nodes": sorted({*self.aimed_nodes, *self.refused})} if self.refused else {}
        return super().to_script_value() | asked


class UpgradeRecord(ActionRecord, frozen=True, kw_only=True):
    to: tuple[str, ...] = ()
    """The new program and settings."""

    def narrate(self, narration: Narration) -> str | None:
        if not self.nodes:
            return None
        new = join_words([*map(quote, self.to)]) or "another version"
        text = f"{narration.name_passive(self.nodes)} shut down gracefully and restarted with {new}"
        text += ", one after the other" * (len(self.nodes) > 1)
        if narration.seconds is not None and narration.revived:
            text += f", and switched back in the same way {format_duration(narration.seconds)} later"
        return text


class MembershipRecord(ActionRecord, frozen=True, kw_only=True):
    def narrate(self, narration: Narration) -> str | None:
        change = "restart" if self.substitute or (self.note or "").endswith(ONLY_RESTARTED) else self.change
        if not self.nodes or change not in _CHANGES:
            return None
        if self.done == ():
            return f"an attempt to {self.describe_step()} failed"
        if self.undecided:
            noun = "addition" if change == ADD else "removal"
            begun = f"the {noun} of {join_words(self.undecided)} began"
            confirmed = tuple(node for node in self.aimed_nodes if node not in self.undecided)
            if not confirmed:
                return begun
            earlier = msgspec.structs.replace(self, nodes=confirmed, undecided=())
            return f"{earlier.narrate(narration)}, and {begun}"
        return self._fill(_CHANGES[change][1], narration)

    def describe_step(self) -> str | None:
        if not self.nodes or self.change not in _CHANGES:
            return None
        return self._fill(_CHANGES[self.change][0], Narration())

    def _fill(self, template: str, narration: Narration) -> str:
        nodes = self.aimed_nodes
        return template.format(
            nodes=join_words(nodes),
            were=narration.name_passive(nodes),
            first=nodes[0],
            last=nodes[-1],
            in_turn=", one after the other" * (len(nodes) > 1),
            period=narration.period,
        )


class MaintenanceRecord(ActionRecord, frozen=True, kw_only=True):
    def narrate(self, narration: Narration) -> str | None:
        if not (nodes := dict.fromkeys([*self.aimed_nodes, *self.refused])) or not self.condition:
            return None
        errors = group_nodes((node, quote(error)) for node, error in self.refused.items())
        asked = (
            f"{narration.name_passive(nodes)} asked to run the maintenance operation {quote(self.condition)}"
        )
        ends = [f"on {join_words(same)}, the request ended with {error}" for error, same in errors.items()]
        return join_clauses([asked, *ends])

    def describe_step(self) -> str:
        return f"run {self.condition} on {', '.join(self.aimed_nodes)}"


UPGRADE = FaultKind(
    "upgrade",
    restarts="during the operation",
    operator_action=True,
    is_exclusive=True,
    needs=frozenset({"upgrade"}),
    record_type=UpgradeRecord,
)
MEMBERSHIP = replace(
    UPGRADE,
    name="membership",
    replaces_nodes=True,
    changes_members=True,
    unsteady_variants=RESIZES,
    needs=frozenset({"membership"}),
    record_type=MembershipRecord,
)
MAINTENANCE = replace(
    UPGRADE,
    name="maintenance",
    restarts="never",
    spares_majority=True,
    needs=frozenset({"operations"}),
    record_type=MaintenanceRecord,
)
