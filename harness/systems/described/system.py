"""The adapter that a system file describes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described.actions import Request
from splitbrain.harness.systems.described.base import DescribedPart
from splitbrain.harness.systems.described.clients import WithClients
from splitbrain.harness.systems.described.declarations import WithGuarantees
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.leader import WithLeader
from splitbrain.harness.systems.described.members import WithMembership
from splitbrain.harness.systems.described.performer import list_hosts
from splitbrain.harness.systems.described.responses import MISSING
from splitbrain.harness.systems.described.services import WithServices
from splitbrain.harness.systems.described.setup import repeat_until_done
from splitbrain.harness.systems.described.templates import format_value
from splitbrain.harness.systems.described.unused import describe_untried_actions
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.waiting import warn_in_setup
from splitbrain.harness.worlds import Cluster

_VERSION_SECONDS = 20.0
_VERSION_LENGTH_MAX = 120
_MAINTENANCE_SECONDS = 20.0


def create_system_from_file(file: str) -> DescribedSystem:
    """Return the adapter for a system file. Raises InvalidSystemFile."""
    description = read_description(file)
    # The harness tells an adapter's abilities from its class.
    parts = {
        WithLeader: description.leader,
        WithMembership: description.membership,
        _WithMaintenance: description.maintenance,
    }
    abilities = [part for part, given in parts.items() if given]
    system: DescribedSystem = type(DescribedSystem.__name__, (*abilities, DescribedSystem), {})(description)
    return system


class DescribedSystem(WithServices, WithClients, WithGuarantees):
    """A system that a file describes. Without a description, it has no client and promises nothing."""

    packages = ()

    def __init__(self, description: Description | None = None) -> None:
        super().__init__(description := description or Description())
        self.name = description.name
        sizes = [description.nodes] if description.nodes else SearchSpace().nodes
        self.search_space = SearchSpace(
            settings=[
                Setting(name, values[1:]) for name, values in description.settings.items() if values[1:]
            ],
            nodes=description.hunt.nodes or sizes,
            moments=description.hunt.moments,
            events=description.hunt.events,
        )
        self.log_patterns = description.logs
        self.failing_findings, self.ignored_findings = description.findings
        self._version = ""

    def find_description_error(self, options: Options) -> str | None:
        """Return what the file lacks for a run with these options, or None."""
        return self.find_deployment_error(options) or self.find_traffic_error(options)

    async def await_ready(self, cluster: Cluster, options: Options, timeout: float) -> None:
        await self.await_services(cluster, options, timeout)
        await self.verify_clients(cluster, options, timeout)
        if isinstance(self, WithLeader):
            await self.await_leader(cluster, options)
        if isinstance(self, WithMembership):
            await self.await_members(cluster, options, timeout)
        if actions := self.description.version:
            attempt = partial(self._read_version, cluster, options)
            await repeat_until_done(actions[-1].place, attempt, _VERSION_SECONDS, _VERSION_SECONDS / 4)

    def describe_untried_actions(self, cluster: Cluster, options: Options) -> list[str]:
        """Return sentences that name the actions which this run has not begun, and how to try them."""
        return describe_untried_actions(self.description, self.get_context(cluster, options).tried)

    def get_saved_values(self, cluster: Cluster, options: Options) -> dict[str, Any]:
        """Return what the actions have saved, without the values of environment variables."""
        saved = self.get_context(cluster, options).saved
        return {name: one for name, one in saved.items() if name not in self.description.variables}

    def export_state(self, cluster: Cluster, options: Options) -> dict[str, Any]:
        """Return what the set-up has learned, without the values of environment variables."""
        replicas = self._get_launcher(cluster, options).replicas
        state = {
            "saved": self.get_saved_values(cluster, options),
            "replicas": {host: {**one.get_saved_values()} for host, one in replicas.items()},
            "startup_seconds": self._startup_seconds,
            "doubts": self.get_context(cluster, options).doubts.export_state(),
        }
        return {**state, "secrets": [one for one in self.description.credentials.texts if one in str(state)]}

    def import_state(self, cluster: Cluster, options: Options, state: Mapping[str, Any]) -> None:
        """Take the result of `export_state` in place of a set-up, for a cluster that has that run's files."""
        context, launcher = self.get_context(cluster, options), self._get_launcher(cluster, options)
        self.description.credentials.add(state.get("secrets", ()), is_secret=True)
        context.saved.update(state["saved"])
        if "doubts" in state:
            context.doubts.import_state(state["doubts"])
        context.is_set_up = launcher.has_begun = True
        for host, replica in launcher.replicas.items():
            replica.resume(state["replicas"].get(host, {}))
        self.allow_for_startup(state["startup_seconds"])

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        return self._version

    async def _read_version(self, cluster: Cluster, options: Options) -> None:
        async with use_client(self.open_performer(cluster, options), _VERSION_SECONDS) as performer:
            reply = await performer.require(self.description.version, options.client_nodes[0])
        # As JSON, 3.10 would be 3.1. Some programs print their version as an error.
        text = reply.read_whole_body() or reply.response.errors.decode(errors="replace")
        if reply.action.value is not None:
            text = "" if (value := reply.extract_value()) in (MISSING, None) else format_value(value)
        if not text.strip():
            warn_in_setup(f"{reply.action.place}: its result is empty, so reports name no version")
            return
        self._version = reply.credentials.hide(text).strip().splitlines()[0][:_VERSION_LENGTH_MAX]


class _WithMaintenance(DescribedPart):
    @property
    def operations(self) -> Sequence[str]:
        return tuple(self.description.maintenance)

    def list_maintenance_nodes(self, cluster: Cluster, operation: str, drawn: Sequence[str]) -> list[str]:
        services = [action.service for action in self.description.maintenance[operation]]
        if not drawn or None in services:
            return [*drawn]
        replicas = [host for host in list_hosts(cluster, services[-1]) if host in cluster.nodes]
        running = [*filter(cluster.is_process_running, replicas)]
        # A spared service is no node, so a drawn one stands for it.
        return [node for node in drawn if node in running] or [(running or replicas or drawn)[0]]

    async def perform_maintenance_operation(
        self, cluster: Cluster, options: Options, node: str, operation: str
    ) -> None:
        async with use_client(self.open_performer(cluster, options)) as performer:
            actions = self.description.maintenance[operation]
            reply = await performer.require(actions, node, timeout=_MAINTENANCE_SECONDS)
        if isinstance(reply.action, Request):  # a program's log may have any words
            performer.context.doubts.check_success(reply)
