"""What the readers of a system file's parts share: conversion, and messages that name the place."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from difflib import get_close_matches
from pathlib import Path
from typing import Annotated, Any, TypeVar

import msgspec

from splitbrain.harness.support.durations import convert_to_seconds
from splitbrain.harness.systems.described.actions import Action
from splitbrain.harness.systems.described.credentials import collect_credentials
from splitbrain.harness.systems.described.templates import (
    FILTERS,
    PLACEHOLDER,
    find_list_mistake,
    list_placeholders,
)
from splitbrain.harness.worlds import SetupError

_Table = TypeVar("_Table", bound=msgspec.Struct)

Responses = int | str | list[int | str]

Text = str | int | float | bool

Port = Annotated[int, msgspec.Meta(ge=1, le=65535)]

Count = Annotated[int, msgspec.Meta(ge=1)]

Names = str | Annotated[list[str], msgspec.Meta(min_length=1)]

MOVE_TO_TOP = "move it above the first [table] if it is about the whole system"
"""TOML puts a key that follows a table's heading into that table."""

_TABLES_OF_ACTIONS = ("operations", "checks", "maintenance")
_TABLES_OF_NAMES = ("settings", "env", "headers", "promises", *_TABLES_OF_ACTIONS)
"""The tables that accept any name as a key."""
_HOMES = {
    "login": "add login = true to the actions of `setup` that log in",
    "within": "it belongs in [checks] or [available]",
    **dict.fromkeys(("without", "responds_within", "no_errors_for"), "it belongs in [available]"),
    **dict.fromkeys(("headers", "logged_out", "redirect", "via"), "it belongs in [http]"),
}
_NUMERIC_NAMES = ("failover", "recovery", "nodes", "rate")
_UNLIKELY_NAMES = ("promises", "survives", "requests_to", "tls", *_NUMERIC_NAMES)


class InvalidSystemFile(Exception):
    """A system file has a mistake. The message names the file, the key and the remedy."""


class Reader:
    """The TOML of one file. Relative paths in it start at the file's directory."""

    def __init__(self, file: str, content: Mapping[str, Any], top_keys: Sequence[str]) -> None:
        """`top_keys` are those that the file may have at its top level."""
        self.file = file
        self.content = content
        self.directory = os.path.dirname(file)
        self._top_keys = top_keys
        self._strays = dict(self._iter_stray_keys(content, ""))
        self.variables = self._read_compose_variables()
        """The variables that only Compose's `.env` has, as "env:NAME"."""
        self.credentials = collect_credentials(content, self.variables)
        self.actions: list[Action] = []
        """The actions that were read so far."""
        self.shared_names: list[str] = []
        """The names that those have saved for the whole run."""
        self.warnings: list[str] = []
        self._warn_of_other_defaults()
        for place, name in self._strays.items():
            if name in _UNLIKELY_NAMES:
                self.warn(place, f"it is only a name in this table; {MOVE_TO_TOP}")

    def _iter_stray_keys(self, table: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, str]]:
        """Yield the place and the name of each key that the top level lacks, and a table of names has."""
        for key, inner in table.items():
            if not isinstance(inner, dict) or prefix.count(".") > 2:
                continue
            yield from self._iter_stray_keys(inner, f"{prefix}{key}.")
            for name, value in inner.items():
                is_lacking = name in self._top_keys and name not in self.content
                if key in _TABLES_OF_NAMES and is_lacking and not self._fits_table(key, name, value):
                    yield f"{prefix}{key}.{name}", name

    def _fits_table(self, table: str, name: str, value: object) -> bool:
        """Return whether an entry with the name of a top-level key looks like one of this table's own."""
        if table == "settings":
            return re.search(rf"\{{{name}[|}}]", str(self.content)) is not None
        if table in _TABLES_OF_ACTIONS and name in _NUMERIC_NAMES:
            return not str(value)[:1].isdigit()
        return isinstance(value, dict)

    def _warn_of_other_defaults(self) -> None:
        """Warn where Compose and the file give a variable different values. Either may be secret."""
        for key, part in self.content.items() if self.variables else ():
            for match in list_placeholders(str(part)):
                _, has_default, default = match[0][1:-1].partition("|")[0].partition(":-")
                if has_default and (self.variables.get(f"env:{match[2]}") or default) != default:
                    remedy = f"write {{env:{match[2]}}} to use that"
                    self.warn(
                        key, f"{match[2]} gets its default, but Compose's .env has another value; {remedy}"
                    )

    def _read_compose_variables(self) -> dict[str, str]:
        named = self.content.get("compose")
        first = next(iter(named), None) if isinstance(named, list) else named
        names = {one[2] for one in list_placeholders(str(self.content)) if one[1]} - os.environ.keys()
        if not (names and isinstance(first, str)):
            return {}
        from splitbrain.harness.worlds.docker.compose_sources import read_variable

        path = Path(self.locate(first))
        try:
            found = {
                name: read_variable(path if os.path.isdir(path) else path.parent, name) for name in names
            }
        except SetupError as error:
            raise self.fail("compose", str(error)) from error
        return {f"env:{name}": value for name, value in found.items() if value is not None}

    def read_top(self, kind: type[_Table]) -> _Table:
        """Return the top-level keys that belong to one part of the file."""
        fields = kind.__struct_encode_fields__
        return self.convert({key: one for key, one in self.content.items() if key in fields}, kind, "")

    def locate(self, path: str) -> str:
        return os.path.normpath(os.path.join(self.directory, path))

    def fail(self, key: str, why: str) -> InvalidSystemFile:
        for place, name in self._strays.items():
            table = place.rpartition(".")[0]
            if key.partition("[")[0] in (place, name, table):
                why = f"`{name}` is in the table [{table}]; {MOVE_TO_TOP}; otherwise, {why}"
                break
        return InvalidSystemFile(f"{self.file}: {key}: {why}")

    def warn(self, key: str, why: str) -> None:
        self.warnings.append(f"{self.file}: {key}: {why}")

    def check_keys(self, keys: Iterable[str], known: Sequence[str], prefix: str) -> None:
        for key in keys:
            if key not in known:
                near = get_close_matches(key, known, 1)
                remedy = f"did you mean {near[0]}?" if near else f"there are {', '.join(known)}"
                if prefix and key in self._top_keys and key not in self.content:
                    remedy = f"{MOVE_TO_TOP}; {remedy}"
                elif not prefix and key in _HOMES:
                    remedy = _HOMES[key]
                raise self.fail(prefix + key, f"no such key; {remedy}")

    def convert(self, table: object, kind: type[_Table], prefix: str) -> _Table:
        if not isinstance(table, dict):
            raise self.fail(prefix.rstrip("."), "must be a table")
        self.check_keys(table, kind.__struct_fields__, prefix)
        try:
            return msgspec.convert(table, kind)
        except msgspec.ValidationError as error:
            why, _, path = str(error).partition(" - at `$.")
            why = why.replace("Object missing required field", "it needs").replace(" | null", "")
            why = why.replace("object", "table").replace("array", "list")
            if not prefix and path == "services`" and isinstance(table["services"], dict):
                why += "; a service's table is [service.NAME]"
            raise self.fail((prefix + path.rstrip("`")).rstrip("."), why[0].lower() + why[1:]) from error

    def read_seconds(self, text: object, key: str) -> float:
        if (seconds := convert_to_seconds(text)) is None:
            raise self.fail(key, f'must be a time like "20s", and above 0, not {text!r}')
        return seconds

    def check_placeholders(self, text: str, known: Sequence[str], key: str) -> None:
        if re.search(r"\{env:[\w$}]", PLACEHOLDER.sub("", text)):
            raise self.fail(key, "write an environment variable as {env:NAME} or {env:NAME:-default}")
        if mistake := find_list_mistake(text):
            self.warn(key, mistake)
        for match in list_placeholders(text):
            is_set = match[2] in os.environ or f"env:{match[2]}" in self.variables
            if match[1] and ":-" not in match[0] and not is_set:
                nor = ", nor has Compose's .env" * ("compose" in self.content)
                raise self.fail(key, f"the environment has no variable {match[2]}{nor}")
            if not match[1] and match[2] not in known:
                remedy = f"there are {', '.join(known)}; for the text itself, write {{{match[2]}|literal}}"
                raise self.fail(key, f"no placeholder {match[0]}; {remedy}")
            if match[3] not in (None, *FILTERS):
                of_lists = "a list of replicas may end with |words or |commas"
                raise self.fail(key, f"{match[0]}: the filters are {', '.join(FILTERS)}; {of_lists}")
