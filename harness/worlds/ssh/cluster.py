"""The `ssh` world as the harness sees it. How it works is told in the package's docstring."""

from __future__ import annotations

import asyncio
import base64
import functools
import os
import shlex
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar

from splitbrain import ROOT
from splitbrain.harness.worlds import (
    DEFAULT_PACKAGES,
    Completed,
    InjectionError,
    Link,
    SetupError,
    Shape,
    Skew,
    cannot,
    shapes,
)
from splitbrain.harness.worlds.links.reset import RESETS
from splitbrain.harness.worlds.node.framing import HarnessEnd, read_frame
from splitbrain.harness.worlds.real import client_proxy, packages
from splitbrain.harness.worlds.real.client_proxy import ClientHost
from splitbrain.harness.worlds.real.cluster import CLOCKS
from splitbrain.harness.worlds.real.control import Host, numbered
from splitbrain.harness.worlds.real.disk_faults import DISKS, ROT, OnDisks
from splitbrain.harness.worlds.real.threads import made_on_thread, on_thread
from splitbrain.harness.worlds.resources import SCARCITY
from splitbrain.harness.worlds.ssh import abilities, hosts, leftovers, program, shaping, upload
from splitbrain.harness.worlds.ssh import client_proxy as lending
from splitbrain.harness.worlds.ssh import watchdog as keeper
from splitbrain.harness.worlds.ssh.abilities import Lacking
from splitbrain.harness.worlds.ssh.connection import Lost, Remote, as_socket, close
from splitbrain.harness.worlds.ssh.line import Line, Over
from splitbrain.harness.worlds.ssh.program import Order, Program

_Result = TypeVar("_Result")

CAPABILITIES = ROT | SCARCITY | {"commands", "clients", "users", "kill", "pause", "cut"}
SHAPES = shapes.KERNELS
"""What hosts can do besides, if their kernels have something for it."""

OWN_CLOCKS = frozenset({"clock offset", "clock reading"})
"""What of clocks the hosts' own can do."""

_PIECE_BYTES = 1 << 16
"""Of a file that is written: what one message carries. The kernel takes some 200 kB at once."""
_KNOCK_SECONDS = 1.0
_CLOCK_SECONDS_MAX = 2.0
"""A clock that is further off than this is told of."""


class Ssh:
    """The world as `--world=ssh --hosts=...` finds it.

    Implements `Configurable`, `OnDemand`, `Delivering`, `Varied`, `Shaping` and `Cleanable`.
    """

    name = "ssh"
    capabilities = CAPABILITIES
    foreign = True

    def __init__(self) -> None:
        self.options: dict[str, str | None] = {"hosts": None, "clocks": None}
        """clocks: whose are set off: the `hosts`' own; None: those of their processes."""
        self.tell: Callable[[str], None] = lambda line: None
        self.needed: frozenset[str] = frozenset()
        self.packages: tuple[str, ...] = DEFAULT_PACKAGES

    def missing(self) -> str | None:
        try:
            hosts.library()
        except SetupError as error:
            return str(error)
        return None

    def places(self) -> Sequence[str]:
        return [host.name for host in self._hosts()]

    def besides(self) -> frozenset[str]:
        return _besides(self._lacking(), self._own_clocks)

    def _lacking(self) -> Sequence[Lacking]:
        return _lacking(tuple(self._hosts()), self._own_clocks)

    @property
    def _own_clocks(self) -> bool:
        if (said := self.options["clocks"]) not in (None, "hosts"):
            raise SetupError(f"--clocks={said}: the only value is `hosts`, which sets the hosts' own clocks")
        return said is not None

    def forbidden(self) -> Mapping[str, str]:
        there = self._hosts()
        return {
            capability: f"{host.name}: {why}"
            for host, lacking in zip(there, self._lacking(), strict=True)
            for capabilities, why in (
                (CLOCKS, lacking.clocks),
                (DISKS, lacking.disks),
                (RESETS, lacking.resets),
            )
            if why is not None
            for capability in capabilities
        }

    def shaped_by(self) -> str:
        lacking = self._lacking()
        ways = {f"netfilter's queues, since {one.links[0]}" if one.links else "netem" for one in lacking}
        return " and ".join(sorted(ways))

    def _hosts(self) -> Sequence[hosts.Host]:
        return self._host_list().hosts

    def _host_list(self) -> hosts.HostList:
        said = self.options["hosts"]
        if said is None:
            raise SetupError(
                "the ssh world needs hosts: --hosts=web1,web2,web3, or a file with them, such as "
                "`vagrant ssh-config` prints"
            )
        return hosts.load(said)

    def clean(self) -> Iterator[str]:
        said = self.options["hosts"]
        yield from leftovers.clean(None if said is None else hosts.read(said), self.tell)

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        return asyncio.run(main)

    async def open(self, nodes: Sequence[str], directory: Path, seed: int = 0) -> SshCluster:
        """Make a cluster of the first hosts, one for each node."""
        listed = self._host_list()
        there = listed.hosts
        if len(nodes) > len(there):
            raise SetupError(f"there are {len(nodes)} nodes and only {len(there)} hosts")
        for line in (*listed.notes, *(host.describe() for host in there[: len(nodes)])):
            self.tell(line)
        remotes = {node: Remote(node, host) for node, host in zip(nodes, there, strict=False)}
        disks = bool(self.needed & DISKS)
        wanted = await on_thread(packages.require, self.packages)
        cluster = SshCluster(
            remotes, directory, self.tell, disks=disks, own_clocks=self._own_clocks, wanted=wanted
        )
        try:
            await cluster._boot()
        except BaseException:
            await cluster.close()
            raise
        return cluster


@functools.cache
def _lacking(there: tuple[hosts.Host, ...], own_clocks: bool) -> Sequence[Lacking]:
    """What each of them cannot do. SetupError if one does not answer."""

    def ask(host: hosts.Host) -> Lacking:
        remote = Remote(host.name, host)
        try:
            order = Order([upload.harness()], abilities.__name__, own_clocks)
            return Lacking(*program.begin(remote, lambda said: order, lambda line: None).hear())
        except Lost as error:
            remote.fail(str(error))
        finally:
            remote.close()

    with ThreadPoolExecutor() as threads:
        return list(threads.map(ask, there))


def _besides(lacking: Iterable[Lacking], own_clocks: bool) -> frozenset[str]:
    """What hosts can do that lack no more than this."""
    told = list(lacking)
    shapes = SHAPES if all(len(one.links) < shaping.WAYS for one in told) else frozenset()
    own = OWN_CLOCKS if own_clocks else CLOCKS
    clocks = own if all(one.clocks is None for one in told) else frozenset()
    disks = DISKS if all(one.disks is None for one in told) else frozenset()
    return shapes | clocks | disks | (RESETS if all(one.resets is None for one in told) else frozenset())


@dataclass(frozen=True)
class _Machine:
    """What a host has said of itself."""

    kind: Mapping[str, Any]
    """Its Python and what that runs on, as `boot` tells it."""
    dialled: str
    """The address of its own at which SSH found it,"""
    port: int
    """and the port."""
    greeting: Mapping[str, Any]
    """As `keeper` tells it."""
    direct: str | None
    """The address at which this machine's own connections reach any port of it, if they do."""
    visitor: str | None
    """The address from which they come."""
    wanted: Sequence[packages.Package]
    """The Python packages that the system needs there."""

    @cached_property
    def agent(self) -> Sequence[upload.Folder]:
        """What this project's agent needs there."""
        return upload.agent(), upload.libraries(self.wanted, self.kind)


class SshCluster(OnDisks):
    """Implements `harness.worlds.Cluster`. Made by `Ssh.open`; belongs to the event loop that ran then."""

    capabilities = CAPABILITIES

    def __init__(
        self,
        remotes: Mapping[str, Remote],
        directory: Path,
        tell: Callable[[str], None],
        *,
        disks: bool,
        own_clocks: bool,
        wanted: Sequence[packages.Package],
    ) -> None:
        """`own_clocks`: whether the hosts' own clocks are set off, and not those of their processes.
        `wanted`: the packages that `python` can import on the hosts."""
        super().__init__(tuple(remotes), directory)
        self.run_name = uuid.uuid4().hex[:8]
        self._remotes = remotes
        self._disks = disks
        self._tell = tell
        self._own_clocks = own_clocks
        self._wanted = wanted
        self._machines: dict[str, _Machine] = {}
        self._addresses: dict[str, str] = {}
        self._lines: dict[str, Line] = {}
        self._ends: dict[str, HarnessEnd] = {}
        self._agents: dict[str, asyncio.Task[None]] = {}
        """Those that were brought, or are being brought, to a node."""
        self._local: subprocess.Popen[bytes] | None = None
        """The process of the clients beside the nodes."""
        self._closed = False

    # --- Up and down

    async def _boot(self) -> None:
        try:
            for node in self.nodes:
                (self._directory / node).mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise SetupError(f"no logs can be kept in {self._directory}: {error}") from error
        # Of two runs that begin at once, the one that has the first host gets the others, too.
        first, *others = sorted(self.nodes, key=lambda node: self._remotes[node].host.hostname)
        await self._take(first)
        taken = await asyncio.gather(*map(self._take, others), return_exceptions=True)
        for one in taken:
            if isinstance(one, BaseException):
                raise one
        for node in self.nodes:
            self._hosts[node] = Host(node, self._ends[node].socket, self._ended)
        self._addresses = {node: self._find_address(node) for node in self.nodes}
        known = {address for node in self.nodes for address in self._said_addresses(node)}
        for node, host in self._machines.items():
            if host.visitor in known:  # this machine is a node's: cuts would be its own, too
                self._machines[node] = replace(host, direct=None)
        able = CAPABILITIES | _besides(map(self._lacking, self.nodes), self._own_clocks)
        self.capabilities = able if self._disks else able - DISKS
        await asyncio.gather(*map(self._introduce, self.nodes))

    async def _introduce(self, node: str) -> None:
        """See whether the node reaches the others. A firewall may let only the system's own ports pass: what
        is found is told, and keeps nobody from running."""
        others = {self.address(other): other for other in self.nodes if other != node}
        doors = [[address, self._machines[other].greeting["door"]] for address, other in others.items()]
        try:
            await self._hosts[node].request({"op": "knock", "doors": doors})
        except InjectionError as error:
            closed = [str(self._remotes[others[one]]) for one in str(error).split() if one in others]
            names = ", ".join(closed) or error
            self._tell(
                f"{self._remotes[node]} does not get through to {names}: is there a firewall between them?"
            )

    async def _take(self, node: str) -> None:
        await on_thread(self._begin, node, threads=self._remotes[node].threads)

    def _begin(self, node: str) -> None:
        """Have a keeper begin on the node's host. SetupError if it cannot."""
        remote = self._remotes[node]
        said: Mapping[str, Any] = {}

        def begin(again: bool) -> Program:
            def plan(host: Mapping[str, Any]) -> Order:
                nonlocal said
                said = host
                self._remember(remote)
                ports = sorted({host["port"], *(one.host.port for one in self._remotes.values())})
                order = {"run": self.run_name, "again": again, "home": self.home(node), "ports": ports}
                order |= {"gone": keeper.GONE_SECONDS, "disk": self._disks, "own clock": self._own_clocks}
                return Order([upload.harness()], "splitbrain.harness.worlds.ssh.watchdog", order)

            patience = {"patience": keeper.SILENT_SECONDS} if again else {}
            return program.begin(remote, plan, self._tell, **patience)

        def take_up(again: bool = True) -> tuple[Program, Mapping[str, Any]]:
            relay = begin(again)
            greeting = relay.hear()
            if "error" in greeting:
                close(relay.channel)
                raise Over(greeting["error"])
            return relay, greeting

        try:
            relay, greeting = take_up(again=False)
        except (Lost, Over) as error:
            remote.fail(str(error))
        off = greeting["clock"] - time.time()
        if abs(off) > _CLOCK_SECONDS_MAX:
            self._tell(
                f"{remote}: its clock is {abs(off):,.0f} s {'ahead' if off > 0 else 'behind'}, and its log "
                "with it: sudo timedatectl set-ntp true"
            )
        line = Line(remote, relay, lambda: take_up()[0], self._note)
        try:
            read_frame(line.read)
        except EOFError:
            remote.fail(f"nothing can be run there: {line.why}")
        self._lines[node] = line
        self._ends[node] = HarnessEnd(line)
        visitor = self._knock(remote, greeting)
        direct = remote.peer if visitor is not None else None
        self._machines[node] = _Machine(
            said["kind"], said["address"], said["port"], greeting, direct, visitor, self._wanted
        )

    def _remember(self, remote: Remote) -> None:
        try:
            leftovers.remember(remote.host)
        except OSError as error:
            self._tell(f"{remote}: `splitbrain clean --machines` will not know it: {error}")

    def _knock(self, remote: Remote, greeting: Mapping[str, Any]) -> str | None:
        """From which address this machine gets there without SSH: if whoever is there when it dials a port of
        the host's is really that host."""
        if remote.peer is None or remote.peer not in greeting["addresses"]:
            return None
        try:
            with socket.create_connection((remote.peer, greeting["door"]), timeout=_KNOCK_SECONDS) as door:
                word = door.recv(len(greeting["word"]), socket.MSG_WAITALL)
                visitor: str = door.getsockname()[0]
        except OSError:
            return None
        return visitor if word.decode(errors="replace") == greeting["word"] else None

    def _note(self, line: str) -> None:
        self._tell(line)
        with (self._directory / "ssh.log").open("a") as log:
            log.write(f"{time.strftime('%H:%M:%S')} {line}\n")

    async def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        await self._end_clients()
        for bringing in self._agents.values():
            bringing.cancel()  # no-op for those that have ended
            await asyncio.wait([bringing])
        await self._end_nodes()
        for node in self._ends.keys() - self._hosts.keys():
            self._ends[node].socket.close()
        await asyncio.gather(
            *(on_thread(end.wait, threads=self._remotes[node].threads) for node, end in self._ends.items())
        )
        for remote in self._remotes.values():
            remote.close()
        if self._local is not None:
            await on_thread(self._local.wait)  # it has seen its socket's end

    # --- Addresses and files

    def _own(self, node: str) -> set[str]:
        """The addresses that this host alone has: others are of networks that each host has for itself."""
        others = {one for other in self.nodes if other != node for one in self._said_addresses(other)}
        return set(self._said_addresses(node)) - others

    def _said_addresses(self, node: str) -> Sequence[str]:
        found: Sequence[str] = self._machines[node].greeting["addresses"]
        return found

    def _find_address(self, node: str) -> str:
        """By which the other nodes reach this one."""
        remote, dialled = self._remotes[node], self._machines[node].dialled
        if remote.host.address is not None:
            return remote.host.address
        own = sorted(one for one in self._own(node) if ":" not in one)
        if dialled in own:
            return dialled
        if len(own) != 1:
            remote.fail(
                f"where do the other nodes find it ({', '.join(own) or 'nowhere'})? Say address=... "
                "behind it, in a file for --hosts"
            )
        return own[0]

    def _all_addresses(self, node: str) -> set[str]:
        """By which others may know it: clouds have some that the host itself does not know."""
        return self._own(node) | {self.address(node)}

    def address(self, node: str) -> str:
        return self._addresses[node]

    def home(self, node: str) -> str:
        self._index[node]
        return f"{keeper.HOMES}/{node}"

    async def write(self, node: str, name: str, data: bytes) -> None:
        path = f"{self.home(node)}/{name}"
        for start in range(0, len(data) or 1, _PIECE_BYTES):
            piece = base64.b64encode(data[start : start + _PIECE_BYTES]).decode()
            request = {"op": "write", "path": path, "data": piece, "more": start > 0}
            await self._hosts[node].request(request)

    async def read(self, node: str, name: str) -> bytes:
        path = f"{self.home(node)}/{name}"
        done = await self.run(node, ["cat", path])
        if done.returncode:
            raise FileNotFoundError(path)
        return done.stdout

    # --- Processes

    def enter(self, node: str) -> str:
        return f"{shlex.join(self._remotes[node].host.ssh('-t'))} sh"

    def python(self, node: str) -> Sequence[str]:
        path = "PYTHONPATH=" + ":".join(folder.path for folder in self._machines[node].agent)
        return ["env", path, self._remotes[node].host.python]

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        await self._bring_agent(node, argv)
        await self._boot_node(node)
        await self._start_process(node, argv, {**self._environment(node), **env}, user)

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> Completed:
        await self._bring_agent(node, argv)
        return await self._hosts[node].run(argv, self._environment(node), timeout, user)

    def _environment(self, node: str) -> Mapping[str, str]:
        found: Mapping[str, str] = self._machines[node].greeting["environment"]
        return found

    async def _bring_agent(self, node: str, argv: Sequence[str]) -> None:
        """Once, if the command needs it."""
        if list(argv[:2]) != list(self.python(node)[:2]):
            return
        bringing = self._agents.get(node)
        if bringing is None or (bringing.done() and (bringing.cancelled() or bringing.exception())):
            call = on_thread(self._bring, node, threads=self._remotes[node].threads)
            bringing = self._agents[node] = asyncio.create_task(call)
        await asyncio.shield(bringing)

    def _bring(self, node: str) -> None:
        # By a connection of its own: where the way or the host is slow, signs of life would wait for files.
        remote, order = Remote(node, self._remotes[node].host), Order(self._machines[node].agent)
        try:
            program.insist(remote, lambda: program.begin(remote, lambda host: order, self._tell).end())
        finally:
            remote.close()

    # --- Links, and those who are not nodes

    async def cut(self, links: Iterable[Link]) -> None:
        wanted = set(links)
        numbered(wanted, self._index)  # or there is no such link
        done = await asyncio.gather(
            *(self._deafen(node, wanted) for node in self.nodes), return_exceptions=True
        )
        for one in done:
            if isinstance(one, BaseException):
                raise one

    async def _deafen(self, node: str, cut: Set[Link]) -> None:
        """Have the host drop what comes from those who are cut off from it."""
        senders = sorted({one for sender, to in cut if to == node for one in self._all_addresses(sender)})
        try:
            await self._hosts[node].request({"op": "cut", "from": senders})
        except InjectionError as error:
            raise InjectionError(f"{self._remotes[node]}: {self._lines[node].why or error}") from error

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        if lacking := self._unshaped():
            raise InjectionError(f"nothing shapes links there: {'; '.join(lacking)}")
        numbered(links, self._index)  # or there is no such link

        async def apply(node: str) -> None:
            shapes: dict[Shape, list[Sequence[str]]] = {}
            for (sender, receiver), shape in links.items():
                if sender == node:
                    shapes.setdefault(shape, []).append(sorted(self._all_addresses(receiver)))
            told = [(asdict(shape), receivers) for shape, receivers in shapes.items()]
            try:
                await self._hosts[node].request({"op": "shape", "shapes": told})
            except InjectionError as error:
                raise InjectionError(f"{self._remotes[node]}: {error}") from error

        done = await asyncio.gather(*(apply(node) for node in self.nodes), return_exceptions=True)
        for one in done:
            if isinstance(one, BaseException):
                raise one

    def _spared_ports(self) -> Sequence[int]:
        """Of SSH, whoever speaks it."""
        own = {machine.port for machine in self._machines.values()}
        return sorted(own | {one.host.port for one in self._remotes.values()})

    def _unshaped(self) -> list[str]:
        """The hosts that cannot do it, each with the reasons."""
        lacking = {node: self._lacking(node).links for node in self.nodes}
        return [
            f"{self._remotes[node]}: {', and '.join(why)}"
            for node, why in lacking.items()
            if len(why) == shaping.WAYS
        ]

    async def set_clock(self, node: str, skew: Skew) -> None:
        if not self._own_clocks:
            await super().set_clock(node, skew)
        elif lacking := skew.needs - self.capabilities:
            raise cannot(self, *sorted(lacking))
        else:
            await self._hosts[node].request({"op": "date", "offset": skew.offset})

    def _lacking(self, node: str) -> Lacking:
        return Lacking(*self._machines[node].greeting["lacking"])

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        loop = asyncio.get_running_loop()
        if (direct := self._machines[node].direct) is not None:
            return await loop.create_connection(factory, direct, port)
        threads = self._remotes[node].threads
        sock = await made_on_thread(self._tunnel, node, port, undo=socket.socket.close, threads=threads)
        try:
            return await loop.create_connection(factory, sock=sock)
        except BaseException:
            sock.close()
            raise

    def _tunnel(self, node: str, port: int) -> socket.socket:
        return as_socket(self._remotes[node].dial(self.address(node), port))

    async def _start_client_host(self, at: str | None) -> ClientHost:
        log = self._directory / "clients.log"
        if at is not None:
            sock = await on_thread(self._visit, at, threads=self._remotes[at].threads)
            return await ClientHost.on(sock, log, path=())
        for node in self.nodes:
            if self._machines[node].direct != self.address(node):
                self._remotes[node].fail(
                    f"clients with sockets of their own do not reach {self.address(node)} from this machine: "
                    "run the harness in the nodes' network, or make them `at` a node"
                )
        ours, theirs = socket.socketpair()
        with theirs, log.open("ab") as file:
            self._local = subprocess.Popen(  # noqa: ASYNC220 (a moment, once)
                [sys.executable, "-P", "-m", client_proxy.MODULE, str(theirs.fileno())],
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
        return await ClientHost.on(ours, log)

    def _visit(self, node: str) -> socket.socket:
        """Start a process of clients on the node's host."""
        remote, kind = self._remotes[node], self._machines[node].kind
        order = Order([upload.harness()], "splitbrain.harness.worlds.ssh.client_host")
        visit = program.insist(remote, lambda: program.begin(remote, lambda host: order, self._tell))
        return lending.as_socket(visit, kind, self._directory / "clients.log")
