"""The harness's end of `ssh.client_host`: relays the clients' calls, and uploads the packages that they
import."""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.node.framing import frame, read_frame
from splitbrain.harness.worlds.ssh import client_host, upload
from splitbrain.harness.worlds.ssh.connection import close
from splitbrain.harness.worlds.ssh.program import Program

_CHUNK_BYTES = 1 << 16


def as_socket(program: Program, kind: Mapping[str, Any], log: Path) -> socket.socket:
    """Return a socket for `ClientHost` that is relayed to `program`.

    `kind` is the host's platform, as `boot` reports it. The clients' stderr is appended to `log`.
    """
    ours, theirs = socket.socketpair()
    program.channel.settimeout(None)
    said = threading.Lock()

    def say(channel: int, data: bytes) -> None:
        with said:
            program.write(frame(channel, data))

    def carry_in() -> None:
        with suppress(Exception):  # the other direction reports the failure
            while data := theirs.recv(_CHUNK_BYTES):
                say(client_host.CLIENTS, data)
        close(program.channel)

    def carry_out() -> None:
        lent: dict[str, upload.Folder] = {}
        with suppress(EOFError, OSError):
            while True:
                channel, data = read_frame(program.read)
                if channel == client_host.CLIENTS:
                    theirs.sendall(data)
                    continue
                try:
                    answer = client_host.MODULES, _lend(json.loads(data), kind, lent)
                except (SetupError, OSError) as error:
                    answer = client_host.LACKING, str(error).encode()
                say(*answer)
        with suppress(OSError):
            theirs.shutdown(socket.SHUT_RDWR)
        inward.join()
        theirs.close()

    def note() -> None:
        with suppress(OSError), log.open("ab") as file:
            while data := program.channel.recv_stderr(_CHUNK_BYTES):
                file.write(data)
                file.flush()

    inward = threading.Thread(target=carry_in, daemon=True)
    inward.start()
    for work in (carry_out, note):
        threading.Thread(target=work, daemon=True).start()
    return ours


def _lend(request: Mapping[str, str], kind: Mapping[str, Any], lent: dict[str, upload.Folder]) -> bytes:
    if "folder" in request:
        return lent[request["folder"]].packed()
    folder = upload.module(request["module"], kind)
    if folder is None:
        return b"null"
    lent[folder.name] = folder
    return json.dumps(folder.name).encode()
