"""The replicas' own copies, as a system file or a client program reads them with `read_local`.

Many stores cannot list their keys, so a copy is read key by key. It has the keys that the run's clients have
tried to write, and one from the set-up. A workload may overwrite all of its own after the heal, which would
repair a replica that has lost its older data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, runtime_checkable
from weakref import WeakKeyDictionary

from splitbrain.harness.history import VersionedValue
from splitbrain.harness.systems import Options, Replicated, System
from splitbrain.harness.systems.clients import ErrorCode, Indeterminate, Refused
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.worlds import Cluster, SetupError

_READERS = 4
"""How many keys of one copy are read at a time."""

_setup_keys = WeakKeyDictionary[Cluster, set[str]]()
_written_keys = WeakKeyDictionary[Cluster, set[str]]()


@runtime_checkable
class DescribesClients(Protocol):
    """The adapter of a system file, which may combine a program's functions with its own requests."""

    async def open_node_client(self, cluster: Cluster, options: Options, node: str) -> Any: ...

    def list_nodes_with_copies(self, options: Options) -> Sequence[str]: ...


def list_nodes_with_copies(system: System, options: Options) -> Sequence[str]:
    """Return the nodes on which `read_local` is called."""
    if isinstance(system, DescribesClients):
        return system.list_nodes_with_copies(options)
    return options.nodes[: options.servers]


async def open_node_client(system: System, cluster: Cluster, options: Options, node: str) -> Any:
    """Return a system file's or a client program's client for a node, even if it gets no other requests."""
    from splitbrain.harness.systems.support import client_program  # imported late: few runs need it

    if isinstance(system, DescribesClients):
        return await system.open_node_client(cluster, options, node)
    assert options.client is not None
    return await client_program.open_client(options.client, cluster, node)


def note_setup_key(cluster: Cluster, key: str) -> None:
    """Include a key in the comparison. It is too little for a comparison of its own."""
    _setup_keys.setdefault(cluster, set()).add(key)


def track_written_keys(cluster: Cluster, client: Any) -> None:
    """Make a system file's or a program's client note the keys that it writes, if it has `read_local`."""

    async def perform(method: Callable[..., Awaitable[Any]], key: str, *others: Any, **keywords: Any) -> Any:
        _written_keys.setdefault(cluster, set()).add(key)
        return await method(key, *others, **keywords)

    for name in ("write", "cas"):
        if hasattr(client, name) and hasattr(client, "read_local"):
            setattr(client, name, partial(perform, getattr(client, name)))


def find_replicas(system: System, cluster: Cluster) -> Replicated | None:
    """Return what can read the copies at the end of a run, or None."""
    if isinstance(system, Replicated):
        return system
    keys = _written_keys.get(cluster)
    return _LocalReads(system, sorted(keys.union(_setup_keys.get(cluster, ())))) if keys else None


@dataclass(frozen=True, slots=True)
class _LocalReads:
    """The interface `Replicated`, on top of `read_local`."""

    system: System
    keys: Sequence[str]

    def list_replica_nodes(self, options: Options) -> Sequence[str]:
        return list_nodes_with_copies(self.system, options)

    async def read_local_replica(
        self, cluster: Cluster, options: Options, node: str
    ) -> Mapping[str, VersionedValue]:
        # An action with a `service` would go to another replica.
        if not cluster.is_process_running(node):
            raise Refused(f"{node} is not running", code=ErrorCode.NO_CONNECTION)
        copy: dict[str, VersionedValue] = {}
        unread = iter(self.keys)

        async def read_keys() -> None:
            async with use_client(await open_node_client(self.system, cluster, options, node)) as client:
                for key in unread:
                    if (value := await client.read_local(key)) is not None:
                        copy[key] = VersionedValue(value, 0)

        readers = [asyncio.create_task(read_keys()) for _ in self.keys[:_READERS]]
        try:
            await asyncio.gather(*readers)
        except SetupError as error:  # the user's program is at fault, and not an adapter
            raise Indeterminate(str(error)) from error
        finally:
            for reader in readers:
                reader.cancel()
            await asyncio.gather(*readers, return_exceptions=True)
        return copy
