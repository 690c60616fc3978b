"""The quorum queue or stream of the workload `stream`, over pika's asynchronous connections.

Publishes have a connection of their own, which stays open while confirms are outstanding. Probes and reads
use a second one, because the broker stops reading from a connection that it throttles.
"""

from __future__ import annotations

import asyncio
import json
import uuid
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.publishing import AcknowledgementTracker, Record

LOG = "log"

_PROBE_SECONDS = 0.8
"""The harness replaces a client whose operation is overdue, and a probe must not cost the publisher that."""
_READ_SECONDS = 2.0
_PREFETCH = 2000


class StreamQueueClient:
    """A client that publishes to, and reads from, the queue that the `stream` workload uses.

    Pass `is_stream=True` if that queue is a RabbitMQ stream, which keeps messages after they are consumed.
    """

    def __init__(self, parameters: Any, is_stream: bool) -> None:
        self._parameters = parameters
        self._is_stream = is_stream
        self._publisher = _ConfirmModeChannel(parameters)
        self._reader = _ConfirmModeChannel(parameters)
        self._is_consuming = False
        self._records: list[Record] = []
        self._marker = ""
        """The message at which the current read ends."""
        self._has_ended = asyncio.Event()

    async def publish(self, messages: Sequence[Any], wait: float) -> Sequence[Record]:
        try:
            await self._publisher.open()
        except Indeterminate as error:
            raise Disconnected(str(error)) from error
        return await self._publisher.publish(messages, wait)

    async def has_stream(self, seconds: float = _PROBE_SECONDS) -> bool:
        try:
            async with asyncio.timeout(seconds):
                await self._reader.open()
                await self._reader.call_and_await_callback(
                    partial(self._reader.channel.queue_declare, LOG, passive=True)
                )
        except (Indeterminate, TimeoutError) as error:
            self._reset_reader_channel()
            if "NOT_FOUND - no queue" in str(error):  # a queue that is down is NOT_FOUND in other words
                return False
            raise Indeterminate(str(error) or f"no response within {seconds:g} s") from error
        return True

    async def read_stream(self, *, restart: bool) -> tuple[Sequence[Record], bool] | None:
        if restart:
            if self._is_stream:
                self._reset_reader_channel()
            if not self._is_consuming and not await self._is_queue_present():
                return None
            self._marker = f"marker-{uuid.uuid4()}"
            self._has_ended.clear()
            await self._reader.open()
            if not await self._reader.publish([{"marker": self._marker}], _READ_SECONDS / 2):
                raise Refused("the marker for the end of the read was not confirmed")
            self._start_consuming()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._has_ended.wait(), _READ_SECONDS / 2)
        records, self._records = self._records, []
        if not records and not self._has_ended.is_set():
            await self._reader.open()  # raises if the connection is lost
        return records, self._has_ended.is_set()

    def close(self) -> None:
        self._publisher.close()
        self._reader.close()

    async def _is_queue_present(self) -> bool:
        try:
            return await self.has_stream(_READ_SECONDS)
        except Indeterminate as error:  # nothing has been consumed
            raise Refused(str(error)) from error

    def _start_consuming(self) -> None:
        if not self._is_consuming:
            self._is_consuming = True
            self._reader.channel.basic_qos(prefetch_count=_PREFETCH)
            arguments = {"x-stream-offset": "first"} if self._is_stream else None
            self._reader.channel.basic_consume(LOG, self._record_delivered_message, arguments=arguments)

    def _record_delivered_message(self, channel: Any, delivery: Any, properties: Any, body: bytes) -> None:
        if channel is not self._reader.channel or not channel.is_open:
            return
        message = json.loads(body)
        if not isinstance(message, dict):
            offset = int(properties.headers["x-stream-offset"]) if self._is_stream else None
            self._records.append((offset, message))
        elif message["marker"] == self._marker:
            self._has_ended.set()
        if delivery.delivery_tag % (_PREFETCH // 4) == 0:
            channel.basic_ack(delivery.delivery_tag, multiple=True)

    def _reset_reader_channel(self) -> None:
        self._reader.close()
        self._reader, self._is_consuming, self._records = _ConfirmModeChannel(self._parameters), False, []


class _ConfirmModeChannel:
    """A connection with one channel in confirm mode. Its methods raise Indeterminate once it has closed."""

    def __init__(self, parameters: Any) -> None:
        self.channel: Any = None
        self._parameters = parameters
        self._connection: Any = None
        self._error: str | None = None
        self._response: asyncio.Future[Any] | None = None
        self._confirms = AcknowledgementTracker()
        self._sent = 0

    async def open(self) -> None:
        """Open the connection and its channel, unless they are open already."""
        from pika.adapters.asyncio_connection import AsyncioConnection

        def connect(callback: Callable[[Any], None]) -> None:
            self._connection = AsyncioConnection(
                self._parameters, callback, self._handle_channel_loss, self._handle_channel_loss
            )

        if self._error is not None:
            raise Indeterminate(self._error)
        if self._connection is None:
            await self.call_and_await_callback(connect)
            self.channel = await self.call_and_await_callback(
                lambda callback: self._connection.channel(None, callback)
            )
            self.channel.add_on_close_callback(self._handle_channel_loss)
            self.channel.add_on_return_callback(
                lambda *_: self._handle_channel_loss(None, "a message was returned")
            )
            await self.call_and_await_callback(
                partial(self.channel.confirm_delivery, self._record_publisher_confirm)
            )

    async def call_and_await_callback(self, method: Callable[..., Any]) -> Any:
        """Call an asynchronous pika method, wait until it invokes its `callback`, and return the value passed
        to the callback."""
        from pika.exceptions import AMQPError

        response = self._response = asyncio.get_running_loop().create_future()
        try:
            method(callback=lambda result: None if response.done() else response.set_result(result))
        except AMQPError as error:
            self._handle_channel_loss(None, error)
        return await response

    async def publish(self, messages: Sequence[Any], wait: float) -> Sequence[Record]:
        from pika import BasicProperties
        from pika.exceptions import AMQPError

        persistent = BasicProperties(delivery_mode=2)
        try:
            for message in messages:
                self._sent += 1
                self._confirms.add_pending_message(self._sent, message)
                self.channel.basic_publish("", LOG, json.dumps(message).encode(), persistent, mandatory=True)
        except AMQPError as error:
            self._handle_channel_loss(None, error)
        return await self._confirms.collect_acknowledgements(wait)

    def close(self) -> None:
        if self._connection is not None and not (self._connection.is_closing or self._connection.is_closed):
            self._connection.close()

    def _record_publisher_confirm(self, frame: Any) -> None:
        last = frame.method.delivery_tag
        tags = [tag for tag in self._confirms.pending if tag <= last] if frame.method.multiple else [last]
        if frame.method.NAME == "Basic.Ack":
            for tag in tags:
                self._confirms.acknowledge(tag)
        else:
            self._confirms.discard_pending_messages(tags)

    def _handle_channel_loss(self, _: Any, reason: object) -> None:
        """Handle the loss of the channel: record the error, stop waiting for confirms, and fail the call in
        progress.

        A message that the broker returns as unroutable is handled in the same way. Otherwise the broker would
        confirm that message, although no queue has it.
        """
        self._error = self._error or str(reason) or type(reason).__name__
        self._confirms.discard_pending_messages(list(self._confirms.pending))
        if self._response is not None and not self._response.done():
            self._response.set_exception(Indeterminate(self._error))
