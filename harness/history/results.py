"""Interprets results that are no values, such as "TIMEOUT", "NotFound" or {"type": "err"}.

Rules
-----
1. `--type` and `--missing` decide first. Otherwise, a word that a client wrote is a value.
2. An error in place of a result makes the outcome unknown, even if the record says `ok`. A read keeps
   the text if clients write such texts, or if it may be the initial value among plain words such as "up".
3. An update succeeded if its record says `ok`, or if its result is understood: none, a word such as "OK", a
   written value or a version. Any other result is refused.
4. A custom model interprets results itself, except those of writes in records of whole operations, which
   never reach it.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from functools import cached_property, lru_cache
from http import HTTPStatus
from typing import Any

import numpy as np

from splitbrain.harness.history import edn, words
from splitbrain.harness.history.cells import (
    Column,
    Integers,
    Mask,
    group_positions,
)
from splitbrain.harness.history.records import ReadOptions, format_field_list, format_truncated_repr
from splitbrain.harness.history.roles import normalize_keyword, normalize_name
from splitbrain.harness.history.table import READS, EventTable

_OVERWRITES = frozenset({"write", "put", "cas"})
UPDATES = _OVERWRITES | {
    "append",
    "enqueue",
    "push",
    "insert",
    "add",
    "remove",
    "acquire",
    "release",
    "transfer",
}
UPDATES |= {"txn", "set", "broadcast"}
QUERIES = READS | {"dequeue", "pop", "peek", "delete-min", "drain", "contains", "generate"}
_TAGS = ("type", "kind", "status", "tag")
_PAYLOADS = ("value", "val", "data", "content", "ok", "some")
_ERRORS = ("error", "err")
_HTTP_STATUSES = frozenset(map(int, HTTPStatus))


def interpret_results(
    table: EventTable, invocations: Integers, deletions: Mask, options: ReadOptions
) -> None:
    """Correct the types and values of `ok` completions, in place. Raises BrokenHistory.

    `invocations` has the position of each completion's invocation. The events at `deletions` become writes of
    nothing.
    """
    _Interpreter(table, invocations, deletions, options).run()


def interpret_read_errors(
    table: EventTable, invocations: Integers, missing: Mask, options: ReadOptions
) -> None:
    """Make the reads of the records at `missing` return no value, and warn of other reads' errors.

    A checker drops a read that did not succeed, so an error that means "no value" would hide a lost write.
    """
    has_events = table.results is None  # `operations` has already applied `missing` to whole operations
    nothing = "" if "append" in options.model_functions or "append" in table.f else None
    rows = np.flatnonzero((invocations >= 0) & ~table.type.is_in("ok") & table.f.is_in(*READS))
    empty = rows[missing[table.source[rows]] & has_events]
    table.type[empty], table.error[empty] = "ok", None
    table.value[empty] = table.f[empty].map(lambda f: nothing if f == "get" else None)
    for source in table.source[empty].tolist():
        table.codes.pop(source, None)
    errors = dict.fromkeys(_spell(error) for error in table.error[rows].number()[0] if error)
    suspects = [one for one in errors if words.is_reason_for_empty_result(one)]
    if shown := dict.fromkeys(suspects) | ({} if has_events else errors):
        example = shlex.quote(ascii(suspects[0][:200])[1:-1]) if suspects else "ERROR"
        table.warn(
            f"reads with these errors are not checked: {format_field_list(repr(one[:36]) for one in shown)}. "
            f"If one means that the key has no value, pass --missing={example}, or a lost write may pass"
        )


def _spell(value: Any) -> str:
    """Return a result as the options name it."""
    return value.removeprefix(":") if isinstance(value, str) else edn.dumps(value)


class _Interpreter:
    """An interpreter of results. Its methods take `rows`: completions that no rule can tell apart."""

    def __init__(
        self, table: EventTable, invocations: Integers, deletions: Mask, options: ReadOptions
    ) -> None:
        self._table, self._invocations, self._deletions = table, invocations, deletions
        self._options, self._has_deletions = options, bool(deletions.any())
        self._types = {normalize_keyword(theirs): ours for theirs, ours in options.types.items()}
        self._missing = set(map(_spell, options.missing))
        self._results_by_function: dict[str, set[Any]] = {}
        """A cache around the bound method would form a cycle, which keeps the whole table in memory."""
        self._is_nothing = lru_cache(1024)(words.is_nothing)
        self._assumed: dict[str, dict[str, None]] = {}
        self._has_unwrapped = False

    def run(self) -> None:
        table = self._table
        for rows, f, result in self._group_unclear_results():
            (self._interpret_query if f in QUERIES else self._interpret_update)(rows, f, result)
        self._unwrap_halves_of_cas()
        table.value[self._deletions] = None
        if self._missing:
            self._erase_missing_arguments()
        for meaning, results in self._assumed.items():
            table.warn(f"results that {meaning}: {format_field_list(map(repr, results))}")

    def _group_unclear_results(self) -> Iterator[tuple[Integers, str, Any]]:
        """Yield the `ok` completions whose result may be no value, with their function and result."""
        table = self._table
        results = self._get_results(slice(None))
        is_open = (
            (self._invocations >= 0) & table.type.is_in("ok") & ~results.is_in(None) & ~results.is_list()
        )
        is_unclear = results.test(
            lambda one: (
                isinstance(one, dict)
                or (self._missing and _spell(one) in self._missing)
                or (isinstance(one, str) and not self._is_value(one))
            ),
            is_open & table.f.is_in(*QUERIES) & (results.is_object() | bool(self._missing)),
        )
        updates = np.flatnonzero(is_open & table.f.is_in(*UPDATES))
        is_unclear[updates] = ~results[updates].equals(table.value[self._invocations[updates]])
        rows = np.flatnonzero(is_unclear)
        results, f, arguments = results[rows], table.f[rows], table.value[self._invocations[rows]]
        is_stated = table.is_stated[table.source[rows]]
        for group in group_positions(
            np.where(is_stated & results.is_natural(), 0, results.cells),  # such as versions
            f.cells,
            is_stated,
            self._deletions[rows],
            table.value[rows].is_in(False),
            arguments.test(lambda one: isinstance(one, dict), arguments.is_object()),
        ):
            yield rows[group], f[group.item(0)], results[group.item(0)]

    def _get_results(self, where: Mask | slice) -> Column:
        table = self._table
        if table.results is None:
            return table.value[where]
        results = table.results[table.source[where]]  # a list may repeat [key value]
        return table.value[where].replace(table.f[where].is_in(*_OVERWRITES) & ~results.is_list(), results)

    def _list_results(self, f: str) -> set[Any]:
        """Return the distinct numbers that a function returns. Deletions return counts, and are left out."""
        if f not in self._results_by_function:
            results = self._get_results((self._invocations >= 0) & self._table.f.is_in(f) & ~self._deletions)
            numbers = {one for one in results.list_distinct() if isinstance(one, int | float)}
            self._results_by_function[f] = numbers
        return self._results_by_function[f]

    @cached_property
    def _written(self) -> set[Any]:
        """The scalars that clients tried to write, and `dict` if they wrote a map."""
        table, begun = self._table, self._invocations
        is_late = table.value.is_in(None)[begun] & table.f.is_in(*_OVERWRITES) & (table.results is None)
        is_written = table.f.is_in(*UPDATES) & ((begun < 0) | is_late) & ~self._deletions
        values = table.value[is_written].map(
            lambda one: one[-1] if isinstance(one, list) and one else one, table.f[is_written].is_in("cas")
        )
        return {dict if isinstance(one, dict) else one for one in values[~values.is_list()].list_distinct()}

    @cached_property
    def _has_written_errors(self) -> bool:
        return any(map(words.is_failure, self._written))

    @cached_property
    def _has_written_states(self) -> bool:
        return any(map(words.is_state, self._written))

    @cached_property
    def _has_appends(self) -> bool:
        return "append" in self._table.f

    @cached_property
    def _cas_echoes_argument(self) -> bool:
        """Whether each cas returns its old value, or each returns its new value."""
        table = self._table
        is_cas = (self._invocations >= 0) & table.f.is_in("cas")
        ended = zip(table.value[self._invocations[is_cas]], self._get_results(is_cas), strict=True)
        calls = [(pair, result) for pair, result in ended if not words.is_failure(result)]
        return any(
            all(isinstance(pair, list) and result in (None, *pair[half : half + 1]) for pair, result in calls)
            for half in (0, 1)
        )

    def _is_value(self, text: str) -> bool:
        return text in self._written or (bool(text) and text in self._options.initial)

    def _assume(self, meaning: str, result: Any) -> None:
        self._assumed.setdefault(meaning, {})[_spell(result)[:36]] = None

    def _set_outcome(self, rows: Integers, outcome: str, result: Any) -> None:
        table = self._table
        if outcome != "ok":
            table.type[rows] = outcome
            table.error[rows[[not one for one in table.error[rows]]]] = _spell(result)
            self._repeat_arguments(rows)

    def _repeat_arguments(self, rows: Integers) -> None:
        self._table.value[rows] = self._table.value[self._invocations[rows]]

    def _set_unknown(self, rows: Integers, result: Any) -> None:
        self._set_outcome(rows, "info", result)
        self._assume("make the outcome unknown (see --type)", result)

    def _unwrap(self, rows: Integers, result: dict[Any, Any]) -> Any:
        """Return the content of a tagged result such as {"type": "value", "value": 1}, or else the map."""
        at = rows.item(0)
        members = {normalize_name(name): one for name, one in result.items()}
        tag = next((members[name] for name in _TAGS if isinstance(members.get(name), str)), None)
        payloads = [members[name] for name in _PAYLOADS if name in members]
        errors = [members[name] for name in _ERRORS if words.has_error(members.get(name))]
        if not (tag or payloads or errors) or dict in self._written:
            return result
        word = errors[0] if errors else tag
        stated = self._types.get(_spell(word).lower()) or self._types.get(normalize_keyword(tag))
        is_missing = words.is_nothing(word) or _spell(word) in self._missing
        if stated in ("fail", "info"):
            self._set_outcome(rows, stated, word)
        elif (is_missing or members.get("found") is False) and self._table.f[at] != "cas":
            return None
        elif not stated and (errors or is_missing or words.is_failure(tag) or members.get("ok") is False):
            self._set_unknown(rows, word or result)
        elif tag and not (stated or words.is_success(tag) or normalize_name(tag) in _PAYLOADS):
            raise self._make_error(at, tag)
        elif payloads or len(members) == 1:
            self._has_unwrapped = True
            self._assume("are read by their tags", tag or next(iter(members)))
            self._table.lacks_result[self._table.source[rows]] = not payloads
            return payloads[0] if payloads else None
        return result

    def _interpret_query(self, rows: Integers, f: str, result: Any) -> None:
        table, at, may_guess = self._table, rows.item(0), self._options.is_model_built_in
        if isinstance(result, dict) and may_guess:
            result = self._unwrap(rows, result)
            if table.type[at] != "ok":
                return
            table.value[rows] = result
        if isinstance(result, list | dict):
            return
        is_kv = f == "get" and (self._has_appends or "append" in self._options.model_functions)
        nothing = "" if is_kv else None
        if self._missing and _spell(result) in self._missing:
            table.value[rows] = nothing
        elif not isinstance(result, str) or self._is_value(result):
            return
        elif (not table.is_stated[table.source[at]] or words.is_failure(result)) and (
            stated := self._types.get(normalize_keyword(result))
        ):
            self._set_outcome(rows, stated, result)
        elif not may_guess or (is_kv and self._starts_with_written_text(result)):
            return
        elif self._is_nothing(result) or (result == "" and self._has_deletions):
            table.value[rows] = nothing
            self._assume("no client wrote are read as missing (see --missing)", result)
        elif words.is_failure(result) and not self._may_be_value(rows, result):
            self._set_unknown(rows, result)

    def _may_be_value(self, rows: Integers, text: str) -> bool:
        """Return whether an error text may be a damaged value, or a state that its key began with."""
        table = self._table
        if self._has_written_errors:
            return True
        if not (table.is_stated[table.source[rows[0]]] and words.is_state(text) and self._has_written_states):
            return False
        keys, key = table.key.number()
        writes = np.flatnonzero(table.f.is_in(*UPDATES) & table.type.is_in("ok"))
        first_write = np.full(len(keys), len(key))
        np.minimum.at(first_write, key[writes], writes)
        return bool((self._invocations[rows] < first_write[key[rows]]).any())

    def _starts_with_written_text(self, text: str) -> bool:
        return any(text[:length] in self._written for length in range(1, min(len(text), 200) + 1))

    def _interpret_update(self, rows: Integers, f: str, result: Any) -> None:
        table, at = self._table, rows.item(0)
        is_stated, is_deletion = table.is_stated[table.source[at]], self._deletions[at]
        # The words of `--type` may be meant for another field, where 1 is a status and not a value.
        is_word = isinstance(result, str) and not self._is_value(result)
        if self._types and (is_word or not is_stated) and (stated := self._types.get(_spell(result).lower())):
            self._repeat_arguments(rows)
            self._set_outcome(rows, stated, result)
            return
        if not self._options.is_model_built_in and (table.results is None or f not in _OVERWRITES):
            return
        if isinstance(result, dict) and not isinstance(table.value[self._invocations.item(at)], dict):
            result = self._unwrap(rows, result)
            if table.type[at] != "ok":
                return
            if isinstance(result, bool):
                table.value[rows] = result
            elif not isinstance(result, dict):
                self._repeat_arguments(rows)
        if isinstance(result, str) and f == "append" and self._starts_with_written_text(result):
            return
        if (result is False and is_deletion) or (words.is_failure(result) and not self._is_value(result)):
            self._set_unknown(rows, result)
        elif not (is_stated or self._is_acknowledgement(f, result, is_deletion=is_deletion)):
            if "*" not in self._types:
                raise self._make_error(at, result)
            self._set_outcome(rows, self._types["*"], result)
        if table.results is not None and f in _OVERWRITES and table.value[at] is not False:
            self._repeat_arguments(rows)

    def _is_acknowledgement(self, f: str, result: Any, *, is_deletion: bool) -> bool:
        if result in (None, "", {}) or isinstance(result, bool | list) or words.is_success(result):
            return True
        if f == "cas":  # 0 may mean "no error", "not swapped" or the value that it found
            return self._cas_echoes_argument
        if isinstance(result, dict):
            return dict in self._written
        if isinstance(result, str):  # the previous value
            is_missing = words.is_nothing(result) or _spell(result) in self._missing
            return f in (*_OVERWRITES, "set") and (self._is_value(result) or is_missing)
        if is_deletion:
            return (
                result in (0, 1, 404)
                or result in self._written
                or (result > 0 and result not in _HTTP_STATUSES)
            )
        numbers = self._list_results(f)
        if numbers == {0, 1}:
            return f in ("add", "remove") or numbers <= self._written
        is_code = (result < 0 and f != "add") or numbers <= _HTTP_STATUSES
        return not is_code or result in self._written

    def _unwrap_halves_of_cas(self) -> None:
        """Read each half of a cas as a read's result is read, such as {"value": 1, "version": 3} as 1."""
        table = self._table
        if not self._has_unwrapped:
            return

        def unwrap(half: Any) -> Any:
            members = {normalize_name(name): one for name, one in half.items()} if type(half) is dict else {}
            return next((members[name] for name in _PAYLOADS if name in members), half)

        def has_map(pair: list[Any]) -> bool:
            return any(isinstance(half, dict) for half in pair)

        is_wrapped = table.value.test(has_map, table.f.is_in("cas") & table.value.is_list())
        table.value = table.value.map(lambda pair: list(map(unwrap, pair)), is_wrapped)
        # A store that compares the version may rightly refuse a cas that has the present value.
        table.compares_versions = bool(is_wrapped.any())

    def _erase_missing_arguments(self) -> None:
        """Apply `--missing` to the values of writes, and to both halves of a cas."""
        table = self._table

        def erase(value: Any) -> Any:
            return None if _spell(value) in self._missing else value

        is_pair = table.f.is_in("cas") & table.value.is_list()
        table.value = table.value.map(lambda pair: list(map(erase, pair)), is_pair)
        table.value = table.value.map(erase, table.f.is_in("write"))

    def _make_error(self, at: int, result: Any) -> Exception:
        word = shlex.quote(ascii(_spell(result)[:60])[1:-1])
        return self._table.make_error_at(
            at,
            f"the result {format_truncated_repr(result)} does not show whether the {self._table.f[at]} took "
            f"effect: pass --type=info={word} if that is unknown, --type=ok={word} if it did, or the same "
            "with fail if it did not; '*' stands for all other results of updates",
        )
