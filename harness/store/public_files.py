"""Closes a run's private files to other users, and reads its files as they may be published."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.faults.operations import SCRIPT_CALL
from splitbrain.harness.history import op
from splitbrain.harness.records.run import Results, TestRecord
from splitbrain.harness.store import paths, redaction, secret_index
from splitbrain.harness.store.paths import PRIVATE
from splitbrain.harness.store.upgrade import upgrade
from splitbrain.harness.support.secrecy import Secrets

_TEXT = re.compile(rb'"(?:error|call|result)":("(?:[^"\\\n]++|\\.)*+")')


def open_run_directory(directory: Path) -> None:
    """Close the private files of a run that has ended, and then let the readers of verdicts.json enter it.

    Until then the whole directory is closed, which protects all that the run and its nodes write.
    """
    with suppress(OSError):  # it then stays closed
        for path in directory.iterdir():
            if not path.is_symlink() and any(fnmatchcase(path.name, name) for name in PRIVATE):
                path.chmod(path.stat().st_mode & ~0o077)
        shared = (directory / "verdicts.json").stat().st_mode & 0o066
        directory.chmod(directory.stat().st_mode | shared | (shared & 0o044) >> 2)


class PublicFiles:
    """The files of a run, without its secrets."""

    def __init__(self, directory: Path) -> None:
        """Raises StoreError."""
        self.directory = directory
        self.secrets = secret_index.load_secrets(directory)
        secret_index.add_evident_secrets(directory, self.secrets)
        self._changed: dict[str, bytes | None] = {}

    def read(self, name: str) -> bytes:
        """Return a file's content. Raises OSError and StoreError."""
        if (data := self._changed.get(name)) is None:
            data = paths.require_safe_path(self.directory / name).read_bytes()
            if name not in self._changed:
                hidden = self._hide(name, data)
                self._changed[name], data = None if hidden == data else hidden, hidden
        return data

    def read_if_changed(self, name: str) -> bytes | None:
        """Return a file's content, or None if it has no secret. Raises as `read` does."""
        self.read(name)
        return self._changed[name]

    def _hide(self, name: str, data: bytes) -> bytes:
        secrets = self.secrets
        if name == "history.jsonl":
            return _hide_in_history(data, secrets)
        if name in ("test.json", "verdicts.json"):  # earlier releases hid less in these
            data = upgrade(name, data, self.directory / name)
            if name == "verdicts.json":
                return _hide_in_json(
                    data, Results, lambda one: secrets.hide_in(redaction.withhold_log_lines(one)), secrets
                )
            return _hide_in_json(
                data, TestRecord, lambda one: redaction.hide_in_record(one, secrets), secrets
            )
        if not secrets.find(data):
            return data
        if not name.endswith((".json", ".jsonl")):
            return secrets.hide_values(data.decode(errors="replace")).encode()
        hide = cache(secrets.hide_values)
        documents = data.splitlines() if name.endswith(".jsonl") else [data]
        return b"".join(
            _hide_in_json(one, Any, lambda item: secrets.hide_in(item, hide), secrets).rstrip() + b"\n"
            for one in documents
        )


def _hide_in_json(data: bytes, kind: Any, hide: Callable[[Any], Any], secrets: Secrets) -> bytes:
    try:
        hidden = hide(decoded := msgspec.json.decode(data, type=kind))
    except (msgspec.MsgspecError, ValueError, RecursionError):  # the reader reports the damage
        text = data.decode(errors="surrogateescape")
        return data if (shown := secrets.hide_output(text)) == text else shown.encode(errors="replace")
    return data if hidden == decoded else msgspec.json.encode(hidden)


def _hide_in_history(data: bytes, secrets: Secrets) -> bytes:
    """Return a history with the same verdict: keys and values that differ still do, and equal ones are equal.

    Only the lines with a secret are decoded, because a history may have millions.
    """
    hide_message, hide_value = cache(secrets.hide_output), cache(secrets.hide_distinctly)
    offsets = sorted([*secrets.get_search().find_suspect_lines(data), *_find_telling_texts(data, secrets)])
    parts, end = [], 0
    for offset in offsets:
        if offset >= end:
            begin, position = data.rfind(b"\n", 0, offset) + 1, end
            end = data.find(b"\n", offset) + 1 or len(data)
            line = data[begin:end]
            try:
                event = op.decode(line)
                event.key, event.value = (
                    secrets.hide_in(one, hide_value) for one in (event.key, event.value)
                )
                if event.f == SCRIPT_CALL:
                    event.value = _hide_in_request(event.value, secrets)
                event.error = event.error and hide_message(event.error)
                event.response = secrets.hide_in(event.response, hide_message)
                line = op.encode(event)
            except op.InvalidEventLine:  # it stays damaged
                line = secrets.hide_output(line.decode(errors="replace")).encode()
            parts += [data[position:begin], line]
    return b"".join([*parts, data[end:]]) if parts else data


def _hide_in_request(request: Any, secrets: Secrets) -> Any:
    """Hide the marked values that are too short or common to be hidden everywhere. A model's values stay."""
    if not isinstance(request, dict):
        return request
    hidden = request | {
        name: secrets.hide_in(request[name], secrets.hide_output)
        for name in ("call", "result")
        if name in request
    }
    operation = request.get("operation")
    if isinstance(operation, dict) and str(path := operation.get("value")).startswith("/"):
        hidden["operation"] = operation | {"value": secrets.hide_output(str(path))}
    return hidden


def _find_telling_texts(data: bytes, secrets: Secrets) -> Iterator[int]:
    """Yield the offsets of the errors and a test's requests in which the context shows a secret."""
    distinct = [*set(_TEXT.findall(data))]
    text = b"\n".join(distinct).decode(errors="replace")
    pairs = zip(distinct, text.split("\n"), secrets.hide_output(text).split("\n"), strict=False)
    if telling := {error for error, before, after in pairs if before != after}:
        yield from (match.start() for match in _TEXT.finditer(data) if match[1] in telling)
