"""The fast path for JSON lines that have exactly the fields of splitbrain's own history.

The history of a stored run is read strictly: it keeps the rules of `harness.history`, or it is damaged. For
any other file this path is only an optimisation. It is taken if the general reader would change nothing.
"""

from __future__ import annotations

import json
import re
from functools import partial
from pathlib import Path

import numpy as np

from splitbrain.harness.history import (
    OK,
    OTHER,
    PLAIN,
    BrokenHistory,
    History,
    Op,
    files,
    json_text,
    stored,
    words,
)
from splitbrain.harness.history.events import AMBIGUOUS_IF_FALSE, TRIES, normalize_transaction
from splitbrain.harness.history.long_fractions import may_have_long_fractions
from splitbrain.harness.history.op import InvalidEventLine, decode
from splitbrain.harness.history.records import ReadOptions
from splitbrain.harness.history.table import READS, find_function_synonyms, normalize_function_name

LARGE_BYTES = 4 << 20
"""Smaller files take the general reader less time than it takes to load Numba."""
_SAMPLE = 200
_WORD_OR_TAG = re.compile(
    rb'"value" *: *(?:"([^"]*?[A-Za-z]{3}[^"]*)"|\{ *"(?i:type|kind|status|tag|val|data|content|ok|some|err))'
)


class _NotNativeFormatError(Exception):
    """Raised if a file is not in splitbrain's own format, so the slower reader for all formats must read
    it."""


def read_run(path: Path, keep: bool) -> History | None:
    """Read the history of a stored splitbrain run with the fast reader.

    Return None if an operation such as a cas is `ok` but returned `false`. The caller must then use the
    general reader, which interprets such results.
    """
    history = History.read(
        path, keep=keep, load=files.read_decompressed, inspect=partial(json_text.check_json_limits, path)
    )
    return None if _has_refusal_marked_ok(history) else history


def read_file(path: Path, data: bytes, options: ReadOptions) -> History | None:
    """Parse `data`, the content of a large history file in splitbrain's own format, with the fast reader.

    Return None if the file is small or has another format. The caller must then use the general reader.
    Raises LimitExceeded.
    """

    def check_limits_and_field_names(lines: bytes, first: int) -> None:
        json_text.check_json_limits(path, lines, first)
        try:
            names = [name for name, _ in json.loads(lines, object_pairs_hook=list)]
        except (ValueError, TypeError, RecursionError):  # also if it is given all lines
            raise _NotNativeFormatError from None
        if len(names) != len(set(names).intersection(Op.__struct_fields__)):
            raise _NotNativeFormatError

    if len(data) < LARGE_BYTES or not files.is_uncompressed_file(path):
        return None
    warnings: list[str] = []
    try:
        first = data[: max(0, data.find(b"\n", 0, LARGE_BYTES))]
        check_limits_and_field_names(first, 1)
        decode(first)
        history = History(
            stored.parse(path, data, warnings, check_limits_and_field_names), source=path, warnings=warnings
        )
    except (_NotNativeFormatError, InvalidEventLine, BrokenHistory):
        return None
    is_same = _is_already_normalized(history, options) and not _needs_interpretation(history, data)
    return history if is_same else None


def _needs_interpretation(history: History, data: bytes) -> bool:
    """Return whether a value may be a long fraction, a tagged result or a word such as "NotFound"."""
    if not (history.values.kind[history.process >= 0] == OTHER).any():
        return False
    texts = (one.decode(errors="replace") for one in set(_WORD_OR_TAG.findall(data)))
    return may_have_long_fractions(data) or any(
        not one or words.is_nothing(one) or words.is_failure(one) for one in texts
    )


def _is_already_normalized(history: History, options: ReadOptions) -> bool:
    operations = history.operations
    functions = [history.fs[f] for f in np.flatnonzero(np.bincount(operations.f)).tolist()]
    if history.time[0] < 0 or find_function_synonyms(functions, options) or _has_refusal_marked_ok(history):
        return False
    if any(normalize_function_name(f, options) != f for f in history.fs):
        return False
    if any(node.startswith(":") for node in history.nodes if node is not None):
        return False
    reads = operations.invoke[np.array([f in READS for f in history.fs])[operations.f]]
    if len(reads) and (history.values.kind[reads] != PLAIN).all():  # tuples of jepsen.independent
        return False
    # A sample suffices: a checker refuses a transaction that is spelled differently from these.
    others = np.flatnonzero(history.values.kind == OTHER)
    sample = history.list_event_values(others[:: len(others) // _SAMPLE + 1])
    return all(normalize_transaction(value) == value for value in sample)


def _has_refusal_marked_ok(history: History) -> bool:
    """Return whether a write, cas or lock operation is `ok` but returned `false`, so it may have had no
    effect."""
    operations = history.operations
    may_refuse = np.array([f in TRIES | AMBIGUOUS_IF_FALSE for f in history.fs] or [False])[operations.f]
    ended = operations.complete[may_refuse & (operations.outcome == OK)]
    unusual = ended[history.values.kind[ended] == OTHER] if len(ended) else ended
    return any(value is False for value in history.list_event_values(unusual))
