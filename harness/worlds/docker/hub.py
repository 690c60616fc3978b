"""The hub, which cuts and shapes a run's links. It runs in a container in the network of the engine's host.

    python -m splitbrain.harness.worlds.docker.hub [NAME [RUN] | closed RUN | sweep | probe | disks]

- No argument: serve the harness over the standard streams.
- `closed RUN`: the same for a run that will request `close`.
- NAME: the same for adopted containers. NAME is the hub's own container. With RUN, the containers are those
  of that run's Compose project, which the hub removes at the end.
- `sweep`: print the runs that have rules on this host, then remove the rules of the runs named on stdin.
- `probe`: print the shaping mechanism, and why clock faults and resets are unavailable. Needs a private
  network.
- `disks`: print why disk faults are unavailable. Needs a container with a node's privileges.

The hub's greeting identifies its network namespace. Requests resemble those of the `netns` hub, and `boot`
creates the rules for faults:

    {"op": "close", "run": name}              refuse connections that leave the run's bridges
    {"op": "boot", "run": name, "ports": [[[number, address], ...], for each node]}
                                  the index of the node's bridge port, and the node's MAC address
    {"op": "cut", "links": [[0, 1], ...]}     drop packets from node 0 to node 1, and heal other links
    {"op": "dropped"}                         returns the cut's count of packets, except for its "probe ports"
    {"op": "shape", "shapes": [[{...}, [[0, 1], ...]], ...]}     shape these links, and unshape others
    {"op": "watch", "names": [...]}           watch the calls of the nodes and, last, of the clients
    {"op": "client", "port": number, "address": a}     the clients' container has this port and MAC address
    {"op": "calls", "step": ...}              a request to `links.call_watcher`
    {"op": "unplug", "pid": pid}              disconnect this process's container, until it restarts
    {"op": "expect", "node": 0}               the node is about to start, with new interfaces
    {"op": "found", "node": 0, "pid": pid}    the node has this process's interfaces; 0 if it did not start

Nodes cannot undo these faults, because the rules are outside their network namespaces. When the harness
disconnects, the hub heals all links and exits. The hub of adopted containers also undoes their kills and
pauses (`faults`), and then removes itself.
"""

from __future__ import annotations

import json
import os
import re
import socket
import sys
import time
from contextlib import suppress
from pathlib import Path

from splitbrain.harness.worlds.clocks import vdso
from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.docker import faults
from splitbrain.harness.worlds.docker.engine import RUN, format_bridge_name
from splitbrain.harness.worlds.docker.local import EngineError, LocalEngine
from splitbrain.harness.worlds.links import families, interfaces, netem, reset
from splitbrain.harness.worlds.links.bridge import Bridge, BridgePort, describe_traffic_shaper
from splitbrain.harness.worlds.links.nft import Nftables, NftablesError
from splitbrain.harness.worlds.links.switch import UserspaceSwitch
from splitbrain.harness.worlds.node import framing, syscalls

_TABLE = "splitbrain_"
"""The prefix of the name of a run's nftables table."""

_FAMILIES = (*(kind.family for kind in families.FAMILIES), "inet")
"""The families in which a run may have a table: one for its links, and `inet` if it denies egress."""

_NOT_FOUND = 404
_ATTEMPTS = 30
_PAUSE_SECONDS = 1.0
"""The delay between attempts to undo faults. The engine may be busy or restarting."""


def main() -> None:
    match sys.argv[1:]:
        case ["sweep"]:
            remove_leftover_rules()
        case ["disks"]:
            sys.stdout.write(f"{json.dumps(fuse.explain_why_unavailable())}\n")
        case ["probe"]:
            found = [
                describe_traffic_shaper(),
                vdso.explain_why_unavailable(),
                reset.explain_why_unavailable(),
                syscalls.explain_why_unavailable(),
            ]
            sys.stdout.write(f"{json.dumps(found)}\n")
        case ["closed", closed_run]:
            switch = UserspaceSwitch()
            framing.serve(
                read_network_namespace_id(), lambda control: _serve_then_reopen(control, closed_run, switch)
            )
        case [name, *run]:
            os.makedirs(faults.DIRECTORY)
            LocalEngine().inspect_container(name)  # fail now if faults could not be undone later
            switch = UserspaceSwitch()
            framing.serve(
                read_network_namespace_id(),
                lambda control: (
                    _serve_then_remove_project(control, name, run[0], switch)
                    if run
                    else _serve_then_undo_container_faults(control, name, switch)
                ),
            )
        case _:
            switch = UserspaceSwitch()
            framing.serve(read_network_namespace_id(), lambda control: serve(control, switch))


def read_network_namespace_id() -> str:
    """Return an identifier of the calling thread's network namespace that is unique across machines."""
    return Path("/proc/sys/kernel/random/boot_id").read_text() + os.readlink("/proc/thread-self/ns/net")


def serve(control: socket.socket, switch: UserspaceSwitch | None = None) -> None:
    """Handle the harness's requests to cut and shape links until it disconnects, then heal all links."""
    bridge: Bridge | None = None
    while message := _receive_request(control):
        request = json.loads(message)
        answer: dict[str, object] = {"ok": True}
        try:
            match request["op"]:
                case "close":
                    _refuse_connections_out(request["run"])
                case "boot":
                    ports = [
                        [BridgePort(socket.if_indextoname(number), address) for number, address in node]
                        for node in request["ports"]
                    ]
                    bridge = Bridge(_TABLE + request["run"], ports, switch)
                case "cut" if bridge is not None:
                    bridge.cut(request["links"], request.get("probe ports", ()))
                case "dropped" if bridge is not None:
                    answer["told"] = bridge.count_dropped_packets()
                case "shape" if bridge is not None:
                    bridge.shape(request["shapes"])
                case "watch" if bridge is not None:
                    bridge.add_clients()
                    bridge.watch_calls(request["names"])
                case "client" if bridge is not None:
                    port = BridgePort(socket.if_indextoname(request["port"]), request["address"])
                    bridge.set_ports(-1, [port])
                case "calls" if bridge is not None:
                    answer["told"] = bridge.ask_watcher(request)
                case "unplug":
                    _unplug_container(request["pid"])
                case "expect" if bridge is not None:
                    bridge.prepare_for_node_restart(request["node"])
                case "found" if bridge is not None:
                    bridge.set_ports(
                        request["node"], _find_bridge_ports(request["pid"]) if request["pid"] else []
                    )
                case op:
                    raise OSError(f"unknown request {op!r}")
        except (NftablesError, OSError) as error:
            answer = {"error": str(error)}
        try:
            control.send(json.dumps(answer).encode())
        except OSError:
            break  # the harness has disconnected
    if bridge is not None:
        try:
            bridge.remove()
        except (NftablesError, OSError) as error:  # another program has flushed the ruleset
            sys.stderr.write(f"{error}\n")


def _refuse_connections_out(run: str) -> None:
    """Give each attempt the same error at once. Some engines would drop its packets, and it would hang."""
    table, bridges = f"inet {_TABLE}{run}", f'"{format_bridge_name(run)}*"'
    refusal = "ct state new reject with icmpx type no-route"
    Nftables().run(
        f"""
        add table {table}
        add chain {table} input {{ type filter hook input priority 0; policy accept; }}
        add rule {table} input iifname {bridges} {refusal}
        add chain {table} forward {{ type filter hook forward priority -1; policy accept; }}
        add rule {table} forward iifname {bridges} oifname != {bridges} {refusal}
        """
    )


def _delete_table(family: str, run: str) -> None:
    with suppress(NftablesError, OSError):  # the run has no such table, or has removed it meanwhile
        Nftables().run(f"delete table {family} {_TABLE}{run}")


def _receive_request(control: socket.socket) -> bytes:
    """Return the next request from the harness, or b"" if it has disconnected or reset the connection."""
    try:
        return control.recv(framing.MESSAGE_BYTES_MAX)
    except OSError:
        return b""


def _find_bridge_ports(pid: int) -> list[BridgePort]:
    """Return the bridge ports that connect the process `pid` to this machine's network bridges.

    Each port is one end of a veth pair. The other end is in the process's network namespace.
    """
    ends = Path(f"/proc/{pid}/root/sys/class/net").glob("*/iflink")
    try:
        here = {int(path.read_text()): path.with_name("address").read_text().strip() for path in ends}
    except OSError:
        if os.path.exists(f"/proc/{pid}/root/sys"):
            raise
        return []  # the process has exited right after its start
    return [
        BridgePort(name, here[number])
        for number, name in socket.if_nameindex()
        if number in here and _is_bridge_port(name)
    ]


def _is_bridge_port(interface: str) -> bool:
    return os.path.exists(f"/sys/class/net/{interface}/brport")


def _unplug_container(pid: int) -> None:
    """Set the bridge ports of a process's container down. Nothing undoes that; they vanish at its exit."""
    for port in _find_bridge_ports(pid):
        with suppress(OSError):  # the container has just exited
            if _has_peer_in(Path("/sys/class/net", port.name), Path(f"/proc/{pid}/root/sys/class/net")):
                interfaces.set_down(port.name, True)


def _has_peer_in(interface: Path, directory: Path) -> bool:
    """Return whether an interface forms a veth pair with one in `directory`. Both paths are in sysfs.

    Each namespace numbers its own interfaces, so a container's tunnel may have the number of the host's card.
    """

    def read_numbers(path: Path) -> tuple[int, int]:
        return int((path / "ifindex").read_text()), int((path / "iflink").read_text())

    own, peer = read_numbers(interface)
    return own != peer and any(read_numbers(one.parent) == (peer, own) for one in directory.glob("*/iflink"))


def _serve_then_reopen(control: socket.socket, run: str, switch: UserspaceSwitch) -> None:
    serve(control, switch)
    _delete_table("inet", run)


def _serve_then_undo_container_faults(
    control: socket.socket, name: str, switch: UserspaceSwitch | None = None
) -> None:
    """Serve a run on the user's existing containers, and restore them when the harness disconnects.

    Containers that a fault has killed or paused are restarted or unpaused. Finally, the helper container
    `name`, in which this process runs, is removed.
    """
    serve(control, switch)
    engine = LocalEngine()
    for attempt in range(_ATTEMPTS):
        time.sleep(_PAUSE_SECONDS * bool(attempt))
        failed = [
            container
            for container in os.listdir(faults.DIRECTORY)
            if not _undo_container_fault(engine, container)
        ]
        if not failed:
            engine.remove_container(name)  # this kills the current process
    sys.exit(1)


def _serve_then_remove_project(control: socket.socket, name: str, run: str, switch: UserspaceSwitch) -> None:
    """Serve a run on a Compose project. When the harness disconnects, remove the project and the hub
    `name`."""
    serve(control, switch)
    engine = LocalEngine()
    for _ in range(_ATTEMPTS):
        try:
            # The engine may still have been working on a request of Compose during the first pass.
            if not engine.remove_labelled_resources(f"{RUN}={run}", spared=name):
                _delete_table("inet", run)  # only now, when no container is left to use the way out
                engine.remove_container(name)  # this kills the current process
            time.sleep(_PAUSE_SECONDS / 4)
        except (EngineError, OSError):
            time.sleep(_PAUSE_SECONDS)
    sys.exit(1)


def _undo_container_fault(engine: LocalEngine, container: str) -> bool:
    """Restart or unpause the container, if its marker file says that a fault has killed or paused it.

    Returns False if that failed and the container still exists.
    """
    note = faults.ContainerFaultMarkerFile(container)
    try:
        if started := note.read():
            faults.undo_container_fault(engine, container, started)
            note.clear()
    except (EngineError, OSError) as error:
        return isinstance(error, EngineError) and error.status_code == _NOT_FOUND
    finally:
        note.close()
    return True


def remove_leftover_rules() -> None:
    """Remove the firewall rules and netem queues that dead runs have left on this host.

    The harness decides which runs are dead. This function prints a JSON list of the runs whose rules it
    finds, and the harness replies on stdin with a JSON list of those to clean up.
    """
    pattern = rf"^table (?:{'|'.join(_FAMILIES)}) {_TABLE}(\w+)$"
    runs = re.findall(pattern, Nftables().run("list tables"), re.MULTILINE)
    sys.stdout.write(json.dumps(runs) + "\n")
    sys.stdout.flush()
    for run in json.loads(sys.stdin.readline()):
        for family in _FAMILIES:
            _delete_table(family, run)
        netem.remove_queues(netem.make_qdisc_handle(_TABLE + run))


if __name__ == "__main__":
    main()
