"""A client of one NATS server: a work queue, a stream, a key-value bucket and JetStream's API."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from splitbrain.harness.systems.clients import Disconnected, ErrorCode, Indeterminate, Refused
from splitbrain.harness.systems.nats.log import LOG, REQUEST_SECONDS, LogStreamClient
from splitbrain.harness.systems.nats.objects import ObjectClient
from splitbrain.harness.systems.publishing import Record

CLIENT_PORT = 4222
ADMIN = "admin"
"""The name and the password of the system account's user."""

STREAM = "queues"
QUEUES = ("queue", "probe")
"""The queues of the workload. They are created in advance, because a new consumer ignores early requests."""
BUCKET = "keys"
ACK_SECONDS = 2.0
"""The server redelivers a message that has not been acknowledged for this long."""
WAIT_SECONDS = 0.5
"""How long the server waits for a message before it reports an empty queue."""
SILENCE_SECONDS = 1.5
"""How much longer the client waits for a response before it checks that the stream exists."""


async def connect(
    address: str, padding: int = 0, is_admin: bool = False, config: Mapping[str, Any] | None = None
) -> NatsClient:
    """Open a client of one NATS server. The client never reconnects.

    `padding` is the average payload size of the messages that it publishes to the log stream. `config` has
    fields for the streams of the workload `lifecycle`.
    """
    with _hide_module("aiohttp"):  # only WebSockets need it, and it doubles the start of a client host
        import nats

    async def ignore_error(_: Exception) -> None:
        """Discard an error that the NATS library would log. The request that the error affects fails
        anyway."""

    credentials = f"{ADMIN}:{ADMIN}@" if is_admin else ""
    try:
        async with asyncio.timeout(REQUEST_SECONDS):  # the library retries a refused connection for minutes
            connection = await nats.connect(
                f"nats://{credentials}{address}:{CLIENT_PORT}", allow_reconnect=False, error_cb=ignore_error
            )
    except (nats.errors.Error, OSError) as error:
        raise Refused(f"no connection: {str(error) or type(error).__name__}") from error
    return NatsClient(connection, padding, config)


@contextmanager
def _hide_module(name: str) -> Iterator[None]:
    """Within the block, make the import of a module fail unless it is loaded."""
    modules: dict[str, Any] = sys.modules
    modules.setdefault(name, None)
    try:
        yield
    finally:
        if modules[name] is None:
            del modules[name]


class NatsClient:
    """A workload's client with one connection to a NATS server. It stores values as JSON."""

    def __init__(self, connection: Any, padding: int = 0, config: Mapping[str, Any] | None = None) -> None:
        self._connection = connection
        self._streams = connection.jetstream(timeout=REQUEST_SECONDS)
        self._bucket: Any = None
        self._log = LogStreamClient(connection, padding)
        self._objects = ObjectClient(connection, config or {})

    # --- Administration

    async def create_streams(self, replicas: int, direct: bool, log: Mapping[str, Any] | None = None) -> Any:
        """Create the work queues, the key-value bucket and the log stream, each with `replicas` replicas.

        `direct` lets any replica serve reads of the bucket. `log` has extra fields for the log stream's
        configuration. Returns that configuration as the server reports it.
        """
        from nats.js.api import ConsumerConfig

        subjects = [f"{STREAM}.{queue}" for queue in QUEUES]
        with translate_errors():
            await self._streams.add_stream(
                name=STREAM, subjects=subjects, retention="workqueue", num_replicas=replicas
            )
            for queue, subject in zip(QUEUES, subjects, strict=True):
                wanted = ConsumerConfig(durable_name=queue, filter_subject=subject, ack_wait=ACK_SECONDS)
                await self._streams.add_consumer(STREAM, wanted)
            await self._streams.create_key_value(bucket=BUCKET, replicas=replicas, direct=direct)
        config = {"name": LOG, "subjects": [f"{LOG}.*"], "num_replicas": replicas, **(log or {})}
        return (await self.request(f"$JS.API.STREAM.CREATE.{LOG}", config))["config"]

    async def request(self, subject: str, body: Mapping[str, Any] | None = None) -> Any:
        """Send a request to the server's API, and return the decoded response.

        An error response raises Indeterminate, because the server reports some errors after it has made the
        change.
        """
        with translate_errors():
            data = b"" if body is None else json.dumps(body).encode()
            response = json.loads((await self._connection.request(subject, data, REQUEST_SECONDS)).data)
        if "error" in response:
            raise Indeterminate(f"{subject}: {response['error'].get('description')}")
        return response

    async def download_snapshot(self, stream: str) -> None:
        """Download a snapshot of the stream, and discard it."""
        finished = asyncio.Event()

        async def receive_chunk(chunk: Any) -> None:
            if not chunk.data:
                finished.set()
            elif chunk.reply:  # flow control
                await chunk.respond(b"")

        with translate_errors():
            inbox = self._connection.new_inbox()
            await self._connection.subscribe(inbox, cb=receive_chunk)
            await self.request(f"$JS.API.STREAM.SNAPSHOT.{stream}", {"deliver_subject": inbox})
            await asyncio.wait_for(finished.wait(), REQUEST_SECONDS)

    # --- Queueing

    async def enqueue(self, queue: str, element: Any) -> None:
        with translate_errors():
            await self._streams.publish(f"{STREAM}.{queue}", json.dumps(element).encode())

    async def dequeue(self, queue: str) -> Any:
        try:
            with translate_errors():
                message = await self._fetch_next_message(queue)
        except Indeterminate as error:  # nothing is taken before it is acknowledged
            raise Refused(str(error)) from error
        if message is None:
            return None
        element = json.loads(message.data)
        try:
            with translate_errors():
                await message.ack_sync(timeout=REQUEST_SECONDS)
        except Indeterminate as error:
            raise Indeterminate(str(error), received=element) from error
        return element

    async def _fetch_next_message(self, queue: str) -> Any:
        """Return the queue's next message, or None if the server reports that there is none.

        This method avoids the NATS library's `fetch`, which raises the same error for an empty queue and for
        a timeout.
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
            if await self._is_queue_lost(queue):
                return None
            raise
        if consumer.num_pending or consumer.num_ack_pending:
            raise Refused("other clients hold unacknowledged messages", code=ErrorCode.CONFLICT)
        return None

    async def _is_queue_lost(self, queue: str) -> bool:
        """Return whether the cluster has lost the queue: its stream is gone, or is empty and lacks the
        queue's consumer.

        The client treats such a queue as empty, so that the checker reports its messages as lost.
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

    # --- Publishing

    async def publish(self, messages: Sequence[Any], wait: float) -> Sequence[Record]:
        with translate_errors():
            return await self._log.publish(messages, wait)

    async def has_stream(self) -> bool:
        with translate_errors():
            return await self._log.has_stream()

    async def read_stream(self, *, restart: bool) -> tuple[Sequence[Record], bool] | None:
        with translate_errors():
            return await self._log.read_stream(restart=restart)

    # --- ManagingObjects

    async def change_object(self, name: str, kind: str, request: str, item: str, value: int) -> int | None:
        with translate_errors():
            return await self._objects.change_object(name, request, item, value)

    async def read_object(self, name: str, kind: str) -> Mapping[str, int]:
        with translate_errors():
            return await self._objects.read_object(name, kind)

    # --- KV

    async def read(self, key: str) -> Any:
        with translate_errors():
            return (await self._read_entry(key))[0]

    async def write(self, key: str, value: Any) -> None:
        with translate_errors():
            await (await self._open_bucket()).put(key, json.dumps(value).encode())

    async def cas(self, key: str, old: Any, new: Any) -> bool:
        with translate_errors():
            value, revision = await self._read_entry(key)
            if value != old:
                return False
            await (await self._open_bucket()).update(key, json.dumps(new).encode(), last=revision)
        return True

    async def delete(self, key: str) -> None:
        with translate_errors():
            await (await self._open_bucket()).delete(key)

    async def close(self) -> None:
        await self._connection.close()

    async def _open_bucket(self) -> Any:
        if self._bucket is None:
            self._bucket = await self._streams.key_value(BUCKET)
        return self._bucket

    async def _read_entry(self, key: str) -> tuple[Any, int]:
        """Return the key's value (None if it is missing), and the revision of its last write or deletion (0
        if there was none)."""
        from nats.js.errors import NotFoundError

        try:
            entry = await (await self._open_bucket()).get(key)
        except NotFoundError as missing:  # the key, or the whole bucket
            deleted = getattr(missing, "entry", None)
            return None, deleted.revision if deleted else 0
        return json.loads(entry.value), entry.revision


@contextmanager
def translate_errors() -> Iterator[None]:
    """Convert the NATS library's exceptions in the block to Disconnected, Refused or Indeterminate."""
    from nats.errors import ConnectionClosedError, Error, NoRespondersError
    from nats.js.errors import BadRequestError, NoStreamResponseError

    try:
        yield
    except ConnectionClosedError as error:  # it was closed before anything was sent
        raise Disconnected(str(error)) from error
    except (NoRespondersError, NoStreamResponseError, BadRequestError) as error:
        raise Refused(str(error)) from error  # no server received it, or the server rejected it
    except (Error, OSError) as error:
        raise Indeterminate(str(error)) from error
