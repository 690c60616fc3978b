"""Reads the small files that hold a server's part in Raft, beside its log."""

from __future__ import annotations

from typing import TypeVar

import msgspec

from splitbrain.impl.ports import Disk
from splitbrain.impl.storage import CorruptData

_Decoded = TypeVar("_Decoded")


def read_raft_file(disk: Disk, name: str, kind: type[_Decoded]) -> _Decoded:
    """Decode the msgpack file `name`. Raises CorruptData, because the remedy is that for a damaged log."""
    try:
        return msgspec.msgpack.decode(disk.read(name), type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise CorruptData(name, 0, str(error)) from error
