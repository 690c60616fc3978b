"""The table `[lifecycle]`, which names a client program's requests for that workload, and their trial."""

from __future__ import annotations

import re
import secrets
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.systems.clients import Indeterminate
from splitbrain.harness.systems.described.reading import Reader
from splitbrain.harness.systems.described.responses import UnexpectedResponse, format_json
from splitbrain.harness.systems.lifecycle import (
    CONFIG,
    EFFECTS,
    ITEMS,
    SEQUENCE,
    ManagingObjects,
    RequestTable,
)

DEFAULT_REQUESTS: RequestTable = {"object": {"put": ["put"], "remove": ["remove"]}}
_EXAMPLE = 'hash = { put = "HSET", remove = "HDEL" }'
_KIND = re.compile(r"\w[\w-]{0,39}")


def read_lifecycle_requests(reader: Reader, table: Mapping[str, Any]) -> RequestTable:
    """Return the names of the requests, by kind of object and effect. Raises InvalidSystemFile."""
    requests: dict[str, dict[str, list[str]]] = {}
    for kind, effects in table.items():
        key = f"lifecycle.{kind}"
        if not _KIND.fullmatch(kind):
            raise reader.fail("lifecycle", f"{kind!r} is no name; use up to 40 letters, digits, - and _")
        if not isinstance(effects, dict):
            raise reader.fail(key, f"must be a kind of object with its requests, as in {_EXAMPLE}")
        reader.check_keys(effects, EFFECTS, f"{key}.")
        if "put" not in effects:
            raise reader.fail(key, f"it needs `put`, as in {_EXAMPLE}")
        for effect, given in effects.items():
            names = given if isinstance(given, list) else [given]
            if not (names and all(name and isinstance(name, str) for name in names)):
                raise reader.fail(f"{key}.{effect}", "must be the name of a request, or a list of names")
            requests.setdefault(kind, {})[effect] = names
    return requests


class ObjectTrial:
    """The set-up's steps for one kind of object. Each may be repeated."""

    def __init__(self, kind: str, requests: Mapping[str, Sequence[str]]) -> None:
        self._kind, self._requests = kind, requests
        self._name = ""
        self._items: dict[str, int] = {}

    async def fill(self, client: ManagingObjects) -> None:
        """Put two items into a new object."""
        self._name = f"{self._kind}-{1000 + secrets.randbelow(10**9)}"
        self._items = {ITEMS[0]: 12, ITEMS[1]: 13}
        if "create" in self._requests:
            await self._change(client, "create", CONFIG, 0)
        first, second = [await self._change(client, "put", *item) for item in self._items.items()]
        if first is not None and second is not None and second <= first:
            raise UnexpectedResponse(
                f"`change_object` returned {first} and then {second} for {self._name}; it must return null, "
                "unless the system gives each change an increasing sequence number"
            )

    async def remove(self, client: ManagingObjects) -> None:
        if "remove" in self._requests:
            await self._change(client, "remove", ITEMS[0], 14)
            del self._items[ITEMS[0]]

    async def compare(self, client: ManagingObjects) -> None:
        found = await client.read_object(self._name, self._kind)
        if {item: found[item] for item in found.keys() - {CONFIG, SEQUENCE}} != self._items:
            raise Indeterminate(  # the read may be stale
                f"`read_object` returns {format_json(found)} for {self._name}, although `change_object` has "
                f"left {format_json(self._items)}"
            )

    async def _change(self, client: ManagingObjects, effect: str, item: str, value: int) -> int | None:
        return await client.change_object(self._name, self._kind, self._requests[effect][0], item, value)
