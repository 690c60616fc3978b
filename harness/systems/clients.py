"""Clients of a system: what they can do, by kind, and how they tell what became of an operation.

A workload asks for the kind that it needs. A client raises `Refused` or `Indeterminate`; whatever else it
raises is a bug in the adapter.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from splitbrain.harness.errors import Disconnected as Disconnected
from splitbrain.harness.errors import Indeterminate as Indeterminate
from splitbrain.harness.errors import Refused as Refused

if TYPE_CHECKING:  # a client may live on a host that has nothing but Python: histories need more
    from splitbrain.harness.history import Versioned


NOT_SENT = "not sent"
"""The start of a `Refused` for an operation that the client could not put to the system."""
MISMATCH = "the value was not"
"""The start of a `Refused` for a compare-and-set that the system served, and that found another value."""


class KV(Protocol):
    """One client's connection to one node's key-value interface. Values are JSON values.

    Every method raises `Refused` or `Indeterminate`; anything else is a bug in the adapter.
    """

    async def read(self, key: str) -> Any:
        """The value, or None if there is no such key."""
        ...

    async def write(self, key: str, value: Any) -> None: ...

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        """Atomically replace `old` by `new`; False if the value was not `old`. Never retried.

        A client may lack it: `register` then reads and writes, and the run says so.
        """
        ...

    async def scan(self, prefix: str) -> dict[str, Any]:
        """All keys under the prefix, with their values, read at one moment."""
        ...

    async def close(self) -> None: ...


@runtime_checkable
class Deleting(Protocol):
    """A `KV` whose keys can be deleted."""

    async def delete(self, key: str) -> None:
        """There is no such key then, as there may have been none before."""
        ...


@runtime_checkable
class Watching(Protocol):
    """A `KV` whose system tells the version of what it shows, and lets clients wait for another one."""

    async def watch(self, key: str, index: int, wait: float) -> Versioned:
        """The key's value and index, once that is past `index` or after `wait` seconds; at once if that is 0.

        An index numbers the writes to the whole store. Of a missing key it is that of the store's last write.
        """
        ...


@runtime_checkable
class Revisioned(Protocol):
    """A client of a store that numbers its writes by revisions, keeps past revisions, and streams changes.

    Revisions are positive and may have gaps. A client has one watch at a time.
    """

    async def change(self, values: Mapping[str, Any]) -> tuple[int, Sequence[str]]:
        """Put these values at one revision, and delete the keys whose value is None. Never retried.

        Returns the revision and the keys that changed. Deleting a missing key is no change. If no key
        changed, the revision is the store's current one.
        """
        ...

    async def read_at(self, prefix: str, revision: int | None) -> tuple[int, Mapping[str, Versioned]]:
        """Return the store's current revision, and the keys under the prefix at `revision` (None: now).

        A key's version is the revision of its last put. Raises `Refused` for a compacted or future revision.
        """
        ...

    async def compact(self, revision: int) -> None:
        """Discard the history before this revision."""
        ...

    async def subscribe(self, key: str, is_prefix: bool, start: int | None) -> int:
        """Replace the client's watch by one of a key or prefix, and return the store's current revision.

        The watch delivers the changes from revision `start` on. With None, it delivers at least those after
        the returned revision.
        """
        ...

    async def request_progress(self) -> None:
        """Ask for a progress notification on the watch. The system may ignore the request."""
        ...

    async def notifications(self, wait: float) -> Sequence[Mapping[str, Any]]:
        """Return the watch's next notifications, or none after `wait` seconds. Any error ends the watch.

        {"events": [[revision, key, value], ...]}   changes, as one message had them; a delete's value is None
        {"progress": revision}                      all events up to this revision have been delivered
        {"oldest": revision}                        the watch has ended: it needs a revision before this one,
                                                    and those are compacted
        """
        ...


@runtime_checkable
class Transactional(Protocol):
    """A `KV` whose system reads several keys at one moment, and writes several at one moment, or none."""

    async def read_all(self, keys: Sequence[str]) -> dict[str, Versioned]:
        """Each key's value and version, all of one moment; of a missing key None and 0.

        A version numbers the writes to a key: it changes with every one, and none comes twice.
        """
        ...

    async def write_all(self, values: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        """Write all values, if by then each key of `versions` has that version (0: there is no such key).

        False if one has another: then nothing was written. Never retried.
        """
        ...


@runtime_checkable
class Interactive(Protocol):
    """A client whose transactions stay open while it reads and writes, as those of SQL do.

    It has one at a time. `read` and `write`, and whatever else it can do, belong to the transaction between
    `begin` and `commit`, and are one of their own outside."""

    async def begin(self) -> None: ...

    async def read(self, key: str) -> Any:
        """The value, or None if there is no such key."""
        ...

    async def write(self, key: str, value: Any) -> None: ...

    async def append(self, key: str, element: Any) -> None:
        """Add it to the end of a list, which is empty where there is no such key."""
        ...

    async def commit(self) -> None:
        """`Refused` if none of it has happened, `Indeterminate` if nobody knows. Before this nothing has."""
        ...

    async def rollback(self) -> None:
        """Give up the transaction, which the system may have done already."""
        ...


@runtime_checkable
class Queueing(Protocol):
    """A client with queues."""

    async def enqueue(self, queue: str, element: Any) -> None: ...

    async def dequeue(self, queue: str) -> Any:
        """Remove an element from the queue and return it; None if the queue is empty.

        If an element arrived and its acknowledgement is in doubt, raise `Indeterminate(received=element)`.
        """
        ...


@runtime_checkable
class Streaming(Protocol):
    """A client with logs, as Kafka's partitions. Offsets are not negative, and may have gaps."""

    async def send(self, key: str, message: Any) -> int:
        """Append the message; returns its offset."""
        ...

    async def poll(self, key: str, offset: int) -> Sequence[tuple[int, Any]]:
        """The next few messages from this offset on, each after its offset; none at the end of the log."""
        ...

    async def commit_offset(self, key: str, offset: int) -> None:
        """Record that the messages up to this offset are processed."""
        ...

    async def committed_offset(self, key: str) -> int | None:
        """Where a new consumer begins; None if no offset was committed."""
        ...


@runtime_checkable
class Collections(Protocol):
    """A client with stacks, priority queues, logs or sets of integers. Each begins empty."""

    async def apply(self, key: str, function: str, argument: int | None) -> Any:
        """Do one operation on the collection, and return its result.

        stack           push X; pop -> the newest element, or None
        priority-queue  insert X; delete-min -> the least element, or None
        log             append X -> its offset, from 0; read OFFSET -> the record, or None; tail -> the length
        mutable-set     add X, remove X -> whether the set changed; contains X -> whether X is a member
        """
        ...


@runtime_checkable
class Counting(Protocol):
    """A client with counters, which begin at 0."""

    async def add(self, key: str, amount: int) -> None: ...

    async def count(self, key: str) -> int:
        """The sum of what was added."""
        ...


@runtime_checkable
class Echoing(Protocol):
    """A client that is answered what it says."""

    async def echo(self, text: str) -> Any: ...


@runtime_checkable
class Whole(Protocol):
    """A client that sends its transactions as a whole."""

    async def perform(self, micros: list[list[Any]]) -> list[list[Any]]:
        """Do micro-operations, one after the other and at one moment: `["r", key, None]` reads, `["append",
        key, v]` adds to a list, `["w", key, v]` sets. Returns them with what was read."""
        ...


@runtime_checkable
class Numbering(Protocol):
    """A client whose system hands out identifiers."""

    async def generate(self, name: str) -> Any:
        """One that nobody else has, or had."""
        ...


@runtime_checkable
class Locking(Protocol):
    """A `KV` whose keys can be locked, by one client at a time."""

    async def acquire(self, key: str) -> int:
        """Lock it; returns a fencing token, greater than that of each holder before. `Refused` if another one
        has it: it is not waited for."""
        ...

    async def use(self, key: str, token: int) -> None:
        """Write something under the protection of the lock. `Refused` if it is lost."""
        ...

    async def release(self, key: str) -> None:
        """Free it, if it is not lost already."""
        ...


@runtime_checkable
class Electing(Protocol):
    """A `KV` whose clients make one of themselves their leader, for a time at least."""

    async def lead(self, name: str, seconds: float) -> int:
        """Become the leader, or stay it: for so long after this was asked nobody else leads.

        Returns the term, which is greater than that of each leader before. `Refused` if another one leads."""
        ...

    async def resign(self, name: str) -> None:
        """Lead no more, if it did."""
        ...

    async def leader(self, name: str) -> int | None:
        """The term of whoever leads, or None."""
        ...


@runtime_checkable
class Sharing(Protocol):
    """A `KV` with semaphores."""

    async def enter(self, name: str, places: int, seconds: float) -> None:
        """Take one of so many places, or keep it: for so long after this was asked nobody else gets it.

        `Refused` if all are taken."""
        ...

    async def leave(self, name: str) -> None:
        """Free the place, if it has one."""
        ...


@runtime_checkable
class Announcing(Protocol):
    """A `KV` whose nodes tell each other events."""

    async def fire(self, name: str) -> None:
        """Tell all nodes."""
        ...

    async def events(self) -> list[str]:
        """What the client's node has been told so far, in that order."""
        ...


@runtime_checkable
class Discovering(Protocol):
    """A `KV` whose nodes know which instances of a service run where."""

    async def register(self, service: str, instance: str) -> None:
        """It runs at the client's node from now on, also after the node's agent was restarted."""
        ...

    async def deregister(self, service: str, instance: str) -> None:
        """It runs there no more, if it did."""
        ...

    async def discover(self, service: str, index: int, wait: float) -> Versioned:
        """The instances that are well, wherever they run, and the index of that answer; once that is past
        `index` or after `wait` seconds; at once if that is 0.

        An index is greater than all before it whenever something changes. 0: the system tells none.
        """
        ...


@runtime_checkable
class Locating(Discovering, Protocol):
    """One whose system looks in other datacenters for what the client's own has lost."""

    async def nearest(self, service: str) -> tuple[str, list[str]]:
        """A datacenter that has instances that are well, and these: the client's own, if it has any. ("", [])
        if none has."""
        ...


@runtime_checkable
class Measuring(Protocol):
    """A `KV` whose system knows how far its nodes are from each other."""

    async def distances(self, node: str, others: Sequence[str]) -> Sequence[float]:
        """Seconds that a message takes from the node to each of the others and back; 0 if nobody knows."""
        ...
