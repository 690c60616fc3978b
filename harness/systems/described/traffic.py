"""The part of a system file that says what clients send: `setup`, `[http]`, `client` and the invariant."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.harness.systems.described.action_reader import (
    OK_STATUSES,
    Role,
    SharedRules,
    read_actions,
)
from splitbrain.harness.systems.described.actions import Action
from splitbrain.harness.systems.described.commands import COMMAND_PLACEHOLDERS, split_command
from splitbrain.harness.systems.described.invariant import Invariant, read_invariant
from splitbrain.harness.systems.described.objects import read_lifecycle_requests
from splitbrain.harness.systems.described.reading import Reader
from splitbrain.harness.systems.described.templates import (
    PLACEHOLDER,
    fill_placeholders,
)
from splitbrain.harness.systems.lifecycle import RequestTable

ARGUMENTS: Mapping[str, Sequence[str]] = {
    "read": ("key",),
    "read_local": ("key",),
    "write": ("key", "value"),
    "cas": ("key", "old", "new"),
    "create": ("key", "new"),
    "delete": ("key",),
    "scan": ("prefix",),
    "add": ("key", "amount"),
    "read_counter_value": ("key",),
    "generate_unique_id": ("name",),
    "enqueue": ("queue", "element"),
    "dequeue": ("queue",),
    "execute_one_shot_transaction": ("micros",),
}
"""The requests that `[http]` may have, with their placeholders. `create` is a `cas` of a missing key."""

_KEYS_BY_ROW: Mapping[str, Sequence[str]] = {
    **dict.fromkeys(("read", "read_local", "delete", "read_counter_value", "dequeue"), ("missing",)),
    **dict.fromkeys(("cas", "create"), ("mismatch",)),
    "scan": ("missing", "next", "each"),
}

_OPTIONAL_ARGUMENTS = {"generate_unique_id": "name", "add": "amount"}
"""Counters only ever add 1, and a system may have a single generator."""


class TrafficKeys(msgspec.Struct):
    client: str | None = None
    tls: bool | list[str] = False
    http: dict[str, Any] = {}
    operations: dict[str, Any] = {}
    checks: dict[str, Any] = {}
    lifecycle: dict[str, Any] = {}
    setup: Any = None
    load: Any = None


@dataclass(frozen=True, kw_only=True)
class Traffic:
    requests: Mapping[str, Sequence[Action]] = field(default_factory=dict)
    """The rows of `[http]`."""
    invariant: Invariant | None = None
    lifecycle_requests: RequestTable = field(default_factory=dict)
    setup: Sequence[Action] = ()
    actions: Sequence[Action] = ()
    """The actions of all roles."""
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The variables that only Compose's `.env` has, as "env:NAME"."""


def read_traffic(reader: Reader) -> Traffic:
    top = reader.read_top(TrafficKeys)
    reader.check_keys(top.http, (*ARGUMENTS, *SharedRules.__struct_fields__), "http.")
    role = Role(keys=("login",), shares=True, precedes_setup=True, ok=(*OK_STATUSES, 202))
    return Traffic(
        setup=() if top.setup is None else read_actions(reader, top.setup, "setup", role),
        requests={name: _read_row(reader, name, one) for name, one in top.http.items() if name in ARGUMENTS},
        invariant=read_invariant(reader, top.operations, top.checks, top.load),
        lifecycle_requests=read_lifecycle_requests(reader, top.lifecycle),
        actions=reader.actions,  # which grows while the other parts are read
        variables=reader.variables,
    )


def _read_row(reader: Reader, name: str, given: object) -> list[Action]:
    required = [one for one in ARGUMENTS[name] if one != _OPTIONAL_ARGUMENTS.get(name)]
    last = given[-1] if isinstance(given, list) and given else given
    if name == "scan" and isinstance(last, dict) and "each" in last:
        required = []  # the client can select among the keys itself
    role = Role(values=ARGUMENTS[name], required=required, keys=_KEYS_BY_ROW.get(name, ()))
    return read_actions(reader, given, f"http.{name}", role)


def list_traffic_options(reader: Reader) -> dict[str, Any]:
    """Return the run options that this part implies, by name."""
    top = reader.read_top(TrafficKeys)
    return {
        "tls": ",".join(map(reader.locate, top.tls)) if isinstance(top.tls, list) else top.tls and "on",
        "client": top.client and _read_client(reader, top),
    }


def _read_client(reader: Reader, top: TrafficKeys) -> str:
    """Return the client's command. Unknown names in braces stay, because they may be a script's own."""
    assert top.client is not None
    port = reader.content.get("port")
    values = {"here": os.path.abspath(reader.directory), **({"port": port} if port else {})}
    # A client may fill in the other two itself, from each request.
    of_nodes = {*COMMAND_PLACEHOLDERS, *reader.content.get("settings", ())} - {"node", "address"}

    def fill(match: re.Match[str]) -> str:
        if not (match[1] or match[2] in of_nodes or match[3] == "|literal"):
            return match[0]
        if not (match[1] or match[2] in values or match[3] == "|literal"):
            remedy = f"there are {', '.join(values)}; for the text itself, write {{{match[2]}|literal}}"
            reader.warn("client", f"{match[0]} is no placeholder here, and stays as it is; {remedy}")
            return match[0]
        reader.check_placeholders(match[0], list(values), "client")
        return fill_placeholders(match[0], {**values, **reader.variables})

    return shlex.join(PLACEHOLDER.sub(fill, word) for word in split_command(reader, top.client, "client"))
