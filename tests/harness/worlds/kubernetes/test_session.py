"""Frames arrive in order and once each, wherever a connection breaks."""

import queue
import socket
import threading
from contextlib import suppress
from random import Random

import pytest

from splitbrain.harness.worlds.kubernetes.session import Session


def serve(session, sock, budget):
    """Serve a connection that breaks after `budget` bytes were read."""

    def read(count):
        nonlocal budget
        with suppress(OSError):
            if (budget := budget - count) >= 0 and len(data := incoming.read(count)) == count:
                return data
        raise EOFError

    with sock, sock.makefile("rb") as incoming:
        session.serve(read, sock.sendall)
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize(("seed", "size"), [(0, 10), (1, 1000), (2, 100_000)])
def test_no_frame_is_lost_or_repeated(seed, size):
    def send(session):
        for frame in frames:
            session.await_room()
            session.send(*frame)

    def connect():
        while not is_done.is_set():
            ours, theirs = socket.socketpair()
            other = threading.Thread(target=serve, args=[ends[1], theirs, random.randrange(100 * size)])
            other.start()
            serve(ends[0], ours, random.randrange(100 * size))
            other.join()
            breaks.append(1)

    random, is_done, breaks = Random(seed), threading.Event(), []
    frames = [(number, random.randbytes(random.randrange(size))) for number in range(300)]
    received = [queue.SimpleQueue(), queue.SimpleQueue()]
    ends = [Session(lambda *frame, into=into: into.put(frame)) for into in received]
    for target, arguments in ((send, ends[:1]), (send, ends[1:]), (connect, ())):
        (connector := threading.Thread(target=target, args=arguments, daemon=True)).start()
    try:
        for into in received:
            assert [into.get(timeout=60) for _ in frames] == frames
    finally:
        is_done.set()
        ends[0].send(0, bytes(100 * size))  # exceeds the last connection's budget
        connector.join()
    assert len(breaks) > 1
    assert received[0].empty()
