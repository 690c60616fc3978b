"""Which nodes are members during a run whose cluster grows and shrinks.

    absent ----> joining ----> member ----> leaving ----> removed ----> absent

A spare node begins as absent. An absent node is an ordinary node of the world, but it does not run, and gets
neither requests nor faults. A removed node keeps its process and its clients until the fault that removed it
ends. A joining or leaving node is *undecided*: it may or may not have a vote. There is at most one.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from typing import Literal

from splitbrain.harness.records.options import Options

Standing = Literal["absent", "announced", "joining", "member", "leaving", "removed"]
"""An "announced" node is a joining one that must not start yet."""

_UNDECIDED: Collection[Standing] = ("announced", "joining", "leaving")
_PRESENT: Collection[Standing] = ("joining", "member", "leaving")


class Roster:
    """The standing of each node. In a run without spare nodes, all are members for good."""

    def __init__(self, options: Options | None = None) -> None:
        self.on_change: Callable[[], None] = lambda: None
        self._standings: dict[str, Standing] = {}
        self._guests: set[str] = set()
        """The nodes that get requests although they are no members."""
        if options is not None and options.spares:
            self._standings |= dict.fromkeys(options.nodes, "member")
            self._standings |= dict.fromkeys(options.spares, "absent")

    def get_standing(self, node: str) -> Standing:
        return self._standings.get(node, "member")

    def list_nodes(self, *standings: Standing) -> list[str]:
        return [node for node, standing in self._standings.items() if standing in standings]

    def list_undecided(self) -> list[str]:
        return self.list_nodes(*_UNDECIDED)

    def list_non_members(self) -> list[str]:
        return [node for node, standing in self._standings.items() if standing != "member"]

    def is_present(self, node: str) -> bool:
        """Return whether faults may hit the node, and heals may start it."""
        return self.get_standing(node) in _PRESENT

    def set_standing(self, node: str, standing: Standing) -> None:
        self._standings[node] = standing
        if standing in ("joining", "leaving"):
            self._guests.add(node)
        elif standing != "removed":
            self._guests.discard(node)
        self.on_change()

    def dismiss_guests(self) -> None:
        """Send requests only to the members from now on."""
        self._guests.clear()
        self.on_change()

    def select_present(self, options: Options, *others: str) -> Options:
        """Return the options whose nodes are those that `is_present`, and the `others`."""
        return self._select(options, {*self.list_nodes(*_PRESENT), *others})

    def select_members(self, options: Options) -> Options:
        """Return the options whose nodes are the certain members."""
        return self._select(options, self.list_nodes("member"))

    def select_hosts(self, options: Options) -> Options:
        """Return the options whose nodes are those that get requests."""
        return self._select(options, {*self.list_nodes("member"), *self._guests})

    def _select(self, options: Options, chosen: Collection[str]) -> Options:
        if not self._standings:
            return options
        nodes = tuple(node for node in self._standings if node in chosen)
        spares = tuple(node for node in self._standings if node not in chosen)
        return replace(options, nodes=nodes, servers=len(nodes), spares=spares)
