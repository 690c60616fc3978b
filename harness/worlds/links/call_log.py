"""Keeps a bounded part of a run's calls in the switch's memory, until the harness fetches them.

It keeps the latest calls, those around each fault, and the latest that carried an operation's ID. Older ones
stay if a fault hit a call with the same ID, because that operation is the likeliest to fail.
"""

from __future__ import annotations

import json
from collections import deque
from dataclasses import fields
from itertools import islice
from typing import Any

from splitbrain.harness.worlds.links.wire.pending import WatchedCall

_LATEST_CALLS, _CALLS_AROUND_FAULT, _KEPT_CALLS_MAX = 5000, 100, 15_000
_CARRYING_CALLS_MAX, _IDS_PER_CALL = 30_000, 20
"""A call with many IDs, such as a listing, counts as several."""
_PAGE_BYTES = 80_000
"""What fits into one response to the harness."""
_FIELDS = [one.name for one in fields(WatchedCall) if one.name not in ("number", "error_code")]


def encode_call(call: WatchedCall) -> dict[str, Any]:
    """Return the fields of a `harness.store.calls.Call`."""
    values = ((name, getattr(call, name)) for name in _FIELDS)
    return {name: sorted(value) if isinstance(value, set) else value for name, value in values}


class CallLog:
    def __init__(self) -> None:
        self.count = 0
        self._latest = deque[WatchedCall]()
        self._carrying = deque[tuple[WatchedCall, int]]()
        """Older calls with IDs, each with its weight."""
        self._weight = self._keep_until = 0
        self._kept = set[WatchedCall]()
        self._hit_ids = set[int]()
        self._snapshot: list[WatchedCall] = []

    def add(self, call: WatchedCall) -> None:
        self.count = call.number = self.count + 1
        self._append(call)
        if self.count <= self._keep_until:
            self._kept.add(call)

    def note_end(self, call: WatchedCall) -> None:
        """Take a long poll back, which may have been dropped before its response brought an ID."""
        if call.number <= self.count - _LATEST_CALLS:
            self._append(call)

    def note_hit(self, call: WatchedCall) -> None:
        self._kept.add(call)
        if len(self._kept) < _KEPT_CALLS_MAX:
            self._kept.update(islice(reversed(self._latest), _CALLS_AROUND_FAULT))
            self._keep_until = self.count + _CALLS_AROUND_FAULT
            self._hit_ids |= call.request_ids | call.response_ids

    def read_page(self, start: int) -> list[dict[str, Any]]:
        """Return the calls from position `start` on, as many as fit. Position 0 takes a new snapshot."""
        if not start:
            calls = {*self._latest, *self._kept, *(call for call, _ in self._carrying)}
            self._snapshot = sorted(calls, key=lambda call: call.number)
        page, size = [], 0
        for call in islice(self._snapshot, start, None):
            page.append(encode_call(call))
            if (size := size + len(json.dumps(page[-1]))) > _PAGE_BYTES:
                break
        return page

    def _append(self, call: WatchedCall) -> None:
        self._latest.append(call)
        if len(self._latest) > _LATEST_CALLS and (old := self._latest.popleft()).has_ids:
            weight = 1 + (len(old.request_ids) + len(old.response_ids)) // _IDS_PER_CALL
            self._carrying.append((old, weight))
            self._weight += weight
        while self._weight > _CARRYING_CALLS_MAX:
            old, weight = self._carrying.popleft()
            self._weight -= weight
            is_hit = not self._hit_ids.isdisjoint(old.request_ids | old.response_ids)
            if is_hit and weight == 1 and len(self._kept) < 2 * _KEPT_CALLS_MAX:
                self._kept.add(old)
