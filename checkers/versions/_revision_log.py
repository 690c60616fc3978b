"""The operations of a history with revisions, and the log of changes that they prove."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import astuple

from splitbrain.checkers._common.calls import Anomaly, Call, add_location_to_errors
from splitbrain.checkers._common.describe import format_value_shortened
from splitbrain.harness.history import History

Value = int | str | None
"""None stands for a deleted key."""


class KeyChange(NamedTuple):
    """A put or delete of one key at one revision. `witness` is an operation that shows that it happened."""

    revision: int
    key: str
    value: Value
    witness: Call

    def __str__(self) -> str:
        what = (
            "the delete of" if self.value is None else f"the put of {format_value_shortened(self.value)} to"
        )
        return f"{what} {self.key} at revision {self.revision}"


class KeySelection(NamedTuple):
    """One key, or all keys with a prefix."""

    key: str
    is_prefix: bool

    def __str__(self) -> str:
        return f"{self.key}*" if self.is_prefix else self.key

    def has_key(self, key: str) -> bool:
        return key.startswith(self.key) if self.is_prefix else key == self.key


@dataclass(slots=True, eq=False)
class Write:
    call: Call
    values: dict[str, Value]
    revision: int | None = None
    """From its response or, without one, from the first operation that shows a value of it."""
    changed: list[str] = field(default_factory=list)


class Read(NamedTuple):
    call: Call
    selection: KeySelection
    at: int
    revision: int
    """The store's, when it served the read."""
    items: dict[str, KeyChange]
    limit: int | None = None
    total: int | None = None
    """For a read with a limit, the number of keys that the store counted."""

    def is_key_within_result_limit(self, key: str) -> bool:
        """Return whether this read, whose number of results may be limited, must show `key` if it exists.

        The result is True if the read has no limit, returned fewer keys than its limit, or returned `key` or
        a key that sorts after it.
        """
        return self.limit is None or len(self.items) < self.limit or key <= max(self.items, default="")


class WatchNotification(NamedTuple):
    call: Call
    events: list[KeyChange]
    progress: int | None
    oldest: int | None


class Watch(NamedTuple):
    call: Call
    selection: KeySelection
    start: int | None
    revision: int
    """The store's, when it created the watch."""
    notifications: list[WatchNotification]

    def __str__(self) -> str:
        start = f"after revision {self.revision}" if self.start is None else f"from revision {self.start}"
        return f"{self.call} ({self.selection} {start})"


class _WriteResult(msgspec.Struct):
    revision: int
    changed: list[str]


class _ReadResult(msgspec.Struct):
    revision: int
    items: dict[str, tuple[Value, int]]
    count: int | None = None


class _PagedReadArgument(msgspec.Struct):
    revision: int | None
    limit: int


class _WatchEvent(msgspec.Struct, array_like=True):
    revision: int
    key: str
    value: Value
    previous: tuple[Value, int] | None = None


class _WatchArgument(msgspec.Struct):
    prefix: bool
    start: int | None


class _PollResult(msgspec.Struct, forbid_unknown_fields=True):
    events: list[_WatchEvent] = []
    progress: int | None = None
    oldest: int | None = None


class ParsedOperations:
    """The writes, reads and watches of a history. Raises ValueError for a malformed operation."""

    def __init__(self, history: History) -> None:
        self.writes: list[Write] = []
        self.reads: list[Read] = []
        self.watches: list[Watch] = []
        self.previous: list[Read] = []
        """The values that events replaced, each as a read of one key at the revision before its event."""
        self._open: dict[int | str, Watch] = {}
        self.puts: dict[tuple[str, Value], Write] = {}
        for begun, ended in history.pairs():
            with add_location_to_errors(history, begun):
                if ended is not None and ended.type == "ok":
                    self._record_operation(Call(begun, ended), ended.value)
                elif begun.f == "write" and (ended is None or ended.type == "info"):
                    self._add_write(Call(begun, None))

    def _record_operation(self, call: Call, result: Any) -> None:
        begun = call.begun
        match begun.f:
            case "write":
                write, written = self._add_write(call), msgspec.convert(result, _WriteResult)
                if not write.values.keys() >= set(written.changed):
                    raise ValueError("its result has a key that its argument lacks")
                write.revision = written.revision
                write.changed = [k for k, v in write.values.items() if v is not None or k in written.changed]
            case "read":
                asked_for = msgspec.convert(begun.value, int | _PagedReadArgument | None)
                at, limit = (
                    astuple(asked_for) if isinstance(asked_for, _PagedReadArgument) else (asked_for, None)
                )
                read = msgspec.convert(result, _ReadResult)
                items = {
                    key: KeyChange(version, key, value, call) for key, (value, version) in read.items.items()
                }
                selection = KeySelection(msgspec.convert(begun.key, str), is_prefix=True)
                at = at or read.revision
                self.reads.append(Read(call, selection, at, read.revision, items, limit, read.count))
            case "watch":
                asked = msgspec.convert(begun.value, _WatchArgument)
                selection = KeySelection(msgspec.convert(begun.key, str), asked.prefix)
                watch = Watch(call, selection, asked.start, msgspec.convert(result, int), [])
                self._open[begun.process] = watch
                self.watches.append(watch)
            case "poll":
                if begun.process not in self._open:
                    raise ValueError("its process has no watch")
                for polled in msgspec.convert(result, list[_PollResult]):
                    events = [self._record_watch_event(event, call) for event in polled.events]
                    notification = WatchNotification(call, events, polled.progress, polled.oldest)
                    self._open[begun.process].notifications.append(notification)

    def _record_watch_event(self, event: _WatchEvent, call: Call) -> KeyChange:
        if event.previous is not None:
            value, version = event.previous
            items = {event.key: KeyChange(version, event.key, value, call)}
            selection = KeySelection(event.key, is_prefix=False)
            self.previous.append(Read(call, selection, event.revision - 1, event.revision, items))
        return KeyChange(event.revision, event.key, event.value, call)

    def _add_write(self, call: Call) -> Write:
        write = Write(call, msgspec.convert(call.begun.value, dict[str, Value]))
        for key, value in write.values.items():
            if value is not None and self.puts.setdefault((key, value), write) is not write:
                raise ValueError(
                    f"{format_value_shortened(value)} was put to {key} before; values must be unique"
                )
        self.writes.append(write)
        return write

    def iter_watch_events(self) -> Iterator[KeyChange]:
        for watch in self.watches:
            for notification in watch.notifications:
                yield from notification.events


_REVISION = attrgetter("revision")


class RevisionLog:
    """The puts and deletes that certainly happened, ordered by revision.

    A change that contradicts the others is not included, and is reported in `anomalies`.
    """

    def __init__(self, calls: ParsedOperations) -> None:
        self.anomalies: list[Anomaly] = []
        self._puts = calls.puts
        self._owners: dict[int, Write] = {}
        self._changes: dict[tuple[int, str], KeyChange] = {}
        self._first_unknown_delete: dict[str, int] = {}
        for write in calls.writes:
            if write.call.ended is None:
                for key in (key for key, value in write.values.items() if value is None):
                    self._first_unknown_delete.setdefault(key, write.call.begun.index)
            elif write.changed and write.revision is not None:
                self._assign_revision(write, write.revision, write.call)
        self._acknowledged = sorted(self._owners)
        reads = [*calls.reads, *calls.previous]
        shown = [*calls.iter_watch_events(), *(item for read in reads for item in read.items.values())]
        # Puts come first: their values identify the writes of unknown outcome.
        for change in sorted(shown, key=lambda one: (one.value is None, one.witness.last_index)):
            if change.value is None:
                self._add_delete(change)
            else:
                self._add_put(change)
        self._ordered = sorted(self._changes.values(), key=_REVISION)
        self._by_key: defaultdict[str, list[KeyChange]] = defaultdict(list)
        for change in self._ordered:
            self._by_key[change.key].append(change)
        self._selected: dict[KeySelection, list[KeyChange]] = {}
        self.unplaced = [write for write in calls.writes if write.revision is None]
        """The writes of unknown outcome whose revision no operation shows, in the order of invocation."""
        self._first_unplaced_put: dict[str, int] = {}
        for write in self.unplaced:
            for key in (key for key, value in write.values.items() if value is not None):
                self._first_unplaced_put.setdefault(key, write.call.begun.index)

    def list_known_revisions(self) -> list[tuple[int, Call]]:
        """Return (revision, witness) for each revision whose write is known, in ascending order.

        The witness is an operation that observed the revision.
        """
        witnesses = {one.revision: one.witness for one in self._ordered if one.revision in self._owners}
        return list(witnesses.items())

    def compute_key_count_bounds(self, read: Read) -> tuple[int, int]:
        """Return a lower and an upper bound on how many keys matched the read at its revision."""
        certain, possible = 0, set[str]()
        for key in self.list_keys(read.selection):
            last = self.find_last_change(key, read.at)
            if last is not None and last.value is not None:
                possible.add(key)
                certain += not self.is_key_possibly_deleted(last, read.at, read.call)
        for key, index in self._first_unplaced_put.items():
            if read.selection.has_key(key) and index < read.call.last_index:
                possible.add(key)
        return certain, len(possible)

    def list_keys(self, selection: KeySelection) -> list[str]:
        return [key for key in self._by_key if selection.has_key(key)]

    def find_last_change(self, key: str, revision: int) -> KeyChange | None:
        """Return the key's last change up to this revision."""
        changes = self._by_key.get(key, [])
        place = bisect_right(changes, revision, key=_REVISION)
        return changes[place - 1] if place else None

    def iter_changes(self, selection: KeySelection, after: int, until: int) -> Iterator[KeyChange]:
        """Yield the selected keys' changes with `after < revision <= until`, in order."""
        if selection not in self._selected:
            self._selected[selection] = [one for one in self._ordered if selection.has_key(one.key)]
        changes = self._selected[selection]
        places = range(
            bisect_right(changes, after, key=_REVISION), bisect_right(changes, until, key=_REVISION)
        )
        return (changes[place] for place in places)

    def is_key_possibly_deleted(self, put: KeyChange, revision: int, observer: Call) -> bool:
        """Return whether the key that `put` wrote may have been deleted again by the time of `revision`.

        Only deletes of unknown outcome count, and only if they began before the operation `observer` ended.
        """
        taken = bisect_right(self._acknowledged, revision) - bisect_right(self._acknowledged, put.revision)
        return taken < revision - put.revision and self._has_indeterminate_delete(put.key, observer)

    def _has_indeterminate_delete(self, key: str, observer: Call) -> bool:
        return self._first_unknown_delete.get(key, observer.last_index) < observer.last_index

    def _assign_revision(self, write: Write, revision: int, observer: Call) -> None:
        write.revision = revision
        owner = self._owners.setdefault(revision, write)
        if owner is not write:
            text = f"{owner.call} and {write.call} both have revision {revision}"
            self.anomalies.append(Anomaly("shared revision", text, (owner.call, write.call, observer)))
            return
        for key, value in write.values.items():
            if value is not None or key in write.changed:
                self._changes[revision, key] = KeyChange(revision, key, value, observer)

    def _add_put(self, change: KeyChange) -> None:
        witness, write = change.witness, self._puts.get((change.key, change.value))
        if write is None or write.call.begun.index > witness.last_index:
            self._record_unexpected_change_anomaly(change)
        elif write.revision is None:
            self._assign_revision(write, change.revision, witness)
        elif write.revision != change.revision:
            known = self._changes.get((write.revision, change.key))
            first = known.witness if known is not None and known.value == change.value else write.call
            text = f"{write.call} has revision {write.revision}, but {witness} shows {change}"
            # If one node shows both revisions, the nodes do not merely number their writes differently.
            is_repeated = change.revision > write.revision and first.is_on_same_node(witness)
            kind = "repeated write" if is_repeated else "inconsistent revision"
            self.anomalies.append(Anomaly(kind, text, (write.call, first, witness)))

    def _add_delete(self, change: KeyChange) -> None:
        owner = self._owners.get(change.revision)
        if owner is None:
            is_possible = self._has_indeterminate_delete(change.key, change.witness)
        else:
            is_asked = change.key in owner.values and owner.values[change.key] is None
            is_possible = is_asked and (owner.call.ended is None or change.key in owner.changed)
        if is_possible:
            self._changes.setdefault((change.revision, change.key), change)
        else:
            self._record_unexpected_change_anomaly(change)

    def _record_unexpected_change_anomaly(self, change: KeyChange) -> None:
        text = f"{change.witness} shows {change}, which no write can have made"
        self.anomalies.append(Anomaly("unexpected change", text, (change.witness,)))
