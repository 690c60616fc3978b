"""`readdress`: nodes vanish silently, and return on their data at new addresses."""

from __future__ import annotations

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.narration import Narration
from splitbrain.harness.faults.kinds.record import FaultRecord


class ReaddressRecord(FaultRecord, frozen=True, kw_only=True):
    OBSERVED = FaultRecord.OBSERVED | {"addresses"}

    addresses: dict[str, tuple[str, str]] = msgspec.field(default_factory=dict)
    """The old and the new address of each node."""

    def narrate(self, narration: Narration) -> str | None:
        if not self.nodes:
            return None
        lost = "their addresses" if len(self.nodes) > 1 else "its address"
        return (
            f"{narration.name_subject(self.nodes)} vanished silently, lost {lost}, and "
            f"{narration.describe_restart(self.nodes)}"
        )

    def describe_step(self) -> str:
        return f"move {', '.join(self.aimed_nodes) or 'no node'} to a new address"

    def explain(self, begin: float) -> str:
        if not self.addresses:
            return ""
        moves = "; ".join(f"{node} from {old} to {new}" for node, (old, new) in self.addresses.items())
        return (
            f"The fault moved {moves}. No connection was closed, the name did not resolve until the restart, "
            "and the old address stayed silent."
        )


READDRESS = FaultKind(
    "readdress",
    kills=True,
    stop_starts="all",
    changes_addresses=True,
    is_silent=True,
    victims_known=False,  # a node that runs again is unreachable until its peers learn its address
    needs=frozenset({"new address"}),
    drawn="on request",
    record_type=ReaddressRecord,
    noun="new address",
    colour="#2b7a78",
    stop_text="restart the moved nodes",
)
