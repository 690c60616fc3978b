"""The queue of reads that wait for a heartbeat round (ReadIndex, thesis section 6.4).

A read may be served once (1) the leader has committed an entry of its own term, (2) a quorum has answered a
heartbeat that was sent after the read was requested, and (3) the state machine has applied what was committed
then. Reads that arrive while a round is in flight share the next one.
"""

from __future__ import annotations

from collections import deque


class ReadQueue:
    """A queue of the linearizable reads that wait for a quorum to confirm this server's leadership. Each
    read is identified by its caller's request id."""

    def __init__(self) -> None:
        self.waiting: list[int] = []
        """The reads that are not yet part of a heartbeat round."""
        self.in_flight: deque[tuple[int, int, list[int]]] = deque()
        """(round, read index, request ids) for each unconfirmed round, oldest first."""

    def assign_reads_to_round(self, heartbeat_round: int, index: int) -> None:
        """Assign the waiting reads to the heartbeat round that starts now, with `index` as their read
        index."""
        if self.waiting:
            self.in_flight.append((heartbeat_round, index, self.waiting))
            self.waiting = []

    def take_confirmed_reads(self, heartbeat_round: int) -> list[tuple[int, int]]:
        """Remove the reads that waited for `heartbeat_round` or an earlier round, which a quorum has now
        answered. Return their (request id, read index) pairs."""
        confirmed = []
        while self.in_flight and self.in_flight[0][0] <= heartbeat_round:
            _, index, requests = self.in_flight.popleft()
            confirmed += [(request, index) for request in requests]
        return confirmed

    def take_unconfirmed_reads(self) -> list[int]:
        """Remove all unconfirmed reads and return their request ids. Call this when leadership is lost."""
        failed = [request for _, _, requests in self.in_flight for request in requests] + self.waiting
        self.in_flight.clear()
        self.waiting = []
        return failed
