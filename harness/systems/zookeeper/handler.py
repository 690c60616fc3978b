"""A handler for kazoo that waits for sockets cheaply."""

from __future__ import annotations

import select
from collections.abc import Sequence
from socket import socket

from kazoo.handlers.threading import SequentialThreadingHandler


class PollingHandler(SequentialThreadingHandler):  # type: ignore[misc]
    """A handler that uses poll(2). kazoo's own creates and closes five epoll instances for each request."""

    def select(
        self, readers: Sequence[socket], writers: Sequence[socket], _: object, timeout: float | None = None
    ) -> tuple[list[socket], list[socket], list[socket]]:
        poll = select.poll()
        for one in readers:
            poll.register(one, select.POLLIN)
        for one in writers:  # kazoo never waits for both directions of a socket
            poll.register(one, select.POLLOUT)
        # Most sockets are ready at once, and under `--speed` a call with a timeout stops for the tracer.
        ready = dict(poll.poll(0) or poll.poll(None if timeout is None else 1000 * timeout))
        readable = [one for one in readers if one.fileno() in ready]
        return readable, [one for one in writers if one.fileno() in ready], []
