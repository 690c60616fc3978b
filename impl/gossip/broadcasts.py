"""The transmit-limited broadcast queue: messages that a node gossips a bounded number of times.

Rules
-----
1. The message with the fewest transmissions is sent first. Ties go to the largest that fits, then the newest.
2. A named broadcast replaces an earlier one of that name, because only a member's latest update matters.
3. A broadcast leaves the queue when it has been sent `limit` times, is replaced, or is evicted by
   `depth_max`. Its `on_done` is then called exactly once.

Source: memberlist queue.go `TransmitLimitedQueue`; SWIM section 4.1.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from sortedcontainers import SortedList


@dataclass(slots=True, eq=False)
class _Broadcast:
    data: bytes
    name: str
    serial: int
    transmits: int
    on_done: Callable[[], None] | None

    def sort_key(self) -> tuple[int, int, int]:
        return (self.transmits, -len(self.data), -self.serial)


class TransmitQueue:
    """A priority queue of the messages to gossip. Those with the fewest transmissions so far are sent first.

    The queue is kept sorted, so that taking a message costs one binary search.
    """

    def __init__(self, depth_max: int | None = None) -> None:
        self._keys: SortedList[tuple[int, int, int]] = SortedList()
        self._by_serial: dict[int, _Broadcast] = {}
        self._by_name: dict[str, _Broadcast] = {}
        self._depth_max = depth_max
        self._serial = 0

    def __len__(self) -> int:
        return len(self._by_serial)

    def add(self, data: bytes, name: str = "", on_done: Callable[[], None] | None = None) -> None:
        """Queue the encoded message `data`. If `name` is given, replace any queued message with that name.

        `on_done` is called when the message leaves the queue for any reason.
        """
        if name and (old := self._by_name.get(name)) is not None:
            self._remove_and_notify(old)
        self._serial += 1
        self._insert(_Broadcast(data, name, self._serial, 0, on_done))
        while self._depth_max is not None and len(self._keys) > self._depth_max:
            self._remove_and_notify(self._by_serial[-self._keys[-1][2]])

    def take_broadcasts_for_packet(
        self, bytes_free: int, overhead: int, limit: int, count_max: int
    ) -> list[bytes]:
        """Return up to `count_max` messages for one packet, and count one transmission of each.

        The messages fit into `bytes_free`, including `overhead` bytes for each. A message is removed after
        `limit` transmissions.
        """
        if not self._by_serial:
            return []
        taken: list[bytes] = []
        sent: list[_Broadcast] = []
        tier = 0
        while self._keys and len(taken) < count_max:
            # A tier is a transmit count. Find the largest message of this tier that fits.
            position = self._keys.bisect_left((tier, -(bytes_free - overhead), -self._serial))
            if position == len(self._keys) or bytes_free <= overhead:
                break
            transmits, _, negative_serial = self._keys[position]
            if transmits != tier:
                tier = transmits
                continue
            broadcast = self._by_serial[-negative_serial]
            self._remove(broadcast)
            taken.append(broadcast.data)
            bytes_free -= overhead + len(broadcast.data)
            sent.append(broadcast)
        for broadcast in sent:
            broadcast.transmits += 1
            if broadcast.transmits < limit:
                self._insert(broadcast)
        # The callbacks run last, because they may queue new broadcasts.
        for broadcast in sent:
            if broadcast.transmits >= limit:
                _call_done_callback(broadcast)
        return taken

    def _insert(self, broadcast: _Broadcast) -> None:
        self._keys.add(broadcast.sort_key())
        self._by_serial[broadcast.serial] = broadcast
        if broadcast.name:
            self._by_name[broadcast.name] = broadcast

    def _remove(self, broadcast: _Broadcast) -> None:
        self._keys.remove(broadcast.sort_key())
        del self._by_serial[broadcast.serial]
        if broadcast.name:
            del self._by_name[broadcast.name]

    def _remove_and_notify(self, broadcast: _Broadcast) -> None:
        self._remove(broadcast)
        _call_done_callback(broadcast)


def _call_done_callback(broadcast: _Broadcast) -> None:
    if broadcast.on_done is not None:
        broadcast.on_done()
