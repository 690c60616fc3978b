"""The protocols that a system's clients implement. `System.open_key_value_client` opens a client.

Each workload needs one protocol, and a client implements only those of the workloads that its system
promises. It need not inherit from them. All methods are coroutines, and all values are JSON values.

A method reports the outcome of its request in one of three ways:

- It returns: the request took effect (`ok` in the history).
- It raises `Refused`: the request had no effect, and never will (`fail`).
- It raises `Indeterminate`: the request may have taken effect, or still may (`info`).

Any other exception is reported as a bug in the adapter. A client must not retry a request that may have taken
effect, because the checker would see two writes where the history has one. It needs no timeouts: the harness
cancels a call that takes too long, records `info`, and opens a new client.

Each protocol here also tells which functions a client program may offer (`client_program.list_functions`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from splitbrain.harness.errors import Disconnected as Disconnected
from splitbrain.harness.errors import ErrorCode as ErrorCode
from splitbrain.harness.errors import Indeterminate as Indeterminate
from splitbrain.harness.errors import Refused as Refused

if TYPE_CHECKING:  # a client may run on a host that lacks the packages that `history` imports
    from splitbrain.harness.history import VersionedValue


NOT_SENT = "not sent"
"""How the message of a `Refused` with `ErrorCode.NOT_SENT` begins."""


class KV(Protocol):
    """A connection to one node's key-value interface, for the workloads `register` and `set`.

    A method raises `Refused` if its request certainly had no effect, and `Indeterminate` if the outcome is
    unknown. For example::

        async def write(self, key, value):
            response = await self.http.request("PUT", f"/keys/{key}", json.dumps(value).encode())
            if response.status == 421:  # this system's "not the leader"
                raise Refused(response.text())
            if response.status != 200:
                raise Indeterminate(response.text())
    """

    async def read(self, key: str) -> Any:
        """Return the key's value, or None if the key does not exist."""
        ...

    async def write(self, key: str, value: Any) -> None:
        """Set the key to `value`, creating the key if necessary."""
        ...

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        """Atomically set the key to `new` if its value is `old`, and return whether the key was set.

        False is judged like a read of another value. An `old` of None matches a missing key. The method is
        optional: without it, the workload `register` only reads and writes, and the report says so.
        """
        ...

    async def scan(self, prefix: str) -> dict[str, Any]:
        """Return all keys that start with `prefix` and their values, from one snapshot.

        A list of the values is accepted too, except by the workload `leases`.
        """
        ...

    async def close(self) -> None:
        """Close the connection. The node may be dead or paused, so do not wait for it."""
        ...


@runtime_checkable
class Deleting(Protocol):
    """A `KV` client that can delete keys. With such a client, the workload `register` also deletes keys."""

    async def delete(self, key: str) -> None:
        """Delete the key. Deleting a missing key succeeds."""
        ...


class ReadingLocally(Protocol):
    """A client program or a system file that can read one replica's own copy.

    The copies of all written keys must then become equal at the end of a run. An adapter is `Replicated`
    instead.
    """

    async def read_local(self, key: str) -> Any:
        """Return the key's value on this node, or None, without consulting another node."""
        ...


@runtime_checkable
class Watching(Protocol):
    """A `KV` client with blocking queries, as in Consul, for the workloads `watch` and `session`.

    Each write gets a number, called its index, from one increasing counter that all keys share. A blocking
    query waits for a key's index to increase.
    """

    async def watch(self, key: str, index: int, wait: float) -> VersionedValue:
        """Wait up to `wait` seconds for a write to the key with an index above `index`.

        Return the key's value and the index of its last write, whether or not it has changed. With an `index`
        of 0, return at once. For a missing key, return None and the index of the store's last write.
        """
        ...


@runtime_checkable
class Revisioned(Protocol):
    """A client for the workload `revisions`. Its store keeps past versions and streams changes, as etcd does.

    A revision is a positive number that identifies one write to the store. Revisions may have gaps. If the
    system promises that they have none, end `Promise.model` with ",dense". A client has at most one watch at
    a time.
    """

    async def write_at_new_revision(self, values: Mapping[str, Any]) -> tuple[int, Sequence[str]]:
        """Write several keys atomically, at one revision. A key whose value in `values` is None is deleted.

        Returns the revision and the keys that changed. Deleting a missing key is no change. If no key
        changed, the revision is the store's current one.
        """
        ...

    async def read_at(self, prefix: str, revision: int | None) -> tuple[int, Mapping[str, VersionedValue]]:
        """Return the store's current revision, and the keys under `prefix` at `revision` (None: the latest).

        A key's version is the revision of its last put. Raises `Refused` for a compacted or future revision.
        """
        ...

    async def compact(self, revision: int) -> None:
        """Discard the store's history before `revision`."""
        ...

    async def subscribe(self, key: str, is_prefix: bool, start: int | None) -> int:
        """Start watching a key or a prefix, and return the store's current revision. This ends any earlier
        watch.

        The watch delivers the changes from revision `start` on. If `start` is None, it delivers at least the
        changes after the returned revision.
        """
        ...

    async def request_progress(self) -> None:
        """Request a progress notification on the watch. The system may ignore the request."""
        ...

    async def receive_notifications(self, wait: float) -> Sequence[Mapping[str, Any]]:
        """Return the watch's next notifications, or none after `wait` seconds. Any error ends the watch.

        A notification has one of three forms:

        - `{"events": [[revision, key, value], ...]}` has the changes of one message. A delete's value is
          None. An event may have a fourth element, `[value, revision]` of the put that it replaced.
        - `{"progress": revision}` says that all events up to that revision were delivered, so that a new
          watch can resume after it. The revision must therefore be at least `start - 1`.
        - `{"oldest": revision}` ends the watch: it needs an earlier revision, and those are compacted.
        """
        ...


@runtime_checkable
class RangeOperations(Protocol):
    """A `Revisioned` client that can delete a range of keys and read one page of a range. The workload
    `revisions` uses these methods if the client has them."""

    async def delete_prefix(self, prefix: str) -> tuple[int, Sequence[str]]:
        """Delete all keys under `prefix` at one revision. Return that revision and the deleted keys.

        If there was no such key, the revision is the store's current one.
        """
        ...

    async def read_page(
        self, prefix: str, revision: int | None, limit: int
    ) -> tuple[int, Mapping[str, VersionedValue], int]:
        """Read as `Revisioned.read_at` does, but only the first `limit` keys in sorted order.

        The third result is the number of keys under `prefix`, regardless of the limit.
        """
        ...


@runtime_checkable
class Leases(Protocol):
    """A `KV` client with leases, for the workload `leases`.

    A lease expires unless it is renewed within its time to live (TTL). When it expires or is revoked, its
    keys are deleted atomically. Any client may use any lease. `KV.scan` must be linearizable.
    """

    async def grant_lease(self, seconds: int) -> tuple[str, float]:
        """Create a lease with a TTL of `seconds`, and return its ID and the TTL that the system granted."""
        ...

    async def put_leased(self, key: str, value: Any, lease: str) -> None:
        """Set the key, and attach it to the lease. Raises `Refused` if the lease has ended."""
        ...

    async def renew_lease(self, lease: str) -> None:
        """Restart the lease's TTL. Raises `Refused` if the lease has ended."""
        ...

    async def revoke_lease(self, lease: str) -> None:
        """End the lease, and delete its keys. Revoking a lease that has ended succeeds."""
        ...


@runtime_checkable
class Permissions(Protocol):
    """A `KV` client with role-based access control, for the workload `permissions`.

    A user may access a key if one of the user's roles permits it. The access modes are "r" (read) and "w"
    (write). All methods except `try_access` act as the administrator, and are idempotent.
    """

    async def enable_access_control(self) -> None:
        """Make the system check the permissions of every request."""
        ...

    async def add_user(self, user: str) -> None:
        """Create a user without roles. The client chooses the credentials."""
        ...

    async def remove_user(self, user: str) -> None:
        """Delete the user."""
        ...

    async def add_role(self, role: str) -> None:
        """Create a role without permissions."""
        ...

    async def remove_role(self, role: str) -> None:
        """Delete the role, and take it from its users."""
        ...

    async def assign_role(self, user: str, role: str, is_assigned: bool) -> None:
        """Give the role to the user if `is_assigned` is true, and otherwise take it away."""
        ...

    async def set_permission(self, role: str, prefix: str, modes: str) -> None:
        """Replace the role's permission for the keys under `prefix` by `modes`: "r", "w", "rw" or ""."""
        ...

    async def try_access(self, user: str, key: str, mode: str) -> bool:
        """Read or write the key as the user, and return whether the system permitted it.

        Return False only if access was denied or the user does not exist. Raise for any other error.
        """
        ...


@runtime_checkable
class Transactional(Protocol):
    """A `KV` client with atomic reads and conditional writes of several keys.

    The workloads `append`, `wr`, `bank` and `long-fork` build optimistic transactions from the two methods.
    A key's version changes with every write to the key, and never repeats.
    """

    async def read_all(self, keys: Sequence[str]) -> dict[str, VersionedValue]:
        """Return each key's value and version, from one snapshot. A missing key has None and version 0."""
        ...

    async def write_all(self, values: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        """Atomically write `values` if each key in `versions` still has the version given there, and return
        True.

        Version 0 requires that the key is missing. If any version differs, write nothing and return False.
        """
        ...


@runtime_checkable
class InteractiveTransactions(Protocol):
    """A client with interactive transactions, as in SQL, for `append`, `wr`, `bank` and `long-fork`.

    A client has at most one open transaction. Calls between `begin` and `commit` belong to it. Any other call
    is a transaction of its own.
    """

    async def begin(self) -> None:
        """Open a transaction."""
        ...

    async def read(self, key: str) -> Any:
        """Return the key's value, or None if the key does not exist."""
        ...

    async def write(self, key: str, value: Any) -> None:
        """Set the key to `value`, creating the key if necessary."""
        ...

    async def append(self, key: str, element: Any) -> None:
        """Append `element` to the key's list. A missing key counts as an empty list."""
        ...

    async def commit(self) -> None:
        """Commit the open transaction. Its writes must not take effect before this call.

        Raises `Refused` if the transaction was aborted, and `Indeterminate` if its outcome is unknown.
        """
        ...

    async def rollback(self) -> None:
        """Abort the open transaction. The system may have aborted it already."""
        ...


@runtime_checkable
class OneShotTransactions(Protocol):
    """A client that sends each transaction as one request, for `append` and `wr`."""

    async def execute_one_shot_transaction(self, micros: list[list[Any]]) -> list[list[Any]]:
        """Execute the micro-operations in order as one transaction, and return them with the values read.

        `["r", key, None]` reads a key, `["w", key, value]` sets it, and `["append", key, element]` appends to
        its list. For example, `[["w", "x", 1], ["r", "x", None]]` returns `[["w", "x", 1], ["r", "x", 1]]`.
        """
        ...


@runtime_checkable
class Queueing(Protocol):
    """A client with named queues, for the workload `queue`."""

    async def enqueue(self, queue: str, element: Any) -> None:
        """Add `element` to the queue."""
        ...

    async def dequeue(self, queue: str) -> Any:
        """Remove an element from the queue and return it, or return None if the queue is empty.

        If the client received an element, but does not know whether the server got its acknowledgement, raise
        `Indeterminate(received=element)`.
        """
        ...


@runtime_checkable
class Streaming(Protocol):
    """A client with append-only logs, like Kafka's partitions, for the workload `kafka`.

    A key names a log. Offsets are not negative, and may have gaps.
    """

    async def send(self, key: str, message: Any) -> int:
        """Append the message to the log, and return its offset."""
        ...

    async def poll(self, key: str, offset: int) -> Sequence[tuple[int, Any]]:
        """Return the next few `(offset, message)` pairs from `offset` on, or none at the end of the log."""
        ...

    async def commit_offset(self, key: str, offset: int) -> None:
        """Record that the log's messages up to `offset` are processed."""
        ...

    async def fetch_committed_offset(self, key: str) -> int | None:
        """Return the log's committed offset, or None if none was committed."""
        ...


@runtime_checkable
class GroupStreaming(Streaming, Protocol):
    """A `Streaming` client that is a member of one consumer group, for the workload `kafka-groups`."""

    async def read_to_end(self, key: str) -> Sequence[tuple[int, Any]]:
        """Ask for the log's end offset, and return all committed `(offset, message)` pairs up to it.

        Wait for open transactions, and raise `Indeterminate` rather than return less. The workload `kafka`
        also uses this method if the client has it.
        """
        ...

    async def poll_group(self) -> Mapping[str, Sequence[tuple[int, Any]]]:
        """Join the group if necessary, and return the next pairs of the logs that it assigns to this client.

        A newly assigned log starts at the group's committed position, or else at its beginning.
        """
        ...

    async def commit_positions(self) -> int:
        """Commit what `poll_group` has returned, and return for how many logs that took a request.

        Nothing else may commit a position, not even `close`.
        """
        ...

    async def leave_group(self) -> None:
        """Leave the group until the next `poll_group`."""
        ...


@runtime_checkable
class TransactionalStreaming(GroupStreaming, Protocol):
    """A `GroupStreaming` client with transactions, for the workload `kafka-txn`."""

    async def begin_log_transaction(self) -> None:
        """Begin a transaction, which includes each `send` and `commit_positions` until its end."""
        ...

    async def end_log_transaction(self, commit: bool) -> None:
        """Commit or abort. After an abort, the messages that the transaction polled must come again."""
        ...


@runtime_checkable
class Collections(Protocol):
    """A client with collections of integers, for `stack`, `priority-queue`, `log` and `mutable-set`."""

    async def apply_to_collection(self, key: str, function: str, argument: int | None) -> Any:
        """Call `function` on the collection named `key`, which starts empty, and return the result.

        - A stack has `push X`, and `pop`, which returns the newest element or None.
        - A priority queue has `insert X`, and `delete-min`, which returns the least element or None.
        - A log has `append X`, which returns the offset (from 0); `read OFFSET`, which returns the record or
          None; and `tail`, which returns the length.
        - A set has `add X` and `remove X`, which return whether the set changed, and `contains X`.
        """
        ...


@runtime_checkable
class Counting(Protocol):
    """A client with counters that start at 0, for the workload `counter`."""

    async def add(self, key: str, amount: int) -> None:
        """Add `amount` to the counter."""
        ...

    async def read_counter_value(self, key: str) -> int:
        """Return the counter's value."""
        ...


@runtime_checkable
class Echoing(Protocol):
    """A client of an echo service, for the workload `echo`."""

    async def echo(self, text: str) -> Any:
        """Send `text` to the node, and return the node's response, which should equal it."""
        ...


@runtime_checkable
class UniqueIds(Protocol):
    """A client of an ID generator, for the workload `ids`."""

    async def generate_unique_id(self, name: str) -> Any:
        """Return an ID that the generator `name` has not returned before, to any client."""
        ...


@runtime_checkable
class Locking(Protocol):
    """A `KV` client with exclusive locks and fencing tokens, for the workloads `lock` and `mutex`."""

    async def acquire(self, key: str) -> int:
        """Take the lock, and return a fencing token greater than those of all earlier holders.

        Raises `Refused`, without waiting, if another client holds the lock.
        """
        ...

    async def write_under_lock(self, key: str, token: int) -> None:
        """Perform a write that the lock `key` protects, using the fencing token that `acquire` returned.

        Raises `Refused` if the lock is no longer held with that token.
        """
        ...

    async def release(self, key: str) -> None:
        """Release the lock, if this client still holds it."""
        ...


@runtime_checkable
class Electing(Protocol):
    """A `KV` client that takes part in leader elections among clients, for the workload `leader`."""

    async def claim_leadership(self, name: str, seconds: float) -> int:
        """Become or remain the leader of the election `name`, and return the term.

        The leadership lasts for at least `seconds`, counted from the start of this call. A new leader's term
        is greater than all earlier ones. Raises `Refused` if another client leads.
        """
        ...

    async def resign(self, name: str) -> None:
        """Give up the leadership, if this client has it."""
        ...

    async def read_leader_term(self, name: str) -> int | None:
        """Return the current leader's term, or None if there is no leader."""
        ...


@runtime_checkable
class Semaphores(Protocol):
    """A `KV` client with counting semaphores, for the workload `semaphore`."""

    async def acquire_semaphore_slot(self, name: str, places: int, seconds: float) -> None:
        """Take a slot of the semaphore `name`, or renew the slot that this client has.

        The semaphore has `places` slots. Raises `Refused` if other clients hold all of them. No other client
        may get this client's slot until `seconds` after this call began.
        """
        ...

    async def release_semaphore_slot(self, name: str) -> None:
        """Release this client's slot, if it has one."""
        ...


@runtime_checkable
class Events(Protocol):
    """A `KV` client that broadcasts named events, for the workload `events`."""

    async def fire_event(self, name: str) -> None:
        """Broadcast the event to all nodes."""
        ...

    async def list_received_events(self) -> list[str]:
        """Return the names of the events that the client's node has received, oldest first."""
        ...


@runtime_checkable
class Discovering(Protocol):
    """A `KV` client with service discovery, for the workload `services`."""

    async def register(self, service: str, instance: str) -> None:
        """Register an instance of the service on the client's node. The registration must survive a restart
        of the node's agent."""
        ...

    async def deregister(self, service: str, instance: str) -> None:
        """Remove the instance from the client's node, if it is registered there."""
        ...

    async def discover(self, service: str, index: int, wait: float) -> VersionedValue:
        """Return the service's healthy instances on all nodes, together with the service's index.

        An index is a number that grows with every change. Wait up to `wait` seconds for the service's index
        to exceed the argument `index`, or return at once if that argument is 0. A system without indexes
        returns the index 0.
        """
        ...


@runtime_checkable
class DatacenterFailover(Discovering, Protocol):
    """A `Discovering` client that fails over to other datacenters, for the workload `failover`."""

    async def find_nearest_instances(self, service: str) -> tuple[str, list[str]]:
        """Return a datacenter with healthy instances of the service, and those instances.

        The client's own datacenter is preferred. Returns `("", [])` if no datacenter has any.
        """
        ...


@runtime_checkable
class LatencyEstimates(Protocol):
    """A `KV` client whose system estimates network latencies, for the workload `coordinates`."""

    async def estimate_round_trip_seconds(self, node: str, others: Sequence[str]) -> Sequence[float]:
        """Return the estimated round-trip seconds from `node` to each of `others`, or 0 where unknown."""
        ...
