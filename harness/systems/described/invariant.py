"""The tables `[operations]` and `[checks]` of a system file, which state an application's own invariant."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

import msgspec

from splitbrain.harness.systems.described.credentials import Credentials
from splitbrain.harness.systems.described.request import Request

Expectation = Literal["nothing", "exactly once", "at least once", "at most once", "growth"]

_EXPECTATIONS: Mapping[str, Expectation] = {
    "exactly_once": "exactly once",
    "at_least_once": "at least once",
    "at_most_once": "at most once",
    "grows": "growth",
}
_COMMAND_PLACEHOLDERS = ("here", "node", "address", "port", "data")
_NAME = re.compile(r"\w[\w -]{0,59}")


@dataclass(frozen=True, slots=True)
class Check:
    """A final check: a request, or a command in a service."""

    expect: Expectation
    operations: Sequence[str] = ()
    """The operations whose IDs it lists."""
    request: Request | None = None
    command: Sequence[str] = ()
    service: str = ""


@dataclass(frozen=True, slots=True)
class Invariant:
    """What the workload `invariant` sends, and what must hold afterwards."""

    operations: Mapping[str, Sequence[Request]]
    checks: Mapping[str, Check]
    within_seconds: float
    """How long the application may take for its next visible step."""
    credentials: Credentials = field(default_factory=Credentials)

    def list_grouped_operations(self) -> list[str]:
        """Return the operations that send `{group}`."""
        return [
            name
            for name, some in self.operations.items()
            if any(one.has_placeholder("group") for one in some)
        ]

    def list_writing_operations(self) -> list[str]:
        """Return the operations that should have an effect: all but plain reads, which send no `{id}`."""
        return [
            name
            for name, some in self.operations.items()
            if any(one.method not in ("GET", "HEAD") or one.has_placeholder("id") for one in some)
        ]

    def describe(self) -> str:
        """Return the promise as one sentence."""
        return "In the end, " + "; ".join(
            f"“{name}” lists each {' and '.join(check.operations)} {check.expect}"
            if check.operations
            else f"“{name}” {'grows' if check.expect == 'growth' else 'returns nothing'}"
            for name, check in self.checks.items()
        )


class _Check(msgspec.Struct, forbid_unknown_fields=True):
    exactly_once: str | list[str] | None = None
    at_least_once: str | list[str] | None = None
    at_most_once: str | list[str] | None = None
    grows: bool = False
    command: str | None = None
    service: str | None = None
    # The reader of requests validates the rest.
    request: Any = None
    body: Any = None
    headers: Any = None
    ok: Any = None
    fail: Any = None
    redirect: Any = None
    value: Any = None
    decode: Any = None
    next: Any = None


@dataclass(frozen=True)
class InvariantReader:
    """A reader of the two tables. Its functions are those that read the rest of the file."""

    fail: Callable[[str, str], Exception]
    convert: Callable[[object, type[_Check], str], _Check]
    read_seconds: Callable[[object, str], float]
    check_placeholders: Callable[[str, Sequence[str], str], None]
    read_request: Callable[[object, str, str], Request]
    split_command: Callable[[str, str], Sequence[str]]
    credentials: Credentials

    def read(
        self, operations: Mapping[str, Any], checks: Mapping[str, Any], recovery: object
    ) -> Invariant | None:
        """Return the invariant, or None if the file has neither table."""
        if not operations and not checks:
            return None
        named = {name: table for name, table in checks.items() if name != "within"}
        for key, tables, example in (
            ("operations", operations, 'order = { request = "POST /orders/{id}" }'),
            ("checks", named, 'shipped = { request = "GET /unshipped" }'),
        ):
            if not tables:
                raise self.fail(key, f"an invariant needs at least one, as in {example}")
            for name, table in tables.items():
                if not _NAME.fullmatch(name):
                    raise self.fail(key, f"{name!r} is no name; use up to 60 letters, digits, - and _")
                if not (table and isinstance(table, dict | list)):
                    raise self.fail(f"{key}.{name}", f"must be a table, as in {example}")
        key = "checks.within" if "within" in checks else "recovery"
        if (within := self.read_seconds(checks.get("within", recovery), key)) <= 0:
            raise self.fail(key, 'the checks need some time, such as "5s"')
        requests = {name: self._read_operation(name, table) for name, table in operations.items()}
        final = {name: self._read_check(name, one, requests) for name, one in named.items()}
        return Invariant(requests, final, within, self.credentials)

    def _read_operation(self, name: str, given: object) -> list[Request]:
        requests = []
        for table in given if isinstance(given, list) else [given]:
            requests.append(request := self.read_request(table, "operations.", name))
            if request.value is not None or request.decode:
                raise self.fail(f"operations.{name}", "it has no result; remove `value` and `decode`")
        return requests

    def _read_check(self, name: str, table: Any, operations: Mapping[str, Sequence[Request]]) -> Check:
        key = f"checks.{name}"
        given = self.convert(table, _Check, f"{key}.")
        expect, listed = self._read_expectation(key, table, operations)
        rest = {word: one for word, one in table.items() if word not in _EXPECTATIONS}
        if (given.request is None) == (given.command is None):
            raise self.fail(key, "it needs either a `request` or a `command`")
        if given.command is None:
            if given.service is not None:
                raise self.fail(f"{key}.service", "it is only for a `command`")
            return Check(expect, listed, self.read_request(rest, "checks.", name))
        for word in sorted(rest.keys() - {"command", "service"}):
            raise self.fail(f"{key}.{word}", "it is only for a `request`")
        if not given.service:
            raise self.fail(key, 'say where the command runs, as in service = "db"')
        self.check_placeholders(given.command, _COMMAND_PLACEHOLDERS, f"{key}.command")
        return Check(expect, listed, None, self.split_command(given.command, f"{key}.command"), given.service)

    def _read_expectation(
        self, key: str, table: Mapping[str, Any], operations: Mapping[str, Sequence[Request]]
    ) -> tuple[Expectation, list[str]]:
        if not (words := [word for word in _EXPECTATIONS if table.get(word, False) is not False]):
            return "nothing", []
        word, *others = words
        if others:
            raise self.fail(key, f"it has both {word} and {others[0]}; remove one, or write two checks")
        if word == "grows":
            return "growth", []
        names = [table[word]] if isinstance(table[word], str) else table[word]
        for name in names or [""]:
            if name not in operations:
                raise self.fail(f"{key}.{word}", f"no operation {name!r}; there are {', '.join(operations)}")
            if not any(one.has_placeholder("id") for one in operations[name]):
                raise self.fail(f"operations.{name}", f"{key} lists its IDs, so it must send {{id}}")
        return _EXPECTATIONS[word], names
