"""Tells a later process which secrets a run has, without storing one.

Rules
-----
1. A derived file can only have a secret that a raw file has. So once a run has its verdict, the index says
   where the raw files have each secret, and a reader takes it from there.
2. Until then the raw files grow, and the run may be killed. So the index has a salted fingerprint of each
   secret, by which a reader recognises it in the raw files. Only the owner may read the file.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import reduce
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness.faults.operations import SCRIPT_CALL
from splitbrain.harness.records import formats
from splitbrain.harness.store import paths, setup_record
from splitbrain.harness.store.errors import StoreError
from splitbrain.harness.store.history_words import OwnWords
from splitbrain.harness.store.redaction import CONFIG_SUFFIXES
from splitbrain.harness.store.setup_record import SecretPosition, SetupRecord
from splitbrain.harness.store.upgrade import upgrade
from splitbrain.harness.support.secrecy import Secrets, context, process, spellings

FILE = "redactions.jsonl"

_RECORDS = ("history.jsonl", "calls.json")
_SCRIPT_CALL = f'"f":"{SCRIPT_CALL}"'.encode()
_REQUEST_TEXT = re.compile(rb'"(?:call|result)":"((?:[^"\\\n]++|\\.)*+)"')

_BLOCK_BYTES = 256 << 10
_OVERLAP_BYTES = 8 << 10
_REPEATS_MAX = 500
_MASKED_MAX = 24
_BUCKET_BITS = 16
_MULTIPLIER = 2654435761


class _Fingerprint(msgspec.Struct, frozen=True, array_like=True):
    bucket: Annotated[int, msgspec.Meta(ge=0, lt=1 << _BUCKET_BITS)]
    """A hash of the last four bytes, which is too short to tell them. Tokens often begin alike."""
    length: Annotated[int, msgspec.Meta(ge=spellings.LENGTH_MIN)]
    digest: str


class _Line(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    format: int
    positions: list[SecretPosition] = []
    salt: str = ""
    fingerprints: list[_Fingerprint] = []


class FingerprintWriter:
    """Appends the fingerprints of a run's secrets to its index, as they become known."""

    def __init__(self, directory: Path) -> None:
        self._path, self._salt = directory / FILE, os.urandom(16).hex()

    def add(self, values: Iterable[str]) -> None:
        """Errors are ignored, because the writer of the history reports a full disk."""
        forms = (spellings.encode(form) for value in values for form in spellings.list_encodings(value))
        if found := [_Fingerprint(_hash_tail(one), len(one), _digest(self._salt, one)) for one in forms]:
            self._append(_Line(format=formats.SECRET_INDEX, salt=self._salt, fingerprints=found))

    def add_positions(self, secrets: Secrets) -> None:
        """Add the places that the secrets have so far. Unlike a fingerprint, a place finds a cut secret."""
        with suppress(OSError):
            found = _locate(self._path.parent, secrets)
            # A node may still rewrite its configuration.
            if positions := [one for one in found if Path(one.file).suffix not in CONFIG_SUFFIXES]:
                self._append(_Line(format=formats.SECRET_INDEX, positions=positions))

    def _append(self, line: _Line) -> None:
        with suppress(OSError), open(self._path, "ab", opener=paths.open_privately) as file:
            file.write(msgspec.json.encode(line) + b"\n")


def load_secrets(directory: Path) -> Secrets:
    """Return the secrets that a stored run's raw files may have. Raises NewerFormat.

    A run without an index, as from release 0.3.0, has none. Its outputs get only the rules of context.
    """
    secrets, lines = process.get_run_secrets(directory) or Secrets(), _read_lines(directory)
    secrets.own_words = OwnWords(directory)
    positions = [one for line in lines for one in line.positions] + _read_former_positions(directory)
    with suppress(OSError):
        secrets.add(setup_record.read_secrets(directory, SetupRecord(secrets=positions)))
        for salt in {line.salt for line in lines if line.fingerprints}:
            forms = (form for one in secrets.values for form in spellings.list_encodings(one))
            digests = {_digest(salt, spellings.encode(form)) for form in forms}
            unknown = [one for line in lines if line.salt == salt for one in line.fingerprints]
            secrets.add(_recognise(directory, salt, [one for one in unknown if one.digest not in digests]))
    return secrets


def add_evident_secrets(directory: Path, secrets: Secrets) -> None:
    """Add the tokens of well-known forms in the run's records, and the secrets in a test's requests.

    Once they are known, they are hidden in keys and values too, and those that differ stay different.
    """
    import re2

    pattern = re2.compile(rf"(?:\b|\\[nt])({'|'.join(context.TOKEN_FORMS)})".encode())
    files = setup_record.list_quotable_files(directory)
    with suppress(OSError):
        for _, _, block in _read_blocks({name: files[name] for name in _RECORDS if name in files}):
            secrets.add(token.decode() for token in pattern.findall(block))
            for quoted in {*_REQUEST_TEXT.findall(block)} if _SCRIPT_CALL in block else ():
                request = setup_record.decode_secret(quoted)[-1]
                secrets.add(context.list_request_secrets(request))
                secrets.add_random_words(request)


def write_positions(directory: Path, secrets: Secrets) -> None:
    """Replace the index by the places at which the raw files have the secrets now. Raises OSError."""
    if positions := _locate(directory, secrets):
        line = _Line(format=formats.SECRET_INDEX, positions=positions)
        paths.write_atomically(directory / FILE, msgspec.json.encode(line) + b"\n")
    else:
        (directory / FILE).unlink(missing_ok=True)


def _read_lines(directory: Path) -> list[_Line]:
    lines = []
    with suppress(OSError), paths.require_safe_path(directory / FILE).open("rb") as file:
        for line in file:
            with suppress(msgspec.MsgspecError, ValueError, RecursionError):  # a kill may cut the last one
                lines.append(msgspec.json.decode(upgrade(FILE, line, directory / FILE), type=_Line))
    return lines


def _read_former_positions(directory: Path) -> list[SecretPosition]:
    """Return the positions that release 0.4.0 kept in setup.json."""
    with suppress(OSError, StoreError, msgspec.MsgspecError, ValueError, RecursionError):
        data = paths.require_safe_path(directory / setup_record.FILE).read_bytes()
        return msgspec.json.decode(data, type=SetupRecord).secrets
    return []


def _read_blocks(files: Mapping[str, Path]) -> Iterator[tuple[str, int, bytes]]:
    """Yield the name, the offset and the data of overlapping blocks of whole lines of the files."""
    for name, path in files.items():
        with path.open("rb") as file:
            before = b""
            while block := file.read(_BLOCK_BYTES) + file.readline(_BLOCK_BYTES):
                yield name, file.tell() - len(block) - len(before), before + block
                before = block[-_OVERLAP_BYTES:].partition(b"\n")[2]


def _locate(directory: Path, secrets: Secrets) -> list[SecretPosition]:
    """Return the places of the secrets, apart for the logs, because a run may be copied without `nodes/`."""
    files = setup_record.list_quotable_files(directory)
    logs = {name: path for name, path in files.items() if name.startswith("nodes/")}
    others = {name: path for name, path in files.items() if name not in logs}
    return [*_locate_in(logs, secrets), *_locate_in(others, secrets)]


def _locate_in(files: Mapping[str, Path], secrets: Secrets) -> list[SecretPosition]:
    """Return the first place of each form in which the files have a secret.

    A log may have a token in each of a million lines, so the search stops looking for what it finds often.
    """
    positions: dict[bytes, SecretPosition] = {}
    repeats: Counter[bytes] = Counter()
    literal: list[bytes] = []
    """The values that contain a frequent one. Only their plain form is still looked for."""
    masked: list[bytes] = []
    """The frequent forms that are no value, such as a cut one. They are overwritten."""
    for name, offset, block in _read_blocks(files) if secrets.values else ():
        spans = [
            (at, at + len(one)) for one in literal if one not in positions and (at := block.find(one)) >= 0
        ]
        spans += secrets.find(reduce(lambda data, one: data.replace(one, bytes(len(one))), masked, block))
        for begin, end in spans:
            found = block[begin : min(end, begin + setup_record.SECRET_BYTES_MAX)]
            repeats[found] += found in positions
            positions.setdefault(found, SecretPosition(name, offset + begin, len(found)))
        if repeats.total() > _REPEATS_MAX + 4 * len(secrets.values):
            frequent = [one for one, count in repeats.most_common(_MASKED_MAX) if count]
            rest = {data: one for one in secrets.values if (data := spellings.encode(one)) not in positions}
            longer = [data for data in rest if any(one in data for one in frequent)]
            masked += [one for one in frequent if one.decode(errors="replace") not in secrets.values]
            literal, masked = [*literal, *longer], masked[-_MASKED_MAX:]
            secrets, repeats = Secrets(one for data, one in rest.items() if data not in longer), Counter()
    return [*positions.values()]


def _recognise(directory: Path, salt: str, fingerprints: list[_Fingerprint]) -> Iterator[str]:
    if not fingerprints:
        return
    import numpy as np

    wanted: dict[int, dict[int, set[str]]] = {}
    for one in fingerprints:
        wanted.setdefault(one.bucket, {}).setdefault(one.length, set()).add(one.digest)
    is_wanted = np.zeros(1 << _BUCKET_BITS, np.bool_)
    is_wanted[[*wanted]] = True
    for _, _, block in _read_blocks(setup_record.list_quotable_files(directory)):
        tails = np.ndarray((max(len(block) - 3, 0),), "<u4", block, strides=(1,))
        buckets = (tails * np.uint32(_MULTIPLIER)) >> np.uint32(32 - _BUCKET_BITS)
        for end in (np.flatnonzero(is_wanted[buckets]) + 4).tolist():
            for length, digests in wanted[bucket := int(buckets[end - 4])].items():
                if (
                    digests
                    and (digest := _digest(salt, found := block[max(end - length, 0) : end])) in digests
                ):
                    digests.remove(digest)
                    is_wanted[bucket] = any(wanted[bucket].values())
                    yield from setup_record.decode_secret(found)


def _hash_tail(data: bytes) -> int:
    return (int.from_bytes(data[-4:], "little") * _MULTIPLIER & 0xFFFFFFFF) >> (32 - _BUCKET_BITS)


def _digest(salt: str, data: bytes) -> str:
    return hashlib.blake2b(salt.encode() + data, digest_size=6).hexdigest()
