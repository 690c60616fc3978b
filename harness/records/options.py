"""The options of a run that an adapter receives."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import permutations
from typing import TYPE_CHECKING, Literal

from splitbrain.harness.faults.shape import Link, Shape
from splitbrain.harness.records.availability import AvailabilityPromise

if TYPE_CHECKING:  # clients import this module on hosts that have only the standard library
    pass

Reads = Literal["consistent", "default", "stale"]

SPEED_MAX = 50
"""The largest speed factor. A host's uptime, times the factor, must fit into 63 bits of nanoseconds."""


@dataclass(frozen=True, slots=True)
class Roles:
    """The roles of an application's services. By default, the nodes are equal, and all get requests."""

    services: Mapping[str, tuple[str, ...]] = field(default_factory=dict, hash=False)
    """The names of each service's replicas. Those that are not nodes get no faults."""
    requests_to: tuple[str, ...] = ()
    """The replicas that get the requests, if not all nodes do."""
    has_majority: bool = True
    """Whether the nodes are alike, so that a majority of them may serve without the rest."""
    survives: Mapping[str, tuple[str, ...]] = field(default_factory=dict, hash=False)
    """The kinds of fault that each node is built for (`SurvivesSomeFaults`). Other nodes survive all."""
    has_replicas: bool = True
    """False if no two nodes, apart from a proxy, run the same program. No majority of them must serve then,
    although a plan may aim at one."""
    unconnected: tuple[str, ...] = ()
    """The replicas of the services that name no other service, and that nothing else in their file names."""
    available: AvailabilityPromise | None = None
    """The nodes without which the system promises to serve (`StaysAvailable`)."""
    failover_seconds: float | None = None
    """The value of `failover`, if a system file sets it."""
    fixed_addresses: tuple[str, ...] = ()
    """The replicas whose addresses their Compose file sets, or that are on a network of the user's."""


def map_services(nodes: Sequence[str], roles: Roles) -> dict[str, str]:
    """Return the service under which each node's places are learned. That is "" if the nodes are alike."""
    if len(nodes) == 1 or (roles.has_majority and roles.has_replicas):
        return dict.fromkeys(nodes, "")
    services = {replica: name for name, replicas in roles.services.items() for replica in replicas}
    return {node: services.get(node, node) for node in nodes}


@dataclass(frozen=True, slots=True)
class Options:
    """The options of a run that concern the system under test. The harness passes them to the adapter's
    methods."""

    nodes: tuple[str, ...]
    """The names of all nodes: "n1", "n2", and so on, or those of Compose services."""
    servers: int
    """The number of servers in each datacenter. They are its first nodes; the other nodes are client
    agents."""
    reads: Reads = "consistent"
    """The read mode that clients should use (`--reads`)."""
    agent: Sequence[str] | None = None
    """The command that replaces the system's default program (`--agent`), for example to run another
    version."""
    bug: str = ""
    """The name of the bug to plant, from `System.list_deliberate_bugs`; empty for none."""
    extra: Mapping[str, str] | None = None
    """The system's own settings (`--setting=NAME=VALUE`). `System.settings` lists the valid names."""
    upgrade_to: Sequence[str] = ()
    """The changes that an upgrade makes to a node (`--upgrade-to`): a command that replaces `agent`, and
    "name=value" settings that override `extra`."""
    adopted: bool = False
    """Whether the system was already running before the run. If so, the harness does not call `install`,
    `start` or `join_nodes_into_cluster`, and the promises must not depend on a setting that those methods
    would make."""
    datacenters: int = 1
    """The number of datacenters. They have equal sizes, and `nodes` lists them one after another."""
    wan_latency: float = 0.0
    """The extra one-way latency between datacenters, in milliseconds."""
    speed: int = 1
    """How many times as fast the cluster's time passes (`--speed`). During the operations, so does the event
    loop's."""
    client: Sequence[str] | None = None
    """The program that performs the operations in place of the adapter's client (`--client`)."""
    assertions: bool = False
    """Whether the harness collects the assertions that the nodes make (`--assertions`)."""
    roles: Roles = field(default_factory=Roles)
    """The services that a system file describes."""
    spares: tuple[str, ...] = ()
    """The world's further nodes, in a run that adds or removes members. In such a run, `nodes` and `servers`
    follow the members, and so differ from call to call."""

    def __post_init__(self) -> None:
        fifth: object = self.bug
        if fifth is None or isinstance(fifth, Mapping):  # In ba1630d, the fifth argument was `extra`.
            object.__setattr__(self, "extra", self.extra if fifth is None else fifth)
            object.__setattr__(self, "bug", "")

    @property
    def client_nodes(self) -> tuple[str, ...]:
        """The hosts that clients connect to. In an application, they need not be among `nodes`."""
        return self.roles.requests_to or self.nodes

    @property
    def key_separator(self) -> str:
        """What joins the parts of a key. A client program may put a key into a URL, so it gets no slash."""
        return "_" if self.client else "/"

    def list_replicas(self, name: str) -> tuple[str, ...]:
        """Return the replicas of a service. Any other name stands for itself."""
        return self.roles.services.get(name, (name,))

    def get_datacenter_of(self, node: str) -> str:
        """Return the name of the node's datacenter: "dc1", "dc2", and so on."""
        if self.datacenters == 1:  # a service that gets no faults is there too
            return "dc1"
        return f"dc{self.nodes.index(node) * self.datacenters // len(self.nodes) + 1}"

    def restrict_to_datacenter_of(self, node: str) -> Options:
        """Return a copy of these options that has only the nodes of the datacenter to which `node`
        belongs."""
        if self.datacenters == 1:  # a spare node is there too
            return self
        return next(one for one in self.split_by_datacenter() if node in one.nodes)

    def split_by_datacenter(self) -> Sequence[Options]:
        """Return one `Options` for each datacenter, with only that datacenter's nodes."""
        size = len(self.nodes) // self.datacenters
        parts = [self.nodes[start : start + size] for start in range(0, len(self.nodes), size)]
        return [replace(self, nodes=part, datacenters=1) for part in parts]

    def apply_upgrade(self) -> Options:
        """Return the options with which a node runs after an upgrade: those of the run, with the command and
        the settings of `--upgrade-to` applied."""
        settings = [one for one in self.upgrade_to if is_setting(one)]
        programs = [shlex.split(one) for one in self.upgrade_to if not is_setting(one)]
        extra = {**(self.extra or {}), **dict(one.split("=", 1) for one in settings)}
        return replace(self, agent=programs[-1] if programs else self.agent, extra=extra)

    def compute_wan_latencies(self) -> dict[Link, Shape]:
        """Return the latency to add to each (sender, receiver) pair of nodes that are in different
        datacenters.

        The result is empty if `wan_latency` is 0.
        """
        if not self.wan_latency:
            return {}
        shape = Shape(latency_ms=self.wan_latency)
        return {
            (sender, receiver): shape
            for sender, receiver in permutations(self.nodes, 2)
            if self.get_datacenter_of(sender) != self.get_datacenter_of(receiver)
        }


def is_setting(text: str) -> bool:
    """Return whether `text` has the form "name=value". `--upgrade-to` takes either such a setting or a
    command."""
    return re.match(r"[\w.-]+=", text) is not None
