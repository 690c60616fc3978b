"""Checks an image's file before anything runs on it: its size, its files, its record and its history.

The functions raise LimitExceeded, or ValueError with a message that names the part of the image.
"""

from __future__ import annotations

import math
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

from splitbrain.harness import limits
from splitbrain.harness.crash_images.homes import NOT_OF_THE_SYSTEM
from splitbrain.harness.faults.kinds.images import CrashImageRecord
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import BrokenHistory, formats
from splitbrain.harness.history.op import decode_lines
from splitbrain.harness.store import TestRecord, paths
from splitbrain.harness.worlds.catalogue import WORLDS, get_world_traits
from splitbrain.harness.worlds.disk.journal import Kind, Record

HEADER, HISTORY = "image.json", "history.jsonl"

_SNAPSHOT_KINDS = (Kind.CREATE, Kind.LINK, Kind.RESIZE, Kind.WRITE, Kind.SETXATTR)
_BLOCK_BYTES = 4096
"""The least that a record counts, because an empty file or a write of one byte takes a block."""


def limit_records(records: Iterable[Record], file: Path) -> Iterator[Record]:
    """Yield the records of one snapshot, as long as they keep to the limits.

    The snapshot's end is left out. After it, a disk would keep the former contents of each change in memory.
    """
    packed, unpacked = file.stat().st_size, 0
    for number, record in enumerate(records):
        unpacked += max(_BLOCK_BYTES, len(record.path) + len(record.data))
        limits.check_decompressed_size(unpacked, packed, file)
        limits.NESTING.check(record.path.count("/"), f"{file}: its directories")
        if record.kind not in ((*_SNAPSHOT_KINDS, Kind.DURABLE) if number else (Kind.RESET,)):
            raise ValueError(f"its record {number + 1} is no part of a snapshot")
        if record.kind != Kind.DURABLE:
            yield record


def check_files(image: Path, file: Path) -> None:
    """Check that the unpacked image has the files of an image, and none that the harness will write.

    Holes count toward the limit, except in the nodes' data, where programs preallocate their logs.
    """
    for name, is_right_type in ((HEADER, stat.S_ISREG), (HISTORY, stat.S_ISREG), ("nodes", stat.S_ISDIR)):
        if not is_right_type(_read_mode(image / name)):
            raise ValueError(f"{name} is missing, or is the wrong type of file")
    size = (image / HEADER).stat().st_size + (image / HISTORY).stat().st_size
    for home in (image / "nodes").iterdir():
        if not (stat.S_ISDIR(_read_mode(home)) and stat.S_ISDIR(_read_mode(home / "data"))):
            raise ValueError(f"nodes/{home.name:.80}/data is no directory")
        for path in (one for one in home.iterdir() if one.name != "data"):
            if path.name in NOT_OF_THE_SYSTEM:
                raise ValueError(f"it has nodes/{home.name:.80}/{path.name}, which only a run may write")
            size += _measure_tree(path)
    limits.check_decompressed_size(size, file.stat().st_size, file)


def _measure_tree(path: Path) -> int:
    """Return the size of a file, or of all files below a directory, with their holes."""
    status = path.lstat()
    return sum(map(_measure_tree, path.iterdir())) if stat.S_ISDIR(status.st_mode) else status.st_size


def _read_mode(path: Path) -> int:
    try:
        return path.lstat().st_mode
    except FileNotFoundError:
        return 0


def check_record(record: TestRecord, image: Path, file: Path) -> None:
    """Check that a run which records images can have this record, and that it fits the image's files."""
    replicas = {name for names in record.roles.services.values() for name in names}
    limits.NODES.check(max(len(record.nodes), len(replicas), record.servers), f"{file}: nodes")
    limits.CLIENTS.check(record.concurrency, f"{file}: concurrency")
    for name in ("time_limit", "operation_timeout", "interval", "fault_duration", "wan_latency"):
        limits.SCENARIO_TIME.check(math.ceil(getattr(record, name) or 0), f"{file}: {name}")
    for name in (record.name, *record.nodes, *replicas):
        if not paths.is_file_name(name):
            raise ValueError(f"its record has the name {name[:80]!r}, which cannot be that of a directory")
    for problem in _iter_value_errors(record):
        raise ValueError(f"in its record, {problem}")
    homes = (home.name for home in (image / "nodes").iterdir())
    if sorted(record.nodes) != sorted(name for name in homes if name in record.nodes or name not in replicas):
        raise ValueError("the nodes of its record are not those whose files it has")


def _iter_value_errors(record: TestRecord) -> Iterator[str]:
    counts = ("format", "history_format", "trace_format", "servers", "datacenters", "concurrency")
    for name in (*counts, "rate", "time_limit", "operation_timeout"):
        if not getattr(record, name) > 0:
            yield f"{name} is {getattr(record, name)}; it must be more than 0"
    for name in ("interval", "fault_duration", "wan_latency"):
        if (getattr(record, name) or 0) < 0:
            yield f"{name} is negative"
    if len(record.nodes) % record.datacenters or record.datacenters > len(record.nodes):
        yield f"{len(record.nodes)} nodes cannot be divided evenly among {record.datacenters} datacenters"
    for name in ("agent", "client"):
        if getattr(record, name) == []:
            yield f"{name} is an empty command"
    if record.world in WORLDS and not get_world_traits(record.world).is_local:
        yield f"the world is {record.world}, which has no crash images"
    if record.adopted or record.project or record.has_existing_nodes or record.speed != 1:
        yield "the nodes are not processes that start on this machine at normal speed"
    known = {*record.nodes, *(name for names in record.roles.services.values() for name in names)}
    if not known.issuperset(record.roles.requests_to):
        yield "requests go to a node that does not exist"
    try:
        _ = record.plan
    except NemesisError as error:
        yield f"the faults are wrong: {error}"


def check_history(image: Path) -> None:
    """Check that the history keeps to the limits of all histories, and has its crash."""
    try:
        history = formats.read(image / HISTORY)
        decode_lines((image / HISTORY).read_bytes())  # an image has none of the other formats
        faults = list_injected_faults(history)
    except BrokenHistory as error:
        raise ValueError(f"{HISTORY}:{error.line}: {error.why}") from error
    if not any(isinstance(fault.record, CrashImageRecord) for fault in faults):
        raise ValueError("its history has no crash")
