"""The adapter that a system file describes."""

from __future__ import annotations

import asyncio
import itertools
import os
import shutil
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from splitbrain.harness.systems import Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described import round_trip
from splitbrain.harness.systems.described.file import (
    REQUESTS_BY_WORKLOAD,
    Description,
    Request,
    format_value,
    read_description,
)
from splitbrain.harness.systems.described.http import (
    Observations,
    TableClient,
    fill_placeholders,
    find_named_node,
)
from splitbrain.harness.systems.described.invariant_client import InvariantClient, verify_invariant
from splitbrain.harness.systems.described.services import ServiceReplica
from splitbrain.harness.systems.readiness import check_is_running
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.worlds import Cluster, SetupError

_LOOKUP_SECONDS = 0.5
"""The timeout for asking a node about the leader. A paused node would otherwise delay every fault."""
_MAINTENANCE_SECONDS = 20.0


def create_system_from_file(file: str) -> DescribedSystem:
    """Return the adapter for a system file. Raises InvalidSystemFile."""
    description = read_description(file)
    # The harness tells an adapter's abilities from its class.
    abilities = [_WithLeader] * (description.leader is not None) + [_WithMaintenance] * bool(
        description.maintenance
    )
    system: DescribedSystem = type(DescribedSystem.__name__, (*abilities, DescribedSystem), {})(description)
    return system


class DescribedSystem(System):
    """A system that a file describes. Without a description, it has no client and promises nothing."""

    packages = ()

    def __init__(self, description: Description | None = None) -> None:
        self.description = description = description or Description()
        self.name = description.name
        self.settings = tuple(description.settings)
        self.ports = () if description.port is None or description.via else (description.port,)
        self.search_space = SearchSpace(
            settings=[
                Setting(name, values[1:]) for name, values in description.settings.items() if values[1:]
            ],
            nodes=description.hunt.nodes or [description.nodes],
            moments=description.hunt.moments,
            events=description.hunt.events,
        )
        self.command_words = (
            *(description.command or ()),
            *(word for one in description.services.values() for word in (*one.command, *one.env.values())),
            *(values[0] for values in description.settings.values() if values),
        )
        self.log_patterns = description.logs
        self._service_by_host = {host: one for one in description.services.values() for host in one.hosts}
        self.invariant = description.invariant
        self._turns = itertools.count()
        self._directory = os.path.abspath(os.path.dirname(description.file))
        self._observations = Observations()

    def promises(self, options: Options) -> Mapping[str, Promise]:
        return self.description.promises

    def find_description_error(self, options: Options) -> str | None:
        """Return what the file lacks for a run with these options, or None."""
        file, requests = self.description.file, self.description.requests
        if self.description.services and options.agent:
            return f"--agent: the services of {file} have their own commands"
        if not (self.description.command or self.description.services or options.agent or options.adopted):
            return f"{file}: it needs a `command` that starts a node, or a `compose` file"
        if self.description.via is not None and not (options.adopted or self.description.services):
            return f"{file}: http.via: it names a Compose service, so the file needs `compose`"
        if options.reads != "consistent":
            return f"--reads={options.reads}: it has no effect on {file}, which has its own requests"
        if "invariant" in self.description.promises and not self.invariant:
            return f"{file}: the workload invariant needs [operations] and [checks]"
        for workload in self.description.promises if options.client is None else ():
            if workload == "invariant":
                continue
            if workload not in REQUESTS_BY_WORKLOAD:
                known = ", ".join(REQUESTS_BY_WORKLOAD)
                return f"{file}: promises: {workload} needs a `client`; [http] serves {known}"
            if lacking := [name for name in REQUESTS_BY_WORKLOAD[workload] if name not in requests]:
                return f"{file}: the workload {workload} needs http.{lacking[0]}, or a `client`"
        return None

    def find_setup_problem(self, options: Options) -> str | None:
        commands = {f"{self.description.file}: command": options.agent or self.description.command}
        for one in self.description.services.values():
            if not one.setup and "PATH" not in one.env:  # either may provide the program
                commands[f"{one.place}.command"] = one.command
        for place, command in commands.items():
            if command and "{" not in command[0] and shutil.which(command[0]) is None:
                return f"{place}: there is no program {command[0]!r}"
        return None

    async def install(self, cluster: Cluster, options: Options, node: str) -> None:
        """Start all services in order, for the first node's call. A `setup` may need the earlier ones."""
        for service in self.description.services.values() if node == options.nodes[0] else ():
            replicas = [self._prepare_replica(cluster, options, host) for host in service.hosts]
            for replica in replicas:
                await replica.set_up()
                await replica.start()
            for replica in replicas:
                await replica.await_ready()

    def _prepare_replica(self, cluster: Cluster, options: Options, host: str) -> ServiceReplica:
        values = self._list_values(cluster, options, host)
        return ServiceReplica(cluster, host, self._service_by_host[host], values)

    def _list_values(self, cluster: Cluster, options: Options, node: str) -> Mapping[str, object]:
        """Return the values of the placeholders in a node's commands."""
        service = self._service_by_host.get(node)
        peers = service.hosts if service else options.nodes
        return {
            **{name: cluster.address(one.hosts[0]) for name, one in self.description.services.items()},
            **{name: values[0] for name, values in self.description.settings.items()},
            **(options.extra or {}),
            "node": node,
            "number": peers.index(node) + 1,
            "address": cluster.address(node),
            "port": (service and service.port) or self.description.port,
            "data": f"{cluster.get_home_directory(node)}/data",
            "nodes": ",".join(peers),
            "addresses": ",".join(map(cluster.address, peers)),
            "first": cluster.address(peers[0]),
            "here": self._directory,
        }

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        if self.description.services:
            await self._prepare_replica(cluster, options, node).start()
            return
        values = self._list_values(cluster, options, node)
        command = options.agent or self.description.command or ()
        try:
            argv = [fill_placeholders(word, values) for word in command]
        except KeyError as error:
            raise SetupError(f"--agent: there is no placeholder {{{error.args[0]}}}") from error
        await cluster.start(node, argv, {})

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        async def explain_not_ready(node: str) -> str:
            for port in self.ports:
                (await open_stream(cluster, node, port))[1].close()
            return ""

        def open_client() -> InvariantClient:
            for node in options.nodes if self.description.services else ():
                check_is_running(cluster, node)  # a check would wait in vain for a dead worker
            return self.open_invariant_client(cluster, options.client_nodes[0])

        await await_nodes(cluster, timeout, explain_not_ready, nodes=options.client_nodes)
        if self.description.requests or options.client:
            self._observations = Observations()
            await round_trip.verify_client(self, cluster, options, timeout, self.description.credentials)
        if self.invariant:
            await verify_invariant(self.invariant, open_client, timeout)

    def open_invariant_client(self, cluster: Cluster, node: str) -> InvariantClient:
        return InvariantClient(self.description, cluster, self._open_table_client(cluster, node))

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        if node not in options.client_nodes:  # a scripted test may ask for the client of any node
            node = options.client_nodes[0]
        if options.client:
            return await client_program.open_client(options.client, cluster, node)
        if not self.description.requests:
            raise SetupError(f"{self.name} has no client: give it a system file with [http] or `client`")
        return self._open_table_client(cluster, node)

    def _open_table_client(self, cluster: Cluster, node: str) -> TableClient:
        return TableClient(self.description, cluster, node, self._turns, self._observations)

    def get_grace_seconds(self, node: str) -> float:
        """Return how long the node may take to exit after SIGTERM."""
        service = self._service_by_host.get(node)
        return service.grace_seconds if service else self.description.grace_seconds

    def get_fault_duration_seconds(self, options: Options) -> float:
        return self.description.failover_seconds

    def get_max_recovery_seconds(self, options: Options) -> float:
        return self.description.recovery_seconds


class _WithLeader(DescribedSystem):
    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the leader that most nodes name, or None if there is a tie."""
        assert self.description.leader is not None
        fetch = partial(self._fetch_leader_from, cluster, request=self.description.leader)
        votes = Counter(filter(None, (await query_nodes(options.nodes, fetch)).values())).most_common(2)
        return votes[0][0] if votes and (len(votes) == 1 or votes[0][1] > votes[1][1]) else None

    async def _fetch_leader_from(self, cluster: Cluster, node: str, request: Request) -> str | None:
        async with use_client(self._open_table_client(cluster, node), _LOOKUP_SECONDS) as client:
            value = await client.fetch_value(request)
        if request.equals is not None:
            return node if value == request.equals else None
        return node if value is True else find_named_node(cluster, format_value(value))

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        await super().await_ready(cluster, options, timeout)
        request = self.description.leader
        assert request is not None
        with suppress(TimeoutError):
            async with asyncio.timeout(self.description.recovery_seconds):
                while await self.fetch_leader_node(cluster, options) is None:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
                return
        client = self._open_table_client(cluster, options.nodes[0])
        try:
            async with asyncio.timeout(_LOOKUP_SECONDS):
                value = request.credentials.hide(format_value(await client.fetch_value(request)))
                seen = f"{options.nodes[0]} answers {value[:200]}"
        except (Refused, Indeterminate, TimeoutError) as error:
            seen = str(error) or f"{options.nodes[0]} does not answer"
        finally:
            await client.close()
        raise SetupError(
            f"{request.place} finds no leader; `value` must be a node's name or address, or match "
            f"`equals` on one node ({seen})"
        )


class _WithMaintenance(DescribedSystem):
    @property
    def operations(self) -> Sequence[str]:
        return tuple(self.description.maintenance)

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        async with use_client(self._open_table_client(cluster, node), _MAINTENANCE_SECONDS) as client:
            await client.send(self.description.maintenance[operation])
