"""A client of one RabbitMQ broker, with publisher confirms."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.publishing import Record
from splitbrain.harness.systems.rabbitmq.log import StreamQueueClient

PORT = 5672
PATIENCE_SECONDS = 2.0
"""A dequeue that took longer does not acknowledge its message. The library has no timeout of its own."""


class RabbitClient:
    """A blocking connection to one broker, with one channel."""

    def __init__(self, address: str) -> None:
        import pika

        self._parameters = pika.ConnectionParameters(address, PORT, heartbeat=0, socket_timeout=2)
        with translate_errors(Refused):
            self._connection = pika.BlockingConnection(self._parameters)
            self._channel = self._connection.channel()
            self._channel.confirm_delivery()
        self._persistent = pika.BasicProperties(delivery_mode=2)

    def declare_queues(self, arguments: dict[str, Any], queues: Sequence[str] = ("queue", "probe")) -> None:
        """Create durable queues."""
        with translate_errors(Indeterminate):
            for queue in queues:
                self._channel.queue_declare(queue, durable=True, arguments=arguments)

    def enqueue(self, queue: str, element: Any) -> None:
        with translate_errors(Indeterminate):
            self._channel.basic_publish(
                "", queue, json.dumps(element).encode(), self._persistent, mandatory=True
            )

    def dequeue(self, queue: str) -> Any:
        began = time.monotonic()
        with translate_errors(Disconnected):  # nothing is taken before it is acknowledged
            delivery, _, element = self._channel.basic_get(queue)
        if time.monotonic() - began > PATIENCE_SECONDS:
            raise Disconnected("the message came after the operation's timeout, and stays in the queue")
        if delivery is None or element is None:
            return None
        with translate_errors(Indeterminate):
            self._channel.basic_ack(delivery.delivery_tag or 0)
        return json.loads(element)

    def close(self) -> None:
        with suppress(Exception):  # the connection is already broken
            self._connection.close()


class _RabbitClientWithPublishing(RabbitClient):
    """A `RabbitClient` that also implements the `Publishing` protocol.

    The inherited methods block, but the `Publishing` methods are coroutines that run on the event loop.
    """

    def __init__(self, address: str, is_stream: bool) -> None:
        super().__init__(address)
        self._stream_client = StreamQueueClient(self._parameters, is_stream)
        self._loop: asyncio.AbstractEventLoop | None = None

    async def publish(self, messages: Sequence[Any], wait: float) -> Sequence[Record]:
        self._remember_running_loop()
        return await self._stream_client.publish(messages, wait)

    async def has_stream(self) -> bool:
        self._remember_running_loop()
        return await self._stream_client.has_stream()

    async def read_stream(self, *, restart: bool) -> tuple[Sequence[Record], bool] | None:
        self._remember_running_loop()
        return await self._stream_client.read_stream(restart=restart)

    def close(self) -> None:
        if self._loop is not None:
            self._loop.call_soon_threadsafe(self._stream_client.close)
        super().close()

    def _remember_running_loop(self) -> None:
        self._loop = asyncio.get_running_loop()


def connect(address: str, is_stream: bool) -> RabbitClient:
    """Open a client of the broker at `address`.

    This function is not async, so the harness runs it on the client's own thread, where it may block.
    """
    return _RabbitClientWithPublishing(address, is_stream)


@contextmanager
def translate_errors(otherwise: type[Exception]) -> Iterator[None]:
    """Convert the exceptions that the pika library raises in the block.

    An unroutable message raises Refused. Any other AMQP or socket error raises the exception class
    `otherwise`.
    """
    from pika.exceptions import AMQPError, UnroutableError

    try:
        yield
    except UnroutableError as error:  # the broker returned the message: the queue does not exist
        raise Refused(str(error)) from error
    except (AMQPError, OSError) as error:
        raise otherwise(str(error) or type(error).__name__) from error
