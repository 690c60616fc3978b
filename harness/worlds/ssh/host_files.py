"""Text and size limits that the readers of inventories and SSH configurations share."""

from __future__ import annotations

import codecs
from pathlib import Path

from splitbrain.harness import limits
from splitbrain.harness.worlds import SetupError

FILE_BYTES_MAX = 1 << 20
LINE_LENGTH_MAX = 16_384
NESTING_MAX = 16
"""The deepest nesting of directories, includes and jump hosts. OpenSSH has the same limit for includes."""


def read_text(path: Path) -> str:
    """Read a text file in UTF-8 or UTF-16, and convert its line endings to newlines.

    Bytes that are not valid UTF-8, as in a comment in another encoding, become lone surrogates. Raises
    SetupError if the file is unreadable, too large, or not text.
    """
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise SetupError(f"{path}: it cannot be read: {error.strerror}") from error
    if len(data) > FILE_BYTES_MAX:
        raise SetupError(f"{path}: it is larger than the limit of 1 MiB: list only the hosts of the test")
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        text = data.decode("utf-16", "replace")
    elif b"\0" in data[:2]:
        text = data.decode("utf-16-le" if data[0] else "utf-16-be", "replace")
    else:
        text = data.decode("utf-8", "surrogateescape")
    if "\0" in text:
        raise SetupError(f"{path}: it is not a text file: save it as UTF-8")
    # Concatenated files have a byte-order mark in the middle.
    return text.replace("\ufeff", "").replace("\r\n", "\n").replace("\r", "\n")


def check_host_count(count: int, location: str) -> None:
    """Check that `count` does not exceed the limit on the number of nodes. Raises SetupError if it does."""
    if count > limits.NODES.value:
        raise SetupError(
            f"{location}: more hosts than the limit of {limits.NODES.value:,}: list only those of the test, "
            "or raise it with --limit=nodes=VALUE"
        )


def check_line_length(line: str, location: str) -> None:
    """Check that a line of a hosts file does not exceed the maximum length. Raises SetupError if it does."""
    if len(line) > LINE_LENGTH_MAX:
        raise SetupError(f"{location}: the line is longer than the limit of {LINE_LENGTH_MAX:,} characters")


def quote_for_error(value: object) -> str:
    """Format a value from a hosts file for an error message, as a quoted string of limited length."""
    if not isinstance(value, str):
        return f"a value of type {type(value).__name__}"
    return repr(value) if len(value) <= 80 else f"{value[:80]!r}..."
