"""A `Cluster` of pods: its faults, clients and commands. `sources` says where the pods come from."""

from __future__ import annotations

import asyncio
import errno
import json
import math
import shlex
import socket
import threading
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence, Set
from contextlib import ExitStack, suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

from splitbrain.harness import limits
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.worlds import BaseCluster, CommandResult, Exit, Link, SetupError, Shape
from splitbrain.harness.worlds.endpoints import USUAL
from splitbrain.harness.worlds.errors import InjectionError
from splitbrain.harness.worlds.kubernetes import cuts, helper, pods, variables
from splitbrain.harness.worlds.kubernetes.api import WATCH_SECONDS, Api, ApiError
from splitbrain.harness.worlds.kubernetes.client_network import ClientNetwork
from splitbrain.harness.worlds.kubernetes.replica import RESTART_SECONDS, Replica, RunContext
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES, Connection
from splitbrain.harness.worlds.real import dial_guard
from splitbrain.harness.worlds.real.client_proxy import ClientHostConnection
from splitbrain.harness.worlds.real.cluster import RealCluster
from splitbrain.harness.worlds.real.control import to_numbered_links
from splitbrain.harness.worlds.shapes import SHAPE_CAPABILITIES

CAPABILITIES = SHAPE_CAPABILITIES | RESET_CAPABILITIES | {"commands", "clients", "stop", "cut"}
SIGNAL_CAPABILITIES = frozenset({"kill", "pause"})
"""What pods with `shareProcessNamespace` add."""

_POLL_SECONDS = 0.1
_PROGRESS_SECONDS = 10.0
_UNREACHABLE = 255
_TRIED_LINKS_MAX = 100


class PodCluster(RealCluster, BaseCluster):
    """The pods of one run. Implements `ClusterOfExistingNodes` and `ClusterOfContainers`."""

    capabilities = CAPABILITIES | SIGNAL_CAPABILITIES
    endpoints = USUAL
    restart_seconds = RESTART_SECONDS
    _hosts: dict[str, Any]
    """The replicas, which answer the requests of `RealCluster` as a node's init does."""
    _selector: str

    def __init__(self, api: Api, run_name: str, nodes: Sequence[str], directory: Path, image: str) -> None:
        super().__init__(nodes, directory)
        self.run_name = run_name
        self.tell: Callable[[str], None] = lambda line: None
        self._api = api
        self._context = RunContext(
            api,
            self._directory,
            f"splitbrain-{run_name}",
            image,
            self._on_attach,
            self._on_exit,
            self._add_note,
        )
        self._replicas: dict[str, Replica] = self._hosts
        """The nodes, and the replicas that get no faults."""
        self._pods: dict[str, Any] = {}
        """The selected pods by uid."""
        self._addresses: dict[str, str] = {}
        self._owners: dict[str, str] = {}
        """The last replica that had each address. Clients may still use an old one."""
        self._cut: frozenset[Link] = frozenset()
        self._marks = dict(zip(nodes, cuts.MARKS, strict=False))
        self._tried: set[Link] = set()
        """The links on which the marks were tried."""
        self._shapes: Mapping[Link, Shape] = {}
        self._shaped_counts: dict[str, tuple[helper.AgentConnection | None, int | None]] = {}
        """Each node's agent and its total of shaped packets, at the last count."""
        self._variables: dict[str, dict[str, str]] = {}
        """Those of each node's main container."""
        self._files: dict[tuple[str, str], str] = {}
        self._cleanups = ExitStack()
        self._is_ready = False
        self._closed = threading.Event()

    # --- Up and down

    @abstractmethod
    async def _acquire_pods(self, needed: frozenset[str]) -> None:
        """Check the permissions, and fill `_replicas`."""

    @abstractmethod
    async def _release_pods(self) -> None: ...

    async def boot(self, needed: frozenset[str]) -> None:
        """Wait until every pod is ready and has its agent. `needed` has the capabilities of the faults."""
        self._make_directories()
        await asyncio.to_thread(helper.build_archive)
        await self._acquire_pods(needed)
        loop = asyncio.get_running_loop()
        threading.Thread(target=self._watch_pods, args=[loop], daemon=True).start()
        self._cleanups.callback(asyncio.create_task(self._follow_replacements()).cancel)
        excused_restarts = await self._start_pods()

        async def explain() -> str:
            return self._explain_not_ready(excused_restarts)

        await self._await_start(explain)
        self._is_ready = True
        for name, replica in self._replicas.items():
            main = pods.get_main_container(replica.pod)
            command = [*main.get("command", ()), *main.get("args", ())]
            self.launch_log.variables.update(
                (one["name"], one.get("value", "")) for one in main.get("env", ())
            )
            self.launch_log.add_start(name, command, {}, main.get("image", ""))

    async def _start_pods(self) -> int:
        """Create the pods, if the run has its own. Return how many of their restarts so far are excused."""
        return 0

    async def has_busy_node(self) -> bool:
        return False  # no init of ours sees the pods' threads

    def list_sampled_nodes(self) -> Sequence[str]:
        return ()

    async def _await_start(
        self, explain: Callable[[], Awaitable[str]], seconds: float = _POLL_SECONDS
    ) -> None:
        """Wait until `explain`, which is called so many seconds apart, returns "". Raises SetupError."""
        clock = asyncio.get_running_loop().time
        timeout = limits.get_setup_timeout(helper.START_SECONDS)
        told = clock()
        async for _ in Polls(timeout, seconds):
            if not (reason := await explain()):
                return
            if clock() - told > _PROGRESS_SECONDS:
                told = clock()
                self.tell(reason)
        raise SetupError(
            f"after {timeout:g} s, {reason} (logs and events: {self._directory}); {limits.SETUP_REMEDY}"
        )

    def _explain_not_ready(self, excused_restarts: float) -> str:
        """Return why the first replica is not ready, or "". Raises SetupError if one never will be."""
        reasons = []
        for replica in self._replicas.values():
            if replica.failure is not None:
                raise SetupError(replica.failure)
            why = (
                "it has no pod"
                if replica.is_vacant
                else pods.explain_not_ready(replica.pod, excused_restarts)
            )
            if why := why or "its helper is starting" * (not replica.is_running):
                reasons.append(f"{replica.name} is not ready: {why}")
        return next(iter(reasons), "")

    async def close(self) -> None:
        if self._closed.is_set():
            return
        self._closed.set()
        try:
            await self._close_client_hosts()
            self._cleanups.close()
            await asyncio.gather(*(replica.close() for replica in self._replicas.values()))
            if self._replicas:
                with suppress(ApiError, OSError):
                    await asyncio.to_thread(self._save_events)
        finally:
            try:
                await self._release_pods()
            finally:
                self._api.close()

    def _is_own_event(self, event: Any) -> bool:
        return True

    def _save_events(self) -> None:
        lines = [
            f"{one.get('lastTimestamp') or one['metadata']['creationTimestamp']} {one.get('type')} "
            f"{one['involvedObject'].get('name')} {one.get('reason')}: {one.get('message')}\n"
            for one in filter(self._is_own_event, self._api.request("GET", "events")["items"])
        ]
        log = self.get_log_path("Events")  # no replica's name has a capital
        log.parent.mkdir(exist_ok=True)
        log.write_text("".join(sorted(lines, key=lambda line: line.partition(" ")[0])))

    def _add_note(self, note: str) -> None:
        """Show a note on the terminal and in the report."""
        self.tell(note)
        with suppress(OSError), (self._directory / "isolation.txt").open("a") as file:
            file.write(f"{note}\n")

    # --- Following the pods

    def _watch_pods(self, loop: asyncio.AbstractEventLoop) -> None:
        while not self._closed.is_set():
            with suppress(ApiError, RuntimeError):  # an agent's connection reports a lasting outage
                listed = self._api.request("GET", "pods", labelSelector=self._selector)
                loop.call_soon_threadsafe(self._replace_pods, listed["items"])
                query = {
                    "watch": 1,
                    "timeoutSeconds": WATCH_SECONDS,
                    "resourceVersion": listed["metadata"]["resourceVersion"],
                }
                rest = b""
                for chunk in self._api.stream("pods", labelSelector=self._selector, **query):
                    *lines, rest = (rest + chunk).split(b"\n")
                    for event in map(json.loads, lines):
                        if event["type"] != "ERROR":
                            loop.call_soon_threadsafe(
                                self._update_pod, event["object"], event["type"] == "DELETED"
                            )
            self._closed.wait(5 * _POLL_SECONDS)

    def _replace_pods(self, listed: Sequence[Any]) -> None:
        for uid in self._pods.keys() - {pod["metadata"]["uid"] for pod in listed}:
            self._update_pod(self._pods[uid], True)
        for pod in listed:
            self._update_pod(pod, False)

    def _update_pod(self, pod: Any, is_gone: bool) -> None:
        self._pods[uid := pod["metadata"]["uid"]] = pod
        if is_gone:
            del self._pods[uid]
        for replica in () if self._closed.is_set() else self._replicas.values():
            if not replica.is_vacant and replica.pod["metadata"]["uid"] == uid:
                replica.update(pod, is_gone=is_gone)

    async def _follow_replacements(self) -> None:
        """Give new pods to vacant replicas, and keep the addresses in the network faults current."""
        replicas, applied = self._replicas.values(), None
        while True:
            for replica in (one for one in replicas if one.is_vacant):
                taken = {one.pod["metadata"]["uid"] for one in replicas if one.pod}
                for uid, pod in self._pods.items():
                    fits = pods.get_group(pod) == replica.group and replica.pod_name in (
                        None,
                        pod["metadata"]["name"],
                    )
                    if fits and uid not in taken and not pods.is_leaving(pod):
                        replica.update(pod)
                        break
            if (addresses := [one.addresses for one in replicas]) != applied:
                with suppress(InjectionError):  # it is tried again, and the replica reports a lost agent
                    await self._apply_network_faults()
                    applied = addresses
            await asyncio.sleep(_POLL_SECONDS)

    async def _on_attach(self, replica: Replica) -> None:
        if not (found := [one for one in replica.addresses if ":" not in one]):
            raise SetupError(f"{replica.name} has no IPv4 address, which clients and probes need")
        self._addresses[replica.name] = found[0]
        self._owners[found[0]] = replica.name
        self._probe_ports[replica.name] = replica.probe_port
        dial_guard.forbid_connections(f"{found[0]}.")
        self._cleanups.callback(dial_guard.allow_connections, f"{found[0]}.")
        await self._apply_network_faults()

    def _on_exit(self, record: Exit) -> None:
        if self._is_ready and (record.lost or record.node in self.nodes):
            self._handle_exit(record)
        elif self._is_ready:
            self._add_note(f"{record.node}, which gets no faults, has ended: {record.status}")

    # --- Nodes

    def _find(self, name: str) -> Replica:
        """Return the replica with this name, or a service's first one. Raises SetupError."""
        for replica in self._replicas.values():
            if name in (replica.name, replica.group):
                return replica
        raise SetupError(f"there is no service or replica {name!r}; there are {', '.join(self._replicas)}")

    def list_spared_services(self) -> Sequence[str]:
        return sorted(self._replicas.keys() - self.nodes)

    def address(self, node: str) -> str:
        """Return the last known address. A new pod has another one."""
        return self._addresses[self._find(node).name]

    def get_log_path(self, node: str) -> Path:
        return self._directory / node / "log"

    def get_home_directory(self, node: str) -> str:
        return str(pods.get_main_container(self._find(node).pod).get("workingDir", "."))

    def get_grace_seconds(self, node: str) -> float:
        return float(self._find(node).pod["spec"]["terminationGracePeriodSeconds"])

    def build_shell_command(self, node: str) -> str:
        place = [f"--context={self._api.context}", f"--namespace={self._api.namespace}"]
        return shlex.join(
            ["kubectl", *place, "exec", "-it", self._find(node).pod["metadata"]["name"], "--", "sh"]
        )

    async def kill(self, node: str) -> None:
        await self._replicas[node].kill()

    async def pause(self, node: str) -> None:
        await self._replicas[node].pause()

    async def resume(self, node: str) -> None:
        await self._replicas[node].resume()

    async def stop(self, node: str, timeout: float = 10.0) -> None:
        """Delete the node's pod, as a rollout does."""
        await self._replicas[node].delete_pod(math.ceil(timeout))

    async def start_again(self, node: str) -> None:
        replica = self._replicas[node]
        try:
            await replica.start()
        except SetupError as error:
            if replica.failure or not (unready := replica.list_unready_predecessors(self._replicas.values())):
                raise
            raise SetupError(
                f"{error}. Unless its `podManagementPolicy` is `Parallel`, a StatefulSet creates a pod only "
                f"when all earlier ones are ready, and these are not: {', '.join(unready)}"
            ) from error

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        """Run a command in the main container. Kubernetes cannot kill it after a timeout."""
        replica = self._find(node)
        if user is not None:
            self._refuse(node, f"no command runs as {user}")
        if not replica.is_running:
            return CommandResult(_UNREACHABLE, b"", f"{node} does not run\n".encode())
        names = replica.pod["metadata"]["name"], pods.get_main_container(replica.pod)["name"]
        timeout, remedy = limits.adjust_if_setting_up(timeout)
        try:
            with ExitStack() as stack:
                stream = await asyncio.to_thread(self._api.execute, *names, argv)
                stack.callback(stream.interrupt)
                return await asyncio.wait_for(asyncio.to_thread(stream.await_result), timeout)
        except TimeoutError:
            raise TimeoutError(f"{argv[0]} on {node} did not end within {timeout:g} s{remedy}") from None
        except (ApiError, EOFError) as error:
            has_broken = not isinstance(error, ApiError) or isinstance(error.__cause__, OSError)
            if replica.is_running and not (has_broken or pods.is_leaving(replica.pod)):
                raise SetupError(f"cannot run {argv[0]} on {node}: {error}") from error
            return CommandResult(_UNREACHABLE, b"", f"{error}\n".encode())

    async def read(self, node: str, name: str) -> bytes:
        if (done := await self.run(node, ["cat", "--", name])).returncode:
            raise FileNotFoundError(errno.ENOENT, done.stderr.decode(errors="replace").strip(), name)
        return done.stdout

    async def read_variable(self, node: str, name: str) -> str | None:
        """Return a variable of the pod's specification. NAME_FILE may name a file that has the value."""
        if node not in self._variables:
            pod = self._find(node).pod
            self._variables[node] = await asyncio.to_thread(variables.fetch_variables, self._api, pod)
        if not (path := self._variables[node].get(f"{name}_FILE")):
            return self._variables[node].get(name) or None
        if (node, path) not in self._files:
            self._files[node, path] = (await self.read(node, path)).decode().rstrip("\r\n")
        return self._files[node, path]

    async def await_port(self, node: str, usual_port: int, timeout: float) -> str | None:
        port = self.endpoints.get_port(usual_port)
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                async for _ in Polls(timeout, _POLL_SECONDS):
                    with suppress(OSError), await self._dial(None, self.address(node), port):
                        return None
        return f"{node} does not listen on port {port} at its pod's address"

    def enable_assertions(self) -> None:
        raise SetupError("--assertions: the kubernetes world cannot collect them")

    async def write(self, node: str, name: str, data: bytes) -> None:
        self._refuse(node, f"{name} is not written")

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        self._refuse(node, f"{argv[0]} is not started")

    async def wipe(self, node: str) -> None:
        self._refuse(node, "no data is deleted")

    def get_python_command(self, node: str) -> Sequence[str]:
        self._refuse(node, "this project has no Python")

    def _refuse(self, node: str, what: str) -> NoReturn:
        raise SetupError(f"{node} is a pod, which runs as it is specified: {what} there")

    # --- Links

    async def cut(self, links: Iterable[Link]) -> None:
        to_numbered_links(links := frozenset(links), self._index)  # raises for an unknown link
        is_heal, self._cut = bool(self._cut) and not links, links
        untried = [one for one in links - self._tried if all(self._replicas[node].agent for node in one)]
        # A lost or delayed probe would seem to show that its mark works.
        trial = set(sorted({*untried} - self._shapes.keys())[:_TRIED_LINKS_MAX])
        await asyncio.gather(*(self._send_cut(node, is_new=True, by_mark_only=trial) for node in self.nodes))
        if trial:
            await self._try_marks(trial)
            await asyncio.gather(*map(self._send_cut, self.nodes))
        if is_heal:
            await self._await_restarts_by_probes()

    async def _await_restarts_by_probes(self) -> None:
        await asyncio.gather(*(self._replicas[node].await_restart_by_probe() for node in self.nodes))

    async def _try_marks(self, links: Set[Link]) -> None:
        """Report if a probe crosses links that are cut by marks alone, as they are through some Services."""
        self._tried |= links
        await self.send_probes(token := f"marks-{len(self._tried)}", links, 3)
        if crossed := await self.receive_probes(token):
            names = ", ".join(f"{sender} to {receiver}" for sender, receiver in sorted(crossed))
            self._add_note(
                f"packets from {names} arrive without a DSCP mark, so cuts miss them if they go through a "
                "Service that masquerades its clients; use a headless Service between the nodes"
            )

    async def shape(self, links: Mapping[Link, Shape]) -> None:
        to_numbered_links(links, self._index)
        is_heal, self._shapes = bool(self._shapes) and not links, dict(links)
        await asyncio.gather(*map(self._send_shapes, self.nodes))
        if is_heal:
            await self._await_restarts_by_probes()

    async def count_dropped_packets(self) -> int:
        counts = await asyncio.gather(*(self._replicas[node].request({"op": "count"}) for node in self.nodes))
        return sum(filter(None, counts))

    async def take_shaped_packet_count(self) -> int | None:
        counts = await asyncio.gather(*map(self._take_shaped_packet_count_of, self.nodes))
        return sum(filter(None, counts)) or (None if None in counts else 0)

    async def _take_shaped_packet_count_of(self, node: str) -> int | None:
        agent, total = self._replicas[node].agent, None
        with suppress(InjectionError):  # the replica reports a lost agent
            total = await self._replicas[node].request({"op": "count shaped"})
        total = total if isinstance(total, int) else None
        last_agent, last_total = self._shaped_counts.get(node, (None, None))
        self._shaped_counts[node] = agent, total
        if agent is not last_agent:
            return total or None  # the deleted pod has taken its count with it
        return None if total is None or last_total is None else total - last_total

    async def _apply_network_faults(self) -> None:
        for send, links in ((self._send_cut, self._cut), (self._send_shapes, self._shapes)):
            await asyncio.gather(*map(send, {node for link in links for node in link}))

    async def _send_cut(self, node: str, is_new: bool = False, by_mark_only: Set[Link] = frozenset()) -> None:
        by_address = self._cut - by_mark_only
        cut = {
            "senders": [one for a, b in by_address if b == node for one in self._replicas[a].addresses],
            "receivers": [one for a, b in by_address if a == node for one in self._replicas[b].addresses],
            "sender_marks": [mark for sender, mark in self._marks.items() if (sender, node) in self._cut],
            "own_mark": self._marks.get(node) if any(sender == node for sender, _ in self._cut) else None,
        }
        request = {"op": "cut", "cut": cut, "is new": is_new, "probe ports": [*self._probe_ports.values()]}
        await self._replicas[node].request(request)

    async def _send_shapes(self, node: str) -> None:
        receivers: dict[Shape, list[list[str]]] = {}
        for (sender, receiver), shape in self._shapes.items():
            if sender == node:
                receivers.setdefault(shape, []).append(self._replicas[receiver].addresses)
        shapes = [(asdict(shape), addresses) for shape, addresses in receivers.items()]
        await self._replicas[node].request({"op": "shape", "shapes": shapes})

    async def send_probes(self, token: str, links: Iterable[Link], count: int) -> None:
        await super().send_probes(token, [one for one in links if self._replicas[one[1]].agent], count)

    async def _reset_connections(
        self, node: str, peers: Sequence[str], exempt_ports: Sequence[int]
    ) -> Sequence[Connection]:
        return list(await self._replicas[node].request({"op": "reset", "peers": peers}))

    # --- Clients

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int, *, is_raw: bool = False
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        tls = None if is_raw else self.endpoints.get_tls_context()
        sock = await self._connect_to_replica(None, self._find(node), self.endpoints.get_port(port))
        return await asyncio.get_running_loop().create_connection(
            factory, sock=sock, ssl=tls, server_hostname=node if tls else None
        )

    async def _dial(self, at: str | None, address: str, port: int) -> socket.socket:
        """Connect to the replica that has or had the address. Clients can reach nothing else."""
        if address not in self._owners:
            raise OSError(errno.EHOSTUNREACH, f"{address} is no pod of this run")
        return await self._connect_to_replica(at, self._replicas[self._owners[address]], port)

    async def _connect_to_replica(self, at: str | None, replica: Replica, port: int) -> socket.socket:
        """Connect from the pod of the node `at`, or else from the replica's own, where no cut applies."""
        agent = (replica if at is None else self._replicas[at]).agent
        if agent is None or not replica.is_running:
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"{replica.name} does not run")
        ours, theirs = socket.socketpair()
        try:
            await agent.connect(self.address(replica.name), port, theirs)
        except BaseException:
            ours.close()
            raise
        return ours

    async def _start_client_host(self, at_node: str | None) -> ClientHostConnection:
        lines = [f"127.0.0.1 localhost {socket.gethostname()}\n"]
        for name, replica in self._replicas.items():
            spec = replica.pod["spec"]
            parts = [spec.get("hostname", name)]
            parts += (
                [spec["subdomain"], self._api.namespace, "svc", "cluster.local"]
                if "subdomain" in spec
                else []
            )
            names = (".".join(parts[: count + 1]) for count in range(len(parts)))
            lines.append(f"{self.address(name)} {name} {' '.join(names)}\n")
        hosts = self._directory / f"hosts-{at_node or 'Clients'}"
        hosts.write_text("".join(lines))
        network = ClientNetwork(partial(self._dial, at_node), hosts, self._directory / "clients.log")
        self._cleanups.callback(network.close)
        return await network.connect()
