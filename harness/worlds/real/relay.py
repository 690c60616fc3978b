"""A program that copies data between pairs of sockets, for `forwarding`.

It runs outside the test's interpreter, so a library that waits for a response without releasing the GIL gets
one. It imports only the standard library, so that it starts quickly.

Its standard input is a SEQPACKET socket. A message is one byte, followed by what the node has sent already.
It comes with three descriptors: the client's socket, the node's, and a *tether*. When either process closes
its end of the tether, the connection ends.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import ExitStack, suppress

MESSAGE_BYTES_MAX = 1 << 20
_CHUNK_BYTES = 1 << 16


def reset_on_close(sock: socket.socket) -> None:
    with suppress(OSError):  # the socket is already closed
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


async def _serve(control: socket.socket) -> None:
    """Relay connections until `control` closes. Those that are left are then reset."""
    loop = asyncio.get_running_loop()
    tasks: set[asyncio.Task[None]] = set()
    is_closed = asyncio.Event()

    def receive() -> None:
        message, descriptors, _, _ = socket.recv_fds(control, MESSAGE_BYTES_MAX, 3)
        sockets = [socket.socket(fileno=one) for one in descriptors]
        if not message:
            loop.remove_reader(control)
            is_closed.set()
        elif len(sockets) == 3:  # fewer arrive if this process has no descriptor left
            client, node, tether = sockets
            tasks.add(task := loop.create_task(_relay(client, node, tether, message[1:])))
            task.add_done_callback(tasks.discard)

    loop.add_reader(control, receive)
    await is_closed.wait()


async def _relay(client: socket.socket, node: socket.socket, tether: socket.socket, early: bytes) -> None:
    """Copy both ways until both sides have closed. After an error, reset them."""
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None
    with tether, client, node, ExitStack() as resets:
        for sock in (client, node):
            sock.setblocking(False)
            resets.callback(reset_on_close, sock)
            with suppress(OSError):  # a tunnel is not TCP
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        loop.add_reader(tether, task.cancel)
        try:
            async with asyncio.TaskGroup() as copies:
                copies.create_task(_copy(client, node, b""))
                copies.create_task(_copy(node, client, early))
            resets.pop_all()
        except* OSError:
            pass
        finally:
            loop.remove_reader(tether)


async def _copy(source: socket.socket, target: socket.socket, first: bytes) -> None:
    loop = asyncio.get_running_loop()
    if first:
        await loop.sock_sendall(target, first)
    while data := await loop.sock_recv(source, _CHUNK_BYTES):
        await loop.sock_sendall(target, data)
        await asyncio.sleep(0)  # neither call yields while its socket is ready
    target.shutdown(socket.SHUT_WR)


if __name__ == "__main__":
    asyncio.run(_serve(socket.socket(fileno=0)))
