"""Who follows an agent's log gets as much detail as he likes, and nobody else gets any more."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Iterator

import pytest

from splitbrain.impl.telemetry.monitor import LINES_MAX, subscribe_to_logs


class Shown(logging.Handler):
    """What the agent itself writes."""

    def __init__(self) -> None:
        super().__init__()
        self.texts: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.texts.append(record.getMessage())


@pytest.fixture
def shown() -> Iterator[Shown]:
    root, shown = logging.getLogger(), Shown()
    shown.setFormatter(logging.Formatter("%(message)s"))
    before, root.handlers, level = root.handlers, [shown], root.level
    root.setLevel(logging.INFO)
    yield shown
    root.handlers = before
    root.setLevel(level)


async def read_messages(subscriber):
    """Return the subscriber's lines without the time, level and module that begin a text line."""
    return re.sub(r"(?m)^\S+Z \[\w+\] +agent\.test: ", "", await subscriber.wait_for_lines())


def test_followers_do_not_change_what_others_see(shown: Shown) -> None:
    log = logging.getLogger("agent.test")

    async def follow() -> None:
        with (
            subscribe_to_logs(logging.DEBUG, as_json=False) as curious,
            subscribe_to_logs(logging.WARNING, False) as calm,
        ):
            log.debug("detail")
            log.warning("trouble")
            assert await read_messages(curious) == "detail\ntrouble\n"
            assert await read_messages(calm) == "trouble\n"
            logging.getLogger().setLevel(logging.ERROR)  # by a reload
        log.debug("nobody")
        log.warning("nobody")
        log.error("end")

    asyncio.run(follow())
    assert shown.texts == ["trouble", "end"]


def test_who_reads_too_slowly_is_told_how_much_he_has_missed(shown: Shown) -> None:
    async def follow() -> None:
        with subscribe_to_logs(logging.INFO, as_json=False) as follower:
            for number in range(LINES_MAX + 3):
                logging.getLogger("agent.test").info("%d", number)
            lines = (await read_messages(follower)).splitlines()
            assert lines[-2:] == [str(LINES_MAX - 1), "(3 lines are missing here: they were read too slowly)"]

    asyncio.run(follow())
