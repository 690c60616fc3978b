"""Snapshots as files: a tar of `meta.json`, `state.bin` and `SHA256SUMS`, compressed by gzip, as Consul's
are.

`meta.json` has Consul's fields and our name, for `state.bin` is not in Consul's format but in ours
(`impl.state.machine`): neither can read the other's.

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

from splitbrain.impl.formats.versions import describe_newer

FORMAT = "proconsul"
VERSION = 1000
"""Of Raft's snapshots, as Consul's servers see it. They know 0 and 1, and refuse another one at once: a
server that took ours to be Consul's would end for not understanding it."""

META, STATE, SUMS = "meta.json", "state.bin", "SHA256SUMS"

PIECE_BYTES = 256 * 1024
"""So much at a time, until others have their turn: some milliseconds."""

STATE_BYTES_MAX = 8 * 1024 * 1024 * 1024
"""An archive may be small and say that it is endless."""

GZIP = 16 + zlib.MAX_WBITS


class BrokenArchive(Exception):
    """It is no snapshot, or no longer: the text says what is wrong."""


@dataclass(frozen=True, slots=True)
class Meta:
    """What a snapshot says of itself."""

    index: int
    term: int
    taken_ns: int
    """Since the Unix epoch."""
    servers: tuple[tuple[str, str], ...] = ()
    """Ids and addresses of those that it is of: for people, since they are not restored."""

    @property
    def id(self) -> str:
        return f"{self.term}-{self.index}-{self.taken_ns // 1_000_000}"

    def json(self, size: int) -> dict[str, Any]:
        """As Consul has it."""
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


async def pack(meta: Meta, state: Iterable[bytes]) -> bytes:
    """The archive. Others have their turn in between."""
    pieces, size, digest = [], 0, hashlib.sha256()
    for piece in state:
        pieces.append(piece)
        size += len(piece)
        digest.update(piece)
        await asyncio.sleep(0)
    described = json.dumps(meta.json(size)).encode() + b"\n"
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


async def unpack(archive: bytes) -> tuple[Mapping[str, Any], bytes]:
    """`meta.json`, and the state. Others have their turn in between. Raises BrokenArchive unless all of it
    is as it was written, and of ours."""
    files = _files(await _decompressed(archive))
    missing = {META, STATE, SUMS} - files.keys()
    if missing:
        raise BrokenArchive(f"failed to read snapshot file: there is no {min(missing)} in it")
    sums = dict(_sums(files.pop(SUMS)))
    for name, content in files.items():
        digest = hashlib.sha256()
        for piece in _pieces(content):
            digest.update(piece)
            await asyncio.sleep(0)
        if sums.get(name) != digest.hexdigest():
            raise BrokenArchive(f'failed checking integrity of snapshot: hash check failed for "{name}"')
    try:
        meta = json.loads(files[META])
        written_by = meta.get("Format")
    except (ValueError, AttributeError, RecursionError) as error:
        raise BrokenArchive(f"failed to decode snapshot metadata: {error}") from error
    if written_by != FORMAT:
        raise BrokenArchive(
            "it is a snapshot of HashiCorp's Consul, which uses another format. Move its keys with `consul "
            "kv export` and `proconsul kv import`"
        )
    version = meta.get("Version")
    if isinstance(version, int) and version > VERSION:
        raise BrokenArchive(describe_newer(version, VERSION))
    return meta, files[STATE]


async def _decompressed(archive: bytes) -> bytes:
    decompressor = zlib.decompressobj(GZIP)
    pieces, size = [], 0
    try:
        for piece in _pieces(archive):
            left: bytes | memoryview = piece
            while left:
                pieces.append(decompressor.decompress(left, 4 * PIECE_BYTES))
                size += len(pieces[-1])
                left = decompressor.unconsumed_tail
                await asyncio.sleep(0)
            if size > STATE_BYTES_MAX:
                raise BrokenArchive(f"it has more than {STATE_BYTES_MAX} bytes")
    except zlib.error as error:
        raise BrokenArchive(f"failed to decompress snapshot: {error}") from error
    if not decompressor.eof:
        raise BrokenArchive("failed to decompress snapshot: unexpected EOF: the file is truncated")
    if decompressor.unused_data:
        raise BrokenArchive("failed to decompress snapshot: data follows its end")
    return b"".join(pieces)


def _files(tar: bytes) -> dict[str, bytes]:
    """Raises BrokenArchive."""
    files = {}
    try:
        with tarfile.open(fileobj=io.BytesIO(tar), mode="r:") as archive:
            for member in archive:
                # A link may lead to itself, and a sparse file of no bytes may say that it has a terabyte.
                is_plain = member.isreg() and not member.issparse()
                content = archive.extractfile(member) if is_plain else None
                if member.name not in (META, STATE, SUMS) or content is None:
                    raise BrokenArchive(f'unexpected file "{member.name}" in snapshot')
                files[member.name] = content.read()
    except (tarfile.TarError, ValueError, OSError) as error:
        raise BrokenArchive(f"failed reading snapshot: {error}") from error
    return files


def _sums(text: bytes) -> Iterator[tuple[str, str]]:
    """Names, and what is expected of them."""
    for line in text.decode(errors="replace").splitlines():
        digest, _, name = line.partition("  ")
        yield name, digest


def _pieces(data: bytes) -> Iterator[memoryview]:
    view = memoryview(data)
    return (view[start : start + PIECE_BYTES] for start in range(0, len(data), PIECE_BYTES))
