"""NATS JetStream: streams, and the key-value buckets that are made of them. Each has a Raft group of its own.

Needs Debian's nats-server (2.9) or a newer one in PATH, and the library nats-py. What it promises follows
https://docs.nats.io/nats-concepts/jetstream.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import msgspec

from splitbrain.harness.systems import Exemption, Options, Promise, System, await_nodes
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.http import HttpClient
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.systems.settings import find_fixed, values
from splitbrain.harness.worlds import Cluster, SetupError

CLIENT_PORT = 4222
ROUTE_PORT = 6222
MONITOR_PORT = 8222

STREAM = "queues"
QUEUES = ("queue", "probe")
"""Those of the workload. What is asked of a consumer that is only being made gets no answer: they are made
before anybody asks."""
BUCKET = "keys"
REPLICAS = ("1", "3", "5")
REQUEST_SECONDS = 2.5
"""Shorter than an operation's timeout, so that the client can report what it had received."""
ACK_SECONDS = 2.0
"""An element that was handed out and not acknowledged for so long is handed out again."""
WAIT_SECONDS = 0.5
"""That the server waits for an element before it says that there is none."""
SILENCE_SECONDS = 1.5
"""After that, who has heard nothing asks whether there still is such a stream."""

STORAGE = "NATS documentation, JetStream: Persistent and Consistent distributed storage"
UNSYNCED = Exemption("power cut", "NATS documentation, JetStream: Syncing data to disk")
"""One node is enough: it can rejoin without its last writes, and form a majority with a node that lags."""

LOST_UPDATE = "https://github.com/nats-io/nats-server/issues/4320"
STALE_LEADER = "https://github.com/nats-io/nats-server/pull/7748"
JEPSEN = "https://jepsen.io/analyses/nats-2.12.1"

KNOWN = (
    Known(
        "A power cut of a majority loses acknowledged messages: 2.9 syncs once a minute",
        "--workload=queue --nemesis=power:majority --nodes=3 --time-limit=15",
        "allowed",
        JEPSEN,
        shown="Lost",
    ),
    Known(
        "A compare-and-set succeeds on an outdated revision, without any fault (up to 2.9.20)",
        "--workload=register --nodes=3 --time-limit=20",
        "invalid",
        LOST_UPDATE,
    ),
    Known(
        "An isolated leader serves stale reads",
        "--workload=register --nemesis=partition:leader --nodes=3 --time-limit=20 --rate=30",
        "allowed",
        STALE_LEADER,
        shown="Stale read",
    ),
    Known(
        "No acknowledged message is lost if servers are killed",
        "--workload=queue --nemesis=kill --nodes=3 --time-limit=25",
        "valid",
        JEPSEN,
    ),
    Known(
        "No acknowledged message is lost if servers are cut off",
        "--workload=queue --nemesis=partition --nodes=3 --time-limit=25",
        "valid",
        JEPSEN,
    ),
)


class Nats(System):
    """A cluster of servers, with a work queue and a bucket."""

    name = "nats"
    settings = ("replicas", "sync_interval")
    """`sync_interval`: "always", or a duration such as "10s". It needs nats-server 2.10."""

    def promises(self, options: Options) -> Mapping[str, Promise]:
        unless = () if values(options, "sync_interval", "") == {"always"} else (UNSYNCED,)
        keys = "Writes are linearizable; reads may be stale"
        queue = "An acknowledged message has been persisted, and is delivered at least once"
        return {
            "queue": Promise(queue, STORAGE, "at-least-once", unless=unless),
            "register": Promise(keys, STORAGE, "consistent-prefix", unless=unless),
        }

    def missing(self, options: Options) -> str | None:
        if (options.extra or {}).get("replicas", "1") not in REPLICAS[: (len(options.nodes) + 1) // 2]:
            return "replicas: 1, 3 or 5 of each stream, and no more than there are nodes"
        for interval in values(options, "sync_interval", "always"):
            if not re.fullmatch(r"always|([\d.]+(ms|s|m|h))+", interval):
                return f"sync_interval is always, or a duration such as 10s, not {interval!r}"
        program = (options.agent or ["nats-server"])[0]
        return find_fixed(options, ["replicas"]) or lacking({program: "nats-server"}, {"nats": "nats-py"})

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        arguments = {
            "--server_name": node,
            "--port": str(CLIENT_PORT),
            "--http_port": str(MONITOR_PORT),
            "--cluster_name": "splitbrain",
            "--cluster": f"nats://{cluster.address(node)}:{ROUTE_PORT}",
            "--routes": ",".join(f"nats://{cluster.address(one)}:{ROUTE_PORT}" for one in options.nodes),
            "--store_dir": f"{cluster.home(node)}/data",
        }
        if interval := (options.extra or {}).get("sync_interval"):
            text = f"jetstream {{ sync_interval: {json.dumps(interval.lower())} }}\n"
            await cluster.write(node, "nats.conf", text.encode())
            arguments["--config"] = f"{cluster.home(node)}/nats.conf"
        words = [word for argument in arguments.items() for word in argument]
        await cluster.start(node, [*(options.agent or ["nats-server"]), "--jetstream", *words], {})

    async def form(self, cluster: Cluster, options: Options) -> None:
        async def not_ready(node: str) -> str:
            group = (await _ask(cluster, node, "/jsz")).get("meta_cluster", {})
            known = group.get("cluster_size") == len(options.nodes) and group.get("leader")
            return "" if known else "JetStream has no leader"

        await await_nodes(cluster, 30.0, not_ready)
        client = await self.kv(cluster, options, options.nodes[0])
        replicas = (options.extra or {}).get("replicas", REPLICAS[min(1, len(options.nodes) // 3)])
        try:
            await client.create(int(replicas), options.reads == "stale")
        except (Refused, Indeterminate) as error:
            raise SetupError(f"there is no stream: {error}") from error
        finally:
            await client.close()

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether each server has caught up with all streams that it has."""
        told = await asyncio.gather(*(_ask(cluster, node, "/healthz") for node in options.nodes))
        return all(one["status"] == "ok" for one in told)

    async def version(self, cluster: Cluster, options: Options) -> str:
        return str((await _ask(cluster, options.nodes[0], "/varz"))["version"])

    async def leader(self, cluster: Cluster, options: Options) -> str | None:
        """That of the stream that is in use, as most servers have it."""

        async def ask(node: str) -> str:
            with suppress(Refused, Indeterminate, TimeoutError):
                async with asyncio.timeout(1):
                    state = await _ask(cluster, node, "/jsz?streams=true")
                accounts = state.get("account_details", ())
                streams = [one for account in accounts for one in account.get("stream_detail", ())]
                if streams:
                    used = max(streams, key=lambda one: one["state"]["last_seq"])
                    return str(used.get("cluster", {}).get("leader", ""))
            return ""  # it has no streams, or has only just come back

        called = await asyncio.gather(*(ask(node) for node in options.nodes if cluster.running(node)))
        leaders = list(filter(None, called))
        return max(leaders, key=leaders.count) if leaders else None

    async def kv(self, cluster: Cluster, options: Options, node: str) -> Any:
        return await cluster.client(connect, cluster.address(node))

    def fault_seconds(self, options: Options) -> float:
        return 12.0  # an election begins 4 to 9 s after the leader has fallen silent

    def recovery_bound(self, options: Options) -> float:
        return 30.0  # two of them, if votes split, and what the streams have missed


async def _ask(cluster: Cluster, node: str, path: str) -> Any:
    """What the server's monitoring says."""
    client = HttpClient(cluster, node, MONITOR_PORT)
    try:
        return msgspec.json.decode((await client.request("GET", path)).body)
    finally:
        await client.close()


async def connect(address: str) -> NatsClient:
    """A client of one server, which looks for no other one."""
    import nats

    async def ignore(_: Exception) -> None:
        """Whoever waits for an answer hears of it."""

    try:
        connection = await nats.connect(
            f"nats://{address}:{CLIENT_PORT}", allow_reconnect=False, error_cb=ignore
        )
    except (nats.errors.Error, OSError) as error:
        raise Refused(f"no connection: {str(error) or type(error).__name__}") from error
    return NatsClient(connection)


class NatsClient:
    """One client. Values are stored as JSON."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._streams = connection.jetstream(timeout=REQUEST_SECONDS)
        self._bucket: Any = None

    async def create(self, replicas: int, direct: bool) -> None:
        """The stream of all queues, with a consumer for each, and the bucket."""
        from nats.js.api import ConsumerConfig

        subjects = [f"{STREAM}.{queue}" for queue in QUEUES]
        with outcomes():
            await self._streams.add_stream(
                name=STREAM, subjects=subjects, retention="workqueue", num_replicas=replicas
            )
            for queue, subject in zip(QUEUES, subjects, strict=True):
                wanted = ConsumerConfig(durable_name=queue, filter_subject=subject, ack_wait=ACK_SECONDS)
                await self._streams.add_consumer(STREAM, wanted)
            await self._streams.create_key_value(bucket=BUCKET, replicas=replicas, direct=direct)

    # --- Queueing

    async def enqueue(self, queue: str, element: Any) -> None:
        with outcomes():
            await self._streams.publish(f"{STREAM}.{queue}", json.dumps(element).encode())

    async def dequeue(self, queue: str) -> Any:
        try:
            with outcomes():
                message = await self._next(queue)
        except Indeterminate as error:  # nothing is taken before it is acknowledged
            raise Refused(str(error)) from error
        if message is None:
            return None
        element = json.loads(message.data)
        try:
            with outcomes():
                await message.ack_sync(timeout=REQUEST_SECONDS)
        except Indeterminate as error:
            raise Indeterminate(str(error), received=element) from error
        return element

    async def _next(self, queue: str) -> Any:
        """Return the next message, or None if the server reports that there is none.

        The library's `fetch` raises the same error for an empty queue and for a timeout.
        """
        from nats.errors import NoRespondersError
        from nats.errors import TimeoutError as Silence
        from nats.js.errors import NotFoundError

        subject = f"$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{queue}"
        request = json.dumps({"batch": 1, "expires": int(WAIT_SECONDS * 1e9)}).encode()
        seconds = WAIT_SECONDS + SILENCE_SECONDS
        try:
            message = await self._connection.request(subject, request, timeout=seconds, old_style=True)
            if message.reply:
                return message
            consumer = await self._streams.consumer_info(STREAM, queue)
        except (Silence, NoRespondersError, NotFoundError):  # which one depends on the server's version
            if await self._is_destroyed(queue):
                return None
            raise
        if consumer.num_pending or consumer.num_ack_pending:
            raise Refused("elements are with others, who have not acknowledged them")
        return None

    async def _is_destroyed(self, queue: str) -> bool:
        """Whether the cluster reports that the stream is gone, or that it is empty and has no such consumer.

        Such a queue is empty, so the checker reports its messages as lost.
        """
        from nats.js.errors import NotFoundError

        try:
            stream = await self._streams.stream_info(STREAM)
        except NotFoundError:
            return True
        if stream.state.messages:
            return False
        try:
            await self._streams.consumer_info(STREAM, queue)
        except NotFoundError:
            return True
        return False

    # --- KV

    async def read(self, key: str) -> Any:
        with outcomes():
            return (await self._entry(key))[0]

    async def write(self, key: str, value: Any) -> None:
        with outcomes():
            await (await self._keys()).put(key, json.dumps(value).encode())

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        with outcomes():
            value, revision = await self._entry(key)
            if value != old:
                return False
            await (await self._keys()).update(key, json.dumps(new).encode(), last=revision)
        return True

    async def delete(self, key: str) -> None:
        with outcomes():
            await (await self._keys()).delete(key)

    async def close(self) -> None:
        await self._connection.close()

    async def _keys(self) -> Any:
        if self._bucket is None:
            self._bucket = await self._streams.key_value(BUCKET)
        return self._bucket

    async def _entry(self, key: str) -> tuple[Any, int]:
        """The value, and the revision that wrote or deleted it; 0 if there was none."""
        from nats.js.errors import NotFoundError

        try:
            entry = await (await self._keys()).get(key)
        except NotFoundError as missing:  # the key, or the whole bucket
            deleted = getattr(missing, "entry", None)
            return None, deleted.revision if deleted else 0
        return json.loads(entry.value), entry.revision


@contextmanager
def outcomes() -> Iterator[None]:
    """What the library raises, as what has become of the operation."""
    from nats.errors import ConnectionClosedError, Error, NoRespondersError
    from nats.js.errors import BadRequestError, NoStreamResponseError

    try:
        yield
    except ConnectionClosedError as error:  # it was closed before anything was sent
        raise Disconnected(str(error)) from error
    except (NoRespondersError, NoStreamResponseError, BadRequestError) as error:
        raise Refused(str(error)) from error  # no server took it, or the one that did found it wrong
    except (Error, OSError) as error:
        raise Indeterminate(str(error)) from error
