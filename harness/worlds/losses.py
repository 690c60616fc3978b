"""Adds up what power cuts have discarded on a node's disk. `faults.kinds.losses` reads the summary."""

from __future__ import annotations

import os
from collections import Counter
from typing import Any, Literal

LISTED_MAX = 5
"""The most files, and the most undone changes, that a summary names. It counts all."""
PATH_BYTES_MAX = 160

Change = (
    tuple[Literal["create", "remove", "resize", "replace", "setxattr"], str]
    | tuple[Literal["rename", "exchange"], str, str]
)
"""A change other than a write, with its paths."""


class LossTally:
    """The losses of one or more power cuts. Paths are relative to the data directory."""

    def __init__(self) -> None:
        self.cuts = 0
        self.files: Counter[str] = Counter()
        """The written bytes that each file has lost."""
        self.undone: list[Change] = []
        self.syncing: str | None = None
        """The file whose fsync reached the first crash point."""

    def summarize(self) -> dict[str, Any]:
        """Return the losses as JSON data of a bounded size, without the empty fields."""
        files = +self.files
        fields = {
            "cuts": self.cuts,
            "bytes": files.total(),
            "files": [[_shorten(path), size] for path, size in files.most_common(LISTED_MAX)],
            "file_count": len(files),
            "undone": [[change, *map(_shorten, paths)] for change, *paths in self.undone[:LISTED_MAX]],
            "undone_count": len(self.undone),
            "syncing": self.syncing and _shorten(self.syncing),
        }
        return {name: value for name, value in fields.items() if value}


def _shorten(path: str) -> str:
    """Return the end of a path as valid Unicode, which a file's name need not be."""
    encoded = os.fsencode(path.removeprefix("./"))
    return "…" * (len(encoded) > PATH_BYTES_MAX) + encoded[-PATH_BYTES_MAX:].decode(errors="replace")
