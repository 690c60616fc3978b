"""The parts that new and adopted Docker clusters share: the hub, connections to nodes, and client
containers."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain import ROOT
from splitbrain.harness.worlds import InjectionError, SetupError, shapes
from splitbrain.harness.worlds.capabilities import REQUEST_FAULTS
from splitbrain.harness.worlds.docker import hub, images, own_container
from splitbrain.harness.worlds.docker.engine import HUB, AttachedStreams, Engine, format_resource_name
from splitbrain.harness.worlds.docker.tunnel import Tunnel
from splitbrain.harness.worlds.endpoints import USUAL
from splitbrain.harness.worlds.links.families import KERNEL_MODULES, KERNEL_REQUIREMENT
from splitbrain.harness.worlds.links.reset import Connection
from splitbrain.harness.worlds.node.framing import HarnessTunnelEnd, read_frame
from splitbrain.harness.worlds.real import bundle, dial_guard
from splitbrain.harness.worlds.real.call_watching import CallWatching
from splitbrain.harness.worlds.real.client_proxy import ClientHostConnection
from splitbrain.harness.worlds.real.control import ControlChannel
from splitbrain.harness.worlds.real.threads import run_on_thread

CAPABILITIES = shapes.SHAPE_CAPABILITIES | {"commands", "clients", "users", "kill", "pause", "cut"}


class ContainerCluster(CallWatching):
    """The base class of clusters whose nodes are containers. It is bound to the event loop on which it
    boots."""

    _network: str
    """The name or id of the Docker network that all nodes are on."""
    endpoints = USUAL
    client_files: Sequence[str] = ()
    """The files and directories that the command of `--client` needs."""

    def __init__(
        self, engine: Engine, own: images.Image, run_name: str, nodes: Sequence[str], directory: Path
    ) -> None:
        """Set up the cluster's state.

        `own` is splitbrain's own image, in which the helper container (the hub) and the clients run.
        """
        super().__init__(nodes, directory)
        self.run_name = run_name
        self._engine = engine
        self._own = own
        self._attached: dict[str, AttachedStreams] = {}
        """The containers that this run created, by role."""
        self._hub_network = ""
        """The identifier of the hub's network namespace, from its greeting."""
        self._tunnel = Tunnel(self._start_tunnel)

    def address(self, node: str) -> str:
        raise NotImplementedError

    def get_container_name(self, node: str) -> str:
        """Return the name of the node's container."""
        raise NotImplementedError

    # --- Containers

    async def _start_hub(self, *arguments: str, labels: Mapping[str, str] | None = None, **host: Any) -> None:
        """Start the hub, the helper container that injects network faults.

        It must be the run's first container, because `splitbrain clean` treats the containers of a run
        without a hub as leftovers.
        """
        host = {"network_mode": "host", "cap_add": ["NET_ADMIN", "NET_RAW"], **host}
        command = self._own.build_module_command("hub", *arguments)
        end, self._hub_network = await run_on_thread(
            lambda: self._start_container(HUB, self._own.name, command, labels=labels or {}, host=host)
        )
        self._hub = ControlChannel(
            end.socket, "the hub of the docker world", lambda notice: None, lambda: None
        )

    async def _create_firewall_rules(self, ports: Sequence[Sequence[tuple[int, str]]]) -> None:
        """Have the hub create its nftables rules. `ports` lists each node's (bridge port index, MAC address)
        pairs."""
        try:
            await self._send_request_to_hub({"op": "boot", "run": self.run_name, "ports": ports})
        except InjectionError as error:
            raise SetupError(
                f"the network of the Docker engine at {self._engine.url} cannot be cut: {error}. "
                f"{KERNEL_REQUIREMENT} If it has them as modules, load them on the engine's host: "
                f"sudo modprobe -a {' '.join(KERNEL_MODULES)}"
            ) from error

    async def _deny_egress_to_host(self) -> None:
        """Keep the run's containers from connecting to the engine's host, which internal networks allow."""
        try:
            await self._send_request_to_hub({"op": "close", "run": self.run_name})
        except InjectionError as error:
            raise SetupError(
                f"egress cannot be denied on the Docker engine at {self._engine.url}: {error}. It needs "
                "nftables: on the engine's host, sudo modprobe -a nf_tables nft_ct nft_reject_inet. Or open "
                "the run's network with --egress=allow"
            ) from error

    def _start_container(
        self, role: str, image: str, command: Sequence[str], **settings: Any
    ) -> tuple[HarnessTunnelEnd, Any]:
        """Start one of the run's containers. Return the connection to it, and the first message that it
        sent."""
        return self._open_control_tunnel(
            self._start_and_attach(role, image, command, **settings), self._make_resource_name(role)
        )

    def _open_control_tunnel(self, attached: AttachedStreams, name: str) -> tuple[HarnessTunnelEnd, Any]:
        try:
            _, greeting = read_frame(attached.read)
        except EOFError:
            attached.close_and_wait()
            stderr = attached.stderr_tail.decode(errors="replace").strip()
            raise SetupError(f"the container {name} ended at once: {stderr}") from None
        return HarnessTunnelEnd(attached), json.loads(greeting)

    def _start_and_attach(
        self, role: str, image: str, command: Sequence[str], **settings: Any
    ) -> AttachedStreams:
        attached = self._engine.start_container(self.run_name, role, image, command, **settings)
        attached.log = self._directory / "docker.log"
        self._attached[role] = attached
        return attached

    def _make_resource_name(self, role: str) -> str:
        return format_resource_name(self.run_name, role)

    # --- Nodes

    def _read_file(self, node: str, path: str) -> bytes:
        """Return the contents of a file in the node's container. Raises FileNotFoundError."""
        try:
            with self._engine.translate_errors(f"read {path} of {node}"):
                archive = self._engine.get_archive(self.get_container_name(node), path)
        except SetupError as error:
            if self._engine.is_not_found_error(error.__cause__):
                raise FileNotFoundError(path) from None
            raise
        with archive:
            file = archive.extractfile(archive.getmembers()[0])
            if file is None:
                raise IsADirectoryError(path)
            return file.read()

    def build_shell_command(self, node: str) -> str:
        return f"docker exec -it {self.get_container_name(node)} sh"

    # --- Links and clients

    async def _reset_connections(
        self, node: str, peers: Sequence[str], exempt_ports: Sequence[int]
    ) -> Sequence[Connection]:
        return await run_on_thread(
            self._reset_connections_from_sidecar, node, json.dumps({"peers": peers, "spared": exempt_ports})
        )

    def _reset_connections_from_sidecar(self, node: str, reset_argument: str) -> Sequence[Connection]:
        """Reset some of the node's TCP connections, and return those connections.

        A temporary container that shares the node's network does this, because the node's own container lacks
        the NET_ADMIN capability. It runs the program `links.reset` with the argument `reset_argument`, which
        selects the connections.
        """
        command = self._own.build_module_command(
            "reset", reset_argument, package="splitbrain.harness.worlds.links"
        )
        host = {"network_mode": f"container:{self.get_container_name(node)}", "cap_add": ["NET_ADMIN"]}
        role = f"reset-{node}"
        attached = self._start_and_attach(role, self._own.name, command, host=host)
        try:
            found: Sequence[Connection] = json.loads(attached.read_line())
            return found
        except EOFError as error:
            stderr = attached.stderr_tail.decode(errors="replace").strip().rpartition("\n")[2]
            raise InjectionError(stderr) from error
        finally:
            attached.close_and_wait()
            self._engine.await_removal(attached.container)
            del self._attached[role]

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int, *, is_raw: bool = False
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        loop, port = asyncio.get_running_loop(), self.endpoints.get_port(port)
        # A process in the hub's network namespace reaches the bridge directly. Its packets are not forwarded,
        # so cuts do not affect them. A rootless or remote engine needs the tunnel.
        if self._hub_network != hub.read_network_namespace_id():
            sock = await run_on_thread(self._tunnel.connect, self.address(node), port)
        else:
            sock = dial_guard.UnrestrictedSocket(socket.AF_INET, socket.SOCK_STREAM)
        try:
            if isinstance(sock, dial_guard.UnrestrictedSocket):
                sock.setblocking(False)
                await loop.sock_connect(sock, (self.address(node), port))
            tls = None if is_raw else self.endpoints.get_tls_context()
        except BaseException:
            sock.close()
            raise
        # The transport owns the socket from here on. Closing it during a cancelled handshake would free a
        # descriptor that the event loop still watches.
        transport, protocol = await loop.create_connection(
            factory, sock=sock, ssl=tls, server_hostname=node if tls else None
        )
        self._note_own_connection(node, transport)
        return transport, protocol

    def _start_tunnel(self) -> AttachedStreams:
        """Start the tunnel's far end in the hub, which reaches the nodes even where the harness cannot."""
        return self._engine.start_command(
            self._attached[HUB].container, self._own.build_module_command("tunnel")
        )

    async def _close_client_hosts(self) -> None:
        await super()._close_client_hosts()
        await run_on_thread(self._tunnel.close)

    async def _start_client_host(self, at_node: str | None) -> ClientHostConnection:
        attached = await run_on_thread(self._start_client_container, at_node)
        if at_node is None and REQUEST_FAULTS in self.capabilities:
            port, address = await run_on_thread(self._read_bridge_port, attached.container)
            await self._send_request_to_hub({"op": "client", "port": int(port), "address": address})
        return await ClientHostConnection.from_socket(
            attached.open_relay_socket(), self._directory / "clients.log"
        )

    def _read_bridge_port(self, container: str) -> list[str]:
        """Return the index of a container's bridge port, and its MAC address."""
        command = ["cat", "/sys/class/net/eth0/iflink", "/sys/class/net/eth0/address"]
        with self._engine.translate_errors("find the clients' bridge port"):
            made = self._engine.api.exec_create(container, command)
            return bytes(self._engine.api.exec_start(made["Id"])).decode().split()

    def _get_extra_hosts_entries(self) -> dict[str, str]:
        """Return the extra /etc/hosts entries for clients, beyond what Docker's DNS resolves."""
        return {}

    def _list_client_files(self) -> list[str]:
        """Return what clients need beside libraries: the run's directory, their certificate, and the files of
        `--client`. Debian keeps parts of Java in /etc."""
        paths = [self._directory, *Path("/etc").glob("alternatives"), *Path("/etc").glob("java*")]
        paths += [Path("/bin")] * bool(self.client_files)  # for `#!/bin/sh`
        return [
            *map(str, paths),
            *filter(None, [self.endpoints.certificate, self.endpoints.key]),
            *self.client_files,
        ]

    def _start_client_container(self, at_node: str | None) -> AttachedStreams:
        """Start the container in which clients run.

        It has the harness's libraries, since a client may import any of them.
        """
        role = "clients" if at_node is None else f"clients-at-{at_node}"
        if role in self._attached:  # an earlier one has exited; its name is free once it is removed
            self._engine.await_removal(self._attached[role].container)
        if at_node is None:
            host: dict[str, Any] = {
                "network_mode": self._network,
                "extra_hosts": self._get_extra_hosts_entries(),
            }
        else:
            host = {"network_mode": f"container:{self.get_container_name(at_node)}"}
        image, labels, files = own_container.describe_client_container(
            self._engine, self._own.name, [*bundle.list_library_directories(), *self._list_client_files()]
        )
        try:
            attached = self._start_and_attach(
                role,
                image,
                [sys.executable, "-P", "-m", "splitbrain.harness.worlds.docker.relay", "clients"],
                environment={**os.environ, "PYTHONPATH": str(ROOT)},
                working_dir=os.getcwd(),
                labels=labels,
                host={**host, **files},
            )
        except SetupError as error:
            _, invalid, why = str(error).partition("invalid mount config")
            if not invalid:
                raise
            raise SetupError(
                f"the Docker engine at {self._engine.url} does not see this machine's files, which clients "
                "with sockets of their own need: run the harness on the engine's machine, as a user whose "
                f"files it may read ({why.rpartition(': ')[2]})"
            ) from error
        attached.log = self._directory / "clients.log"
        return attached
