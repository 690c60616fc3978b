"""`proconsul snapshot`: save, restore and inspect snapshots of the servers' state.

Source: Consul, command/snapshot.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from splitbrain.impl.commands._base import (
    FORMAT,
    Arguments,
    Command,
    CommandFailed,
    Flag,
    InvalidUsage,
    format_table,
    print_line,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, Client
from splitbrain.impl.formats.snapshot_archive import BrokenArchive, unpack_archive

RESTORE_SECONDS = 3600.0
"""The timeout for saving or restoring, which can take long for a large state."""


def _parse_file_argument(arguments: Arguments) -> Path:
    if not arguments.words:
        raise InvalidUsage("FILE is required")
    return Path(arguments.require_positional_arguments(1)[0])


def _save_snapshot(arguments: Arguments) -> None:
    """Save a snapshot. An existing file is replaced only after the new one is synced and verified."""
    file = _parse_file_argument(arguments)
    answer = Client(arguments).send("GET", "/v1/snapshot", timeout=RESTORE_SECONDS)
    unverified = file.with_name(f"{file.name}.unverified")
    try:
        with open(os.open(unverified, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as out:
            out.write(answer.body)
            out.flush()
            os.fsync(out.fileno())
        asyncio.run(unpack_archive(unverified.read_bytes()))
        unverified.replace(file)
    except BrokenArchive as error:
        raise CommandFailed(f"the snapshot is damaged: {error}") from error
    except OSError as error:
        raise CommandFailed(f"cannot write the snapshot: {error}") from error
    finally:
        unverified.unlink(missing_ok=True)
    print_line(f"Saved the state at index {answer.index}; its checksums match")


def _restore_snapshot(arguments: Arguments) -> None:
    try:
        archive = _parse_file_argument(arguments).read_bytes()
    except OSError as error:
        raise CommandFailed(f"cannot open the snapshot: {error}") from error
    Client(arguments).send("PUT", "/v1/snapshot", archive, timeout=RESTORE_SECONDS)
    print_line("Restored snapshot")


# --- Inspecting a snapshot


@dataclass(slots=True)
class _SizeAndCount:
    """The total size and count of a group of rows."""

    size: int = 0
    count: int = 0

    def add(self, size: int, count: int = 1) -> None:
        self.size += size
        self.count += count


@dataclass(slots=True)
class _SnapshotSummary:
    tables: dict[str, _SizeAndCount] = field(default_factory=dict)
    keys: dict[str, _SizeAndCount] = field(default_factory=dict)


def _inspect_snapshot(arguments: Arguments) -> None:
    as_json = arguments.is_json_format()
    try:
        meta, state = asyncio.run(unpack_archive(_parse_file_argument(arguments).read_bytes()))
    except OSError as error:
        raise CommandFailed(f"cannot open the snapshot: {error}") from error
    except BrokenArchive as error:
        raise CommandFailed(f"cannot read the snapshot: {error}") from error
    content = _summarize_snapshot_state(
        state, arguments["kvdepth"] if arguments["kvdetails"] else 0, arguments["kvfilter"]
    )
    if as_json:
        print_line(json.dumps(_summary_to_json(meta, content, arguments["kvdetails"]), indent=3))
        return
    about = [(f" {name}", str(meta[name])) for name in ("ID", "Size", "Index", "Term", "Version")]
    parts = [format_table(about), _format_totals("Type", content.tables)]
    if arguments["kvdetails"]:
        parts.append(_format_totals("Key Name", content.keys))
    print_line("\n\n".join(parts))


def _summarize_snapshot_state(state: bytes, depth: int, prefix: str) -> _SnapshotSummary:
    """Return the total size and row count of each table in a snapshot's `state`.

    If `depth` is not 0, also total the KV keys that start with `prefix`, grouped by their first `depth` path
    segments. Raises CommandFailed if the state is corrupt.
    """
    from splitbrain.impl.features import TABLES, kv  # Imported here, because no other command needs them.
    from splitbrain.impl.state import GarbledSnapshot
    from splitbrain.impl.state.machine import read_snapshot

    content = _SnapshotSummary()
    try:
        for chunk in read_snapshot(TABLES, state)[1]:
            content.tables.setdefault(chunk.table, _SizeAndCount()).add(chunk.bytes, len(chunk.rows))
            if not depth or chunk.table != kv.PAIRS.name:
                continue
            for pair in chunk.rows:
                if pair.key.startswith(prefix):
                    name = "/".join(pair.key.split("/")[:depth])
                    content.keys.setdefault(name, _SizeAndCount()).add(
                        len(pair.key.encode()) + len(pair.value)
                    )
    except GarbledSnapshot as error:
        raise CommandFailed(f"cannot decode the snapshot: {error}") from error
    return content


def _sort_by_size(sums: Mapping[str, _SizeAndCount]) -> list[tuple[str, _SizeAndCount]]:
    return sorted(sums.items(), key=lambda item: (-item[1].size, item[0]))


def _summary_to_json(meta: Mapping[str, Any], content: _SnapshotSummary, with_keys: bool) -> dict[str, Any]:
    def totals_to_json(sums: Mapping[str, _SizeAndCount]) -> list[dict[str, Any]]:
        return [{"Name": name, "Sum": one.size, "Count": one.count} for name, one in _sort_by_size(sums)]

    return {
        "Meta": {name: meta[name] for name in ("ID", "Size", "Index", "Term", "Version")},
        "Stats": totals_to_json(content.tables),
        "StatsKV": totals_to_json(content.keys) if with_keys else None,
        "TotalSize": sum(one.size for one in content.tables.values()),
        "TotalSizeKV": sum(one.size for one in content.keys.values()),
    }


def _format_totals(title: str, sums: Mapping[str, _SizeAndCount]) -> str:
    line = (" ----", "----", "----")
    rows = [(f" {name}", str(one.count), _format_size(one.size)) for name, one in _sort_by_size(sums)]
    total = (" Total", "", _format_size(sum(one.size for one in sums.values())))
    return format_table([(f" {title}", "Count", "Size"), line, *rows, line, total])


def _format_size(size: int) -> str:
    """Format a size in bytes for display, such as `1.7KB`."""
    if not size:
        return "0"
    power = min(4, (size.bit_length() - 1) // 10)
    return f"{size / 1024**power:.1f}".removesuffix(".0") + ("B", "KB", "MB", "GB", "TB")[power]


COMMANDS = (
    Command("snapshot", "Save and restore the state of the servers"),
    Command(
        "snapshot save",
        "Save the state of the servers to a file",
        _save_snapshot,
        "FILE",
        "Saves an atomic snapshot of the servers' state: keys, catalog, sessions and queries. With -stale "
        "any server provides it, even without a leader.",
        HTTP_FLAGS,
    ),
    Command(
        "snapshot restore",
        "Replace the state with a snapshot",
        _restore_snapshot,
        "FILE",
        "Replaces the state of this cluster with a snapshot, which may come from another cluster. A damaged "
        "file changes nothing. The servers keep running, and keep their Raft configuration.",
        HTTP_FLAGS,
    ),
    Command(
        "snapshot inspect",
        "Describe the contents of a snapshot",
        _inspect_snapshot,
        "FILE",
        flags=(
            FORMAT,
            Flag("kvdetails", "Also show the space used under each key prefix.", False),
            Flag("kvdepth", "With -kvdetails: the number of path segments in a prefix.", 2, "number"),
            Flag("kvfilter", "With -kvdetails: only keys with this prefix.", value="prefix"),
        ),
    ),
)
