"""Writes a history in the format that elle-cli reads: a JSON array with one event per line."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness.history import History, encode


def write_json(history: History, path: str | Path) -> None:
    """Write the history to `path` as a JSON array of events.

    If an event has a key, its value is written as `[key, value]`, as in jepsen.independent.
    """
    with Path(path).open("wb") as file:
        for number, op in enumerate(history.ops):
            plain = op if op.key is None else msgspec.structs.replace(op, key=None, value=[op.key, op.value])
            file.write((b",\n" if number else b"[") + encode(plain)[:-1])
        file.write(b"]\n" if len(history) else b"[]\n")
