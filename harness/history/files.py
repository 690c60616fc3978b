"""Finds history files and loads their bytes: unpacked, in UTF-8, and within the limits."""

from __future__ import annotations

import codecs
import gzip
import io
import json
import os
import zlib
from pathlib import Path
from typing import IO

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.support import text_files

NAMES = (
    "history.jsonl",
    *(f"history.{suffix}{packed}" for suffix in ("edn", "json", "csv", "txt") for packed in ("", ".gz")),
    "history.jsonl.gz",
    "jepsen.log",
)
"""The files that hold the history of a run's directory, in order of preference."""

_CHUNK_BYTES = 1 << 20
_LINE_ENDS = (b"\n", b"}", b"\r")
"""A closing brace counts, because a JSON array or an EDN vector may have all events on one line."""
_GZIP = b"\x1f\x8b"
_OTHER_FILES = {
    b"PK\x03\x04": "a zip archive or a spreadsheet: unpack it, or save it as CSV",
    b"\xfd7zXZ": "compressed by xz: unpack it",
    b"BZh": "compressed by bzip2: unpack it",
    b"\x28\xb5\x2f\xfd": "compressed by zstd: unpack it",
    b"JEPSEN\0": "Jepsen's own store: check history.edn, which is beside it",
}


def find_history_file(directory: Path) -> Path | None:
    """Return the history file in the directory of a splitbrain, Jepsen or Maelstrom run, or None."""
    return next((directory / name for name in NAMES if (directory / name).is_file()), None)


def resolve_history_path(path: Path) -> Path:
    """Return `path` itself or, if it is a directory, the history file in it.

    If the directory has none, return the path of its missing `history.jsonl`.
    """
    return find_history_file(path) or path / NAMES[0] if path.is_dir() else path


def find_runs(directory: Path) -> list[Path]:
    """Return the directories of all runs in a directory, which may be a run itself."""
    found = []
    for parent, children, _ in os.walk(directory):
        if find_history_file(Path(parent)) is not None:
            found.append(Path(parent))
            # Jepsen repeats the history there, split by key.
            children[:] = [child for child in children if child != "independent"]
    return sorted(found)


class _MinimalTestRecord(msgspec.Struct):
    """The fields by which a `test.json` is recognised as one that splitbrain wrote."""

    world: str
    workload: str


def is_stored_run(file: Path) -> bool:
    """Return whether the file is a `history.jsonl` with a splitbrain `test.json` in the same directory."""
    try:
        if file.name == NAMES[0]:
            msgspec.json.decode(file.with_name("test.json").read_bytes(), type=_MinimalTestRecord)
            return True
    except (OSError, ValueError, RecursionError, msgspec.MsgspecError):
        pass
    return False


def decompress(packed: bytes, place: object) -> IO[bytes]:
    """Return the content of gzip data as a file in memory.

    Raises LimitExceeded for a decompression bomb, and gzip's errors for damaged data.
    """
    source, content = io.BytesIO(packed), io.BytesIO()
    with gzip.open(source) as file:
        while content.write(file.read(_CHUNK_BYTES)):
            limits.check_decompressed_size(content.tell(), source.tell(), place)
    content.seek(0)
    return content


def open_seekable(path: Path) -> IO[bytes]:
    """Open a file's content. A gzipped file is decompressed into memory, and a pipe is read into it.

    Raises BrokenHistory, LimitExceeded, OSError.
    """
    with path.open("rb") as file:
        if file.peek(len(_GZIP)).startswith(_GZIP):
            try:
                content = decompress(file.read(), path)
            except (EOFError, gzip.BadGzipFile, zlib.error) as error:
                raise BrokenHistory(path, 1, f"not gzip, or damaged: {error}") from error
        elif not file.seekable():
            content = io.BytesIO(file.read())
        else:
            _check_line_lengths(path, file)
            return path.open("rb")
    _check_line_lengths(path, content)
    return content


def _check_line_lengths(path: Path, file: IO[bytes]) -> None:
    """Raise LimitExceeded if the file has a line that is too long, and else rewind it.

    To be fast, it seeks ahead by the maximum line length, and searches backwards from there for a line end.
    """
    start, longest, size = 0, limits.LINE.value, file.seek(0, os.SEEK_END)
    while size - start > longest:
        position, last = start + longest + 1, -1
        while last < 0:
            if position == start:
                raise limits.LimitExceeded(path, limits.LINE)
            count = min(position - start, 1 << 16)
            position = file.seek(position - count)
            last = max(map(file.read(count).rfind, _LINE_ENDS))
        start = position + last + 1
    file.seek(0)


def read_decompressed(path: Path) -> bytes:
    """Return the content that `open_seekable` opens."""
    with open_seekable(path) as file:
        return file.read()


def convert_to_utf8(path: Path, data: bytes) -> bytes:
    """Convert a file's content to UTF-8, and `normalize` it. Raises BrokenHistory if it is not text."""
    for magic, what in _OTHER_FILES.items():
        if data.startswith(magic):
            raise BrokenHistory(path, 1, f"no history, but {what}")
    if data[257:263] in (b"ustar\0", b"ustar "):
        raise BrokenHistory(path, 1, "no history, but a tar archive: unpack it")
    try:
        return normalize(text_files.decode_text(path, _drop_cut_character(data)).encode())
    except text_files.UnsupportedEncoding as error:
        raise BrokenHistory(path, error.line, error.why) from error


def _drop_cut_character(data: bytes) -> bytes:
    """Return the data without the part of a character in which an unfinished JSON or EDN record ends."""
    if data.endswith(b"\n"):
        return data
    decoder = codecs.getincrementaldecoder(json.detect_encoding(data))(errors="replace")
    last_line = decoder.decode(data).rpartition("\n")[2]
    rest, _ = decoder.getstate()
    return data.removesuffix(rest) if last_line.lstrip().startswith("{") else data


def normalize(data: bytes) -> bytes:
    """Return UTF-8 text with LF or CRLF line ends, and without byte-order marks."""
    if b"\r" in data and data.count(b"\r") > 2 * data.count(b"\n"):
        data = data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    if not data.isascii():  # files that were joined have a mark at the start of each part
        data = data.replace(b"\n" + codecs.BOM_UTF8, b"\n").removeprefix(codecs.BOM_UTF8)
    return data.removesuffix(b"\x1a")  # the end-of-file mark of Windows' `copy`
