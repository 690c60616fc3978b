"""Writes a history for other tools: as Jepsen's EDN, or as elle-cli's JSON."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from splitbrain.harness.history import NEMESIS, History, Op, edn
from splitbrain.harness.history.events import is_transaction
from splitbrain.harness.history.json_array import write_json


def write_edn(history: History, path: str | Path) -> None:
    """Write the history to `path` in the format of Jepsen's `history.edn`, with one event per line.

    If an event has a key, its value is written as `[key value]`.
    """
    with Path(path).open("w", encoding="utf-8") as file:
        for op in history.ops:
            fields = ", ".join(f":{name} {edn.dumps(value)}" for name, value in _to_jepsen_event(op).items())
            file.write(f"{{{fields}}}\n")


WRITERS: Mapping[str, Callable[[History, Path], None]] = {".edn": write_edn, ".json": write_json}
"""The writer for each suffix of a file name."""


def _to_keyword(name: Any) -> Any:
    """Convert a name to an EDN keyword, such as "read" to ":read", if that keyword is legal."""
    return f":{name}" if isinstance(name, str) and edn.is_keyword(f":{name}") else name


def _to_jepsen_event(op: Op) -> dict[str, Any]:
    value = op.value
    if value and is_transaction(value):
        value = [[_to_keyword(f), *rest] for f, *rest in value]
    elif op.f == "transfer" and isinstance(value, dict):
        value = {_to_keyword(name): part for name, part in value.items()}
    event = {
        "type": _to_keyword(op.type),
        "f": _to_keyword(op.f),
        "value": value if op.key is None else [op.key, value],
        "process": _to_keyword(NEMESIS) if op.process == NEMESIS else op.process,
        "time": op.time,
        "index": op.index,
    }
    optional = {
        "error": op.error,
        "node": op.node,
        "version": op.version,
        "code": op.code,
        "status": op.status,
        "fault_id": op.fault_id,
        "first_process": op.first_process,
    }
    return event | {name: field for name, field in optional.items() if field is not None}
