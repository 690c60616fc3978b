"""The JetStream stream of the workload `stream`: pipelined publishes, and reads of one server's replica.

A message is its `Nats-Msg-Id`, which also lets the server promise to store it once. The payload is padding.
"""

from __future__ import annotations

import asyncio
import json
import zlib
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.publishing import AcknowledgementTracker, Record

LOG = "log"
REQUEST_SECONDS = 2.5
"""Shorter than an operation's timeout, so that the client can report what it had received."""

_MESSAGES, _MARKERS = f"{LOG}.messages", f"{LOG}.markers"
_ID = "Nats-Msg-Id"
_BATCH = 4000
_PLACEMENT_SECONDS = 1.5
"""How long a read tries to get a consumer on its own server. Then it takes any replica."""
_ABSENCE_CHECKS = 4
"""A new leader of the cluster may deny that a stream exists until it has applied its log."""


class LogStreamClient:
    """Publishes to and reads from the log stream over one connection. It raises the NATS library's
    exceptions."""

    def __init__(self, connection: Any, padding: int) -> None:
        self._connection = connection
        self._streams = connection.jetstream(timeout=REQUEST_SECONDS)
        self._padding = padding
        self._acknowledgements = AcknowledgementTracker()
        self._inbox = ""
        self._sent = 0
        self._consumer = ""
        self._marker = 0
        """The sequence number at which the current read ends."""
        self._delivered = 0

    async def publish(self, messages: Sequence[Any], wait: float) -> Sequence[Record]:
        from nats.errors import ConnectionClosedError

        if not self._inbox:
            self._inbox = self._connection.new_inbox()
            await self._connection.subscribe(f"{self._inbox}.*", cb=self._handle_publish_response)
        if self._connection.is_closed:
            raise ConnectionClosedError
        with suppress(ConnectionClosedError):  # which would mean that nothing was sent
            for message in messages:
                self._sent += 1
                reply, text = f"{self._inbox}.{self._sent}", json.dumps(message)
                # Sizes differ, so that replicas with different messages are unlikely to be equal in size.
                size = zlib.crc32(text.encode()) % (2 * self._padding + 1)
                self._acknowledgements.add_pending_message(reply, message)
                await self._connection.publish(_MESSAGES, bytes(size), reply, {_ID: text})
        return await self._acknowledgements.collect_acknowledgements(wait)

    async def _handle_publish_response(self, response: Any) -> None:
        body = json.loads(response.data or "{}")
        if body.get("seq") and "error" not in body:
            self._acknowledgements.acknowledge(response.subject, body["seq"])
        else:
            self._acknowledgements.discard_pending_messages([response.subject])

    async def has_stream(self) -> bool:
        from nats.js.errors import NotFoundError

        try:
            info = await self._streams.stream_info(LOG)
        except NotFoundError:
            return False
        if info.cluster and not info.cluster.leader:
            raise Refused("the stream has no leader")
        return True

    async def read_stream(self, *, restart: bool) -> tuple[Sequence[Record], bool] | None:
        if restart:
            if await self._is_stream_absent():
                return None
            # A deposed leader may report an outdated end of the stream, but it cannot commit a marker.
            self._marker = (await self._streams.publish(_MARKERS)).seq
            self._consumer, self._delivered = await self._create_consumer(), 0
        records: list[Record] = []
        for delivery in await self._fetch_batch():
            sequence = delivery.metadata.sequence
            self._delivered += 1
            if sequence.consumer != self._delivered:
                raise Refused("a delivery was dropped on its way to the client")
            if delivery.subject == _MESSAGES:
                records.append((sequence.stream, json.loads(delivery.headers[_ID])))
            if sequence.stream >= self._marker:
                return records, True
        return records, False

    async def _is_stream_absent(self) -> bool:
        for _ in range(_ABSENCE_CHECKS):
            if await self.has_stream():
                return False
            await asyncio.sleep(0.5)
        return True

    async def _create_consumer(self) -> str:
        """Create a consumer of the log stream, and return its name.

        If the connected server has a replica of the stream, try to place the consumer on that server. NATS
        chooses a server at random, so a misplaced consumer is deleted and created again, for a limited time.
        """
        from nats.js.api import AckPolicy, ConsumerConfig

        server = self._connection._server_info["server_name"]
        group = (await self._streams.stream_info(LOG)).cluster
        is_peer = bool(group) and server in (group.leader, *(peer.name for peer in group.replicas or ()))
        config = ConsumerConfig(
            ack_policy=AckPolicy.NONE, headers_only=True, mem_storage=True, inactive_threshold=10.0
        )
        now = asyncio.get_running_loop().time
        deadline = now() + _PLACEMENT_SECONDS
        while True:
            consumer = await self._streams.add_consumer(LOG, config)
            if not is_peer or not consumer.cluster or consumer.cluster.leader == server or now() > deadline:
                return str(consumer.name)
            await self._streams.delete_consumer(LOG, consumer.name)

    async def _fetch_batch(self) -> list[Any]:
        """Return the consumer's next messages. Raises Refused if there are none."""
        deliveries: list[Any] = []
        finished = asyncio.Event()

        async def add_delivery_to_batch(delivery: Any) -> None:
            if delivery.reply:
                deliveries.append(delivery)
            is_last = not delivery.reply or delivery.metadata.sequence.stream >= self._marker
            if is_last or len(deliveries) == _BATCH:
                finished.set()

        inbox = self._connection.new_inbox()
        subscription = await self._connection.subscribe(inbox, cb=add_delivery_to_batch)
        request = json.dumps({"batch": _BATCH, "expires": 10**9}).encode()
        await self._connection.publish(f"$JS.API.CONSUMER.MSG.NEXT.{LOG}.{self._consumer}", request, inbox)
        with suppress(TimeoutError):
            await asyncio.wait_for(finished.wait(), REQUEST_SECONDS)
        await subscription.unsubscribe()
        if not deliveries:
            raise Refused(f"the replica delivered {self._delivered} messages, and not message {self._marker}")
        return deliveries
