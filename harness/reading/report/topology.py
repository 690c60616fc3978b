"""Groups a run's nodes by datacenter, and describes the cluster in words."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.support.terminal import pluralize


@dataclass(frozen=True, slots=True)
class Topology:
    """The datacenters of a run. Each has its own leader and its own gossip pool."""

    datacenters: Mapping[str, Sequence[str]]
    """The nodes of each datacenter. The only datacenter of a run has the name ""."""
    client_agents: frozenset[str] = frozenset()
    """The nodes that are not servers."""
    spares: Sequence[str] = ()
    """The nodes that were no members at first."""

    @classmethod
    def from_run(cls, run: StoredRun) -> Topology:
        if run.test is None or not run.nodes:
            return cls({"": run.nodes})
        options = run.test.build_system_options(run.nodes)
        datacenters: dict[str, list[str]] = {}
        for node in run.nodes:
            name = options.get_datacenter_of(node) if options.datacenters > 1 else ""
            datacenters.setdefault(name, []).append(node)
        if spares := run.nodes[len(run.test.nodes) :]:  # all nodes of such a run are servers
            return cls(datacenters, spares=spares)
        if not run.leadership.has_client_agents:
            return cls(datacenters)
        agents = (node for nodes in datacenters.values() for node in nodes[options.servers :])
        return cls(datacenters, frozenset(agents))

    def find_datacenter(self, node: str) -> str:
        """Return the name of the node's datacenter, or "" for a host that is no node."""
        return next((name for name, nodes in self.datacenters.items() if node in nodes), "")

    def label(self, node: str) -> str:
        """Return the node's name, after that of its datacenter if there are several."""
        return f"{self.find_datacenter(node)} {node}".lstrip()

    def describe(self) -> str:
        """Return a phrase such as "3 servers (n1 n2 n3) and 2 client agents (n4 n5)"."""
        if self.spares:
            first = [node for node in self.datacenters[""] if node not in self.spares]
            spares = f"{pluralize(len(self.spares), 'spare node')} ({_abbreviate(self.spares)})"
            return f"{self._describe_nodes(first)} and {spares}"
        if len(self.datacenters) == 1:
            return self._describe_nodes(*self.datacenters.values())
        each = (f"{name} with {self._describe_nodes(nodes)}" for name, nodes in self.datacenters.items())
        return f"{len(self.datacenters)} datacenters: {'; '.join(each)}"

    def _describe_nodes(self, nodes: Sequence[str]) -> str:
        agents = [node for node in nodes if node in self.client_agents]
        servers = [node for node in nodes if node not in self.client_agents]
        groups = {"server": servers, "client agent": agents} if agents else {"node": servers}
        return join_words(
            [f"{pluralize(len(group), noun)} ({_abbreviate(group)})" for noun, group in groups.items()]
        )


def _abbreviate(nodes: Sequence[str]) -> str:
    return " ".join(nodes) if len(nodes) <= 9 else f"{nodes[0]} … {nodes[-1]}"
