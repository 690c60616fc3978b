"""The client protocol of the workload `lifecycle`, which creates, updates, purges and deletes objects."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

ITEMS = tuple(f"{group}.{number}" for group in "ab" for number in range(3))
"""The items that an object may have, in two groups."""
CONFIG = "config"
SEQUENCE = "sequence"
EFFECTS = ("create", "update", "put", "remove", "purge", "clear", "trim", "delete", "touch")

RequestTable = Mapping[str, Mapping[str, Sequence[str]]]
"""The names of a system's requests, by kind of object and effect."""


class ManagingObjects(Protocol):
    """A client for the workload `lifecycle`. An object, such as a stream, has items with integer values.

    The adapter names its requests by kind of object and effect. Only `put` is required:

        lifecycle_requests = {"hash": {"put": ["HSET"], "remove": ["HDEL"], "clear": ["DEL", "UNLINK"]}}

    - `create` makes the object, with the configuration 0. `update` sets its configuration to the value.
    - `put` sets the item, such as "a.1", to the value.
    - `remove` removes the item. It may first set it to the value.
    - `purge` removes the items with a prefix, such as "a.". `clear` removes all, and `trim` any or none.
    - `delete` removes the items and the configuration.
    - `touch` rewrites or reconfigures the object or the item, and changes no value.

    Neither a change nor a read needs to be atomic. Refuse a request for a missing object with
    `ErrorCode.CONFLICT`, and one that this version lacks with `ErrorCode.UNSUPPORTED`.
    """

    async def change_object(self, name: str, kind: str, request: str, item: str, value: int) -> int | None:
        """Send the request. Return the sequence number that the system gave to the change, if any."""
        ...

    async def read_object(self, name: str, kind: str) -> Mapping[str, int]:
        """Return the items, the configuration as "config", and any last sequence number as "sequence"."""
        ...
