"""The harness's end of a stream to an init, without an init."""

from __future__ import annotations

import queue
import select
import threading

from splitbrain.harness.worlds.node.framing import HarnessTunnelEnd, encode_frame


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
