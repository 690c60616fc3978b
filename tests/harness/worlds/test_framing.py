"""The harness's end of a stream to an init, without an init."""

from __future__ import annotations

import asyncio
import queue
import select
import threading

from splitbrain.harness.worlds.node.framing import HarnessTunnelEnd, encode_frame
from splitbrain.harness.worlds.real.control import NodeHandle


class Stream:
    """Implements `framing.BlockingByteStream`: returns the given bytes, and then ends."""

    def __init__(self, said: bytes) -> None:
        self._said = said
        self._written: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._closed = threading.Event()

    def read(self, count: int) -> bytes:
        if not self._said:
            self._closed.wait()
            raise EOFError
        said, self._said = self._said[:count], self._said[count:]
        return said

    def write(self, data: bytes) -> None:
        self._written.put(data)

    def close(self) -> None:
        self._closed.set()

    def close_and_wait(self) -> None:
        self.close()


def test_it_ends_though_an_answer_is_unread() -> None:
    end = HarnessTunnelEnd(Stream(encode_frame(0, b'{"ok": true}')))
    select.select([end.socket], [], [])
    end.socket.close()
    waiting = threading.Thread(target=end.wait_closed, daemon=True)
    waiting.start()
    waiting.join(10)
    assert not waiting.is_alive()


class RespondingStream(Stream):
    """A stream that returns its bytes only after a request."""

    def read(self, count):
        self._written.put(self._written.get())
        return super().read(count)


def test_output_that_precedes_the_response_to_a_spawn_does_not_block_it():
    output = b"more than a pipe holds" * 100_000
    exit_notice = b'{"ended": 0, "status": 0, "left": [], "asked": false}'
    frames = [(1, output), (0, b"{}"), (1, b""), (2, b""), (0, exit_notice)]
    end = HarnessTunnelEnd(RespondingStream(b"".join(encode_frame(*frame) for frame in frames)))

    async def run_command():
        node = NodeHandle("n1", end.socket, on_exit=print)
        try:
            return await node.run(["cat"], {}, timeout=30)
        finally:
            node.close()

    assert asyncio.run(run_command()).stdout == output
    end.wait_closed()
