"""The part of a system file's adapter that starts its services."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping, Sequence

from splitbrain.harness.records.options import is_setting
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described.addresses import explain_given_addresses
from splitbrain.harness.systems.described.base import DescribedPart
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.launcher import Launcher
from splitbrain.harness.systems.described.preset import describe_missing_program
from splitbrain.harness.systems.described.replica import Replica
from splitbrain.harness.systems.unsettled import Unsettled
from splitbrain.harness.worlds import Cluster


class WithServices(DescribedPart):
    def __init__(self, description: Description) -> None:
        super().__init__(description)
        self.settings = tuple(description.settings)
        self.ports = () if description.port is None or description.via else (description.port,)
        self.command_words = (
            *(word for one in description.start_order for word in one.words),
            *(values[0] for values in description.settings.values() if values),
        )
        self._launcher: Launcher | None = None

    def find_deployment_error(self, options: Options) -> str | None:
        """Return what the file's services lack for a run with these options, or None."""
        file, first = self.description.file, self.description.start_order[0]
        if self.description.services and options.agent:
            return f"--agent: the services of {file} have their own commands"
        if not (self.description.command or self.description.services or options.agent or options.adopted):
            return f"{file}: it needs a `command` that starts a node, or a `compose` file"
        if self.description.via is not None and not (options.adopted or self.description.services):
            return f"{file}: http.via: it names a Compose service, so the file needs `compose`"
        if first.first_command and (options.agent or not all(map(is_setting, options.upgrade_to))):
            option = "--agent" if options.agent else "--upgrade-to"
            return f"{option}: it cannot replace both commands of {file}; make the program a setting"
        for key in ("first_command", "prepare", "restart", "env", "user") if options.adopted else ():
            if getattr(first, key):
                return f"{file}: {first.format_key(key)}: it has no effect on nodes that another tool starts"
        return None

    def find_setup_problem(self, options: Options) -> str | None:
        for one in self.description.start_order:
            here = os.path.dirname(self.description.file)
            if one.preset and (missing := describe_missing_program(one, here)):
                return f"{self.description.file}: {one.format_key('preset')}: {missing}"
            commands = {"command": options.agent or one.command, "first_command": one.first_command}
            # Either key may provide the program.
            for key, command in commands.items() if not one.prepare and "PATH" not in one.env else ():
                if command and "{" not in command[0] and shutil.which(command[0]) is None:
                    return (
                        f"{self.description.file}: {one.format_key(key)}: there is no program {command[0]!r}"
                    )
        return None

    def explain_fixed_address(self, options: Options, node: str) -> str | None:
        return explain_given_addresses(self.description, options).get(node)

    def _get_launcher(self, cluster: Cluster, options: Options) -> Launcher:
        if self._launcher is None or self._launcher.cluster is not cluster:
            here = os.path.abspath(os.path.dirname(self.description.file))
            self._launcher = Launcher(
                cluster, self.get_context(cluster, options), self.description, options, here
            )
        return self._launcher

    def find_replica(self, cluster: Cluster, options: Options, node: str) -> Replica | None:
        return self._get_launcher(cluster, options).replicas.get(node)

    def _list_values(self, cluster: Cluster, options: Options, node: str) -> Mapping[str, object]:
        return self._get_launcher(cluster, options).list_values(options, node)

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        """Start the node again. Of the simultaneous first calls, one starts all services in their order."""
        launcher = self._get_launcher(cluster, options)
        if not launcher.has_begun:
            await launcher.start_all()
        elif not launcher.is_starting:
            launcher.replicas[node].options = options
            await launcher.replicas[node].start()

    async def restart_services(self, cluster: Cluster, options: Options) -> None:
        """Start all services in their order, on the files that they had. Raises SetupError."""
        await self._get_launcher(cluster, options).start_all(is_restart=True)

    async def rejoin(
        self,
        cluster: Cluster,
        options: Options,
        node: str,
        saved: Mapping[str, object],
        arguments: Sequence[str] = (),
    ) -> None:
        """Start a wiped node as a new member: perform `prepare` again, and use `command`. Raises SetupError.

        From now on, its commands get the values in `saved` and the further `arguments`, and its `{first}` is
        another replica. If this fails, the next `start` completes it.
        """
        self._get_launcher(cluster, options).replicas[node].reset(saved, arguments)
        await self.start(cluster, options, node)

    def list_peers(self, options: Options, node: str) -> Sequence[str]:
        """Return the replicas of the node's service, with the node itself."""
        tables = (one.hosts for one in self.description.start_order if node in one.hosts)
        return next(tables, options.nodes)

    def list_third_party_nodes(self, options: Options) -> Sequence[str]:
        """Return the replicas of the services that have `third_party`."""
        return [
            host
            for one in self.description.start_order
            if one.is_third_party
            for host in (one.hosts or options.list_replicas(one.name) if one.name else options.nodes)
        ]

    def find_contact(self, cluster: Cluster, options: Options, node: str) -> str:
        """Return the first other replica of the node's service that runs, or else the first other one."""
        return self._get_launcher(cluster, options).find_contact(node)

    def get_grace_seconds(self, node: str) -> float:
        """Return how long the node may take to exit after its stop signal."""
        tables = (one.grace_seconds for one in self.description.start_order if node in one.hosts)
        return next(tables, self.description.grace_seconds)

    async def await_services(self, cluster: Cluster, options: Options, timeout: float) -> None:
        """Wait until all services are ready, and those that get the requests listen. Raises SetupError."""
        await self._get_launcher(cluster, options).await_all(timeout)

    async def try_await_replica(self, cluster: Cluster, options: Options, host: str, seconds: float) -> bool:
        """Return whether a replica is ready within `seconds`, without an exit. Raises SetupError."""
        replica = self._get_launcher(cluster, options).replicas.get(host)
        return await replica.try_await_ready(seconds) if replica else cluster.is_process_running(host)

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        for host, replica in self._get_launcher(cluster, options).replicas.items():
            if replica.unfinished and cluster.is_process_running(host):
                return Unsettled(f"has not finished its start: {replica.unfinished}", host)
        return await super().has_finished_recovering(cluster, options)
