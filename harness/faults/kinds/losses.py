"""What power cuts have discarded on a node's disk, as the record of a fault has it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

import msgspec

if TYPE_CHECKING:
    from splitbrain.harness.worlds import Cluster

LOSSES = "losses"


class DiskLoss(msgspec.Struct, frozen=True):
    """The summary of a `worlds.losses.LossTally`."""

    cuts: int = 0
    """How often the node lost power. 0 if it was already down."""
    bytes: int = 0
    files: tuple[tuple[str, int], ...] = ()
    """The files that lost most, each with its bytes."""
    file_count: int = 0
    undone: tuple[tuple[str, ...], ...] = ()
    """The first of the other lost changes, such as ("rename", "state.tmp", "state")."""
    undone_count: int = 0
    syncing: str | None = None


async def collect_losses(cluster: Cluster, nodes: Iterable[str], *, at_crash_points: bool) -> dict[str, Any]:
    """Return the field `LOSSES` for the history, or no field if the world does not track them."""
    from splitbrain.harness.worlds.cluster import ClusterWithDiskLosses

    if not isinstance(cluster, ClusterWithDiskLosses):
        return {}
    taken = {node: await cluster.take_disk_loss(node, at_crash_points=at_crash_points) for node in nodes}
    losses = {node: loss for node, loss in taken.items() if loss is not None}
    return {LOSSES: losses} if losses else {}
