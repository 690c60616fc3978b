"""Format versions, and the one message for data that a newer release wrote.

A small file of the data directory is a msgpack or JSON map with a `version` key. A file without the key has
version 1. Readers ignore keys that they do not know, so a new optional key needs no new version.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

USE_NEWER = "use the newer version of proconsul"


class _VersionField(msgspec.Struct):
    version: int = 1


def format_newer_version_error(found: int, newest_supported: int) -> str:
    """Return the error message for data in a format that is too new.

    `found` is the data's format version, and `newest_supported` is the newest one that this release can read.
    """
    return f"format version {found} is newer, and this program knows version {newest_supported}: {USE_NEWER}"


def to_versioned_dict(content: msgspec.Struct, version: int) -> dict[str, Any]:
    """Return the fields of `content` as a map that also holds `version`."""
    return {"version": version, **msgspec.to_builtins(content, builtin_types=(bytes,))}


def read_version(data: bytes | memoryview, decode: Callable[..., Any]) -> int:
    """Return the `version` field of the encoded map `data`, ignoring all other fields.

    `decode` is the msgspec function that decodes `data`. If no version can be read, return 1, and leave it to
    the decoder for version 1 to accept the data or report it as damaged.
    """
    try:
        versioned: _VersionField = decode(data, type=_VersionField)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return 1
    return versioned.version
