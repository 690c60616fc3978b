"""One end of TCP connections in a cluster's network, which a test steers."""

import socket
import struct

PORT = 7000


class SocketPeer:
    def __init__(self):
        self._sockets = {}

    def listen(self):
        self._sockets["listener"] = socket.create_server(("", PORT))
        self._sockets["listener"].settimeout(30)

    def accept(self, name):
        self._sockets[name] = self._sockets["listener"].accept()[0]

    def connect(self, name, address, port=PORT, seconds=30):
        try:
            self._sockets[name] = socket.create_connection((address, port), seconds)
        except OSError as error:
            return type(error).__name__
        return None

    def send(self, name, data, times=1):
        for _ in range(times):
            self._sockets[name].sendall(data)

    def receive(self, name, size=1, seconds=30):
        """Return the last MiB of at least `size` bytes, b"" at their end, or the name of an error."""
        self._sockets[name].settimeout(seconds)
        received = bytearray()
        try:
            while size > 0 and (data := self._sockets[name].recv(1 << 20)):
                size -= len(data)
                received += data
                del received[: -1 << 20]
        except OSError as error:
            return type(error).__name__
        return bytes(received)

    def keep_alive(self, name):
        """Make the connection fail once two probes in a row, a second apart, get no answer."""
        self._sockets[name].setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in ((socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1), (socket.TCP_KEEPCNT, 2)):
            self._sockets[name].setsockopt(socket.IPPROTO_TCP, option, value)

    def hang_up(self, name, is_abrupt=False):
        self._sockets[name].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_abrupt, 0))
        self._sockets.pop(name).close()

    def close(self):
        for sock in self._sockets.values():
            sock.close()
