"""Clients of the in-memory system for every workload, with the defects that concern only one of them."""

import asyncio
from functools import partial

from splitbrain import ErrorCode, Refused, VersionedValue
from tests.workloads.controls.store import PROXY, now

MISSING = VersionedValue(None, 0)
REQUESTS = {"map": {f: [f] for f in ("create", "put", "update", "remove", "purge", "delete")}}


def bump(table, key="#index") -> int:
    table[key] = table.get(key, 1) + 1
    return table[key]


def put(table, key, value) -> None:
    table[key] = VersionedValue(value, bump(table))


def extend(table, key, items) -> int:
    before = table.get(key, ())
    table[key] = (*before, *items)
    return len(before)


class BaseClient:
    def __init__(self, store, options, node):
        self.store, self.options, self.node = store, options, node
        self.has = store.has
        self.is_closed = False

    def begin_read(self, needs_majority=True):
        return self.store.begin_read(self._route(), needs_majority)

    def begin_write(self):
        return self.store.begin_write(self._route())

    def _route(self):
        cluster = self.store.cluster
        if self.node != PROXY:
            return self.node
        return self.store.random.choice([*filter(cluster.is_in_majority, cluster.nodes)] or cluster.nodes)

    async def close(self):
        self.is_closed = True


class KeyClient(BaseClient):
    """Keys and transactions."""

    async def read(self, key):
        return (await self.begin_read()).get(key, MISSING).value

    async def write(self, key, value):
        put(await self.begin_write(), key, value)

    async def cas(self, key, old, new):
        table = await self.begin_write()
        if table.get(key, MISSING).value != old or self.has("cas-false", "f-cas-false"):
            return False
        put(table, key, new)
        return True

    async def scan(self, prefix):
        table = await self.begin_read()
        found = {key: one.value for key, one in table.items() if key.startswith(prefix)}
        if prefix.startswith("leases"):
            return {key: 1 for key, lease in found.items() if self.is_alive(table, lease)}
        await asyncio.sleep(0.5)  # so that the final reads overlap
        return found

    async def watch(self, key, index, wait):
        table, end = await self.begin_read(), now() + wait
        while index and now() < end and (table.get(key, MISSING).version <= index or self.has("no-wake")):
            await asyncio.sleep(0.1)
            table = self.store.get_view(self.node)
        return table.get(key, VersionedValue(None, table.get("#index", 1)))

    async def read_all(self, keys):
        table = await self.begin_read()
        return {key: table.get(key, MISSING) for key in keys}

    async def write_all(self, values, versions):
        table = await self.begin_write()
        is_changed = any(table.get(key, MISSING).version != one for key, one in versions.items())
        if is_changed and not self.has("empty"):
            return False
        for key, value in values.items():
            put(table, key, value)
        return True


class MessageClient(BaseClient):
    """Counters, queues, logs and events."""

    async def add(self, key, amount):
        table = await self.begin_write()
        table[key] = table.get(key, 0) + amount

    async def read_counter_value(self, key):
        return (await self.begin_read()).get(key, 0)

    async def generate_unique_id(self, name):
        number = bump(await self.begin_write(), name)
        return None if self.has("null") else number

    async def enqueue(self, queue, element):
        extend(await self.begin_write(), queue, [element])

    async def dequeue(self, queue):
        table = await self.begin_read()
        if not table.get(queue):
            return None
        first, table[queue] = table[queue][0], table[queue][1:]
        return first

    async def publish(self, messages, wait):
        try:
            async with asyncio.timeout(wait):
                table = await self.begin_write()
        except TimeoutError:
            return []
        extend(table, "stream", messages)
        return [(None, one) for one in messages]

    async def has_stream(self):
        await self.begin_read()
        return True

    async def read_stream(self, *, restart):
        table = await self.begin_read()
        fetch = table.pop if "consumed" in self.options.extra["model"] else table.get
        return [(None, one) for one in fetch("stream", ())], True

    async def send(self, key, message):
        return extend(await self.begin_write(), key, [message])

    async def poll(self, key, offset):
        return list(enumerate((await self.begin_read()).get(key, ())[offset:], offset))

    async def commit_offset(self, key, offset):
        (await self.begin_write())[f"#offset {key}"] = offset

    async def fetch_committed_offset(self, key):
        return (await self.begin_read()).get(f"#offset {key}")

    async def fire_event(self, name):
        extend(await self.begin_write(), "events", [name])

    async def list_received_events(self):
        return list((await self.begin_read()).get("events", ()))


class LockClient(BaseClient):
    """Locks. A hold is (client, token, end). One without an end lasts while its client is open."""

    def list_holds(self, table, key):
        holds = table.get(f"#lock {key}", ())
        if self.has("no-release"):
            return holds
        return tuple(one for one in holds if (now() < one[2] if one[2] else not one[0].is_closed))

    async def acquire(self, key, places=1, seconds=0.0):
        table = await self.begin_write()
        holds = self.list_holds(table, key)
        others = [one for one in holds if one[0] is not self]
        if len(holds if self.has("no-release") else others) >= places and not self.has("grant-all"):
            raise Refused("held by another client")
        token = next((one[1] for one in holds if one[0] is self), None) or bump(table)
        kept = holds if self.has("no-release") else others
        table[f"#lock {key}"] = (*kept, (self, token, seconds and now() + seconds))
        return token

    async def write_under_lock(self, key, token):
        if token not in [one[1] for one in self.list_holds(await self.begin_write(), key)]:
            raise Refused("no longer held")

    async def release(self, key):
        table = await self.begin_write()
        if not self.has("no-release"):
            table[f"#lock {key}"] = tuple(one for one in self.list_holds(table, key) if one[0] is not self)

    async def claim_leadership(self, name, seconds):
        return await self.acquire(name, 1, seconds)

    async def read_leader_term(self, name):
        return next((one[1] for one in self.list_holds(await self.begin_read(), name)), None)

    acquire_semaphore_slot = acquire
    resign = release_semaphore_slot = release


class LeaseClient(BaseClient):
    """Leases. A lease is (TTL, end), and a leased key's value is its lease."""

    def is_alive(self, table, lease):
        return lease in table and (self.has("immortal") or now() < table[lease][1])

    async def grant_lease(self, seconds):
        table, lease = await self.begin_write(), f"#{self.store.random.getrandbits(48)}"
        table[lease] = seconds, now() + seconds
        return lease, seconds

    async def put_leased(self, key, value, lease):
        put(await self.begin_write(), key, lease)

    async def renew_lease(self, lease):
        table = await self.begin_write()
        if self.is_alive(table, lease):
            table[lease] = table[lease][0], now() + table[lease][0]
        elif not self.has("drop", "f-drop"):
            raise Refused("the lease has ended")

    async def revoke_lease(self, lease):
        (await self.begin_write()).pop(lease, None)


class PermissionClient(BaseClient):
    """Permissions. A user maps roles to booleans, and a role maps prefixes to modes."""

    async def enable_access_control(self):
        await self.begin_write()

    async def add_user(self, name):
        (await self.begin_write()).setdefault(name, {})

    async def remove_user(self, name):
        (await self.begin_write())[name] = None

    async def assign_role(self, name, key, value):
        table = await self.begin_write()
        if table.get(name, {}) is None:
            raise Refused("deleted")
        table[name] = {**table.get(name, {}), key: value}

    add_role, remove_role, set_permission = add_user, remove_user, assign_role

    async def try_access(self, user, key, mode):
        table = await self.begin_read()
        roles = [table.get(role) or {} for role, has in (table.get(user) or {}).items() if has]
        found = any(
            key.startswith(prefix) and mode in modes for one in roles for prefix, modes in one.items()
        )
        return found or self.has("grant-all")


class RevisionClient(BaseClient):
    """Revisions. The empty store has revision 1, and entry i of the log has revision i + 2."""

    def replay(self, log):
        state = {key: VersionedValue(v, at) for at, one in enumerate(log, 2) for key, v in one.items()}
        return {key: one for key, one in state.items() if one.value is not None}

    async def write_at_new_revision(self, values):
        table = await self.begin_write()
        state = self.replay(table.get("log", ())) if None in values.values() else {}
        changes = {key: value for key, value in values.items() if value is not None or key in state}
        extend(table, "log", [changes] if changes else [])
        return len(table["log"]) + 1, list(changes)

    async def read_at(self, prefix, revision):
        log = (await self.begin_read()).get("log", ())
        if (revision or 0) > len(log) + 1:
            raise Refused("a future revision")
        state = self.replay(log[: revision - 1] if revision else log)
        return len(log) + 1, {key: one for key, one in state.items() if key.startswith(prefix)}

    async def compact(self, revision):
        await self.begin_write()

    async def subscribe(self, key, is_prefix, start):
        current = len((await self.begin_read()).get("log", ())) + 1
        self.covers = (lambda one: one.startswith(key)) if is_prefix else key.__eq__
        self.position = max(2, start or current + 1)
        return current

    async def request_progress(self):
        pass

    async def receive_notifications(self, wait):
        log = (await self.begin_read()).get("log", ())
        new = enumerate(log[self.position - 2 :], self.position)
        events = [[at, key, value] for at, one in new for key, value in one.items() if self.covers(key)]
        self.position = max(self.position, len(log) + 2)
        if events and not self.has("silent"):
            return [{"events": events}]
        await asyncio.sleep(wait)
        return []


class CollectionClient(BaseClient):
    """Stacks, priority queues, logs and sets, each as a tuple."""

    async def apply_to_collection(self, key, function, argument):
        is_write = function in ("push", "insert", "append", "add", "remove")
        table = await (self.begin_write() if is_write else self.begin_read())
        items = table.get(key, ())
        match function:
            case "push" | "insert" | "append":
                return extend(table, key, [argument])
            case "pop" | "delete-min":
                taken = min(items[-1:] if function == "pop" else items, default=None)
                self._remove(table, key, taken)
                return taken
            case "read":
                return items[argument] if argument < len(items) else None
            case "tail":
                return len(items)
            case "add":
                extend(table, key, [argument])
                return argument not in items
            case "remove":
                self._remove(table, key, argument)
        return argument in items

    def _remove(self, table, key, element):
        if not self.has("no-removal"):
            table[key] = tuple(one for one in table.get(key, ()) if one != element)


class ServiceClient(BaseClient):
    """Discovery without indexes, failover, distances and echoes. A service maps instances to nodes."""

    async def register(self, service, instance):
        table = await self.begin_write()
        table[service] = {**table.get(service, {}), instance: self.node}

    async def deregister(self, service, instance):
        table = await self.begin_write()
        if not self.has("no-removal"):
            table[service] = {one: node for one, node in table.get(service, {}).items() if one != instance}

    async def discover(self, service, index, wait):
        return VersionedValue(sorted(await self._find_healthy_instances(service)), 0)

    async def find_nearest_instances(self, service):
        found = {}
        for instance, node in (await self._find_healthy_instances(service)).items():
            found.setdefault(self.options.get_datacenter_of(node), []).append(instance)
        order = [self.options.get_datacenter_of(self.node), *([] if self.has("no-failover") else found)]
        return next(((one, found[one]) for one in order if one in found), ("", []))

    async def _find_healthy_instances(self, service):
        return {
            instance: node
            for instance, node in (await self.begin_read()).get(service, {}).items()
            if self.has("all-alive") or self.store.is_reachable(self.node, node)
        }

    async def estimate_round_trip_seconds(self, node, others):
        await self.begin_read(needs_majority=False)
        links, factor = self.options.compute_wan_latencies(), 10 if self.has("far") else 1
        return [
            None if self.has("empty") else factor * 2 * links[node, one].latency_ms / 1000 for one in others
        ]

    async def echo(self, text):
        await self.begin_read(needs_majority=False)
        return None if self.has("empty") else text


class ObjectClient(BaseClient):
    async def change_object(self, name, kind, request, item, value):
        table = await self.begin_write()
        items = table.get(name, {})
        if request == "create":
            self.store.hidden.discard(name)
            table[name] = {item: value} | items
            if item in items:
                raise Refused("it exists", code=ErrorCode.CONFLICT)
        elif name in self.store.hidden or not items:
            raise Refused("no such object", code=ErrorCode.CONFLICT)
        elif request in ("put", "update"):
            table[name] = items | {item: value}
        elif not self.has("no-removal"):
            table[name] = {key: one for key, one in items.items() if not key.startswith(item)}
        return bump(table)

    async def read_object(self, name, kind):
        items = (await self.begin_read()).get(name, {})
        return {} if name in self.store.hidden else items


class ApplicationClient(BaseClient):
    """Orders, which the check `all` lists. The check `twice` lists those that were stored again, and `count`
    counts them all."""

    async def submit(self, operation, identifier):
        table = await self.begin_write()
        store = partial(extend, table, "orders", [str(identifier)])
        self.store.jobs += 1
        if self.has("backlog", "late-twice", "endless"):  # one slow worker
            self.store.busy_until = max(now(), self.store.busy_until) + (1 if self.has("endless") else 0.2)
            asyncio.get_running_loop().call_at(self.store.busy_until, store)
        else:
            store()
        if self.has("twice"):
            store()
        elif self.has("late-twice") and self.store.jobs == 60:
            self.store.retry = asyncio.create_task(self._repeat_when_idle(store))

    async def _repeat_when_idle(self, store):
        for _ in iter(lambda: now() < self.store.busy_until + 2.5, False):
            await asyncio.sleep(0.1)
        store()

    async def run_check(self, name, replica=None):
        orders = (await self.begin_read()).get("orders", ())
        if name == "count":
            return [str(len(orders))]
        return [one for one in orders if name == "all" or orders.count(one) > 1]


class Client(
    ObjectClient,
    KeyClient,
    MessageClient,
    LockClient,
    LeaseClient,
    PermissionClient,
    RevisionClient,
    CollectionClient,
    ServiceClient,
):
    """A client for every workload."""
