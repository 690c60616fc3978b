"""A stream of bytes that outlasts its connections: one end of it, without any I/O.

Each end keeps what it sends until the other says that it has it. On every new connection each end first says
how much it has, and the rest is sent again. So nothing is lost and nothing comes twice, whatever became of
the connections before (`tests/harness/worlds/ssh/test_resumable_stream.py`).

On a connection, after the eight bytes with which each end says how much it has:

    a length of four bytes, and so many bytes of the stream
    a length of 0, and eight bytes: how much has arrived by now; a sign of life, too
    a length of all ones, a length, and so many bytes: the stream ends, and why
"""

from __future__ import annotations

COUNT_BYTES = 8
LENGTH_BYTES = 4
_END = (1 << 8 * LENGTH_BYTES) - 1
_PIECE_BYTES_MAX = 1 << 16


class Lasting:
    """Bytes go in by `send` and `hear`; what is to be written to the connection comes out of `take`."""

    def __init__(self) -> None:
        self.ended: str | None = None
        """Why the other end has ended the stream, once it has."""
        self._received = 0
        """Bytes of the stream, as all counts here."""
        self._kept = bytearray()
        """What was sent, and may not have arrived."""
        self._arrived = 0
        """How much was sent before that."""
        self._why: str | None = None
        """Why this end has ended the stream, if it has."""
        self._unread = b""
        self._greeted = False
        """Whether the other end has said on this connection how much it has."""
        self._out = bytearray()

    @property
    def waiting(self) -> int:
        """How many bytes are kept until they are known to have arrived."""
        return len(self._kept)

    def connect(self) -> None:
        """There is a new connection."""
        self._unread = b""
        self._greeted = False
        self._out = bytearray(self._received.to_bytes(COUNT_BYTES, "big"))

    def send(self, data: bytes) -> None:
        self._kept += data
        if self._greeted:
            self._say(data)

    def end(self, why: str = "") -> None:
        """Nothing more is sent."""
        self._why = why
        if self._greeted:
            self._say_end()

    def give_sign(self) -> None:
        """Tell the other end how much has arrived, and that this one is there."""
        if self._greeted:
            self._out += (0).to_bytes(LENGTH_BYTES, "big") + self._received.to_bytes(COUNT_BYTES, "big")

    def take(self) -> bytes:
        """What is to be written to the connection now."""
        out, self._out = bytes(self._out), bytearray()
        return out

    def hear(self, data: bytes) -> bytes:
        """What of the stream is new in what the connection brought."""
        self._unread += data
        if not self._greeted:
            if len(self._unread) < COUNT_BYTES:
                return b""
            self._resume(int.from_bytes(self._cut(COUNT_BYTES), "big"))
        heard = b""
        while (piece := self._next()) is not None:
            heard += piece
        self._received += len(heard)
        return heard

    def _resume(self, theirs: int) -> None:
        self._greeted = True
        self._forget(theirs)
        self._say(bytes(self._kept))
        if self._why is not None:
            self._say_end()

    def _next(self) -> bytes | None:
        """The next piece, if it is there as a whole. Of what is no piece of the stream, none."""
        if len(self._unread) < LENGTH_BYTES:
            return None
        length = int.from_bytes(self._unread[:LENGTH_BYTES], "big")
        whole = LENGTH_BYTES + (length or COUNT_BYTES)
        if length == _END:
            if len(self._unread) < 2 * LENGTH_BYTES:
                return None
            whole = 2 * LENGTH_BYTES + int.from_bytes(self._unread[LENGTH_BYTES : 2 * LENGTH_BYTES], "big")
        if len(self._unread) < whole:
            return None
        piece = self._cut(whole)[LENGTH_BYTES:]
        if length == _END:
            self.ended = piece[LENGTH_BYTES:].decode(errors="replace")
            return b""
        if length == 0:
            self._forget(int.from_bytes(piece, "big"))
            return b""
        return piece

    def _cut(self, count: int) -> bytes:
        piece, self._unread = self._unread[:count], self._unread[count:]
        return piece

    def _forget(self, arrived: int) -> None:
        del self._kept[: arrived - self._arrived]
        self._arrived = arrived

    def _say(self, data: bytes) -> None:
        for start in range(0, len(data), _PIECE_BYTES_MAX):
            piece = data[start : start + _PIECE_BYTES_MAX]
            self._out += len(piece).to_bytes(LENGTH_BYTES, "big") + piece

    def _say_end(self) -> None:
        assert self._why is not None
        why = self._why.encode()
        self._out += _END.to_bytes(LENGTH_BYTES, "big") + len(why).to_bytes(LENGTH_BYTES, "big") + why
