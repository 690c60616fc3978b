"""Finds history files and loads their bytes: unpacked, in UTF-8, and within the limits."""

from __future__ import annotations

import codecs
import gzip
import io
import os
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory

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
_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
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


class GzipReader(io.RawIOBase):
    """A stream that decompresses gzip data. Reading raises LimitExceeded for a decompression bomb."""

    def __init__(self, compressed: IO[bytes], error_location: object) -> None:
        self._packed = _CountingReader(compressed)
        self._content = gzip.GzipFile(fileobj=self._packed, mode="rb")
        self._place = error_location
        self._size = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        chunk = self._content.read(min(len(buffer), _CHUNK_BYTES))
        self._size += len(chunk)
        limits.check_decompressed_size(self._size, self._packed.count, self._place)
        buffer[: len(chunk)] = chunk
        return len(chunk)


class _CountingReader(io.RawIOBase):
    """Counts the bytes that are read from a stream, which may be a pipe."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.count = 0

    def read(self, size: int = -1) -> bytes:
        chunk = self._file.read(size)
        self.count += len(chunk)
        return chunk


def read_chunks(path: Path) -> Iterator[bytes]:
    """Yield a file's content in chunks, decompressed if the file is gzipped.

    Raises BrokenHistory for damaged gzip data, LimitExceeded for an overlong line or a decompression bomb,
    and OSError.
    """
    with path.open("rb") as file:
        source = GzipReader(file, path) if file.peek(2).startswith(_GZIP) else file
        length, longest = 0, limits.LINE.value
        try:
            while chunk := source.read(min(_CHUNK_BYTES, longest)):
                if length + len(chunk) > longest:
                    first = min(
                        (at for end in _LINE_ENDS if (at := chunk.find(end)) >= 0), default=len(chunk)
                    )
                    limits.LINE.check(length + first, path)
                last = _find_last_line_end(chunk)
                length = length + len(chunk) if last < 0 else len(chunk) - last - 1
                yield chunk
        except (EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise BrokenHistory(path, 1, f"not gzip, or damaged: {error}") from error


def _find_last_line_end(chunk: bytes) -> int:
    last = -1
    for end in _LINE_ENDS:
        last = max(last, chunk.rfind(end, last + 1))
    return last


def _check_line_lengths(path: Path) -> None:
    """Raise LimitExceeded if an uncompressed file has a line that is too long.

    To be fast, it seeks ahead by the maximum line length, and searches backwards from there for a line end.
    """
    start, longest, size = 0, limits.LINE.value, path.stat().st_size
    with path.open("rb") as file:
        while size - start > longest:
            position, last = start + longest + 1, -1
            while last < 0:
                if position == start:
                    raise limits.LimitExceeded(path, limits.LINE)
                count = min(position - start, 1 << 16)
                position = file.seek(position - count)
                last = _find_last_line_end(file.read(count))
            start = position + last + 1


class _DecompressedStream(io.RawIOBase):
    """A stream of a file's decompressed content, without a leading UTF-8 byte-order mark."""

    def __init__(self, path: Path) -> None:
        self._chunks = read_chunks(path)
        self._rest = memoryview(next(self._chunks, b"").removeprefix(codecs.BOM_UTF8))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        rest = self._rest or memoryview(next(self._chunks, b""))
        count = min(len(buffer), len(rest))
        buffer[:count], self._rest = rest[:count], rest[count:]
        return count

    def close(self) -> None:
        self._chunks = iter(())  # finalizes the generator, which closes the file
        super().close()


def open_decompressed(path: str | Path) -> io.BufferedReader:
    """Open a file for reading, decompress it if it is gzipped, and skip a UTF-8 byte-order mark.

    Opening and reading can raise BrokenHistory, LimitExceeded and OSError.
    """
    path = Path(path)
    if not is_uncompressed_file(path):
        return io.BufferedReader(_DecompressedStream(path))
    _check_line_lengths(path)
    file = path.open("rb")
    if file.read(len(codecs.BOM_UTF8)) != codecs.BOM_UTF8:
        file.seek(0)
    return file


def refuse_decompression_bomb(path: Path) -> None:
    """Raise LimitExceeded if the file is a decompression bomb. May also raise BrokenHistory and OSError.

    The whole file is read only if its first megabyte compresses unusually well. The content is not kept in
    memory.
    """
    if path.is_file() and not is_uncompressed_file(path):
        with open_decompressed(path) as file:
            head = file.read(1 << 20)
            if len(zlib.compress(head)) * limits.ORDINARY_COMPRESSION < len(head):
                while file.read(1 << 20):
                    pass


def is_uncompressed_file(path: Path) -> bool:
    """Return whether the path is a regular, uncompressed file, which can be read again at any offset."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(2) != _GZIP


def read_decompressed(path: Path) -> bytes:
    """Return a file's content, decompressed if the file is gzipped.

    Raises BrokenHistory, LimitExceeded, OSError.
    """
    with open_seekable(path) as file:
        return file.read()


def open_seekable(path: Path) -> IO[bytes]:
    """Open the content that `read_decompressed` returns, without loading an uncompressed file."""
    if not is_uncompressed_file(path):
        content = io.BytesIO()
        content.writelines(read_chunks(path))
        content.seek(0)
        return content
    _check_line_lengths(path)
    return path.open("rb")


def convert_to_utf8(path: Path, data: bytes, is_whole: bool = True) -> bytes:
    """Convert a file's content from UTF-8, UTF-16 or UTF-32 to UTF-8 without byte-order marks.

    The result has LF or CRLF line ends. Pass `is_whole=False` if `data` is only the start of the file, and
    may end inside a character. Raises BrokenHistory for archives and damaged text.
    """
    for magic, what in _OTHER_FILES.items():
        if data.startswith(magic):
            raise BrokenHistory(path, 1, f"no history, but {what}")
    if data[257:263] in (b"ustar\0", b"ustar "):
        raise BrokenHistory(path, 1, "no history, but a tar archive: unpack it")
    encoding = _detect_utf16_or_utf32(data[:4])
    if encoding is not None:
        try:
            data = codecs.getincrementaldecoder(encoding)().decode(data, is_whole).encode()
        except UnicodeDecodeError as error:
            line = data.count(b"\n", 0, error.start) + 1
            raise BrokenHistory(path, line, f"not {encoding.upper()}: {error.reason}") from error
    if b"\r" in data and data.count(b"\r") > 2 * data.count(b"\n"):
        data = data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    if not data.isascii():  # files that were joined have a mark at the start of each part
        data = data.replace(b"\n" + codecs.BOM_UTF8, b"\n")
        data = data.removeprefix(codecs.BOM_UTF8).removeprefix(codecs.BOM_UTF8)
    return data.removesuffix(b"\x1a")  # the end-of-file mark of Windows' `copy`


def _detect_utf16_or_utf32(head: bytes) -> str | None:
    for mark, encoding in _BYTE_ORDER_MARKS.items():
        if head.startswith(mark):
            return encoding
    zeros = bytes(map(bool, head))
    return {b"\1\0\1\0": "utf-16-le", b"\0\1\0\1": "utf-16-be"}.get(zeros)


def decode_text(path: Path, data: bytes, notes: list[str] | None = None) -> str:
    """Decode a file's content as UTF-8. Raises BrokenHistory if it is not valid.

    If `notes` is given, invalid text is instead read as Latin-1, and a warning is appended to `notes`.
    Spreadsheets and consoles write such legacy encodings. Latin-1 keeps different bytes different, so it may
    garble a message but cannot change a verdict.
    """
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        if notes is None or b"\0" in data:
            raise BrokenHistory(path, line, f"not UTF-8 ({error.reason}): save the file as UTF-8") from error
        notes.append(f"{path}:{line}: not UTF-8; the file is read as Latin-1")
        return data.decode("latin-1")
