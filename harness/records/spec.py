"""The description of a run.

A `Spec` holds everything that determines a run. A command line (`harness.options`), a sweep's plan and a
scenario each produce one, `harness.assembly` builds the test from it, and the store keeps it in `test.json`.
An adapter sees only a part of it, `systems.Options`.

To add an option, add its field to `BaseSpec` and its row to the table in `harness.options`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import Annotated, Any

import msgspec

from splitbrain.harness.faults.plan import FaultPlan
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.records.options import SPEED_MAX, Options, Reads


class Origin(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, repr_omit_defaults=True):
    """The way from a stored description to the user's project (`harness.portable`)."""

    project: Annotated[str, msgspec.Meta(max_length=4096, pattern=r"\A[^\x00]*\Z")]
    """The project's directory: relative to the file, and absolute once the file has been read."""
    modules: list[str] = []
    """The directories of the user's modules, relative to the project in a file."""
    implied: list[str] = []
    """In test.json, the fields that came from the system file."""
    paths: dict[str, str] = {}
    """In test.json, the portable form of the paths and directories in the other fields."""

    @property
    def is_resolved(self) -> bool:
        return os.path.isabs(self.project)


UNKNOWN_ORIGIN = Origin(project="")
"""The origin of a file that has the paths of an unknown working directory."""


class BaseSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The run settings that `Spec`, `SweepPlan` and `Scenario` have in common."""

    system: str = "proconsul"
    agent: list[str] | None = None
    """The command that runs in place of the system's own agent."""
    bug: str = ""
    """The known bug to put into the system, one of `System.list_deliberate_bugs`."""
    reads: Reads = "consistent"
    datacenters: int = 1
    wan_latency: float = 0.0
    """Added one-way latency between datacenters, in milliseconds."""
    servers: int = 5
    """The number of servers in each datacenter."""
    concurrency: int = 10
    operation_timeout: float = 5.0
    """Seconds."""
    extra: dict[str, str] = {}
    """System-specific settings."""
    upgrade_to: list[str] = []
    """The program and the settings that the upgrade nemesis switches nodes to."""
    moment: str = ""
    """The event that each fault waits for (`nemesis.moments`). If empty, faults follow their schedule."""
    speed: Annotated[int, msgspec.Meta(ge=1, le=SPEED_MAX)] = 1
    """How many seconds pass in the cluster per real second. All other times are the cluster's."""
    client: list[str] | None = None
    """The program that performs the operations in place of the system's own client."""
    assertions: bool = False
    """Whether the nodes' own assertions are collected and checked."""
    origin: Origin | None = None
    """None unless the description comes from a file, and names files of the user's project."""

    def get_base_fields(self) -> dict[str, Any]:
        """Return the fields that `BaseSpec` defines as a dict, as in
        `Scenario(**spec.get_base_fields(), ...)`."""
        return {name: getattr(self, name) for name in BaseSpec.__struct_fields__}

    def build_system_options(self, nodes: Sequence[str], *, adopted: bool = False) -> Options:
        """Build the `Options` that are passed to the system's adapter, for a cluster of `nodes`.

        Set `adopted` if the cluster is already running because another tool started it.
        """
        return Options(
            nodes=tuple(nodes),
            servers=self.servers,
            reads=self.reads,
            agent=self.agent,
            bug=self.bug,
            extra=self.extra,
            upgrade_to=self.upgrade_to,
            adopted=adopted,
            datacenters=self.datacenters,
            wan_latency=self.wan_latency,
            speed=self.speed,
            client=self.client,
            assertions=self.assertions,
        )


class Spec(BaseSpec, frozen=True, kw_only=True):
    """A complete description of one run, with every default filled in."""

    seed: int
    world: str
    workload: str
    nemesis: str
    """The fault plan as one line (`harness.faults.plan_text`)."""
    nodes: list[str]
    """The nodes' names, one datacenter after the other."""
    rate: float
    """Target operations per second, of all clients together."""
    time_limit: float
    """Seconds of the main phase."""
    peak_rate: float | None = None
    """What replaces `rate` around the starts and ends of faults."""
    interval: float | None = None
    """Seconds from one fault to the next. If None, the nemesis decides."""
    fault_duration: float | None = None
    """Mean seconds that a fault lasts. If None, the nemesis decides."""
    stop_on_violation: bool = False
    image: str | None = None
    """The nodes' image in the docker world."""
    containers: str | None = None
    """The running containers that serve as nodes in the docker world."""
    compose: str | None = None
    """The Compose files, or their directory, whose project the docker world starts."""
    manifests: str | None = None
    """The files or the Helm chart that the kubernetes world starts."""
    pods: str | None = None
    """The selector of the running pods that serve as nodes."""
    kube_context: str | None = None
    kube_namespace: str | None = None
    helper_image: str | None = None
    services: str | None = None
    """The project's services that are nodes."""
    share: str | None = None
    """The user's paths, volumes and the like that the Compose project may use instead of private ones."""
    egress: str | None = None
    """With "deny", the project's services cannot connect to hosts outside the run."""
    ports: str | None = None
    """The containers' ports that differ from the usual ones (`worlds.endpoints`)."""
    tls: str | None = None
    hosts: str | None = None
    """The nodes of the ssh world."""
    clocks: str | None = None
    """The clocks that a clock fault changes in the ssh world."""
    plan_file: str | None = None
    """The file from which `nemesis` was read. It names the run, and the lines of mistakes."""
    measures_capacity: bool = False
    """Whether `rate` is only an upper bound, which the set-up lowers to what the system can bear."""
    extends_time_limit: bool = False
    """Whether `time_limit` is only a lower bound, which the set-up raises if it chooses a low rate."""

    @property
    def project(self) -> str | None:
        """The Compose files or the manifests that each run starts. Their services name the nodes."""
        return self.compose if self.manifests is None else self.manifests

    @property
    def highest_rate(self) -> float:
        return max(self.rate, self.peak_rate or 0)

    @property
    def has_existing_nodes(self) -> bool:
        """Whether the nodes exist apart from the run, so that another run cannot have new ones."""
        return bool(self.hosts or self.containers or self.pods)

    @property
    def plan(self) -> FaultPlan:
        """The run's faults. Raises NemesisError."""
        return parse_plan(self.nemesis, self.moment, self.interval, self.fault_duration)


IDLE = "splitbrain.workloads._idle:Idle"
"""The built-in workload that only scripted tests have."""

RAFT_CORE, GOSSIP_CORE = CORE_WORKLOADS = ("raft-core", "gossip-core")
"""The simulators of proconsul's bare cores. Their runs have no history, and their command replays them."""

PYTEST = "pytest"
"""The system, world and workload of a run that holds only the result of a night's pytest test."""

PROJECT_FIELDS = ("compose", "manifests")
PLACEMENT_FIELDS = (
    "image",
    *PROJECT_FIELDS,
    "kube_context",
    "helper_image",
    "services",
    "share",
    "egress",
    "ports",
    "tls",
)
"""The fields of `Spec` with which a world creates equal nodes for any number of runs."""


def name_test_run(test: str) -> str:
    """Return the name in the store for the runs of a test."""
    return re.sub(r"[^\w.-]+", "-", test).strip("-.")[:100] or "script"


def generate_node_names(count: int, datacenters: int = 1) -> list[str]:
    """Return the names of `count` nodes: "n1", "n2" and so on.

    With several datacenters, the first digit is the datacenter's number: "n11", "n12", ..., "n21", "n22", ...
    """
    size = count // datacenters
    homes = [""] if datacenters == 1 else [str(number) for number in range(1, datacenters + 1)]
    return [f"n{home}{number}" for home in homes for number in range(1, size + 1)]
