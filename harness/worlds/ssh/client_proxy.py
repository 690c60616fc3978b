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
from splitbrain.harness.worlds.node.framing import encode_frame, read_frame
from splitbrain.harness.worlds.ssh import client_host, upload
from splitbrain.harness.worlds.ssh.connection import close
from splitbrain.harness.worlds.ssh.program import RemoteProgram

_CHUNK_BYTES = 1 << 16


def open_relay_socket(program: RemoteProgram, kind: Mapping[str, Any], log: Path) -> socket.socket:
    """Return a local socket that is relayed to `program`, the remote process in which clients run.

    `kind` describes the host's platform, so that matching Python packages can be uploaded. The clients'
    stderr is appended to `log`.
    """
    ours, theirs = socket.socketpair()
    program.channel.settimeout(None)
    write_lock = threading.Lock()

    def send_frame(channel: int, data: bytes) -> None:
        with write_lock:
            program.write(encode_frame(channel, data))

    def relay_to_host() -> None:
        with suppress(Exception):  # the other direction reports the failure
            while data := theirs.recv(_CHUNK_BYTES):
                send_frame(client_host.CLIENTS, data)
        close(program.channel)

    def relay_from_host() -> None:
        offered: dict[str, upload.DirectoryToUpload] = {}
        with suppress(EOFError, OSError):
            while True:
                channel, data = read_frame(program.read)
                if channel == client_host.CLIENTS:
                    theirs.sendall(data)
                    continue
                try:
                    response = client_host.MODULES, _handle_import_request(json.loads(data), kind, offered)
                except (SetupError, OSError) as error:
                    response = client_host.ERRORS, str(error).encode()
                send_frame(*response)
        with suppress(OSError):
            theirs.shutdown(socket.SHUT_RDWR)
        inward.join()
        theirs.close()

    def copy_stderr() -> None:
        with suppress(OSError), log.open("ab") as file:
            while data := program.channel.recv_stderr(_CHUNK_BYTES):
                file.write(data)
                file.flush()

    inward = threading.Thread(target=relay_to_host, daemon=True)
    inward.start()
    for work in (relay_from_host, copy_stderr):
        threading.Thread(target=work, daemon=True).start()
    return ours


def _handle_import_request(
    request: Mapping[str, str],
    host_platform: Mapping[str, Any],
    offered_packages: dict[str, upload.DirectoryToUpload],
) -> bytes:
    if "folder" in request:
        return offered_packages[request["folder"]].build_archive()
    directory = upload.bundle_client_package_for_upload(request["module"], host_platform)
    if directory is None:
        return b"null"
    offered_packages[directory.name] = directory
    return json.dumps(directory.name).encode()
