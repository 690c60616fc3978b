"""Uses existing containers, such as those of Compose, as nodes. The system is already running in them.

The containers are not modified, and nothing is copied into them. Faults are injected from the hub, which has
the engine's socket. There, one supervisor per container (`supervisor`) plays the role of a node's init. When
the harness disconnects, the hub undoes any faults that remain (`faults`).

A restarted container has a new network namespace, a new port on each bridge, and possibly a new address. Cuts
and shapes apply from its first packet on (`links.bridge`).

They keep their own clocks and resource limits. On WSL 2, a container that restarts during a partition may
briefly receive broadcast and multicast packets.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NoReturn

from splitbrain.harness import limits
from splitbrain.harness.worlds import CommandResult, Exit, InjectionError, SetupError
from splitbrain.harness.worlds.docker import images
from splitbrain.harness.worlds.docker.engine import ADOPTED, HUB, Engine
from splitbrain.harness.worlds.docker.local import SOCKET
from splitbrain.harness.worlds.docker.on_engine import CAPABILITIES, ContainerCluster
from splitbrain.harness.worlds.docker.own_container import find_own_container, locate_on_engine
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES
from splitbrain.harness.worlds.node.framing import HarnessTunnelEnd
from splitbrain.harness.worlds.real import dial_guard
from splitbrain.harness.worlds.real.control import NodeHandle
from splitbrain.harness.worlds.real.threads import run_on_thread
from splitbrain.harness.worlds.services import RestartPolicy, Supervision, parse_restart_policy

_USUAL_SOCKET = "/var/run/docker.sock"
"""The path at which a remote engine's socket is assumed to be on its own host."""
_ROOTLESS_VERSION_MIN = 23
"""An earlier rootless Docker cannot mount /proc for a container in the host's pid namespace."""

_POLL_SECONDS = 0.1
_GRACE_SECONDS = 10.0
"""Docker's default for the time between SIGTERM and SIGKILL."""
_SILENT_SECONDS = 4.0
_HEALTHY_SECONDS = 10.0
"""How long a healthy container may take to listen. Some health checks pass during an image's set-up."""


@dataclass(frozen=True)
class ContainerInfo:
    """The description of an existing container that serves as a node, taken at the start of the run."""

    id: str
    name: str
    home: str
    networks: Mapping[str, str]
    """The names of the networks on which the container has an address, by network id."""
    environment: Mapping[str, str]
    is_healthy: bool
    """Whether the container has a health check, and passes it."""
    grace_seconds: float = _GRACE_SECONDS
    restart_policy: RestartPolicy = RestartPolicy()  # noqa: RUF009
    image: str = ""
    command: Sequence[str] = ()


class AdoptedCluster(ContainerCluster):
    """A `Cluster` of existing containers, which `Docker.open` creates.

    Implements `ClusterOfExistingNodes`.
    """

    capabilities = CAPABILITIES | RESET_CAPABILITIES

    def __init__(
        self,
        engine: Engine,
        own: images.Image,
        run_name: str,
        nodes: Sequence[str],
        directory: Path,
        containers: Sequence[str],
    ) -> None:
        """Prepare a cluster of existing containers. `containers` has their names or ids, in node order."""
        super().__init__(engine, own, run_name, nodes, directory)
        self._named = containers[: len(nodes)]
        self._found: dict[str, ContainerInfo] = {}
        self._addresses: dict[str, str] = {}
        """The last known address of each node."""
        self._located: set[str] = set()
        """The nodes whose address is current. Another container may take over the address of a stopped
        one."""
        self._starts = {node: asyncio.Lock() for node in nodes}
        self._restart_watchers: set[asyncio.Task[None]] = set()
        """The tasks that wait for a restart policy to bring a container back."""
        self.tell: Callable[[str], None] = lambda line: None
        """Gets lines of progress."""
        self._secrets: dict[tuple[str, str], str] = {}
        self._closed = False

    # --- Up and down

    async def boot(self) -> None:
        self._make_directories()
        await self._find_containers()
        await self._start_hub_with_engine_socket([one.id for one in self._found.values()])
        await run_on_thread(self._check_not_used_by_other_run)
        await self._adopt_containers()

    async def _find_containers(self) -> None:
        found, self._network = await run_on_thread(find_containers, self._engine, self._named)
        self._found = dict(zip(self.nodes, found, strict=True))

    async def _start_hub_with_engine_socket(self, containers: Sequence[str], *arguments: str) -> None:
        """Start the hub, which reserves `containers`. `arguments` follow its name on its command line."""
        socket_path = await run_on_thread(self._find_engine_socket)
        try:
            await self._start_hub(
                self._make_resource_name(HUB),
                *arguments,
                labels={ADOPTED: ",".join(containers)} if containers else {},
                # The hub reads the containers' interfaces, and must stay until it has undone all faults.
                pid_mode="host",
                # SYS_ADMIN allows setns, for the probes' sockets in the containers' networks.
                cap_add=["NET_ADMIN", "NET_RAW", "SYS_PTRACE", "SYS_ADMIN"],
                security_opt=["label=disable"],
                auto_remove=False,
                mounts=[{"Type": "bind", "Source": socket_path, "Target": SOCKET}],
            )
        except SetupError as error:
            if await run_on_thread(self._engine.is_rootless_before, _ROOTLESS_VERSION_MIN):
                raise SetupError(
                    f"--compose and --containers need Docker {_ROOTLESS_VERSION_MIN}.0 or later if it is "
                    f"rootless: upgrade it, or use an engine that runs as root ({error})"
                ) from error
            if "invalid mount config" not in str(error):
                raise
            raise SetupError(
                f"the Docker engine at {self._engine.url} has no socket at {socket_path} on its machine. "
                "Adopting containers needs that socket, to restart them if the harness is killed"
            ) from error

    async def _adopt_containers(self) -> None:
        await self._create_firewall_rules([[] for _ in self.nodes])
        await asyncio.gather(*map(self._adopt_container, self.nodes))

    def _find_engine_socket(self) -> str:
        """Return the path of the engine's socket on the engine's own machine."""
        if (path := self._engine.socket_path) is None:
            return _USUAL_SOCKET
        return locate_on_engine(find_own_container(self._engine), path)

    def _check_not_used_by_other_run(self) -> None:
        """Raise SetupError if another run is using one of these containers.

        Each run creates its helper container (the hub) first, and then looks for those of other runs. Two
        simultaneous runs may therefore both fail, but never both proceed.
        """
        with self._engine.translate_errors("list containers"):
            hubs = self._engine.api.containers(all=True, filters={"label": ADOPTED})
        for hub in hubs:
            if hub["Id"] == self._attached[HUB].container or hub["State"] not in ("created", "running"):
                continue
            for found in self._found.values():
                if found.id in hub["Labels"][ADOPTED].split(","):
                    raise SetupError(
                        f"another run has the container {found.name}, and goes on: wait for its end (runs "
                        "with the same containers cannot be side by side; splitbrain clean --machines "
                        "removes what is left of one that was killed)"
                    )

    async def _adopt_container(self, node: str) -> None:
        self.launch_log.variables.update(self._found[node].environment.items())
        self.launch_log.add_start(node, self._found[node].command, {}, self._found[node].image)
        end = await run_on_thread(self._start_supervisor, node)
        self._hosts[node] = NodeHandle(node, end.socket, self._handle_exit)
        await self._apply_restart_policy(node)
        async with self._starts[node]:  # it may exit at once
            await self._start_process(node, [self._found[node].name], {})
            await self._refresh_address(node)

    async def _apply_restart_policy(self, node: str) -> None:
        """Leave the restarts to the engine. Any other container may be a dependency."""
        found = self._found[node]
        remedy = f"run `docker update --restart=unless-stopped {found.name}`"
        self.supervise(node, Supervision(found.restart_policy, frozenset(self.nodes) - {node}, remedy), None)

    def _start_supervisor(self, node: str) -> HarnessTunnelEnd:
        command = self._own.build_module_command("supervisor", self._found[node].id)
        attached = self._engine.start_command(self._attached[HUB].container, command)
        end, _ = self._open_control_tunnel(attached, f"{self._make_resource_name(HUB)}, for {node},")
        return end

    async def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        self._end_supervision()
        for task in self._restart_watchers:
            task.cancel()
        await self._close_client_hosts()
        for host in self._hosts.values():
            host.close()
        if self._hub is not None:
            self._hub.close()
        try:
            await run_on_thread(self._await_cleanup_and_remove_hub)
        finally:
            self._engine.close()

    def _await_cleanup_and_remove_hub(self) -> None:
        """Wait until the helper container (the hub) has undone all faults.

        Then verify that the nodes' containers are running, and remove the hub.
        """
        for address in self._addresses.values():
            dial_guard.allow_connections(f"{address}.")
        for attached in self._attached.values():
            attached.close()
        with self._engine.translate_errors("remove the run's containers (splitbrain clean --machines will)"):
            for role, attached in self._attached.items():
                if role != HUB:
                    self._engine.await_removal(attached.container)
            if HUB not in self._attached:
                return
            self._engine.await_exit(self._attached[HUB].container)
            if (
                self._hub is not None
                and self._read_container_status(self._attached[HUB].container) == "exited"
            ):
                raise SetupError(
                    "the hub of the docker world was killed: links between the containers may still be cut, "
                    "and splitbrain clean --machines undoes all that was done to them"
                )
            changed = [
                found.name
                for found in self._found.values()
                # a removal is the owner's doing
                if self._read_container_status(found.id) not in ("running", "restarting", "removed")
            ]
            if changed:
                raise SetupError(
                    f"{', '.join(changed)} could not be restored to its running state: splitbrain clean "
                    "--machines tries again, and reports the obstacle"
                )
            self._engine.remove_container(self._attached[HUB].container)

    def _read_container_status(self, container: str) -> str:
        """Return the container's status, such as "running" or "exited", or "removed" if it does not exist."""
        try:
            state: str = self._engine.api.inspect_container(container)["State"]["Status"]
        except Exception as error:
            if not self._engine.is_not_found_error(error):
                raise
            return "removed"
        return state

    # --- Nodes

    def address(self, node: str) -> str:
        """Return the container's last known address. It may change with each restart."""
        return self._addresses[node]

    def get_container_name(self, node: str) -> str:
        return self._found[node].name

    def get_grace_seconds(self, node: str) -> float:
        """Return how long the container may take to exit after its stop signal."""
        return self._found[node].grace_seconds

    def get_home_directory(self, node: str) -> str:
        """Return the container's working directory."""
        return self._found[node].home

    async def read(self, node: str, name: str) -> bytes:
        return await run_on_thread(self._read_file, node, os.path.join(self.get_home_directory(node), name))

    async def read_variable(self, node: str, name: str) -> str | None:
        """Return an environment variable of the node's container, or None if it is unset or empty.

        As in most images, NAME_FILE may name a file that has the value instead.
        """
        environment = self._found[node].environment
        if not (path := environment.get(f"{name}_FILE")):
            return environment.get(name) or None
        if (node, name) not in self._secrets:
            self._secrets[node, name] = (await self.read(node, path)).decode().rstrip("\r\n")
        return self._secrets[node, name]

    async def has_busy_node(self) -> bool:
        return False  # no init of ours sees the containers' threads

    def list_sampled_nodes(self) -> Sequence[str]:
        return ()

    async def await_port(self, node: str, usual_port: int, timeout: float) -> str | None:
        """Wait until the node listens on a port. Return None if it does, and else say where it listens.

        A container that has passed its health check gets only a few seconds of `timeout`.
        """
        loop, port = asyncio.get_running_loop(), self.endpoints.get_port(usual_port)
        began, has_told = loop.time(), False
        if self._found[node].is_healthy:
            timeout = min(timeout, limits.get_setup_timeout(_HEALTHY_SECONDS))
        while self.is_process_running(node):
            listeners = await run_on_thread(self._list_listeners, node)
            if listeners is None or (port, False) in listeners:
                break
            others = ", ".join(str(one) for one, is_local in sorted(listeners) if not is_local)
            why = f"{node} does not listen on port {port}" + (f", but on {others}" if others else "")
            if (port, True) in listeners:
                why = f"{node} listens on port {port} only at localhost, not at 0.0.0.0"
            if loop.time() - began > timeout:
                return why
            if loop.time() - began > _SILENT_SECONDS and not has_told:
                self.tell(f"{why}; waiting for up to {timeout:g} s")
                has_told = True
            await asyncio.sleep(5 * _POLL_SECONDS)
        return None

    def _list_listeners(self, node: str) -> set[tuple[int, bool]] | None:
        """Return the node's listening TCP ports, each with whether it is on loopback. None if that is
        unknown."""
        pid = self._inspect_container_of_node(node)["State"]["Pid"]
        with self._engine.translate_errors(f"list the ports of {node}"):
            command = ["cat", f"/proc/{pid}/net/tcp", f"/proc/{pid}/net/tcp6"]
            made = self._engine.api.exec_create(self._attached[HUB].container, command, stderr=False)
            table = self._engine.api.exec_start(made["Id"]).decode()
        listeners = re.findall(r"^ *\d+: (\w+):(\w+) \S+ 0A ", table, re.MULTILINE)
        # The kernel prints an address as little-endian words.
        return (
            {
                (int(port, 16), address.endswith("7F") or address == "01000000".rjust(32, "0"))
                for address, port in listeners
            }
            if table
            else None
        )

    def enable_assertions(self) -> None:
        raise SetupError("--assertions: a container that already runs cannot get a variable; use --compose")

    async def write(self, node: str, name: str, data: bytes) -> None:
        self._raise_unsupported(node, f"{name} is not written")

    def get_python_command(self, node: str) -> Sequence[str]:
        self._raise_unsupported(node, "there is no Python of this project")

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        self._raise_unsupported(node, f"{argv[0]} is not started")

    def _raise_unsupported(self, node: str, what: str) -> NoReturn:
        raise SetupError(
            f"{node} is the container {self._found[node].name}, which was adopted and is left as it was "
            f"found: {what} there"
        )

    async def start_again(self, node: str) -> None:
        async with self._starts[node]:
            await self._start_container_again(node)

    async def _start_container_again(self, node: str) -> None:
        if self.is_process_running(node):
            return
        await self._send_request_to_hub({"op": "expect", "node": self._index[node]})
        try:
            await self._start_process(node, [self._found[node].name], {})
        finally:
            await self._refresh_address(node)

    async def _hold_down(self, node: str) -> None:
        async with self._starts[node]:  # a takeover of the engine's restart ends first
            pass
        await super()._hold_down(node)

    async def _refresh_address(self, node: str) -> None:
        """Look up the container's IP address and bridge ports, which may change when it restarts.

        The active network faults are then applied to the new ports.
        """
        container = await run_on_thread(self._inspect_container_of_node, node)
        self._record_address(node, container)
        pid = container["State"]["Pid"]
        await self._send_request_to_hub({"op": "found", "node": self._index[node], "pid": pid})

    def _record_address(self, node: str, container: Any) -> None:
        """Note the container's address on the clients' network, or else on its first one."""
        name = self._get_main_network(node)
        if name and (address := container["NetworkSettings"]["Networks"][name]["IPAddress"]):
            self._set_address(node, address)
            self._located.add(node)

    def _get_main_network(self, node: str) -> str:
        names = self._found[node].networks
        return names.get(self._network) or min(names.values(), default="")

    def _set_address(self, node: str, address: str) -> None:
        if node in self._addresses:
            dial_guard.allow_connections(f"{self._addresses[node]}.")
        self._addresses[node] = address
        dial_guard.forbid_connections(f"{address}.")

    def _inspect_container_of_node(self, node: str) -> Any:
        with self._engine.translate_errors(f"inspect the container {self._found[node].name}"):
            return self._engine.api.inspect_container(self._found[node].id)

    def _handle_exit(self, record: Exit) -> None:
        if self._closed:
            return  # only the supervision has ended; the container keeps running
        self._located.discard(record.node)
        super()._handle_exit(record)
        starting = self._client_hosts.pop(record.node, None)
        if starting is not None:
            starting.add_done_callback(lambda task: _disconnect_clients(task, record.node))
        if not record.expected and self._is_restarted_by_engine(record.node):
            task = asyncio.create_task(self._watch_for_automatic_restart(record.node))
            self._restart_watchers.add(task)
            task.add_done_callback(self._restart_watchers.discard)

    def _is_restarted_by_engine(self, node: str) -> bool:
        return True

    async def _watch_for_automatic_restart(self, node: str) -> None:
        """Wait to see whether Docker's restart policy restarts the node's container after it has exited.

        If it does, the node counts as running again.
        """
        try:
            # The engine pauses before it restarts a container, so the cuts are in place first.
            await self._send_request_to_hub({"op": "expect", "node": self._index[node]})
            while (state := (await run_on_thread(self._inspect_container_of_node, node))["State"])["Running"]:
                async with self._starts[node]:
                    if not (state["Restarting"] or self._restarters[node].is_held):
                        await self._start_container_again(node)
                        return
                await asyncio.sleep(_POLL_SECONDS)
            async with self._starts[node]:
                if not self.is_process_running(node):
                    await self._refresh_address(node)
        except (SetupError, InjectionError):
            # The crash is already reported, and the node counts as dead. If it stayed expected, the bridge
            # rules would keep blocking all new containers on this engine.
            with suppress(InjectionError):
                await self._send_request_to_hub({"op": "found", "node": self._index[node], "pid": 0})

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        """Run a command in the node's container.

        If the container is stopped or paused, the command fails with status 255.
        """
        return await self._hosts[node].run(argv, {}, timeout, user)

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int, *, is_raw: bool = False
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        self._check_has_address(node)
        return await super().connect(factory, node, port, is_raw=is_raw)

    def _check_has_address(self, node: str) -> None:
        if node not in self._located:
            raise ConnectionRefusedError(
                errno.ECONNREFUSED,
                f"{node}, the container {self._found[node].name}, does not run: no network",
            )

    async def create_client_in_network(
        self, factory: Callable[..., Any], *arguments: Any, at: str | None = None
    ) -> Any:
        """Create a client in the cluster's network, and return its proxy.

        If `at` names a node, the client shares that container's network, and stops working when the node is
        killed.
        """
        if at is not None:
            self._check_has_address(at)
        try:
            return await super().create_client_in_network(factory, *arguments, at=at)
        except SetupError:
            if at is not None:
                self._check_has_address(at)  # the node may have stopped meanwhile
            raise


def _disconnect_clients(starting: asyncio.Task[Any], node: str) -> None:
    """Disconnect the clients that shared the network of `node`, because its container has stopped.

    All their calls fail from now on. `starting` is the finished task that started the clients' process, and
    its result is the connection to that process. Nothing happens if the task failed or was cancelled.
    """
    if not starting.cancelled() and starting.exception() is None:
        starting.result().disconnect(f"{node} has ended, and the network of its container with it")


def find_containers(engine: Engine, names: Sequence[str]) -> tuple[list[ContainerInfo], str]:
    """Look up the containers, and return them with the id of a network that they all share.

    Raises SetupError if there is none, and as `inspect_containers` does.
    """
    found = inspect_containers(engine, names)
    common = set.intersection(*(set(one.networks) for one in found))
    if not common:
        raise SetupError(
            f"{', '.join(one.name for one in found)} have no network in common: docker network connect "
            "NETWORK CONTAINER gives a container another one"
        )
    return found, min(common, key=lambda network: found[0].networks[network])


def inspect_containers(engine: Engine, names: Sequence[str]) -> list[ContainerInfo]:
    """Look up the containers. Raises SetupError if one cannot serve as a node, or could not be restored."""
    found = [_inspect_container(engine, name) for name in names]
    for i, one in enumerate(found):
        if one in found[:i]:
            raise SetupError(f"{names[i]} is the container {one.name}, which is named already")
    for i, one in enumerate(found):
        for other in found[:i]:
            for network in one.networks.keys() & other.networks.keys():
                with engine.translate_errors(f"inspect the network {one.networks[network]}"):
                    driver = engine.api.inspect_network(network)["Driver"]
                if driver != "bridge":
                    raise SetupError(
                        f"{other.name} and {one.name} are both on {one.networks[network]}, a network of the "
                        f"driver {driver}: only links over a bridge can be cut"
                    )
    return found


def _inspect_container(engine: Engine, name: str) -> ContainerInfo:
    try:
        with engine.translate_errors(f"find the container {name}"):
            container = engine.api.inspect_container(name)
    except SetupError as error:
        if not engine.is_not_found_error(error.__cause__):
            raise
        raise SetupError(
            f"there is no container {name} on the Docker engine at {engine.url}: docker ps lists those that "
            "run"
        ) from error
    called, state = container["Name"].removeprefix("/"), container["State"]["Status"]
    if state != "running":
        remedy = "docker unpause" if state == "paused" else "docker start"
        raise SetupError(f"the container {called} does not run, it is {state}: {remedy} {called}")
    if container["HostConfig"]["AutoRemove"]:
        raise SetupError(
            f"the container {called} was created with --rm, so a kill would delete it. Create it without --rm"
        )
    mode = container["HostConfig"]["NetworkMode"]
    if mode in ("host", "none") or mode.startswith("container:"):
        whose = {"host": "that of its machine", "none": "none"}.get(mode, "another container's")
        raise SetupError(
            f"the container {called} has no network of its own (but {whose}), so its links cannot be cut: "
            "create it without --network, or on a bridge network"
        )
    return describe_container(container)


def describe_container(container: Any) -> ContainerInfo:
    """Convert the engine's description of a container."""
    networks = container["NetworkSettings"]["Networks"].items()
    grace = container["Config"].get("StopTimeout")
    restart = container["HostConfig"].get("RestartPolicy") or {}
    policy = parse_restart_policy(restart.get("Name") or "no")
    return ContainerInfo(
        id=container["Id"],
        name=container["Name"].removeprefix("/"),
        home=container["Config"]["WorkingDir"] or "/",
        networks={network["NetworkID"]: known for known, network in networks if network["IPAddress"]},
        environment=dict(one.partition("=")[::2] for one in container["Config"].get("Env") or ()),
        is_healthy=(container["State"].get("Health") or {}).get("Status") == "healthy",
        grace_seconds=_GRACE_SECONDS if grace is None or grace < 0 else grace,
        restart_policy=replace(policy, attempts_max=restart.get("MaximumRetryCount") or 0),
        image=container["Config"].get("Image") or "",
        command=[word for key in ("Entrypoint", "Cmd") for word in container["Config"].get(key) or ()],
    )
