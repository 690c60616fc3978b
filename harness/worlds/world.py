"""The `World` protocol, and the optional features of worlds."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, Protocol, TypeVar, runtime_checkable

from splitbrain.harness.worlds.cluster import Cluster

_Result = TypeVar("_Result")


@runtime_checkable
class CleanableWorld(Protocol):
    """A world that can remove the leftovers of runs that were killed."""

    def clean(self) -> Iterator[str]:
        """Remove the leftovers of killed runs, and nothing else. Yield a description of each.

        Raises SetupError if the world cannot search for leftovers.
        """
        ...


@runtime_checkable
class ConfigurableWorld(Protocol):
    """A world that takes command-line options, and reports the progress of slow steps such as builds."""

    options: dict[str, str | None]
    """The world's options by name. An option that was not given is None."""
    tell: Callable[[str], None]
    """The callback for progress messages. It may be called from any thread."""

    def list_configured_hosts(self) -> Sequence[str] | None:
        """Return the hosts or containers that the options name, in node order.

        Returns None if the world can create any number of nodes. Raises SetupError for invalid options.
        """
        ...


@runtime_checkable
class WorldWithHostSpecificCapabilities(Protocol):
    """A world whose capabilities depend on the hosts or containers that it is given."""

    def detect_extra_capabilities(self) -> frozenset[str]:
        """Return the capabilities that this world has on the configured hosts, beyond `World.capabilities`.

        A capability counts only if every host supports it. The first call tests the hosts, and raises
        SetupError if they are unreachable.
        """
        ...

    def explain_missing_capabilities(self) -> Mapping[str, str]:
        """Return the capabilities that the configured hosts lack, each with a message on why and how to fix
        it.

        Raises SetupError if the hosts are unreachable.
        """
        ...


@runtime_checkable
class WorldWithLazyFaultSetup(Protocol):
    """A world that sets up an expensive feature, such as disk faults, only if the run will use it.

    Before it opens a cluster, the harness sets the attribute `needed` to the capabilities that the run will
    use.
    """

    needed: frozenset[str]
    """The capabilities that the nemesis will use on the next cluster."""


@runtime_checkable
class PackageInstallingWorld(Protocol):
    """A world whose nodes do not share the harness's file system, and so need Python packages installed.

    Before it opens a cluster, the harness sets the attribute `packages` to the packages to install.
    """

    packages: tuple[str, ...]
    """Import names of the packages that the next cluster's `get_python_command` can import, with their
    dependencies."""


@runtime_checkable
class TrafficShapingWorld(Protocol):
    """A world that can delay or drop packets, and can report which mechanism it uses to do so.

    The mechanism depends on what the nodes' kernels support.
    """

    def get_traffic_shaper_name(self) -> str:
        """Return the name of the mechanism that this world uses to delay and drop packets.

        The result is "netem", or else names the fallback and says why it is needed. The nodes' kernels are
        probed on the first call. Raises SetupError if they are unreachable.
        """
        ...


@runtime_checkable
class WorldWithExistingNodes(Protocol):
    """A world that can use existing nodes, on which the system is already running, instead of creating them.

    Its clusters then implement `ClusterOfExistingNodes`.
    """

    adopts: bool
    """Whether the world is configured to adopt existing nodes."""


@runtime_checkable
class WorldWithPrivateCopies(Protocol):
    """A world that may give each run its own copy of the configured nodes, as Compose does."""

    def has_private_nodes(self) -> bool:
        """Return whether runs with the same configured hosts can overlap. Raises SetupError."""
        ...


@runtime_checkable
class WorldWithWarnings(Protocol):
    """A world that can tell from its options what a run may do to its surroundings."""

    def list_warnings(self) -> Sequence[str]:
        """Return sentences for the user to read before the first run starts. Raises SetupError."""
        ...


@runtime_checkable
class WorldWithClosedNetwork(Protocol):
    """A world whose nodes reach only each other, unless its option `egress` is "allow"."""

    def find_blocked_connection(self, directory: Path, *, has_failed_early: bool) -> str:
        """Describe an attempt of the last cluster, whose files are in `directory`, to reach outside.

        Return "" if none is known. `has_failed_early` says that no fault can explain the run's failure.
        """
        ...


@runtime_checkable
class WorldWithNamedPaths(Protocol):
    """A world that shares the paths which a run names. The harness sets them before it opens a cluster."""

    user_words: Sequence[str]
    """The words of the user's commands, and the values of the settings. Any of them may have a path."""


ProbeIsolation = Callable[[], AbstractContextManager[Callable[[], None] | None]]
"""A function whose result provides a `preexec_fn`, and cleans up after the process."""


@runtime_checkable
class WorldWithConstantSurroundings(Protocol):
    """A world that can show programs the same paths in every run. The harness sets its attributes first."""

    has_short_homes: bool
    """Whether nodes work in the directory that `ClusterWithShortHomes` returns."""
    client_words: Sequence[str]
    """The command of the client program, if there is one."""
    system_file: str | None
    """The path of the system file, if there is one. Its directory belongs to the user's project."""
    writes_only_in_homes: bool
    """Whether the run has only a built-in adapter's programs, which change no other file."""

    def prepare_client_probe(self, command: Sequence[str]) -> ProbeIsolation:
        """Return what isolates a client program outside a cluster. Raises SetupError."""
        ...


AMONG_NODES = "nodes:"
"""In `--share`, the prefix of a temporary directory that a run's nodes and client programs have in common."""
WITHIN_RUN = "run:"
"""Likewise, if the harness's own process, with its clients and scripted tests, sees the entries too."""


@dataclass(frozen=True)
class PrivateEntry:
    """Something that a node has created or changed in one of its private directories."""

    node: str
    directory: str
    """The private directory, such as /tmp."""
    path: str
    kind: Literal["file", "directory", "channel"]
    """A channel is a Unix socket or a named pipe."""
    was_read: bool
    is_named_by_other_node: bool
    """Whether another node's arguments or environment name it."""
    is_named_by_command: bool
    """Whether a command that was run on a node names it."""


@runtime_checkable
class WorldWithPrivateDirectories(ConfigurableWorld, Protocol):
    """A world whose nodes have their own temporary directories, unless its option `share` names them."""

    private_entries: Sequence[PrivateEntry]
    """What they held when the last cluster was closed."""
    read_only_paths: Sequence[str]
    """The user's paths of which that cluster's nodes had no writable copy."""


class SystemOptions(Protocol):
    """The part of `systems.Options` that a world needs if it starts the system itself, as Compose does."""

    @property
    def extra(self) -> Mapping[str, str] | None: ...
    @property
    def client(self) -> Sequence[str] | None: ...
    @property
    def assertions(self) -> bool: ...


@runtime_checkable
class WorldWithSystemOptions(Protocol):
    """A world whose clusters depend on the run's options. The harness sets them before it opens a cluster."""

    system_options: SystemOptions | None


class World(Protocol):
    """An environment in which clusters run, such as network namespaces, Docker or the simulator.

    The user selects a world by name, or as `module:Class`. Its constructor must take no arguments.
    """

    name: str
    """The name by which the world is selected and reported."""
    capabilities: frozenset[str]
    """The keys of `CAPABILITIES` that the world's clusters support, known before one is opened."""
    foreign: bool = False
    """Whether the nodes have their own file system, so that this machine's programs are not available
    there."""

    def find_setup_problem(self) -> str | None:
        """Return why the world cannot work on this machine, with the remedy, or None if it can."""
        ...

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        """Run `main` on the kind of event loop that this world's clusters need, and return its result."""
        ...

    async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> Cluster:
        """Create a cluster with the given nodes. Raises SetupError on failure.

        Each node's files and log go in `directory/<node>`. `seed` determines the world's own random choices,
        if it makes any.
        """
        ...
