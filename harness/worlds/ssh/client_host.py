"""The client host on a node's machine, for clients that share the node's links.

It starts with only the standard library. When a client imports anything else, the harness uploads the whole
distribution on demand.

The standard streams carry the frames of `node.framing`. Channel 0 connects `real.client_proxy` with
`node.client_host`. On channel 1, this process sends `{"module": "redis"}` and receives a directory name, or
null. If that directory is not cached, it sends `{"folder": name}` and receives a compressed tar. A failure is
reported on channel 2.
"""

from __future__ import annotations

import importlib
import io
import json
import os
import queue
import socket
import sys
import threading
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import IO, Any

from splitbrain.harness.worlds.node.framing import encode_frame, read_frame
from splitbrain.harness.worlds.ssh import boot, watchdog

CLIENTS, MODULES, ERRORS = 0, 1, 2
_CHUNK_BYTES = 1 << 16


def main(control: io.FileIO, arguments: None) -> None:
    """Run the harness's clients on this host, and execute their calls until the harness disconnects.

    `control` is the stream from the harness. `arguments` is unused.
    """
    outlet = os.dup(1)
    os.dup2(2, 1)  # so that a client's prints cannot corrupt the frames
    ours, theirs = socket.socketpair()
    write_lock = threading.Lock()
    responses: queue.SimpleQueue[tuple[int, bytes]] = queue.SimpleQueue()

    def send_frame(channel: int, data: bytes) -> None:
        data = encode_frame(channel, data)
        with write_lock:
            while data:
                data = data[os.write(outlet, data) :]

    def relay_from_harness() -> None:
        stream = io.BufferedReader(control)
        try:
            while True:
                channel, data = read_frame(lambda count: _read_exactly(stream, count))
                if channel == CLIENTS:
                    ours.sendall(data)
                else:
                    responses.put((channel, data))
        except EOFError:
            os._exit(0)

    def relay_to_harness() -> None:
        while data := ours.recv(_CHUNK_BYTES):
            send_frame(CLIENTS, data)

    def send_import_request_to_harness(request: dict[str, str]) -> bytes:
        send_frame(MODULES, json.dumps(request).encode())
        channel, data = responses.get()
        if channel == ERRORS:
            raise ImportError(data.decode())
        return data

    watchdog.arrange_exit_when_watchdog_exits()
    for work in (relay_from_harness, relay_to_harness):
        threading.Thread(target=work, daemon=True).start()
    sys.meta_path.append(_RemoteModuleFinder(send_import_request_to_harness))
    client_host = importlib.import_module("splitbrain.harness.worlds.node.client_host")
    sys.argv[1:] = [str(theirs.detach())]
    client_host.main()


def _read_exactly(stream: IO[bytes], count: int) -> bytes:
    data = stream.read(count)
    if len(data) < count:
        raise EOFError
    return data


class _RemoteModuleFinder:
    """A `sys.meta_path` finder that fetches missing packages from the harness."""

    def __init__(self, send_request: Any) -> None:
        self._send_request = send_request
        self._lock = threading.Lock()

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if path is not None:
            return None  # a submodule: its package was fetched whole
        with self._lock:
            directory = json.loads(self._send_request({"module": name}))
            if directory is None:
                return None
            place = os.path.join(boot.CACHE, directory)
            if not os.path.exists(place):
                boot.unpack_into_cache(directory, self._send_request({"folder": directory}))
            if place not in sys.path:
                sys.path.append(place)
        return PathFinder.find_spec(name)
