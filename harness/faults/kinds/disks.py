"""The kinds `disk`, `broken-disk` and `crash-point`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.losses import LOSSES, DiskLoss
from splitbrain.harness.faults.kinds.record import (
    FaultRecord,
    Nodes,
)
from splitbrain.harness.faults.wording import format_nodes


class DiskRecord(FaultRecord, frozen=True, kw_only=True):
    CIRCUMSTANCES = FaultRecord.CIRCUMSTANCES | {"damaged"}

    condition: str | None = None
    damaged: dict[str, Any] | None = None
    """What was damaged on each node. None for a node without data."""

    @property
    def has_taken_effect(self) -> bool:
        if self.damaged is None:
            return super().has_taken_effect
        return any(what is not None for what in self.damaged.values())

    @property
    def variants(self) -> Sequence[str]:
        return [self.condition] if self.condition else []

    def explain(self, begin: float) -> str:
        if self.condition != "stalled":
            return ""
        nodes = format_nodes(self.hit_nodes)
        return f"During the stall, no fsync returned on {nodes}. Other threads and timers ran on."


def _choose_disk(record: DiskRecord) -> FaultKind:
    return {"slow": DISK, "stalled": STALLED_DISK}.get(record.condition or "", BROKEN_DISK)


class CrashPointRecord(FaultRecord, frozen=True, kw_only=True):
    FROM_STOP = frozenset({"fell", "fell_after", "killed_peers", LOSSES})

    step: str | None = None
    record: str | None = None
    leader: str | None = None
    fell: Nodes | None = None
    """The nodes that reached the crash point."""
    fell_after: float | None = None
    """The seconds from the start until the first of them did."""
    killed_peers: Nodes | None = None
    """The nodes that were killed before those restarted, because they may have had a copy of the record."""
    losses: dict[str, DiskLoss] = msgspec.field(default_factory=dict)

    @property
    def has_taken_effect(self) -> bool:
        if self.leader or self.has_only_unwritten_disks:
            return bool(self.leader)
        return super().has_taken_effect if self.fell is None else bool(self.fell)

    @property
    def hit_nodes(self) -> Nodes:
        return self.fell or self.aimed_nodes

    @property
    def killed_leader(self) -> str | None:
        return self.leader

    @property
    def variants(self) -> Sequence[str]:
        return [*filter(None, (self.record, self.step))]


STALLED_DISK = FaultKind(
    "disk",
    stop_starts="named",
    depends_on_host=True,
    needs_files=True,
    record_type=DiskRecord,
    choose_variant=_choose_disk,
)
DISK = replace(STALLED_DISK, victims_known=True, spares_majority=True, is_ambient=True)
BROKEN_DISK = replace(
    STALLED_DISK,
    restarts="while it lasts",
    loses_unsynced=True,
    safety_only=True,
    damages_disk=True,
    drawn="on request",
    choose_variant=None,
)
CRASH_POINT = FaultKind(
    "crash-point",
    restarts="while it lasts",
    stop_starts="all",
    loses_unsynced=True,
    depends_on_host=True,
    needs_files=True,
    is_exclusive=True,
    aimed_variant="one",
    record_type=CrashPointRecord,
)
