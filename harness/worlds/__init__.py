"""The interface between the harness and the environments in which nodes run.

A `World` is one such environment: network namespaces, Docker, SSH hosts or the simulator. It opens a
`Cluster`, through which the harness starts processes, connects clients and injects faults. The other
protocols are optional features of worlds and clusters.

Rules
-----
1. A world declares the faults and features that it supports (`capabilities`). Requesting any other raises
   an error; it is never ignored.
2. Closing a cluster leaves nothing behind: no process, interface, namespace, mount or firewall rule.
3. A process that exits without a request from the harness has crashed, and is reported through `exits`.
4. A fault that could not be injected raises `InjectionError`.
"""

from splitbrain.harness.errors import ClientError
from splitbrain.harness.faults.shape import Link, Shape
from splitbrain.harness.records.world_traits import WorldTraits
from splitbrain.harness.worlds.base_cluster import BaseCluster, make_unsupported_error
from splitbrain.harness.worlds.capabilities import CAPABILITIES
from splitbrain.harness.worlds.cluster import (
    ASSERTIONS_VARIABLE,
    DEFAULT_PACKAGES,
    Cluster,
    ClusterOfContainers,
    ClusterOfExistingNodes,
    ClusterWithAssertions,
    ClusterWithShell,
    CommandResult,
    CrashStep,
    DiskCondition,
    Exit,
    FaultVerifyingCluster,
    SyscallFaultCluster,
)
from splitbrain.harness.worlds.errors import InjectionError, SetupError, WorldError
from splitbrain.harness.worlds.resources import NO_LIMITS, ResourceLimits
from splitbrain.harness.worlds.shapes import ORDINARY
from splitbrain.harness.worlds.skew import NO_SKEW, Skew
from splitbrain.harness.worlds.world import (
    CleanableWorld,
    ConfigurableWorld,
    PackageInstallingWorld,
    SystemOptions,
    TrafficShapingWorld,
    World,
    WorldWithExistingNodes,
    WorldWithHostSpecificCapabilities,
    WorldWithLazyFaultSetup,
    WorldWithSystemOptions,
)

__all__ = [
    "ASSERTIONS_VARIABLE",
    "CAPABILITIES",
    "DEFAULT_PACKAGES",
    "NO_LIMITS",
    "NO_SKEW",
    "ORDINARY",
    "BaseCluster",
    "CleanableWorld",
    "ClientError",
    "Cluster",
    "ClusterOfContainers",
    "ClusterOfExistingNodes",
    "ClusterWithAssertions",
    "ClusterWithShell",
    "CommandResult",
    "ConfigurableWorld",
    "CrashStep",
    "DiskCondition",
    "Exit",
    "FaultVerifyingCluster",
    "InjectionError",
    "Link",
    "PackageInstallingWorld",
    "ResourceLimits",
    "SetupError",
    "Shape",
    "Skew",
    "SyscallFaultCluster",
    "SystemOptions",
    "TrafficShapingWorld",
    "World",
    "WorldError",
    "WorldTraits",
    "WorldWithExistingNodes",
    "WorldWithHostSpecificCapabilities",
    "WorldWithLazyFaultSetup",
    "WorldWithSystemOptions",
    "make_unsupported_error",
]
