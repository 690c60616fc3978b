"""The client of `stream` keeps its connection, and tells a stalled connection from an outage."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from splitbrain import Operation, Refused
from splitbrain.harness.errors import Unanswered
from splitbrain.harness.systems.publishing import AcknowledgementTracker
from splitbrain.workloads import stream

FLUSH = Operation("flush", ["a", "b", "c"])


def answering(*responses):
    return AsyncMock(publish=AsyncMock(side_effect=responses))


def invoke(own, other, operation):
    return asyncio.run(stream.StreamClient(own, AsyncMock(return_value=other)).invoke(operation))


@pytest.mark.parametrize("operation", [Operation("publish", [1]), FLUSH])
def test_a_publish_without_acknowledgements_keeps_the_client(operation):
    with pytest.raises(Unanswered):
        invoke(answering([]), None, operation)


def test_a_connection_is_stalled_only_if_it_fails_after_two_new_ones_succeeded(monkeypatch):
    monkeypatch.setattr(stream, "STALL_SECONDS", 0.0)
    other = answering([(1, "b")], [(2, "b")])
    client = stream.StreamClient(answering([], [], [], []), AsyncMock(return_value=other))
    with pytest.raises(Unanswered, match="only a new connection"):
        asyncio.run(client.invoke(FLUSH))
    assert "stalled" in asyncio.run(client.invoke(FLUSH))
    recovered = invoke(answering([], [(2, "c")]), answering([(1, "b")]), FLUSH)
    assert recovered == {"acknowledged": [[1, "b"], [2, "c"]]}
    with pytest.raises(Unanswered):
        invoke(answering([], []), answering([]), FLUSH)


def test_a_read_restarts_after_an_error():
    own = AsyncMock()
    own.read_stream.side_effect = [([(1, "a")], False), Refused("no leader"), ([(1, "a")], False), ([], True)]
    client = stream.StreamClient(own, AsyncMock())
    results = []
    for _ in range(4):
        try:
            results.append(asyncio.run(client.invoke(Operation("read")))["first"])
        except Refused:
            results.append(None)
    assert results == [True, None, True, False]


def test_a_late_acknowledgement_is_reported_and_a_rejected_message_is_not():
    async def publish_twice():
        responses = AcknowledgementTracker()
        responses.add_pending_message(1, "a")
        responses.add_pending_message(2, "b")
        assert await responses.collect_acknowledgements(0) == []
        responses.add_pending_message(3, "c")
        responses.discard_pending_messages([2])
        for tag in (1, 2, 3):
            responses.acknowledge(tag, 10 * tag)
        return await responses.collect_acknowledgements(60)

    assert asyncio.run(publish_twice()) == [(10, "a"), (30, "c")]
