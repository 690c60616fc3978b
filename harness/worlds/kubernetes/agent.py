"""Injects faults into the pod in whose helper it runs, and opens connections there.

It serves a `tunnel` on its standard streams. If those break, the harness connects again by creating the pipes
NAME.in and NAME.out, and sending SIGUSR1. A request has an `id` and an `op`. Its response has that `id`, and
`told` or else `error` and `errno`. With the argument `heal`, it only undoes the faults of a killed agent.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

from splitbrain.harness.worlds.kubernetes import cuts, egress
from splitbrain.harness.worlds.kubernetes.processes import PodProcesses
from splitbrain.harness.worlds.kubernetes.session import HEARTBEAT_SECONDS, Session
from splitbrain.harness.worlds.kubernetes.tunnel import Tunnel, TunnelledConnection
from splitbrain.harness.worlds.links import reset
from splitbrain.harness.worlds.links.nft import Nftables, NftablesError, format_dropping_chain
from splitbrain.harness.worlds.node.link_probe import LinkProbe
from splitbrain.harness.worlds.ssh import nfqueue

GATE_FILE = "/dev/shm/splitbrain"
"""The gate waits for this file. All containers of a pod share the directory."""
PROBE_PORT = 29876
"""The UDP port of the probes that verify faults, unless it is taken. Firewalls can allow a fixed one."""

_SHAPED = Path("shaped")


def main() -> None:
    with socket.socket(socket.AF_UNIX) as lock:
        try:
            lock.bind("\0splitbrain")  # the name belongs to the pod's network
        except OSError:
            sys.exit("another run uses this pod: wait for its end")
        try:
            if sys.argv[1:] != ["heal"]:
                loop = asyncio.new_event_loop()
                loop.run_until_complete(_Agent(loop).serve())
        finally:
            PodProcesses().release()
            Nftables().run(cuts.REMOVAL)
            if _SHAPED.exists():
                nfqueue.remove_rules()
    Path("healed").touch()
    os._exit(0)  # a thread may be blocked on the input


class _Agent:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._session = Session(lambda *frame: loop.call_soon_threadsafe(self._handle_frame, *frame))
        self._pipes: set[Path] = set()
        self._tunnel = Tunnel(self._send_frame)
        self._processes = PodProcesses()
        self._nft = Nftables()
        self._is_cut = False
        self._shaper: nfqueue.NfqueueShaper | None = None
        self._shaped_packets = 0
        self._probe: LinkProbe | None = None
        self._requests: dict[int, asyncio.Task[None]] = {}
        self._ended = asyncio.Event()

    async def serve(self) -> None:
        """Handle requests until the harness ends the agent or falls silent."""
        self._nft.run(cuts.format_table())
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, self._accept_pipes)
        threading.Thread(target=self._serve_connection, args=[os.dup(0), os.dup(1)], daemon=True).start()
        while not self._ended.is_set() and self._session.lease_seconds > 0:
            self._renew_lease()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._ended.wait(), HEARTBEAT_SECONDS)

    def _renew_lease(self) -> None:
        Path("alive").touch()
        if self._is_cut:
            self._nft.run(cuts.RENEWAL)

    def _accept_pipes(self) -> None:
        for pipe in {*Path().glob("*.out")} - self._pipes:
            self._pipes.add(pipe)
            threading.Thread(
                target=self._serve_connection, args=[pipe.with_suffix(".in"), pipe], daemon=True
            ).start()

    def _serve_connection(self, source: int | Path, target: int | Path) -> None:
        with suppress(OSError), open(source, "rb") as incoming, open(target, "wb") as outgoing:
            self._session.serve(partial(_read_exactly, incoming), partial(_write_and_flush, outgoing))

    def _send_frame(self, channel: int, data: bytes) -> None:
        self._session.await_room()
        self._session.send(channel, data)

    def _handle_frame(self, channel: int, data: bytes) -> None:
        if channel in self._requests:  # the client has given up on connecting
            self._requests[channel].cancel()
        elif channel:
            self._tunnel.deliver(channel, data)
        else:
            request = json.loads(data)
            self._requests[request["id"]] = asyncio.create_task(self._respond(request))

    async def _respond(self, request: Any) -> None:
        try:
            response = {"told": await self._execute(request)}
        except (OSError, NftablesError) as error:
            response = {"error": str(error), "errno": getattr(error, "errno", None)}
        finally:
            del self._requests[request["id"]]
        self._send_frame(0, json.dumps({"id": request["id"], **response}).encode())

    async def _execute(self, request: Any) -> object:
        self._processes.spared = request.get("spared containers", self._processes.spared)
        match request["op"]:
            case "connect":
                await asyncio.get_running_loop().create_connection(
                    lambda: TunnelledConnection(self._tunnel, request["id"]), *request["to"]
                )
            case "cut":
                self._is_cut = any(request["cut"].values())
                counter = format_dropping_chain(cuts.DROPPING_CHAIN, request["probe ports"])
                self._nft.run(counter * request["is new"] + cuts.format_cut(**request["cut"]))
            case "count":
                return self._nft.read_packet_count(cuts.DROPPING_CHAIN)
            case "shape":
                self._shape(request["shapes"])
            case "count shaped":
                return self._shaped_packets
            case "reset":
                return reset.reset_connections(request["peers"])
            case "pause":
                self._processes.hold()
            case "kill":
                self._processes.kill()
            case "resume":
                self._processes.release()
            case "is paused":
                return self._processes.is_paused()
            case "open gate":
                os.close(os.open(GATE_FILE, os.O_CREAT | os.O_NOFOLLOW, 0o444))
            case "close network":
                return egress.close_network(self._nft, request["addresses"])
            case "time":
                return time.time()
            case "probe port":
                with suppress(OSError):
                    self._probe = self._probe or LinkProbe(PROBE_PORT)
                self._probe = self._probe or LinkProbe()
                return self._probe.port
            case "send probes" if self._probe is not None:
                self._probe.send(request["token"], request["sender"], request["to"], request["count"])
            case "receive probes" if self._probe is not None:
                return self._probe.receive(request["token"])
            case "exit":
                self._ended.set()
            case op:
                raise OSError(f"unknown request {op!r}")
        return None

    def _shape(self, shapes: Any) -> None:
        if shapes and self._shaper is None:
            _SHAPED.touch()
            self._shaper = nfqueue.NfqueueShaper((), self._count_shaped_packet)
        if self._shaper is not None:
            self._shaper.shape(shapes)

    def _count_shaped_packet(self, packet: bytes) -> None:
        """Count an IP packet, unless it is the harness's probe or the kernel's ICMP."""
        protocol, start = (packet[6], 40) if packet[0] >> 4 == 6 else (packet[9], 4 * (packet[0] & 0xF))
        source_port = int.from_bytes(packet[start : start + 2])
        is_probe = protocol == socket.IPPROTO_UDP and self._probe and source_port == self._probe.port
        if not is_probe and protocol not in (socket.IPPROTO_ICMP, socket.IPPROTO_ICMPV6):
            self._shaped_packets += 1


def _read_exactly(file: BinaryIO, count: int) -> bytes:
    if len(data := file.read(count)) < count:
        raise EOFError
    return data


def _write_and_flush(file: BinaryIO, data: bytes) -> None:
    file.write(data)
    file.flush()
