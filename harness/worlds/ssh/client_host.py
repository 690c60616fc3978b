"""Clients on a node's host, behind its links: their process there, which has no libraries but Python's own.

What else a client imports is brought by the harness when it is asked for, whole distributions at a time.

On the standard streams are frames, as `carrier` has them: channel 0 is between `clients` and `client_host`.
On channel 1 this process asks for `{"module": "redis"}` and is told the name of a folder, or null. Then it
asks for `{"folder": name}`, if that is not here yet, and gets a compressed tar. If there is none to be had,
channel 2 says why.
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

from splitbrain.harness.worlds.node.framing import frame, read_frame
from splitbrain.harness.worlds.ssh import boot, watchdog

CLIENTS, MODULES, LACKING = 0, 1, 2
_CHUNK_BYTES = 1 << 16


def main(control: io.FileIO, arguments: None) -> None:
    """Serve clients until the harness is gone."""
    outlet = os.dup(1)
    os.dup2(2, 1)  # what a client prints must not come where the harness reads
    ours, theirs = socket.socketpair()
    said = threading.Lock()
    answers: queue.SimpleQueue[tuple[int, bytes]] = queue.SimpleQueue()

    def say(channel: int, data: bytes) -> None:
        data = frame(channel, data)
        with said:
            while data:
                data = data[os.write(outlet, data) :]

    def carry_in() -> None:
        stream = io.BufferedReader(control)
        try:
            while True:
                channel, data = read_frame(lambda count: _exactly(stream, count))
                if channel == CLIENTS:
                    ours.sendall(data)
                else:
                    answers.put((channel, data))
        except EOFError:
            os._exit(0)

    def carry_out() -> None:
        while data := ours.recv(_CHUNK_BYTES):
            say(CLIENTS, data)

    def ask(request: dict[str, str]) -> bytes:
        say(MODULES, json.dumps(request).encode())
        channel, data = answers.get()
        if channel == LACKING:
            raise ImportError(data.decode())
        return data

    watchdog.end_with_run()
    for work in (carry_in, carry_out):
        threading.Thread(target=work, daemon=True).start()
    sys.meta_path.append(_Borrowed(ask))
    client_host = importlib.import_module("splitbrain.harness.worlds.node.client_host")
    sys.argv[1:] = [str(theirs.detach())]
    client_host.main()


def _exactly(stream: IO[bytes], count: int) -> bytes:
    data = stream.read(count)
    if len(data) < count:
        raise EOFError
    return data


class _Borrowed:
    """Finds what this host does not have, for `sys.meta_path`."""

    def __init__(self, ask: Any) -> None:
        self._ask = ask
        self._lock = threading.Lock()

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if path is not None:
            return None  # of a package that is here as a whole
        with self._lock:
            folder = json.loads(self._ask({"module": name}))
            if folder is None:
                return None
            place = os.path.join(boot.CACHE, folder)
            if not os.path.exists(place):
                boot.put(folder, self._ask({"folder": folder}))
            if place not in sys.path:
                sys.path.append(place)
        return PathFinder.find_spec(name)
