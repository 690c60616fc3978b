"""A wait tries at once, pauses between its tries, and ends at its deadline."""

import asyncio
import time

import pytest

from splitbrain.harness.support.waiting import Polls, require, wait_until


def run(scenario):
    """Run a coroutine function on a clock that only `asyncio.sleep` and timeouts advance."""

    class Loop(asyncio.SelectorEventLoop):
        now = 0.0

        def time(self):
            return self.now

    def skip(seconds):
        loop.now += seconds
        return []

    with asyncio.Runner(loop_factory=Loop) as runner, pytest.MonkeyPatch.context() as patch:
        loop = runner.get_loop()
        patch.setattr(loop._selector, "select", skip)
        return runner.run(scenario(loop.time))


def test_the_last_turn_is_the_first_that_ends_after_the_deadline():
    async def scenario(now):
        return [now() async for _ in Polls(5, 2)]

    assert run(scenario) == [0, 2, 4, 6]


@pytest.mark.parametrize(("seconds", "expected"), [(5, [0, 2, 4, 6]), (-1, [0])])
def test_blocking_code_has_the_same_turns(monkeypatch, seconds, expected):
    pauses = []
    monkeypatch.setattr(time, "monotonic", lambda: sum(pauses))
    monkeypatch.setattr(time, "sleep", pauses.append)
    assert [sum(pauses) for _ in Polls(seconds, 2)] == expected


@pytest.mark.parametrize(("due", "expected"), [(0, (True, 0)), (3, (True, 4)), (7, (False, 6))])
@pytest.mark.parametrize("wrap", [bool, lambda value: asyncio.sleep(0, value)], ids=["plain", "coroutine"])
def test_a_wait_returns_whether_the_condition_became_true(wrap, due, expected):
    async def scenario(now):
        return await wait_until(lambda: wrap(now() >= due), 5, 2), now()

    assert run(scenario) == expected


def test_a_required_condition_is_cancelled_at_the_deadline():
    async def scenario(now):
        with pytest.raises(TimeoutError):
            await require(lambda: asyncio.sleep(60), 5, 2, ignoring=(OSError,))
        return now()

    assert run(scenario) == 5


def test_only_the_listed_errors_count_as_false():
    errors = [OSError(), OSError(), KeyError()]

    async def fail():
        raise errors.pop(0)

    with pytest.raises(KeyError):
        run(lambda now: require(fail, 60, 2, ignoring=(OSError,)))
    assert not errors
