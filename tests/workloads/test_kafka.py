"""The client of `kafka` asks nothing of a log that a correct log may refuse."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock

import pytest

from splitbrain import Operation, Refused
from splitbrain.workloads.kafka import EMPTY_POLLS, KafkaClient


def test_only_a_polled_offset_is_committed() -> None:
    log = AsyncMock()
    log.poll.side_effect = [[], [(4, "a")]]
    client = KafkaClient(log)
    asyncio.run(client.invoke(Operation("poll", key="k")))
    with pytest.raises(Refused):
        asyncio.run(client.invoke(Operation("commit", key="k")))
    for f in ("poll", "commit"):
        asyncio.run(client.invoke(Operation(f, key="k")))
    log.commit_offset.assert_awaited_once_with("k", 4)


def test_an_empty_poll_does_not_end_a_drain() -> None:
    log = AsyncMock()
    log.poll.side_effect = [[(0, "a")], [], [(1, "b")], *[[]] * EMPTY_POLLS]
    drained = asyncio.run(KafkaClient(log).invoke(Operation("drain", key="k")))
    assert drained["records"] == [(0, "a"), (1, "b")]
