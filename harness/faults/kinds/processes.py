"""The kinds `kill`, `silent-kill`, `power` and `pause`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Self

import msgspec

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.losses import LOSSES, DiskLoss, describe_losses
from splitbrain.harness.faults.kinds.narration import Narration, group_nodes, join_words
from splitbrain.harness.faults.kinds.record import (
    FaultRecord,
)
from splitbrain.harness.faults.wording import format_duration, format_nodes


class KillRecord(FaultRecord, frozen=True, kw_only=True):
    def narrate(self, narration: Narration) -> str | None:
        if not (nodes := self.nodes):
            return None
        return f"{narration.name_passive(nodes)} killed (SIGKILL), and {narration.describe_restart(nodes)}"


class SilentKillRecord(FaultRecord, frozen=True, kw_only=True):
    OBSERVED = FaultRecord.OBSERVED | {"forgot_connections"}

    forgot_connections: bool = False
    """Whether real nodes lost their connections without closing them."""

    def explain(self, begin: float) -> str:
        return self._explain_connections("silent kill")

    def _explain_connections(self, noun: str) -> str:
        if not self.forgot_connections:
            return ""
        return (
            f"The {noun} closed no connection of {format_nodes(self.hit_nodes)}. A peer that only waits "
            "for data never learns that its connection is gone."
        )

    def narrate(self, narration: Narration) -> str | None:
        if not (nodes := self.nodes):
            return None
        return (
            f"{narration.name_passive(nodes)} killed without closing any connection, and "
            f"{narration.describe_restart(nodes)}"
        )

    def describe_step(self) -> str:
        return f"kill {', '.join(self.aimed_nodes) or 'no node'} silently"


class PowerRecord(SilentKillRecord, frozen=True, kw_only=True):
    OBSERVED = SilentKillRecord.OBSERVED | {LOSSES, "has_missed_data", "has_synced", "unreached"}

    losses: dict[str, DiskLoss] = msgspec.field(default_factory=dict)
    """What the cut discarded on each node, if the world could tell."""
    has_missed_data: bool = False
    """Whether its nodes promise to keep data, although none of them had written to its disk."""
    has_synced: bool | None = None
    """Whether any of its nodes had synced its disk under load. None if none had to, or if that is unknown."""
    unreached: dict[str, list[str]] = msgspec.field(default_factory=dict)
    """Some of the files that each node had written under load outside its disk."""
    kept_disks: bool = False
    """Whether it was only a silent kill. Releases up to 0.7.0 called that a power cut too."""

    @property
    def has_taken_effect(self) -> bool:
        return self.has_acted and not self.has_missed_data

    @property
    def has_acted(self) -> bool:
        if self.forgot_connections or self.has_missed_data:
            return bool(self.nodes)
        return super().has_taken_effect

    @classmethod
    def explain_misses(cls, records: Sequence[Self]) -> str:
        if not any(record.has_missed_data for record in records):
            return ""
        return (
            'If it keeps its data only in memory, declare that with `unless = "crash"`. To test only its '
            f"connections, use --nemesis={SILENT_KILL.name}."
        )

    def explain(self, begin: float) -> str:
        has_lost_writes = any(loss.describe() for loss in self.losses.values())
        return "" if has_lost_writes else self._explain_connections("power cut")

    def narrate(self, narration: Narration) -> str | None:
        if not self.nodes:
            return None
        nodes = [node for node in self.nodes if node not in self.losses or self.losses[node].cuts]
        if not nodes:
            restart = narration.describe_restart(self.nodes)
            return f"{narration.name_passive(self.nodes)} already down at a power cut, and {restart}"
        return (
            f"{narration.name_subject(nodes)} lost power{describe_losses(nodes, self.losses)}; "
            f"{'they' if len(nodes) > 1 else 'it'} {narration.describe_restart(nodes)}"
        )

    def describe_step(self) -> str:
        return f"cut the power of {', '.join(self.aimed_nodes) or 'no node'}"


class PauseRecord(FaultRecord, frozen=True, kw_only=True):
    held: bool = False
    """Whether the messages to the nodes were held too."""

    def narrate(self, narration: Narration) -> str | None:
        if not self.nodes:
            return None
        text = f"{narration.name_passive(self.nodes)} paused (SIGSTOP)"
        if narration.seconds is None:
            return f"{text} {narration.period}"
        resumed = [node for node in self.nodes if node in narration.revived]
        others = [node for node in self.nodes if node not in resumed]
        unexplained = [node for node in others if node not in narration.killed]
        later = f"{format_duration(narration.seconds)} later"
        if resumed:
            subject = f"{Narration().name_passive(resumed)} " if others else ""
            text += f", and {subject}resumed (SIGCONT) {later}"
        elif unexplained:
            text += f", to be resumed {later}"
        kills = group_nodes(
            (node, format_duration(narration.killed[node])) for node in others if node in narration.killed
        )
        for seconds, nodes in kills.items():
            text += f"; another fault killed {join_words(nodes)} {seconds} into the pause"
        if unexplained:
            text += f"; another fault killed {join_words(unexplained)} or prolonged the pause"
        if self.held:
            text += (
                "; messages from the other nodes were held back from just before the pause, and arrived "
                "after it, with some connections overtaking others"
            )
        return text

    def describe_briefly(self) -> str | None:
        if not (self.held and self.nodes):
            return None
        return f"pause of {format_nodes(self.hit_nodes)} with incoming messages held"

    def describe_step(self) -> str | None:
        return f"pause {', '.join(self.aimed_nodes)}, and hold back incoming messages" if self.held else None

    def explain(self, begin: float) -> str:
        if not self.held:
            return ""
        return (
            f"Messages from peers to {format_nodes(self.hit_nodes)} waited from just before the pause. They "
            "arrived after it, and some connections overtook others."
        )


def _choose_power_cut(record: PowerRecord) -> FaultKind:
    return _POWER_WITHOUT_DISKS if record.kept_disks else POWER


def _choose_pause(record: PauseRecord) -> FaultKind:
    return HELD_PAUSE if record.held else PAUSE


KILL = FaultKind(
    "kill",
    kills=True,
    stop_starts="all",
    victims_known=True,
    needs=frozenset({"kill"}),
    record_type=KillRecord,
    colour="#7f4fbf",
)
SILENT_KILL = replace(
    KILL,
    name="silent-kill",
    is_silent=True,
    depends_on_host=True,
    needs=frozenset({"silent kill"}),
    drawn="on request",
    record_type=SilentKillRecord,
    noun="silent kill",
    colour="#5e3c99",
    stop_text="restart the killed nodes",
)
POWER = replace(
    KILL,
    name="power",
    is_silent=True,
    loses_unsynced=True,
    depends_on_host=True,
    needs=frozenset({"power"}),
    milder_kind=SILENT_KILL,
    record_type=PowerRecord,
    choose_variant=_choose_power_cut,
    noun="power cut",
    colour="#8c510a",
)
_POWER_WITHOUT_DISKS = replace(POWER, loses_unsynced=False)
PAUSE = FaultKind(
    "pause",
    pauses=True,
    victims_known=True,
    needs=frozenset({"pause"}),
    variant_aliases=(("held", "held-one"),),
    record_type=PauseRecord,
    choose_variant=_choose_pause,
)
HELD_PAUSE = replace(PAUSE, degrades_links=True, victims_known=False, depends_on_host=True)
