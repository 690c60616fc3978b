"""Checks that an image has each file that was synced before its crash and never touched again, whole.

The reruns of a failed image cannot show that it was built wrongly, because they build it in the same way. So
this check shares no code with `rebuild`. The expected contents are the real files that the recorded run has
left, and the journal only says since when each of them has been safe. For a second crash, they are also the
real files on which the recovery began, if it has changed them only after that crash.
"""

from __future__ import annotations

import math
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import takewhile
from pathlib import Path, PurePosixPath

from splitbrain.harness.crash_images.points import Point
from splitbrain.harness.crash_images.recording import Recording, compute_digest, list_regular_files
from splitbrain.harness.worlds.disk.journal import Kind, Record, SyncScope

_Key = int | PurePosixPath
"""An inode number stands for a file's contents, and a path for its last name."""

_CONTENTS = Kind.CREATE, Kind.TMPFILE, Kind.WRITE, Kind.RESIZE, Kind.PUNCH
_RENAMES = Kind.RENAME, Kind.EXCHANGE
_NAMES = Kind.CREATE, Kind.LINK, Kind.REMOVE, *_RENAMES


class WrongImage(Exception):
    """An error for an image that no crash could have left."""


def verify_image(recording: Recording, point: Point, image: Path) -> None:
    """Raise WrongImage if the point's image lacks a file that its crash cannot take, or a part of one."""
    for node in recording.complete:
        for path, digest in _iter_safe_files(recording, point, node):
            copy = image / "nodes" / node / "data" / path
            if not (copy.is_file() and compute_digest(copy) == digest):
                raise WrongImage(
                    f"splitbrain has built an image without the intact data/{path} of {node}, which no "
                    "crash could have taken; that is a bug in splitbrain, and not in the system"
                )


def _iter_safe_files(recording: Recording, point: Point, node: str) -> Iterator[tuple[PurePosixPath, bytes]]:
    """Yield the path and the digest of each file that the node must have in the point's image."""
    needs_sync = point.is_power_cut and node in recording.list_victims(point.crash)
    safe_since = _find_safe_times(recording.read_journal(node), needs_sync=needs_sync)
    real = recording.directory / "nodes" / node / "data"
    for path, inode in list_regular_files(real):
        if _get_time(safe_since, path, inode) <= point.time_ns:
            yield path, compute_digest(real / path)
    if point.guess is None:  # a guess changes the pages that are written back later
        earlier = takewhile(lambda record: record.time_ns <= point.time_ns, recording.read_journal(node))
        changed = _find_safe_times(earlier, needs_sync=False)
        for path, inode, digest in recording.first_files.get(node, ()):
            if _get_time(safe_since, path, inode) and not _get_time(changed, path, inode):
                yield path, digest


def _get_time(times: defaultdict[_Key, float], path: PurePosixPath, inode: int) -> float:
    keys: list[_Key] = [inode, path, *path.parents]
    return max(times[key] for key in keys)


def _find_safe_times(records: Iterable[Record], *, needs_sync: bool) -> defaultdict[_Key, float]:
    """Return the time of each key's last change, or else that of the first sync after it."""
    safe_since = defaultdict[_Key, float](float)  # the first snapshot has what was always there
    unsynced = defaultdict[_Key, dict[_Key, int]](dict)
    """The times of the changes that wait for the sync of a file or a directory."""
    snapshots, is_in_snapshot = 0, False
    for kind, time_ns, inode, number, path, data in records:
        if kind in (Kind.RESET, Kind.DURABLE):
            snapshots, is_in_snapshot = snapshots + (kind == Kind.RESET), kind == Kind.RESET
            if snapshots > 1:  # any file may have been changed without a record
                safe_since[PurePosixPath()] = time_ns
        elif kind == Kind.SYNCFS or (kind == Kind.SYNC and SyncScope.decode(data).span is None):
            for owner in [*unsynced] if kind == Kind.SYNCFS else (inode, PurePosixPath(path)):
                for key in [key for key, changed in unsynced[owner].items() if changed < number]:
                    safe_since[key] = time_ns
                    del unsynced[owner][key]
        elif not is_in_snapshot:
            changes: list[tuple[_Key, _Key]] = [(inode, inode)] if kind in _CONTENTS else []
            names = [path, os.fsdecode(data)] if kind in _RENAMES else [path] if kind in _NAMES else []
            changes += ((name.parent, name) for name in map(PurePosixPath, names))
            for owner, key in changes:
                safe_since[key] = math.inf if needs_sync else time_ns
                if needs_sync:
                    unsynced[owner][key] = time_ns
    return safe_since
