"""Snapshot archives in Consul's layout: a gzipped tar of `meta.json`, `state.bin` and `SHA256SUMS`.

`state.bin` has proconsul's own format (`impl.state.machine`), so neither program can restore the other's
snapshots. `meta.json` therefore has a `Format` field in addition to Consul's fields.

Source: Consul, snapshot/archive.go, snapshot/snapshot.go.
"""

from __future__ import annotations

import asyncio
import hashlib
import io
import json
import tarfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from splitbrain.impl.formats.versions import format_newer_version_error

FORMAT = "proconsul"
VERSION = 1000
"""The Raft snapshot version in `meta.json`. Consul's servers accept only 0 and 1, so they refuse these
archives instead of crashing on `state.bin`."""

META, STATE, SUMS = "meta.json", "state.bin", "SHA256SUMS"

PIECE_BYTES = 256 * 1024
"""The number of bytes processed between yields to the event loop, which takes a few milliseconds."""

STATE_BYTES_MAX = 8 * 1024 * 1024 * 1024
"""The limit on an archive's decompressed size, which guards against decompression bombs."""

GZIP = 16 + zlib.MAX_WBITS


class BrokenArchive(Exception):
    """The data is not a snapshot archive, or is damaged. The message says why."""


@dataclass(frozen=True, slots=True)
class ArchiveMetadata:
    """The metadata of a snapshot archive."""

    index: int
    term: int
    taken_ns: int
    """When the snapshot was taken, in nanoseconds since the Unix epoch."""
    servers: tuple[tuple[str, str], ...] = ()
    """The (id, address) of each server of the cluster. They are informational, and are not restored."""

    @property
    def id(self) -> str:
        return f"{self.term}-{self.index}-{self.taken_ns // 1_000_000}"

    def to_json(self, size: int) -> dict[str, Any]:
        """Return the content of `meta.json` for a state of `size` bytes."""
        servers = [{"Suffrage": 0, "ID": id_, "Address": address} for id_, address in self.servers]
        return {
            "Version": VERSION,
            "ID": self.id,
            "Index": self.index,
            "Term": self.term,
            "Peers": None,
            "Configuration": {"Servers": servers},
            "ConfigurationIndex": 0,
            "Size": size,
            "Format": FORMAT,
        }


async def pack_archive(meta: ArchiveMetadata, state: Iterable[bytes]) -> bytes:
    """Build an archive from the chunks of `state`, yielding to the event loop between them."""
    pieces, size, digest = [], 0, hashlib.sha256()
    for piece in state:
        pieces.append(piece)
        size += len(piece)
        digest.update(piece)
        await asyncio.sleep(0)
    described = json.dumps(meta.to_json(size)).encode() + b"\n"
    sums = f"{hashlib.sha256(described).hexdigest()}  {META}\n{digest.hexdigest()}  {STATE}\n".encode()
    compressor = zlib.compressobj(zlib.Z_BEST_SPEED, wbits=GZIP)
    archive = []
    for name, length, content in (
        (META, len(described), [described]),
        (STATE, size, pieces),
        (SUMS, len(sums), [sums]),
    ):
        info = tarfile.TarInfo(name)
        info.size, info.mode, info.mtime = length, 0o600, meta.taken_ns // 1_000_000_000
        archive.append(compressor.compress(info.tobuf(tarfile.USTAR_FORMAT)))
        for piece in content:
            archive.append(compressor.compress(piece))
            await asyncio.sleep(0)
        archive.append(compressor.compress(bytes(-length % tarfile.BLOCKSIZE)))
    archive += compressor.compress(bytes(2 * tarfile.BLOCKSIZE)), compressor.flush()
    return b"".join(archive)


async def unpack_archive(archive: bytes) -> tuple[Mapping[str, Any], bytes]:
    """Return an archive's metadata and state, yielding to the event loop between chunks.

    Raises BrokenArchive unless the archive is intact and was written by proconsul.
    """
    files = _extract_files(await _decompress(archive))
    missing = {META, STATE, SUMS} - files.keys()
    if missing:
        # The `snapshot` workload matches Consul's "failed to read snapshot".
        raise BrokenArchive(f"failed to read snapshot: there is no {min(missing)} in it")
    sums = dict(_parse_checksums(files.pop(SUMS)))
    for name, content in files.items():
        digest = hashlib.sha256()
        for piece in _split_into_chunks(content):
            digest.update(piece)
            await asyncio.sleep(0)
        if sums.get(name) != digest.hexdigest():
            raise BrokenArchive(f'"{name}" in the snapshot does not match its checksum')
    try:
        meta = json.loads(files[META])
        written_by = meta.get("Format")
    except (ValueError, AttributeError, RecursionError) as error:
        raise BrokenArchive(f"the snapshot's metadata is malformed: {error}") from error
    if written_by != FORMAT:
        raise BrokenArchive(
            "it is a snapshot of HashiCorp's Consul, which uses another format. Move its keys with `consul "
            "kv export` and `proconsul kv import`"
        )
    version = meta.get("Version")
    if isinstance(version, int) and version > VERSION:
        raise BrokenArchive(format_newer_version_error(version, VERSION))
    return meta, files[STATE]


async def _decompress(archive: bytes) -> bytes:
    decompressor = zlib.decompressobj(GZIP)
    pieces, size = [], 0
    try:
        for piece in _split_into_chunks(archive):
            left: bytes | memoryview = piece
            while left:
                pieces.append(decompressor.decompress(left, 4 * PIECE_BYTES))
                size += len(pieces[-1])
                left = decompressor.unconsumed_tail
                await asyncio.sleep(0)
            if size > STATE_BYTES_MAX:
                raise BrokenArchive(f"it has more than {STATE_BYTES_MAX} bytes")
    except zlib.error as error:
        raise BrokenArchive(f"cannot unpack the snapshot: {error}") from error
    if not decompressor.eof:
        raise BrokenArchive("cannot unpack the snapshot: the file is truncated")
    if decompressor.unused_data:
        raise BrokenArchive("cannot unpack the snapshot: data follows its end")
    return b"".join(pieces)


def _extract_files(tar: bytes) -> dict[str, bytes]:
    """Return the content of each file in an uncompressed tar. Raises BrokenArchive."""
    files = {}
    try:
        with tarfile.open(fileobj=io.BytesIO(tar), mode="r:") as archive:
            for member in archive:
                # A link may point to itself, and an empty sparse file may claim to hold a terabyte.
                is_plain = member.isreg() and not member.issparse()
                content = archive.extractfile(member) if is_plain else None
                if member.name not in (META, STATE, SUMS) or content is None:
                    raise BrokenArchive(f'"{member.name}" does not belong in a snapshot')
                files[member.name] = content.read()
    except (tarfile.TarError, ValueError, OSError) as error:
        raise BrokenArchive(f"failed reading snapshot: {error}") from error
    return files


def _parse_checksums(text: bytes) -> Iterator[tuple[str, str]]:
    """Yield the (file name, digest) pairs of a SHA256SUMS file."""
    for line in text.decode(errors="replace").splitlines():
        digest, _, name = line.partition("  ")
        yield name, digest


def _split_into_chunks(data: bytes) -> Iterator[memoryview]:
    view = memoryview(data)
    return (view[start : start + PIECE_BYTES] for start in range(0, len(data), PIECE_BYTES))
