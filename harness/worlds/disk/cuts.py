"""Plans the power cut of an image, as a list of losses of which any can be spared.

Rules
-----
1. A *loss* is one operation on metadata, or all that one file loses of its writes.
2. Sparing losses leaves a state that `writeback` allows. So an operation survives only if all before it do.
3. A cut may go beyond ext4 and XFS: it then also undoes directory operations that only the sync of an
   unrelated file has committed, which POSIX does not promise. Sparing those gives the ordinary cut.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from random import Random
from typing import Generic, NamedTuple, TypeVar

from splitbrain.harness.worlds.disk.journal import Kind
from splitbrain.harness.worlds.disk.writeback import (
    FileChange,
    Horizon,
    Keep,
    MetadataLog,
    Remains,
    choose_remains,
)

_File = TypeVar("_File")

LossKey = tuple[bool, float]
"""Identifies a loss on its disk. Operations sort before writes."""


class Remnant(NamedTuple):
    """What a power cut has left of a file that lost writes."""

    path: str
    size: int
    written_size: int
    is_zeroed: bool


class Loss(NamedTuple):
    """An operation that a power cut has undone, or the lost writes of one file."""

    at: float
    """For writes, the time of the file's oldest unsynced change."""
    kind: Kind
    path: str
    to: str = ""
    """The target of a rename. For writes, the file that theirs has replaced since."""
    span: range = range(0)
    """The first lost write, or what a resize or a hole has freed."""
    survivor: range | None = None
    """A later write to the file that has survived."""
    is_posix_only: bool = False
    """Whether both ext4 and XFS would have kept the operation."""
    remnant: Remnant | None = None
    """For writes, their file in the saved image, if it has a name there."""

    @property
    def key(self) -> LossKey:
        return self.kind == Kind.WRITE, self.at


class PowerCut(NamedTuple):
    """The choices that determine a power cut."""

    seed: str
    keep: Keep
    is_posix: bool = False
    """Whether rule 3 applies."""
    only: Set[LossKey] | None = None
    """The losses that are not spared, or None for all."""

    def takes(self, key: LossKey) -> bool:
        return self.only is None or key in self.only


class UnsyncedFile(NamedTuple):
    """A file's unsynced changes, with the paths for their `Loss`."""

    path: str
    replaced: str
    changes: list[FileChange]


class FileCut(NamedTuple):
    """One file's part of a planned cut."""

    changes: list[FileChange]
    remains: Remains
    horizon: Horizon
    losses: list[Loss]

    @property
    def is_damaged(self) -> bool:
        return any(self.remains.lost) or self.remains.size != self.changes[-1].new_size


@dataclass(frozen=True)
class Cut(Generic[_File]):
    """A planned power cut."""

    first_lost: float
    """The time from which directory operations are undone."""
    operations: list[Loss]
    files: dict[_File, FileCut]


def plan_cut(
    power_cut: PowerCut,
    log: MetadataLog,
    now: float,
    directory_operations: Sequence[Loss],
    files: Mapping[_File, UnsyncedFile],
) -> Cut[_File]:
    """Plan a power cut, given the unsynced directory operations and files."""
    random, operations = Random(power_cut.seed), [*directory_operations]
    for path, _, changes in files.values():
        operations += [_to_operation(path, change) for change in changes if not change.is_write]
    horizon = log.choose_horizon((loss.at for loss in operations), now, random, power_cut.keep)
    lost = [loss for loss in operations if loss.at >= horizon.first_lost and power_cut.takes(loss.key)]
    horizon = horizon._replace(first_lost=min((loss.at for loss in lost), default=math.inf))
    committed = [loss for loss in directory_operations if loss.at <= log.committed]
    if power_cut.is_posix and committed:
        first = 0 if power_cut.keep is Keep.NOTHING else random.randrange(len(committed))
        lost += [loss._replace(is_posix_only=True) for loss in committed[first:] if power_cut.takes(loss.key)]
    cuts = {file: _plan_file(power_cut, horizon, unsynced) for file, unsynced in files.items()}
    return Cut(min((loss.at for loss in lost), default=math.inf), lost, cuts)


def _to_operation(path: str, change: FileChange) -> Loss:
    kind = Kind.PUNCH if change.new_size == change.old_size else Kind.RESIZE
    return Loss(change.at, kind, path, span=change.span)


def _plan_file(power_cut: PowerCut, horizon: Horizon, file: UnsyncedFile) -> FileCut:
    path, replaced, changes = file
    loss = Loss(changes[0].at, Kind.WRITE, path, replaced)
    random = Random(f"{power_cut.seed}/{loss.at}")
    widest = horizon._replace(growth_lost=horizon.first_lost)
    spared = choose_remains(changes, widest, random, Keep.ALL)
    if not power_cut.takes(loss.key):
        return FileCut(changes, spared, widest, [])
    remains, losses = choose_remains(changes, horizon, random, power_cut.keep), list[Loss]()
    for change, parts in zip(changes, remains.lost, strict=True):
        is_lost = bool(parts) or min(change.span.stop, changes[-1].new_size) > remains.size
        if change.is_write and is_lost and not losses:
            losses = [loss._replace(span=change.span)]
        elif change.is_write and not is_lost and losses and change.span.stop <= remains.size:
            losses = [losses[0]._replace(survivor=change.span)]
    if not losses and remains.size != spared.size:  # the lost append precedes a lost truncation
        losses = [loss._replace(span=next(change.span for change in changes if change.is_write))]
    return FileCut(changes, remains, horizon, losses)
