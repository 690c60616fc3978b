"""Reads the files that users edit by hand, plans and scenarios, in the encodings that editors save."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.history import BrokenHistory, files
from splitbrain.harness.limits import Limit


class UnsupportedEncoding(Exception):
    """The file is in no supported encoding. The message names the file and the remedy."""


def read_text(path: Path, size: Limit) -> str:
    """Return the file's text with LF line ends and no byte-order mark.

    Raises UnsupportedEncoding, LimitExceeded, OSError.
    """
    size.check(path.stat().st_size, path)
    with path.open("rb") as file:
        data = file.read(size.value + 1)
    size.check(len(data), path)  # a pipe has no size until it is read
    try:
        return files.decode_text(path, files.convert_to_utf8(path, data)).replace("\r\n", "\n")
    except BrokenHistory as error:
        raise UnsupportedEncoding(
            f"{path}:{error.line}: not UTF-8 or UTF-16 text: save the file as UTF-8"
        ) from error
