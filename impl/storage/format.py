"""The file formats of log segments and snapshots. Integers are little-endian; checksums are CRC-32 (zlib).

A segment is a header followed by batches. A batch is the atomic unit of the log: one write and one `sync`.

    segment header  magic "raft-log", version u32, segment number u64, number of the log's oldest segment
                    when this one was created u64, number of its first batch u64,
                    checksum of the header up to here u32
    batch header    magic "BTCH", payload length u32, segment number u64, batch number u64,
                    payload checksum u32, checksum of the header up to here u32
    payload         msgpack of Batch
    end             one byte 0xFF

    snapshot        magic "raft-snp", version u32, description length u32, data length u64,
                    checksum of description and data u32, checksum of the header up to here u32,
                    description (msgpack of SnapshotMetadata), data

Batch numbers are consecutive across segments. The checksum covers the batch and segment numbers, so stale or
misplaced data is never mistaken for the expected batch.

Torn tail or damage?
--------------------
A batch is written only after the previous one was flushed. A power cut can therefore only interrupt the last
batch of the newest segment. If any data follows a bad batch, that batch was once durable and is damaged.

A power cut leaves any subset of the sectors (512 bytes, or a multiple) unwritten. Unwritten data either lies
beyond the end of the file or reads as zeros. A bad last batch therefore counts as torn, and is truncated, if

  - the file ends before the batch does, or
  - the batch's part of some sector is all zeros. (A batch begins with a letter and ends with 0xFF, so that
    neither end of it looks unwritten.)

Anything else, such as a flipped bit, is damage.

Limits: if the newest segment is removed or shortened, or a sector at its end is zeroed, the lost data looks
torn or never written even if it was flushed. So does a flipped bit in a last batch that holds a whole sector
of zeros. No log can do better without recording the end of its flushed part in a second place (Alagappan et
al., Protocol-Aware Recovery for Consensus-Based Storage, FAST 2018, section 3.3.3).
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from splitbrain.impl.formats.versions import format_newer_version_error
from splitbrain.impl.raft import Configuration, Entry, HardState, Snapshot
from splitbrain.impl.storage.errors import CorruptData, UnknownVersion

VERSION = 1
SECTOR_BYTES = 512

SEGMENT_MAGIC = b"raft-log"
SNAPSHOT_MAGIC = b"raft-snp"
BATCH_MAGIC = b"BTCH"
BATCH_END = b"\xff"

_CHECKSUM = struct.Struct("<I")
_VERSION = struct.Struct("<8sI")
_SEGMENT_HEADER = struct.Struct("<8sIQQQ")
_BATCH_HEADER = struct.Struct("<4sIQQI")
_SNAPSHOT_HEADER = struct.Struct("<8sIIQI")

SEGMENT_HEADER_BYTES = _SEGMENT_HEADER.size + _CHECKSUM.size
BATCH_HEADER_BYTES = _BATCH_HEADER.size + _CHECKSUM.size
SNAPSHOT_HEADER_BYTES = _SNAPSHOT_HEADER.size + _CHECKSUM.size


class Batch(msgspec.Struct, frozen=True, array_like=True):
    """The content of one write to the log.

    Replay at startup applies the fields in order. First `hard_state` sets the term and vote. Then `restart`,
    if set, discards the log in favor of a snapshot. Finally `entries` are appended.
    """

    hard_state: HardState | None
    restart: tuple[int, int] | None
    """The (index, term) of a snapshot that replaced the whole log. The log continues after it."""
    entries: Sequence[Entry]
    """The new entries. Each either extends the log or replaces it from its index on."""


class SnapshotMetadata(msgspec.Struct, frozen=True, array_like=True):
    """The metadata that a snapshot file stores about its `Snapshot`."""

    index: int
    term: int
    configuration: Configuration


@dataclass(frozen=True, slots=True)
class TornTail:
    """The location of an incomplete last write (a torn tail) that was cut from the log. Its data had never
    been reported as durable."""

    file: str
    offset: int
    size: int


class SegmentHeader(NamedTuple):
    """The header of a log segment."""

    number: int
    oldest: int
    """The number of the log's oldest segment. Files with lower numbers are leftovers."""
    first_batch: int


class Segment(NamedTuple):
    """The decoded content of a log segment."""

    batches: list[tuple[int, Batch]]
    """The (file offset, batch) pairs."""
    next_batch: int
    """The number that the batch after the last one will have."""
    size: int
    """The offset at which the last complete batch ends."""
    cut: TornTail | None


def encode_segment_header(header: SegmentHeader) -> bytes:
    return _append_checksum(_SEGMENT_HEADER.pack(SEGMENT_MAGIC, VERSION, *header))


def decode_segment_header(file: str, data: bytes, number: int) -> SegmentHeader:
    """Decode the header of the log segment that should have this `number`. `file` is its name, for error
    messages.

    Any damage raises CorruptData. Segments are created atomically, so a power cut cannot explain a bad
    header.
    """
    _check_file_header(file, data, SEGMENT_MAGIC, SEGMENT_HEADER_BYTES)
    header = SegmentHeader(*_SEGMENT_HEADER.unpack_from(data)[2:])
    if header.number != number:
        raise CorruptData(file, 0, f"holds segment {header.number} instead of {number}")
    return header


def encode_batch(batch: Batch, segment: int, number: int) -> bytes:
    payload = msgspec.msgpack.encode(batch)
    header = _BATCH_HEADER.pack(BATCH_MAGIC, len(payload), segment, number, zlib.crc32(payload))
    return b"".join((_append_checksum(header), payload, BATCH_END))


def decode_segment(file: str, data: bytes, header: SegmentHeader, newest: bool) -> Segment:
    """Decode the batches in the content `data` of a log segment. Raises CorruptData if one is damaged.

    If the segment is the `newest`, an incomplete last write (a torn tail) is not an error, and is reported in
    `Segment.cut`.
    """
    batches: list[tuple[int, Batch]] = []
    offset = SEGMENT_HEADER_BYTES
    expected_batch = header.first_batch
    while offset < len(data):
        length = _decode_batch_header(file, data, offset, header.number, expected_batch)
        end = offset + BATCH_HEADER_BYTES + (length or 0) + len(BATCH_END)
        payload = data[offset + BATCH_HEADER_BYTES : end - len(BATCH_END)]
        if (
            length is None
            or data[end - 1 : end] != BATCH_END
            or not _is_payload_intact(data, offset, payload)
        ):
            if newest and _is_torn_tail(
                data, offset, None if length is None else end, header.number, expected_batch
            ):
                return Segment(batches, expected_batch, offset, TornTail(file, offset, len(data) - offset))
            raise CorruptData(
                file, offset, f"batch {expected_batch} is damaged" + ("" if newest else " or cut short")
            )
        try:
            batches.append((offset, msgspec.msgpack.decode(payload, type=Batch)))
        except msgspec.MsgspecError as error:
            raise CorruptData(file, offset, f"batch {expected_batch} cannot be decoded: {error}") from None
        offset = end
        expected_batch += 1
    return Segment(batches, expected_batch, offset, None)


def encode_snapshot(snapshot: Snapshot) -> bytes:
    description = msgspec.msgpack.encode(
        SnapshotMetadata(snapshot.index, snapshot.term, snapshot.configuration)
    )
    checksum = zlib.crc32(snapshot.data, zlib.crc32(description))
    header = _SNAPSHOT_HEADER.pack(SNAPSHOT_MAGIC, VERSION, len(description), len(snapshot.data), checksum)
    return b"".join((_append_checksum(header), description, snapshot.data))


def decode_snapshot(file: str, content: bytes) -> Snapshot:
    """Decode the content of a snapshot file.

    Any damage raises CorruptData. The file is replaced atomically, so a power cut cannot explain it.
    """
    _check_file_header(file, content, SNAPSHOT_MAGIC, SNAPSHOT_HEADER_BYTES)
    _, _, description_length, data_length, checksum = _SNAPSHOT_HEADER.unpack_from(content)
    size = SNAPSHOT_HEADER_BYTES + description_length + data_length
    if len(content) != size:
        raise CorruptData(file, min(size, len(content)), f"is {len(content)} bytes long instead of {size}")
    if zlib.crc32(memoryview(content)[SNAPSHOT_HEADER_BYTES:]) != checksum:
        raise CorruptData(file, SNAPSHOT_HEADER_BYTES, "the content does not match its checksum")
    data_offset = SNAPSHOT_HEADER_BYTES + description_length
    try:
        description = msgspec.msgpack.decode(
            content[SNAPSHOT_HEADER_BYTES:data_offset], type=SnapshotMetadata
        )
    except msgspec.MsgspecError as error:
        raise CorruptData(
            file, SNAPSHOT_HEADER_BYTES, f"the description cannot be decoded: {error}"
        ) from None
    return Snapshot(description.index, description.term, description.configuration, content[data_offset:])


def find_record_kinds(data: bytes, server: str) -> frozenset[str]:
    """Return which kinds of records the encoded log batches in `data` contain: any of "term", "vote",
    "entries" and "restart" (a snapshot replaced the log).

    `data` may start with a segment header. `server` is the id of the writer; its vote for itself counts as
    "term", not as "vote".
    """
    kinds: set[str] = set()
    offset = SEGMENT_HEADER_BYTES if data.startswith(SEGMENT_MAGIC) else 0
    while offset + BATCH_HEADER_BYTES <= len(data):
        magic, length, *_ = _BATCH_HEADER.unpack_from(data, offset)
        if magic != BATCH_MAGIC:
            break
        payload = data[offset + BATCH_HEADER_BYTES : offset + BATCH_HEADER_BYTES + length]
        batch = msgspec.msgpack.decode(payload, type=Batch)
        if batch.hard_state is not None:
            kinds.add("term" if batch.hard_state.vote in (None, server) else "vote")
        if batch.entries:
            kinds.add("entries")
        if batch.restart is not None:
            kinds.add("restart")
        offset += BATCH_HEADER_BYTES + length + len(BATCH_END)
    return frozenset(kinds)


def _append_checksum(header: bytes) -> bytes:
    return header + _CHECKSUM.pack(zlib.crc32(header))


def _is_header_intact(data: bytes, offset: int, size: int) -> bool:
    """Return whether the header at `offset` is intact. `size` includes its trailing checksum."""
    header = memoryview(data)[offset : offset + size - _CHECKSUM.size]
    checksum = data[offset + size - _CHECKSUM.size : offset + size]
    return checksum == _CHECKSUM.pack(zlib.crc32(header))


def _check_file_header(file: str, data: bytes, magic: bytes, size: int) -> None:
    """Raise CorruptData if the file has the wrong magic, a newer version or a damaged header."""
    # The version comes first: a newer header may have another size and another checksum.
    if len(data) >= _VERSION.size and data.startswith(magic):
        _, version = _VERSION.unpack_from(data)
        if version > VERSION:
            raise UnknownVersion(file, len(magic), format_newer_version_error(version, VERSION))
    if len(data) < size:
        raise CorruptData(file, 0, f"is {len(data)} bytes long, shorter than its header of {size}")
    if not data.startswith(magic):
        raise CorruptData(file, 0, f"begins with {data[: len(magic)]!r} instead of {magic!r}")
    if not _is_header_intact(data, 0, size):
        raise CorruptData(file, 0, "the header does not match its checksum")


def _decode_batch_header(
    file: str, data: bytes, offset: int, segment: int, expected_batch: int
) -> int | None:
    """Return the payload length of the batch at `offset`, or None if its header is incomplete or damaged.

    Raises CorruptData if the header is intact, but is not that of batch `expected_batch` in `segment`.
    """
    if not _is_header_intact(data, offset, BATCH_HEADER_BYTES):
        return None
    magic, length, found_segment, found, _ = _BATCH_HEADER.unpack_from(data, offset)
    if (magic, found_segment, found) != (BATCH_MAGIC, segment, expected_batch):
        raise CorruptData(
            file,
            offset,
            f"batch {found} of segment {found_segment} where {expected_batch} of {segment} is due",
        )
    return int(length)


def _is_payload_intact(data: bytes, offset: int, payload: bytes) -> bool:
    checksum = _BATCH_HEADER.unpack_from(data, offset)[-1]
    return zlib.crc32(payload) == int(checksum)


def _is_torn_tail(data: bytes, offset: int, end: int | None, segment: int, expected_batch: int) -> bool:
    """Return whether the invalid batch at `offset` looks like a write that a power cut interrupted.

    Such a batch is the last data in the file, and it is either cut short or has a sector of zeros. Any other
    invalid batch counts as corruption.

    `end` is the offset at which the batch ends according to its header, or None if the header is invalid.
    `segment` and `expected_batch` are the segment number and the batch number that the header should have.
    """
    if end is None:
        if len(data) - offset < BATCH_HEADER_BYTES:
            return True
        if _has_later_batch(data, offset, segment, expected_batch):
            return False
        end = len(data)
    elif len(data) != end:
        return len(data) < end
    while offset < end:
        sector_end = min(end, (offset // SECTOR_BYTES + 1) * SECTOR_BYTES)
        if not any(memoryview(data)[offset:sector_end]):
            return True
        offset = sector_end
    return False


def _has_later_batch(data: bytes, offset: int, segment: int, expected_batch: int) -> bool:
    while (offset := data.find(BATCH_MAGIC, offset + 1)) >= 0:
        if _is_header_intact(data, offset, BATCH_HEADER_BYTES):
            _, _, found_segment, found, _ = _BATCH_HEADER.unpack_from(data, offset)
            if found_segment == segment and found > expected_batch:
                return True
    return False
