"""The reason why a system has not finished starting or recovering."""

from __future__ import annotations

from dataclasses import dataclass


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
