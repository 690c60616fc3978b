"""Starts the services and jobs of a system file in their order.

Rules
-----
1. A service starts when the one before it is ready, and a job when all before it are.
2. Replicas start one at a time, because many programs initialize shared state without a lock. If one does not
   become ready soon, it probably waits for a quorum, and the others start at once.
3. No order prevents a race that begins when the quorum forms. So a replica without a restart policy gets a
   few more starts while its peers are starting. `harness.run.exits` reports each as a note.
4. Commands run in `{data}`, so that disk faults reach the files that a program keeps by relative paths.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace

from splitbrain.harness.systems import Options, await_nodes
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.performer import ActionContext, list_hosts
from splitbrain.harness.systems.described.replica import START_SECONDS, Replica
from splitbrain.harness.systems.described.service import Service
from splitbrain.harness.systems.waiting import warn_in_setup
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.harness.worlds.cluster import ClusterWithShortHomes, ClusterWithWorkingDirectories
from splitbrain.harness.worlds.services import (
    ClusterWithStopSignals,
    RestartPolicy,
    SupervisingCluster,
    Supervision,
    close_dependencies,
    find_named_services,
)

_HEAD_START_SECONDS = 3.0
_FOUNDER_SECONDS = 15.0
"""The head start of a replica with `first_command`, which rarely needs a quorum."""
_SHARED_PORT_SECONDS = 30.0
"""How long the file's `port` delays the next service. The port may open only after that one has started."""
_START_RETRIES = 3


def find_direct_dependencies(description: Description) -> dict[str, set[str]]:
    """Return for each service the earlier ones, and those that its commands or variables name."""
    servers = [one for one in description.start_order if not one.is_job]
    names = {host.lower(): one.name for one in servers for host in (one.name, *one.hosts)}
    return {
        service.name: {one.name for one in servers[:number]} | find_named_services(service.words, names)
        for number, service in enumerate(servers)
    }


class Launcher:
    """The replicas of one run."""

    def __init__(
        self, cluster: Cluster, context: ActionContext, description: Description, options: Options, here: str
    ) -> None:
        self.cluster = cluster
        self.has_begun = False
        self.is_starting = False
        self._description = description
        self._options = options
        self._here = here
        self._short_homes = cluster if isinstance(cluster, ClusterWithShortHomes) else None
        if isinstance(cluster, ClusterWithWorkingDirectories) and not options.adopted:
            cluster.start_processes_on_disks()
        self._context = context
        self._nodes = options.nodes
        """The present members."""
        self._ready: set[str] = set()
        self.replicas: dict[str, Replica] = {}
        listening = options.client_nodes if description.via is None else ()
        if description.via is not None and not options.adopted:
            listening = options.roles.services.get(description.via, (description.via,))
        for service in description.start_order:
            for number, host in enumerate(self._list_hosts(service)):
                own = service
                if host in self.replicas:  # a container, for which the top level has the defaults
                    top = self.replicas[host].service
                    own = replace(
                        own, ready=own.ready or top.ready, after_start=own.after_start or top.after_start
                    )
                self.replicas[host] = Replica(
                    *(cluster, context, description, own, host, options, self.list_values),
                    is_first=not number,
                    shared_port=description.port if host in listening else None,
                )
            self._set_stop_signal(service)
        self._dependencies = close_dependencies(find_direct_dependencies(description))

    def follow_members(self, options: Options) -> None:
        """Let the placeholders name the nodes of these options, and give each new one its replica."""
        self._nodes = options.nodes
        first = self.replicas[self._options.nodes[0]]
        for host in options.nodes:
            if host not in self.replicas:
                self.replicas[host] = replica = Replica(
                    *(self.cluster, self._context, self._description, first.service),
                    *(host, options, self.list_values),
                    is_first=False,
                    shared_port=self._description.port,
                )
                self._supervise(replica, 0)
                replica.follow_starts()

    def _list_hosts(self, service: Service) -> Sequence[str]:
        if service.name:
            return service.hosts or self._options.roles.services.get(service.name, ())
        return self._options.client_nodes if self._options.adopted else self._options.nodes

    def _set_stop_signal(self, service: Service) -> None:
        if service.stop_signal is None:
            return
        if isinstance(self.cluster, ClusterWithStopSignals):
            for host in self._list_hosts(service) if service.name else self.cluster.nodes:
                self.cluster.set_stop_signal(host, service.stop_signal)
        else:
            key = f"{self._description.file}: {service.format_key('stop_signal')}"
            warn_in_setup(f"{key}: it is ignored, because this world cannot choose the signal")

    # --- Placeholders

    def list_peers(self, host: str) -> Sequence[str]:
        """Return the replicas of the host's service, with the host itself."""
        if host in self.replicas and (hosts := self.replicas[host].service.hosts):
            return hosts
        if host in self._nodes:
            return self._nodes
        if host in self._options.nodes + self._options.spares:
            return [node for node in self.cluster.nodes if node in self._nodes or node == host]
        return next((hosts for hosts in self._options.roles.services.values() if host in hosts), (host,))

    def find_contact(self, host: str) -> str:
        """Return the first of the host's peers that runs, or else the first. A single replica is its own."""
        others = [one for one in self.list_peers(host) if one != host] or [host]
        return next(filter(self.cluster.is_process_running, others), others[0])

    def list_values(self, options: Options, host: str) -> Mapping[str, object]:
        """Return the values of a host's placeholders, without the addresses that are not known."""
        description = self._description
        replica, peers = self.replicas.get(host), self.list_peers(host)
        first = self.find_contact(host) if replica and replica.has_rejoined else peers[0]
        named = {one.name: self._list_hosts(one)[:1] for one in description.start_order if one.name}
        values: dict[str, object] = {
            **self._find_addresses(named),
            **{name: choices[0] for name, choices in description.settings.items()},
            **(options.extra or {}),
            **self._find_addresses({"address": [host], "addresses": peers, "first": [first]}),
            "node": host,
            "number": (self.cluster.nodes if self._options.spares else peers).index(host) + 1,
            "port": (replica and replica.service.port) or description.port,
            "nodes": ",".join(peers),
            "here": self._here,
        }
        with suppress(SetupError, KeyError):
            values["data"] = self._get_data_directory(host)
            values |= {f"data:{peer}": self._get_data_directory(peer) for peer in peers}
        return values

    def _get_data_directory(self, host: str) -> str:
        if self._short_homes is not None:
            return f"{self._short_homes.get_short_home_directory(host)}/data"
        return f"{self.cluster.get_home_directory(host)}/data"

    def _find_addresses(self, hosts_by_name: Mapping[str, Sequence[str]]) -> dict[str, str]:
        found = {}
        for name, hosts in hosts_by_name.items():
            with suppress(SetupError, KeyError):
                found[name] = ",".join(map(self.cluster.address, hosts))
        return found

    # --- The first start

    async def start_all(self, *, is_restart: bool = False) -> None:
        """Start the services, and run the jobs. The last service may not be ready yet. Raises SetupError."""
        self.has_begun = self.is_starting = True
        started: list[Replica] = []
        is_patient = True
        order = self._description.start_order
        for service in order:
            replicas = [self.replicas[host] for host in self._list_hosts(service)]
            if service.is_job:
                with self._tolerate_exits(started, is_restart):
                    await self._await_ready(started, START_SECONDS)
                await replicas[0].prepare()
                continue
            await self._start_in_turn(replicas, is_restart)
            started += replicas
            if service is order[-1]:
                break
            with self._tolerate_exits(replicas, is_restart):
                await self._await_own_signs(replicas)
            earlier = {one.service.name for one in started}
            if is_patient and not service.port and self._dependencies[service.name] <= earlier:
                waits = (one.try_await_ready(_SHARED_PORT_SECONDS) for one in replicas if one.has_port)
                is_patient = all(await asyncio.gather(*waits))
        self.is_starting = False

    def _tolerate_exits(self, replicas: Sequence[Replica], is_restart: bool) -> AbstractContextManager[None]:
        """Let a restart go on if a caller exits. The run decides whether it has only started too early."""
        has_caller = any(self._dependencies[one.service.name] for one in replicas)
        return suppress(SetupError) if is_restart and has_caller else nullcontext()

    async def _start_in_turn(self, replicas: Sequence[Replica], is_restart: bool) -> None:
        loop, service = asyncio.get_running_loop(), replicas[0].service
        patience, is_patient = (
            _FOUNDER_SECONDS if service.first_command else _HEAD_START_SECONDS,
            not is_restart,
        )
        may_retry = len(replicas) > 1 and service.restart is None and not is_restart
        for replica in replicas:
            self._supervise(replica, _START_RETRIES * may_retry)
            replica.follow_starts()
            await replica.start()
            if is_patient and replica is not replicas[-1]:
                began = loop.time()
                is_patient = await replica.try_await_ready(patience)
                patience = max(patience, 2 * (loop.time() - began))

    async def _await_own_signs(self, replicas: Sequence[Replica]) -> None:
        """Wait for the service's own `port`, `after_start` and `ready`."""

        async def explain(host: str) -> str:
            return await self.replicas[host].explain_not_ready(needs_shared_port=False)

        await await_nodes(self.cluster, START_SECONDS, explain, nodes=[one.host for one in replicas])
        self._ready.update(one.host for one in replicas if one.service.port or not one.has_port)

    async def _await_ready(self, replicas: Sequence[Replica], timeout: float) -> None:
        if hosts := [one.host for one in replicas if one.host not in self._ready]:
            await await_nodes(
                self.cluster, timeout, lambda host: self.replicas[host].explain_not_ready(), nodes=hosts
            )
            self._ready.update(hosts)

    async def await_all(self, timeout: float) -> None:
        """Wait until all services are ready. From then on, only a policy restarts one. Raises SetupError."""
        replicas = [one for one in self.replicas.values() if not one.service.is_job]
        if self._options.adopted:
            running = {*list_hosts(self.cluster), *self._options.client_nodes}
            replicas = [one for one in replicas if one.host in running]
            for replica in () if self.has_begun else replicas:
                replica.follow_starts()
            self.has_begun = True
        await self._await_ready(replicas, timeout)
        self._ready.clear()
        for replica in () if self._options.adopted else replicas:
            self._supervise(replica, 0)

    def _supervise(self, replica: Replica, start_retries: int) -> None:
        service, file = replica.service, self._description.file
        if not isinstance(self.cluster, SupervisingCluster):
            if service.restart not in (None, RestartPolicy()):
                raise SetupError(f"{file}: {service.format_key('restart')}: this world restarts no processes")
            return
        needed = {service.name, *self._dependencies[service.name]}
        supervision = Supervision(
            service.restart or RestartPolicy(),
            frozenset(host for host, one in self.replicas.items() if one.service.name in needed)
            - {replica.host},
            f'set {service.format_key("restart")} = "on-failure" in {file}',
            f"rename {service.format_key('command')} to `prepare`" if service.name else "",
            start_retries,
        )
        self.cluster.supervise(replica.host, supervision, replica.start)
