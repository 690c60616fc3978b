"""One end of a byte stream that survives the loss of its connection. It does no I/O itself.

Each end keeps the data that it has sent until the peer acknowledges it. On a new connection, each end first
reports how much it has received, and the peer resends the rest. No byte is therefore lost or duplicated
(`tests/harness/worlds/ssh/test_resumable_stream.py`).

A connection starts with each end's eight-byte count of received bytes. These frames follow:

    a four-byte length, and that many bytes of the stream
    a length of 0, and an eight-byte count of received bytes: an acknowledgement and a heartbeat
    a length of all ones, a second length, and that many bytes: the end of the stream, with the reason
"""

from __future__ import annotations

COUNT_BYTES = 8
LENGTH_BYTES = 4
_END = (1 << 8 * LENGTH_BYTES) - 1
_PIECE_BYTES_MAX = 1 << 16


class ResumableStream:
    """One end of a byte stream that continues, without loss, on a new connection when the old one breaks.

    It does no I/O itself. Pass outgoing data to `send`, and bytes from the connection to `receive`. Write the
    result of `take_outgoing_bytes` to the connection.
    """

    def __init__(self) -> None:
        self.ended: str | None = None
        """The peer's reason for ending the stream, or None if it has not ended it."""
        self._received = 0
        """The number of stream bytes received. Like all counts here, it excludes framing."""
        self._unacknowledged = bytearray()
        """The data that was sent but is not yet acknowledged."""
        self._arrived = 0
        """The number of bytes that the peer has acknowledged."""
        self._why: str | None = None
        """This end's reason for ending the stream, or None if it has not ended it."""
        self._unread = b""
        self._greeted = False
        """Whether the peer has sent its received count on the current connection."""
        self._out = bytearray()

    @property
    def unacknowledged_bytes(self) -> int:
        """The number of bytes that were sent, and that the peer has not acknowledged yet."""
        return len(self._unacknowledged)

    def reset_for_new_connection(self) -> None:
        """Reset the framing state for a new connection.

        This also queues the count of bytes received so far, from which the peer knows what to resend.
        """
        self._unread = b""
        self._greeted = False
        self._out = bytearray(self._received.to_bytes(COUNT_BYTES, "big"))

    def send(self, data: bytes) -> None:
        self._unacknowledged += data
        if self._greeted:
            self._queue_data(data)

    def send_end_of_stream(self, why: str = "") -> None:
        """End the stream in this direction, and tell the peer the reason."""
        self._why = why
        if self._greeted:
            self._queue_end_frame()

    def send_heartbeat(self) -> None:
        """Queue a heartbeat, which also acknowledges the received bytes."""
        if self._greeted:
            self._out += (0).to_bytes(LENGTH_BYTES, "big") + self._received.to_bytes(COUNT_BYTES, "big")

    def take_outgoing_bytes(self) -> bytes:
        """Return and clear the bytes that must be written to the connection."""
        out, self._out = bytes(self._out), bytearray()
        return out

    def receive(self, data: bytes) -> bytes:
        """Process bytes from the connection, and return the new stream data in them."""
        self._unread += data
        if not self._greeted:
            if len(self._unread) < COUNT_BYTES:
                return b""
            self._resend_unacknowledged_bytes(int.from_bytes(self._take_received_bytes(COUNT_BYTES), "big"))
        heard = b""
        while (piece := self._process_next_frame()) is not None:
            heard += piece
        self._received += len(heard)
        return heard

    def _resend_unacknowledged_bytes(self, peer_received_bytes: int) -> None:
        self._greeted = True
        self._discard_acknowledged_bytes(peer_received_bytes)
        self._queue_data(bytes(self._unacknowledged))
        if self._why is not None:
            self._queue_end_frame()

    def _process_next_frame(self) -> bytes | None:
        """Remove the next frame from the receive buffer, process it, and return its data.

        Returns b"" for a control frame, and None if no complete frame has arrived yet.
        """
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
        piece = self._take_received_bytes(whole)[LENGTH_BYTES:]
        if length == _END:
            self.ended = piece[LENGTH_BYTES:].decode(errors="replace")
            return b""
        if length == 0:
            self._discard_acknowledged_bytes(int.from_bytes(piece, "big"))
            return b""
        return piece

    def _take_received_bytes(self, count: int) -> bytes:
        piece, self._unread = self._unread[:count], self._unread[count:]
        return piece

    def _discard_acknowledged_bytes(self, peer_received_bytes: int) -> None:
        del self._unacknowledged[: peer_received_bytes - self._arrived]
        self._arrived = peer_received_bytes

    def _queue_data(self, data: bytes) -> None:
        for start in range(0, len(data), _PIECE_BYTES_MAX):
            piece = data[start : start + _PIECE_BYTES_MAX]
            self._out += len(piece).to_bytes(LENGTH_BYTES, "big") + piece

    def _queue_end_frame(self) -> None:
        assert self._why is not None
        why = self._why.encode()
        self._out += _END.to_bytes(LENGTH_BYTES, "big") + len(why).to_bytes(LENGTH_BYTES, "big") + why
