"""The reason why a system has not finished starting or recovering."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from splitbrain.harness.systems.clients import Indeterminate, Refused

NO_RESPONSE = "does not respond"


@dataclass(frozen=True)
class Unsettled:
    """A false result of `System.has_finished_recovering` that says what the system is still waiting for.

    If the system never recovers, the run reports the last one.

    >>> print(Unsettled("is not connected to its master", "n3"))
    n3 is not connected to its master
    >>> print(Unsettled("no node is the leader"))
    no node is the leader
    """

    condition: str
    """What is wrong. It continues a sentence that starts with `node`, or stands alone without one."""
    node: str | None = None

    def __bool__(self) -> bool:
        return False

    def __str__(self) -> str:
        return self.condition if self.node is None else f"{self.node} {self.condition}"


def describe_failed_request(error: Exception) -> str:
    """Return the condition of a node on which a status request raised `error`."""
    text = " ".join(str(error).split())[:200]
    condition = "refuses requests" if isinstance(error, Refused) else NO_RESPONSE
    return f"{condition} ({text})" if text else condition


async def find_unsettled_node(
    nodes: Sequence[str], explain: Callable[[str], Awaitable[str]]
) -> bool | Unsettled:
    """Query all nodes at once. Return the first that has not settled, or True if there is none.

    `explain(node)` returns the node's condition, or "" if it has settled. It must bound its own requests. A
    node on which it raises `Refused`, `Indeterminate` or OSError is reported before the others, because they
    are probably waiting for that node.
    """
    import asyncio  # slow to import, and `splitbrain check` needs only `Unsettled`

    failed: set[str] = set()

    async def query(node: str) -> Unsettled:
        try:
            return Unsettled(await explain(node), node)
        except (Refused, Indeterminate, OSError) as error:  # includes TimeoutError
            failed.add(node)
            return Unsettled(describe_failed_request(error), node)

    found = [one for one in await asyncio.gather(*map(query, nodes)) if one.condition]
    return min(found, key=lambda one: one.node not in failed) if found else True
