"""The kinds `kill`, `power` and `pause`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds.base import FaultContext, FaultKind, act_on_each
from splitbrain.harness.faults.kinds.losses import LOSSES, DiskLoss, collect_losses
from splitbrain.harness.faults.kinds.record import (
    FaultRecord,
)
from splitbrain.harness.faults.wording import format_nodes


async def _kill(context: FaultContext, nodes: Sequence[str]) -> None:
    await act_on_each(nodes, context.cluster.kill)


async def _cut_power(context: FaultContext, nodes: Sequence[str]) -> dict[str, Any]:
    await act_on_each(nodes, context.cluster.power_off)
    return await collect_losses(context.cluster, nodes, at_crash_points=False)


class PowerRecord(FaultRecord, frozen=True, kw_only=True):
    OBSERVED = FaultRecord.OBSERVED | {LOSSES}

    losses: dict[str, DiskLoss] = msgspec.field(default_factory=dict)
    """What the cut discarded on each node, if the world could tell."""


class PauseRecord(FaultRecord, frozen=True, kw_only=True):
    held: bool = False
    """Whether the messages to the nodes were held too."""

    def explain(self, begin: float) -> str:
        if not self.held:
            return ""
        return (
            f"Messages from peers to {format_nodes(self.hit_nodes)} waited from just before the pause. They "
            "arrived after it, and some connections overtook others."
        )


def _choose_pause(record: PauseRecord) -> FaultKind:
    return HELD_PAUSE if record.held else PAUSE


KILL = FaultKind(
    "kill",
    kills=True,
    stop_starts="all",
    victims_known=True,
    needs=frozenset({"kill"}),
    inject=_kill,
    colour="#7f4fbf",
)
POWER = replace(
    KILL,
    name="power",
    loses_unsynced=True,
    depends_on_host=True,
    needs_files=True,
    needs=frozenset({"power"}),
    inject=_cut_power,
    record_type=PowerRecord,
    noun="power cut",
    colour="#8c510a",
)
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
