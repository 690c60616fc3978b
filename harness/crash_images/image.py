"""An image: the files of all nodes after one crash, and the history up to it.

It is a directory with `image.json`, `history.jsonl` and `nodes/`. Its file is gzip of a line with the
format's version, followed by a snapshot of that directory in the records of a disk's journal.

A node's home directory is always /run/splitbrain-nodes/NODE in these runs, so that absolute paths in its
files stay valid. A replay needs no /dev/fuse, and tries three times unless `--budget` gives a time.
"""

from __future__ import annotations

import errno
import gzip
import math
import os
import re
import zlib
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec

from splitbrain.harness import limits, portable
from splitbrain.harness.crash_images import validation
from splitbrain.harness.crash_images.history import (
    Write,
    cut_history,
    explain_unjudged_reads,
)
from splitbrain.harness.crash_images.life import Life, choose_life
from splitbrain.harness.crash_images.points import NodeLoss, Point, clean_path
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.crash_images.reduction import list_causes
from splitbrain.harness.crash_images.relocation import STAND_IN, relocate_node_files
from splitbrain.harness.history import History, json_text
from splitbrain.harness.history.op import encode
from splitbrain.harness.records import formats
from splitbrain.harness.store import StoreError, TestRecord, checkouts, run_directory
from splitbrain.harness.store.errors import make_unwritable_error
from splitbrain.harness.store.upgrade import reject_newer_format, upgrade
from splitbrain.harness.store.upgrade.images import fill_working_directories
from splitbrain.harness.test import Test
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.rebuild import Damage, RebuiltDisk
from splitbrain.harness.worlds.disk.writeback import Keep

_MAGIC = b"splitbrain crash image "


class Header(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of image.json."""

    record: TestRecord
    adapter_state: dict[str, Any] = {}
    unjudged: str = ""
    """Why only an exit counts as a failure, or "" if the checkers' verdicts do too."""
    symptom: str = ""
    writes: list[Write] = []
    """What an image of 0.4.0 has in place of `life`."""
    life: Life | None = None
    start_lines: dict[str, list[int]] = {}
    """What each node logged in its healthy start, so that such a line names no crash."""
    has_files: bool = True
    """False if the image was restored from a report. No cluster can start on it."""


def save_node(recording: Recording, disk: RebuiltDisk, node: str, point: Point, home: Path) -> list[str]:
    """Write one node's part of the point's image into `home`, and return the files that have lost data.

    Both checks get the same files.
    """
    return _save_node(recording, disk, node, point, home).files


def _save_node(recording: Recording, disk: RebuiltDisk, node: str, point: Point, home: Path) -> Damage:
    disk.advance(point.time_ns)
    if point.is_power_cut:
        files, losses = disk.save_power_cut(home / "data", point.choose_power_cut(node))
    else:
        files, losses = disk.save(home / "data"), []
    recording.save_home(node, point.time_ns, home)
    return Damage([*map(clean_path, files)], losses)


def build_image(
    recording: Recording, test: Test, point: Point, image: Path, like: Life | None = None
) -> list[NodeLoss]:
    """Create the directory `image`, and return what its power cut took. Raises OSError and StoreError.

    `like` is the life of an image whose failure this one is to repeat.
    """
    damaged: list[str] = []
    losses: list[NodeLoss] = []
    victims, protected = recording.list_victims(point.crash), recording.protected.get(point.crash, [])
    for node in (*victims, *protected):
        own = point if node in victims else Point(node, point.time_ns)
        (home := image / "nodes" / node).mkdir(parents=True)
        with recording.open_disk(node, image.parent, own.guess, point.time_ns) as disk:
            damage = _save_node(recording, disk, node, own, home)
        damaged += damage.files
        losses += [NodeLoss(node, loss) for loss in damage.losses]
    has_lost_all = point.keep is Keep.NOTHING and point.losses is None
    lost = ("all" if has_lost_all else "some") if point.is_power_cut else None
    if recording.has_mapped_writes and not recording.lacks_mapped_pages():
        lost = lost or "mapped"  # a control among power cuts need not pass as a kill
    crash: dict[str, object] = {
        "nodes": victims,
        "node": point.node,
        "lost": lost,
        "damaged": sorted({*damaged}),
        "last": point.last,
        "following": point.following,
    }
    if protected:
        crash["protected"] = protected
    if point.losses is not None:
        crash["needed"] = [cause.to_record() for cause in list_causes(losses)]
    if any(loss.is_posix_only for _, loss in losses):
        crash["is_posix_only"] = True
    history, time_ns = History.read(recording.directory / "history.jsonl"), point.time_ns - recording.zero_ns
    events = cut_history(history, time_ns, msgspec.to_builtins(crash))
    (image / "history.jsonl").write_bytes(b"".join(map(encode, events)))
    unjudged = explain_unjudged_reads(test, history, time_ns) or recording.unjudged
    life = choose_life(test, history, recording.draws, time_ns, is_control=not point.place, like=like)
    if life is not None and recording.life is not None:  # the first crash may have left an operation undone
        owed = [work for work in recording.life.maintenance if work.was_interrupted]
        others = [work for work in life.maintenance if work not in owed]
        life = msgspec.structs.replace(life, maintenance=[*others, *owed], earlier=recording.life.maintenance)
    header = Header(
        record=recording.record,
        adapter_state=recording.adapter_state,
        start_lines=recording.start_lines,
        unjudged=unjudged,
        life=life,
    )
    write_header(image, header)
    return losses


def read_header(image: Path) -> Header:
    return run_directory.read(image / validation.HEADER, Header)


def write_header(image: Path, header: Header) -> None:
    run_directory.write(image / validation.HEADER, header)


def copy_tree(source: Path, target: Path) -> None:
    """Create `target` as a copy of the directory `source`, with its holes and hard links."""
    _save_records(journal.take_snapshot(str(source)), target)


def _save_records(records: Iterable[journal.Record], target: Path) -> None:
    with closing(RebuiltDisk(records, target.parent)) as disk:
        disk.advance(math.inf)
        disk.save(target)


def pack(image: Path, file: Path) -> None:
    """Write an image's file, with paths that hold in any checkout. Raises OSError and StoreError."""
    header = read_header(image)
    record = portable.make_portable(header.record, file.parent)
    if record.origin is None:
        _write_file(image, file)
        return
    project = portable.get_project(header.record)
    plan_file = record.plan_file and Path(record.plan_file).name  # the record has the plan itself
    stored = msgspec.structs.replace(header, record=msgspec.structs.replace(record, plan_file=plan_file))
    try:
        if not checkouts.is_common_directory(project):
            stored = _relocate(image, stored, str(project), STAND_IN)
        write_header(image, stored)
        _write_file(image, file)
    finally:
        relocate_node_files(image, STAND_IN, str(project))
        write_header(image, header)


def copy_image(source: Path, destination: Path) -> None:
    """Copy an image's file, with the way from its new place to the project. Raises OSError and StoreError."""
    with TemporaryDirectory(prefix=".image-", dir=destination.parent) as scratch:
        image = Path(scratch, "image").resolve()
        unpack(source, image)
        pack(image, destination)


def _relocate(image: Path, header: Header, old: str, new: str) -> Header:
    relocate_node_files(image, old, new)
    old, new = (msgspec.json.encode(path).decode()[1:-1] for path in (old, new))
    text = portable.replace_directory(msgspec.json.encode(header).decode(), old, new)
    return msgspec.json.decode(text, type=Header)


def _fit_to_checkout(image: Path, header: Header, file: Path) -> Header:
    record = portable.resolve(header.record, file.resolve().parent)
    if record == header.record:
        return header
    header = msgspec.structs.replace(header, record=record)
    header = _relocate(image, header, STAND_IN, str(portable.get_project(record)))
    write_header(image, header)
    return header


def _write_file(image: Path, file: Path) -> None:
    file.touch(0o600)  # it has the nodes' files
    with gzip.open(file, "wb", compresslevel=6) as stream:
        stream.write(b"%s%d\n" % (_MAGIC, formats.CRASH_IMAGE))
        stream.writelines(journal.encode(*record) for record in journal.take_snapshot(str(image)))


def is_image_file(path: Path) -> bool:
    try:
        if not os.path.isfile(path):  # a pipe can be read only once
            return False
        with gzip.open(path) as stream:
            return stream.read(len(_MAGIC)) == _MAGIC
    except (OSError, EOFError, zlib.error):
        return False


def unpack(file: Path, image: Path) -> Header:
    """Create the directory `image` from its file. Raises StoreError if that is damaged or exceeds a limit."""
    try:
        _save_records(validation.limit_records(_read_file(file), file), image)
        validation.check_files(image, file)
        header = _decode_header((image / validation.HEADER).read_bytes(), file)
        validation.check_record(header.record, image, file)
        validation.check_history(image)
        header = _fit_to_checkout(image, header, file)
        with gzip.open(file) as stream:
            fill_working_directories(image, _read_version(stream, file), header.record)
    except limits.LimitExceeded as error:
        raise StoreError(str(error).replace(f"{image}/", f"{file}: ")) from error
    except (OSError, EOFError, ValueError, zlib.error, journal.BrokenJournal, msgspec.MsgspecError) as error:
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise make_unwritable_error(image.parent, error) from error
        why = error.strerror if isinstance(error, OSError) and error.strerror else error
        raise StoreError(f"{file}: the crash image cannot be unpacked: {why}; copy it again") from error
    return header


def _decode_header(data: bytes, file: Path) -> Header:
    json_text.check_json_limits(file, data)
    header = msgspec.json.decode(upgrade("image.json", data, file), type=Header)
    if not header.symptom:
        raise ValueError("it names no failure")
    hosts = {*header.record.nodes}.union(*header.record.roles.services.values())
    if header.life and not all(hosts.issuperset(work.nodes) for work in header.life.maintenance):
        raise ValueError("its maintenance names a node that does not exist")
    return header


def _read_file(file: Path) -> Iterator[journal.Record]:
    with gzip.open(file) as stream:
        _read_version(stream, file)
        yield from journal.read_records(stream)


def _read_version(stream: gzip.GzipFile, file: Path) -> int:
    if (version := re.fullmatch(_MAGIC + rb"(\d+)\n", stream.readline(64))) is None:
        raise journal.BrokenJournal("its first line has no version")
    reject_newer_format("crash.image", int(version[1]), file)
    return int(version[1])
