"""What power cuts have discarded on a node's disk, as the record of a fault has it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from splitbrain.harness.faults.kinds.narration import Narration, group_nodes, join_clauses, join_words, quote

LOSSES = "losses"

_NAMED_MAX = 3
_CHANGES = {
    "create": "creation",
    "remove": "removal",
    "resize": "new size",
    "replace": "new contents",
    "setxattr": "extended attribute",
}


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
    """The file whose fsync reached the first crash point."""

    def describe(self) -> str:
        """Return a phrase such as "41 kB of `wal/7.log` that were not yet synced", or "" for no loss."""
        named = self.files[:_NAMED_MAX]
        files = [f"{_format_bytes(size)} of {quote(path)}" for path, size in named]
        if (rest := self.file_count - len(named)) > 0:
            size = self.bytes - sum(size for _, size in named)
            files.append(f"{_format_bytes(size)} of {rest} more file{'s' * (rest > 1)}")
        changes = [
            f"{_CHANGES.get(change, change)} of {_join_paths(change, paths)}"
            for change, *paths in filter(None, self.undone[:_NAMED_MAX])
        ]
        written = f"{join_words(files)} that {'was' if self.bytes == 1 else 'were'} not yet synced"
        undone = f"the unsynced {join_words(changes, self.undone_count, 'change')}"
        return ", and ".join([written] * bool(files) + [undone] * bool(changes))


def _join_paths(change: str, paths: Sequence[str]) -> str:
    word = " and " if change == "exchange" else " to "
    return word.join(map(quote, paths))


def _format_bytes(size: int) -> str:
    for unit, factor in (("GB", 1e9), ("MB", 1e6), ("kB", 1e3)):
        if (scaled := size / factor) >= 0.9995:
            return f"{scaled:.{int(scaled < 9.95)}f} {unit}"
    return f"{size} byte{'s' * (size != 1)}"


def describe_losses(nodes: Sequence[str], losses: Mapping[str, DiskLoss]) -> str:
    """Return the words that follow "lost power". Nothing is said of a node whose loss is unknown."""
    groups = group_nodes((node, losses[node].describe()) for node in nodes if node in losses)
    if groups == {"": [*nodes]}:
        return ", without losing any written data"
    if len(nodes) == 1:
        return "".join(f", and with it {loss}" for loss in groups)
    clauses = [
        f"{Narration().name(same)}{' each' * (len(same) > 1 and bool(loss))} lost {loss or 'no written data'}"
        for loss, same in sorted(groups.items(), key=lambda group: not group[0])
    ]
    return f": {join_clauses(clauses)}" if clauses else ""
