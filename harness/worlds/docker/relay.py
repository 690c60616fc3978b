"""Relays a container's standard streams to a socket that the harness cannot reach directly.

    python -m splitbrain.harness.worlds.docker.relay [clients]

Without an argument, it reads one line with a node's address and port, and connects there. It responds with
one line: empty on success, and otherwise the errno. With `clients`, it relays to a `node.client_host` that
runs in this same process.
"""

from __future__ import annotations

import os
import socket
import sys
import threading

_CHUNK_BYTES = 1 << 16


def main() -> None:
    if sys.argv[1:] == ["clients"]:
        _run_client_host()
    else:
        _relay_tcp_connection()


def _relay_tcp_connection() -> None:
    line = b""
    while not line.endswith(b"\n"):
        line += os.read(0, 1)  # do not read ahead: the rest is for the node
    address, port = line.split()
    try:
        sock = socket.create_connection((address.decode(), int(port)))
    except OSError as error:
        os.write(1, f"{error.errno}\n".encode())
        return
    os.write(1, b"\n")
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    threading.Thread(target=_copy_stdin_to_socket, args=(sock,), daemon=True).start()
    _copy_socket_to_output(sock, 1)


def _run_client_host() -> None:
    from splitbrain.harness.worlds.node import client_host

    ours, theirs = socket.socketpair()
    # Redirect stdout, so that a client's prints cannot corrupt the responses.
    outlet = os.dup(1)
    os.dup2(2, 1)
    threading.Thread(target=_copy_stdin_to_socket, args=(ours,), daemon=True).start()
    threading.Thread(target=_copy_socket_to_output, args=(ours, outlet), daemon=True).start()
    sys.argv[1:] = [str(theirs.detach())]
    client_host.main()


def _copy_stdin_to_socket(sock: socket.socket) -> None:
    try:
        while data := os.read(0, _CHUNK_BYTES):
            sock.sendall(data)
    except OSError:
        pass  # the other direction fails too, and reports it
    sock.shutdown(socket.SHUT_WR)


def _copy_socket_to_output(sock: socket.socket, output_fd: int) -> None:
    try:
        while data := sock.recv(_CHUNK_BYTES):
            while data:
                data = data[os.write(output_fd, data) :]
    except OSError:
        pass  # reset, or the harness has stopped reading


if __name__ == "__main__":
    main()
