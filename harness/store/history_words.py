"""Tells the random-looking words that a run's operations consist of from those that it only quotes.

A proof names keys and values, so those stay readable however random they look.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.faults.operations import SCRIPT_CALL
from splitbrain.harness.store import paths
from splitbrain.harness.support.secrecy.random_words import list_random_words

_MODEL_FUNCTION = re.compile(
    r"(?:read|write|cas|compare|get|set|put|add|append|delete|remove|enqueue|dequeue|push|pop|peek|contains"
    r"|insert|send|poll|publish|acquire|release|lock|unlock|generate|txn|transact|incr)"
    r"(?!.*(?:auth|token|secret|passw|credential|api.?key))",
    re.IGNORECASE,
)
"""The beginning of the name of a scripted call whose arguments are data."""
_LONG_WORD = re.compile(rb"[\w+/!#$^&*@-]{12}")


class _Event(msgspec.Struct):
    f: Any = None
    key: Any = None
    value: Any = None


class OwnWords:
    """The random-looking words in a history's keys and values. The file is read when they are needed."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "history.jsonl"

    def __contains__(self, word: object) -> bool:
        return word in self._words

    @cached_property
    def _words(self) -> set[str]:
        decoder = msgspec.json.Decoder(_Event)
        words: set[str] = set()
        with suppress(OSError), paths.require_safe_path(self._path).open("rb") as file:
            for line in filter(_LONG_WORD.search, file):
                with suppress(msgspec.MsgspecError, ValueError, RecursionError):
                    for text in _list_texts(_get_data(decoder.decode(line))):
                        words.update(list_random_words(text))
        return words


def _get_data(event: _Event) -> Any:
    if event.f != SCRIPT_CALL:
        return [event.key, event.value]
    operation = event.value.get("operation") if isinstance(event.value, dict) else None
    if not isinstance(operation, dict) or not _MODEL_FUNCTION.match(str(operation.get("f"))):
        return None
    is_http = str(operation["f"]).isupper() or str(operation.get("value")).startswith("/")
    return None if is_http else [operation.get("key"), operation.get("value")]


def _list_texts(data: Any) -> Iterator[str]:
    if isinstance(data, str):
        yield data
    elif isinstance(data, dict):
        for name, item in data.items():
            if name != "error":  # a fault's or a check's record quotes a program there
                yield name
                yield from _list_texts(item)
    elif isinstance(data, list):
        for item in data:
            yield from _list_texts(item)
