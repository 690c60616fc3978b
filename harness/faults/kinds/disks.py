"""The kinds `disk`, `broken-disk` and `crash-point`."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.losses import LOSSES, DiskLoss, describe_losses
from splitbrain.harness.faults.kinds.narration import Narration, join_clauses, quote, quote_path
from splitbrain.harness.faults.kinds.record import (
    FaultRecord,
    Nodes,
)
from splitbrain.harness.faults.wording import format_duration, format_nodes

_CONDITIONS = {
    "slow": "half of all `fsync` calls took up to 400 ms",
    "stalled": "no `fsync` returned",
    "full": "writes failed with ENOSPC",
    "failing": "every `fsync` failed with EIO",
    "read-only": "writes failed with EROFS",
}
_DAMAGE = {"rotten": "flipped bit", "misdirected": "misplaced sector"}
_STEPS = {"written": "during {}", "synced": "right after {}", "sent": "a moment after {} had returned"}
_RECORDS = {"vote": "a vote", "term": "a new term", "entries": "log entries", "snapshot": "a snapshot"}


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
    def hit_nodes(self) -> Nodes:
        damaged = [node for node, what in (self.damaged or {}).items() if what is not None]
        return (*damaged,) or self.aimed_nodes

    @property
    def variants(self) -> Sequence[str]:
        return [self.condition] if self.condition else []

    def describe_briefly(self) -> str | None:
        damage = _DAMAGE.get(self.condition or "")
        return f"{damage} on the disk of {format_nodes(self.hit_nodes)}" if damage and self.nodes else None

    def describe_step(self) -> str:
        nodes = ", ".join(self.aimed_nodes)
        if self.condition in _DAMAGE:
            return f"damage a file of {nodes} with a {_DAMAGE[self.condition]}"
        return f"give {nodes} a {self.condition} disk"

    def narrate(self, narration: Narration) -> str | None:
        if not self.nodes:
            return None
        if self.condition in _CONDITIONS:
            return (
                f"{narration.name_subject(self.nodes)} had a {self.condition} disk {narration.period} "
                f"({_CONDITIONS[self.condition]}){narration.describe_exits()}"
            )
        if self.condition not in _DAMAGE or self.damaged is None:
            return None
        damaged = {node: str(what) for node, what in self.damaged.items() if what is not None}
        if not damaged:
            return f"{narration.name_subject(self.nodes)} had no file that could be damaged"
        text = join_clauses(
            [f"on {narration.name([node])}, {_describe_damage(one)}" for node, one in damaged.items()]
        )
        if narration.seconds is not None and narration.revived:
            text += (
                f"; {Narration().name_passive(narration.revived)} killed (SIGKILL) and restarted "
                f"{format_duration(narration.seconds)} later"
            )
        return text

    def explain(self, begin: float) -> str:
        if self.condition != "stalled":
            return ""
        nodes = format_nodes(self.hit_nodes)
        return f"During the stall, no fsync returned on {nodes}. Other threads and timers ran on."


def _describe_damage(report: str) -> str:
    """Reword what a world reports about a corruption. A user's own world may report any text."""
    if found := re.fullmatch(r"byte (\d+) of (.+)", report):
        return f"one bit was flipped in byte {found[1]} of {quote(found[2])}"
    if found := re.fullmatch(r"the sector of byte (\d+) of (.+) is at byte (\d+)", report):
        return (
            f"the 512 bytes at offset {found[1]} of {quote(found[2])} were moved to {found[3]}, leaving zeros"
        )
    return f"a file was damaged ({quote(report)})"


def _choose_disk(record: DiskRecord) -> FaultKind:
    return {"slow": DISK, "stalled": STALLED_DISK}.get(record.condition or "", BROKEN_DISK)


class CrashPointRecord(FaultRecord, frozen=True, kw_only=True):
    FROM_STOP = frozenset({"fell", "fell_after", "killed_peers", LOSSES})
    OBSERVED = FaultRecord.OBSERVED | {"unreached"}

    step: str | None = None
    record: str | None = None
    boot: float | None = None
    """The seconds for which a crashed node stays down."""
    again: bool = False
    """Whether each restart sets the crash point again."""
    heirless: bool = False
    """Whether the fault is to have `killed_peers`."""
    leader: str | None = None
    absence: float | None = None
    """The most seconds for which the killed `leader` stays down."""
    fell: Nodes | None = None
    """The nodes that reached the crash point."""
    fell_after: float | None = None
    """The seconds from the start until the first of them did."""
    killed_peers: Nodes | None = None
    """The nodes that were killed before those restarted, because they may have had a copy of the record."""
    losses: dict[str, DiskLoss] = msgspec.field(default_factory=dict)
    unreached: dict[str, list[str]] = msgspec.field(default_factory=dict)
    """Some of the files that each node had written under load outside its disk."""

    @property
    def has_taken_effect(self) -> bool:
        if self.leader or self.has_only_unwritten_disks:
            return bool(self.leader)
        return super().has_taken_effect if self.fell is None else bool(self.fell)

    @property
    def hit_nodes(self) -> Nodes:
        return (self.leader,) if self.leader and self.fell == () else self.fell or self.aimed_nodes

    @property
    def killed_leader(self) -> str | None:
        return self.leader

    @property
    def variants(self) -> Sequence[str]:
        return [*filter(None, (self.record, self.step))]

    @property
    def firing_seconds(self) -> float:
        return 0.0 if self.leader else self.fell_after or 0.0

    def describe_briefly(self) -> str | None:
        if self.fell == () and self.leader:
            return f"kill of {self.leader}"
        return f"power cut of {format_nodes(self.hit_nodes)} {self._describe_point()}" if self.nodes else None

    def describe_effect(self, nodes: Sequence[str]) -> str | None:
        if not self.nodes or self.step not in _STEPS:
            return super().describe_effect(nodes)
        return f"{' '.join(self.nodes)}: power cut {self._describe_point()}"

    def describe_step(self) -> str:
        return (
            f"kill {self.leader} for {self.absence or 0:g} s; " * bool(self.leader)
            + f"cut the power of {', '.join(self.aimed_nodes)} {self._describe_point()}"
            + f", for {self.boot or 0:g} s"
            + ", and again after each restart" * self.again
            + f"; kill {self._name_peers()} before the restart" * self.heirless
        )

    def narrate(self, narration: Narration) -> str | None:
        if not (self.nodes or self.leader):
            return None
        text = ""
        if self.leader:
            absence = f" for up to {format_duration(self.absence)}" if self.absence else ""
            text = f"{narration.name_passive([self.leader])} killed (SIGKILL){absence}"
            text += ", to cause an election; then "
            narration = replace(narration, leader=None)
        if not self.fell:
            text += f"{narration.name_passive(self.aimed_nodes)} to lose power {self._describe_point()}"
            return text + ", but made no such call" * (self.fell is not None)
        point = self._describe_point({one.syncing for one in self.losses.values()})
        text += f"{narration.name_subject(self.fell)} lost power {point}"
        if (cuts := sum(one.cuts for one in self.losses.values())) > len(self.fell):
            text += f" (and again after restarting, {cuts} cuts in all)"
        elif self.again and not self.losses:
            text += " (and again at any such call after restarting)"
        return text + describe_losses(self.fell, self.losses) + self._narrate_restart(narration)

    def _narrate_restart(self, narration: Narration) -> str:
        if self.boot is None:
            return ""
        # The stop may come sooner, or another fault may keep a node down.
        verb = "restarted" if {*self.hit_nodes}.isdisjoint(narration.revived) else "was due to restart"
        text = f"; {'each' if len(self.hit_nodes) > 1 else 'it'} {verb} {format_duration(self.boot)} later"
        if self.killed_peers:
            text += f"; just before that, {narration.name_passive(self.killed_peers)} killed (SIGKILL)"
            if narration.seconds is not None and {*self.killed_peers} <= {*narration.revived}:
                rest = max(0.0, narration.seconds - (self.fell_after or 0.0) - self.boot)
                text += f", and stayed down for about {format_duration(rest)}"
        elif self.heirless and self.killed_peers is None:
            text += f", after a kill (SIGKILL) of {self._name_peers()}, if any"
        return text

    def _name_peers(self) -> str:
        return "the other servers" if self.record == "any" else "the new leader"

    def _describe_point(self, paths: Collection[str | None] = ()) -> str:
        """Return a phrase such as "during an fsync of a vote". It names the file if `paths` has only one."""
        call = "an fsync"
        if len(paths) == 1 and (path := next(iter(paths))):
            call += f" of {quote_path(path)}"
        elif self.record and self.record != "any":
            call += f" of {_RECORDS.get(self.record, self.record)}"
        return _STEPS.get(self.step or "", "at {}").format(call)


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
    targets_internals=True,
    record_type=CrashPointRecord,
    noun="power cut at an fsync",
    stop_text="stop cutting the power, and restart the dead nodes",
)
