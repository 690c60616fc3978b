"""Gives the test's clients a port on the bridge, so that faults can hit their links."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.worlds import InjectionError, Link, SetupError, Shape
from splitbrain.harness.worlds.capabilities import CLIENT_LINKS, REQUEST_FAULTS
from splitbrain.harness.worlds.client_side import is_acting_as_client
from splitbrain.harness.worlds.real.bridged import BridgedCluster

_CLIENTS_ON_NODES = (
    "the system's adapter runs its clients on the nodes, where no fault on `client` reaches them; "
    "aim at a node, or use your own library at cluster.address() in a scripted test"
)


class ClientLinks(BridgedCluster):
    """A cluster that places the connections of clients in one network, and the harness's own in the hub's."""

    _has_clients_on_nodes = False
    _has_placed_client = False
    _is_client_cut = False
    _is_client_shaped = False

    async def enable_client_links(self) -> None:
        """Call this before the first client is created."""
        await self._send_request_to_hub({"op": "attach clients"})
        self.capabilities |= {CLIENT_LINKS}

    async def cut(self, links: Iterable[Link]) -> None:
        links = list(links)
        self._is_client_cut = self._check_client_links(links)
        await super().cut(links)

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        self._is_client_shaped = self._check_client_links(links)
        await super().shape(links)

    def _check_client_links(self, links: Collection[Link]) -> bool:
        """Return whether one of the links is a client's. Raises InjectionError if some clients bypass it."""
        has_client = any(CLIENT_END in link for link in links)
        if has_client and self._has_clients_on_nodes:
            raise InjectionError(_CLIENTS_ON_NODES)
        return has_client

    async def create_client_in_network(
        self, factory: Callable[..., Any], *arguments: Any, at: str | None = None
    ) -> Any:
        if at is not None and is_acting_as_client():
            if self._is_client_cut or self._is_client_shaped:
                raise SetupError(_CLIENTS_ON_NODES)
            self._has_clients_on_nodes = True
        return await super().create_client_in_network(factory, *arguments, at=at or self._place_caller())

    def has_used_client_links(self) -> bool:
        return self._has_placed_client

    def _place_caller(self) -> str | None:
        """Return `CLIENT_END` if the caller's connections belong there, or None for the hub's network."""
        if not (CLIENT_LINKS in self.capabilities and is_acting_as_client()):
            return None
        self._has_placed_client = True
        return CLIENT_END

    def _number_network(self, end: str | None) -> int | None:
        """Return the hub's number for the network of a node or of `CLIENT_END`, or None for its own."""
        return None if end is None else self._number_link_ends()[end]

    def _number_network_of_host(self, end: str | None) -> int | None:
        """Return the same for a client host. A run that only watches calls has one, among the clients."""
        is_only_watched = REQUEST_FAULTS in self.capabilities and CLIENT_LINKS not in self.capabilities
        return len(self._index) if end is None and is_only_watched else self._number_network(end)
