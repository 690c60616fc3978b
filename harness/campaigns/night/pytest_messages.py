"""The messages between a night and a pytest process that it has started."""

from __future__ import annotations

from pathlib import Path
from typing import Literal, NamedTuple

from splitbrain.harness.records.run import Outcome

CHANNEL = "SPLITBRAIN_NIGHT_CHANNEL"
"""The environment variable with the descriptor of the process's connection to the night."""


class Request(NamedTuple):
    """The night's first message. A later one is a text that says why the process must stop."""

    store: Path
    seed: int
    secrets: list[str]
    test: str | None = None
    """The ID of the only test to run, with a path relative to the working directory. None lists the tests."""


class Listed(NamedTuple):
    """A test, or a file that pytest has skipped or could not collect."""

    test: str


class NewRun(NamedTuple):
    """A run that the test has begun."""

    directory: Path


class Report(NamedTuple):
    """The result of a test, of one of its phases, or of its collection."""

    status: Literal["passed", "skipped", "xfailed", "failed"]
    message: str = ""
    outcome: Outcome = "valid"


Message = Listed | NewRun | Report
