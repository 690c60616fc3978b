"""Text and size limits that the readers of inventories and SSH configurations share."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from splitbrain.harness import limits
from splitbrain.harness.support import text_files
from splitbrain.harness.worlds import SetupError

FILE_BYTES_MAX = 1 << 20
LINE_LENGTH_MAX = 16_384
NESTING_MAX = 16
"""The deepest nesting of directories, includes and jump hosts. OpenSSH has the same limit for includes."""


def read_text(path: Path) -> str:
    """Return a file's text with LF line ends. Raises SetupError if it is unreadable, too large or binary."""
    try:
        text = text_files.read_text(path, replace(limits.TEXT_FILE, default=FILE_BYTES_MAX))
    except OSError as error:
        raise SetupError(f"{path}: it cannot be read: {error.strerror}") from error
    except limits.LimitExceeded as error:
        raise SetupError(f"{error}: list only the hosts of the test") from error
    except text_files.UnsupportedEncoding as error:
        raise SetupError(str(error)) from error
    if "\0" in text:
        raise SetupError(f"{path}: it is not a text file: save it as UTF-8")
    return text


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
