"""NATS JetStream's adapter: what the library's errors mean, and its settings."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Disconnected, Indeterminate, Refused
from splitbrain.harness.systems.nats import Nats, NatsClient, outcomes

NODES = ("n1", "n2", "n3")


def test_only_what_no_server_has_taken_is_refused() -> None:
    errors = pytest.importorskip("nats.errors")
    streams = pytest.importorskip("nats.js.errors")
    expected = (
        (errors.NoRespondersError(), Refused),
        (streams.NoStreamResponseError(), Refused),
        (streams.KeyWrongLastSequenceError(description="wrong last sequence: 7"), Refused),
        (errors.ConnectionClosedError(), Disconnected),
        (errors.TimeoutError(), Indeterminate),
        (errors.UnexpectedEOF(), Indeterminate),
        (streams.ServiceUnavailableError(code=503), Indeterminate),
        (ConnectionResetError("reset by peer"), Indeterminate),
    )
    for error, outcome in expected:
        with pytest.raises((Refused, Indeterminate)) as raised, outcomes():
            raise error
        assert raised.type is outcome, error


def test_a_stream_cannot_have_more_replicas_than_there_are_nodes() -> None:
    for replicas in ("5", "2", "many"):
        said = Nats().missing(Options(NODES, servers=3, extra={"replicas": replicas}))
        assert said is not None and "replicas" in said


@pytest.mark.parametrize("request_error", ["TimeoutError", "NoRespondersError"])
@pytest.mark.parametrize(
    ("messages", "has_consumer", "is_empty"),
    [(None, False, True), (0, False, True), (3, False, False), (0, True, False)],
)
def test_a_destroyed_stream_is_an_empty_queue(
    request_error: str, messages: int | None, has_consumer: bool, is_empty: bool
) -> None:
    """Only then can the checker report its messages as lost."""
    missing = pytest.importorskip("nats.js.errors").NotFoundError()
    stream = SimpleNamespace(state=SimpleNamespace(messages=messages))
    streams = SimpleNamespace(
        stream_info=AsyncMock(side_effect=[missing if messages is None else stream]),
        consumer_info=AsyncMock(side_effect=None if has_consumer else missing),
    )
    request = AsyncMock(side_effect=getattr(pytest.importorskip("nats.errors"), request_error))
    client = NatsClient(SimpleNamespace(request=request, jetstream=lambda **_: streams))
    if is_empty:
        assert asyncio.run(client.dequeue("queue")) is None
    else:
        with pytest.raises(Refused):
            asyncio.run(client.dequeue("queue"))


def test_a_message_whose_acknowledgement_times_out_is_reported_as_received():
    timeout = pytest.importorskip("nats.errors").TimeoutError
    message = SimpleNamespace(reply="ack", data=b"7", ack_sync=AsyncMock(side_effect=timeout))
    client = NatsClient(SimpleNamespace(request=AsyncMock(return_value=message), jetstream=lambda **_: None))
    with pytest.raises(Indeterminate) as doubt:
        asyncio.run(client.dequeue("queue"))
    assert doubt.value.received == 7
