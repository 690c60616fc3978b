"""Where a run's links are cut and shaped: a container in the network of the engine's machine, which has the
bridges.

    python -m splitbrain.harness.worlds.docker.hub [NAME | sweep | probe | disks]

- nothing: the hub itself, with the harness on its standard streams;
- NAME: the hub of adopted containers, itself a container NAME;
- `sweep`: tells which runs have rules there, and removes those it is told;
- `probe`: tells what links are shaped by, in a network that is nobody else's, and what keeps clocks from
  being set off, if anything does;
- `disks`: tells what keeps disks from being harmed, in a container with the rights of a node.

It greets the harness with the network that it is in. Requests, as of the `netns` world's hub, and the first
makes the rules:

    {"op": "boot", "run": name, "ports": [[[number, address], ...], for each node]}
        the number of an interface that leads there, and the address of the node's own
    {"op": "cut", "links": [[0, 1], ...]}     drop what node 0 sends node 1, and nothing else
    {"op": "shape", "shapes": [[{...}, [[0, 1], ...]], ...]}     have it lost, doubled or delayed
    {"op": "expect", "node": 0}               it is about to start, and to have other interfaces
    {"op": "found", "node": 0, "pid": pid}    it has those of this process; 0 if it did not start

The nodes cannot undo that: they have neither this network nor the right to change their own. When the
harness is gone, everything is whole again, and the hub ends. That of adopted containers first undoes all that
was done to them (`faults`), and removes itself once that is done.
"""

from __future__ import annotations

import json
import os
import re
import socket
import sys
import time
from pathlib import Path

from splitbrain.harness.worlds.clocks import vdso
from splitbrain.harness.worlds.disk import fuse
from splitbrain.harness.worlds.docker import faults
from splitbrain.harness.worlds.docker.local import EngineError, LocalEngine
from splitbrain.harness.worlds.links import netem, reset
from splitbrain.harness.worlds.links.bridge import Bridge, Port, shaped_by
from splitbrain.harness.worlds.links.nft import Nftables, NftablesError
from splitbrain.harness.worlds.links.switch import Switch
from splitbrain.harness.worlds.node import framing

_TABLE = "splitbrain_"
"""How the name of a run's rules begins."""

_NOT_FOUND = 404
_ATTEMPTS = 30
_PAUSE_SECONDS = 1.0
"""The engine may be busy, or about to start again itself."""


def main() -> None:
    match sys.argv[1:]:
        case ["sweep"]:
            sweep()
        case ["disks"]:
            sys.stdout.write(f"{json.dumps(fuse.missing())}\n")
        case ["probe"]:
            sys.stdout.write(f"{json.dumps([shaped_by(), vdso.missing(), reset.missing()])}\n")
        case [name]:
            os.makedirs(faults.FOLDER)
            LocalEngine().inspect_container(name)  # or it could not undo anything
            switch = Switch()
            framing.serve(network(), lambda control: _keep(control, name, switch))
        case _:
            switch = Switch()
            framing.serve(network(), lambda control: serve(control, switch))


def network() -> str:
    """Tells the network that the calling thread is in from every other, on any machine."""
    return Path("/proc/sys/kernel/random/boot_id").read_text() + os.readlink("/proc/thread-self/ns/net")


def serve(control: socket.socket, switch: Switch | None = None) -> None:
    """Answer requests until the harness is gone."""
    bridge: Bridge | None = None
    while message := _received(control):
        request = json.loads(message)
        try:
            match request["op"]:
                case "boot":
                    ports = [
                        [Port(socket.if_indextoname(number), address) for number, address in node]
                        for node in request["ports"]
                    ]
                    bridge = Bridge(_TABLE + request["run"], ports, switch)
                case "cut" if bridge is not None:
                    bridge.cut(request["links"])
                case "shape" if bridge is not None:
                    bridge.shape(request["shapes"])
                case "expect" if bridge is not None:
                    bridge.expect(request["node"])
                case "found" if bridge is not None:
                    bridge.found(request["node"], _ports_of(request["pid"]) if request["pid"] else [])
                case op:
                    raise OSError(f"unknown request {op!r}")
        except (NftablesError, OSError) as error:
            answer: dict[str, object] = {"error": str(error)}
        else:
            answer = {"ok": True}
        try:
            control.send(json.dumps(answer).encode())
        except OSError:
            break  # whoever asked is gone
    if bridge is not None:
        try:
            bridge.remove()
        except (NftablesError, OSError) as error:  # somebody has flushed all rules, and these with them
            sys.stderr.write(f"{error}\n")


def _received(control: socket.socket) -> bytes:
    """The next request; nothing once the harness is gone, whatever it has left unread."""
    try:
        return control.recv(framing.MESSAGE_BYTES_MAX)
    except OSError:
        return b""


def _ports_of(pid: int) -> list[Port]:
    """The ports of bridges behind which the process is: it sees their other ends."""
    ends = Path(f"/proc/{pid}/root/sys/class/net").glob("*/iflink")
    here = {int(path.read_text()): path.with_name("address").read_text().strip() for path in ends}
    return [
        Port(name, here[number])
        for number, name in socket.if_nameindex()
        if number in here and _is_port(name)
    ]


def _is_port(interface: str) -> bool:
    return os.path.exists(f"/sys/class/net/{interface}/brport")


def _keep(control: socket.socket, name: str, switch: Switch | None = None) -> None:
    """Serve, and then have the adopted containers run as they did when they were found."""
    serve(control, switch)
    engine = LocalEngine()
    for attempt in range(_ATTEMPTS):
        time.sleep(_PAUSE_SECONDS * bool(attempt))
        failed = [container for container in os.listdir(faults.FOLDER) if not _undo(engine, container)]
        if not failed:
            engine.remove_container(name)  # and this process with it
    sys.exit(1)


def _undo(engine: LocalEngine, container: str) -> bool:
    """Whether the container runs as it did, or somebody has removed it."""
    note = faults.Note(container)
    try:
        if started := note.read():
            faults.undo(engine, container, started)
            note.clear()
    except (EngineError, OSError) as error:
        return isinstance(error, EngineError) and error.status_code == _NOT_FOUND
    finally:
        note.close()
    return True


def sweep() -> None:
    """What hubs that were killed left: two lines of JSON, names out and names in."""
    nft = Nftables()
    runs = re.findall(rf"^table bridge {_TABLE}(\w+)$", nft.run("list tables"), re.MULTILINE)
    sys.stdout.write(json.dumps(runs) + "\n")
    sys.stdout.flush()
    for run in json.loads(sys.stdin.readline()):
        try:
            nft.run(f"delete table bridge {_TABLE}{run}")
        except NftablesError:
            pass  # its hub has ended by itself meanwhile
        netem.take_down(netem.handle_of(_TABLE + run))


if __name__ == "__main__":
    main()
