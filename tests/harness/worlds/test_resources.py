"""How a node's init shares out what there is too little of."""

from __future__ import annotations

import os
import resource
import signal
import subprocess
import time
from collections.abc import Iterator

import pytest

from splitbrain.harness.worlds import NO_LIMITS, ResourceLimits, resources
from splitbrain.harness.worlds.resources import ResourceLimiter

PARENT = "ulimit -Sn 100; echo; read line; sleep 1000 & echo $!; wait"
"""Has a child once it is told to."""


@pytest.fixture
def parent() -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    with subprocess.Popen(["sh", "-c", PARENT], 0, None, pipe, pipe, text=True, process_group=0) as process:
        assert process.stdout is not None
        process.stdout.readline()
        yield process
        os.killpg(process.pid, signal.SIGKILL)


def test_who_is_born_while_there_is_little_has_as_much_as_its_parent_when_there_is_plenty(
    parent: subprocess.Popen[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert parent.stdin is not None and parent.stdout is not None
    family = {parent.pid}
    monkeypatch.setattr(resources, "_list_processes", lambda: set(family))
    shortage = ResourceLimiter(lambda number: None)
    shortage.set_limits(ResourceLimits(descriptors=20))
    print(file=parent.stdin, flush=True)
    family.add(child := int(parent.stdout.readline()))
    assert _may_open(child) == _may_open(parent.pid) < 100
    shortage.set_limits(NO_LIMITS)
    assert _may_open(child) == _may_open(parent.pid) == 100


def _may_open(process: int) -> int:
    return resource.prlimit(process, resource.RLIMIT_NOFILE)[0]


class Processes:
    """Of a node whose time is the test's."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.run = True
        self._now = 0.0
        monkeypatch.setattr(time, "monotonic", lambda: self._now)
        self.shortage = ResourceLimiter(self._signal)

    def _signal(self, number: signal.Signals) -> None:
        self.run = number == signal.SIGCONT

    def share(self, seconds: float) -> float:
        """Of that time, in which they run."""
        ran = 0.0
        end = self._now + seconds
        while self._now < end:
            self.shortage.tick()
            assert self.shortage.next_tick_ms is not None
            step = max(self.shortage.next_tick_ms, 1) / 1000
            ran += step * self.run
            self._now += step
        return ran / seconds


def test_processes_run_for_their_share_of_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    processes = Processes(monkeypatch)
    processes.shortage.set_limits(ResourceLimits(processor=0.2))
    assert processes.share(10.0) == pytest.approx(0.2, abs=0.02)


def test_who_stands_still_when_there_is_plenty_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    processes = Processes(monkeypatch)
    processes.shortage.set_limits(ResourceLimits(processor=0.2))
    processes.shortage.tick()
    assert not processes.run
    processes.shortage.set_limits(NO_LIMITS)
    assert processes.run
