"""The part of a system file's adapter that opens clients."""

from __future__ import annotations

import itertools
import os
from collections.abc import Sequence
from functools import partial
from typing import Any

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described import round_trip
from splitbrain.harness.systems.described.actions import Call
from splitbrain.harness.systems.described.base import DescribedPart
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.http import TableClient
from splitbrain.harness.systems.described.invariant import READ_ONLY_REMEDY
from splitbrain.harness.systems.described.invariant_client import InvariantClient, verify_invariant
from splitbrain.harness.systems.described.load import Counts, Load
from splitbrain.harness.systems.described.objects import DEFAULT_REQUESTS
from splitbrain.harness.systems.described.setup import run_setup
from splitbrain.harness.systems.readiness import check_is_running
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.workload_profile import WorkloadProfile, find_profile, iter_profiles
from splitbrain.harness.worlds import Cluster, SetupError

_COUNT_SECONDS = 10.0


class WithClients(DescribedPart):
    """Performs the `setup`, and opens the clients of workloads."""

    def __init__(self, description: Description) -> None:
        super().__init__(description)
        self.invariant = description.invariant
        self.lifecycle_requests = description.lifecycle_requests or DEFAULT_REQUESTS
        self._turns = itertools.count()
        self._load: tuple[Cluster, Load] | None = None
        self._calls = [one for one in description.actions if isinstance(one, Call)]
        self.called_functions = tuple(dict.fromkeys(one.function for one in self._calls))
        self._program_methods: set[str] = set()
        """The client methods that the program performs in place of a row of `[http]`."""

    def uses_client_program(self, profile: WorkloadProfile) -> bool:
        """Return whether a workload's operations may reach the client program. Open a client first."""
        if profile.drives_application and self.invariant:
            roles = [
                *self.invariant.submissions.values(),
                *(check.actions for check in self.invariant.checks.values()),
            ]
        else:
            optional = ("cas", "create", "delete") if "cas" in profile.functions else ()
            methods = {*profile.requests, *optional}
            if not profile.requests or methods & self._program_methods:
                return True
            roles = [self.description.requests.get(name, ()) for name in methods]
        return any(isinstance(action, Call) for actions in roles for action in actions)

    def find_traffic_error(self, options: Options) -> str | None:
        """Return what the file's clients lack for a run with these options, or None."""
        file, requests = self.description.file, self.description.requests
        if options.reads != "consistent":
            return f"--reads={options.reads}: it has no effect on {file}, which has its own requests"
        if self._calls and not options.client:
            return f'{self._calls[0].place}: a `call` needs a program, as in client = "python3 client.py"'
        for workload in self.description.promises:
            profile = find_profile(workload)
            if profile.drives_application and not self.invariant:
                return f"{file}: the workload {workload} needs [operations] and [checks]"
            if profile.drives_application or options.client is not None:
                continue
            # A workload that declares nothing reports a missing request when it opens its client.
            if profile.functions and not profile.requests:
                known = ", ".join(name for name, other in iter_profiles() if other.requests)
                return f"{file}: promises: {workload} needs a `client`; [http] serves {known}"
            if lacking := [name for name in profile.requests if name not in requests]:
                remedy = "; for tests that use their own library, leave `promises` out" * (not requests)
                if [*requests] == ["read"]:
                    remedy = f"; {READ_ONLY_REMEDY}"
                return f"{file}: the workload {workload} needs http.{lacking[0]}, or a `client`{remedy}"
        return None

    async def run_setup(self, cluster: Cluster, options: Options, timeout: float) -> None:
        """Perform the top-level `setup`, unless this run has done so. Raises SetupError."""
        context, description = self.get_context(cluster, options), self.description
        if not context.is_set_up:
            check_nodes, nodes = partial(self._check_nodes, cluster, options), options.client_nodes
            async with use_client(self.open_performer(cluster, options)) as performer:
                await run_setup(performer, description.setup, nodes, timeout, description.via, check_nodes)
            context.is_set_up = True

    def _check_nodes(self, cluster: Cluster, options: Options) -> None:
        for node in options.nodes if self.description.services else ():
            check_is_running(cluster, node)  # a check would wait in vain for a dead worker

    async def verify_clients(self, cluster: Cluster, options: Options, timeout: float) -> None:
        """Perform the `setup`, and try what the clients will send. Raises SetupError."""

        def open_client() -> InvariantClient:
            self._check_nodes(cluster, options)
            return self.open_invariant_client(cluster, options.client_nodes[0])

        await self.run_setup(cluster, options, timeout)
        if self.description.requests or options.client:
            # An application's own function may be called `add` or `delete` too, with other arguments.
            needed = (name for one in self.description.promises for name in find_profile(one).requests)
            own = {*self.called_functions}.difference(self.description.requests, needed)
            await round_trip.verify_client(self, cluster, options, timeout, self.description.credentials, own)
        if self.invariant:
            replicas = {name: check.list_replicas(options) for name, check in self.invariant.checks.items()}
            await verify_invariant(self.invariant, open_client, timeout, replicas)

    def open_invariant_client(self, cluster: Cluster, node: str) -> InvariantClient:
        """Return a client for the operations and checks. The system must be ready."""
        performer = self.open_performer(cluster, self.get_options(cluster))
        table = TableClient(self.description, performer, node, self._turns)
        return InvariantClient(self.description, table, self._get_load(cluster))

    def _get_load(self, cluster: Cluster) -> Load | None:
        """Return the run's only `load`, if the file has one."""
        if not (self.invariant and self.invariant.load):
            return None
        if self._load is None or self._load[0] is not cluster:
            options = self.get_options(cluster)
            node, performer = options.client_nodes[0], self.open_performer(cluster, options)

            async def count() -> Counts:
                async with use_client(self.open_invariant_client(cluster, node), _COUNT_SECONDS) as client:
                    return await client.read_counts()

            directory = os.path.dirname(self.description.file)
            self._load = cluster, Load(self.invariant.load, performer, node, directory, count)
        return self._load[1]

    def list_nodes_with_copies(self, options: Options) -> Sequence[str]:
        """Return the replicas of the service that `read_local` names, or else all nodes but the proxy."""
        actions = self.description.requests.get("read_local")
        if actions and (service := actions[-1].service):
            return options.list_replicas(service)
        proxies = options.list_replicas(self.description.via or "")
        return [node for node in options.nodes if node not in proxies]

    async def open_key_value_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        if node not in options.client_nodes:  # a scripted test may ask for the client of any node
            node = options.client_nodes[0]
        return await self.open_node_client(cluster, options, node)

    async def open_node_client(self, cluster: Cluster, options: Options, node: str) -> Any:
        """Return a client with the rows of `[http]`, and with the functions of the client program."""
        rows = self.description.requests
        if not (rows or options.client):
            raise SetupError(f"{self.name} has no client: give it a system file with [http] or `client`")
        table = TableClient(self.description, self.open_performer(cluster, options), node, self._turns)
        if options.client:
            program = await client_program.open_client(options.client, cluster, node)
            offered = [name for name in client_program.list_functions() if hasattr(program, name)]
            # A program that has its own function for a row replaces the whole table.
            if not rows or rows.keys() & ({*offered} - {*self.called_functions}):
                self._program_methods = {*offered}
                return program
            self._program_methods = {*offered} - rows.keys()
            table.add_functions(program, sorted(self._program_methods))
        return table
