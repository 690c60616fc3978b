"""Commands as they are typed, against one agent that a module's tests share."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import pytest

from splitbrain.impl.__main__ import main
from tests.support.addresses import subnet

ROOT = Path(__file__).parents[3]


class Said(NamedTuple):
    """What a command did."""

    code: int
    out: str
    err: str


@dataclass
class Agent:
    """A server of its own, in a process."""

    address: str
    log: Path

    def __call__(self, path: str, method: str = "GET") -> bytes:
        request = urllib.request.Request(f"http://{self.address}{path}", method=method)
        with urllib.request.urlopen(request, timeout=20) as answer:
            return bytes(answer.read())


@pytest.fixture(scope="module")
def flags() -> list[str]:
    """What the agent is told besides; a module may have its own."""
    return []


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory, flags: list[str]) -> Iterator[Agent]:
    host = f"{subnet()}.1"
    log = tmp_path_factory.mktemp("agent") / "log"
    argv = ["agent", "-dev", "-node=n1", f"-bind={host}", f"-client={host}", *flags]
    with log.open("wb") as out:
        process = subprocess.Popen([sys.executable, "-m", "splitbrain.impl", *argv], cwd=ROOT, stderr=out)
    try:
        made = Agent(f"{host}:8500", log)
        deadline = time.monotonic() + 60
        while not _is_ready(made):
            assert process.poll() is None and time.monotonic() < deadline, log.read_text()
            time.sleep(0.05)
        yield made
    finally:
        process.send_signal(signal.SIGKILL)
        process.wait()


def _is_ready(agent: Agent) -> bool:
    """Whether it leads, and its own node is in the catalog."""
    try:
        return b"serfHealth" in agent("/v1/health/node/n1")
    except OSError:
        return False


Typed = Callable[..., Said]


@pytest.fixture
def typed(agent: Agent, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> Typed:
    """`typed("kv", "get", "key")`: in this process, as a shell would run it."""
    for name in [name for name in os.environ if name.startswith("CONSUL_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("CONSUL_HTTP_ADDR", agent.address)

    def run(*words: str) -> Said:
        capfd.readouterr()
        code = main(words)
        return Said(code, *capfd.readouterr())

    return run
