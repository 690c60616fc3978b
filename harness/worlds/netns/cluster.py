"""The `netns` world: real processes, with each node in its own network namespace. It does not need root.

Rules
-----
1. The harness stays outside the namespaces. It starts one helper (`netns.hub`), which creates them and
   everything in them. Clients reach the nodes through sockets that the hub creates and passes out.
2. When the harness exits, however that happens, so does the helper, and with it every process, interface,
   mount and rule. The helper and the nodes have their own sessions, so Ctrl-C reaches only the harness.
3. A node resembles a host: it has its own interfaces, host name, process ids and /proc, and it can resolve
   the other nodes' names. Outside the homes and `--share`, the nodes have one private copy of this machine's
   files (`netns.file_copy`), and each has its own temporary directories (`netns.temporary`). Its processes
   run as root of the world's user namespace, or as another user in a nested one. Outside, they all belong to
   the user who runs the harness.
4. After a cut heals, an established TCP connection resumes at the kernel's next retransmission, which may
   take up to twice as long as the cut lasted. Recovery bounds must allow for that, as on any network.
5. Clients are the user's test code, so they have the machine's own files. They reach none of its sockets
   (`netns.machine_sockets`).
"""

from __future__ import annotations

import asyncio
import compileall
import json
import os
import re
import socket
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import cache
from glob import glob
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from weakref import WeakSet

from splitbrain import ROOT
from splitbrain.harness import limits
from splitbrain.harness.faults.file_calls import SYSCALL_CAPABILITIES
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.harness.records.node_files import FIXED_HOMES_PATH
from splitbrain.harness.store.checkouts import find_root, is_common_directory
from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import (
    CommandResult,
    InjectionError,
    SetupError,
    fast_loop,
    linux,
    make_unsupported_error,
    shapes,
)
from splitbrain.harness.worlds.capabilities import (
    CLIENT_LINKS,
    DISK_JOURNAL,
    FIXED_HOMES,
    GOROUTINE_HOLD,
    NEW_ADDRESS,
    REQUEST_FAULTS,
)
from splitbrain.harness.worlds.disk.change_trap import ChangePattern
from splitbrain.harness.worlds.links.reset import RESET_CAPABILITIES
from splitbrain.harness.worlds.netns import temporary
from splitbrain.harness.worlds.netns.addresses import NETWORKS, AddressBook
from splitbrain.harness.worlds.netns.changes_directory import ChangesDirectory
from splitbrain.harness.worlds.netns.client_links import ClientLinks
from splitbrain.harness.worlds.netns.hub_server import ForkedHub, HubServer
from splitbrain.harness.worlds.netns.named_paths import find_named_paths
from splitbrain.harness.worlds.netns.published import PublishedDirectory
from splitbrain.harness.worlds.node.plug import SILENT_KILL_STEPS
from splitbrain.harness.worlds.real import client_proxy, dial_guard
from splitbrain.harness.worlds.real.call_watching import CallWatching
from splitbrain.harness.worlds.real.client_proxy import ClientHostConnection
from splitbrain.harness.worlds.real.cluster import CLOCK_CAPABILITIES
from splitbrain.harness.worlds.real.control import (
    ControlChannel,
    NodeHandle,
)
from splitbrain.harness.worlds.real.disk_faults import (
    CORRUPTION_CAPABILITIES,
    DISK_CAPABILITIES,
    PLUG_CAPABILITIES,
)
from splitbrain.harness.worlds.real.goroutine_holds import GoroutineHolds
from splitbrain.harness.worlds.resources import RESOURCE_CAPABILITIES
from splitbrain.harness.worlds.world import AMONG_NODES, WITHIN_RUN, PrivateEntry, ProbeIsolation

_Result = TypeVar("_Result")

CAPABILITIES = (
    CORRUPTION_CAPABILITIES
    | shapes.SHAPE_CAPABILITIES
    | RESOURCE_CAPABILITIES
    | {"commands", "clients", "users", "kill", "pause", "cut"}
)

_TRACER_CAPABILITIES = CLOCK_CAPABILITIES | {GOROUTINE_HOLD}

NODES_MAX = 253
"""The host addresses of a /24, minus one for the hub."""

_PROBE_SECONDS = 60.0
_END_TIMEOUT_SECONDS = 30.0
_LISTING_TIMEOUT_SECONDS = 5.0
_LOG = "netns.log"

_hub_server: HubServer | None = None


class Netns:
    """The `netns` world.

    Implements `World`, `ConfigurableWorld`, `WorldWithLazyFaultSetup`, `TrafficShapingWorld`,
    `WorldWithServices`, `WorldWithNamedPaths`, `WorldWithPrivateDirectories`,
    `WorldWithConstantSurroundings` and `WorldWithHostSpecificCapabilities`.
    """

    name = "netns"
    capabilities = CAPABILITIES
    foreign = False

    def __init__(self) -> None:
        self.needed: frozenset[str] = frozenset()
        self.services: Mapping[str, Sequence[str]] = {}
        self.options: dict[str, str | None] = dict.fromkeys(("share", "egress"))
        self.tell: Callable[[str], None] = lambda line: None
        self.user_words: Sequence[str] = ()
        self.client_words: Sequence[str] = ()
        self.system_file: str | None = None
        self.writes_only_in_homes = False
        self.has_short_homes = False
        self.has_unique_addresses = False
        """Whether a cluster's addresses must differ from those of this process's other open clusters."""
        self.private_entries: Sequence[PrivateEntry] = ()
        self.read_only_paths: Sequence[str] = ()

    def list_configured_hosts(self) -> None:
        """Check the options. Raises SetupError."""
        if self.options["egress"] == "allow":
            raise SetupError("--egress=allow: the netns world has no route to outside hosts; use --compose")
        self._plan_sharing()

    def _list_share_items(self) -> list[str]:
        return [*filter(None, map(str.strip, (self.options["share"] or "").split(",")))]

    def _find_common_directories(self) -> dict[str, bool]:
        """Return those of `nodes:` and `run:`, each with whether it is the latter. Raises SetupError."""
        common: dict[str, bool] = {}
        for item in self._list_share_items():
            if item.startswith((AMONG_NODES, WITHIN_RUN)):
                path, known = item.partition(":")[2], temporary.list_temporary_directories()
                if not os.path.isabs(path) or (directory := os.path.realpath(path)) not in known:
                    raise SetupError(f"--share={item}: after the colon, write one of {', '.join(known)}")
                common[directory] = common.get(directory, False) or item.startswith(WITHIN_RUN)
        return common

    def _list_opened_paths(self) -> list[str]:
        """Return the paths at which `--share` gives the run the machine's own files. Raises SetupError."""
        opened = []
        for item in self._list_share_items():
            if item.startswith((AMONG_NODES, WITHIN_RUN)):
                continue
            path = Path(os.path.expanduser(item)).absolute()
            # Only an existing path can be mounted, and a new one may become a file or a directory.
            existing = next(one for one in (path, *path.parents) if os.path.exists(one))
            if existing != path:
                if os.sep not in item or temporary.find_entry(str(path)) is None:
                    raise SetupError(f"--share={item}: there is no such path; create it first")
                self.tell(f"{item} does not exist yet, so the run shares all of {existing}; create it first")
            opened.append(str(existing))
        return opened

    def _plan_sharing(self) -> tuple[list[str], list[str], dict[str, bool]]:
        """Return `opened`, `shared` and `common` for `hub.NodeSpec`. Raises SetupError."""
        opened, common = self._list_opened_paths(), self._find_common_directories()
        shared = [*filter(None, map(temporary.find_entry, {*opened, *map(os.path.realpath, opened)}))]
        if both := sorted(common.keys() & shared):
            raise SetupError(f"--share names {both[0]} with and without a prefix; remove one of them")
        for entry in _find_entries_in_words(self.user_words):
            if os.path.lexists(entry):
                shared.append(entry)
            elif (directory := os.path.dirname(entry)) not in (*shared, *common):
                common[directory] = os.access(directory, os.W_OK)
                self.tell(
                    f"the run names {entry}, which does not exist yet, so its nodes share all of "
                    f"{directory}; create it first, or use a path in each node's own directory"
                )
        return opened, shared, common

    def _list_named_paths(self) -> list[str]:
        """Return the directories in which the run's programs probably write."""
        texts = [*self.user_words, *self.client_words, *os.environ.values(), os.path.expanduser("~")]
        paths = {path for text in texts for path in re.findall(r"""/[^\s'",;:=&|<>()]+""", text)}
        found = filter(os.path.isdir, {*paths, *map(os.path.dirname, paths), os.curdir})
        return sorted(map(os.path.abspath, found))

    def _list_projects(self) -> list[str]:
        """Return the tops of the working directory's project and the system file's."""
        if self.writes_only_in_homes:
            return []
        directories = [Path.cwd()]
        if self.system_file:
            directories.append(Path(self.system_file).resolve().parent)
        tops = {find_root(one) for one in directories}
        if not self.user_words:  # no built-in system writes in splitbrain's own checkout
            tops.discard(ROOT.resolve())
        tops = {one for one in tops if not is_common_directory(one)}
        return sorted(str(one) for one in tops if tops.isdisjoint(one.parents))

    def prepare_client_probe(self, command: Sequence[str]) -> ProbeIsolation:
        from splitbrain.harness.worlds.netns.isolation import Isolation  # Windows lacks its imports

        quiet = Netns()  # the run reports what it shares
        quiet.options = self.options
        opened, shared, _ = quiet._plan_sharing()
        return Isolation(frozenset(opened), frozenset(shared), frozenset(self._list_projects()))

    def find_setup_problem(self) -> str | None:
        """Return why this machine cannot run the `netns` world and how to fix that, or None if it can.

        The first line is the cause, and stands alone. To find out, a subprocess creates a small cluster.
        """
        return _detect_features().missing

    def get_traffic_shaper_name(self) -> str:
        return _require_netns_support().shaped_by

    def detect_extra_capabilities(self) -> frozenset[str]:
        forbidden = self.explain_missing_capabilities()
        return frozenset(
            ability
            for ability in _TRACER_CAPABILITIES
            | DISK_CAPABILITIES
            | RESET_CAPABILITIES
            | SYSCALL_CAPABILITIES
            | PLUG_CAPABILITIES
            | {REQUEST_FAULTS, CLIENT_LINKS, DISK_JOURNAL}
            if ability not in forbidden
        )

    def explain_missing_capabilities(self) -> Mapping[str, str]:
        probed = _require_netns_support()
        return {
            ability: why
            for abilities, why in (
                (_TRACER_CAPABILITIES, probed.clocks_missing),
                (DISK_CAPABILITIES | {DISK_JOURNAL}, probed.disks_missing),
                (RESET_CAPABILITIES, probed.resets_missing),
                (SYSCALL_CAPABILITIES, probed.syscalls_missing),
            )
            if why is not None
            for ability in abilities
        }

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        return fast_loop.run(main)

    async def open(self, nodes: Sequence[str], directory: Path, seed: int = 0) -> NetnsCluster:
        """Create a cluster of 1 to 253 nodes, usually from 198.18.0.1. Five nodes take about 0.3 s.

        If the cluster is not closed, it dies with the thread that opened it.
        """
        self.private_entries = ()
        spared = [host for hosts in self.services.values() for host in hosts if host not in nodes]
        if not 1 <= len(nodes) <= NODES_MAX - len(spared) or len(set(nodes)) != len(nodes):
            raise SetupError(
                f"a netns cluster has 1 to {NODES_MAX} nodes with different names, not {nodes!r}"
            )
        opened, shared, common = self._plan_sharing()
        has_fixed_homes = bool(self.needed & {DISK_JOURNAL, FIXED_HOMES})
        short_homes = _choose_short_homes(shared) if has_fixed_homes or self.has_short_homes else None
        if has_fixed_homes and short_homes != FIXED_HOMES_PATH:
            raise SetupError("crash images need a private /run on each node; share only existing paths in it")
        network = dial_guard.forbid_least_used(NETWORKS if self.has_unique_addresses else NETWORKS[:1])
        disks = bool(self.needed & {*DISK_CAPABILITIES, DISK_JOURNAL})
        cluster = NetnsCluster([*nodes, *spared], directory, network, disks=disks)
        cluster.capabilities |= self.needed & {*SYSCALL_CAPABILITIES, *PLUG_CAPABILITIES, DISK_JOURNAL}
        cluster._tell, cluster._named = self.tell, self._list_named_paths()
        cluster._opened, cluster._shared, cluster._common = opened, shared, common
        # It fills these when it closes.
        self.private_entries, self.read_only_paths = cluster._private_entries, cluster._read_only_paths
        cluster._has_fixed_homes, cluster._short_homes = has_fixed_homes, short_homes
        cluster._projects = self._list_projects()
        cluster._has_changes_on_disk = not self.writes_only_in_homes
        try:
            await cluster._boot(self.services)
            for node in cluster._hosts if DISK_JOURNAL in self.needed else ():
                await cluster._hosts[node].request({"op": "journal", "step": "begin"})
            cluster.nodes = tuple(nodes)  # faults choose among these
            if GOROUTINE_HOLD in self.needed:
                await cluster.enable_goroutine_holds()
            if CLIENT_LINKS in self.needed:
                await cluster.enable_client_links()
            if REQUEST_FAULTS in self.needed:
                await cluster.enable_request_faults()
            if "message order" in self.needed:
                await asyncio.gather(*(one.request({"op": "avoid bbr"}) for one in cluster._hosts.values()))
        except BaseException:
            await cluster.close()
            raise
        return cluster


def _find_entries_in_words(words: Sequence[str]) -> list[str]:
    # A word with spaces is a script, in which a new path is usually the program's own file.
    return sorted(temporary.find_named_entries(one for one in words if " " not in one) - {FIXED_HOMES_PATH})


def _choose_short_homes(shared: Sequence[str]) -> str | None:
    """Return a constant path for the homes. Its mount point must not be created on the machine."""
    usual, name = os.path.split(FIXED_HOMES_PATH)
    private = [one for one in temporary.list_temporary_directories() if one not in shared]
    return os.path.join(usual if usual in private else private[-1], name) if private else None


class _SupportedFeatures(NamedTuple):
    """The result of testing which of the world's features this machine supports."""

    missing: str | None
    """Why the world cannot be created, or None."""
    shaped_by: str = ""
    clocks_missing: str | None = None
    """Why clock faults are unavailable, or None."""
    disks_missing: str | None = None
    """Why disk and power faults are unavailable, or None."""
    resets_missing: str | None = None
    """Why connection resets are unavailable, or None."""
    syscalls_missing: str | None = None
    """Why faults at system calls are unavailable, or None."""


def _require_netns_support() -> _SupportedFeatures:
    """Return this machine's supported features. Raises SetupError if it cannot run the world at all."""
    found = _detect_features()
    if found.missing is not None:
        raise SetupError(found.missing)
    return found


@cache
def _detect_features() -> _SupportedFeatures:
    if problem := remedies.explain_missing_linux("the netns world"):
        return _SupportedFeatures(problem)
    timeout = limits.get_setup_timeout(_PROBE_SECONDS)
    if _hub_server is not None and (features := _hub_server.probe(timeout)):
        return _SupportedFeatures(None, *features)
    try:
        probe = subprocess.run(
            _build_hub_command("probe"),
            env=_build_hub_environment(),
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout,
            check=False,
        )
    except subprocess.TimeoutExpired:
        why = (
            f"its probe took over {timeout:g} s; try again when the machine is less busy\n"
            f"Or raise --limit={limits.SETUP.name}=SECONDS"
        )
    except OSError as error:
        why = f"its probe cannot be started: {error}"
    else:
        if probe.returncode == 0:
            return _SupportedFeatures(None, *json.loads(probe.stdout))
        # The last line of a traceback is its cause.
        last_error = probe.stderr.strip().rpartition("\n")[2]
        why = probe.stdout.strip() or last_error or f"its probe ended with the status {probe.returncode}"
    return _SupportedFeatures(_format_unsupported_message(why))


def _format_unsupported_message(why: str) -> str:
    return f"the netns world cannot be made on this machine: {why.strip()}\n{remedies.suggest_other_worlds()}"


def _build_hub_command(argument: str) -> list[str]:
    return [sys.executable, "-P", "-m", "splitbrain.harness.worlds.netns.hub", argument]


def _build_hub_environment() -> dict[str, str]:
    # The helper must import this same copy of splitbrain, however the harness found it.
    path = filter(None, [str(ROOT), os.environ.get("PYTHONPATH")])
    return {**os.environ, "PYTHONPATH": os.pathsep.join(path)}


@cache
def _compile_proconsul() -> None:
    """Write its bytecode. What the nodes write ends with their run, so each run would compile it again."""
    sources = ROOT / "splitbrain" / "impl"
    if not sys.dont_write_bytecode and os.access(sources, os.W_OK):
        compileall.compile_dir(sources, quiet=2)


def start_hub_server() -> HubServer:
    """Make the clusters of this process and of its forks open faster. Raises OSError."""
    global _hub_server
    _hub_server = HubServer(_build_hub_environment())
    return _hub_server


class NetnsCluster(GoroutineHolds, CallWatching, ClientLinks):
    """A `Cluster` of network namespaces. It is bound to the event loop on which `Netns.open` created it."""

    def __init__(self, nodes: Sequence[str], directory: Path, network: str, *, disks: bool) -> None:
        super().__init__(nodes, directory)
        self.capabilities = (
            CAPABILITIES
            | CLOCK_CAPABILITIES
            | RESET_CAPABILITIES
            | (DISK_CAPABILITIES if disks else frozenset())
        )
        self._network: str | None = network
        """The prefix of its addresses, which `dial_guard` forbids until the cluster closes."""
        self._address_book = AddressBook(self.nodes, self._directory / "hosts", network)
        self._helper: subprocess.Popen[bytes] | ForkedHub | None = None
        self._transports: WeakSet[asyncio.Transport] = WeakSet()
        self._tell: Callable[[str], None] = lambda line: None
        self._opened: Sequence[str] = ()
        self._named: Sequence[str] = ()
        self._read_only_paths: list[str] = []
        self._shared: Sequence[str] = ()
        self._common: Mapping[str, bool] = {}
        self._published: dict[str, PublishedDirectory] = {}
        self._private_entries: list[PrivateEntry] = []
        self._hosts_by_named_path: defaultdict[str, set[str]] = defaultdict(set)
        self._paths_in_commands: set[str] = set()
        self._reported_paths: set[str] = set()
        self._started: set[str] = set()
        self._has_fixed_homes = False
        self._short_homes: str | None = None
        """The directory in which the nodes see their homes, unless that is the run's."""
        self._projects: Sequence[str] = ()
        self._has_changes_on_disk = True
        """A run that changes nothing needs no disk, which may take seconds to free the directories."""
        self._changes: ChangesDirectory | None = None
        self._space_error: str | None = None
        self.first_wipe_ns: int | None = None
        """When a disk was first wiped or swapped, on the machine's monotonic clock."""

    async def _boot(self, services: Mapping[str, Sequence[str]]) -> None:
        try:
            pairs = [socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET) for _ in (None, *self.nodes)]
        except OSError as error:
            raise SetupError(f"the netns world cannot be made: {error.strerror}; see `ulimit -n`") from error
        (hub, *hosts), inner = zip(*pairs, strict=True)
        self._hub = ControlChannel(hub, "the hub of the netns world", lambda notice: None, lambda: None)
        self._hosts = {
            node: NodeHandle(node, host, self._handle_exit)
            for node, host in zip(self.nodes, hosts, strict=True)
        }
        fds = [theirs.fileno() for theirs in inner]
        names = self._address_book.hosts_file
        try:
            for node in self.nodes:
                (self._get_home_path(node) / "data").mkdir(parents=True, exist_ok=True)
            self._address_book.create_file(services)
            for path in (path for path, is_published in self._common.items() if is_published):
                self._published[path] = PublishedDirectory(path, _build_hub_environment())
            if self._has_changes_on_disk:
                self._changes = ChangesDirectory(self._directory)
            self._helper = self._start_hub_process(fds)
        except OSError as error:
            raise SetupError(f"the netns world cannot be made in {self._directory}: {error}") from error
        finally:
            for theirs in inner:
                theirs.close()
        common = dict.fromkeys(self._common) | {path: one.path for path, one in self._published.items()}
        specs = [
            {
                "name": node,
                "directory": str(self._get_home_path(node)),
                "home": self.get_short_home_directory(node),
                "is_fixed": self._has_fixed_homes,
                "address": self.address(node),
                "fd": fd,
                "disk": self._supports_disk_faults,
                "shared": self._shared,
                "common": common,
            }
            for node, fd in zip(self.nodes, fds[1:], strict=True)
        ]
        opened = [*self._opened, str(self._directory), *filter(None, common.values())]
        specs[0] |= {
            "opened": opened,
            "named": self._named,
            "user_opened": self._opened,
            "projects": self._projects,
        }
        if self._changes is not None:
            specs[0]["changes"] = self._changes.path
        try:
            space_error = await self._hub.send_request_for_result(
                {"op": "boot", "parent": os.getpid(), "nodes": specs, "hosts": str(names)}
            )
        except InjectionError as error:
            log = (self._directory / _LOG).read_text(errors="replace")
            raise SetupError(_format_unsupported_message(f"{error}\n{log}")) from error
        if space_error:
            raise SetupError(space_error)

    def _start_hub_process(self, fds: Sequence[int]) -> subprocess.Popen[bytes] | ForkedHub:
        with open(self._directory / _LOG, "ab") as log:
            if _hub_server is not None and (forked := _hub_server.fork(log.fileno(), fds)):
                return forked
            return subprocess.Popen(
                _build_hub_command(str(fds[0])),
                env=_build_hub_environment(),
                pass_fds=fds,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def list_spared_services(self) -> Sequence[str]:
        """Return the hosts that have had a process, and are not nodes. A one-time job runs only commands."""
        return sorted(self._started.difference(self.nodes))

    def address(self, node: str) -> str:
        return self._address_book.addresses[node]

    def _list_all_addresses(self, node: str) -> set[str]:
        return {self._address_book.client_address if node == CLIENT_END else self.address(node)}

    async def move_to_new_address(self, node: str) -> None:
        if NEW_ADDRESS not in self.capabilities:
            raise make_unsupported_error(self, NEW_ADDRESS)
        await self._hold_down(node)
        await self._vanish(node, SILENT_KILL_STEPS)
        await self._hosts[node].request({"op": "address", "address": self._address_book.move(node)})

    def get_python_command(self, node: str) -> Sequence[str]:
        _compile_proconsul()
        return super().get_python_command(node)

    def get_home_directory(self, node: str) -> str:
        path = self._get_home_path(node)
        return self.get_short_home_directory(node) if self._has_fixed_homes else str(path)

    def get_short_home_directory(self, node: str) -> str:
        path = self._get_home_path(node)
        return f"{self._short_homes}/{node}" if self._short_homes else str(path)

    def _get_home_path(self, node: str) -> Path:
        self._index[node]
        return self._directory / node

    def _resolve_name(self, node: str, name: str) -> Path:
        prefix = f"{self.get_short_home_directory(node)}/"
        return self._get_home_path(node) / os.fspath(name).removeprefix(prefix)

    async def write(self, node: str, name: str, data: bytes) -> None:
        self.launch_log.add_file(node, name, data)
        path, directory = self._resolve_name(node, name), self._directory.resolve()
        is_in_home = path.is_relative_to(self._get_home_path(node)) and ".." not in path.parts
        if is_in_home and not path.resolve().is_relative_to(directory):  # a crash image may have any link
            raise SetupError(
                f"cannot write {name} on {node}: a symbolic link leads out of the run's directory"
            )
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        if DISK_JOURNAL in self.capabilities and path.is_relative_to(self._get_home_path(node) / "data"):
            await self._hosts[node].request({"op": "journal", "step": "snapshot"})

    async def _unmount_disk(self, node: str) -> None:
        self.first_wipe_ns = self.first_wipe_ns or time.monotonic_ns()
        await super()._unmount_disk(node)

    async def delay_syncs(self, seconds: float) -> None:
        """Let half of the syncs of a healthy disk take up to `seconds`."""
        for node in self.nodes:
            await self._hosts[node].request({"op": "sync time", "seconds": seconds})

    async def arm_change_trap(self, node: str, pattern: ChangePattern, ordinal: int, due_ns: int) -> None:
        """Freeze the node at a change in its journal. The arguments are those of `ChangeTrap`."""
        trap = {"pattern": pattern.arguments, "ordinal": ordinal, "due_ns": due_ns}
        await self._hosts[node].send_request_for_result({"op": "change trap", "step": "arm", **trap})

    async def read_change_trap(self, node: str, *, clears: bool = False) -> int | None:
        """Return the time of the change at which the trap fired, if it has. `clears` flushes the journal."""
        request = {"op": "change trap", "step": "clear" if clears else "read"}
        fired_ns: int | None = await self._hosts[node].send_request_for_result(request)
        return fired_ns

    async def end_journals(self) -> dict[str, dict[str, Any]]:
        """Kill the nodes, which writes their mapped pages back. Return each one's `Journal.close`."""
        self._end_supervision()
        hosts = [*self.nodes, *self.list_spared_services()]
        await asyncio.gather(*map(self.kill, hosts))
        request = {"op": "journal", "step": "end"}
        return {node: await self._hosts[node].send_request_for_result(request) for node in hosts}

    async def measure_activity(self, node: str, busy_ns: int) -> tuple[int, bool]:
        """Return the processor time of the node's processes in nanoseconds, and whether they are busy.

        They are if that time is above `busy_ns`, or else if a thread is runnable, which is costly to read.
        """
        used_ns, is_busy = await self._hosts[node].send_request_for_result(
            {"op": "activity", "busy": busy_ns}
        )
        return used_ns, is_busy

    async def list_unreached_files(self, node: str, seconds: float) -> Sequence[str]:
        since_ns = time.time_ns() - round(seconds * 1e9)
        request = {"op": "unreached", "at": self._index[node], "since": since_ns}
        paths: list[str] = await self._get_hub().send_request_for_result(request)
        return paths

    async def list_exchanged_files(self, seconds: float) -> Sequence[str]:
        if len(self._started) < 2 or not self._has_changes_on_disk:
            return []
        since_ns = time.time_ns() - round(seconds * 1e9)
        names = [*self._hosts, *map(self.address, self._hosts)]
        named = find_named_paths(self.launch_log)
        request = {"op": "exchanged", "since": since_ns, "names": names, "paths": named}
        paths: list[str] = await self._get_hub().send_request_for_result(request)
        return paths

    async def read(self, node: str, name: str) -> bytes:
        return self._resolve_name(node, name).read_bytes()

    def build_shell_command(self, node: str) -> str:
        assert self._helper is not None
        (hub,) = _list_children(self._helper.pid)
        # Each node's init has the node's home as its working directory.
        home = self.get_home_directory(node)
        init = next(pid for pid in _list_children(hub) if os.readlink(f"/proc/{pid}/cwd") == home)
        return f"nsenter --target {init} --user --preserve-credentials --net --mount --pid --uts --ipc sh"

    async def start(
        self, node: str, argv: Sequence[str], env: Mapping[str, str], user: str | None = None
    ) -> None:
        self.launch_log.add_start(node, argv, env)
        self._report_private_paths([*argv, *env.values()])
        for path in temporary.find_named_entries([*argv, *env.values()]):
            self._hosts_by_named_path[path].add(node)
        self._started.add(node)
        await self._send_request_to_hub({"op": "refresh"})
        await self._boot_node(node)
        self._address_book.publish(node)
        await self._start_process(node, self._locate_program(node, argv), {**os.environ, **env}, user)

    def _locate_program(self, node: str, argv: Sequence[str]) -> Sequence[str]:
        """Make a path such as ./etcd absolute, if it is in the user's directory and not in the node's."""
        if not argv or "/" not in (program := os.fspath(argv[0])):
            return argv
        own = self._get_home_path(node) / (self._hosts[node].working_directory or "") / program
        is_users = os.path.isfile(program) and not os.path.lexists(own)
        return [os.path.abspath(program), *argv[1:]] if is_users else argv

    def _report_private_paths(self, texts: Sequence[str]) -> None:
        """Report the new temporary paths in a node's command, because the user may expect to see them."""
        for path in sorted(temporary.find_named_entries(texts) - self._reported_paths - {self._short_homes}):
            if os.path.dirname(path) not in (*self._shared, *self._common) and not os.path.lexists(path):
                self._reported_paths.add(path)
                self._tell(f"{path} is private to each node; create it before the run to share it")

    async def run(
        self, node: str, argv: Sequence[str], timeout: float = 10.0, user: str | None = None
    ) -> CommandResult:
        self.launch_log.add_command(node, argv)
        for path in temporary.find_named_entries(argv):
            self._hosts_by_named_path[path].add(node)
            self._paths_in_commands.add(path)
        await self._send_request_to_hub({"op": "refresh"})
        result = await self._hosts[node].run(argv, dict(os.environ), timeout, user)
        for one in self._published.values():
            one.update()  # the caller may open the command's files at once
        return result

    async def connect(
        self, factory: Callable[[], asyncio.Protocol], node: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        loop = asyncio.get_running_loop()
        network = self._number_network(self._place_caller())
        (fd,) = await self._send_request_to_hub({"op": "socket", "at": network})
        sock = dial_guard.UnrestrictedSocket(fileno=fd)
        try:
            sock.setblocking(False)
            await loop.sock_connect(sock, (self.address(node), port))
            transport, protocol = await loop.create_connection(factory, sock=sock)
        except BaseException:
            sock.close()
            raise
        self._transports.add(transport)
        self._note_own_connection(node, transport)
        return transport, protocol

    async def _start_client_host(self, at_node: str | None) -> ClientHostConnection:
        request = {
            "op": "clients",
            "at": self._number_network_of_host(at_node),
            "argv": [sys.executable, "-P", "-m", client_proxy.MODULE],
            "env": _build_hub_environment(),
            "shared": self._list_shared_with_clients(),
        }
        ours, theirs = socket.socketpair()
        log = self._directory / "clients.log"
        try:
            with theirs, log.open("ab") as file:
                await self._send_request_to_hub(request, [theirs.fileno(), file.fileno()])
            return await ClientHostConnection.from_socket(ours, log)
        except BaseException:
            ours.close()
            raise

    def _list_shared_with_clients(self) -> list[str]:
        """Apply rule 5. The directory with the homes must be private, so its entries are shared singly."""
        shared = [*temporary.list_temporary_directories()]
        if (directory := os.path.dirname(self._short_homes or "")) in shared:
            shared.remove(directory)
            shared += glob(f"{directory}/*", include_hidden=True)
        return shared

    async def _collect_private_entries(self) -> None:
        async with asyncio.timeout(_LISTING_TIMEOUT_SECONDS):
            read_only, *listings = await self._get_hub().send_request_for_result({"op": "private entries"})
            self._space_error = await self._get_hub().send_request_for_result({"op": "space"})
        self._read_only_paths += read_only
        for node, rows in zip(self._hosts, listings, strict=False):
            for path, kind, was_read in rows:
                directory = max(filter(Path(path).is_relative_to, temporary.list_temporary_directories()))
                top = os.path.join(directory, Path(path).relative_to(directory).parts[0])
                is_wanted = bool(self._hosts_by_named_path[top] - {node})
                if directory not in self._common and top != self._short_homes:
                    self._private_entries.append(
                        PrivateEntry(
                            node, directory, path, kind, was_read, is_wanted, top in self._paths_in_commands
                        )
                    )

    async def close(self) -> None:
        self._end_supervision()
        try:
            with suppress(InjectionError, OSError):  # the hub has died or is closed
                await self._collect_private_entries()
        finally:
            try:
                await self._end_processes()
            finally:
                published, self._published = self._published, {}
                for one in published.values():
                    one.close()
                changes, self._changes = self._changes, None
                if changes is not None:
                    changes.close()
        space_error, self._space_error = self._space_error, None
        if space_error:
            raise SetupError(space_error)
        if contested := sorted(path for one in published.values() for path in one.contested):
            raise SetupError(
                f"another run had {contested[0]} too, so clients may have reached its nodes. Give each run "
                "its own path, or run one at a time (--jobs=1)"
            )

    async def _end_processes(self) -> None:
        await self._close_client_hosts()
        for host in self._hosts.values():
            host.close()
        if self._hub is not None:
            self._hub.close()
            self._hub = None
        if self._network is not None:
            dial_guard.allow_connections(self._network)
            self._network = None
        if self._helper is not None:
            # Once the helper has exited, the kernel has killed everything in the world's pid namespace.
            await _await_exit(self._helper)
            self._helper = None
        # The kernel may remove a node's interface before its connections have sent their last segments.
        for stream in self._transports:
            stream.abort()


def _list_children(pid: int) -> list[int]:
    found = []
    for process in filter(str.isdigit, os.listdir("/proc")):
        try:
            stat = Path(f"/proc/{process}/stat").read_bytes()
        except (FileNotFoundError, ProcessLookupError, PermissionError):
            continue  # the process has exited, or `hidepid` hides it
        # The state and the parent follow the name, which is in parentheses and may hold any bytes.
        if int(stat.rpartition(b")")[2].split()[1]) == pid:
            found.append(int(process))
    return found


async def _await_exit(process: subprocess.Popen[bytes] | ForkedHub) -> None:
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()
    pidfd = os.dup(process.pidfd) if isinstance(process, ForkedHub) else linux.pidfd_open(process.pid)
    loop.add_reader(pidfd, ended.set)
    try:
        async with asyncio.timeout(_END_TIMEOUT_SECONDS):
            await ended.wait()
    except BaseException:
        process.kill()  # this kills pid 1, and so the whole world
        raise
    finally:
        loop.remove_reader(pidfd)
        os.close(pidfd)
        process.wait()
