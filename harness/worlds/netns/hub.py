"""The helper process of the `netns` world: creates the namespaces, connects them, and serves the hub's
requests.

Theory of operation
-------------------
The harness is multithreaded, so it can neither unshare a user namespace nor enter other namespaces. It starts
this program instead, and talks to it and to each node's init (`node.init`) over one SEQPACKET socket each.
The process tree is:

    harness ── outer ── pid 1, in the hub's network ─┬─ pid 1 of n1, in n1's network ── n1's agent
                                                     └─ pid 1 of n2, in n2's network ── n2's agent

The outer process creates the user, network, mount, pid, uts and ipc namespaces, and then only waits. Its exit
proves that the kernel has killed everything below it. The hub has a bridge with one port per node, and the
address 198.18.x.254 on the bridge itself. Cuts apply only to forwarded packets, so sockets that are created
in the hub reach every node. If faults are to hit the clients, these get a further network and port.

Nothing outlives the harness. PR_SET_PDEATHSIG kills the outer process with the harness's thread, and pid 1
with the outer process. Pid 1 also exits when the harness's socket closes. Its death kills its pid namespace,
and empty namespaces vanish with their interfaces, mounts and rules. No namespace is bound to a file.

Requests are JSON, as in `node.init`. The first one creates the world:

    {"op": "boot", "parent": pid, "nodes": [{"name": "n1", "directory": path, "address": a, "fd": fd}, ...],
     "hosts": path of the file to mount over /etc/hosts}
    {"op": "refresh"}                         show the machine's new files to the next process
    {"op": "private entries"}                 returns the read-only paths, and each `netns.private_entries`
    {"op": "space"}                           returns an error's message if the nodes' copy has no room left
    {"op": "unreached", "at": node, "since": nanoseconds}        returns the paths of `netns.unreached`
    {"op": "exchanged", "since": nanoseconds, "names": [...], "paths": {...}}     see `netns.exchanged_files`
    {"op": "attach clients"}                  give the clients a network, whose number follows the nodes'
    {"op": "socket", "at": network or null}   returns a TCP socket in that network, or in the hub's
    {"op": "cut", "links": [[0, 1], ...]}     drop packets from node 0 to node 1, and heal other links
    {"op": "dropped"}                         returns the cut's count of packets, except for its "probe ports"
    {"op": "shape", "shapes": [[{...}, [[0, 1], ...]], ...]}     shape these links, and unshape others
    {"op": "watch", "names": [...]}           attach the clients, and watch calls
    {"op": "calls", "step": ...}              a request to `links.call_watcher`
    {"op": "clients", "at": network or null, "argv": [...], "env": {...}, "shared": the real temporary paths}
        + two file descriptors: start a client host in that network, or in the hub's. The first
        is its socket to the harness, which becomes descriptor 3. The second receives its output.

`links.bridge` implements cuts and shapes, and `netns.resolver` the hub's name server. The hub and the
client hosts have the machine's files, whereas the nodes have a copy (`netns.file_copy`).
"""

from __future__ import annotations

import json
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, NoReturn, NotRequired, TypedDict

from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import linux
from splitbrain.harness.worlds.netns import resolver
from splitbrain.harness.worlds.netns.exchanged_files import list_exchanged_files
from splitbrain.harness.worlds.netns.file_copy import FULL_DISK_ERRORS, FileCopy, describe_full_disk
from splitbrain.harness.worlds.netns.machine_sockets import cover_sockets, list_bound_sockets
from splitbrain.harness.worlds.netns.private_entries import list_private_entries
from splitbrain.harness.worlds.netns.temporary import TemporaryDirectories, list_temporary_directories
from splitbrain.harness.worlds.netns.unreached import list_unreached_files
from splitbrain.harness.worlds.node import init
from splitbrain.harness.worlds.node.plug import NetworkPlug

if TYPE_CHECKING:
    from pyroute2 import IPRoute

    from splitbrain.harness.worlds.links.bridge import Bridge

_HUB = 254
"""The last number of the hub's address."""
_CLIENTS = 252
"""The number of the last possible node, whose place the clients take if they get a port."""
PREFIX_LENGTH = 24

_FOLLOW_SECONDS_MIN = 0.02
_FOLLOW_LOAD = 0.01
"""The share of its time that the hub spends on following the machine's files while no request comes."""


class NodeSpec(TypedDict):
    """The description of one node to create, which the harness sends to the hub."""

    name: str
    directory: str
    address: str
    fd: int
    """This process's file descriptor of the node's control socket."""
    disk: bool
    """Whether the node supports disk and power faults."""
    opened: NotRequired[Sequence[str]]
    """The paths at which the node has the machine's own files. Only the first has this, and the next four."""
    named: NotRequired[Sequence[str]]
    """Paths at which it probably writes."""
    user_opened: NotRequired[Sequence[str]]
    """The part of `opened` that `--share` names."""
    projects: NotRequired[Sequence[str]]
    """The directories of which `netns.project_copy` copies a part."""
    changes: NotRequired[str]
    """The path of the run's `ChangesDirectory`, if it has one."""
    shared: NotRequired[Sequence[str]]
    """The temporary directories, and their entries, that it takes from the run's copy of the files."""
    common: NotRequired[Mapping[str, str | None]]
    """Those that it shares with the hub and the other nodes. All nodes have the same, and `shared` too."""
    home: NotRequired[str]
    """Another path of `directory`. Its parent is created in a private directory."""
    is_fixed: NotRequired[bool]
    """Whether `home` is also the directory's real path for the node."""


class UnsupportedError(Exception):
    """An error raised when this machine forbids or lacks a feature that the `netns` world needs.

    The first line of the message is the cause, and the others are the remedy.
    """


class _FullDiskError(Exception):
    """An error raised when the disk has no room for the nodes' copy of the files."""


def main() -> None:
    """Run the hub, the process that creates the nodes and owns the bridge between them.

    The command-line argument is the file descriptor of the control socket. With the argument `probe` instead,
    the process only reports which features this machine supports.
    """
    if sys.argv[1:] == ["probe"]:
        report_supported_features()
    control = socket.socket(fileno=int(sys.argv[1]))
    request = json.loads(control.recv(init.MESSAGE_BYTES_MAX))
    boot_and_serve(control, request["parent"], request["nodes"], request["hosts"])


def boot_and_serve(control: socket.socket, parent: int, nodes: Sequence[NodeSpec], hosts: str) -> NoReturn:
    try:
        hub = create_nodes_and_hub(parent, nodes, hosts)
    except UnsupportedError as error:
        control.send(json.dumps({"error": str(error)}).encode())
        sys.exit(1)
    except _FullDiskError:
        control.send(json.dumps({"told": describe_full_disk(nodes[0]["changes"])}).encode())
        sys.exit(1)
    control.send(b'{"ok": true}')
    hub.serve(control)


def report_supported_features() -> NoReturn:
    """Print which features of the `netns` world work on this machine, and exit.

    The test creates two nodes and cuts a link. If that fails, the output is the reason. Otherwise it is a
    JSON list of four items. The first names the mechanism that delays and drops packets. The other three are
    the reasons why clock faults, disk faults and connection resets are unavailable, each null if that fault
    works.
    """
    pairs = [socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET) for _ in range(2)]
    nodes: list[NodeSpec] = [
        {
            "name": f"n{i + 1}",
            "directory": "/",
            "address": f"198.18.0.{i + 1}",
            "fd": inner.fileno(),
            "disk": False,
        }
        for i, (inner, _) in enumerate(pairs)
    ]
    try:
        create_nodes_and_hub(os.getppid(), nodes).bridge.cut([(0, 1)])
    except UnsupportedError as error:
        print(error)  # noqa: T201 (stdout is this program's answer)
        sys.exit(1)
    from splitbrain.harness.worlds.clocks import vdso
    from splitbrain.harness.worlds.disk import fuse
    from splitbrain.harness.worlds.links import reset
    from splitbrain.harness.worlds.links.bridge import describe_traffic_shaper
    from splitbrain.harness.worlds.node import syscalls

    with _suspend_auto_reaping():
        found = [
            describe_traffic_shaper(),
            vdso.explain_why_unavailable(),
            fuse.explain_why_unavailable(),
            reset.explain_why_unavailable(),
            syscalls.explain_why_unavailable(),
        ]
    print(json.dumps(found), flush=True)  # noqa: T201
    os._exit(0)  # finalizing the interpreter would take longer than the probe


def create_nodes_and_hub(parent: int, nodes: Sequence[NodeSpec], hosts: str | None = None) -> Hub:
    """Create the namespaces and the nodes, and return the `Hub` that connects them.

    This forks, and returns only in the child, which is pid 1 of the new pid namespace. The parent waits for
    the child and then exits. Either process may raise UnsupportedError.
    """
    linux.die_with_parent()
    if os.getppid() != parent:
        sys.exit("the harness ended while this process started")
    remedies.detect_machine()  # in the namespaces, the user is root and /proc is new
    sockets = list_bound_sockets()
    _enter_user_namespace()
    flags = (
        linux.CLONE_NEWNET | linux.CLONE_NEWNS | linux.CLONE_NEWPID | linux.CLONE_NEWUTS | linux.CLONE_NEWIPC
    )
    with _convert_os_errors("make network, mount, pid, uts and ipc namespaces"):
        linux.unshare(flags)
    linux.die_with_parent()  # writing the id maps cleared the death signal
    child = os.fork()
    if child:
        _close_fds_except()  # so that EOF on a control socket means that pid 1 is gone
        _, status = os.waitpid(child, 0)
        os._exit(os.waitstatus_to_exitcode(status) & 0xFF)
    linux.die_with_parent()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps
    with _convert_os_errors("mount /proc for a pid namespace"):
        linux.mount("none", "/", None, linux.MS_REC | linux.MS_PRIVATE)
        linux.mount("proc", "/proc", "proc")
    hub = Hub(nodes, _copy_files(nodes[0], sockets), hosts)
    if hosts is not None:
        _start_name_server(Path(hosts), hub.address)
    return hub


def _copy_files(node: NodeSpec, sockets: Sequence[str]) -> FileCopy:
    opened = node.get("opened", ())
    named = node.get("named", ())
    with _convert_os_errors("mount a private copy of the machine's files"):
        try:
            return FileCopy(opened, named, sockets, node.get("changes"), node.get("projects", ()))
        except OSError as error:
            if error.errno in FULL_DISK_ERRORS and "changes" in node:
                raise _FullDiskError from error
            raise


def _make_address(node: NodeSpec, number: int) -> str:
    """Return the address in the node's network that ends in `number`."""
    return f"{node['address'].rpartition('.')[0]}.{number}"


def _mount_host_names(hosts: str | None, name_server: str) -> None:
    """Raises OSError."""
    if hosts is not None and os.path.exists("/etc/hosts"):
        linux.mount(hosts, "/etc/hosts", None, linux.MS_BIND)
    resolver.mount_configuration(name_server)


def _start_name_server(hosts: Path, address: str) -> None:
    """Serve in a separate process, so that no request to the hub delays a lookup."""
    with _convert_os_errors("start a name server"), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((address, resolver.PORT))
        if os.fork() == 0:
            try:
                _close_fds_except(sock.fileno())
                resolver.NameServer(hosts).serve(sock)
            finally:
                os._exit(1)


def _enter_user_namespace() -> None:
    """Become root of a new user namespace.

    If the caller is root, all user ids are mapped into the namespace, so that it keeps its access to other
    users' files. If it is not, or the kernel refuses, only the caller's own id is mapped. Mapping ids needs a
    privilege in the parent namespace, so a child process stays there to write the maps.
    """
    alone = IdMaps(f"0 {os.geteuid()} 1", f"0 {os.getegid()} 1", "deny")
    choices = [_make_one_to_one_id_maps(), alone] if os.geteuid() == 0 else [alone]
    gate_read, gate_write = os.pipe()
    mapper = os.fork()
    if mapper == 0:
        os.close(gate_write)
        if os.read(gate_read, 1) == b"":
            os._exit(0)
        try:
            _write_id_maps(Path(f"/proc/{os.getppid()}"), choices)
        except OSError as error:
            os._exit(error.errno or 1)
        os._exit(0)
    with _convert_os_errors("make a user namespace"):
        linux.unshare(linux.CLONE_NEWUSER)
    os.write(gate_write, b".")
    os.close(gate_read)
    os.close(gate_write)
    _, status = os.waitpid(mapper, 0)
    with _convert_os_errors("map user ids into a user namespace"):
        if code := os.waitstatus_to_exitcode(status):
            raise OSError(code, os.strerror(code))


class IdMaps(NamedTuple):
    """The contents of a process's uid_map, gid_map and setgroups files (user_namespaces(7))."""

    uid: str
    """Lines of first id inside, first id outside, count."""
    gid: str
    setgroups: str | None
    """Set to "deny" for an unprivileged map, so that no process can drop a group that restricts it."""


def _make_one_to_one_id_maps() -> IdMaps:
    def make_identity_map(path: str) -> str:
        extents = [line.split() for line in Path(path).read_text().splitlines()]
        return "".join(f"{first} {first} {count}\n" for first, _, count in extents)

    return IdMaps(make_identity_map("/proc/self/uid_map"), make_identity_map("/proc/self/gid_map"), None)


def _write_id_maps(process: Path, choices: Sequence[IdMaps]) -> None:
    """Set the uid and gid maps of a process. `process` is its directory in /proc.

    The alternatives in `choices` are tried in order, until the kernel accepts one.
    """
    for maps in choices:
        try:
            if maps.setgroups is not None:
                (process / "setgroups").write_text(maps.setgroups)
            (process / "uid_map").write_text(maps.uid)
            (process / "gid_map").write_text(maps.gid)
            return
        except PermissionError:
            if maps is choices[-1]:
                raise


def _open_way_to_homes(homes: Path) -> None:
    """Cover the run's directory, which is closed to other users, with an open one that has only the homes.

    A program that root starts may change its user by itself, as mysqld does, and must still reach its files.
    """
    has_one_user = Path("/proc/self/uid_map").read_text().split()[2:] == ["1"]
    if has_one_user or not (homes.parent / "test.json").exists() or homes.parent.stat().st_mode & 0o001:
        return
    descriptor = os.open(homes, os.O_PATH)
    linux.mount("tmpfs", str(homes.parent), "tmpfs", 0, "mode=755")
    homes.mkdir()
    linux.mount(f"/proc/self/fd/{descriptor}", str(homes), None, linux.MS_BIND | linux.MS_REC)
    os.close(descriptor)


def _add_short_path(node: NodeSpec) -> None:
    """Make all nodes' homes appear by the short path too, in a private directory.

    A link changes nothing else: tools such as npx find the project above the working directory, and a file
    can be renamed from there. Only files that move to another run need a mount, which hides the long path.
    """
    real, short = map(os.path.dirname, (node["directory"], node.get("home", node["directory"])))
    _open_way_to_homes(Path(real))
    with suppress(FileExistsError):  # the nodes may share its directory
        if node.get("is_fixed"):
            os.mkdir(short)
        else:
            os.symlink(real, short)
    if not os.path.samefile(real, short):
        linux.mount(real, short, None, linux.MS_BIND | linux.MS_REC)


def _has_propagating_disks(node: NodeSpec) -> bool:
    """Return whether the node's faulty disk must appear by both paths of its home, and to the clients."""
    return node["disk"] and node.get("home") not in (None, node["directory"])


def _enter_files(files: FileCopy, node: NodeSpec) -> None:
    """Make `files` the root of the calling process's new mount namespace."""
    if _has_propagating_disks(node):
        homes = os.path.realpath(os.path.dirname(node["directory"]))
        files.bind(homes, homes)
    linux.mount("proc", f"{files.root}/proc", "proc")
    files.enter()


def _fork_node(node: NodeSpec, files: FileCopy, temporary: TemporaryDirectories) -> tuple[int, int]:
    """Fork the node's init process, and return its pid and the read end of a pipe.

    The init writes JSON to the pipe: null when it is ready, or [errno, message] if it failed.
    """
    if node["disk"]:  # imported before the fork, so that it is loaded once for all nodes
        from splitbrain.harness.worlds.node.power import PowerAndDiskFaults
    ready_read, ready_write = os.pipe()
    own = os.open("/proc/self/ns/pid", os.O_RDONLY)
    with _convert_os_errors("make a pid namespace for a node"):
        linux.unshare(linux.CLONE_NEWPID)
    pid = os.fork()
    if pid == 0:
        _close_fds_except(node["fd"], ready_write)
        try:
            linux.unshare(linux.CLONE_NEWNS)
            _enter_files(files, node)
            init.enter_node_namespaces(node["name"], "/")
            temporary.mount_remaining()
            _add_short_path(node)
            os.chdir(node.get("home", node["directory"]))  # only now: it may be in a temporary directory
        except OSError as error:
            os.write(ready_write, json.dumps([error.errno, str(error)]).encode())
            os._exit(1)
        os.write(ready_write, b"null")
        os.close(ready_write)
        faults: init.FaultHandler = PowerAndDiskFaults("data") if node["disk"] else NetworkPlug()
        init.serve(socket.socket(fileno=node["fd"]), faults=faults, before_spawn=temporary.prepare_process)
    linux.setns(own, linux.CLONE_NEWPID)
    os.close(own)
    os.close(ready_write)
    os.close(node["fd"])
    return pid, ready_read


def _close_fds_except(*keep: int) -> None:
    first = 3
    for fd in (*sorted(keep), os.sysconf("SC_OPEN_MAX")):
        os.closerange(first, fd)
        first = fd + 1


def _create_bridge_and_veth_pairs(pids: Sequence[int], addresses: Sequence[str], own: str) -> None:
    """Create the bridge with the address `own`, and a veth pair from it to each process's network."""
    try:
        with _open_netlink() as hub:
            hub.link("add", ifname="br0", kind="bridge", address=_make_mac_address(0xFFFE), state="up")
            hub.addr("add", index=socket.if_nametoindex("br0"), address=own, prefixlen=PREFIX_LENGTH)
            hub.link("set", index=socket.if_nametoindex("lo"), state="up")  # for the clients' DNS queries
        for i, (pid, address) in enumerate(zip(pids, addresses, strict=True)):
            _attach_to_bridge(i, pid, address)
    except OSError as error:
        raise UnsupportedError(
            f"the kernel refuses to make a bridge with veth links: {error}\n"
            f"Load its modules: {remedies.suggest_kernel_modules('bridge', 'veth')}"
        ) from error


def _attach_to_bridge(number: int, pid: int, address: str) -> None:
    peer = {"ifname": "eth0", "address": _make_mac_address(number), "net_ns_pid": pid}
    with _open_netlink() as hub:
        bridge = socket.if_nametoindex("br0")
        hub.link("add", ifname=_format_port_name(number), kind="veth", master=bridge, state="up", peer=peer)
    with _enter_network_namespace(f"/proc/{pid}/ns/net"), _open_netlink() as node:
        node.addr("add", index=socket.if_nametoindex("eth0"), address=address, prefixlen=PREFIX_LENGTH)
        for name in ("eth0", "lo"):
            node.link("set", index=socket.if_nametoindex(name), state="up")


@contextmanager
def _open_netlink() -> Iterator[IPRoute]:
    """Connect to the calling thread's network namespace. A refused request raises OSError."""
    # Imported after the nodes were forked, which do not need it.
    from pyroute2 import IPRoute, NetlinkError

    try:
        with IPRoute() as connection:
            yield connection
    except NetlinkError as error:
        raise OSError(error.code, os.strerror(error.code)) from error


@contextmanager
def _enter_network_namespace(path: str) -> Iterator[None]:
    """Enter the network namespace at `path` for the duration of the block."""
    here, there = (os.open(name, os.O_RDONLY) for name in ("/proc/self/ns/net", path))
    try:
        linux.setns(there, linux.CLONE_NEWNET)
        yield
    finally:
        linux.setns(here, linux.CLONE_NEWNET)
        os.close(here)
        os.close(there)


def _install_bridge_rules(node_count: int) -> Bridge:
    # Imported after the nodes were forked, which do not need it.
    from splitbrain.harness.worlds.links.bridge import Bridge, BridgePort
    from splitbrain.harness.worlds.links.families import KERNEL_MODULES, KERNEL_REQUIREMENT
    from splitbrain.harness.worlds.links.nft import NftablesError

    try:
        return Bridge(
            "splitbrain",
            [[BridgePort(_format_port_name(i), _make_mac_address(i))] for i in range(node_count)],
        )
    except OSError as error:
        raise UnsupportedError(
            f"libnftables is not installed ({error})\n"
            f"Install it: {remedies.suggest_package_install('libnftables1')}"
        ) from error
    except NftablesError as error:
        raise UnsupportedError(
            f"the kernel refuses nftables rules on a bridge: {error}\n"
            f"{KERNEL_REQUIREMENT}\n"
            f"If it has them as modules, load them: {remedies.suggest_kernel_modules(*KERNEL_MODULES)}"
        ) from error


class Hub:
    """The central process of a `netns` cluster, which owns the bridge between the nodes.

    It handles the harness's requests, such as cutting links. It is pid 1 of the outermost pid namespace.
    """

    def __init__(self, nodes: Sequence[NodeSpec], files: FileCopy, hosts: str | None) -> None:
        self._first_node, self._files, self._hosts_file = nodes[0], files, hosts
        self._homes = [node["directory"] for node in nodes]
        self.address = _make_address(nodes[0], _HUB)
        with _convert_os_errors("mount the host names and a resolver configuration"), files.visit():
            _mount_host_names(hosts, self.address)
        with _convert_os_errors("mount a temporary directory for the nodes"):
            if _has_propagating_disks(nodes[0]):
                real = os.path.dirname(nodes[0]["directory"])
                linux.mount(real, real, None, linux.MS_BIND | linux.MS_REC)
                linux.mount("none", real, None, linux.MS_SHARED)
            with files.visit():
                temporary = TemporaryDirectories(nodes[0].get("shared", ()), nodes[0].get("common", {}))
        started = [_fork_node(node, files, temporary) for node in nodes]
        self._pids = [pid for pid, _ in started]
        """The nodes' inits."""
        for _, ready_read in started:
            with _convert_os_errors("make the namespaces of a node"):
                if error := json.loads(os.read(ready_read, 4096)):
                    raise OSError(*error)
            os.close(ready_read)
        _create_bridge_and_veth_pairs(self._pids, [node["address"] for node in nodes], self.address)
        self.bridge = _install_bridge_rules(len(nodes))
        self._networks = [f"/proc/{pid}/ns/net" for pid, _ in started]
        self._next_follow = time.monotonic() + _FOLLOW_SECONDS_MIN

    def _attach_clients(self) -> None:
        """Give the clients a network, unless they have one. Faults hit only traffic between ports."""
        from splitbrain.harness.worlds.links.bridge import BridgePort

        if len(self._networks) > len(self._pids):
            return
        if len(self._networks) > _CLIENTS:
            raise OSError(f"faults on requests or on the client allow at most {_CLIENTS} nodes")
        with _enter_network_namespace("/proc/self/ns/net"):
            linux.unshare(linux.CLONE_NEWNET)
            if (pid := os.fork()) == 0:  # it only keeps the namespace alive
                _close_fds_except()
                while True:
                    signal.pause()
        _attach_to_bridge(_CLIENTS, pid, _make_address(self._first_node, _CLIENTS + 1))
        self._networks.append(f"/proc/{pid}/ns/net")
        self.bridge.add_clients([BridgePort(_format_port_name(_CLIENTS), _make_mac_address(_CLIENTS))])

    def _enter_network(self, number: int | None) -> AbstractContextManager[None]:
        """Enter the network of a node or of the clients for a block. None stands for the hub's own."""
        return nullcontext() if number is None else _enter_network_namespace(self._networks[number])

    def _list_unreached_files(self, number: int, since_ns: int) -> list[str]:
        pid = self._pids[number]
        others = [one for one in self._pids if one != pid]
        shared = [*map(os.path.realpath, self._first_node.get("user_opened", ()))]
        return list_unreached_files(self._files, shared, self._homes[number], pid, others, since_ns)

    def _enter_client_files(self, real: Sequence[str]) -> None:
        """Give the calling process the machine's files without its sockets, and the run's host names.

        `real` has the temporary directories, or their entries, that get no private cover.
        """
        node, working = self._first_node, os.getcwd()
        linux.unshare(linux.CLONE_NEWNS)
        searched = {*list_temporary_directories(), *node.get("projects", ()), working}
        cover_sockets(self._files.sockets, searched, self._files.shared)
        _mount_host_names(self._hosts_file, self.address)
        common = {path: self._files.root + path for path in node.get("common", ())}
        TemporaryDirectories([*node.get("shared", ()), *real], common).mount_remaining()
        _add_short_path(node)
        os.chdir(working)

    def spawn_client_host(
        self,
        network: int | None,
        argv: Sequence[str],
        env: Mapping[str, str],
        fds: Sequence[int],
        shared: Sequence[str] = (),
    ) -> None:
        """Start the process in which clients run.

        It uses the network with the number `network`, or the hub's if that is None. `fds` are the
        process's socket to the harness and its log file. The process is outside every node's pid namespace,
        so that killing or pausing a node does not affect it. `shared` is for `_enter_client_files`.
        """
        sock, log = fds
        actions = [
            (os.POSIX_SPAWN_DUP2, log, 1),
            (os.POSIX_SPAWN_DUP2, log, 2),
            (os.POSIX_SPAWN_DUP2, sock, 3),
        ]
        with self._enter_network(network):
            if os.fork() == 0:
                try:
                    self._enter_client_files(shared)
                    defaults = (signal.SIGCHLD, *init.IGNORED_BY_PYTHON)
                    linux.spawn_detached([*argv, "3"], env, file_actions=actions, setsigdef=defaults)
                except OSError as error:
                    os.write(log, f"the clients' process cannot start: {error}\n".encode())
                finally:
                    os._exit(0)

    def _await_request(self, control: socket.socket) -> None:
        """Keep the real copies up to date meanwhile. A running node may read what a test has written."""
        poller = select.poll()
        poller.register(control, select.POLLIN)
        while self._files.copies:
            remaining = self._next_follow - time.monotonic()
            if remaining > 0 and poller.poll(remaining * 1000):
                return
            began = time.process_time()
            self._files.copies.follow_machine()
            pause = max((time.process_time() - began) / _FOLLOW_LOAD, _FOLLOW_SECONDS_MIN)
            self._next_follow = time.monotonic() + pause

    def serve(self, control: socket.socket) -> NoReturn:
        """Handle requests until the harness disconnects, then exit, which destroys the world."""
        from splitbrain.harness.worlds.links.nft import NftablesError

        while True:
            self._await_request(control)
            message, fds, _, _ = socket.recv_fds(control, init.MESSAGE_BYTES_MAX, 2, socket.MSG_CMSG_CLOEXEC)
            if not message:
                os._exit(0)
            request = json.loads(message)
            try:
                match request["op"]:
                    case "socket":
                        with self._enter_network(request["at"]), socket.socket() as made:
                            socket.send_fds(control, [b'{"ok": true}'], [made.fileno()])
                        continue
                    case "cut":
                        self.bridge.cut(request["links"], request.get("probe ports", ()))
                    case "dropped":
                        control.send(json.dumps({"told": self.bridge.count_dropped_packets()}).encode())
                        continue
                    case "refresh":
                        self._files.refresh()
                    case "space":
                        control.send(json.dumps({"told": self._files.explain_lack_of_space()}).encode())
                        continue
                    case "unreached":
                        paths = self._list_unreached_files(request["at"], request["since"])
                        control.send(json.dumps({"told": paths}).encode())
                        continue
                    case "exchanged":
                        paths = list_exchanged_files(
                            self._files, self._pids, request["since"], request["names"], request["paths"]
                        )
                        control.send(json.dumps({"told": paths}).encode())
                        continue
                    case "private entries":
                        told = _shorten([self._files.read_only, *map(list_private_entries, self._pids)])
                        control.send(json.dumps({"told": told}).encode())
                        continue
                    case "shape":
                        with _suspend_auto_reaping():
                            self.bridge.shape(request["shapes"])
                    case "attach clients":
                        self._attach_clients()
                    case "watch":
                        self._attach_clients()
                        self.bridge.watch_calls(request["names"])
                    case "calls":
                        control.send(json.dumps({"told": self.bridge.ask_watcher(request)}).encode())
                        continue
                    case "clients":
                        self.spawn_client_host(
                            request["at"], request["argv"], request["env"], fds, request["shared"]
                        )
                    case op:
                        raise OSError(f"unknown request {op!r}")
            except (NftablesError, OSError) as error:
                control.send(json.dumps({"error": str(error)}).encode())
            else:
                control.send(b'{"ok": true}')
            finally:
                for fd in fds:
                    os.close(fd)


def _shorten(lists: Sequence[Sequence[object]]) -> Sequence[Sequence[object]]:
    """Halve the lists until they fit into one message, which the socket's buffer limits."""
    while len(json.dumps(lists)) > 100_000:
        lists = [one[: len(one) // 2] for one in lists]
    return lists


@contextmanager
def _suspend_auto_reaping() -> Iterator[None]:
    """Stop the kernel from reaping exited child processes during the block.

    `subprocess` can then get their exit statuses.
    """
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    try:
        yield
    finally:
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        with suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass  # reap children that exited during the block


def _format_port_name(node: int) -> str:
    """Return the name of the node's bridge port."""
    return f"v{node}"


def _make_mac_address(node: int) -> str:
    """Return the MAC address of the node's interface."""
    return f"02:00:00:00:{node + 1 >> 8:02x}:{node + 1 & 0xFF:02x}"


@contextmanager
def _convert_os_errors(action: str) -> Iterator[None]:
    """Convert an OSError in the block into an UnsupportedError that suggests a remedy.

    `action` says what was attempted, such as "make a user namespace".
    """
    try:
        yield
    except OSError as error:
        reason, remedy = remedies.explain_refused_namespace(error.errno)
        cause = f"the kernel refuses to {action}: {error.strerror}"
        raise UnsupportedError(f"{cause} ({reason})\n{remedy}" if reason else f"{cause}\n{remedy}") from error


if __name__ == "__main__":
    main()
