"""The `docker` world and its cluster of new containers. The package's docstring explains the design."""

from __future__ import annotations

import io
import json
import os
import random
import tarfile
import uuid
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import DEFAULT_PACKAGES, CommandResult, SetupError, SystemOptions, fast_loop
from splitbrain.harness.worlds.capabilities import REQUEST_FAULTS
from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.docker import images, labels, leftovers
from splitbrain.harness.worlds.docker.adopted import AdoptedCluster
from splitbrain.harness.worlds.docker.blocked_connections import find_blocked_connection
from splitbrain.harness.worlds.docker.compose import ComposeCluster
from splitbrain.harness.worlds.docker.compose_file import Project, find_compose_command, read_project
from splitbrain.harness.worlds.docker.engine import BRIDGE_NAME, HUB, RUN, Engine, format_bridge_name
from splitbrain.harness.worlds.docker.on_engine import CAPABILITIES, ContainerCluster
from splitbrain.harness.worlds.endpoints import Endpoints, parse_endpoints
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES
from splitbrain.harness.worlds.node.framing import HarnessTunnelEnd
from splitbrain.harness.worlds.real import bundle, dial_guard
from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES
from splitbrain.harness.worlds.real.control import NodeHandle
from splitbrain.harness.worlds.real.disk_faults import (
    CORRUPTION_CAPABILITIES,
    DISK_CAPABILITIES,
    PLUG_CAPABILITIES,
)
from splitbrain.harness.worlds.real.threads import run_on_thread
from splitbrain.harness.worlds.resources import RESOURCE_CAPABILITIES

_Result = TypeVar("_Result")

NODES_MAX = 126
"""The lower half of a run's /24. The upper half is for client containers."""

_NETWORK_ATTEMPTS = 20


class _SupportedFeatures(NamedTuple):
    """The result of testing which faults the machine that runs the Docker engine supports."""

    shaped_by: str
    clocks_missing: str | None
    """Why clock faults are unavailable, or None."""
    resets_missing: str | None
    """Why connection resets are unavailable, or None."""
    syscalls_missing: str | None
    """Why faults at system calls are unavailable, or None."""


_probed: dict[str, _SupportedFeatures] = {}
"""A cache of probe results, by engine URL."""
_disks_missing: dict[str, str | None] = {}
"""A cache of why disk faults are unavailable (None if they work), by engine URL."""

_WITH_DISKS: Mapping[str, Sequence[str]] = {
    "devices": [fuse.DEVICE],
    "cap_add": ["SYS_ADMIN", "NET_ADMIN"],
    "security_opt": ["apparmor=unconfined"],  # Docker's default AppArmor profile forbids mounting
}
"""The privileges that a node's container needs to mount its FUSE disk and set its interface down."""


class Docker:
    """The `docker` world.

    Implements `World`, `ConfigurableWorld`, `WorldWithLazyFaultSetup`, `PackageInstallingWorld`,
    `WorldWithHostSpecificCapabilities`, `WorldWithExistingNodes`, `WorldWithSystemOptions`,
    `WorldWithPrivateCopies`, `WorldWithWarnings`, `WorldWithClosedNetwork`, `TrafficShapingWorld` and
    `CleanableWorld`.
    """

    name = "docker"
    capabilities = CAPABILITIES
    foreign = True

    def __init__(self) -> None:
        self.options: dict[str, str | None] = dict.fromkeys(
            ("image", "containers", "compose", "services", "share", "egress", "ports", "tls")
        )
        """`image` is an image name, a Dockerfile or its directory; by default, an image is built from this
        project. `containers` is a comma-separated list of containers to adopt; by default, new ones are
        created. The others have the meanings of the command line's options."""
        self.system_options: SystemOptions | None = None
        self.tell: Callable[[str], None] = lambda line: None
        self.needed: frozenset[str] = frozenset()
        self.packages: tuple[str, ...] = DEFAULT_PACKAGES

    @property
    def adopts(self) -> bool:
        return self.options["containers"] is not None or self.options["compose"] is not None

    @property
    def denies_egress(self) -> bool:
        return self.options["containers"] is None and self.options.get("egress") != "allow"

    def find_blocked_connection(self, directory: Path, *, has_failed_early: bool) -> str:
        return find_blocked_connection(directory, has_failed_early) if self.denies_egress else ""

    def find_setup_problem(self) -> str | None:
        if problem := remedies.explain_missing_linux("the docker world"):
            return problem
        try:
            if self.options["compose"] is not None:
                find_compose_command()
            Engine().close()
        except SetupError as error:
            return str(error)
        return None

    def list_configured_hosts(self) -> Sequence[str] | None:
        """Return the existing containers or the services that the user chose as nodes, or else None."""
        self._check_options()
        if self.options["compose"] is not None:
            project = self._read_project()
            nodes = list(project.select_nodes(self.options["services"]))
            project.isolate()  # so that a refusal comes before any container
            return nodes
        if (named := self.options["containers"]) is None:
            return None
        containers = [name.strip() for name in named.split(",")]
        if not all(containers):
            raise SetupError(f"--containers={named}: must be names or ids, joined by commas")
        if twice := sorted({name for name in containers if containers.count(name) > 1}):
            raise SetupError(f"--containers={named}: names {', '.join(twice)} twice")
        return containers

    def has_private_nodes(self) -> bool:
        return self.options["compose"] is not None and self._read_project().find_shared_resource() is None

    def list_warnings(self) -> Sequence[str]:
        return () if self.options["compose"] is None else self._read_project().list_warnings()

    def _check_options(self) -> None:
        given = [f"--{name}" for name in ("image", "containers", "compose") if self.options[name] is not None]
        if len(given) > 1:
            raise SetupError(f"{given[0]} and {given[1]} exclude each other: containers have their own image")
        if (image := self.options["image"] or "").endswith((".yml", ".yaml")):
            raise SetupError(f"--image={image}: this looks like a Compose file; use --compose={image}")
        for name in ("services", "share"):
            if self.options.get(name) is not None and self.options["compose"] is None:
                raise SetupError(f"--{name}: it has no effect without --compose")
        for name in ("ports", "tls"):
            if self.options[name] is not None and not self.adopts:
                raise SetupError(f"--{name}: it has no effect without --compose or --containers")
        if self.options.get("egress") == "deny" and self.options["containers"] is not None:
            raise SetupError(
                "--egress=deny: the networks of --containers are yours, and a run does not change them; use "
                "--compose, or --egress=allow"
            )
        self._parse_endpoints()

    def _parse_endpoints(self) -> Endpoints:
        try:
            return parse_endpoints(self.options["ports"], self.options["tls"])
        except ValueError as error:
            raise SetupError(str(error)) from error

    def _read_project(self) -> Project:
        assert self.options["compose"] is not None
        return read_project(
            self.options["compose"],
            (self.system_options and self.system_options.extra) or {},
            self.options["services"],
            self.options.get("share"),
            self.options.get("egress"),
        )

    def _prepare_compose_cluster(
        self, engine: Engine, own: images.Image, run_name: str, nodes: Sequence[str], directory: Path
    ) -> ComposeCluster:
        project = self._read_project()
        replicas = project.select_nodes(self.options["services"])
        if list(replicas) != list(nodes):
            raise SetupError(
                f"{project.file} now has the nodes {', '.join(replicas)}, not {', '.join(nodes)}"
            )
        has_assertions = self.system_options is not None and self.system_options.assertions
        if has_assertions and (scaled := [one.service for one in replicas.values() if one.number > 1]):
            raise SetupError(
                f"--assertions: the replicas of {scaled[0]} would share one file; give each node "
                "its own service"
            )
        return ComposeCluster(
            engine, own, run_name, directory, project, replicas, has_assertions=has_assertions
        )

    def get_traffic_shaper_name(self) -> str:
        return self._detect_features().shaped_by

    def detect_extra_capabilities(self) -> frozenset[str]:
        return (
            CLOCK_CAPABILITIES
            | DISK_CAPABILITIES
            | CORRUPTION_CAPABILITIES
            | RESOURCE_CAPABILITIES
            | RESET_CAPABILITIES
            | SYSCALL_CAPABILITIES
            | {REQUEST_FAULTS}
            | (PLUG_CAPABILITIES if self.options["compose"] is not None else frozenset())
        ) - self.explain_missing_capabilities().keys()

    def explain_missing_capabilities(self) -> Mapping[str, str]:
        probed = self._detect_features()
        missing = [(RESET_CAPABILITIES, probed.resets_missing)]
        if self.adopts:
            whose = "containers that are adopted keep"
            missing.append(
                (
                    CLOCK_CAPABILITIES | DISK_CAPABILITIES | CORRUPTION_CAPABILITIES,
                    f"{whose} their clocks and disks: start the program from a system file's `command`",
                )
            )
            missing.append(
                (RESOURCE_CAPABILITIES, f"{whose} what they have: `docker update` gives them less")
            )
            missing.append(
                (SYSCALL_CAPABILITIES, "a container that already runs cannot get a seccomp filter")
            )
        else:
            missing += [
                (CLOCK_CAPABILITIES, probed.clocks_missing),
                (DISK_CAPABILITIES, self._explain_missing_disk_faults()),
                (SYSCALL_CAPABILITIES, probed.syscalls_missing),
            ]
        return {ability: why for abilities, why in missing if why is not None for ability in abilities}

    def _explain_missing_disk_faults(self) -> str | None:
        with closing(Engine()) as engine:
            if engine.url not in _disks_missing:
                try:
                    _disks_missing[engine.url] = self._probe_fault_support(engine, "disks", _WITH_DISKS)
                except SetupError as error:  # the engine's host may not have /dev/fuse
                    _disks_missing[engine.url] = str(error)
            return _disks_missing[engine.url]

    def _detect_features(self) -> _SupportedFeatures:
        with closing(Engine()) as engine:
            if engine.url not in _probed:
                _probed[engine.url] = _SupportedFeatures(
                    *self._probe_fault_support(engine, "probe", {"cap_add": ["NET_ADMIN"]})
                )
            return _probed[engine.url]

    def _probe_fault_support(
        self, engine: Engine, test_name: str, rights: Mapping[str, Sequence[str]]
    ) -> Any:
        """Test which faults the Docker engine's machine supports, and return the test's decoded JSON output.

        `test_name` selects the test: "disks" for disk faults, or "probe" for the others. The test runs in a
        temporary container, and `rights` has the Docker host options that give this container its privileges.
        """
        own = images.build_default_image(engine, self.tell)
        command, host = own.build_module_command("hub", test_name), {"network_mode": "none", **rights}
        hub = engine.start_container(uuid.uuid4().hex[:8], HUB, own.name, command, host=host)
        try:
            return json.loads(hub.read_line())
        except EOFError:
            stderr = hub.stderr_tail.decode(errors="replace").strip()
            raise SetupError(
                f"cannot detect which faults the Docker engine at {engine.url} supports: {stderr}"
            ) from None
        finally:
            hub.close_and_wait()
            engine.await_removal(hub.container)

    def clean(self) -> Iterator[str]:
        with closing(Engine()) as engine:
            yield from leftovers.remove_leftovers(engine)

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        return fast_loop.run(main)

    async def open(
        self, nodes: Sequence[str], directory: Path, seed: int = 0
    ) -> DockerCluster | AdoptedCluster:
        """Create a cluster of 1 to 126 nodes. Adopt existing containers if the user chose some, or start new
        ones."""
        if not 1 <= len(nodes) <= NODES_MAX or len(set(nodes)) != len(nodes):
            raise SetupError(
                f"a docker cluster has 1 to {NODES_MAX} nodes with different names, not {nodes!r}"
            )
        containers = self.list_configured_hosts()
        engine = await run_on_thread(Engine)
        try:
            own = image = await run_on_thread(images.build_default_image, engine, self.tell)
            if (named := self.options["image"]) is not None:
                image = await run_on_thread(images.extend_user_image, engine, own, named, self.tell)
            elif containers is None:
                image = await run_on_thread(
                    images.build_image_with_packages, engine, own, self.packages, self.tell
                )
            run_name = uuid.uuid4().hex[:8]
            cluster: DockerCluster | AdoptedCluster
            if self.options["compose"] is not None:
                cluster = self._prepare_compose_cluster(engine, own, run_name, nodes, directory)
                cluster.capabilities |= self.needed & PLUG_CAPABILITIES
            elif containers is not None:
                cluster = AdoptedCluster(engine, own, run_name, nodes, directory, containers)
            else:
                disks = bool(self.needed & DISK_CAPABILITIES)
                cluster = DockerCluster(engine, own, run_name, nodes, directory, image, disks=disks)
                cluster.has_default_image = named is None
                cluster.denies_egress = self.denies_egress
                cluster.capabilities |= self.needed & SYSCALL_CAPABILITIES
        except BaseException:
            engine.close()
            raise
        if isinstance(cluster, AdoptedCluster):
            cluster.tell = self.tell
        cluster.endpoints = self._parse_endpoints()
        cluster.client_files = bundle.list_command_files(
            (self.system_options and self.system_options.client) or ()
        )
        try:
            await cluster.boot()
            if REQUEST_FAULTS in self.needed:
                await cluster.enable_request_faults()
        except BaseException:
            await cluster.close()
            raise
        return cluster


class DockerCluster(ContainerCluster):
    """A `Cluster` of containers that `Docker.open` creates for one run."""

    def __init__(
        self,
        engine: Engine,
        own: images.Image,
        run_name: str,
        nodes: Sequence[str],
        directory: Path,
        image: images.Image,
        *,
        disks: bool,
    ) -> None:
        """Prepare a cluster whose nodes will run `image`. `disks` enables disk and power faults."""
        super().__init__(engine, own, run_name, nodes, directory)
        self.capabilities = (
            CAPABILITIES
            | CLOCK_CAPABILITIES
            | CORRUPTION_CAPABILITIES
            | RESOURCE_CAPABILITIES
            | RESET_CAPABILITIES
            | (DISK_CAPABILITIES if disks else frozenset())
        )
        self._image = image
        self.has_default_image = image is own
        """Whether the image is this project's own, with or without a system's packages."""
        self.denies_egress = True
        self._network = self._make_resource_name("network")
        self._addresses = ""
        """The common prefix of all addresses, such as "198.18.7."."""
        self._closed = False

    # --- Up and down

    async def boot(self) -> None:
        self._make_directories()
        if self.denies_egress:
            await self._start_hub("closed", self.run_name)
            await self._deny_egress_to_host()
        else:
            await self._start_hub()
        await run_on_thread(self._create_network)
        ports = []
        failed: SetupError | None = None
        for node, started in zip(self.nodes, await run_on_thread(self._start_nodes), strict=True):
            try:
                end, port = started.result()
            except SetupError as error:
                failed = error
            else:
                self._hosts[node] = NodeHandle(node, end.socket, self._handle_exit)
                ports.append([port])
        if failed is not None:
            raise failed
        await self._create_firewall_rules(ports)

    def _create_network(self) -> None:
        """Create the run's network on a random free /24 of the block that RFC 2544 reserves for
        benchmarks."""
        from docker.types import IPAMConfig, IPAMPool

        generator = random.SystemRandom()  # a seeded generator would make concurrent runs collide
        for attempt in range(_NETWORK_ATTEMPTS):
            addresses = f"198.{generator.choice((18, 19))}.{generator.randrange(256)}."
            pool = IPAMPool(f"{addresses}0/24", iprange=f"{addresses}128/25", gateway=f"{addresses}254")
            try:
                with self._engine.translate_errors("make a network"):
                    self._engine.api.create_network(
                        self._network,
                        driver="bridge",
                        internal=self.denies_egress,
                        labels={RUN: self.run_name},
                        ipam=IPAMConfig(pool_configs=[pool]),
                        options={BRIDGE_NAME: format_bridge_name(self.run_name)},
                    )
            except SetupError as error:
                if "overlap" not in str(error) or attempt == _NETWORK_ATTEMPTS - 1:
                    raise
            else:
                self._addresses = addresses
                dial_guard.forbid_connections(addresses)
                return

    def _start_nodes(self) -> list[Future[tuple[HarnessTunnelEnd, Any]]]:
        """Start all nodes' containers in parallel, and wait until each has started or failed.

        Returns one future for each node, with the result or exception of `_start_node`.
        """
        with ThreadPoolExecutor(len(self.nodes)) as pool:
            return [pool.submit(self._start_node, node) for node in self.nodes]

    def _start_node(self, node: str) -> tuple[HarnessTunnelEnd, Any]:
        from docker.types import EndpointConfig

        place = EndpointConfig(self._engine.api._version, ipv4_address=self.address(node))
        rights: Mapping[str, Sequence[str]] = _WITH_DISKS if self._supports_disk_faults else {}
        masked_labels, masked_variables = labels.mask_image(self._engine.inspect_image(self._image.name))
        return self._start_container(
            node,
            self._image.name,
            self._image.build_module_command(
                "node", self.get_home_directory(node), *(["disk"] if self._supports_disk_faults else [])
            ),
            hostname=node,
            labels=masked_labels,
            environment={**masked_variables, "PATH": self._image.environment.get("PATH", os.defpath)},
            networking_config={"EndpointsConfig": {self._network: place}},
            # SYS_PTRACE lets the init skew the clocks of other users' processes too.
            host={
                "network_mode": self._network,
                "extra_hosts": self._get_extra_hosts_entries(),
                **rights,
                "cap_add": ["SYS_PTRACE", *rights.get("cap_add", ())],
            },
        )

    def _get_extra_hosts_entries(self) -> dict[str, str]:
        return {node: self.address(node) for node in self.nodes}

    async def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        await self._close_client_hosts()
        await self._kill_nodes()
        if self._hub is not None:
            self._hub.close()
        try:
            await run_on_thread(self._remove_containers_and_network)
        finally:
            self._engine.close()

    def _remove_containers_and_network(self) -> None:
        """Remove the run's containers and its network.

        Closing a container's streams makes it exit, and the engine then removes it.
        """
        if self._addresses:
            dial_guard.allow_connections(self._addresses)
        for attached in self._attached.values():
            attached.close()
        with self._engine.translate_errors("remove the run's containers (splitbrain clean --machines will)"):
            for attached in self._attached.values():
                self._engine.await_removal(attached.container)
            if self._addresses:
                self._engine.remove_network(self._network)

    # --- Nodes

    def address(self, node: str) -> str:
        return f"{self._addresses}{self._index[node] + 1}"

    def get_container_name(self, node: str) -> str:
        self._index[node]
        return self._make_resource_name(node)

    def get_home_directory(self, node: str) -> str:
        self._index[node]
        return f"/home/{node}"

    async def write(self, node: str, name: str, data: bytes) -> None:
        self.launch_log.add_file(node, name, data)
        content = io.BytesIO()
        with tarfile.open(fileobj=content, mode="w") as tar:
            for directory in reversed(Path(name).parents[:-1]):
                info = tarfile.TarInfo(str(directory))
                info.type, info.mode = tarfile.DIRTYPE, 0o755
                tar.addfile(info)
            info = tarfile.TarInfo(name)
            info.size = len(data)
            tar.addfile(info, io.BytesIO(data))
        await run_on_thread(self._upload_archive_to_home, node, content.getvalue())

    def _upload_archive_to_home(self, node: str, archive: bytes) -> None:
        with self._engine.translate_errors(f"write to {node}"):
            self._engine.api.put_archive(
                self.get_container_name(node), self.get_home_directory(node), archive
            )

    async def read(self, node: str, name: str) -> bytes:
        return await run_on_thread(self._read_file, node, f"{self.get_home_directory(node)}/{name}")

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        self.launch_log.add_start(node, argv, env)
        await self._boot_node(node)
        try:
            await self._start_process(node, argv, {**self._image.environment, **env}, user)
        except SetupError as error:
            if not self.has_default_image or "No such file" not in str(error):
                raise
            raise SetupError(
                f"{error} The default image contains only this project's agent: name another image, or a "
                "Dockerfile, with --image"
            ) from error

    def _build_python_command(self, node: str, code: str) -> Sequence[str]:
        return self._image.build_python_command(code)

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        self.launch_log.add_command(node, argv)
        return await self._hosts[node].run(argv, self._image.environment, timeout, user)
