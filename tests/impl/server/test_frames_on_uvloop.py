"""uvloop closes a broken transport at once, and calls `connection_lost` only in its next iteration."""

import asyncio
import socket

import uvloop

from splitbrain.impl.server.frames import Frames


def test_a_frame_for_a_connection_that_has_just_broken_is_dropped():
    async def send_after_break():
        ours, theirs = socket.socketpair()
        lost = asyncio.Event()
        _, frames = await asyncio.get_running_loop().create_unix_connection(Frames, sock=ours)
        frames.lost = lost.set
        theirs.close()
        frames.send(bytes(1 << 20))  # too large for uvloop to defer, so this write finds the break
        frames.send(b"too late")
        await lost.wait()
        return frames.is_open

    assert not uvloop.run(send_after_break())
